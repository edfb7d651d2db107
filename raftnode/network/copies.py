"""Tell a member from a copy of it, and a real recovery from a drill.

A copied directory holds everything that identifies its server, so no hello can prove that its sender is the original.
What a copy can't fake is the original's absence. Before a server believes that a member has moved or was recovered, it
therefore *probes* that member at its known address. If the member answers, the newcomer is a copy.

That verdict has to outlast the original's next restart, when no probe would find it. A clone is told, records that it
is a copy, and admits it in every hello. A drill is a cluster of its own, so the servers that it dials record it.

A witness that was cut off from the original may have met the clone first. So a server that a majority accepts rejects
the verdict.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

import attrs
import trio

from raftnode.network.handshake import Hello, ends
from raftnode.network.links import Address, peer_address
from raftnode.network.peer import Peer

REPORT_SECONDS: Final = 10
"""A server that still runs dials again well within this time."""
_RESTART_SECONDS: Final = 60
"""How long a restart is assumed to take, if a successor doesn't say when it was recovered from this cluster."""
_SIGHTINGS_MAX: Final = 64

Probe: TypeAlias = Callable[[Address], Awaitable[Hello | None]]
"""Returns the hello of the server at an address, or None if there is none. Raises trio.TooSlowError."""


@attrs.frozen
class Recovery:
    """The server from which a cluster's successor was created."""

    cluster_id: int
    """The id of the old cluster."""
    server_id: int
    at: float
    """When it happened, by Trio's clock. Hellos carry an age, so the machines' dates needn't agree."""

    @classmethod
    def named_in(cls, hello: Hello) -> Recovery | None:
        """Return the recovery that the sender of a hello knows of."""
        if not hello.recovered_server:
            return None
        return cls(hello.recovered_cluster, hello.recovered_server, trio.current_time() - hello.recovery_age_ms / 1000)


@attrs.frozen
class _Sighting:
    server_id: int
    addresses: tuple[str, ...]
    at: float


@attrs.define(eq=False, kw_only=True)
class Copies:
    """What a server knows about copies, of other servers and of itself."""

    is_copy: bool = False
    """Whether this server is a copy. Then it exchanges messages with nobody."""
    drills: set[tuple[int, int]] = attrs.Factory(set)
    """The cluster id of each false successor, and the id of the member that has outlived its recovery."""
    recovery: Recovery | None = None
    """The recovery that created this server's cluster, or that has ended it."""
    changed: trio.Event = attrs.Factory(trio.Event)
    """Set when `is_copy` or `drills` should be saved."""
    _sightings: dict[tuple[int, int, str], _Sighting] = attrs.field(factory=dict, init=False)
    """The refused processes. The latest to dial comes last."""

    def stamp(self, hello: Hello) -> Hello:
        """Add what other servers need to know to a hello."""
        hello = attrs.evolve(hello, is_copy=int(self.is_copy))
        if self.recovery is None:
            return hello
        return attrs.evolve(
            hello,
            recovered_cluster=self.recovery.cluster_id,
            recovered_server=self.recovery.server_id,
            recovery_age_ms=round((trio.current_time() - self.recovery.at) * 1000),
        )

    def note(self, copy: Hello, host: str, original: Address | None) -> None:
        """Remember that a copy has dialled from a host."""
        address = peer_address(copy.addresses)
        places = {str(each) for each in (address, original) if each is not None}
        if len(places) < 2:  # A cloned machine may still announce the original's address.
            places.add(host)
        self._sightings.pop(copy.process, None)
        self._sightings[copy.process] = _Sighting(copy.server_id, tuple(sorted(places)), trio.current_time())
        if len(self._sightings) > _SIGHTINGS_MAX:
            del self._sightings[next(iter(self._sightings))]

    def acquit(self, theirs: Hello) -> None:
        """Forget a verdict that a process has rejected, now that it alone answers as the member."""
        if not theirs.is_copy:
            self._sightings.pop(theirs.process, None)

    def running(self) -> list[dict[str, object]]:
        """Return the ``id`` and the ``addresses`` of each server whose copy has dialled recently."""
        since = trio.current_time() - REPORT_SECONDS
        recent = {(each.server_id, each.addresses) for each in self._sightings.values() if each.at > since}
        return [{"id": server_id, "addresses": list(addresses)} for server_id, addresses in sorted(recent)]

    def is_known(self, theirs: Hello) -> bool:
        """Return whether the sender of a hello has already been exposed as a copy."""
        return bool(theirs.is_copy) or theirs.process in self._sightings

    async def is_clone(self, theirs: Hello, ours: Hello, peer: Peer, home: Address | None, probe: Probe) -> bool:
        """Return whether another process is running as the peer, whose known address is ``home``.

        Raises:
            trio.TooSlowError: a connected process doesn't answer. If its machine is gone, the connection soon breaks.
        """
        if peer.is_connected:
            is_expected = theirs.process == peer.process
        else:
            is_expected = peer_address(theirs.addresses) in (None, home)
        if is_expected or home is None:
            return False
        try:
            original = await probe(home)
        except trio.TooSlowError:
            if peer.is_connected and theirs.process != peer.process:
                raise
            return False
        if original is None or original.process == theirs.process:
            return False
        return is_member(original, peer.server_id, theirs if theirs.cluster_id else ours)

    async def may_be_drill(
        self, theirs: Hello, ours: Hello, peer: Peer, home: Address | None, probe: Probe, *, is_trusted: bool
    ) -> bool:
        """Return whether the peer from which a successor claims to stem may still be a member of this cluster.

        News ``is_trusted`` if it comes from a member's address. Only proof outweighs it, whereas doubt is enough to
        ignore a stranger, who will dial again.
        """
        drill = theirs.cluster_id, peer.server_id
        if drill in self.drills:
            return True
        try:
            original = None if home is None else await probe(home)
        except trio.TooSlowError:
            original = None
        if original is not None and is_member(original, peer.server_id, ours):
            if theirs.cluster_id != ours.cluster_id:
                self.drills.add(drill)
                self.changed.set()
            return True
        if is_trusted:
            return False
        if peer.is_connected:
            return True
        # The original may be restarting. `recover` needs a stopped server, so it can't have run on the directory of
        # one that was still connected afterwards.
        recovery = Recovery.named_in(theirs)
        if recovery is not None and recovery.cluster_id == ours.cluster_id:
            return peer.left_at > recovery.at
        return trio.current_time() < peer.left_at + _RESTART_SECONDS


def is_member(answer: Hello, server_id: int, fellow: Hello) -> bool:
    """Return whether a probe was answered by a working server with this id, in the same cluster as ``fellow``."""
    is_same_cluster = answer.cluster == fellow.cluster and answer.cluster_id == fellow.cluster_id
    return is_same_cluster and answer.server_id == server_id and not answer.is_copy and not ends(answer, answer)
