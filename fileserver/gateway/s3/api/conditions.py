"""Conditional requests. A change looks the file up, and is made in a transaction that requires the same version."""

from __future__ import annotations

import time
from calendar import timegm
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Final, NamedTuple, TypeAlias, TypeVar

import attrs

from fileserver.client.errors import DeniedError, NoSuchFileError, VersionError
from fileserver.gateway.http import conditions as http
from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3 import minio_extensions
from fileserver.gateway.s3.api import versions
from fileserver.gateway.s3.api.call import Location, S3Call, decoded, invalid_argument
from fileserver.gateway.s3.api.metadata import etag_of
from fileserver.gateway.s3.api.subresources import object_lock
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.commands import Cas, Check, CheckPrefix, ProtectNew
from fileserver.model.files import DATE_US_MAX, File, Name
from fileserver.model.keeping.kept import Protection, Version, VersionKind

T = TypeVar("T")
Checks: TypeAlias = tuple[Check | CheckPrefix | ProtectNew, ...]
COPY_SOURCE: Final = "x-amz-copy-source"
_ATTEMPTS_MAX: Final = 100


def attempts() -> Iterator[int]:
    """Count the attempts at a request that other clients' changes can invalidate. Raises S3Error after too many."""
    yield from range(_ATTEMPTS_MAX)
    raise S3Error("SlowDown", "Other requests keep changing the object. Nothing was changed; try again.")


def parse_date(text: str) -> int | None:
    """Return a date of HTTP or ISO 8601 in seconds since 1970; None if it is malformed."""
    try:
        return timegm(datetime.fromisoformat(text).utctimetuple())
    except (ValueError, OverflowError):
        return http.parse_date(text)


def required_date(name: str, text: str) -> int:
    """Return a date as `parse_date` does. Raises S3Error."""
    if (date := parse_date(text)) is None:
        raise invalid_argument(name, text, f"{name} must be a date such as Sun, 06 Nov 1994 08:49:37 GMT.")
    return date


def tags_in(name: str, value: str) -> frozenset[str]:
    """Return the ETags in a header, which may lack their quotation marks. ``If-Match`` never matches a weak one."""
    tags = value.replace("W/", "") if name.endswith("none-match") else value
    return frozenset(http.without_proxy_suffix(tag.strip().strip('"')) for tag in tags.split(","))


def _change_tags(name: str, value: str) -> frozenset[str]:
    tags = tags_in(name, value)
    if name.endswith("none-match") and not any(tags):
        raise invalid_argument(name, value, f"An empty {name} would protect nothing. Send * or an ETag.")
    return tags


def failed(condition: str) -> S3Error:
    """Return the error for a condition that isn't met."""
    why = "At least one of the pre-conditions you specified did not hold"
    return S3Error("PreconditionFailed", why, Condition=condition)


@attrs.frozen(slots=True)
class Conditions(http.Conditions):
    """The conditions on one object."""

    @classmethod
    def of(cls, headers: Mapping[str, str], prefix: str = "", *, is_read: bool = False) -> Conditions | None:
        """Return the conditions in the headers with a prefix; None if there are none. Raises S3Error.

        A read ignores a malformed date, as RFC 9110 demands. A change mustn't.
        """
        if is_read:
            return cls.parse(headers, tags_in, _read_date, prefix)
        return cls.parse(headers, _change_tags, _change_date, prefix)

    async def for_object(self, call: S3Call, name: Name, file: File, version: Version | None = None) -> Conditions:
        """Return the conditions with the date at which the object was renamed, if they need it."""
        if not self.has_dates:
            return self
        if version is not None:
            return attrs.evolve(self, renamed_us=version.file.renamed_us)
        details = await call.sender.upstream.lookup(name)  # The object may just have been deleted.
        return attrs.evolve(self, renamed_us=DATE_US_MAX if details is None else details.renamed_us_of(file))

    def check(self, file: File, prefix: str = "") -> None:
        """Raise S3Error unless all conditions are met. ``prefix`` is that of their headers."""
        tag = etag_of(file).strip('"')
        if header := self.changed(file, tag) or self.known(file, tag):
            raise failed(prefix + header)


def _read_date(name: str, text: str) -> int | None:
    """Return the date in a header. Amazon ignores an ``If-Modified-Since`` in the future, which would hide changes."""
    date = parse_date(text)
    if date is not None and name.endswith("if-modified-since") and date > time.time():
        return None
    return date


def _change_date(name: str, text: str) -> int | None:
    required_date(name, text)
    return _read_date(name, text)


_ONLY_IF_NEW: Final = Conditions(none_match=http.ANY)


