"""What the commands for files do."""

from __future__ import annotations

from itertools import islice
from typing import Final, TypeAlias

from fileserver.model import commands
from fileserver.model.attributes.metadata_table import COPY, attributes_after
from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME
from fileserver.model.content.contents import Content, bytes_of, is_loose, size_of
from fileserver.model.errors import NOT_FOUND, STAGING_LOST, TOO_LARGE, Invalid, Reason, WrongVersion
from fileserver.model.files import (
    ATTRIBUTES_BYTES_MAX,
    COUNTER_BYTES_MAX,
    COUNTER_MAX,
    COUNTER_MIN,
    PATH_BYTES_MAX,
    SOURCE_ATTRIBUTE,
    Attributes,
    Exptime,
    File,
    Name,
    attributes_bytes,
    merged_attributes,
    parse_counter,
    tags_checksum,
    with_tags,
)
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.names import is_too_long
from fileserver.store.commands import reverts
from fileserver.store.commands.changes import Changes
from fileserver.store.meter import Work
from fileserver.store.refused import Refused

_KEEPING_EXPIRY: Final = (commands.WriteKeepingExpiry, commands.CasKeepingExpiry)
Moves: TypeAlias = dict[Name, tuple[Name, File]]
"""The old name and the file for each new name."""


def require_version(file: File | None, version: int) -> File:
    """Return a file if it exists and has this version."""
    if file is None:
        raise Refused(NOT_FOUND)
    if version not in (file.version, ANY_VERSION):
        raise Refused(WrongVersion(file.version))
    return file


def require_version_or_absence(file: File | None, version: int) -> None:
    """Check a file's version, where 0 means that it must not exist."""
    if file is not None or version != 0:
        require_version(file, version)


def parameters(content: Content) -> bytes:
    """Return the bytes of content that a command has to parse.

    Sealed content is refused, because some replicas may lack its blobs. Only a buggy server would propose it.
    """
    if not is_loose(content):
        raise Refused(STAGING_LOST)
    return bytes_of(content)


def require_room(file: File | None, added: Content, size_max: int) -> None:
    """Refuse content that would make a file too large."""
    old_size = file.size if file else 0
    if old_size + size_of(added) > size_max:
        raise Refused(TOO_LARGE)


def new_deadline_us(file: File | None, exptime: Exptime, changes: Changes) -> int:
    """Return a file's deadline after a command that may leave the expiry as it is."""
    if file is not None and exptime == KEEP_EXPTIME:
        return file.deadline_us
    return changes.deadline_us(exptime)


def write(command: commands.Write | commands.Cas, changes: Changes) -> int:
    """Create or replace a file."""
    name = command.name
    # If the target keeps no record of a `copy`, that sends no `CopyStep`. But its files still name their source.
    is_replica = SOURCE_ATTRIBUTE in dict(command.attributes)
    attributes = changes.overwriting(name, command.attributes, is_replica=is_replica)
    if type(command) in _KEEPING_EXPIRY:
        return changes.write_keeping_expiry(name, command.content, attributes).version
    deadline_us = changes.deadline_us(command.exptime)
    if deadline_us and LOCK_MARK in attributes:
        return changes.write_lock(name, command.content, deadline_us, attributes).version
    return changes.write(name, command.content, deadline_us, attributes).version


def touch(command: commands.Touch, changes: Changes) -> int:
    """Replace a file's deadline."""
    if_version = command.if_version if isinstance(command, commands.TouchVersion) else ANY_VERSION
    file = require_version(changes.open(command.name), if_version)
    changes.update(command.name, changes.deadline_us(command.exptime), file.attributes)
    return file.version


def add_to_counter(command: commands.AddToCounter, changes: Changes) -> File:
    """Add to a counter, or create it. Return only its version and content, since the client table keeps the result."""
    file = changes.open(command.name)
    if file is None:
        number = command.amount
        deadline_us = changes.deadline_us(command.exptime)
        attributes: Attributes = ()
    else:
        number = _counter_in(file) + command.amount
        deadline_us = file.deadline_us
        attributes = file.attributes
    if not COUNTER_MIN <= number <= COUNTER_MAX:
        raise Refused(Invalid(Reason.COUNTER_OVERFLOW))
    content = b"%d" % number
    if len(content) > command.size_max:
        raise Refused(TOO_LARGE)
    new = changes.put(command.name, content, deadline_us, attributes)
    return File(new.version, 0, new.size, content)


def _counter_in(file: File) -> int:
    if file.size <= COUNTER_BYTES_MAX and is_loose(file.content):
        number = parse_counter(bytes_of(file.content))
        if number is not None:
            return number
    raise Refused(Invalid(Reason.NOT_A_COUNTER))


def append(command: commands.Append, changes: Changes) -> int:
    """Add content to a file, or create the file."""
    file = changes.open(command.name)
    require_room(file, command.content, command.size_max)
    deadline_us = new_deadline_us(file, command.exptime, changes)
    attributes = file.attributes if file else ()
    return changes.append(command.name, command.content, deadline_us, attributes).version


def edit(command: commands.Patch | commands.Truncate, changes: Changes) -> int:
    """Patch or truncate a file."""
    file = require_version(changes.open(command.name), ANY_VERSION)
    if isinstance(command, commands.Patch):
        offset = command.offset
        content = command.content
        size = max(file.size, offset + size_of(content))
    else:
        offset = command.size
        content = b""
        size = command.size
    if offset < 0 or size > max(command.size_max, file.size):
        raise Refused(TOO_LARGE)
    attributes = merged(changes.attributes_after_edit(command.name), command.attributes)
    return changes.edit(command.name, offset, content, size, attributes).version


