"""The leases of mounts, and what they have locked (:mod:`fileserver.model.locks.file_locks`).

Theory of operation
    Locks aren't files, so they take no versions, and cause no events. The table is small enough to be copied at once.

    A lease is dead from its deadline on, whether or not it is still in the table. A dead lease obstructs nobody,
    but its mount may come back and resume it. So its claims stay until another lease locks their ranges, or the table
    needs the room. Before cluster version 4, each command that may add something first removes a few dead leases.

Invariants
    Each claim has spans, and a lease in the table. Claims of living leases conflict only if one of them is an orphan.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple
from zlib import crc32

import attrs
from sortedcontainers import SortedList

from fileserver.model.files import Name
from fileserver.model.locks.file_locks import Span, encode_spans

LEASES_MAX: Final = 4000
ALL_SPANS_MAX: Final = 40_000
USER_SHARE: Final = 4
"""One user can have this fraction of each limit. Without users, all clients count as one."""
REMOVED_AT_ONCE: Final = 1000
"""A command stops removing dead leases once these have had this many claims, counting one more for each lease."""


class Lease(NamedTuple):
    """The right of a mount to hold locks."""

    user: Name
    """Empty for a client that hasn't signed in."""
    deadline_us: int
    version: int = 0
    """The store's version after the last renewal or transaction; 0 before cluster version 4."""

    @property
    def stored_fields(self) -> tuple[bytes | int, ...]:
        """The fields for a snapshot. Servers of cluster version 3 know only two."""
        return self if self.version else self[:2]


class Held(NamedTuple):
    """A claim as the table has it."""

    name: Name
    """The name for which the permission was checked."""
    spans: tuple[Span, ...]
    is_orphan: bool
    """Whether the file wasn't found. The name may then be false."""
    is_wanted: bool = False


@attrs.define(eq=False, repr=False)
class LockTable:
    """The attributes are for reading only."""

    leases: dict[bytes, Lease] = attrs.field(factory=dict, init=False)
    claims: dict[int, dict[bytes, Held]] = attrs.field(factory=dict, init=False)
    """By identity and lease."""
    digest: int = attrs.field(default=0, init=False)
    _identities: dict[bytes, dict[int, int]] = attrs.field(factory=dict, init=False)
    """For each lease, the files that it claims, and what each claim adds to the digest."""
    _deadlines: SortedList = attrs.field(factory=SortedList, init=False)
    _leases_of: Counter[Name] = attrs.field(factory=Counter, init=False)
    _spans_of: Counter[Name] = attrs.field(factory=Counter, init=False)
    _spans: int = attrs.field(default=0, init=False)

    def is_alive(self, lease: bytes, user: Name, clock_us: int) -> bool:
        """Return whether a user has a lease that hasn't expired."""
        found = self.leases.get(lease)
        return found is not None and found.user == user and found.deadline_us > clock_us

    def living_claims(self, identity: int, clock_us: int) -> Iterator[tuple[bytes, Held]]:
        """Yield the claims on a file with their leases, in no particular order."""
        claims = self.claims.get(identity, {})
        return ((lease, held) for lease, held in claims.items() if self.leases[lease].deadline_us > clock_us)

    def claims_of(self, lease: bytes) -> dict[int, Held]:
        """Return the claims of a lease, which must exist, by identity."""
        return {identity: self.claims[identity][lease] for identity in self._identities[lease]}

    def count_claims(self, lease: bytes) -> int:
        """Count the claims of a lease, which must exist."""
        return len(self._identities[lease])

    def has_room(self, user: Name, *, leases: int = 0, spans: int = 0) -> bool:
        """Return whether a user can add this much."""
        return (
            len(self.leases) + leases <= LEASES_MAX
            and self._spans + spans <= ALL_SPANS_MAX
            and self._is_within_share(user, leases, spans)
        )

    def _is_within_share(self, user: Name, leases: int, spans: int) -> bool:
        return (
            self._leases_of[user] + leases <= LEASES_MAX // USER_SHARE
            and self._spans_of[user] + spans <= ALL_SPANS_MAX // USER_SHARE
        )

    def make_room(self, user: Name, clock_us: int, *, leases: int = 0, spans: int = 0) -> None:
        """Remove the dead leases without claims, and then the oldest dead ones until a user can add this much."""
        dead = [lease for _, lease in self._deadlines.irange(maximum=(clock_us + 1,))]
        for lease in sorted(dead, key=lambda each: bool(self._identities[each])):
            if not self._identities[lease]:
                self.remove_lease(lease)
            elif self.has_room(user, leases=leases, spans=spans):
                return
            elif self.leases[lease].user == user or self._is_within_share(user, leases, spans):
                self.remove_lease(lease)

    def put_lease(self, lease: bytes, new: Lease) -> None:
        """Add a lease, or give it another deadline."""
        if lease in self.leases:
            self._count(lease, -1)
        self.leases[lease] = new
        self._identities.setdefault(lease, {})
        self._count(lease, 1)

    def remove_lease(self, lease: bytes) -> None:
        """Remove a lease, which must exist, with its claims."""
        for identity in [*self._identities[lease]]:
            self.put_claim(identity, lease, None)
        self._count(lease, -1)
        user = self.leases.pop(lease).user
        del self._identities[lease]
        assert self.leases or self.digest == self._spans == 0, "the last lease leaves nothing behind"
        if not self._leases_of[user]:
            del self._leases_of[user], self._spans_of[user]

    def remove_dead(self, clock_us: int) -> None:
        """Remove some of the leases that have expired."""
        removed = 0
        while removed < REMOVED_AT_ONCE and self._deadlines:
            deadline_us, lease = self._deadlines[0]
            if deadline_us > clock_us:
                break
            removed += 1 + len(self._identities[lease])
            self.remove_lease(lease)

    def put_claim(self, identity: int, lease: bytes, new: Held | None) -> None:
        """Add, replace or remove the claim of a lease, which must exist."""
        claims = self.claims.setdefault(identity, {})
        digests = self._identities[lease]
        old = claims.pop(lease, None)
        old_spans = len(old.spans) if old else 0
        new_spans = len(new.spans) if new else 0
        growth = new_spans - old_spans
        self._spans += growth
        self._spans_of[self.leases[lease].user] += growth
        self.digest -= digests.pop(identity, 0)
        if new is not None:
            claims[lease] = new
            text = b"%d %b %b %d %d " % (identity, lease, new.name, new.is_orphan, new.is_wanted)
            digests[identity] = crc32(text + encode_spans(new.spans))
            self.digest += digests[identity]
        elif not claims:
            del self.claims[identity]

    def _count(self, lease: bytes, sign: int) -> None:
        user, deadline_us, version = self.leases[lease]
        self._leases_of[user] += sign
        self.digest += sign * (crc32(b"%b %b %d" % (lease, user, deadline_us)) + version)
        if sign > 0:
            self._deadlines.add((deadline_us, lease))
        else:
            self._deadlines.remove((deadline_us, lease))
