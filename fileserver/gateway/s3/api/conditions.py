"""Conditional requests. A change looks the file up, and is made in a transaction that requires the same version."""

from __future__ import annotations

import time
from calendar import timegm
from collections.abc import Awaitable, Callable, Iterator, Mapping
from datetime import datetime
from email.utils import parsedate_to_datetime
from typing import Final, TypeAlias, TypeVar

import attrs

from fileserver.client.core.messages import expect
from fileserver.client.errors import NoSuchFileError, VersionError
from fileserver.gateway.s3.api.call import Location, S3Call, check_version_id, decoded, invalid_argument
from fileserver.gateway.s3.api.metadata import etag_of
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.answers import Details
from fileserver.model.commands import Check, CheckPrefix
from fileserver.model.files import DATE_US_MAX, File, Name, is_changed_since
from fileserver.model.queries import Info

T = TypeVar("T")
Checks: TypeAlias = tuple[Check | CheckPrefix, ...]
COPY_SOURCE: Final = "x-amz-copy-source"
HEADERS: Final = ("if-match", "if-none-match", "if-modified-since", "if-unmodified-since")
_ATTEMPTS_MAX: Final = 100


def attempts() -> Iterator[int]:
    """Count the attempts at a request that other clients' changes can invalidate. Raises S3Error after too many."""
    yield from range(_ATTEMPTS_MAX)
    raise S3Error("SlowDown", "Other requests keep changing the object. Nothing was changed; try again.")


def parse_date(text: str) -> int | None:
    """Return a date of HTTP or ISO 8601 in seconds since 1970; None if it is malformed."""
    for parse in (parsedate_to_datetime, datetime.fromisoformat):
        try:
            return timegm(parse(text).utctimetuple())
        except (ValueError, OverflowError):
            continue
    return None


def required_date(name: str, text: str) -> int:
    """Return a date as `parse_date` does. Raises S3Error."""
    if (date := parse_date(text)) is None:
        raise invalid_argument(name, text, f"{name} must be a date such as Sun, 06 Nov 1994 08:49:37 GMT.")
    return date


def matches(tags: str, file: File) -> bool:
    """Return whether a list of ETags, with or without quotation marks, has that of a file or is ``*``.

    The comparison is strong: a tag that begins with ``W/`` matches nothing.
    """
    wanted = ("*", etag_of(file).strip('"'))
    return any(tag.strip().strip('"') in wanted for tag in tags.split(","))


def failed(condition: str) -> S3Error:
    """Return the error for a condition that isn't met."""
    why = "At least one of the pre-conditions you specified did not hold"
    return S3Error("PreconditionFailed", why, Condition=condition)


@attrs.frozen(slots=True)
class Conditions:
    """The conditions on one object. Those on the ETag take precedence over those on the date."""

    match: str | None = None
    none_match: str | None = None
    modified_since: int | None = None
    unmodified_since: int | None = None
    prefix: str = ""
    renamed_us: int = 0

    @classmethod
    def parse(cls, headers: Mapping[str, str], prefix: str = "", *, is_read: bool = False) -> Conditions | None:
        """Return the conditions in the headers with a prefix; None if there are none. Raises S3Error.

        A read ignores a malformed date, as RFC 9110 demands. A change mustn't.
        """
        names = [prefix + name for name in HEADERS] if prefix else HEADERS
        if headers.keys().isdisjoint(names):
            return None
        since, until = (
            None
            if name not in headers
            else parse_date(headers[name])
            if is_read
            else required_date(name, headers[name])
            for name in names[2:]
        )
        if since is not None and since > time.time():  # Amazon ignores such a date, which would hide every change.
            since = None
        return cls(headers.get(names[0]), headers.get(names[1]), since, until, prefix)

    async def for_object(self, call: S3Call, name: Name, file: File) -> Conditions:
        """Return the conditions with the date at which the object was renamed, if they need it."""
        if self.modified_since is None and self.unmodified_since is None:
            return self
        try:
            renamed_us = expect(Details, await call.sender.session.call(Info(name))).renamed_us_of(file)
        except NoSuchFileError:  # The object has just been deleted.
            renamed_us = DATE_US_MAX
        return attrs.evolve(self, renamed_us=renamed_us)

    def _is_changed(self, file: File, since: int) -> bool:
        return is_changed_since(since, file.modified_us, self.renamed_us)

    def check_unchanged(self, file: File) -> None:
        """Raise S3Error unless ``If-Match`` or ``If-Unmodified-Since`` is met."""
        if self.match is not None:
            if not matches(self.match, file):
                raise failed(f"{self.prefix}If-Match")
        elif self.unmodified_since is not None and self._is_changed(file, self.unmodified_since):
            raise failed(f"{self.prefix}If-Unmodified-Since")

    def is_known(self, file: File) -> bool:
        """Return whether ``If-None-Match`` or ``If-Modified-Since`` says that the client has the object already."""
        if self.none_match is not None:
            return matches(self.none_match.replace("W/", ""), file)
        return self.modified_since is not None and not self._is_changed(file, self.modified_since)

    def check(self, file: File) -> None:
        """Raise S3Error unless all conditions are met."""
        self.check_unchanged(file)
        if self.is_known(file):
            raise failed(self.prefix + ("If-Modified-Since" if self.none_match is None else "If-None-Match"))


_ONLY_IF_NEW: Final = Conditions(none_match="*")


async def write_conditionally(call: S3Call, write: Callable[[Checks], Awaitable[T]]) -> T:
    """Create or replace the target if its bucket exists and the request's conditions are met. Raises S3Error.

    ``write`` has to commit a transaction that begins with the checks that it is given. It is called again if that
    is refused because any file is missing or has another version.
    """
    target, conditions = call.target, Conditions.parse(call.request.headers)
    for _ in attempts():
        checks: Checks = (CheckPrefix(target.marker, has_files=True),)
        if conditions is not None:
            checks += (Check(target.name, await _required_version(call, conditions)),)
        try:
            return await write(checks)
        except NoSuchFileError as error:
            if error.name.encode() == target.marker:
                raise target.no_such_bucket() from None
        except VersionError as error:
            if conditions == _ONLY_IF_NEW and error.name.encode() == target.name:
                raise failed("If-None-Match") from None
    raise AssertionError("the last attempt raises an error")


async def _required_version(call: S3Call, conditions: Conditions) -> int:
    """Return a version with which the target meets the conditions; 0 if it must not exist."""
    if conditions == _ONLY_IF_NEW:
        return 0
    target = call.target
    file = await (call.lookup(target.name) if conditions.match is None else call.require_object(target))
    if file is None:
        return 0
    (await conditions.for_object(call, target.name, file)).check(file)
    return file.version


async def copy_source(call: S3Call) -> tuple[Location, File]:
    """Look up the source of a copy, and check the conditions on it. Raises S3Error."""
    headers = call.request.headers
    path, _, query = headers[COPY_SOURCE].encode("latin-1").partition(b"?versionId=")
    check_version_id(decoded(query) or None)
    source = Location.parse(path.replace(b"+", b" "))  # As at Amazon. s5cmd relies on it.
    if not source.key:
        raise invalid_argument(COPY_SOURCE, headers[COPY_SOURCE], "The copy source must have the form bucket/key.")
    conditions = Conditions.parse(headers, f"{COPY_SOURCE}-")
    file = await call.require_object(source)
    if conditions is not None:
        (await conditions.for_object(call, source.name, file)).check(file)
    return source, file
