"""A server without Raft outside the simulated cluster, as the target of a standby."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from itertools import count
from typing import Final, NamedTuple

from fileserver.model.content.blobs import Blob
from fileserver.server.alone import AloneBackend
from fileserver.server.frontends.line import LineConversation
from fileserver.server.service.service import Service
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from lab.simulation.cluster.server import AnyConnection
from lab.simulation.cluster.simulated_time import Action, Loop

_TURN_US: Final = 100
_FIRST_DATE_US: Final = 1_600_000_000_000_000


class DiskImage(NamedTuple):
    """An earlier state of a server."""

    snapshot: Sequence[bytes]
    blobs: Sequence[Blob]
    """The snapshot only refers to these."""


class SpareServer:
    """Has what a simulated driver needs of a server. Its only faults are those of its connections."""

    up = True
    is_abandoned = False
    boots = 1
    server_id = 0

    def __init__(
        self, loop: Loop, history_bytes: int, max_file_bytes: int, cluster_version: int, image: DiskImage | None = None
    ) -> None:
        """Begin with an image, or without files."""
        self.store: Final = Store(History(history_bytes, 20))
        if image is not None:
            self.store.upgrade(cluster_version)
            restore = self.store.begin_restore()
            for chunk in image.snapshot:
                restore.feed(chunk)
            restore.finish()
            for blob in image.blobs:
                self.store.sealer.table.open(blob.id).blocks = blob.blocks.copy()
        self._loop: Final = loop
        self._max_file_bytes: Final = max_file_bytes
        self._is_woken = False
        self._backend: Final = AloneBackend(
            lambda: loop.now_us,
            self._wake,
            self.store,
            max_file_bytes,
            lambda: _FIRST_DATE_US + loop.now_us,
            cluster_version=cluster_version,
        )
        self._service: Final = Service(self._backend, lambda: loop.now_us, self._wake, work_us=count().__next__)
        self._clients: Final[dict[AnyConnection, Callable[[bytes], None]]] = {}
        self._updated: Final = deque[AnyConnection]()

    def soon(self, action: Action) -> None:
        """Perform an action now."""
        action()

    def connect(self, client: Callable[[bytes], None]) -> AnyConnection:
        """Connect a client, which is called with the replies."""
        connection: AnyConnection = LineConversation(
            self._service, lambda: self._updated.append(connection), "127.0.0.1", self._max_file_bytes
        )
        self._clients[connection] = client
        return connection

    def disconnect(self, connection: AnyConnection) -> None:
        """Close a client's connection."""
        if self._clients.pop(connection, None) is not None:
            connection.lose()

    def reset_connections(self) -> None:
        """Close all connections, and drop the requests that are still in transit."""
        self.boots += 1
        for connection, client in [*self._clients.items()]:
            self.disconnect(connection)
            client(b"")

    def take_image(self) -> DiskImage:
        """Return the current state, for `rolled_back`."""
        table = self.store.sealer.table
        return DiskImage([*self.store.snapshot()], [*map(table.open, table.ids())])

    def rolled_back(self, image: DiskImage) -> SpareServer:
        """Disconnect all clients, and return a successor that starts from an earlier image."""
        self.reset_connections()
        store = self.store
        return SpareServer(self._loop, store.history.limit_bytes, self._max_file_bytes, store.cluster_version, image)

    def receive_from_client(self, connection: AnyConnection, data: bytes) -> None:
        """Handle data from a client."""
        self._service.begin_pass()
        connection.receive(data)
        self._service.end_pass()
        self._wake()

    def _wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            self._loop.after(_TURN_US, self._turn)

    def _turn(self) -> None:
        self._is_woken = False
        self._backend.turn()
        self._service.turn()
        while self._updated:
            connection = self._updated.popleft()
            output = connection.output
            if not output.is_lost and (client := self._clients.get(connection)):
                data = b"".join(output.buffers)
                output.sent(len(data))
                if data:
                    client(data)
                if output.is_closed and not output.unsent_bytes:
                    self.disconnect(connection)
                    client(b"")
        if self._service.scheduler.has_work:
            self._wake()
