"""Brings the blobs of an upload to a majority, before the entry that completes the upload is proposed.

1. The server with the upload asks the leader to `SPREAD` some blobs, again and again until it has an answer.
2. The leader fetches them, and makes an `OFFER` to all members.
3. Each member fetches them from the leader, flushes them, and answers `STORED`.
4. When the leader and a majority have them, it answers `REPLICATED`.

So blobs need only the connections that entries need. After these steps, a majority never has to wait at
:mod:`raftnode.node.entry_gate`, with everybody's changes behind it.

On a slow network, each repeated `SPREAD` repeats the `OFFER`. A member answers `RECEIVING` if data has arrived since
the last one. While the leader or a majority is receiving, the leader answers `ADVANCING`, which keeps the upload from
timing out.

The clients of any other member would wait too. So the leader gives the others a moment to keep up, unless they
missed the last one.

A small blob takes a shortcut on fast links (:mod:`fileserver.server.blobs.pusher`): its bytes replace the first
`SPREAD` and `OFFER`. Nobody waits for a member that gets it in this way, since the window keeps that from lagging.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from fileserver.model.content.blobs import BlobIds
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.exchange import BlobExchange
from fileserver.server.blobs.fetch_queue import FirstPeer
from fileserver.server.blobs.messages import BlobList, Step
from fileserver.server.blobs.pusher import BlobPusher
from fileserver.server.blobs.receiver import BlobReceiver
from raftnode.node.node import Node
from raftnode.runtime import Runtime

GRACE_US_MAX: Final = 50_000
"""After a majority, the others get as much time again as the majority has taken, up to this much."""
FORGOTTEN_US: Final = 5_000_000
"""An upload that hasn't asked for this long has ended, or asks another leader."""
_RECENT_ANSWERS_MAX: Final = 64
"""As many blobs as fit into a window for pushes."""


@attrs.define(eq=False)
class _Spread:
    """Blobs that the leader is bringing to a majority."""

    origin: int
    begun_us: int
    ends_us: int
    """When to forget them or, once a majority has them, to answer."""
    advances: int
    """`BlobExchange.advances` at the last `SPREAD`."""
    holders: set[int] = attrs.field(factory=set)
    receivers: set[int] = attrs.field(factory=set)
    """The members that have reported progress since the last `ADVANCING`."""
    has_arrived: bool = False
    has_majority: bool = False


