"""The end of every run: a backup of the cluster is restored, and the result has to be what the model has.

The code of ``bin/fs backup`` and ``restore`` runs unchanged, over the line protocol. It blocks, so its driver runs the
servers while it waits. The new cluster is an in-memory server whose clock stands still, which keeps this cheap.

Half of the runs use a backup file. The others use a directory, whose previous backup has been edited in part.
"""

from __future__ import annotations

import os
import tempfile
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import Final

from fileserver.backup.dumps import DumpedFiles
from fileserver.backup.restoring import restore
from fileserver.backup.saving import EVERYTHING, note_backup, save
from fileserver.backup.series import locked_series
from fileserver.backup.sources import Place
from fileserver.client import Client
from fileserver.client.session import BlockingDriver, Session
from fileserver.config import Address
from fileserver.model.access.users import OPERATOR
from fileserver.model.files import MAX_FILE_BYTES_DEFAULT
from fileserver.model.values import replace
from fileserver.server.alone import AloneBackend
from fileserver.server.frontends.line import LineConversation
from fileserver.server.service.access import AccessControl
from fileserver.server.service.service import Service
from lab.simulation.checks.requests import Violation
from lab.simulation.checks.restored import check_restored
from lab.simulation.cluster.server import OPERATOR_TOKEN, SimulatedServer

IN_MEMORY: Final = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
"""A place for temporary directories in which flushes take no time."""
_ADDRESS: Final = Address("127.0.0.1", 1)
"""Never connected to."""
_AUTH: Final = OPERATOR.decode(), OPERATOR_TOKEN.decode()
_TIMEOUT_SECONDS: Final = 60
_TURN_US: Final = 1000
_WITH_KEYS: Final = replace(EVERYTHING, with_keys=True)


def check_backup(server: SimulatedServer) -> None:
    """Make a backup through a server of a cluster that has settled, and restore it. Raises Violation."""
    if server.store.version % 2:
        _check(server, _save_file)
        return
    with tempfile.TemporaryDirectory(dir=IN_MEMORY) as name, locked_series(Path(name), lambda _: None) as series:

        def add(client: Client) -> tuple[DumpedFiles, Path]:
            saved = series.add(client, NoProgress(), _WITH_KEYS)
            return saved.dump, saved.path

        with _client(partial(_ToCluster, server)) as client:
            _, first = add(client)
        for path in sorted(filter(Path.is_file, first.glob("*/**/*")))[::3]:
            path.write_bytes(bytes(path.stat().st_size))
        _check(server, add)


def _save_file(client: Client) -> tuple[DumpedFiles, Place]:
    file = BytesIO()
    dump = save(client, file, NoProgress(), _WITH_KEYS)
    file.seek(0)
    return dump, file


def _check(server: SimulatedServer, back_up: Callable[[Client], tuple[DumpedFiles, Place]]) -> None:
    model = server.environment.consistency.model
    while True:
        before = model.version, model.kept.copy()
        began_us = server.store.clock_us
        with _client(partial(_ToCluster, server)) as client:
            dump, place = back_up(client)
        if before == (model.version, model.kept):  # A rule may have removed something meanwhile.
            break
    new = _NewCluster(server.store.cluster_version)
    with _client(partial(_ToNewCluster, new)) as client:
        backup = restore(client, place, NoProgress())
    if backup.lost or backup.lost_versions or backup.missing_files or backup.missing_versions:
        raise Violation(f"the restore is incomplete: {backup}")
    clocks_us = range(began_us, server.backend.clock_us() + 1)
    check_restored(new.backend.store, server.store, model, clocks_us)
    with _client(partial(_ToCluster, server)) as client:
        note_backup(client, dump)
    if not 0 < server.store.last_backup_us == model.last_backup_us:
        raise Violation(f"the last backup has the date {server.store.last_backup_us}, not {model.last_backup_us}")


@contextmanager
def _client(connect: Callable[[], _Channel]) -> Iterator[Client]:
    client = Client([_ADDRESS])
    client.session = Session(_Driver(connect), [_ADDRESS], _TIMEOUT_SECONDS, auth=_AUTH)
    yield client
    client.session.close_idle()


class NoProgress:
    """A `Progress` that shows nothing."""

    def start(self, files: int) -> None:
        """Ignore the total."""

    def add(self, size_bytes: int) -> None:
        """Ignore a file."""


class _Driver(BlockingDriver):
    """Has no sockets, and its time passes only when it sleeps."""

    def __init__(self, connect: Callable[[], _Channel]) -> None:
        super().__init__(None)
        self._new_channel: Final = connect
        self._seconds = 0.0

    def now(self) -> float:
        return self._seconds

    async def sleep(self, seconds: float) -> None:
        self._seconds += seconds

    async def connect(self, _server: Address, _endpoint: Address, _until: float) -> _Channel:
        return self._new_channel()


class _Channel(ABC):
    """A connection without faults."""

    def __init__(self) -> None:
        self._received: Final = deque[bytes]()

    @abstractmethod
    async def send(self, data: bytes | memoryview, seconds: float) -> int: ...

    @abstractmethod
    def close(self) -> None: ...

    @abstractmethod
    def _run_server(self, duration_us: int) -> None:
        """Run the server until it has sent something, or the time is up."""

    async def receive(self, _seconds: float) -> bytes:
        self._run_server(_TIMEOUT_SECONDS * 1_000_000)
        if not self._received:
            raise Violation("a backup or its restore gets no reply")
        return self._received.popleft()

    def is_quiet(self) -> bool:
        return not self._received

    def unacknowledged_bytes(self) -> int:
        return 0

    def shut_down(self) -> None:
        self.close()


class _ToCluster(_Channel):
    def __init__(self, server: SimulatedServer) -> None:
        super().__init__()
        self._server: Final = server
        self._connection: Final = server.connect(self._received.append)

    async def send(self, data: bytes | memoryview, _seconds: float) -> int:
        self._server.soon(partial(self._server.receive_from_client, self._connection, bytes(data)))
        return len(data)

    def close(self) -> None:
        self._server.soon(partial(self._server.disconnect, self._connection))

    def _run_server(self, duration_us: int) -> None:
        loop = self._server.environment.loop
        loop.run_while(self.is_quiet, loop.now_us + duration_us)


class _NewCluster:
    def __init__(self, cluster_version: int) -> None:
        self._now_us = 0
        self.backend: Final = AloneBackend(lambda: 0, lambda: None)
        if cluster_version > self.backend.store.cluster_version:  # Seeds opt in without the environment variable.
            self.backend.store.upgrade(cluster_version)
        access = AccessControl(self.backend.store, OPERATOR_TOKEN)
        self.service: Final = Service(self.backend, lambda: self._now_us, lambda: None, access)

    def turn(self) -> None:
        self._now_us += _TURN_US
        self.backend.turn()
        self.service.turn()


class _ToNewCluster(_Channel):
    def __init__(self, cluster: _NewCluster) -> None:
        super().__init__()
        self._cluster: Final = cluster
        self._connection: Final = LineConversation(cluster.service, lambda: None, _ADDRESS.host, MAX_FILE_BYTES_DEFAULT)

    async def send(self, data: bytes | memoryview, _seconds: float) -> int:
        self._cluster.service.begin_pass()
        self._connection.receive(bytes(data))
        self._cluster.service.end_pass()
        return len(data)

    def close(self) -> None:
        self._connection.lose()

    def _run_server(self, duration_us: int) -> None:
        output = self._connection.output
        for _ in range(duration_us // _TURN_US):
            self._cluster.turn()
            if data := b"".join(output.buffers):
                output.sent(len(data))
                self._received.append(data)
                return
