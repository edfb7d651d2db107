"""DeleteObject and DeleteObjects. A bucket that loses its last file gets a marker, so that it stays.

Under a rule, the store adds a *delete marker* for each deleted file by itself, and `MarkDeleted` adds one for a missing
file, unless the cluster has no space for it. Deleting by version id removes a version for good.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from contextlib import suppress
from typing import Final, TypeAlias
from xml.etree.ElementTree import Element

import attrs

from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    DeniedError,
    LockHeldError,
    NoSuchFileError,
    NotAppliedError,
    VersionError,
)
from fileserver.client.locks.refusals import refuse_held_lock
from fileserver.client.session import expect
from fileserver.gateway.http.messages import Response
from fileserver.gateway.s3 import protection_formats, xml
from fileserver.gateway.s3.api import versions
from fileserver.gateway.s3.api.call import Location, S3Call, number, xml_response
from fileserver.gateway.s3.api.conditions import Conditions, attempts, failed, required_date, tags_in
from fileserver.gateway.s3.api.fan_out import for_each
from fileserver.gateway.s3.api.subresources import object_lock
from fileserver.gateway.s3.bucket_rules import NO_RULES, BucketRules
from fileserver.gateway.s3.errors import S3Error, translated
from fileserver.model.answers import Details
from fileserver.model.commands import (
    ANY_VERSION,
    TRANSACTION_COMMANDS_MAX,
    Cas,
    Check,
    CheckPrefix,
    Delete,
    DeleteGovernedVersion,
    DeleteVersion,
    MarkDeleted,
)
from fileserver.model.errors import SHORTAGES, Reason
from fileserver.model.files import MICROSECONDS, VERSION_MAX, File, date_of
from fileserver.model.keeping.kept import NULL_ID, Protection, RetentionMode, RuleState, Version
from fileserver.model.queries import Info
from fileserver.model.s3.version_ids import format_id

_Step: TypeAlias = Check | Delete | MarkDeleted
IF_SIZE: Final = "x-amz-if-match-size"
IF_DATE: Final = "x-amz-if-match-last-modified-time"
_OBJECTS_MAX: Final = 1000
_JOINT_ATTEMPTS_MAX: Final = 3
_FIELDS: Final = ("Key", "VersionId", "ETag", "Size", "LastModifiedTime")
_NO_MARKER: Final = (DeniedError, BadRequestError, NotAppliedError)


@attrs.define(slots=True)
class _Deletion:
    """An object to delete, with the conditions and the outcome."""

    target: Location
    conditions: Conditions | None = None
    size: int | None = None
    date: int | None = None
    version_id: int | None = None
    error: S3Error | None = None
    marker_id: int | None = None
    """The id of the delete marker that was added or removed."""

    @classmethod
    def of(
        cls, target: Location, conditions: Conditions | None, size: str | None, date: str | None, version_id: str | None
    ) -> _Deletion:
        return cls(
            target,
            conditions,
            None if size is None else number(IF_SIZE, size, most=VERSION_MAX),
            None if date is None else required_date(IF_DATE, date),
            versions.parse_id(version_id),
        )

    @property
    def is_conditional(self) -> bool:
        return self.conditions is not None or self.size is not None or self.date is not None

    @property
    def needs_object(self) -> bool:
        return self.conditions is not None and self.conditions.match is not None

    def removes_version(self, rules: BucketRules) -> bool:
        """Return whether a version is to be removed. Without a rule, ``null`` only stands for the object."""
        if self.version_id == NULL_ID:
            return rules.rule_for(self.target.name) is not None
        return self.version_id is not None

    def decide(self, file: File | None, rules: BucketRules) -> _Step:
        """Set the outcome for a state of the file, and return a command that is refused if that no longer holds."""
        self.error = None
        name = self.target.name
        if file is None:
            if self.needs_object:
                self.error = self.target.no_such_key()
            elif rules.state_of(name) is not RuleState.ENDED:
                return MarkDeleted(name)
            return Check(name, 0)
        try:
            self.check(file)
            if self.is_conditional:
                refuse_held_lock(name, file)
        except (S3Error, LockHeldError) as error:
            self.error = translated(error)
            return Check(name, file.version)
        return Delete(name, file.version if self.is_conditional else ANY_VERSION)

    def check(self, file: File) -> None:
        """Raise S3Error unless a file meets the conditions."""
        if self.conditions is not None:
            self.conditions.check(file)
        if self.size not in (None, file.size):
            raise failed(IF_SIZE)
        if self.date not in (None, file.modified_us // MICROSECONDS):
            raise failed(IF_DATE)


async def delete_object(call: S3Call) -> Response:
    """Answer DeleteObject. A missing object is an error only with ``If-Match``."""
    target = call.target
    headers = call.request.headers
    conditions = Conditions.of(headers)
    version_id = call.query.get("versionId")
    deletion = _Deletion.of(target, conditions, headers.get(IF_SIZE), headers.get(IF_DATE), version_id)
    if version_id is not None:
        await versions.require_bucket_or_versions(call, target)
    if version_id is not None and deletion.removes_version(await call.rules(target)):
        await call.require_bucket_admin()
        await call.keep_bucket()
        await _remove_version(call, deletion)
        named = {versions.ID_HEADER: version_id}
    else:
        await _delete_current(call, deletion)
        named = {}
    if deletion.marker_id is not None:
        return Response(204, versions.marker_headers(format_id(deletion.marker_id)))
    return Response(204, named)


async def _delete_current(call: S3Call, deletion: _Deletion) -> None:
    """Delete one object. Without conditions, and if it exists, that takes one request to the server."""
    target = deletion.target
    must_look = deletion.is_conditional
    for _ in attempts():
        command: _Step = Delete(target.name)
        if must_look:
            file = await call.lookup(target.name)
            if file is None:
                await call.require_bucket(target)
            elif deletion.conditions is not None:
                deletion.conditions = await deletion.conditions.for_object(call, target.name, file)
            command = await _decide(call, deletion, file)
        if deletion.error is not None:
            raise deletion.error
        try:
            if not isinstance(command, Check):
                await _execute(call, [deletion], [command])
        except VersionError:
            continue
        except NoSuchFileError:
            if must_look or (await call.rules(target)).state_of(target.name) is not RuleState.ENDED:
                must_look = True
                continue
            await call.require_bucket(target)
        break


async def _decide(call: S3Call, deletion: _Deletion, file: File | None) -> _Step:
    """See `_Deletion.decide`. As at Amazon, a delete marker fails ``If-Match``, whereas no object at all is missing."""
    command = deletion.decide(file, await call.rules(deletion.target))
    if file is None and deletion.needs_object and await versions.latest_marker(call, deletion.target):
        deletion.error = failed("If-Match")
    return command


async def _note_markers(call: S3Call, deletions: Sequence[_Deletion], commands: Sequence[_Step], last: int) -> None:
    """Set the ids of the delete markers that a transaction has added. Its changes have the versions up to ``last``."""
    rules = NO_RULES
    with suppress(ClientError):  # The change has been made, so the request must not fail any more.
        rules = await call.rules(call.target)
    if not rules:
        return
    changed = [each for each, command in zip(deletions, commands, strict=True) if not isinstance(command, Check)]
    for version, deletion in enumerate(changed, last + 1 - len(changed)):
        if (state := rules.state_of(deletion.target.name)) is not RuleState.ENDED:
            deletion.marker_id = version if state is RuleState.KEEPING else NULL_ID


async def _remove_versions(call: S3Call, removals: Sequence[_Deletion]) -> None:
    """Remove versions one by one, and record the outcome of each."""
    try:
        await call.require_bucket_admin()
    except DeniedError as error:
        for each in removals:
            each.error = translated(error)
        return
    await call.keep_bucket()
    oldest_first = sorted(removals, key=lambda each: each.version_id or 0)  # Or each would become current in turn.
    await for_each(lambda each: _record_failure(each, _remove_version(call, each)), oldest_first)


async def _remove_version(call: S3Call, deletion: _Deletion) -> None:
    """Remove a version or a delete marker for good. Versions never change, so their conditions can't become false."""
    assert deletion.version_id is not None, "see removes_version"
    name = deletion.target.name
    version = await versions.find_by_id(call, name, deletion.version_id)
    if version is None or version.is_deletion:
        if deletion.needs_object:
            raise deletion.target.no_such_key() if version is None else failed("If-Match")
    else:
        if deletion.conditions is not None:
            deletion.conditions = await deletion.conditions.for_object(call, name, version.file, version)
        deletion.check(version.dated_file)
    bypasses = await object_lock.asks_for_bypass(call)
    removal = DeleteGovernedVersion if bypasses else DeleteVersion
    try:
        await call.sender.upstream.change(removal(name, VERSION_MAX if version is None else version.id))
    except NoSuchFileError:
        pass  # A missing version is no error, but only an admin is told that it is gone.
    except BadRequestError as error:
        if version is not None and error.reason is Reason.PROTECTED and not await _outlasts_retention(call, version):
            raise _protected(error, version.protection, bypasses=bypasses) from None
        raise
    if version is not None and version.is_deletion:
        deletion.marker_id = deletion.version_id


