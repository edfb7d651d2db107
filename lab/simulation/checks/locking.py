"""What the leases and file locks of mounts do to the model, and which changes they make it refuse."""

from __future__ import annotations

import re
from typing import TypeAlias

from fileserver.model import commands as c
from fileserver.model.errors import Error
from fileserver.model.locks.file_locks import Mode, in_use, machine_of, parse_spans
from lab.simulation.checks.file_state import NEVER_WAS
from lab.simulation.checks.model_state import ModelState
from lab.simulation.checks.requests import bytes_in

LockingCommand: TypeAlias = c.SetLease | c.ResumeLease | c.CheckLease | c.SetLocks | c.CheckUnlocked


def run_locking(model: ModelState, command: LockingCommand) -> int | Error:
    """Execute a command for a lease or its locks."""
    user = model.draft.client if model.users.credentials else b""
    if isinstance(command, c.CheckUnlocked):
        is_held = model.past.get(command.name, [NEVER_WAS])[-1].is_lock
        if is_held:
            return in_use(command.name, "the holder of that lock")
        return refusal_if_locked(model, command.name) or 0
    if isinstance(command, c.CheckLease):
        return model.leases.refusal(command.lease, user) or 0
    if isinstance(command, c.SetLease):
        return model.leases.set_lease(command, user, model.clock_us, model.version) or model.version
    if isinstance(command, c.ResumeLease):
        versions = {it.identity: it.version for it in model.present().values()}
        for name, file in model.present().items():
            wal = model.past.get(name + b"-wal", [file])[-1]
            versions[file.identity] = max(file.version, wal.version)
        return model.leases.resume(command, user, model.clock_us, model.version, versions) or model.version
    return model.leases.set_locks(command, user, exists=bool(locked_file(model, command))) or model.version


def note_lease(model: ModelState, commands: tuple[c.Command, ...]) -> None:
    """Tell the leases about a transaction that has succeeded."""
    if commands and isinstance(commands[0], c.CheckLease):
        checked = {it.identity for it in commands if isinstance(it, c.CheckIdentity)}
        removed = checked - {it.identity for it in model.present().values()}
        model.leases.note_transaction(commands[0].lease, model.version, removed)


def locked_file(model: ModelState, command: c.SetLocks) -> bytes:
    """Return the name of the file that a command refers to; empty if no such file exists."""
    files = (name for name, it in model.present().items() if it.made_by or name == command.name)
    return next((name for name in files if model.past[name][-1].identity == command.identity), b"")


def locks_for_writing(model: ModelState, command: c.SetLocks) -> bool:
    """Return whether a command adds an exclusive lock."""
    is_shared = all(span.mode is Mode.SHARED for span in parse_spans(bytes_in(command)))
    return not is_shared and model.leases.adds_locks(command)


def refusal_if_locked(model: ModelState, name: bytes) -> Error | None:
    """Return the error if a mount has locked a file or its database. Clients that write may read all files."""
    for locked in (re.sub(rb"(?<=.)-(wal|shm|journal)$", b"", name), name):
        file = model.past[locked][-1]
        for (identity, lease), claim in sorted(model.leases.claims.items()):
            if file.version and identity == file.identity and not claim.is_orphan:
                return in_use(locked, machine_of(lease))
    return None
