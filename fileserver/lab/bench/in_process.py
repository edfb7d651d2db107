"""A standalone server that runs in the benchmark's own process, so that each of its turns can be timed."""

from __future__ import annotations

from typing import Final, NamedTuple

from fileserver.local_cluster.launcher import NotReady
from fileserver.model.files import MAX_FILE_BYTES_DEFAULT
from fileserver.server.alone import AloneBackend
from fileserver.server.frontends.line import LineConversation
from fileserver.server.service.scheduler import processor_us
from fileserver.server.service.service import Service


class CpuTime(NamedTuple):
    """What some requests cost the server."""

    total_us: int
    longest_turn_us: int


class InProcessServer:
    """A server with one client and no sockets."""

    def __init__(self) -> None:
        self._backend: Final = AloneBackend(processor_us, lambda: None)
        self._service: Final = Service(self._backend, processor_us, lambda: None)
        self._client: Final = LineConversation(self._service, lambda: None, "", MAX_FILE_BYTES_DEFAULT)
        self.store: Final = self._backend.store

    def execute(self, requests: str, *, may_fail: bool = False) -> CpuTime:
        """Execute requests, and drop their replies.

        Raises:
            NotReady: a request failed, so its time would be misleading.
        """
        output = self._client.output
        turns_us = []
        began_us = processor_us()
        self._service.begin_pass()
        self._client.receive(requests.encode())
        self._service.end_pass()
        while not self._client.is_idle:
            self._backend.turn()
            self._service.turn()
            turns_us.append(processor_us() - began_us)
            if not may_fail:
                _check(b"".join(output.buffers))
            output.sent(output.unsent_bytes)
            began_us = processor_us()
        return CpuTime(sum(turns_us), max(turns_us, default=0))


def _check(replies: bytes) -> None:
    for line in replies.splitlines():
        if line.startswith(b"ERR_"):
            raise NotReady(f"a request failed: {line.decode()}")
