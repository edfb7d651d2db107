"""Conditional requests and byte ranges (RFC 9110, sections 13 and 14). A file's entity tag is its version."""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import Final

import attrs
from starlette.datastructures import Headers

from fileserver.gateway.problems import Problem
from fileserver.model.commands import ANY_VERSION

_ELEMENT: Final = r'(?:(?:W/)?"([^"]*)"|([0-9]+))'  # Without quotation marks it isn't an entity tag, but clear enough.
# The quantifiers are possessive, so that long runs of spaces take linear time.
_find_tags: Final = re.compile(_ELEMENT).findall
_is_list: Final = re.compile(rf"[\s,]*+(?:{_ELEMENT}\s*+(?:,[\s,]*+|$))+").fullmatch
_match_range: Final = re.compile(
    r"bytes\s*+=\s*+(?:([0-9]{1,18})\s*+-\s*+([0-9]{0,18})|-\s*+([0-9]{1,18}))\s*+", re.IGNORECASE
).fullmatch

CONDITIONAL: Final = ("if-match", "if-none-match", "range")
"""Headers for which the file has to be looked at before it is sent."""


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


@attrs.frozen(slots=True)
class Preconditions:
    """What `If-Match` and `If-None-Match` ask for."""

    match: _Tags | None
    none_match: _Tags | None

    @classmethod
    def parse(cls, headers: Headers) -> Preconditions:
        """Parse the headers of a request. Raises Problem."""
        return cls(_Tags.parse(headers, "if-match"), _Tags.parse(headers, "if-none-match"))

    def check(self, version: int | None) -> None:
        """Raise Problem unless a file with this version can be changed; None if it doesn't exist."""
        self.check_match(version)
        if self.is_known(version):
            raise _failed(version, "If-None-Match")

    def check_match(self, version: int | None) -> None:
        """Raise Problem unless `If-Match` is met."""
        match = self.match
        if match is not None and (version is None or not (match.are_any or str(version) in match.versions)):
            raise _failed(version, "If-Match")

    def is_known(self, version: int | None) -> bool:
        """Whether `If-None-Match` has this version: the client has the file already."""
        tags = self.none_match
        return not (tags is None or version is None) and (tags.are_any or str(version) in tags.versions)

    def required_version(self, version: int | None) -> int | None:
        """Return which version a change has to find, if the file had this one when they were checked.

        That is 0 if the file must not exist, `ANY_VERSION` if it must, and None if there is no condition.
        """
        if self.match is not None and version is not None:
            return ANY_VERSION if self.match.are_any else version
        return 0 if self.none_match is not None and self.none_match.are_any else None


def _failed(version: int | None, header: str) -> Problem:
    state = "there is no such file" if version is None else f"the file has version {version}"
    headers = {} if version is None else {"ETag": f'"{version}"'}
    return Problem(HTTPStatus.PRECONDITION_FAILED, f"{state}, so {header} isn't met", headers)


def requested_range(headers: Headers, version: int, size: int) -> tuple[int, int] | None:
    """Return the first byte and the length that `Range` asks for; None for the whole file.

    Several ranges are answered with the whole file, as RFC 9110 allows. Raises Problem.
    """
    match = _match_range(headers.get("range", ""))
    if match is None or headers.get("if-range", f'"{version}"') != f'"{version}"':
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
