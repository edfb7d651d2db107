"""What writes, appends, patches, touches, counters and changes of attributes do to the model."""

from __future__ import annotations

import stat
from typing import TypeAlias

import attrs

from fileserver.model import commands as c
from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import NOT_FOUND, TOO_LARGE, Error, Invalid, Reason, WrongVersion
from fileserver.model.events import EventKind
from fileserver.model.files import Attributes, flags_of
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.store.commands.changes import LOOSE_ZEROS_MAX
from lab.simulation.checks.file_state import COUNTER_RANGE, NEVER_WAS, FileState
from lab.simulation.checks.marks import same_version
from lab.simulation.checks.model_state import ModelState
from lab.simulation.checks.requests import attributes_in, bytes_in

FileChange: TypeAlias = c.Write | c.Cas | c.Delete | c.Append | c.Touch | c.Extend | c.Prepend | c.Increment | c.Fetch
TAGS = "x-amz-tagging"


def change_file(model: ModelState, command: FileChange) -> int:
    """Write, extend, touch or delete a file, and return its version."""
    name = command.name
    content = bytes_in(command)
    old = model.past[command.name][-1]
    exptime = getattr(command, "exptime", KEEP_EXPTIME)
    deadline_us = old.deadline_us if exptime == KEEP_EXPTIME else model.deadline(exptime)
    flags = old.flags & getattr(command, "keep_flags", old.flags) | getattr(command, "add_flags", 0)
    kept = _after_edit(model, name)
    match command:
        case c.Touch() | c.Fetch():
            touched = attrs.evolve(old, deadline_us=deadline_us, flags=flags)
            return _touch(model, name, touched)
        case c.Delete():
            model.record(EventKind.DELETE, name, NEVER_WAS, b"")
            return 0
        case c.Write() | c.Cas():
            flags = flags_of(command.attributes)
            kept = overwriting(model, name, attributes_in(command))
        case c.Prepend():
            content += old.content
        case c.Increment():
            content = b"%d" % (max(int(old.content) + int(command.amount), 0) % (1 << 64))
    appends = isinstance(command, (c.Append, c.Extend))
    new = FileState(0, 0, old.content + content if appends else content, deadline_us, 0, flags, kept, model.date_us)
    if not isinstance(command, c.Write | c.Cas):
        new = attrs.evolve(new, made_by=old.identity, touched=old.touched, former_identity=old.former_identity)
    elif deadline_us and exptime == KEEP_EXPTIME:
        was_renamed = old.renamed_us or model.kept.former_names(old)
        new = attrs.evolve(new, former_identity=old.identity if was_renamed else old.former_identity)
    return model.record(EventKind.APPEND if appends else EventKind.WRITE, name, new, content)


def add_to_counter(model: ModelState, command: c.AddToCounter) -> int | Error:
    """Execute ``incr``."""
    old = model.past[command.name][-1]
    if old.counter is None:
        return Invalid(Reason.NOT_A_COUNTER)
    total = old.counter + command.amount
    if total not in COUNTER_RANGE:
        return Invalid(Reason.COUNTER_OVERFLOW)
    content = b"%d" % total
    deadline_us = old.deadline_us if old.version else model.deadline(command.exptime)
    attributes = _after_edit(model, command.name)
    new = FileState(0, 0, content, deadline_us, 0, old.flags, attributes, model.date_us, made_by=old.identity)
    new = attrs.evolve(new, touched=old.touched, former_identity=old.former_identity)
    return model.record(EventKind.WRITE, command.name, new, content)


def edit(model: ModelState, command: c.Patch | c.Truncate) -> int | Error:
    """Patch or truncate a file."""
    old = model.past[command.name][-1]
    data = bytes_in(command)
    if not old.version:
        return NOT_FOUND
    offset = command.offset if isinstance(command, c.Patch) else command.size
    if offset + len(data) > max(command.size_max, len(old.content)):
        return TOO_LARGE
    rest = old.content[offset + len(data) :] if isinstance(command, c.Patch) else b""
    content = old.content[:offset].ljust(offset, b"\0") + data + rest
    attributes = _merged(_after_edit(model, command.name), command.attributes)
    new = FileState(0, 0, content, old.deadline_us, 0, old.flags, attributes, model.date_us, made_by=old.identity)
    new = attrs.evolve(new, touched=old.touched, former_identity=old.former_identity)
    is_large = max(len(old.content), len(content)) > PIECE_BYTES
    leaves_large_gap = offset - len(old.content) > LOOSE_ZEROS_MAX
    if content and (is_large or leaves_large_gap or old.content.startswith(tuple(model.assembled))):
        model.assembled.add(content)
    if data and offset == len(old.content):
        model.record(EventKind.APPEND, command.name, new, data)
    else:
        model.record(EventKind.WRITE, command.name, new, content)
        if old.content and (offset or rest):
            model.edits.add(model.version)
    # Rules don't keep what a file was between two commands of a transaction if the second is a patch.
    if earlier := next((it for it in model.draft.effects if it.version == old.version), None):
        model.draft.effects.remove(earlier)
        last = model.draft.effects.pop()
        is_append = earlier.is_append and last.is_append
        model.draft.effects.append(
            earlier._replace(new=last.new, version=last.version, is_append=is_append, only_times=False, restores=0)
        )
    return model.version


