"""What each command does."""

from __future__ import annotations

import re
from itertools import islice, pairwise
from typing import Final

from fileserver.model.commands import (
    ANY_VERSION,
    EXPIRE_NOW,
    FLUSHED_AT_ONCE,
    KEEP_EXPTIME,
    AbortUpload,
    AddKey,
    Append,
    BeginImport,
    BeginUpload,
    Cas,
    Check,
    CheckIdentity,
    CheckLease,
    Checkpoint,
    CheckPrefix,
    CheckTags,
    Command,
    Compact,
    CompleteUpload,
    Copy,
    CopyPart,
    CopyStaging,
    Delete,
    DeleteAll,
    DropStaging,
    EndImport,
    Extend,
    Fetch,
    Flush,
    ForgetContent,
    ForgetDeleted,
    ImportFile,
    Increment,
    NoteErased,
    Patch,
    Prepend,
    PutPart,
    RefuseOverQuota,
    RemoveUser,
    Rename,
    RenameAll,
    ReportDigest,
    ResumeLease,
    SealStaging,
    SetAttributes,
    SetBucket,
    SetKey,
    SetLease,
    SetLocks,
    SetQuota,
    SetTags,
    SetUser,
    StageBlob,
    StagePiece,
    Touch,
    Truncate,
    Write,
)
from fileserver.model.contents import Content, bytes_of, is_loose, join_all, join_contents, size_of, slice_of
from fileserver.model.errors import (
    IMPORTING,
    NOT_FOUND,
    STAGING_LOST,
    TOO_LARGE,
    Invalid,
    Reason,
    WrongVersion,
)
from fileserver.model.files import (
    ATTRIBUTES_BYTES_MAX,
    FLAGS_MAX,
    PATH_BYTES_MAX,
    Attributes,
    Exptime,
    File,
    attributes_bytes,
    deadline_after,
    flags_of,
    identity_in,
    identity_of,
    merged_attributes,
    tags_checksum,
    with_flags,
    with_tags,
)
from fileserver.model.multipart import PART_ATTRIBUTES_BYTES_MAX, PARTS_MAX, MultipartUpload
from fileserver.model.names import is_too_long
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import REAL_FILES_SINCE, RECENT_IMPORTS_SINCE, VERSION_4
from fileserver.store.commands.changes import Changes
from fileserver.store.commands.compaction import compact
from fileserver.store.commands.kept_handlers import handle_kept
from fileserver.store.commands.lock_handlers import check_lease, resume_lease, set_lease, set_locks
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.checkpoint import CheckpointState
from fileserver.store.tables.imports import IMPORTED_VERSION_MAX, SKIPPED_VERSIONS, Import
from fileserver.store.tables.kept.dump_view import DumpView

_NUMBERS: Final = 1 << 64
_match_number: Final = re.compile(rb"([+-]?[0-9]{1,20}) *").fullmatch
_is_part_list: Final = re.compile(rb"[0-9]{1,5}(?: [0-9]{1,5}){0,%d}" % (PARTS_MAX - 1)).fullmatch


