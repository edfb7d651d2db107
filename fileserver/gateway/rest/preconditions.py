"""The conditions of requests to the REST API. A file's entity tag is its version."""

from __future__ import annotations

import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

from fileserver.gateway.http.conditions import ANY, HEADERS, Conditions, parse_date, without_proxy_suffix
from fileserver.host.http.errors import Problem
from fileserver.model.commands import ANY_VERSION
from fileserver.model.files import File

_ELEMENT: Final = r'(?:(?:W/)?"([^"]*)"|([0-9]+))'  # Without quotation marks it isn't an entity tag, but clear enough.
# The quantifiers are possessive, so that long runs of spaces take linear time.
_find_tags: Final = re.compile(_ELEMENT).findall
_is_list: Final = re.compile(rf"[\s,]*+(?:{_ELEMENT}\s*+(?:,[\s,]*+|$))+").fullmatch
_NONE: Final = Conditions()
_OF_CHANGES: Final = ("if-match", "if-none-match", "if-unmodified-since")
"""RFC 9110 says that a change must ignore ``If-Modified-Since``."""


def has_conditions(headers: Mapping[str, str]) -> bool:
    """Return whether a read has headers for which the file has to be looked at first."""
    return not headers.keys().isdisjoint(HEADERS)


def is_conditional_change(headers: Mapping[str, str]) -> bool:
    """Return whether a change has a condition that it mustn't ignore."""
    return not headers.keys().isdisjoint(_OF_CHANGES)


def conditions_in(headers: Mapping[str, str]) -> Conditions:
    """Parse the headers of a read. A malformed date is ignored, as RFC 9110 says. Raises Problem."""
    return Conditions.parse(headers, _tags_in, _date_in) or _NONE


def conditions_of_change(headers: Mapping[str, str]) -> Conditions:
    """Parse the headers of a change, and refuse the slips that would make it unconditional. Raises Problem."""
    if "if-match" in headers:  # The tag takes precedence, so a malformed date loses nothing.
        return Conditions.parse(headers, _tags_of_change, _date_in) or _NONE
    return Conditions.parse(headers, _tags_of_change, _date_of_change) or _NONE


def _tags_of_change(name: str, value: str) -> frozenset[str]:
    tags = _tags_in(name, value)
    if name == "if-none-match" and ("" in tags or '"*"' in value):
        why = f"If-None-Match: {value:.50} would protect nothing; to only create a file, send * without quotation marks"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return tags


def _date_in(_name: str, value: str) -> int | None:
    return parse_date(value)


def _date_of_change(name: str, value: str) -> int | None:
    date = parse_date(value)
    if date is None and name == "if-unmodified-since":
        why = f"If-Unmodified-Since must be a date such as Sun, 06 Nov 1994 08:49:37 GMT; it is {value[:50]!r}"
        raise Problem(HTTPStatus.BAD_REQUEST, why)
    return date


def _tags_in(name: str, value: str) -> frozenset[str]:
    """Return the entity tags of a header.

    Weak tags count as strong ones, also in `If-Match`: a proxy that compresses responses turns ``"5"`` into ``W/"5"``,
    which still means version 5 and no other.
    """
    if value == "*":
        return ANY
    if not _is_list(value):
        raise Problem(HTTPStatus.BAD_REQUEST, f'{name} is neither * nor a list of ETags such as "5"; it is {value!r}')
    return frozenset(plain or without_proxy_suffix(quoted) for quoted, plain in _find_tags(value)) - ANY


def required_version(conditions: Conditions, file: File | None) -> int | None:
    """Return which version a change of this file has to find. Raises Problem if the conditions aren't met.

    That is 0 if the file must not exist, `ANY_VERSION` if it must, and None if there is no condition.
    """
    if file is None:
        if conditions.match is not None:
            raise Problem(HTTPStatus.PRECONDITION_FAILED, "there is no such file, so If-Match isn't met")
        must_stay_missing = conditions.unmodified_since is not None or conditions.none_match == ANY
        return 0 if must_stay_missing else None
    check_unchanged(conditions, file)
    if conditions.none_match is not None and (header := conditions.known(file, str(file.version))):
        raise _failed(file, header)
    if conditions.match == ANY:
        return ANY_VERSION
    must_stay_unchanged = conditions.match is not None or conditions.unmodified_since is not None
    return file.version if must_stay_unchanged else None


def check_unchanged(conditions: Conditions, file: File) -> None:
    """Raise Problem unless `If-Match` and `If-Unmodified-Since` are met."""
    if header := conditions.changed(file, str(file.version)):
        raise _failed(file, header)


def refuse_conditions(headers: Mapping[str, str]) -> None:
    """Raise Problem if a change of many files has a condition, which the client relies on and nothing could meet."""
    if is_conditional_change(headers):
        raise Problem(HTTPStatus.BAD_REQUEST, "a folder has no version and no date; leave out the If- headers")


def _failed(file: File, header: str) -> Problem:
    why = f"the file has version {file.version}, so {header} isn't met"
    return Problem(HTTPStatus.PRECONDITION_FAILED, why, {"ETag": f'"{file.version}"'})
