"""What the commands and the query for leases and locks do (:mod:`fileserver.store.lock_table`)."""

from __future__ import annotations

from typing import Final

from fileserver.model.commands import CheckLease, SetLease, SetLocks
from fileserver.model.errors import DENIED, LEASE_LOST, LOCKED, Invalid, Reason
from fileserver.model.file_locks import (
    LEASE_SECONDS_MAX,
    SPANS_MAX,
    Claim,
    Coverage,
    Mode,
    Span,
    is_lease,
    parse_spans,
)
from fileserver.model.files import Name, deadline_after
from fileserver.store.changes import Changes
from fileserver.store.lock_table import Held, Lease
from fileserver.store.refused import Refused
from fileserver.store.state import State

_STEPS_PER_SPAN: Final = 5


def set_lease(command: SetLease, changes: Changes) -> int:
    """Begin, renew or end a lease, and return the store's version. Raises Refused."""
    state, lease, user = changes.for_locks(), command.lease, changes.user
    if command.seconds and not changes.rights.readable(command.name):
        raise Refused(DENIED)
    if not is_lease(lease) or not 0 <= command.seconds <= LEASE_SECONDS_MAX:
        raise Refused(Invalid(Reason.BAD_LEASE, (LEASE_SECONDS_MAX,)))
    locks = state.locks
    locks.remove_dead(state.clock_us)
    if lease in locks.leases and locks.leases[lease].deadline_us <= state.clock_us:
        locks.remove_lease(lease)
    if lease in locks.leases or (command.seconds and not command.is_new):
        _require_lease(state, lease, user)
    elif command.seconds and not locks.has_room(user, leases=1):
        raise Refused(Invalid(Reason.TOO_MANY_LOCKS))
    if command.seconds:
        locks.put_lease(lease, Lease(user, deadline_after(command.seconds, state.clock_us)))
    elif lease in locks.leases:
        locks.remove_lease(lease)
    return state.version


def check_lease(command: CheckLease, changes: Changes) -> None:
    """Raise Refused unless the author has a lease."""
    _require_lease(changes.for_locks(), command.lease, changes.user)


def set_locks(command: SetLocks, changes: Changes) -> int:
    """Replace a claim, and return the store's version. Raises Refused."""
    state, lease, identity = changes.for_locks(), command.lease, command.identity
    try:
        spans = parse_spans(command.content if isinstance(command.content, bytes) else b"too long")
    except ValueError as error:
        raise Refused(Invalid(Reason.BAD_SPANS, (SPANS_MAX,))) from error
    locks = state.locks
    old = locks.claims.get(identity, {}).get(lease) or Held(command.name, (), is_orphan=True)
    new = old._replace(spans=spans, is_wanted=False)
    adds_locks = not all(map(Coverage(old.spans).includes, spans))
    if adds_locks:
        new = _permitted(command, spans, state, changes)
    _require_lease(state, lease, changes.user)
    locks.remove_dead(state.clock_us)
    if not locks.has_room(changes.user, spans=len(spans) - len(old.spans)):
        raise Refused(Invalid(Reason.TOO_MANY_LOCKS))
    if adds_locks:
        _require_free(command, new, state, changes)
    locks.put_claim(identity, lease, new if spans else None)
    return state.version


def visible_claims(state: State, lease: bytes, identity: int, readable: tuple[Name, ...]) -> list[Claim]:
    """Return the claims on a file that a lease may see and has to respect, in order of lease."""
    claims = sorted(state.locks.living_claims(identity, state.clock_us))
    present = state.table.name_of(identity, *(held.name for _, held in claims))
    return [
        Claim(owner, held.spans, held.is_wanted)
        for owner, held in claims
        if owner == lease or ((present or held.name).startswith(readable) and not (present and held.is_orphan))
    ]


def _require_lease(state: State, lease: bytes, user: Name) -> None:
    if not state.locks.is_alive(lease, user, state.clock_us):
        raise Refused(LEASE_LOST)


def _permitted(command: SetLocks, spans: tuple[Span, ...], state: State, changes: Changes) -> Held:
    """Return the claim that a command asks for, if its author may lock the file like that."""
    present = state.table.name_of(command.identity, command.name)
    name, is_shared = present or command.name, all(span.mode is Mode.SHARED for span in spans)
    if not name.startswith(changes.rights.read if is_shared else changes.rights.write):
        raise Refused(DENIED)
    return Held(name, spans, is_orphan=present is None)


def _require_free(command: SetLocks, new: Held, state: State, changes: Changes) -> None:
    """Refuse a claim if others obstruct it, and mark these as wanted."""
    others = [
        (lease, held)
        for lease, held in state.locks.living_claims(command.identity, state.clock_us)
        if lease != command.lease and (new.is_orphan or not held.is_orphan)
    ]
    changes.spend(_STEPS_PER_SPAN * sum(len(held.spans) for _, held in others))
    conflicts = Coverage(new.spans).conflicts_with
    obstacles = [(lease, held) for lease, held in others if any(map(conflicts, held.spans))]
    for lease, held in obstacles:
        if not held.is_wanted:
            state.locks.put_claim(command.identity, lease, held._replace(is_wanted=True))
    if obstacles:
        raise Refused(LOCKED)