async def _outlasts_retention(call: S3Call, version: Version) -> bool:
    """Return whether a locked rule protects a version for longer than Object Lock. The server's text has that date."""
    try:
        details = await call.sender.upstream.ask(Info(version.name, version=version.file.version), Details)
    except ClientError:
        return False  # The refusal matters more than its explanation.
    return details.fate.protected_until not in (None, date_of(version.protection.until_us))


def _protected(error: BadRequestError, protection: Protection, *, bypasses: bool) -> S3Error:
    """Name the narrowest way out. The server's advice to unlock would lift the protection of a whole prefix."""
    if bypasses and protection.mode is RetentionMode.GOVERNANCE:
        protection = Protection(is_held=protection.is_held)
    if description := protection_formats.describe_protection(protection):
        return S3Error("AccessDenied", f"The version is protected by Object Lock. {description}")
    return translated(error)


async def delete_objects(call: S3Call) -> Response:
    """Answer DeleteObjects. All objects are deleted at one instant, unless some are denied or keep changing.

    Versions are removed one by one, before that.
    """
    document = await call.document("Delete")
    elements = [] if document is None else document.findall("Object")
    if document is None or not 0 < len(elements) <= _OBJECTS_MAX or not all(map(_is_well_formed, elements)):
        why = f"Name 1 to {_OBJECTS_MAX} objects, each with a key and no other elements than {', '.join(_FIELDS)}."
        raise S3Error("MalformedXML", why)
    await versions.require_bucket_or_versions(call, call.target)
    deletions = []
    for element in elements:
        deletions.append(_parse(call, element))
        await call.sender.yield_to_others()
    rules = await call.rules(call.target)
    valid = [each for each in deletions if each.error is None and not each.removes_version(rules)]
    removals = [each for each in deletions if each.error is None and each.removes_version(rules)]
    if removals:
        await _remove_versions(call, removals)
    try:
        await _delete_allowed(call, valid)
    except (S3Error, ClientError) as error:
        if not removals:
            raise
        for each in valid:  # An error for the whole request would say that nothing was changed.
            each.error = translated(error)
    is_quiet = document.findtext("Quiet", "").strip().lower() in ("true", "1")
    outcomes = zip(elements, deletions, strict=True)
    return xml_response("DeleteResult", *(_report(it, each) for it, each in outcomes if each.error or not is_quiet))


