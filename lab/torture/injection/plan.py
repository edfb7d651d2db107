"""Draws from a seed which faults happen to a cluster, and when. Pure.

A fault begins every one to five seconds and heals after its own time, so several may overlap. Kinds of faults are
dealt like cards: each comes once, or a few times, before any comes again. So do the variants of each kind, such as
shapes and numbers of servers. A minute therefore has every kind, and a few minutes have every variant.

A plan lists the servers in the order in which a fault takes them, and may put the leader first. The leader is known
only when the fault begins. So a seed always gives the same plan, but two runs of it can differ.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterator
from itertools import product
from random import Random
from typing import Generic, TypeVar

import attrs

from lab.torture.network.shapes import Links, Shape, stages

Card = TypeVar("Card")

SECOND_US = 1_000_000
GAP_MIN_US = 1 * SECOND_US
GAP_MAX_US = 5 * SECOND_US
PAUSE_MAX_US = 20 * SECOND_US
QUIET_US = 3 * SECOND_US
"""No fault begins this shortly before the end."""
JUMP_MAX_SECONDS = 300
_NARROW_BYTES_PER_SECOND = (750_000, 2_500_000)
"""6 to 20 Mbit/s. A server can catch up only if its links are faster than the clients write."""


class FaultKind(enum.Enum):
    """A kind of fault."""

    KILL = "kill"
    """SIGKILL to one, two or all servers, which are started again later."""
    PAUSE = "pause"
    """SIGSTOP to one or two servers, and SIGCONT later."""
    PARTITION = "partition"
    """Links are cut in one of several shapes."""
    DELAY = "delay"
    """Some links are slow, lose packets and reorder them."""
    DISK_FULL = "disk-full"
    """A server's file system has no space left."""
    CLOCK = "clock"
    """A server's wall clock jumps."""
    CORRUPTION = "corruption"
    """Bits are flipped in the files of a stopped server, which must notice. Then the files are restored."""
    SLOW_FLUSH = "slow-flush"
    """Every flush of a server takes long."""
    RESTART = "restart"
    """SIGTERM and a new start. A leader hands over first."""
    CONTENT_ROT = "content-rot"
    """Files of large content are damaged or removed under a running server, which must repair them."""
    BANDWIDTH = "bandwidth"
    """A server's links are narrow, and may lose packets, while it uploads a file or catches up."""


_FREQUENCY = {FaultKind.KILL: 2, FaultKind.PARTITION: 3}
"""How often a kind comes in each round, if not once."""


class Target(enum.Enum):
    """The file that a corruption damages."""

    LOG = "log"
    SNAPSHOT = "snapshot"


@attrs.frozen(slots=True, kw_only=True)
class Fault:
    """A planned fault."""

    number: int
    """Counts from 1."""
    kind: FaultKind
    at_us: int
    """When it begins, since the beginning of the run."""
    duration_us: int
    """How long it lasts until it is healed."""
    order: tuple[int, ...]
    """Server ids. The first ``count`` of them are affected; for network faults, they are the places of the shape."""
    leader_first: bool
    """Whether the server that leads when the fault begins moves to the front of the order."""
    count: int
    """How many servers are affected."""
    shape: Shape | None = None
    """For a partition."""
    stages: tuple[Links, ...] = ()
    """For a partition or a delay: the affected links, between places of the order, for each equal part of the time."""
    amount_us: int = 0
    """How long a packet or a flush is delayed, or how far a clock jumps, which may be negative."""
    loss: float = 0.0
    """For a delay or narrow links: the share of packets that are lost."""
    bytes_per_second: int = 0
    """The bandwidth of narrow links."""
    is_catch_up: bool = False
    """Whether the server behind narrow links has to catch up, rather than upload."""
    target: Target | None = None
    """For a corruption."""

    @property
    def affects_network(self) -> bool:
        """Whether it impairs any links."""
        return bool(self.stages or self.bytes_per_second)

    @property
    def variant(self) -> str:
        """The variant within its kind, for tables."""
        match self.kind:
            case FaultKind.PARTITION:
                assert self.shape is not None
                return self.shape.value
            case FaultKind.CORRUPTION:
                assert self.target is not None
                return self.target.value
            case FaultKind.CLOCK:
                return "ahead" if self.amount_us > 0 else "back"
            case FaultKind.DELAY:
                return "lossy" if self.loss else "slow"
            case FaultKind.BANDWIDTH:
                transfer = "catch-up" if self.is_catch_up else "upload"
                return f"lossy {transfer}" if self.loss else transfer
            case _:
                return "all" if self.count == len(self.order) else str(self.count)

    def targets(self, leader: int | None) -> tuple[int, ...]:
        """Return the servers in the order in which the fault takes them, given the leader."""
        if not self.leader_first or leader not in self.order:
            return self.order
        return (leader, *(server for server in self.order if server != leader))

    def __str__(self) -> str:
        """Describe the fault in one line."""
        aim = "leader first, " if self.leader_first else ""
        servers = ",".join(map(str, self.order))
        return (
            f"#{self.number} at {self.at_us / SECOND_US:.1f} s for {self.duration_us / SECOND_US:.1f} s: "
            f"{self.kind.value} ({self.variant}), {aim}{self.count} of {servers}"
        )


@attrs.frozen(slots=True, kw_only=True)
class Plan:
    """All faults of a run, ordered by time."""

    seed: int
    duration_us: int
    servers: tuple[int, ...]
    faults: tuple[Fault, ...]


