"""What the commands and the query for leases and locks do (:mod:`fileserver.store.tables.lock_table`)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from fileserver.model.access.users import Rights
from fileserver.model.commands import CheckIdentity, CheckLease, Command, ResumeLease, SetLease, SetLocks
from fileserver.model.errors import DENIED, LEASE_LOST, LOCKED, Error, Invalid, Reason
from fileserver.model.files import Name, deadline_after
from fileserver.model.locks.file_locks import (
    LEASE_SECONDS_MAX,
    SPANS_MAX,
    Claim,
    Coverage,
    Mode,
    Span,
    in_use,
    is_lease,
    machine_of,
    parse_spans,
)
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.sqlite_files import WAL_SUFFIX, database_of
from fileserver.model.versions import RESUMABLE_LEASES_SINCE, RESUME_CHECKS_WAL_SINCE
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.lock_table import Held, Lease

_STEPS_PER_SPAN: Final = 5
_STEPS_PER_CLAIM: Final = 40


def set_lease(command: SetLease, changes: Changes) -> int:
    """Begin, renew or end a lease, and return the store's version. Raises Refused."""
    state = changes.state_as(Role.USER)
    lease = command.lease
    user = changes.user
    _check_terms(command, changes)
    locks = state.locks
    is_renewal = command.seconds and not command.is_new
    _remove_dead(state)
    old = locks.leases.get(lease)
    if old is not None and old.deadline_us <= state.clock_us:
        # Only its own user may discard a resumable lease, because anyone who can read its files knows its id.
        stays_resumable = old.version and (is_renewal or old.user != user)
        if not stays_resumable:
            locks.remove_lease(lease)
    if lease in locks.leases or is_renewal:
        _require_lease(state, lease, user)
    elif command.seconds:
        _require_room(state, user, leases=1)
    if command.seconds:
        _put_lease(state, command, user)
    elif lease in locks.leases:
        changes.meter.charge(_STEPS_PER_CLAIM * len(locks.claims_of(lease)))
        locks.remove_lease(lease)
    return state.version


def resume_lease(command: ResumeLease, changes: Changes) -> int:
    """Give the intact claims of a lease to a new one, and return the store's version. Raises Refused."""
    state = changes.state_as(Role.USER)
    _check_terms(command, changes)
    locks = state.locks
    former = locks.leases.get(command.former)
    if not command.seconds or command.lease in locks.leases:
        raise Refused(Invalid(Reason.BAD_LEASE, (LEASE_SECONDS_MAX,)))
    if former is None or former.user != changes.user or not former.version:
        raise Refused(LEASE_LOST)
    claims = locks.claims_of(command.former)
    changes.charge(sum(_STEPS_PER_CLAIM + _STEPS_PER_SPAN * len(held.spans) for held in claims.values()))
    locks.remove_lease(command.former)
    _put_lease(state, command, changes.user)
    contact = max(former.version, command.version)
    for identity, held in claims.items():
        if former.deadline_us > state.clock_us or _can_regain(state, identity, held, contact, changes.rights):
            locks.put_claim(identity, command.lease, held)
    return state.version


def note_transaction(state: State, lease: bytes, commands: Sequence[Command]) -> None:
    """Keep the changes that were just made under a lease from counting against it. Its mount may miss the reply."""
    if not _can_resume(state):
        return
    locks = state.locks
    locks.put_lease(lease, locks.leases[lease]._replace(version=state.version))
    for command in commands:  # A mount checks the identity of an open file that it removes.
        if isinstance(command, CheckIdentity):
            held = locks.claims.get(command.identity, {}).get(lease)
            if held is not None and state.table.name_of(command.identity, command.name) is None:
                locks.put_claim(command.identity, lease, held._replace(is_orphan=True))


def check_lease(command: CheckLease, changes: Changes) -> None:
    """Raise Refused unless the author has a lease."""
    _require_lease(changes.state_as(Role.USER), command.lease, changes.user)


def check_unlocked(name: Name, changes: Changes) -> None:
    """Raise Refused if a file is a held lock, or if a mount has locked the file or its database."""
    file = changes.read(name)
    if file is not None and is_lock(file):
        raise Refused(held_lock_error(name))
    refuse_if_mount_locks(name, changes)


def held_lock_error(name: Name) -> Error:
    """Return the error for a change that would replace a lock."""
    return in_use(name, "the holder of that lock")


def refuse_if_mount_locks(name: Name, changes: Changes) -> None:
    """Raise Refused if a mount has locked a file, or the database that the file belongs to."""
    changes.read(name)
    state = changes.state_as(Role.USER)
    for locked in dict.fromkeys((database_of(name), name)):
        file = state.table.get(locked)
        if file is not None and file.identity in state.locks.claims:
            changes.meter.charge(_STEPS_PER_SPAN * len(state.locks.claims[file.identity]))
            claims = state.locks.living_claims(file.identity, state.clock_us)
            holders = [lease for lease, held in claims if not held.is_orphan]
            if holders:
                if not locked.startswith(changes.rights.read):
                    raise Refused(in_use(name, "a mount"))
                raise Refused(in_use(locked, machine_of(min(holders))))