def _is_well_formed(element: Element) -> bool:
    """Return whether an object has a key, and no unknown or repeated element, which might be a condition."""
    return bool(element.findtext("Key")) and len({each.tag for each in element if each.tag in _FIELDS}) == len(element)


def _parse(call: S3Call, element: Element) -> _Deletion:
    bucket = call.target
    try:
        target = Location.of(bucket.bucket, element.findtext("Key", ""))
        etag = element.findtext("ETag")
        conditions = None if etag is None else Conditions(match=tags_in("if-match", etag))
        size = element.findtext("Size")
        date = element.findtext("LastModifiedTime")
        deletion = _Deletion.of(target, conditions, size, date, element.findtext("VersionId") or None)
        call.sender.require("DeleteObject" if deletion.version_id is None else "DeleteObjectVersion", target.path)
        if etag not in (None, "*") or size is not None or date is not None:
            call.sender.require("GetObject", target.path)
    except S3Error as error:
        return _Deletion(bucket, error=error)
    return deletion


def _is_forbidden(error: ClientError) -> bool:
    """Return whether a permission is missing, a key is a held lock, or a quota has no room for a delete marker."""
    return isinstance(error, DeniedError | LockHeldError) or error.reason is Reason.OVER_QUOTA_KEPT


async def _delete_allowed(call: S3Call, deletions: Sequence[_Deletion]) -> None:
    """Delete the objects together, or one by one if permissions, locks or a quota may refuse only some of them."""
    try:
        await _delete_together(call, deletions)
    except ClientError as error:
        if not _is_forbidden(error):
            raise
        await _delete_separately(call, deletions)