def handle(command: Command, changes: Changes) -> int | File:  # noqa: C901, PLR0915 - one case for each command
    """Execute a command and return its result. Raises Refused."""
    match command:
        case Cas():
            _require_version_or_absence(changes.open(command.name), command.if_version)
            return _write(command, changes)
        case Write():
            return _write(command, changes)
        case Delete():
            _require_version(changes.open(command.name), command.if_version)
            changes.delete(command.name)
        case Append():
            return _append(command, changes)
        case Patch() | Truncate():
            return _edit(command, changes)
        case Touch():
            file = _require_version(changes.open(command.name), ANY_VERSION)
            changes.update(command.name, changes.deadline_us(command.exptime), file.attributes)
            return file.version
        case Check():
            _require_version_or_absence(changes.read(command.name), command.if_version)
        case CheckPrefix():
            _require_version_or_absence(changes.any_file(command.name), ANY_VERSION if command.has_files else 0)
        case CheckTags():
            _check_tags(command, changes)
        case CheckIdentity():
            _check_identity(command, changes)
        case SetAttributes():
            file = _require_version(changes.open(command.name), ANY_VERSION)
            return changes.set_attributes(command.name, file, _merged(file.attributes, command.attributes)).version
        case SetLease():
            return set_lease(command, changes)
        case ResumeLease():
            return resume_lease(command, changes)
        case CheckLease():
            check_lease(command, changes)
        case SetLocks():
            return set_locks(command, changes)
        case Copy():
            return _copy(command, changes)
        case Rename():
            return _rename(command, changes)
        case RenameAll():
            return _rename_all(command, changes)
        case DeleteAll():
            files = changes.select(command.name)
            for name, _ in files:
                changes.delete(name)
            return len(files)
        case BeginUpload():
            changes.begin_upload(command.name, command.upload, command.attributes)
        case PutPart():
            return _put_part(command, changes.open_upload(command.name, command.upload), command.content, changes)
        case CopyPart():
            return _copy_part(command, changes)
        case CompleteUpload():
            return _complete_upload(command, changes)
        case AbortUpload():
            changes.end_upload(changes.open_upload(command.name, command.upload))
        case StagePiece():
            changes.stagings.add(changes.session, command.staging, command.content, changes.clock_us)
        case StageBlob():
            return changes.stage_blob(command)
        case SealStaging():
            changes.seal_staging(command.staging, command.size)
        case DropStaging():
            changes.stagings.take(changes.session, command.staging)
        case CopyStaging():
            changes.stagings.copy(changes.session, command.staging, command.target, changes.clock_us)
        case RefuseOverQuota():
            changes.open(command.name)
            raise Refused(changes.quota_error(command.name))
        case Extend():
            return _extend(command, changes)
        case Prepend():
            return _prepend(command, changes)
        case Increment():
            return _increment(command, changes)
        case Fetch():
            return _fetch(command, changes)
        case Flush():
            return _flush(command, changes)
        case SetUser():
            settings = _parameters(command.content)
            changes.users.set(changes.rights, command.name, settings, exists=command.exists)
            changes.note_new_permissions()
        case RemoveUser():
            changes.users.remove(changes.rights, command.name)
            changes.note_new_permissions()
        case SetKey():
            changes.users.set_key(changes.rights, command.name, _parameters(command.content))
        case AddKey():
            changes.users.set_key(changes.rights, command.name, _parameters(command.content), replaces=False)
        case SetBucket():
            buckets = changes.administer_prefix(command.name).buckets
            buckets.replace(command.name, _parameters(command.content), command.if_checksum)
        case SetTags():
            return _set_tags(command, changes)
        case SetQuota():
            changes.administer().set_quota(command.name, max(command.bytes_max, 0), max(command.files_max, 0))
        case BeginImport():
            return _begin_import(command, changes.administer())
        case ImportFile():
            return _import_file(command, changes.administer())
        case EndImport():
            _end_import(command, changes.administer())
        case Checkpoint():
            _checkpoint(command, changes.administer())
        case ReportDigest():
            _report_digest(command, changes.checkpoint)
        case Compact():
            compact(command, changes.administer())
        case ForgetContent():
            changes.forget_content(command.last_version)
        case NoteErased():
            changes.note_erased(command.server_id, command.purges)
        case ForgetDeleted():
            changes.forget_deleted(command.first_version, command.last_version)
        case _:
            return handle_kept(command, changes)
    return 0


# Files


def _require_version(file: File | None, version: int) -> File:
    """Return a file if it exists and has this version."""
    if file is None:
        raise Refused(NOT_FOUND)
    if version not in (file.version, ANY_VERSION):
        raise Refused(WrongVersion(file.version))
    return file


def _require_version_or_absence(file: File | None, version: int) -> None:
    """Check a file's version, where 0 means that it must not exist."""
    if file is not None or version != 0:
        _require_version(file, version)


def _parameters(content: Content) -> bytes:
    """Return content that a command has to read. A server that has sealed it has a bug, and not all may have it."""
    if not is_loose(content):
        raise Refused(STAGING_LOST)
    return bytes_of(content)


def _require_room(file: File | None, added: Content, size_max: int) -> None:
    if (file.size if file else 0) + size_of(added) > size_max:
        raise Refused(TOO_LARGE)


def _new_deadline_us(file: File | None, exptime: Exptime, changes: Changes) -> int:
    return file.deadline_us if file and exptime == KEEP_EXPTIME else changes.deadline_us(exptime)