class _Deck(Generic[Card]):
    """Deals every card once before any comes again."""

    def __init__(self, cards: Collection[Card], random: Random) -> None:
        self._cards = tuple(cards)
        self._random = random
        self._left: list[Card] = []

    def deal(self) -> Card:
        """Return the next card."""
        if not self._left:
            self._left = self._random.sample(self._cards, len(self._cards))
        return self._left.pop()


def make_plan(seed: int, duration_us: int, servers: Collection[int], kinds: Collection[FaultKind]) -> Plan:
    """Draw a plan. The same arguments give the same plan.

    Args:
        seed: any number.
        duration_us: the length of the run.
        servers: the ids of at least three servers.
        kinds: the kinds of faults to use; if there are none, the plan is empty.
    """
    ids = tuple(sorted(servers))
    wanted = [kind for kind in FaultKind if kind in kinds]
    random = Random(f"plan {seed}")
    faults = tuple(_draw(random, duration_us, ids, wanted)) if wanted else ()
    return Plan(seed=seed, duration_us=duration_us, servers=ids, faults=faults)


def _draw(random: Random, duration_us: int, ids: tuple[int, ...], kinds: list[FaultKind]) -> Iterator[Fault]:
    rounds = _Deck([kind for kind in kinds for _ in range(_FREQUENCY.get(kind, 1))], random)
    first_round = _Deck(kinds, random)
    drawer = _Drawer(random, ids)
    at_us = SECOND_US
    number = 0
    while at_us < duration_us - QUIET_US:
        number += 1
        # First each kind once, so that a short run has as many kinds as possible.
        kind = first_round.deal() if number <= len(kinds) else rounds.deal()
        fault = drawer.fault(number, kind, at_us)
        yield attrs.evolve(fault, duration_us=min(fault.duration_us, duration_us - at_us))
        at_us += random.randint(GAP_MIN_US, GAP_MAX_US)


class _Drawer:
    """Draws faults, with a deck for the variants of each kind."""

    def __init__(self, random: Random, ids: tuple[int, ...]) -> None:
        self._random = random
        self._ids = ids
        few = sorted({1, self._minority})
        self._counts = {
            FaultKind.KILL: _Deck(sorted({1, 2, len(ids)}), random),
            FaultKind.PAUSE: _Deck(few, random),
            FaultKind.DELAY: _Deck((len(ids),), random),
            FaultKind.DISK_FULL: _Deck(few, random),
            FaultKind.CLOCK: _Deck(range(1, len(ids) + 1), random),
            FaultKind.CORRUPTION: _Deck(few, random),
            FaultKind.SLOW_FLUSH: _Deck(range(1, len(ids) + 1), random),
            FaultKind.RESTART: _Deck((1, 2), random),
            FaultKind.CONTENT_ROT: _Deck((1,), random),
            FaultKind.BANDWIDTH: _Deck((1,), random),
        }
        self._shapes = _Deck(tuple(Shape), random)
        self._targets = _Deck(tuple(Target), random)
        self._transfers = _Deck([*product((False, True), repeat=2)], random)
        self._signs = _Deck((1, -1), random)
        self._losses = _Deck((0.0, random.uniform(0.05, 0.4)), random)

    @property
    def _minority(self) -> int:
        return (len(self._ids) - 1) // 2

    def fault(self, number: int, kind: FaultKind, at_us: int) -> Fault:
        """Draw a fault of this kind."""
        random = self._random
        base = Fault(
            number=number,
            kind=kind,
            at_us=at_us,
            duration_us=random.randint(SECOND_US, 6 * SECOND_US),
            order=tuple(random.sample(self._ids, len(self._ids))),
            leader_first=random.random() < 0.5,
            count=len(self._ids) if kind is FaultKind.PARTITION else self._counts[kind].deal(),
        )
        return self._particulars(base)

    def _particulars(self, fault: Fault) -> Fault:
        """Add what only this kind of fault has."""
        random = self._random
        size = len(self._ids)
        match fault.kind:
            case FaultKind.PAUSE:
                # Most are short. A few are longer than all timeouts of the other servers.
                longest_us = random.choice((SECOND_US, 4 * SECOND_US, 8 * SECOND_US, PAUSE_MAX_US))
                return attrs.evolve(fault, duration_us=random.randint(longest_us // 4, longest_us))
            case FaultKind.PARTITION:
                shape = self._shapes.deal()
                return attrs.evolve(fault, shape=shape, stages=stages(shape, size, random))
            case FaultKind.DELAY:
                links = frozenset(
                    (source, to)
                    for source in range(size)
                    for to in range(size)
                    if source != to and random.random() < 0.6
                )
                return attrs.evolve(
                    fault,
                    stages=(links or frozenset({(0, 1)}),),
                    amount_us=int(10 ** random.uniform(3.5, 5.7)),
                    loss=self._losses.deal(),
                )
            case FaultKind.BANDWIDTH:
                is_catch_up, is_lossy = self._transfers.deal()
                return attrs.evolve(
                    fault,
                    bytes_per_second=random.randint(*_NARROW_BYTES_PER_SECOND),
                    loss=random.uniform(0.01, 0.08) if is_lossy else 0.0,
                    is_catch_up=is_catch_up,
                )
            case FaultKind.CLOCK:
                seconds = max(2, int(JUMP_MAX_SECONDS ** random.random()))
                return attrs.evolve(fault, amount_us=self._signs.deal() * seconds * SECOND_US)
            case FaultKind.CORRUPTION:
                return attrs.evolve(fault, target=self._targets.deal())
            case FaultKind.SLOW_FLUSH:
                return attrs.evolve(fault, amount_us=int(10 ** random.uniform(4.3, 6.0)))
            case _:  # A kill, a restart, a full disk or damaged content.
                return fault
