"""The client of a trial that is written as straight code: each call runs the simulation until it has a result."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import attrs

from fileserver.model.access.users import OPERATOR
from lab.replies import Reply, ReplyBuffer
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment

SECOND_US: Final = 1_000_000
PATIENCE_US: Final = 60 * SECOND_US
_AUTHOR: Final = b"filler"


@attrs.define
class TrialClient:
    """Opens a connection for each call."""

    _environment: Environment
    _situation: str
    """Completes the description of a failure, such as "on a full disk"."""
    sign_in: bytes = b"act-as %b 0\r\n" % _AUTHOR

    def __attrs_post_init__(self) -> None:
        self._environment.consistency.updaters |= {_AUTHOR, OPERATOR}  # The model still checks each result.

    def ask(self, server: SimulatedServer, *requests: bytes) -> list[Reply]:
        """Pipeline requests and return their replies, or only the error of a failed sign-in. Raises Violation."""
        buffer = ReplyBuffer()
        replies: list[Reply] = []

        def receive(data: bytes) -> None:
            buffer.feed(data)
            replies.extend(iter(buffer.next, None))

        connection = server.connect(receive, is_relayed=True)
        silence = f"server {server.server_id} doesn't answer"
        server.soon(lambda: server.receive_from_client(connection, self.sign_in))
        self.wait(lambda: bool(replies), silence)
        if replies[0].word == b"OK":
            replies.clear()
            server.soon(lambda: server.receive_from_client(connection, b"".join(requests)))
            self.wait(lambda: len(replies) >= len(requests), silence)
        server.soon(lambda: server.disconnect(connection))
        return replies

    def pause(self, duration_us: int) -> None:
        """Let time pass."""
        loop = self._environment.loop
        loop.run_until(loop.now_us + duration_us)

    def wait(self, is_done: Callable[[], bool], failure: str) -> None:
        """Let time pass until a condition holds. Raises Violation."""
        loop = self._environment.loop
        if not loop.run_while(lambda: not is_done(), loop.now_us + PATIENCE_US):
            raise Violation(f"{failure} {self._situation}")