async def _delete_separately(call: S3Call, deletions: Sequence[_Deletion]) -> None:
    await for_each(lambda each: _record_failure(each, _delete_together(call, [each])), deletions)


async def _delete_together(call: S3Call, deletions: Sequence[_Deletion]) -> None:
    """Delete the objects whose conditions are met in one transaction, and give the others their errors."""
    if not deletions:
        return
    names = [each.target.name for each in deletions]
    for attempt in attempts():
        if attempt == _JOINT_ATTEMPTS_MAX and len(deletions) > 1:
            # While objects keep expiring, no list of them stays true until its transaction is applied.
            await _delete_separately(call, deletions)
            return
        found = await for_each(call.lookup, names)
        files = dict(zip(names, found, strict=True))
        commands = []
        for deletion, name in zip(deletions, names, strict=True):
            commands.append(await _decide(call, deletion, files[name]))
            if isinstance(commands[-1], Delete):
                files[name] = None  # The request may name it again.
        with suppress(NoSuchFileError, VersionError):
            await _execute(call, deletions, commands)
            return


async def _execute(call: S3Call, deletions: Sequence[_Deletion], commands: Sequence[_Step]) -> None:
    """Commit the commands and note their delete markers. On a full cluster, a missing key stays missing without one."""
    try:
        last_version = await _commit(call, commands)
    except NotAppliedError as error:
        if error.reason not in SHORTAGES or not any(isinstance(each, MarkDeleted) for each in commands):
            raise
        commands = [Check(each.name, 0) if isinstance(each, MarkDeleted) else each for each in commands]
        last_version = await _commit(call, commands)
    await _note_markers(call, deletions, commands, last_version)


async def _commit(call: S3Call, commands: Sequence[_Step]) -> int:
    """Execute the commands at one instant, and keep the bucket. After a VersionError, try again.

    Return the version of the last deletion.
    If the permissions, a quota or a full disk don't allow a marker, the objects are deleted all the same.
    """
    marker = call.target.marker
    has_files = CheckPrefix(marker, has_files=True)
    create = Cas(marker, b"", 0)
    if any(isinstance(each, Delete) for each in commands):
        if len(commands) + 2 > TRANSACTION_COMMANDS_MAX:  # There is no room for more, so the marker comes first.
            with suppress(NoSuchFileError, VersionError, *_NO_MARKER):
                await call.commit(has_files, create)
        else:
            try:
                return expect(int, await call.commit(*commands, has_files))
            except NoSuchFileError as error:
                if error.escaped_name.encode() != marker:
                    raise
            with suppress(*_NO_MARKER):
                marker_version = await call.commit(*commands, CheckPrefix(marker, has_files=False), create)
                return expect(int, marker_version) - 1
    return expect(int, await call.commit(*commands))


async def _record_failure(deletion: _Deletion, attempt: Awaitable[None]) -> None:
    """Delete one object of many. Others may be gone already, so a failure isn't that of the request."""
    try:
        await attempt
    except (S3Error, ClientError) as error:
        deletion.error = translated(error)


def _report(element: Element, deletion: _Deletion) -> str:
    fields = xml.fields(Key=element.findtext("Key"), VersionId=element.findtext("VersionId"))
    if (error := deletion.error) is not None:
        return xml.element("Error", fields, xml.fields(Code=error.code, Message=error.message))
    if deletion.marker_id is not None:
        fields += xml.fields(DeleteMarker=True, DeleteMarkerVersionId=format_id(deletion.marker_id))
    return xml.element("Deleted", fields)
