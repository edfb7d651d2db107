"""The versions of objects: their ids, finding them, and the headers that describe them."""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar
from urllib.parse import quote

from fileserver.client.errors import ClientError, DeniedError, NoSuchFileError
from fileserver.client.session import Reply, expect
from fileserver.gateway.s3.api.call import Location, S3Call, invalid_argument
from fileserver.gateway.s3.api.metadata import header_value
from fileserver.gateway.s3.errors import S3Error
from fileserver.host.http.responses import http_date
from fileserver.model.answers import FoundVersion
from fileserver.model.files import MICROSECONDS, VERSION_MAX, File, Name
from fileserver.model.keeping.kept import LATEST_ID, NULL_ID, RuleState, Version
from fileserver.model.keeping.lifecycle import first_abort, first_expiry
from fileserver.model.queries import FindVersion, ListFiles
from fileserver.model.s3.version_ids import NULL, format_id, id_of

T = TypeVar("T")
ID_HEADER: Final = "x-amz-version-id"
MARKER_HEADER: Final = "x-amz-delete-marker"
_YEAR_10000_US: Final = 253_402_300_800 * MICROSECONDS
"""HTTP has no form for later dates."""
_is_id: Final = re.compile(r"v[0-9a-f]{16}").fullmatch


def parse_id(text: str | None, parameter: str = "versionId") -> int | None:
    """Read what `format_id` returned, if there is any text. Raises S3Error."""
    if text is None:
        return None
    if text == NULL:
        return NULL_ID
    if not (_is_id(text) and 0 < int(text[1:], 16) < VERSION_MAX):
        raise invalid_argument(parameter, text, "Invalid version id specified")
    return int(text[1:], 16)


def requested_id(call: S3Call) -> int | None:
    """Return the id in the query, if there is one. Raises S3Error."""
    return parse_id(call.query.get("versionId"))


# Finding versions


async def _find(call: S3Call, query: FindVersion) -> FoundVersion | None:
    try:
        return expect(FoundVersion, await call.sender.upstream.call(query))
    except NoSuchFileError:
        return None


async def find_version(call: S3Call, name: Name, wanted: int) -> Version | None:
    """Return what `FindVersion` finds. Unlike a read, it never finds a version that only the history has."""
    found = await _find(call, FindVersion(name, wanted))
    return None if found is None else found.version


async def find_by_id(call: S3Call, name: Name, wanted: int) -> Version | None:
    """Return the version or marker with an id that a client has sent."""
    version = await find_version(call, name, wanted)
    return version if version is not None and _has_id(version, wanted) else None


def _has_id(version: Version, wanted: int) -> bool:
    return wanted in (NULL_ID, version.id)


async def require_bucket_or_versions(call: S3Call, location: Location) -> None:
    """Raise NoSuchBucket unless there is something to bring back. A rule for all files may have kept it."""
    try:
        await call.require_bucket(location)
    except S3Error:
        if not (await call.rules(location) and await call.has_versions(location.marker)):
            raise


async def require_version(call: S3Call, location: Location, wanted: int) -> Version:
    """Return the version with an id. Raises S3Error if it is missing or a marker."""
    return (await read_version(call, location, wanted)).version