def _write(command: Write | Cas, changes: Changes) -> int:
    deadline_us = changes.deadline_us(command.exptime)
    return changes.write(command.name, command.content, deadline_us, command.attributes).version


def _append(command: Append, changes: Changes) -> int:
    file = changes.open(command.name)
    _require_room(file, command.content, command.size_max)
    deadline_us = _new_deadline_us(file, command.exptime, changes)
    return changes.append(command.name, command.content, deadline_us, file.attributes if file else ()).version


def _edit(command: Patch | Truncate, changes: Changes) -> int:
    file = _require_version(changes.open(command.name), ANY_VERSION)
    if isinstance(command, Patch):
        offset, content = command.offset, command.content
        size = max(file.size, offset + size_of(content))
    else:
        offset, content, size = command.size, b"", command.size
    if offset < 0 or size > max(command.size_max, file.size):
        raise Refused(TOO_LARGE)
    attributes = _merged(changes.edited(file, file.attributes), command.attributes)
    return changes.edit(command.name, offset, content, size, attributes).version


def _merged(old: Attributes, changes: Attributes) -> Attributes:
    if not changes:
        return old
    merged = merged_attributes(old, changes)
    if attributes_bytes(merged) > ATTRIBUTES_BYTES_MAX:
        raise Refused(Invalid(Reason.TOO_MANY_ATTRIBUTES))
    return merged


def _copy(command: Copy, changes: Changes) -> int:
    changes.open(command.target)
    file = _require_version(changes.read(command.name), ANY_VERSION)
    attributes = file.attributes if command.keeps_attributes else command.attributes
    return changes.copy(command.name, file, command.target, attributes).version


def _rename(command: Rename, changes: Changes) -> int:
    changes.open(command.target)
    file = _require_version(changes.open(command.name), ANY_VERSION)
    if command.target == command.name:
        return file.version
    version = changes.move(command.name, file, command.target).version
    changes.delete(command.name)
    return version


def _rename_all(command: RenameAll, changes: Changes) -> int:
    """Rename all files at once: where one prefix begins with the other, a file may take the name of another."""
    if not command.target:
        raise Refused(Invalid(Reason.EMPTY_PREFIX))
    changes.open(command.target)
    files = changes.select(command.name)
    if files and not command.merges and (existing := next(changes.scan(command.target), None)):
        raise Refused(WrongVersion(existing[1].version))
    targets = {command.target + name[len(command.name) :]: (name, file) for name, file in files}
    if any(map(is_too_long, targets)):
        raise Refused(Invalid(Reason.PATH_TOO_LONG, (PATH_BYTES_MAX,)))
    if command.target != command.name:
        for target, (name, file) in targets.items():
            changes.move(name, file, target)
        for name, _ in files:
            if name not in targets:
                changes.delete(name)
    return len(files)


def _check_identity(command: CheckIdentity, changes: Changes) -> None:
    file = _require_version(changes.read(command.name), ANY_VERSION)
    if identity_of(file) != command.identity:
        raise Refused(WrongVersion(file.version))


def _check_tags(command: CheckTags, changes: Changes) -> None:
    file = _require_version(changes.read_version(command.name, command.version), ANY_VERSION)
    if tags_checksum(file.attributes) != command.checksum:
        raise Refused(WrongVersion(file.version))


def _set_tags(command: SetTags, changes: Changes) -> int:
    file = changes.open(command.name)
    if command.version != ANY_VERSION:
        file = changes.read_version(command.name, command.version)
    file = _require_version(file, ANY_VERSION)
    try:
        attributes = with_tags(_parameters(command.content).decode(), file.attributes)
    except UnicodeError as error:
        raise Refused(Invalid(Reason.BAD_TAGS, (ATTRIBUTES_BYTES_MAX,))) from error
    if attributes_bytes(attributes) > ATTRIBUTES_BYTES_MAX:
        raise Refused(Invalid(Reason.BAD_TAGS, (ATTRIBUTES_BYTES_MAX,)))
    changes.update_version(command.name, file.version, attributes)
    return file.version


# Multipart uploads


