"""An in-memory server with the ports of a real one: HTTP and S3 in the real gateway, and memcached.

The server keeps its files in memory and has no Raft, so stage 1 can use it. Its process runs this module.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from fileserver.config import Address, ClusterConfig, load_config
from fileserver.host.logs.request_log import request_log
from fileserver.host.ports.binding import listen
from fileserver.host.ports.tls import TlsContexts
from fileserver.model.access.users import OPERATOR
from fileserver.server.alone import AloneBackend
from fileserver.server.frontends.client_loop import ClientLoop
from fileserver.server.frontends.limits import Limits
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.http import gateway_process
from fileserver.server.resources.compactor import Compactor
from fileserver.server.service.access import AccessControl
from fileserver.server.service.scheduler import WorkClock
from fileserver.server.service.service import Service
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from raftnode.eventloop.loop import EventLoop
from raftnode.node.trio_runtime import TrioRuntime
from tests.support.forks import FORKED
from tests.support.ports import free_cluster
from tests.support.processes import Process

ROOT = Path(__file__).resolve().parents[2]
_OPERATOR_TOKEN = "for-the-tests"
CLOCK_ERROR_VARIABLE = "TEST_CLOCK_ERROR_FILE"
"""Names a file with the microseconds by which the server's wall clock is ahead. The gateway's clock stays right."""


class Server:
    """A running server. Its members are those of `fileserver.testing.Cluster`, so that helpers work with both."""

    def __init__(self, config: ClusterConfig, pid: int, directory: Path) -> None:
        self._config, self.pid = config, pid
        self.directory = directory
        self.servers = [str(self.address())]

    def address(self, server_id: int = 1, port: str = "client") -> Address:
        return self._config.server(server_id).addresses[port]

    def url(self) -> str:
        return f"http://{self.address(port='http')}"

    def operator(self, _server: Address) -> tuple[str, str]:
        return OPERATOR.decode(), _OPERATOR_TOKEN


@contextmanager
def server_without_raft(**settings: object) -> Iterator[Server]:
    """Run a server with these keys of ``cluster.json``."""
    with TemporaryDirectory() as directory:
        file = Path(directory, "cluster.json")
        config = free_cluster(1)
        document = json.loads(config.to_json()) | settings
        document["servers"][0]["s3"] = f"127.0.0.1:{config.server(1).client.port + 300}"
        file.write_text(json.dumps(document))
        command = [sys.executable, "-m", __name__, str(file)]
        with Process(command, cwd=ROOT, env=os.environ | FORKED, stdout=subprocess.PIPE) as process:
            assert process.stdout.readline(), "the server didn't start"
            yield Server(load_config(file), process.pid, file.parent)
            assert process.poll() is None, "the server has ended by itself"
            process.kill()  # The gateway follows.


def _wall_clock() -> Callable[[], int]:
    error_file = os.environ.get(CLOCK_ERROR_VARIABLE)

    def read_us() -> int:
        error_us = int(Path(error_file).read_text()) if error_file else 0
        return time.time_ns() // 1000 + error_us

    return read_us


def _audit(directory: Path, event: str, details: dict[str, str]) -> None:
    """Write a line before the client gets its reply, and without the real audit log's throttling."""
    with (directory / "audit.log").open("a") as log:
        print(json.dumps({"event": event, **details}), file=log)


async def _serve(file: Path) -> None:
    gateway_process.SILENCE_SECONDS = 60.0  # Otherwise the server answers 503 while a busy machine stalls the gateway.
    config, runtime = load_config(file), TrioRuntime()
    loop, store = EventLoop(runtime.now_us), Store(History(config.history_bytes))
    backend = AloneBackend(loop.now_us, loop.wake, store, config.max_file_bytes, _wall_clock())
    logs = ExitStack()  # The process is killed, so the logs are never closed.
    service = Service(
        backend,
        loop.now_us,
        loop.wake,
        AccessControl(store, _OPERATOR_TOKEN.encode(), partial(_audit, file.parent) if config.audit_log else None),
        config=config,
        log=logs.enter_context(request_log(file.parent, config)),
        work_us=WorkClock().read_us,
    )
    listeners = {port: listen(each.host, each.port) for port, each in config.server(1).addresses.items()}
    limits = Limits(max_file_bytes=config.max_file_bytes)
    memcached = {partial(MemcachedConversation, allow_flush=config.allow_flush): listeners["memcached"]}
    clients = ClientLoop(service, listeners["client"], loop, limits, lambda: None, memcached)
    web = {port: listeners[port] for port in ("http", "s3")}
    tls = TlsContexts(config, 1)
    gateway = gateway_process.GatewayProcess(config, 1, web, file.parent, backend.status, str, clients, tls)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(backend.pruner(service.scheduler, runtime.sleep).run)
        nursery.start_soon(backend.user_dates(service, runtime.sleep).run)
        nursery.start_soon(Compactor(service, runtime.signal, runtime.sleep, lambda: True).run)
        nursery.start_soon(gateway.run)
        await nursery.start(clients.run)
        nursery.start_soon(clients.run_loop, backend.turn, backend.deadline_us)
        os.write(1, b"serving\n")


if __name__ == "__main__":
    trio.run(_serve, Path(sys.argv[1]))
