"""Conditional requests and byte ranges (RFC 9110, sections 13 and 14). Each API has its own entity tags."""

from __future__ import annotations

import re
from calendar import timegm
from collections.abc import Callable, Mapping
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Final, Self

import attrs

from fileserver.host.http.errors import Problem
from fileserver.model.files import MICROSECONDS, File, is_changed_since

HEADERS: Final = ("if-match", "if-none-match", "if-modified-since", "if-unmodified-since")
ANY: Final = frozenset("*")
"""The tags of a header that every existing file matches."""
# The quantifiers are possessive, so that long runs of spaces take linear time.
match_range: Final = re.compile(
    r"bytes\s*+=\s*+(?:([0-9]{1,30})\s*+-\s*+([0-9]{0,30})|-\s*+([0-9]{1,30}))\s*+", re.IGNORECASE
).fullmatch
"""Finds the first byte, the last byte and the length of the suffix in a ``Range``, as far as it has these."""
_is_date: Final = re.compile(r"[A-Za-z]{3,9},? [^,]{20,30}").fullmatch
"""Whether a header can be one date. Python's parser would ignore what follows the first of several."""
_PROXY_SUFFIX: Final = re.compile(r"(?:(?:--?|;)(?:gzip|br|zstd|deflate)){1,3}$")


def without_proxy_suffix(tag: str) -> str:
    """Return the tag to which a compressing proxy, such as Caddy or Apache, may have added its encoding."""
    return _PROXY_SUFFIX.sub("", tag)


def parse_date(text: str) -> int | None:
    """Return a date in seconds since 1970; None if it is malformed."""
    try:
        return timegm(parsedate_to_datetime(text).utctimetuple()) if _is_date(text) else None
    except (ValueError, OverflowError):
        return None


@attrs.frozen(slots=True)
class Conditions:
    """The conditions on one file. Those on its tag take precedence over those on its date.

    The methods take the file's entity tag without quotation marks. A file without a date meets all conditions on dates.
    """

    match: frozenset[str] | None = None
    none_match: frozenset[str] | None = None
    modified_since: int | None = None
    unmodified_since: int | None = None
    renamed_us: int = 0
    """When the file was renamed to its path, which conditions on dates need to know."""

    @classmethod
    def parse(
        cls,
        headers: Mapping[str, str],
        tags_in: Callable[[str, str], frozenset[str]],
        date_in: Callable[[str, str], int | None],
        prefix: str = "",
    ) -> Self | None:
        """Return the conditions in the headers with a prefix; None if there are none.

        The two functions get a header's name and value. APIs differ in what they accept there.
        """
        names = [prefix + name for name in HEADERS] if prefix else HEADERS
        if headers.keys().isdisjoint(names):
            return None
        match, none_match = (tags_in(name, headers[name]) if name in headers else None for name in names[:2])
        since, until = (date_in(name, headers[name]) if name in headers else None for name in names[2:])
        if none_match is not None:
            since = None
        if match is not None:
            until = None
        return cls(match, none_match, since, until)

    @property
    def has_dates(self) -> bool:
        """Whether the conditions need `renamed_us`."""
        return self.modified_since is not None or self.unmodified_since is not None

    def changed(self, file: File, tag: str) -> str | None:
        """Return ``If-Match`` or ``If-Unmodified-Since`` if that condition isn't met."""
        if self.match is not None and self.match.isdisjoint(("*", tag)):
            return "If-Match"
        since = self.unmodified_since
        return "If-Unmodified-Since" if since is not None and self._is_changed(file, since) else None

    def known(self, file: File, tag: str) -> str | None:
        """Return ``If-None-Match`` or ``If-Modified-Since`` if that header says that the client has the file."""
        if self.none_match is not None and not self.none_match.isdisjoint(("*", tag)):
            return "If-None-Match"
        since = self.modified_since
        is_known = since is not None and file.modified_us and not self._is_changed(file, since)
        return "If-Modified-Since" if is_known else None

    def _is_changed(self, file: File, since: int) -> bool:
        return bool(file.modified_us) and is_changed_since(since, file.modified_us, self.renamed_us)


def requested_range(headers: Mapping[str, str], file: File, etag: str) -> tuple[int, int] | None:
    """Return the first byte and the length that ``Range`` asks for; None for the whole file. Raises Problem.

    A malformed range, or several, are answered with the whole file, as RFC 9110 allows.
    """
    if "range" not in headers:
        return None
    match = match_range(headers["range"])
    if match is None:
        return None
    if_range = headers.get("if-range", etag)
    if if_range != etag and parse_date(if_range) != (file.modified_us // MICROSECONDS or -1):
        return None
    first_text, last_text, suffix = match.groups()
    if (suffix and not file.size) or (last_text and int(last_text) < int(first_text)):
        return None
    first = max(file.size - int(suffix), 0) if suffix else int(first_text)
    end = min(int(last_text or file.size) + 1, file.size)
    if first >= end:
        why = f"the file has {file.size} bytes"
        content_range = {"Content-Range": f"bytes */{file.size}"}
        raise Problem(HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE, why, content_range)
    return first, end - first