def set_locks(command: SetLocks, changes: Changes) -> int:
    """Replace a claim, and return the store's version. Raises Refused."""
    state = changes.state_as(Role.USER)
    lease = command.lease
    identity = command.identity
    try:
        spans = parse_spans(command.content if isinstance(command.content, bytes) else b"too long")
    except ValueError as error:
        raise Refused(Invalid(Reason.BAD_SPANS, (SPANS_MAX,))) from error
    locks = state.locks
    old = locks.claims.get(identity, {}).get(lease) or Held(command.name, (), is_orphan=True)
    new = old._replace(spans=spans, is_wanted=False)
    changes.meter.charge(_STEPS_PER_CLAIM * (len(spans) + len(old.spans) + len(locks.claims.get(identity, ()))))
    adds_locks = not all(map(Coverage(old.spans).includes, spans))
    if adds_locks:
        new = _permitted(command, spans, state, changes)
    _require_lease(state, lease, changes.user)
    _remove_dead(state)
    _require_room(state, changes.user, spans=len(spans) - len(old.spans))
    if adds_locks:
        _require_free(command, new, state, changes)
    locks.put_claim(identity, lease, new if spans else None)
    return state.version


def visible_claims(state: State, lease: bytes, identity: int, readable: tuple[Name, ...]) -> list[Claim]:
    """Return the claims on a file that a lease may see and has to respect, in order of lease."""
    claims = sorted(state.locks.living_claims(identity, state.clock_us))
    current_name = state.table.name_of(identity, *(held.name for _, held in claims))
    visible = []
    for owner, held in claims:
        if current_name:
            concerns_others = current_name.startswith(readable) and not held.is_orphan
        else:
            concerns_others = held.name.startswith(readable)
        if owner == lease or concerns_others:
            visible.append(Claim(owner, held.spans, held.is_wanted))
    return visible


def _can_resume(state: State) -> bool:
    return state.cluster_version >= RESUMABLE_LEASES_SINCE


def _remove_dead(state: State) -> None:
    if not _can_resume(state):
        state.locks.remove_dead(state.clock_us)


def _check_terms(command: SetLease | ResumeLease, changes: Changes) -> None:
    if command.seconds and not changes.rights.readable(command.name):
        raise Refused(DENIED)
    if not is_lease(command.lease) or not 0 <= command.seconds <= LEASE_SECONDS_MAX:
        raise Refused(Invalid(Reason.BAD_LEASE, (LEASE_SECONDS_MAX,)))


def _put_lease(state: State, command: SetLease | ResumeLease, user: Name) -> None:
    deadline_us = deadline_after(command.seconds, state.clock_us)
    version = state.version if _can_resume(state) else 0
    state.locks.put_lease(command.lease, Lease(user, deadline_us, version))


def _can_regain(state: State, identity: int, held: Held, version: int, rights: Rights) -> bool:
    """Return whether the file of an expired claim is unchanged since a version, and may still be locked."""
    name = state.table.name_of(identity, held.name)
    file = None if name is None else state.table.get(name)
    is_unchanged = held.is_orphan if file is None else file.version <= version
    # An open database would copy its old log over the one that a revert or restore has brought back.
    if name and state.cluster_version >= RESUME_CHECKS_WAL_SINCE:
        log = state.table.get(name + WAL_SUFFIX)
        if log is not None and log.version > version:
            return False
    return is_unchanged and _may_lock(name or held.name, held.spans, rights)


def _may_lock(name: Name, spans: tuple[Span, ...], rights: Rights) -> bool:
    is_shared = all(span.mode is Mode.SHARED for span in spans)
    return name.startswith(rights.read if is_shared else rights.write)


def _require_room(state: State, user: Name, *, leases: int = 0, spans: int = 0) -> None:
    if _can_resume(state) and not state.locks.has_room(user, leases=leases, spans=spans):
        state.meter.charge(_STEPS_PER_CLAIM * len(state.locks.leases))
        state.locks.make_room(user, state.clock_us, leases=leases, spans=spans)
    if not state.locks.has_room(user, leases=leases, spans=spans):
        raise Refused(Invalid(Reason.TOO_MANY_LOCKS))


def _require_lease(state: State, lease: bytes, user: Name) -> None:
    if not state.locks.is_alive(lease, user, state.clock_us):
        raise Refused(LEASE_LOST)


def _permitted(command: SetLocks, spans: tuple[Span, ...], state: State, changes: Changes) -> Held:
    """Return the claim that a command asks for, if its author may lock the file like that."""
    present = state.table.name_of(command.identity, command.name)
    name = present or command.name
    if not _may_lock(name, spans, changes.rights):
        raise Refused(DENIED)
    return Held(name, spans, is_orphan=present is None)


def _require_free(command: SetLocks, new: Held, state: State, changes: Changes) -> None:
    """Refuse a claim if living leases obstruct it, and mark their claims as wanted. Dead leases lose theirs."""
    locks = state.locks
    identity = command.identity
    living = dict(locks.living_claims(identity, state.clock_us))
    claims = locks.claims.get(identity, {}) if _can_resume(state) else living
    others = [
        (lease, held)
        for lease, held in claims.items()
        if lease != command.lease and (new.is_orphan or not held.is_orphan)
    ]
    changes.charge(_STEPS_PER_SPAN * sum(len(held.spans) for _, held in others))
    conflicts = Coverage(new.spans).conflicts_with
    rivals = [lease for lease, held in others if any(map(conflicts, held.spans))]
    obstacles = [(lease, living[lease]) for lease in rivals if lease in living]
    for lease, held in obstacles:
        if not held.is_wanted:
            locks.put_claim(identity, lease, held._replace(is_wanted=True))
    if obstacles:
        raise Refused(LOCKED)
    for lease in rivals:
        # An orphan's name may be false, so it proves no permission for the file.
        if not new.is_orphan or _may_lock(locks.claims[identity][lease].name, new.spans, changes.rights):
            locks.put_claim(identity, lease, None)
