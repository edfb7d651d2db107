"""DeleteObject and DeleteObjects. A bucket that loses its last file gets a marker, so that it stays."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from xml.etree.ElementTree import Element

import attrs

from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    DeniedError,
    NoSuchFileError,
    NotAppliedError,
    VersionError,
)
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.api.call import Location, S3Call, check_version_id, number, xml_response
from fileserver.gateway.s3.api.conditions import Conditions, attempts, failed, required_date, tags_in
from fileserver.gateway.s3.errors import S3Error, translated
from fileserver.model.commands import ANY_VERSION, TRANSACTION_COMMANDS_MAX, Cas, Check, CheckPrefix, Delete
from fileserver.model.files import MICROSECONDS, VERSION_MAX, File

IF_SIZE: Final = "x-amz-if-match-size"
IF_DATE: Final = "x-amz-if-match-last-modified-time"
_OBJECTS_MAX: Final = 1000
_FIELDS: Final = ("Key", "VersionId", "ETag", "Size", "LastModifiedTime")
_NO_MARKER: Final = (DeniedError, BadRequestError, NotAppliedError)


@attrs.define(slots=True)
class _Deletion:
    """An object to delete, with the conditions and the outcome."""

    target: Location
    conditions: Conditions | None = None
    size: int | None = None
    date: int | None = None
    error: S3Error | None = None

    @classmethod
    def of(cls, target: Location, conditions: Conditions | None, size: str | None, date: str | None) -> _Deletion:
        return cls(
            target,
            conditions,
            None if size is None else number(IF_SIZE, size, most=VERSION_MAX),
            None if date is None else required_date(IF_DATE, date),
        )

    @property
    def is_conditional(self) -> bool:
        return self.conditions is not None or self.size is not None or self.date is not None

    def decide(self, file: File | None) -> Check | Delete:
        """Set the outcome for a state of the file, and return a command that is refused if that no longer holds."""
        self.error, name = None, self.target.name
        if file is None:
            if self.conditions is not None and self.conditions.match is not None:
                self.error = self.target.no_such_key()
            return Check(name, 0)
        try:
            self._check(file)
        except S3Error as error:
            self.error = error
            return Check(name, file.version)
        return Delete(name, file.version if self.is_conditional else ANY_VERSION)

    def _check(self, file: File) -> None:
        if self.conditions is not None:
            self.conditions.check(file)
        if self.size not in (None, file.size):
            raise failed(IF_SIZE)
        if self.date not in (None, file.modified_us // MICROSECONDS):
            raise failed(IF_DATE)


async def delete_object(call: S3Call) -> Response:
    """Answer DeleteObject. A missing object is an error only with ``If-Match``."""
    target, headers = call.target, call.request.headers
    deletion = _Deletion.of(target, Conditions.of(headers), headers.get(IF_SIZE), headers.get(IF_DATE))
    for _ in attempts():
        command: Check | Delete = Delete(target.name)
        if deletion.is_conditional:
            file = await call.lookup(target.name)
            if file is None:
                await call.require_bucket(target)
            elif deletion.conditions is not None:
                deletion.conditions = await deletion.conditions.for_object(call, target.name, file)
            command = deletion.decide(file)
        if deletion.error is not None:
            raise deletion.error
        try:
            if isinstance(command, Delete):
                await _commit(call, [command])
        except VersionError:
            continue
        except NoSuchFileError:
            if deletion.is_conditional:
                continue
            await call.require_bucket(target)
        break
    return Response(204)


async def delete_objects(call: S3Call) -> Response:
    """Answer DeleteObjects. All objects are deleted at one instant, unless the user may change only some of them."""
    document = await call.document("Delete")
    elements = [] if document is None else document.findall("Object")
    if document is None or not 0 < len(elements) <= _OBJECTS_MAX or not all(map(_is_well_formed, elements)):
        why = f"Name 1 to {_OBJECTS_MAX} objects, each with a key and no other elements than {', '.join(_FIELDS)}."
        raise S3Error("MalformedXML", why)
    await call.require_bucket(call.target)
    deletions = [_parse(call.target, each) for each in elements]
    valid = [each for each in deletions if each.error is None]
    try:
        await _delete_together(call, valid)
    except DeniedError:
        await asyncio.gather(*(_delete_alone(call, each) for each in valid))
    is_quiet = document.findtext("Quiet", "").strip().lower() in ("true", "1")
    outcomes = zip(elements, (each.error for each in deletions), strict=True)
    return xml_response("DeleteResult", *(_report(each, error) for each, error in outcomes if error or not is_quiet))


def _is_well_formed(element: Element) -> bool:
    """Return whether an object has a key, and no unknown or repeated element, which might be a condition."""
    return bool(element.findtext("Key")) and len({each.tag for each in element if each.tag in _FIELDS}) == len(element)


def _parse(bucket: Location, element: Element) -> _Deletion:
    try:
        check_version_id(element.findtext("VersionId") or None)
        target, etag = Location.of(bucket.bucket, element.findtext("Key", "")), element.findtext("ETag")
        conditions = None if etag is None else Conditions(match=tags_in("if-match", etag))
        return _Deletion.of(target, conditions, element.findtext("Size"), element.findtext("LastModifiedTime"))
    except S3Error as error:
        return _Deletion(bucket, error=error)


async def _delete_together(call: S3Call, deletions: Sequence[_Deletion]) -> None:
    """Delete the objects whose conditions are met in one transaction, and give the others their errors."""
    names = [each.target.name for each in deletions]
    for _ in attempts() if deletions else ():
        files, commands = dict(zip(names, await asyncio.gather(*map(call.lookup, names)), strict=True)), []
        for deletion, name in zip(deletions, names, strict=True):
            commands.append(deletion.decide(files[name]))
            if isinstance(commands[-1], Delete):
                files[name] = None  # The request may name it again.
        with suppress(NoSuchFileError, VersionError):
            await _commit(call, commands)
            return


async def _commit(call: S3Call, commands: Sequence[Check | Delete]) -> None:
    """Execute the commands at one instant, and keep the bucket. After a VersionError, try again.

    If the permissions, a quota or a full disk don't allow a marker, the objects are deleted all the same.
    """
    marker = call.target.marker
    has_files, create = CheckPrefix(marker, has_files=True), Cas(marker, b"", 0)
    if any(isinstance(each, Delete) for each in commands):
        if len(commands) + 2 > TRANSACTION_COMMANDS_MAX:  # There is no room for more, so the marker comes first.
            with suppress(NoSuchFileError, VersionError, *_NO_MARKER):
                await call.commit(has_files, create)
        else:
            try:
                await call.commit(*commands, has_files)
                return
            except NoSuchFileError as error:
                if error.name.encode() != marker:
                    raise
            except DeniedError:
                raise
            except BadRequestError:
                pass  # Cluster version 1 can't check prefixes.
            with suppress(*_NO_MARKER):
                await call.commit(*commands, CheckPrefix(marker, has_files=False), create)
                return
    await call.commit(*commands)


async def _delete_alone(call: S3Call, deletion: _Deletion) -> None:
    """Delete one object of many. Others may be gone already, so a failure isn't that of the request."""
    try:
        await _delete_together(call, [deletion])
    except S3Error as error:
        deletion.error = error
    except ClientError as error:
        deletion.error = translated(error)


def _report(element: Element, error: S3Error | None) -> str:
    identity = xml.field("Key", element.findtext("Key")) + xml.field("VersionId", element.findtext("VersionId"))
    if error is None:
        return xml.element("Deleted", identity)
    return xml.element("Error", identity, xml.field("Code", error.code), xml.field("Message", error.message))