def merged(old: Attributes, changes: Attributes) -> Attributes:
    """Return attributes with some keys changed, unless they become too large."""
    if not changes:
        return old
    attributes = merged_attributes(old, changes)
    if attributes_bytes(attributes) > ATTRIBUTES_BYTES_MAX:
        raise Refused(Invalid(Reason.TOO_MANY_ATTRIBUTES))
    return attributes


def copy(command: commands.Copy | commands.CopyVersion, changes: Changes) -> int:
    """Copy a file, or one of its versions."""
    name = command.name
    target = command.target
    file, attributes = source_of_copy(command, changes)
    if isinstance(command, commands.Copy):
        return changes.copy(name, file, target, attributes).version
    if target == name:
        return reverts.copy_onto_itself(name, file, attributes, changes).version
    return changes.copy_version(name, file, target, attributes).version


def source_of_copy(command: commands.Copy | commands.CopyVersion, changes: Changes) -> tuple[File, Attributes]:
    """Return the version to copy, and the attributes that the copy gets."""
    changes.open(command.target)  # A missing permission takes precedence over a missing source.
    if isinstance(command, commands.Copy):
        found = changes.read(command.name)
    else:
        found = changes.read_version(command.name, command.version)
    file = require_version(found, ANY_VERSION)
    requested = attributes_after(COPY, file.attributes) if command.keeps_attributes else command.attributes
    return file, changes.overwriting(command.target, requested)


def rename(command: commands.Rename, changes: Changes) -> int:
    """Move a file, unless the target is its own name."""
    changes.open(command.target)
    file = require_version(changes.open(command.name), ANY_VERSION)
    if command.target == command.name:
        return file.version
    version = changes.move(command.name, file, command.target).version
    changes.delete(command.name)
    return version


def rename_all(command: commands.RenameAll, changes: Changes) -> Work[int]:
    """Rename all files at once: where one prefix begins with the other, a file may take the name of another."""
    moves = yield from plan_moves(command, changes)
    gains_slash = command.target.endswith(b"/") and not command.name.endswith(b"/")
    if gains_slash and command.target in moves:  # Listings would hide the file as a folder's marker.
        raise Refused(Invalid(Reason.FILE_ONTO_FOLDER))
    return (yield from move_all(command, moves, changes))


def plan_moves(command: commands.RenameAll, changes: Changes) -> Work[Moves]:
    """Return the files that a rename by prefix moves."""
    if not command.target:
        raise Refused(Invalid(Reason.EMPTY_PREFIX))
    changes.open(command.target)
    files = yield from changes.select(command.name)
    if files and not command.merges:
        existing = next(changes.scan(command.target), None)
        if existing is not None:
            _, obstacle = existing
            raise Refused(WrongVersion(obstacle.version))
    moves = {command.target + name[len(command.name) :]: (name, file) for name, file in files}
    if any(map(is_too_long, moves)):
        raise Refused(Invalid(Reason.PATH_TOO_LONG, (PATH_BYTES_MAX,)))
    return moves


def move_all(command: commands.RenameAll, moves: Moves, changes: Changes) -> Work[int]:
    """Move the files, delete the names that none of them takes, and return the number of files."""
    if command.target != command.name:
        yield from changes.meter.for_each(moves, lambda target: changes.move(*moves[target], target))
        vacated = ((name, file) for name, file in moves.values() if name not in moves)
        yield from changes.meter.for_each(vacated, changes.delete_selected)
    return len(moves)


def delete_all(command: commands.DeleteAll, changes: Changes) -> Work[int]:
    """Delete all files with a prefix."""
    files = yield from changes.select(command.name)
    yield from changes.meter.for_each(files, changes.delete_selected)
    return len(files)


def check_unchanged(command: commands.CheckUnchanged, changes: Changes) -> Work[int]:
    """Refuse if a file with a prefix was written or removed since the client listed them."""
    files = islice(changes.scan(command.name), commands.BY_PREFIX_FILES_MAX + 1)
    versions: list[int] = []
    yield from changes.meter.for_each((file.version for _, file in files), versions.append)
    newest = max(versions, default=0)
    if newest > command.version or len(versions) != command.count or command.count > commands.BY_PREFIX_FILES_MAX:
        raise Refused(WrongVersion(newest))
    return 0


def check_identity(command: commands.CheckIdentity, changes: Changes) -> None:
    """Refuse if another file has taken the name."""
    file = require_version(changes.read(command.name), ANY_VERSION)
    if file.identity != command.identity:
        raise Refused(WrongVersion(file.version))


def check_tags(command: commands.CheckTags, changes: Changes) -> None:
    """Refuse if a version has other tags."""
    file = require_version(changes.read_version(command.name, command.version, with_content=False), ANY_VERSION)
    if tags_checksum(file.attributes) != command.checksum:
        raise Refused(WrongVersion(file.version))


def set_tags(command: commands.SetTags, changes: Changes) -> int:
    """Replace the tags of a version."""
    file = changes.open(command.name)
    if command.version != ANY_VERSION:
        file = changes.read_version(command.name, command.version, with_content=False)
    file = require_version(file, ANY_VERSION)
    try:
        attributes = with_tags(parameters(command.content).decode(), file.attributes)
    except UnicodeError as error:
        raise Refused(Invalid(Reason.BAD_TAGS, (ATTRIBUTES_BYTES_MAX,))) from error
    if attributes_bytes(attributes) > ATTRIBUTES_BYTES_MAX:
        raise Refused(Invalid(Reason.BAD_TAGS, (ATTRIBUTES_BYTES_MAX,)))
    return changes.update_version(command.name, file.version, attributes)
