"""What the commands for memcached's clients do."""

from __future__ import annotations

from itertools import islice
from typing import Final

from fileserver.model.commands import EXPIRE_NOW, FLUSHED_AT_ONCE, Extend, Fetch, Flush, Increment, Prepend
from fileserver.model.content.contents import Content, join_contents
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import FLAGS_MAX, Attributes, File, Name, flags_of, with_flags
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.commands.file_handlers import new_deadline_us, require_room, require_version
from fileserver.store.commands.lock_guard import is_guarded
from fileserver.store.content.medium import NUMBER
from fileserver.store.meter import Work
from fileserver.store.refused import Refused

_NUMBERS: Final = 1 << 64


def _new_flags(file: File, keep: int, add: int) -> Attributes:
    return with_flags((flags_of(file.attributes) & keep | add) & FLAGS_MAX, file.attributes)


def extend(command: Extend, changes: Changes) -> int:
    """Add content to the end of a file."""
    file = require_version(changes.open(command.name), command.if_version)
    require_room(file, command.content, command.size_max)
    attributes = _new_flags(file, command.keep_flags, command.add_flags)
    return changes.append(command.name, command.content, file.deadline_us, attributes).version


def prepend(command: Prepend, changes: Changes) -> int:
    """Insert content at the start of a file."""
    file = require_version(changes.open(command.name), command.if_version)
    require_room(file, command.content, command.size_max)
    content = join_contents(command.content, file.content)
    attributes = _new_flags(file, command.keep_flags, 0)
    return changes.put(command.name, content, file.deadline_us, attributes).version


def increment(command: Increment, changes: Changes) -> File:
    """Add to the number in a file."""
    file = require_version(changes.open(command.name), command.if_version)
    number = _number(file.content)
    amount = _number(command.amount)
    if number is None or amount is None or not 0 <= number < _NUMBERS:
        raise Refused(Invalid(Reason.NOT_A_NUMBER))
    content = b"%d" % (max(0, number + amount) % _NUMBERS)
    deadline_us = new_deadline_us(file, command.exptime, changes)
    return changes.put(command.name, content, deadline_us, file.attributes)


def _number(content: Content) -> int | None:
    """Return the number that some content consists of, or None."""
    match = NUMBER.fullmatch(content) if isinstance(content, bytes) else None
    return None if match is None else int(match[1])


def fetch(command: Fetch, changes: Changes) -> File:
    """Change a file's expiry and flags."""
    file = require_version(changes.open(command.name), command.if_version)
    if command.exptime == EXPIRE_NOW:
        changes.delete(command.name)
        return file
    deadline_us = new_deadline_us(file, command.exptime, changes)
    changes.update(command.name, deadline_us, _new_flags(file, FLAGS_MAX, command.add_flags))
    return file._replace(deadline_us=deadline_us)


def flush(command: Flush, changes: Changes) -> Work[int]:
    """Delete the next files of a flush, except for held locks."""
    state = changes.state_as(Role.OPERATOR)
    last = command.last_version or state.version
    names: list[Name] = []
    files = changes.scan(b"")
    while len(names) <= FLUSHED_AT_ONCE:
        some = [*islice(files, FLUSHED_AT_ONCE)]
        if not some:
            break
        names += [name for name, file in some if file.version <= last and not is_guarded(state, name, file)]
        yield  # Any number of newer files may come first.
    yield from changes.meter.for_each(names[:FLUSHED_AT_ONCE], changes.delete)
    return last if len(names) > FLUSHED_AT_ONCE else 0