def _put_part(command: PutPart | CopyPart, upload: MultipartUpload, content: Content, changes: Changes) -> int:
    if not 0 < command.number <= PARTS_MAX or attributes_bytes(command.attributes) > PART_ATTRIBUTES_BYTES_MAX:
        raise Refused(Invalid(Reason.BAD_PART, (PARTS_MAX, PART_ATTRIBUTES_BYTES_MAX)))
    upload = changes.put_part(upload, command.number, content, command.attributes)
    if upload.size > 2 * command.size_max:  # Parts may go unused, but an upload that is far too large fails early.
        raise Refused(TOO_LARGE)
    if isinstance(command, CopyPart):
        changes.limit_pieces(upload)
    return upload.revision


def _copy_part(command: CopyPart, changes: Changes) -> int:
    source = changes.read_version(command.name, command.if_version)
    if source is not None:  # A kept version that was made current again is found by its id as well.
        source = source._replace(version=command.if_version)
    source = source or changes.read(command.name)
    upload = changes.open_upload(command.target, command.upload)
    content = _require_version(source, command.if_version).content
    return _put_part(command, upload, slice_of(content, command.start, command.start + command.length), changes)


def _complete_upload(command: CompleteUpload, changes: Changes) -> int:
    upload = changes.open_upload(command.name, command.upload)
    changes.end_upload(upload)
    listed = _parameters(command.content)
    numbers = [*map(int, listed.split())] if _is_part_list(listed) else []
    if not numbers or any(left >= right for left, right in pairwise(numbers)):
        raise Refused(Invalid(Reason.BAD_PART_LIST))
    parts = [part for part in map(upload.parts.get, numbers) if part and part.revision <= command.revision]
    if len(parts) < len(numbers):
        raise Refused(Invalid(Reason.PART_CHANGED))
    if sum(part.size for part in parts) > command.size_max:
        raise Refused(TOO_LARGE)
    content = join_all(part.content for part in parts)
    return changes.write(command.name, content, 0, command.attributes or upload.attributes).version


# memcached


def _new_flags(file: File, keep: int, add: int) -> Attributes:
    return with_flags((flags_of(file.attributes) & keep | add) & FLAGS_MAX, file.attributes)


def _extend(command: Extend, changes: Changes) -> int:
    file = _require_version(changes.open(command.name), command.if_version)
    _require_room(file, command.content, command.size_max)
    attributes = _new_flags(file, command.keep_flags, command.add_flags)
    return changes.append(command.name, command.content, file.deadline_us, attributes).version


def _prepend(command: Prepend, changes: Changes) -> int:
    file = _require_version(changes.open(command.name), command.if_version)
    _require_room(file, command.content, command.size_max)
    content = join_contents(command.content, file.content)
    attributes = _new_flags(file, command.keep_flags, 0)
    return changes.put(command.name, content, file.deadline_us, attributes).version


def _increment(command: Increment, changes: Changes) -> File:
    file = _require_version(changes.open(command.name), command.if_version)
    number, amount = _number(file.content), _number(command.amount)
    if number is None or amount is None or not 0 <= number < _NUMBERS:
        raise Refused(Invalid(Reason.NOT_A_NUMBER))
    content = b"%d" % (max(0, number + amount) % _NUMBERS)
    deadline_us = _new_deadline_us(file, command.exptime, changes)
    return changes.put(command.name, content, deadline_us, file.attributes)


def _number(content: Content) -> int | None:
    """Return the number that some content consists of, or None. memcached may have padded it with spaces."""
    match = _match_number(content) if isinstance(content, bytes) else None
    return None if match is None else int(match[1])


def _fetch(command: Fetch, changes: Changes) -> File:
    file = _require_version(changes.open(command.name), command.if_version)
    if command.exptime == EXPIRE_NOW:
        changes.delete(command.name)
        return file
    deadline_us = _new_deadline_us(file, command.exptime, changes)
    changes.update(command.name, deadline_us, _new_flags(file, FLAGS_MAX, command.add_flags))
    return file._replace(deadline_us=deadline_us)


def _flush(command: Flush, changes: Changes) -> int:
    current = changes.administer().version
    last = command.last_version or current
    names = [*islice((name for name, file in changes.scan(b"") if file.version <= last), FLUSHED_AT_ONCE + 1)]
    for name in names[:FLUSHED_AT_ONCE]:
        changes.delete(name)
    return last if len(names) > FLUSHED_AT_ONCE else 0


