"""A cluster of real server processes that exists for one ``with`` block."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import attrs

from fileserver.config import DEFAULT_CLUSTER_NAME, Address, ClusterConfig, ConfigError, parse_config
from fileserver.local_cluster.certificates import LOCAL_TLS, CertificatesError, client_files, make_certificates
from fileserver.model.access.users import OPERATOR
from fileserver.platforms import support
from fileserver.server.directory.operator_token import read_operator_token
from raftnode.network.tls.files import TlsFiles

_REFUSAL: Final = support.needs_unix("a temporary cluster")
# Windows can't load the server. A conftest.py that imports this module mustn't break a project's other tests there.
if TYPE_CHECKING or _REFUSAL is None:
    from fileserver.local_cluster.directory import RequestedCluster, Unusable, prepare
    from fileserver.local_cluster.launcher import LocalCluster, NotReady, reserve_server
    from fileserver.local_cluster.readiness import Statuses, awaits_other_servers, why_not_ready

_WATCHDOG: Final = Path(__file__).with_name("watchdog.py")
_LOG_LINES: Final = 20
"""How much of each server's log an error quotes."""


class ClusterError(Exception):
    """A temporary cluster can't start, or has no leader. The text says why, and quotes the servers' logs."""


class Cluster:
    """A running temporary cluster; see :func:`cluster`. Its servers have the ids 1, 2, 3 and so on.

    The methods block until they are done. Those that take any number of ids apply to all servers if given none.
    """

    def __init__(self, processes: LocalCluster) -> None:
        self._processes = processes
        self.ids: Final = processes.ids
        """The ids of all servers, running or not."""
        self.servers: Final = tuple(map(str, processes.addresses))
        """The ``host:port`` of each server's client port, in the order of `ids`. Restarts don't change them."""
        self.tls: Final[TlsFiles | None] = client_files(processes.config)
        """What a client needs as its ``tls``; None without TLS."""
        self.directory: Final = processes.directory
        """Where ``cluster.json`` and the servers' files are."""

    def __repr__(self) -> str:
        return f"<Cluster {','.join(self.servers)}>"

    def address(self, server_id: int = 1, port: str = "client") -> Address:
        """Return an address of a server, given its key in ``cluster.json``, such as ``http`` or ``memcached``."""
        self._checked(server_id)
        addresses = self._processes.config.server(server_id).addresses
        if port not in addresses:
            raise ValueError(f"there is no port {port!r}: use one of {', '.join(addresses)}")
        return addresses[port]

    def url(self, server_id: int = 1) -> str:
        """Return the URL of a server's HTTP port, without a final slash."""
        scheme = "https" if self._processes.config.tls_of("http") else "http"
        return f"{scheme}://{self.address(server_id, 'http')}"

    def operator(self, server: Address) -> tuple[str, str] | None:
        """Return the credentials of a server's operator, who may do everything. Pass this method as ``auth``."""
        for server_id in self.ids:
            if self.address(server_id) == server:
                return OPERATOR.decode(), read_operator_token(self._processes.directory_of(server_id)) or ""
        return None

    def log(self, server_id: int = 1) -> str:
        """Return everything that a server has logged."""
        self._checked(server_id)
        return self._processes.log_file(server_id).read_text(encoding="utf-8", errors="replace")

    def leader(self) -> int:
        """Wait until the running servers agree on a leader among them, and return its id.

        Raises:
            ClusterError: too few servers are running, one has ended by itself, or a minute has passed.
        """
        if not self._has_majority():
            running = f"{len(self._processes.running)} of {len(self.ids)} servers are running"
            raise ClusterError(f"there is no leader without a majority, and {running}: restart the others")
        with self._explained():
            return self._processes.leader()

    def kill(self, *server_ids: int) -> None:
        """End servers with SIGKILL, as in a crash."""
        self._processes.kill(*self._running(server_ids))

    def stop(self, *server_ids: int) -> None:
        """Stop servers cleanly. A leader hands over first."""
        self._processes.terminate(*self._running(server_ids))

    def restart(self, *server_ids: int) -> None:
        """Start servers again with their data, after stopping those that run.

        Wait until they answer and, if a majority is running, until there is a leader. Servers whose directories were
        deleted may need all the others for that.

        Raises:
            ClusterError: a server has ended by itself, or a minute has passed.
        """
        self.stop(*server_ids)
        self._processes.launch(*self._checked(*server_ids))
        with self._explained():
            self._processes.await_statuses(self._why_not_restarted)

    def _why_not_restarted(self, statuses: Statuses) -> str | None:
        is_incomplete = len(statuses) < len(self.ids) and awaits_other_servers(statuses)
        if is_incomplete or not self._has_majority():
            return _why_silent(statuses)
        return why_not_ready(statuses)

    def _checked(self, *server_ids: int) -> list[int]:
        """Return the given ids without repetitions, or all if there are none. Raises ValueError for unknown ones."""
        for server_id in server_ids:
            if server_id not in self.ids:
                raise ValueError(f"there is no server {server_id!r}: use an id from 1 to {len(self.ids)}")
        return sorted({*server_ids} or self.ids)

    def _running(self, server_ids: tuple[int, ...]) -> list[int]:
        return [each for each in self._checked(*server_ids) if each in self._processes.running]

    def _has_majority(self) -> bool:
        return 2 * len(self._processes.running) > len(self.ids)

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """Add the logs to an error, since they will be deleted before anybody can look at them."""
        try:
            yield
        except NotReady as error:
            lines = [str(error)]
            for server_id in self._processes.running:
                lines += [f"--- log of server {server_id}", *self.log(server_id).splitlines()[-_LOG_LINES:]]
            raise ClusterError("\n".join(lines)) from None