async def write_conditionally(
    call: S3Call, write: Callable[[Checks], Awaitable[T]], protection: Protection | None = None
) -> T:
    """Create or replace the target if its bucket exists and the request's conditions are met. Raises S3Error.

    ``write`` has to commit a transaction that begins with the checks that it is given. It is called again if that
    is refused because any file is missing or has another version. The new version gets ``protection``.
    """
    target = call.target
    conditions = Conditions.of(call.request.headers)
    bucket_checks: Checks = (CheckPrefix(target.marker, has_files=True),)
    fixed_checks: Checks = ()
    if protection is not None:
        fixed_checks += (await object_lock.protection_for(call, protection),)
    for _ in attempts():
        checks = bucket_checks + fixed_checks
        if conditions is not None:
            checks += (Check(target.name, await _required_version(call, conditions)),)
        try:
            return await write(checks)
        except NoSuchFileError as error:
            if error.escaped_name.encode() == target.marker and not await _recreate_marker(call):
                bucket_checks = ()
        except VersionError as error:
            if conditions == _ONLY_IF_NEW and error.escaped_name.encode() == target.name:
                raise failed("If-None-Match") from None
    raise AssertionError("the last attempt raises an error")


async def _recreate_marker(call: S3Call) -> bool:
    """Give a marker to a bucket that has outlasted its files. Raises NoSuchBucket for other missing buckets.

    Return False if the user may not write the marker, which mustn't keep it from writing its own part of the bucket.
    """
    target = call.target
    if not await call.outlasts_its_files(target):
        raise target.no_such_bucket()
    try:
        with suppress(VersionError):  # Another request was faster.
            await call.commit(Cas(target.marker, b"", 0))
    except DeniedError:
        return False
    return True


async def _required_version(call: S3Call, conditions: Conditions) -> int:
    """Return a version with which the target meets the conditions; 0 if it must not exist."""
    if conditions == _ONLY_IF_NEW:
        return 0
    target = call.target
    if conditions.match is None:
        file = await call.lookup(target.name)
        if file is None:
            return 0
    else:
        file = await call.require_object(target)
    conditions = await conditions.for_object(call, target.name, file)
    conditions.check(file)
    return file.version


class CopySource(NamedTuple):
    """What a copy is made of."""

    location: Location
    file: File
    is_kept: bool
    is_named_version: bool
    """Whether the request names a version of an object that has versioning."""
    headers: dict[str, str]
    """For the response."""


def parse_copy_source(request: Request) -> tuple[Location, int | None]:
    """Return the object and the version id that a copy names. Raises S3Error."""
    header = request.headers[COPY_SOURCE]
    path, _, query = header.encode("latin-1").partition(b"?versionId=")
    wanted = versions.parse_id(decoded(query) or None)
    # At Amazon a plus stands for a space, and s5cmd relies on that. At MinIO it is a plus, and minio-js relies on that.
    if not minio_extensions.is_from_minio_sdk(request):
        path = path.replace(b"+", b" ")
    source = Location.parse(path)
    if not source.key:
        raise invalid_argument(COPY_SOURCE, header, "The copy source must have the form bucket/key.")
    return source, wanted


async def copy_source(call: S3Call) -> CopySource:
    """Look up the source of a copy, and check the conditions on it. Raises S3Error."""
    headers = call.request.headers
    source, wanted = parse_copy_source(call.request)
    conditions = Conditions.of(headers, f"{COPY_SOURCE}-")
    try:
        file, version = await versions.require_object(call, source, wanted)
    except S3Error as error:
        if versions.MARKER_HEADER not in error.headers:
            has_replaced_plus = "+" in headers[COPY_SOURCE] and not minio_extensions.is_from_minio_sdk(call.request)
            if error.code == "NoSuchKey" and has_replaced_plus:
                raise error.with_remark("In a copy's source, + stands for a space. Write a plus as %2B.") from None
            raise
        # The headers of the marker would seem to describe the target.
        if wanted is None:
            raise source.no_such_key() from None
        why = "The source of a copy can't be a delete marker. Name another version."
        raise S3Error("InvalidRequest", why) from None
    if conditions is not None:
        named = None if wanted is None else version
        conditions = await conditions.for_object(call, source.name, file, named)
        conditions.check(file, f"{COPY_SOURCE}-")
    named_id = await versions.id_headers(call, source, version, f"{COPY_SOURCE}-version-id")
    is_kept = version is not None and version.kind is VersionKind.KEPT
    is_named_version = wanted is not None and bool(named_id)
    return CopySource(source, file, is_kept, is_named_version, named_id)