# Administration


def _begin_import(command: BeginImport, state: State) -> int:
    if state.unfinished_import is None:
        if state.version or not 0 <= command.last_version <= IMPORTED_VERSION_MAX:
            raise Refused(WrongVersion(state.version))
        state.version = command.last_version + SKIPPED_VERSIONS
        state.history.restart(state.version + 1)
        state.unfinished_import = Import(command.name, state.clock_us)
    elif state.unfinished_import.backup != command.name:
        raise Refused(IMPORTING)
    return state.version


def _import_file(command: ImportFile, state: State) -> int:
    """Create a file, unless that was done before or the file has expired since the import began."""
    gap = 1 if state.cluster_version >= RECENT_IMPORTS_SINCE else SKIPPED_VERSIONS
    if state.unfinished_import is None or not 0 < command.version <= state.version - gap:
        raise Refused(WrongVersion(state.version))
    identity = identity_in(command.attributes)
    if identity > command.version or state.table.name_of(identity) not in (None, command.name):
        raise Refused(Invalid(Reason.BAD_VERSION))  # Locks rely on no two files ever sharing an identity.
    file = state.table.get(command.name)
    if file is None:
        deadline_us = deadline_after(command.exptime, state.unfinished_import.since_us)
        if 0 < deadline_us <= state.clock_us and _has_yet_to_be_kept(command, state):
            deadline_us = state.clock_us + 1
        if not 0 < deadline_us <= state.clock_us:
            content, modified_us = state.sealer.seal(command.content), command.modified_us or state.date_us
            file = File(command.version, deadline_us, size_of(content), content, command.attributes, modified_us)
            state.table.put(command.name, file)
    else:
        _require_version(file, command.version)
        state.table.put(command.name, file._replace(attributes=command.attributes or file.attributes))
    return command.version


def _has_yet_to_be_kept(command: ImportFile, state: State) -> bool:
    """Return whether a file that has expired already must be created all the same, so that its rule keeps it."""
    has_rule = state.kept.rules.in_force(command.name) is not None
    return has_rule and state.kept.index.next_of(command.name, command.version + 1) is None


def _end_import(command: EndImport, state: State) -> None:
    """Accept other changes again. The backup's users, quotas and rules take effect at the same instant."""
    if state.unfinished_import is None:
        return
    if state.unfinished_import.backup != command.name:
        raise Refused(IMPORTING)
    try:
        settings = ClusterSettings.parse(_parameters(command.content))
    except ValueError as error:
        raise Refused(Invalid(Reason.BAD_USER)) from error
    if settings.users:
        state.users.replace_all(settings.users)
    for quota in settings.quotas:
        state.set_quota(quota.prefix, quota.bytes_max, quota.files_max)
    for bucket in settings.rule_set.lifecycles if state.cluster_version >= VERSION_4 else ():
        state.kept.rules.lifecycles.pop(bucket, None)  # Loading would add to rules that were set before the restore.
        state.restored_us[bucket] = state.date_us
    state.load_rules(settings.rule_set)
    state.dated_clock_us = state.clock_us
    state.unfinished_import = None
    state.on_rules_changed()


def _checkpoint(command: Checkpoint, state: State) -> None:
    if state.checkpoint is not None:
        state.checkpoint.close()
    table = state.table
    summary = f"{state.version} {state.clock_us} {table.digest:x} {state.users.digest:x} {sorted(table.limits())}"
    covers_details = state.cluster_version >= REAL_FILES_SINCE
    if covers_details:
        summary += f" {state.first_date_us} {state.date_us} {state.multipart.digest:x}"
    text = summary.encode() + b"".join(state.rule_set().lines())
    views = table.view((b"",), b""), DumpView(state.kept.index, state.clock_us)
    state.checkpoint = CheckpointState(command.name, text, *views, covers_details)


def _report_digest(command: ReportDigest, checkpoint: CheckpointState | None) -> None:
    """Note a server's digest, unless a later checkpoint has replaced the one that it belongs to."""
    if checkpoint is not None and checkpoint.name == command.name:
        checkpoint.digests[command.server_id] = command.digest