class BlobDistributor:
    """The parts of the leader and the members. :mod:`fileserver.server.backend.pending_blobs` has the upload's."""

    def __init__(
        self, node: Node, receiver: BlobReceiver, exchange: BlobExchange, pusher: BlobPusher, runtime: Runtime
    ) -> None:
        self._advanced: Final[set[BlobIds]] = set()
        self._node: Final = node
        self._receiver: Final = receiver
        self._exchange: Final = exchange
        self._pusher: Final = pusher
        self._now_us: Final = runtime.now_us
        self._uploads: Final[dict[BlobIds, Callable[[], None]]] = {}
        self._early_answers: Final[deque[tuple[int, BlobIds]]] = deque(maxlen=_RECENT_ANSWERS_MAX)
        """The leader can replicate a blob that was sent ahead before this server learns its id."""
        self._spreads: Final[dict[BlobIds, _Spread]] = {}
        self._answered: Final[deque[BlobIds]] = deque(maxlen=_RECENT_ANSWERS_MAX)
        """A repeated `SPREAD` can cross its answer, and mustn't cause a push to members that have the blob by then."""
        self._storing: Final[dict[tuple[int, BlobIds], int]] = {}
        """The offers that this server is working on, with their senders, and `BlobExchange.advances` at the time."""
        self._late: frozenset[int] = frozenset()
        self._has_timer = False
        self._ends_changed: Final = Condition(runtime)

    @property
    def replicating_bytes(self) -> int:
        """The size of the blobs for which `spread` awaits an answer."""
        awaited = {blob_id for ids in self._uploads for blob_id in ids}
        return sum(blob_id.size for blob_id in awaited)

    def spread(self, ids: BlobIds, replicated: Callable[[], None]) -> None:
        """Ask the leader to bring blobs of this server to a majority. The request may be lost."""
        is_new = ids not in self._uploads
        self._uploads[ids] = replicated
        leader = self._node.raft.leader_id
        if leader is None:
            return
        self.spread_promised()
        if (leader, ids) in self._early_answers:
            self._early_answers.remove((leader, ids))
            self._replicated(leader, ids)
        elif not self._pusher.is_pushing(leader, ids):
            if is_new:
                self._pusher.expect_pull(leader, ids)
            self._send(leader, Step.SPREAD, ids)

    def spread_promised(self) -> None:
        """Continue with the blobs that were sent ahead, and whose promises have been applied since."""
        for origin, blob_id in self._pusher.match_promises():
            self._spread(origin, (blob_id,), counts_origin=True)

    def has_advanced(self, ids: BlobIds) -> bool:
        """Return whether the leader has reported progress since the last call."""
        has_advanced = ids in self._advanced
        self._advanced.discard(ids)
        return has_advanced

    def forget(self, ids: BlobIds) -> None:
        """Stop waiting for the answer to `spread`."""
        self._uploads.pop(ids, None)
        self._advanced.discard(ids)

    def receive(self, sender: int, message: BlobList) -> None:
        """Handle a step."""
        match message.step:
            case Step.SPREAD:
                self._spread(sender, message.ids)
            case Step.OFFER:
                self._store(sender, message.ids)
            case Step.STORED:
                self._pusher.acknowledge(sender, message.ids)
                self._stored(sender, message.ids)
            case Step.RECEIVING:
                self._receiving(sender, message.ids)
            case Step.ADVANCING:
                if message.ids in self._uploads:
                    self._advanced.add(message.ids)
            case Step.REPLICATED:
                self._replicated(sender, message.ids)

    def _replicated(self, leader: int, ids: BlobIds) -> None:
        self._pusher.acknowledge(leader, ids)
        if replicated := self._uploads.pop(ids, None):
            replicated()
        elif self._pusher.unnamed:
            self._early_answers.append((leader, ids))

    async def run(self) -> None:
        """End each spread when its time has come, until cancelled."""
        while True:
            now_us = self._now_us()
            for ids in [ids for ids, spread in self._spreads.items() if spread.ends_us <= now_us]:
                self._end(ids)
            ends_us = [spread.ends_us for spread in self._spreads.values()]
            self._has_timer = bool(ends_us)
            await self._ends_changed.wait(min(ends_us) - now_us if ends_us else None)

    def _send(self, to: int, step: Step, ids: BlobIds) -> None:
        if to == self._node.raft.server_id:
            self.receive(to, BlobList(step, ids))
        else:
            self._node.send(to, BlobList(step, ids).encode())

    # A member

    def _store(self, leader: int, ids: BlobIds) -> None:
        def done(has_succeeded: bool) -> None:
            del self._storing[leader, ids]
            if has_succeeded:
                self._send(leader, Step.STORED, ids)

        if (leader, ids) not in self._storing:
            self._storing[leader, ids] = self._exchange.advances
            self._receiver.obtain(ids, FirstPeer(leader), done)
        elif self._storing[leader, ids] < self._exchange.advances:
            self._storing[leader, ids] = self._exchange.advances
            self._send(leader, Step.RECEIVING, ids)

    # The leader

    def _spread(self, origin: int, ids: BlobIds, *, counts_origin: bool = False) -> None:
        if not self._node.raft.is_leader:
            return
        now_us = self._now_us()
        spread = self._spreads.get(ids)
        if spread is None:
            if not self._has_timer:  # Any timer is due before this spread is forgotten.
                self._ends_changed.notify_all()
            spread = self._spreads[ids] = _Spread(origin, now_us, now_us + FORGOTTEN_US, self._exchange.advances)
            if counts_origin:  # The origin flushes before it proposes, so asking it would waste a round trip.
                spread.holders.add(origin)
            self._receiver.obtain(ids, FirstPeer(origin), partial(self._obtained, ids), partial(self._offer, ids))
        elif not spread.has_majority:
            spread.ends_us = now_us + FORGOTTEN_US
            if spread.has_arrived:
                self._offer(ids)
            elif spread.advances < self._exchange.advances:
                spread.advances = self._exchange.advances
                self._send(origin, Step.ADVANCING, ids)

    def _receiving(self, member: int, ids: BlobIds) -> None:
        spread = self._spreads.get(ids)
        if spread is None:
            return
        spread.receivers.add(member)
        if self._node.raft.configuration.is_quorum(spread.holders | spread.receivers):
            spread.receivers.clear()
            self._send(spread.origin, Step.ADVANCING, ids)

    def _obtained(self, ids: BlobIds, has_succeeded: bool) -> None:
        if has_succeeded:
            self._stored(self._node.raft.server_id, ids)
        else:
            self._spreads.pop(ids, None)

    def _offer(self, ids: BlobIds) -> None:
        raft = self._node.raft
        if spread := self._spreads.get(ids):
            is_first = not spread.has_arrived and ids not in self._answered
            spread.has_arrived = True
            for member in sorted(raft.configuration.members - spread.holders - {raft.server_id}):
                if is_first and member != spread.origin:
                    self._pusher.push(member, ids)
                if not self._pusher.is_pushing(member, ids):
                    self._send(member, Step.OFFER, ids)

    def _stored(self, member: int, ids: BlobIds) -> None:
        raft = self._node.raft
        spread = self._spreads.get(ids)
        if spread is None:
            return
        spread.holders.add(member)
        if raft.server_id not in spread.holders or not raft.configuration.is_quorum(spread.holders):
            return
        was_in_grace, spread.has_majority = spread.has_majority, True
        if {*raft.answering} <= self._keeping_up(ids, spread) | self._late:
            self._end(ids)
        elif not was_in_grace:
            now_us = self._now_us()
            spread.ends_us = now_us + min(now_us - spread.begun_us, GRACE_US_MAX)
            self._ends_changed.notify_all()

    def _keeping_up(self, ids: BlobIds, spread: _Spread) -> set[int]:
        others = self._node.raft.configuration.members - spread.holders
        return spread.holders | {member for member in others if self._pusher.is_pushing(member, ids)}

    def _end(self, ids: BlobIds) -> None:
        spread = self._spreads.pop(ids, None)
        if spread is not None and spread.has_majority:
            self._late = self._node.raft.configuration.members - self._keeping_up(ids, spread)
            self._answered.append(ids)
            self._send(spread.origin, Step.REPLICATED, ids)
