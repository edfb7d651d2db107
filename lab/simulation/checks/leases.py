"""The leases and range locks as the model has them. No simulated client gets near their limits."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import product
from typing import NamedTuple

from fileserver.model.commands import ResumeLease, SetLease, SetLocks
from fileserver.model.errors import LEASE_LOST, LOCKED, Error
from fileserver.model.locks.file_locks import Mode, Span, conflict, parse_spans
from fileserver.store.store import Store
from lab.simulation.checks.requests import Violation, bytes_in


class ClaimState(NamedTuple):
    """What one lease has locked of one file."""

    spans: tuple[Span, ...] = ()
    is_orphan: bool = True
    is_wanted: bool = False


class LeasesModel:
    """The living leases, and what the expired ones can still get back."""

    def __init__(self) -> None:
        self.leases: dict[bytes, tuple[bytes, int]] = {}
        """The user and the deadline of each."""
        self.claims: dict[tuple[int, bytes], ClaimState] = {}
        """By identity and lease."""
        self.contacts: dict[bytes, tuple[bytes, int]] = {}
        """For each lease that can be resumed: its user, and the version after its last use."""
        self._expired_claims: dict[tuple[int, bytes], ClaimState] = {}
        self._overruled: set[bytes] = set()
        """The expired leases that have lost a claim to another lease."""
        self.incomplete: list[bytes] = []
        """The leases that have resumed another one without getting all its claims."""

    def advance(self, clock_us: int) -> None:
        """End the leases that are due, with their claims."""
        if any(deadline_us <= clock_us for _, deadline_us in self.leases.values()):
            self.leases = {word: lease for word, lease in self.leases.items() if lease[1] > clock_us}
            self._expired_claims |= {key: claim for key, claim in self.claims.items() if key[1] not in self.leases}
            self.claims = {key: claim for key, claim in self.claims.items() if key[1] in self.leases}

    def refusal(self, lease: bytes, user: bytes) -> Error | None:
        """Return the error if a user doesn't have a lease."""
        return None if lease in self.leases and self.leases[lease][0] == user else LEASE_LOST

    def set_lease(self, command: SetLease, user: bytes, clock_us: int, version: int) -> Error | None:
        """Begin, renew or end a lease. ``version`` is 0 if the cluster can't resume leases yet."""
        owner, contact = self.contacts.get(command.lease, (user, 0))
        may_be_missing = (command.is_new or not command.seconds) and (owner == user or not contact)
        if (command.lease in self.leases or not may_be_missing) and (error := self.refusal(command.lease, user)):
            return error
        self.leases[command.lease] = user, clock_us + command.seconds * 1_000_000
        self.advance(clock_us)
        self._expired_claims = {key: it for key, it in self._expired_claims.items() if key[1] != command.lease}
        self.contacts[command.lease] = user, version if command.seconds else 0
        return None

    def resume(
        self, command: ResumeLease, user: bytes, clock_us: int, version: int, versions: Mapping[int, int]
    ) -> Error | None:
        """Replace a lease. ``versions`` are those of all files, by identity."""
        owner, contact = self.contacts.get(command.former, (user, 0))
        if owner != user or not contact:
            return LEASE_LOST
        intact = self.claims | {
            key: claim
            for key, claim in self._expired_claims.items()
            if (versions[key[0]] <= max(contact, command.version) if key[0] in versions else claim.is_orphan)
        }
        if command.former in self._overruled | {lease for _, lease in self._expired_claims.keys() - intact}:
            self.incomplete.append(command.lease)
        self.set_lease(SetLease(b"", command.former, 0, False), user, clock_us, version)
        self.set_lease(SetLease(b"", command.lease, command.seconds, True), user, clock_us, version)
        self.claims |= {(key[0], command.lease): claim for key, claim in intact.items() if key[1] == command.former}
        return None

    def note_transaction(self, lease: bytes, version: int, removed: set[int]) -> None:
        """Note a transaction under a lease, and the identities that it has checked and removed."""
        self.contacts[lease] = self.leases[lease][0], version
        for key in {(identity, lease) for identity in removed} & self.claims.keys():
            self.claims[key] = self.claims[key]._replace(is_orphan=True)

    def adds_locks(self, command: SetLocks) -> bool:
        """Return whether a command asks for any byte that its lease doesn't have, or has only shared."""
        old = self.claims.get((command.identity, command.lease), ClaimState()).spans
        for span in parse_spans(bytes_in(command)):
            strong = [it for it in old if it.mode is not Mode.SHARED or span.mode is Mode.SHARED]
            for byte in (span.start, *(it.end for it in strong if span.start < it.end < span.end)):
                if not any(it.start <= byte < it.end for it in strong):
                    return True
        return False

    def set_locks(self, command: SetLocks, user: bytes, *, exists: bool) -> Error | None:
        """Replace a claim. ``exists`` says whether the command leads to a file."""
        if error := self.refusal(command.lease, user):
            return error
        own = (command.identity, command.lease)
        spans = parse_spans(bytes_in(command))
        is_orphan = self.claims.get(own, ClaimState()).is_orphan
        if self.adds_locks(command):
            is_orphan = not exists
            rivals = {
                key: claim._replace(is_wanted=True)
                for key, claim in (self.claims | self._expired_claims).items()
                if key != own and key[0] == command.identity and not (exists and claim.is_orphan)
                if any(conflict(*pair) for pair in product(spans, claim.spans))
            }
            if obstacles := {key: claim for key, claim in rivals.items() if key in self.claims}:
                self.claims |= obstacles
                return LOCKED
            for key in rivals:
                del self._expired_claims[key]
                self._overruled.add(key[1])
        self.claims[own] = ClaimState(spans, is_orphan)
        if not spans:
            del self.claims[own]
        return None

    def check_store(self, server_id: int, store: Store) -> None:
        """Compare the living leases and claims of a server that has applied everything. Raises Violation."""
        locks = store.locks
        leases = {word: lease[:2] for word, lease in locks.leases.items() if lease.deadline_us > store.clock_us}
        claims = {
            (identity, lease): ClaimState(held.spans, held.is_orphan, held.is_wanted)
            for identity in locks.claims
            for lease, held in locks.living_claims(identity, store.clock_us)
        }
        if (leases, claims) != (self.leases, self.claims):
            raise Violation(f"server {server_id} has {leases} {claims}, and it should be {self.leases} {self.claims}")