async def read_version(call: S3Call, location: Location, wanted: int, start: int = 0, length: int = 0) -> FoundVersion:
    """Like `require_version`, with a range of the content."""
    found = await _find(call, FindVersion(location.name, wanted, start, length))
    if found is None or not _has_id(found.version, wanted):
        await require_bucket_or_versions(call, location)
        if wanted == NULL_ID and (await call.rules(location)).rule_for(location.name) is None:
            raise location.no_such_key()
        why = "The specified version does not exist."
        raise S3Error("NoSuchVersion", why, Key=location.key, VersionId=format_id(wanted))
    version = found.version
    if version.is_deletion:
        date = http_date(version.file.modified_us // MICROSECONDS)
        headers = marker_headers(id_of(version)) | {"Last-Modified": date, "Allow": "DELETE"}
        why = "This version is a delete marker, which can only be deleted."
        raise S3Error("MethodNotAllowed", why, headers, Method=call.request.method, ResourceType="DeleteMarker")
    return found


async def latest_marker(call: S3Call, location: Location) -> Version | None:
    """Return the marker that hides an object, if any. Call this after the server has said that the file is missing."""
    if (await call.rules(location)).rule_for(location.name) is None:
        return None
    version = await find_version(call, location.name, LATEST_ID)
    return version if version is not None and version.is_deletion else None


async def missing_object(call: S3Call, location: Location) -> S3Error:
    """Return the error for a file that the server hasn't found. Raises NoSuchBucket.

    As at Amazon, a client that may get public objects but not list them is denied instead.
    """
    try:
        await call.require_bucket(location)
    except DeniedError:
        await call.files(ListFiles(location.name, limit=1))  # The policy may allow listing a part of the bucket.
    marker = None
    with suppress(DeniedError):  # The versions of public objects are private.
        marker = await latest_marker(call, location)
    return location.no_such_key(None if marker is None else marker_headers(id_of(marker)))


async def read_current(
    call: S3Call, location: Location, read_file: Callable[[], Awaitable[T]], start: int = 0, length: int = 0
) -> FoundVersion | T:
    """Return the current version with a range of its content if rules affect it, or else what ``read_file`` returns.

    Only a reply proves that the cached rules are up to date. So they just choose the first request, which is nearly
    always the only one.
    """
    if not call.expects_rules(location):
        file = await read_file()
        if not call.has_rules() or not (await call.rules(location)).affect(location.name):
            return file
    try:
        return await _read_latest(call, location, start, length)
    except DeniedError:  # The versions of public objects are private.
        return await read_file()


async def require_object(call: S3Call, location: Location, wanted: int | None) -> tuple[File, Version | None]:
    """Return the version with an id, or else the current one. The `Version` is None without rules. Raises S3Error."""
    if wanted is not None:
        version = await require_version(call, location, wanted)
        return version.dated_file, version
    found = await read_current(call, location, partial(_require_file, call, location))
    if isinstance(found, FoundVersion):
        return found.version.file, found.version
    return found, None


async def _require_file(call: S3Call, location: Location) -> File:
    if (file := await call.lookup(location.name)) is None:
        raise await missing_object(call, location)
    return file


def file_for(call: S3Call, version: Version) -> File:
    """Return a file with the date that ListObjectVersions shows if the request has an id, or else ListObjects."""
    return version.dated_file if "versionId" in call.query else version.file


async def require_readable_version(call: S3Call) -> Version:
    """Return the version of the target that the request names, or else the current one. No policy allows this."""
    if (wanted := requested_id(call)) is None:
        return (await _read_latest(call, call.target)).version
    return await require_version(call, call.target, wanted)


async def _read_latest(call: S3Call, location: Location, start: int = 0, length: int = 0) -> FoundVersion:
    found = await _find(call, FindVersion(location.name, LATEST_ID, start, length))
    if found is not None and not found.version.is_deletion:
        return found
    await call.require_bucket(location)
    if found is None or (await call.rules(location)).rule_for(location.name) is None:
        raise location.no_such_key()
    raise location.no_such_key(marker_headers(id_of(found.version)))


# Headers


def marker_headers(version_id: str) -> dict[str, str]:
    """Return the headers that describe a marker."""
    return {MARKER_HEADER: "true", ID_HEADER: version_id}


async def id_headers(call: S3Call, location: Location, version: Version | None, name: str) -> dict[str, str]:
    """Return the header ``name`` with the id of a version, unless its object has no versioning."""
    if version is None or (await call.rules(location)).rule_for(location.name) is None:
        return {}
    return {name: id_of(version)}


async def version_headers(call: S3Call, version: Version) -> dict[str, str]:
    """Return the id of a version of the target, and its expiry if it is current."""
    target = call.target
    file = version.file
    headers = await id_headers(call, target, version, ID_HEADER)
    created_us = max(file.modified_us, file.renamed_us)
    rules = await call.rules(target)
    expiry = first_expiry(rules.lifecycle, target.key.encode(), file.size, max(created_us, rules.restored_us))
    if expiry is None or not version.is_latest:
        return headers
    expiry_us, rule_id = expiry
    # A file with an expiry of its own may not last until the rule's date. Replies count deadlines from the present.
    end_us = time.time_ns() // 1000 + file.deadline_us if file.deadline_us else _YEAR_10000_US
    if expiry_us < min(end_us, _YEAR_10000_US):
        date = http_date(expiry_us // MICROSECONDS)
        headers["x-amz-expiration"] = f'expiry-date="{date}", rule-id="{quote(rule_id)}"'
    return headers


async def written_headers(call: S3Call, result: Reply, *, is_new: bool = True) -> dict[str, str]:
    """Return the headers for the version that a change has given the target. As at Amazon, null isn't named.

    ``is_new`` says that this request has written a new file. Its id then follows from its number and the rules.
    """
    if not call.has_rules():
        return {}
    name = call.target.name
    headers = {}
    with suppress(ClientError):  # The change has been made, so the request must not fail any more.
        rules = await call.rules(call.target)
        if rules.affect(name):
            if rules.state_of(name) is RuleState.KEEPING:
                headers = {ID_HEADER: format_id(expect(int, result))}
            needs_lookup = not is_new or call.have_rules_changed() or rules.may_expire(call.target.key)
            if needs_lookup and (version := await find_version(call, name, expect(int, result))) is not None:
                headers = await version_headers(call, version)
    return {header: text for header, text in headers.items() if text != NULL}


async def abort_headers(call: S3Call, began_us: int) -> dict[str, str]:
    """Return the headers that say when a lifecycle rule aborts an upload of the target."""
    abort = first_abort((await call.rules(call.target)).lifecycle, call.target.key.encode(), began_us)
    if abort is None:
        return {}
    abort_us, rule_id = abort
    if abort_us >= _YEAR_10000_US:
        return {}
    return {"x-amz-abort-date": http_date(abort_us // MICROSECONDS), "x-amz-abort-rule-id": header_value(rule_id)}