def use_identity(model: ModelState, command: c.CheckIdentity | c.SetAttributes) -> int | Error:
    """Check the identity of a file, or create a version with other attributes."""
    file = model.past[command.name][-1]
    if not file.version:
        return NOT_FOUND
    if isinstance(command, c.CheckIdentity):
        return 0 if file.identity == command.identity else WrongVersion(file.version)
    new = attrs.evolve(file, attributes=_merged(file.attributes, command.attributes), made_by=file.identity)
    version = model.link(command.name, new, is_moved=True)
    is_locked = model.kept.protections.applying_to(command.name)
    differences = {*file.attributes} ^ {*model.past[command.name][-1].attributes}
    only_times = all(key in ("atime", "ctime", "mtime") for key, _ in differences)
    model.draft.effects[-1] = model.draft.effects[-1]._replace(is_append=True, only_times=only_times and not is_locked)
    return version


def set_tags(model: ModelState, command: c.SetTags) -> int | Error:
    """Change the tags of a version. They belong to the version, so its past has the new ones too."""
    name = command.name
    current = model.past[command.name][-1]
    tags = bytes_in(command).decode()
    wanted = current.version if command.version == ANY_VERSION else command.version
    file = model.kept.version_of(name, wanted, current)
    if file is None:
        return NOT_FOUND
    tagged = _tagged(file, tags)
    entry = model.kept.find(name, file.version)
    is_locked = model.kept.protections.locked_rules(name)
    is_protected = is_locked and not model.kept.is_unkept_lock(name, file)
    ends_lock = tagged.attributes != file.attributes and file.is_lock
    if file is current and (is_protected or ends_lock):
        return use_identity(model, c.SetAttributes(name, ((TAGS, tags),)))
    if is_locked and file is not current and entry and (error := model.protecting.refusal([(name, entry)])):
        return error
    model.has_new_tags = True
    if file is current:
        _change_in_place(model, name, same_version(file, tagged))
    else:
        model.kept.entries[name] = tuple(
            other._replace(file=tagged) if other is entry else other for other in model.kept.of(name)
        )
    for version in {file.version, entry.id if entry else file.version} & model.changes.keys():
        change = model.changes[version]
        model.changes[version] = change._replace(left=_tagged(change.left, tags))
    return file.version


def _tagged(file: FileState, tags: str) -> FileState:
    return attrs.evolve(file, attributes=_merged(file.attributes, ((TAGS, tags),)))


def overwriting(model: ModelState, name: bytes, new: Attributes) -> Attributes:
    """Add the attributes that survive an overwrite."""
    old = model.past[name][-1].attributes
    surviving = {key: text for key, text in old if text.isdecimal() and _is_lasting(key, text)}
    return tuple(sorted((surviving | dict(new)).items()))


def rewritten(model: ModelState, file: FileState, deadline_us: int) -> FileState:
    """Return a new file with the content and attributes of another."""
    return FileState(0, file.version, file.content, deadline_us, 0, file.flags, file.attributes, model.date_us)


def _touch(model: ModelState, name: bytes, new: FileState) -> int:
    old = model.past[name][-1]
    has_rule = model.kept.unknown(name, is_prefix=False) is not None
    is_recorded = has_rule or model.has_net
    if not new.deadline_us:
        new = attrs.evolve(new, touched=(0, 0))
        if old.deadline_us and is_recorded:
            new = attrs.evolve(new, persisted=(model.draft.first_version, model.date_us))
    elif not old.deadline_us:
        new = attrs.evolve(new, touched=(model.draft.first_version, model.date_us) if is_recorded else (0, 0))
    return _change_in_place(model, name, same_version(old, new))


def _change_in_place(model: ModelState, name: bytes, new: FileState) -> int:
    """Change a file without a new version. If a lock becomes data, rules begin to keep it."""
    old = model.past[name][-1]
    draft = model.draft
    if LOCK_MARK in old.attributes and LOCK_MARK not in new.attributes:
        draft.unmarked.add(old.version)
    if old.is_lock and not new.is_lock:
        if old.version < draft.first_version:
            draft.former_locks[name] = old
        draft.effects = [it._replace(new=new) if it.version == old.version else it for it in draft.effects]
    return model.become(name, new, old.version).version


def _after_edit(model: ModelState, name: bytes) -> Attributes:
    """Return the attributes that survive a change of the content."""
    attributes = model.past[name][-1].attributes
    return tuple((key, text) for key, text in attributes if key != "mtime" and not key.startswith("checksum-"))


def refusal(command: FileChange | c.Check, old: FileState) -> Error | None:
    """Return why a command can't be applied to a file, if it can't."""
    if_version = getattr(command, "if_version", ANY_VERSION)
    creates = isinstance(command, (c.Write, c.Append)) or (isinstance(command, (c.Cas, c.Check)) and if_version == 0)
    if not (old.version or creates):
        return NOT_FOUND
    if if_version not in (ANY_VERSION, old.version):
        return WrongVersion(old.version)
    if isinstance(command, (c.Append, c.Extend, c.Prepend)):
        return TOO_LARGE if len(old.content) + len(bytes_in(command)) > command.size_max else None
    if isinstance(command, c.Increment) and not old.is_number:
        return Invalid(Reason.NOT_A_NUMBER)
    return None


def _is_lasting(key: str, digits: str) -> bool:
    """Return whether an attribute is an owner, or the mode of a regular file or a directory."""
    is_plain_mode = key == "mode" and stat.S_IFMT(int(digits, 8)) in (0, stat.S_IFREG, stat.S_IFDIR)
    return is_plain_mode or key in ("uid", "gid")


def _merged(old: Attributes, changes: Attributes) -> Attributes:
    unchanged = [(key, text) for key, text in old if key not in dict(changes)]
    changed = [(key, text) for key, text in changes if text]
    return tuple(sorted(unchanged + changed))
