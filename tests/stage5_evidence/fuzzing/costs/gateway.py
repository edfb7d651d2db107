"""The gateway's two APIs without sockets, on an event loop that takes turns with the server."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import aclosing, suppress
from typing import Final

from fileserver.config import Address, ClusterConfig, ServerConfig
from fileserver.gateway.http.guard import Guard
from fileserver.gateway.http.messages import Api, Request
from fileserver.gateway.rest.app import RestApi, rest_upstreams
from fileserver.gateway.s3.app import S3Api, s3_upstreams
from fileserver.host.http.origins import Origins
from tests.stage5_evidence.fuzzing.costs.web import WebRequest

_PATIENCE_SECONDS: Final = 300
"""The timeouts follow the machine's clock, so they must not matter on a busy one."""
CLOSING_SECONDS: Final = 10
_CONFIG: Final = ClusterConfig(
    cluster="costs",
    servers=(ServerConfig(1, *(Address("127.0.0.1", port) for port in (1, 2, 3))),),
    request_timeout_us=_PATIENCE_SECONDS * 1_000_000,
)
_FIRST_REQUESTS: Final = {"s3": "s3 HEAD /d/0", "http": "http HEAD /files/d/0"}


class Pipe:
    """A `Channel` whose other end is in this process."""

    def __init__(self, user: bytes) -> None:
        self.user: Final = user
        self.requests: Final = bytearray()
        self.replies: Final = deque[bytes]()
        self.is_closed = False
        self._arrived: Final = asyncio.Event()

    def reply(self, data: bytes) -> None:
        """Pass on what the server has sent."""
        self.replies.append(data)
        self._arrived.set()

    async def send(self, data: bytes | memoryview, _seconds: float) -> int:
        self.requests.extend(data)
        return len(data)

    async def receive(self, _seconds: float) -> bytes:
        while not (self.replies or self.is_closed):
            self._arrived.clear()
            await self._arrived.wait()
        return self.replies.popleft() if self.replies else b""

    def is_quiet(self) -> bool:
        return not (self.replies or self.is_closed)

    def unacknowledged_bytes(self) -> int:
        return 0

    def close(self) -> None:
        self.is_closed = True
        self._arrived.set()

    shut_down = close


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self, around_turn: Callable[[Callable[[], object]], object]) -> None:
        super().__init__()
        self._around_turn = around_turn

    def _run_once(self) -> None:  # No public method takes exactly one turn, and waits if there is nothing to do.
        self._around_turn(super()._run_once)


class Gateway:
    """Answers one request at a time. Close it in the end."""

    def __init__(
        self, user: bytes, rule_generation: Callable[[], int], around_turn: Callable[[Callable[[], object]], object]
    ) -> None:
        """``around_turn`` has to take the turn that it is given, and then to serve the `pipes`."""
        self.pipes: Final[list[Pipe]] = []
        self._user: Final = user
        self._runner: Final = asyncio.Runner(loop_factory=lambda: _Loop(around_turn))
        upstreams = rest_upstreams(_CONFIG, self._connect)
        guard = Guard(Origins(_CONFIG), upstreams.status)
        self._apis: Final[dict[str, Callable[[], Api]]] = {
            "s3": lambda: S3Api(_CONFIG, s3_upstreams(_CONFIG, self._connect), guard, rule_generation),
            "http": lambda: RestApi(_CONFIG, 1, upstreams, guard, probe=None),
        }

    def open(self, port: str) -> None:
        """Choose the API, and let it connect and fill its caches, as any gateway has that is in use."""
        self._api = self._apis[port]()
        self.ask(WebRequest.parse(_FIRST_REQUESTS[port], 0))

    def ask(self, request: WebRequest) -> tuple[int, int]:
        """Return the status of the response, and the size of its body."""
        return self._runner.get_loop().run_until_complete(asyncio.wait_for(self._answer(request), _PATIENCE_SECONDS))

    def close(self) -> None:
        """Cancel all tasks. Wait only briefly, since one may never wake up if `TooCostly` has interrupted asyncio."""
        loop = self._runner.get_loop()
        loop.call_later(CLOSING_SECONDS, loop.stop)
        with suppress(RuntimeError):
            self._runner.close()

    async def _connect(self, _address: str, user: bytes) -> Pipe:
        self.pipes.append(pipe := Pipe(user))
        return pipe

    async def _answer(self, step: WebRequest) -> tuple[int, int]:
        path, _, query = step.target.encode().partition(b"?")
        pieces = [step.body]

        async def receive() -> bytes:
            return pieces.pop() if pieces else b""

        request = Request(
            step.method, path, query, {"host": "localhost", **step.headers}, receive, "127.0.0.1", self._user
        )
        try:
            try:
                response = await self._api.handle(request)
            except Exception as error:  # noqa: BLE001 - the API knows what to say
                response = self._api.error_response(error, request)
            if isinstance(response.body, bytes):
                return response.status, len(response.body)
            size = 0
            async with aclosing(response.body) as body:
                async for piece in body:
                    size += len(piece)
                    await asyncio.sleep(0)  # As a connection does.
            return response.status, size
        finally:
            for cleanup in request.cleanups:
                cleanup()
