"""Extra connections to a peer, which keep heartbeats and entries from waiting behind bulk data.

Nothing can overtake the bytes in a socket's buffer, and one lost packet delays all that follow. So priority within a
connection isn't enough. Beside the main connection, a server opens two *lanes* to the same port:

* The background lane carries all background messages.
* The urgent lane carries urgent messages while the main connection is congested. Otherwise they stay on the main
  connection, where one system call receives them together with their neighbours.

Lanes lead to the same process as their main connection, and are closed with it, so they need no checks for moves or
copies. If a lane can't be opened, its messages use the main connection.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, suppress

import attrs
import trio

from raftnode.network.frames import BadFrame
from raftnode.network.handshake import BadHello, Hello, Lane, receive_hello, send_hello
from raftnode.network.links import Link, Network, Poller
from raftnode.network.peer import Peer, TransportLimits


@attrs.frozen
class LaneKeeper:
    """Keeps the lanes of one main connection open."""

    _peer: Peer
    _network: Network
    _poller: Poller
    _limits: TransportLimits
    _hello: Callable[[], Hello]
    _report_loss: Callable[[int], None]
    """Gets the peer's id when messages may have been lost, and can be sent again."""

    def start(self, nursery: trio.Nursery) -> None:
        """Dial the lanes, and redial them until the nursery is cancelled."""
        self._peer.lanes[Lane.BACKGROUND].keeps_messages = True
        for lane in self._peer.lanes:
            nursery.start_soon(self._keep, lane)

    async def _keep(self, lane: Lane) -> None:
        sender = self._peer.lanes[lane]
        pause_us = self._limits.retry_min_us
        try:
            while True:
                was_open = False
                with suppress(OSError, BadFrame, BadHello, trio.TooSlowError):
                    link = await self._dial(lane)
                    sender.connected(link, self._poller)
                    was_open = True
                    pause_us = self._limits.retry_min_us
                    await sender.send_queued(link)
                # If the peer has crashed, the main connection breaks during this pause, and there is nothing to report.
                await trio.sleep(pause_us / 1e6)
                pause_us = min(2 * pause_us, self._limits.retry_max_us)
                has_lost_messages = was_open or not sender.outbox.is_empty
                sender.outbox.clear()
                sender.keeps_messages = was_open and lane is Lane.BACKGROUND
                if has_lost_messages:
                    self._report_loss(self._peer.server_id)
        finally:
            sender.keeps_messages = False
            sender.outbox.clear()

    async def _dial(self, lane: Lane) -> Link:
        peer = self._peer
        assert peer.dialled is not None, "the main connection is open"
        with trio.fail_after(self._limits.hello_timeout_us / 1e6), ExitStack() as on_failure:
            link = await self._network.dial(peer.dialled)
            on_failure.callback(link.close)
            send_hello(link, attrs.evolve(self._hello(), recipient=peer.server_id, lane=int(lane)))
            theirs = await receive_hello(link)
            if theirs.lane != lane:
                raise ConnectionRefusedError(theirs.refusal)
            on_failure.pop_all()
        return link
