"""Conditional requests and byte ranges (RFC 9110, sections 13 and 14). A file's entity tag is its version."""

from __future__ import annotations

import re
from calendar import timegm
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Final

import attrs
from starlette.datastructures import Headers

from fileserver.gateway.rest.problems import Problem
from fileserver.model.commands import ANY_VERSION
from fileserver.model.files import MICROSECONDS, File, is_changed_since

_ELEMENT: Final = r'(?:(?:W/)?"([^"]*)"|([0-9]+))'  # Without quotation marks it isn't an entity tag, but clear enough.
# The quantifiers are possessive, so that long runs of spaces take linear time.
_find_tags: Final = re.compile(_ELEMENT).findall
_is_list: Final = re.compile(rf"[\s,]*+(?:{_ELEMENT}\s*+(?:,[\s,]*+|$))+").fullmatch
_match_range: Final = re.compile(
    r"bytes\s*+=\s*+(?:([0-9]{1,18})\s*+-\s*+([0-9]{0,18})|-\s*+([0-9]{1,18}))\s*+", re.IGNORECASE
).fullmatch

_is_date: Final = re.compile(r"[A-Za-z]{3,9},? [^,]{20,30}").fullmatch
"""Whether a header can be one date. Python's parser would ignore what follows the first of several."""

_CONDITIONS: Final = frozenset((b"if-match", b"if-none-match", b"if-modified-since", b"if-unmodified-since"))
_CONDITIONS_AND_RANGE: Final = _CONDITIONS | {b"range"}


def has_conditions(headers: Headers, *, or_range: bool = False) -> bool:
    """Return whether a request has headers for which the file has to be looked at first."""
    return not (_CONDITIONS_AND_RANGE if or_range else _CONDITIONS).isdisjoint(dict(headers.raw))


def _date(headers: Headers, name: str) -> int | None:
    """Return a header in seconds since 1970; None if it is missing or isn't a date, which RFC 9110 says to ignore."""
    text = ", ".join(headers.getlist(name))
    try:
        return timegm(parsedate_to_datetime(text).utctimetuple()) if _is_date(text) else None
    except (ValueError, OverflowError):
        return None


def _modified(file: File | None) -> int | None:
    """Return a file's ``Last-Modified`` in seconds since 1970; None if it has none."""
    return file.modified_us // MICROSECONDS if file is not None and file.modified_us else None


@attrs.frozen(slots=True)
class _Tags:
    """The entity tags of a header.

    Weak tags count as strong ones, also in `If-Match`: a proxy that compresses responses turns ``"5"`` into ``W/"5"``,
    which still means version 5 and no other.
    """

    versions: frozenset[str]
    are_any: bool = False

    @classmethod
    def parse(cls, headers: Headers, name: str) -> _Tags | None:
        """Parse a header, or return None if there is none. Raises Problem."""
        value = ", ".join(headers.getlist(name)).strip()
        if name not in headers:
            return None
        if value == "*":
            return cls(frozenset(), are_any=True)
        if not _is_list(value):
            why = f'{name} is neither * nor a list of ETags such as "5"; it is {value!r}'
            raise Problem(HTTPStatus.BAD_REQUEST, why)
        return cls(frozenset(quoted or plain for quoted, plain in _find_tags(value)))

    def has(self, file: File) -> bool:
        """Return whether one of the tags is that of a file."""
        return self.are_any or str(file.version) in self.versions


@attrs.frozen(slots=True)
class Preconditions:
    """What the conditions of a request ask for. The methods take None for a file that doesn't exist."""

    match: _Tags | None = None
    none_match: _Tags | None = None
    unmodified_since: int | None = None
    modified_since: int | None = None
    renamed_us: int = 0
    """When the file was renamed to its path. Conditions on dates need that as well as the file."""

    @classmethod
    def parse(cls, headers: Headers) -> Preconditions:
        """Parse the headers of a request. Entity tags take precedence over dates. Raises Problem."""
        if not has_conditions(headers):
            return _NONE
        match, none_match = _Tags.parse(headers, "if-match"), _Tags.parse(headers, "if-none-match")
        unmodified_since = _date(headers, "if-unmodified-since") if match is None else None
        return cls(
            match, none_match, unmodified_since, _date(headers, "if-modified-since") if none_match is None else None
        )

    @property
    def has_dates(self) -> bool:
        """Whether the conditions need `renamed_us`."""
        return self.unmodified_since is not None or self.modified_since is not None

    def check(self, file: File | None) -> None:
        """Raise Problem unless the file can be changed."""
        self.check_unchanged(file)
        if file is not None and self.none_match is not None and self.none_match.has(file):
            raise _failed(file, "If-None-Match")

    def check_unchanged(self, file: File | None) -> None:
        """Raise Problem unless `If-Match` and `If-Unmodified-Since` are met."""
        if self.match is not None and (file is None or not self.match.has(file)):
            raise _failed(file, "If-Match")
        since = self.unmodified_since
        if since is not None and file is not None and file.modified_us and self._is_changed(file, since):
            raise _failed(file, "If-Unmodified-Since")

    def is_known(self, file: File) -> bool:
        """Return whether `If-None-Match` or `If-Modified-Since` says that the client has the file already."""
        if self.modified_since is not None and file.modified_us:
            return not self._is_changed(file, self.modified_since)
        return self.none_match is not None and self.none_match.has(file)

    def _is_changed(self, file: File, since: int) -> bool:
        return is_changed_since(since, file.modified_us, self.renamed_us)

    def required_version(self, file: File | None) -> int | None:
        """Return which version a change has to find, if the conditions were checked against this file.

        That is 0 if the file must not exist, `ANY_VERSION` if it must, and None if there is no condition.
        """
        if self.match is not None and file is not None:
            return ANY_VERSION if self.match.are_any else file.version
        if self.unmodified_since is not None:
            return 0 if file is None else file.version
        return 0 if self.none_match is not None and self.none_match.are_any else None


_NONE: Final = Preconditions()


def refuse_conditions(headers: Headers) -> None:
    """Raise Problem if a change of many files has a condition, which the client relies on and nothing could meet."""
    if has_conditions(headers):
        raise Problem(HTTPStatus.BAD_REQUEST, "a folder has no version and no date; leave out the If- headers")


def _failed(file: File | None, header: str) -> Problem:
    state = "there is no such file" if file is None else f"the file has version {file.version}"
    headers = {} if file is None else {"ETag": f'"{file.version}"'}
    return Problem(HTTPStatus.PRECONDITION_FAILED, f"{state}, so {header} isn't met", headers)


def _meets_if_range(headers: Headers, file: File) -> bool:
    tag, date = f'"{file.version}"', _modified(file)
    return headers.get("if-range", tag) == tag or (date is not None and _date(headers, "if-range") == date)


def requested_range(headers: Headers, file: File) -> tuple[int, int] | None:
    """Return the first byte and the length that `Range` asks for; None for the whole file.

    Several ranges are answered with the whole file, as RFC 9110 allows. Raises Problem.
    """
    match, size = _match_range(headers.get("range", "")), file.size
    if match is None or not _meets_if_range(headers, file):
        return None
    first_text, last_text, suffix = match.groups()
    if suffix is not None:
        if not size:
            return None
        first, last = max(size - int(suffix), 0), size - 1
    else:
        first, last = int(first_text), min(int(last_text or size), size - 1)
        if last_text and int(last_text) < first:
            return None  # It is invalid.
    if first >= size or last < first:
        why = f"the file has {size} bytes"
        raise Problem(HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE, why, {"Content-Range": f"bytes */{size}"})
    return first, last - first + 1