@contextmanager
def cluster(nodes: int = 1, *, tls: bool | Mapping[str, Any] = False, **settings: Any) -> Iterator[Cluster]:
    """Run a new cluster on free ports of 127.0.0.1. The block begins when it has a leader.

    The servers and their data are removed at the end of the block, or when this process dies.

    Args:
        nodes: the number of servers.
        tls: True encrypts all connections, with new certificates. A mapping also changes keys of ``tls`` in
            ``cluster.json``, as ``{"client_cert": "required"}`` does.
        settings: other keys of ``cluster.json``, such as ``max_file_bytes=1024``.

    Raises:
        ValueError: an argument is invalid.
        ClusterError: the cluster can't be started.
    """
    if _REFUSAL is not None:
        raise ClusterError(_REFUSAL)
    if nodes < 1:
        raise ValueError(f"nodes must be at least 1, not {nodes}")
    if "servers" in settings:
        raise ValueError("a temporary cluster chooses its own addresses: use nodes instead of servers")
    if nodes == 1 and "heartbeat_ms" not in settings:
        settings.setdefault("election_timeout_ms", [100, 100])  # A single server has no rivals to wait for.
    if tls:
        settings["tls"] = {**LOCAL_TLS, **(tls if isinstance(tls, Mapping) else {})}
    with ExitStack() as stack:
        servers = [reserve_server(stack, i + 1).to_document() for i in range(nodes)]
        config = _parse({"cluster": DEFAULT_CLUSTER_NAME, "servers": servers, **settings})
        directory, process_group = stack.enter_context(_watched_directory())
        processes = LocalCluster(
            _prepare(directory, config), directory, env=_environment(directory), process_group=process_group
        )
        running = Cluster(processes)
        _at_end(stack, running.kill)
        running.restart()
        yield running


def _at_end(stack: ExitStack, clean_up: Callable[[], object]) -> None:
    """Register a cleanup for this process only. A forked child that calls ``sys.exit`` unwinds the stack too."""
    owner = os.getpid()

    def clean_up_in_owner() -> None:
        if os.getpid() == owner:
            clean_up()

    stack.callback(clean_up_in_owner)


def _parse(document: Mapping[str, Any]) -> ClusterConfig:
    try:
        return parse_config(json.dumps(document, default=str))
    except ConfigError as error:
        raise ValueError(str(error)) from None


@contextmanager
def _watched_directory() -> Iterator[tuple[Path, int]]:
    """Make a temporary directory, and a process group. A watchdog removes both if this process dies."""
    with ExitStack() as stack:
        name = tempfile.mkdtemp(prefix="quintet-test-")
        remove = partial(shutil.rmtree, name, ignore_errors=True)
        _at_end(stack, remove)  # In case the watchdog can't start.
        command = [sys.executable, "-I", "-S", str(_WATCHDOG), str(os.getpid()), name]
        nowhere = subprocess.DEVNULL
        process = subprocess.Popen(command, stdin=nowhere, stdout=nowhere, stderr=nowhere, process_group=0)
        _at_end(stack, process.wait)
        _at_end(stack, process.kill)
        _at_end(stack, remove)  # This runs first, so the watchdog can finish the job if this process dies meanwhile.
        yield Path(name), process.pid


def _prepare(directory: Path, config: ClusterConfig) -> ClusterConfig:
    try:
        if config.tls:
            make_certificates(directory / "certificates", config)
        return prepare(directory, RequestedCluster(), lambda _request: attrs.evolve(config, directory=directory))
    except (CertificatesError, ConfigError, Unusable) as error:
        raise ClusterError(str(error)) from None


def _environment(directory: Path) -> dict[str, str]:
    return {
        **os.environ,
        "XDG_STATE_HOME": str(directory),  # Otherwise quintet-fs would take this cluster for the user's own.
        # The servers import the same code as this process, however that has found it, and none from the current folder.
        "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)),
        "PYTHONSAFEPATH": "1",
    }


def _why_silent(statuses: Statuses) -> str | None:
    return next((f"server {server_id} doesn't answer" for server_id, status in statuses.items() if not status), None)
