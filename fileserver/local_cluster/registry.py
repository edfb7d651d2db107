"""Find the clusters and servers that run on this machine, so that ``bin/fs`` needs neither ``--servers`` nor a token.

Each cluster of ``bin/start_cluster`` has a small file in the user's state directory, with the addresses of its servers
and the paths of its pid files. Each server has a link there to its own directory. What is left behind does no harm: it
only counts while one of these processes runs. Those that were started from another checkout are ignored.

A service has another user and no state directory. It is found where the files in ``deploy/`` put it.
``QUINTET_DIR`` names a directory instead, and then no other cluster on this machine counts.

``bin/fs`` uses this module at each start, so it imports little.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from fileserver.config import Address, ConfigError
from fileserver.host.state_format import CONTACT_NAME
from fileserver.local_cluster.local_server import LocalServer
from raftnode.network.tls.files import TlsFiles

USUAL_SERVERS: Final = tuple(Address("127.0.0.1", port) for port in range(8080, 8085))
"""The client ports of a cluster that was started without options."""
BACKUP_JOB_DIRECTORY: Final = "/var/lib/quintet-backup"
"""The nightly job's ``XDG_CONFIG_HOME``, which leads to its login."""
SERVICE_DIRECTORY: Final = Path("/var/lib/quintet")
SERVICE_CONFIG: Final = Path("/etc/quintet/cluster.json")
FIRST_PROCESS_COMMAND = Path("/proc/1/cmdline")
DIRECTORY_VARIABLE: Final = "QUINTET_DIR"
DEFAULT_DIRECTORY_VARIABLE: Final = "_QUINTET_DEFAULT_DIR"
"""Replaces the service's directory without naming a cluster, so that the tests never touch a real service."""


def remember(
    directory: Path, servers: Iterable[Address], pid_files: Iterable[Path], tls: TlsFiles | None = None
) -> None:
    """Let `default_servers` find the cluster in this directory, if the user's state directory is writable.

    ``tls`` are the files that clients need.
    """
    entry: dict[str, Any] = {"servers": [*map(str, servers)], "pid_files": [str(path.resolve()) for path in pid_files]}
    if tls is not None:
        entry["tls"] = [each and str(each.resolve()) for each in (tls.cert, tls.key, tls.ca)]
    with suppress(OSError, RuntimeError):
        folder = _tidied(_folder(), _servers_if_running)
        (folder / _hash(directory)).write_text(json.dumps(entry), encoding="ascii")


def remember_server(server: LocalServer) -> None:
    """Let clients on this machine find the server that this process runs, as far as the directories are writable."""
    with suppress(OSError, RuntimeError):
        server.write()
        folder = _tidied(_links_folder(), _is_linked_server_running)
        # With the process id in its name, a link is never mistaken for the stale one of an earlier start.
        (folder / f"{_hash(server.directory)}-{os.getpid()}").symlink_to(server.directory.resolve())


def default_servers() -> tuple[Address, ...]:
    """Return the servers of a cluster on this machine, or else `USUAL_SERVERS`; none if ``QUINTET_DIR`` has none."""
    if named_directory():
        return running_servers() or _servers_of_stopped_service()
    return running_servers() or _configured_servers() or _servers_of_stopped_service() or USUAL_SERVERS


def running_servers() -> tuple[Address, ...]:
    """Return the servers of a cluster that runs on this machine, at least in part; empty if no cluster does.

    ``bin/start_cluster`` comes first, then ``bin/fileserver`` and a service. Among several of one kind, the cluster
    with the usual addresses is preferred, and then the latest.
    """
    if named_directory():
        return next((server.cluster() for server in _services()), ())
    for clusters in (
        filter(None, map(_servers_if_running, _latest_first(_folder))),
        (server.cluster() for server in _linked_servers()),
        (server.cluster() for server in _services()),
    ):
        if found := sorted(clusters, key=lambda servers: USUAL_SERVERS[0] not in servers):
            return found[0]
    return ()


def named_directory() -> str:
    """Return the value of ``QUINTET_DIR``; empty if it isn't set."""
    return os.environ.get(DIRECTORY_VARIABLE, "")


def identify_named_cluster() -> tuple[tuple[Address, ...], str | None]:
    """Return the addresses that certainly belong to the servers in ``QUINTET_DIR``, and their cluster's id.

    Another cluster may have taken over the port of a server that has stopped or crashed.
    """
    started = [*_services()]
    cluster_ids = (server.cluster_id() for server in (*started, *_services(also_stopped=True)))
    cluster_id = next(filter(None, cluster_ids), None)
    # Before a cluster's first election, a pid file has to do, even if its process is hidden in a container.
    certain = [server for server in started if cluster_id is None or _is_running(server)]
    return tuple(server.address for server in certain), cluster_id


def _is_running(server: LocalServer) -> bool:
    with suppress(OSError):
        return _holder(server.directory / "pid") is not None
    return False


def unreadable_service() -> Path | None:
    """Return the directory of a service if this user may not read its files."""
    directory = _service_directory()
    paths = directory, directory / CONTACT_NAME
    return directory if any(os.path.exists(each) and not os.access(each, os.R_OK) for each in paths) else None


def is_awaited(directory: Path) -> bool:
    """Return whether this is a container whose first process runs a directory's server once that is prepared."""
    with suppress(OSError):
        return {b"--wait", bytes(directory.absolute())} <= {*FIRST_PROCESS_COMMAND.read_bytes().split(b"\0")}
    return False


def _service_directory() -> Path:
    return Path(named_directory() or os.environ.get(DEFAULT_DIRECTORY_VARIABLE) or SERVICE_DIRECTORY)


def login_path(directory: str = "") -> Path:
    """Return where ``bin/fs login`` stores its file, which takes precedence over the clusters on this machine."""
    directory = directory or os.environ.get("XDG_CONFIG_HOME", "")
    return Path(directory if os.path.isabs(directory) else os.path.expanduser("~/.config"), "quintet", "login.json")


def tls_of(servers: Iterable[Address]) -> TlsFiles | None:
    """Return the files that a client of these servers needs, if their cluster runs on this machine and uses TLS."""
    named = {*servers}
    with suppress(OSError, RuntimeError):
        for path in _folder().iterdir():
            if not named.isdisjoint(_servers_if_running(path)):
                with suppress(OSError, ValueError, KeyError, TypeError):
                    return TlsFiles(*json.loads(path.read_bytes())["tls"])
    for server in (*_linked_servers(), *_services(), *_services(also_stopped=True)):
        if server.tls is not None and (not named.isdisjoint(server.cluster()) or any(map(server.is_at, named))):
            return server.tls
    return None


def operator_token_of(address: Address) -> str | None:
    """Return the operator's token if the server runs on this machine, and the caller may read its files."""
    from fileserver.server.directory.operator_token import read_operator_token  # noqa: PLC0415 - it takes time

    server = local_server_at(address)
    return None if server is None else read_operator_token(server.directory)


def local_server_at(address: Address) -> LocalServer | None:
    """Return the server at an address, if it runs on this machine and the caller may read its files."""
    for server in (*_linked_servers(), *_services()):
        if server.is_at(address):
            return server
    return None


def _linked_servers() -> Iterator[LocalServer]:
    """Yield the running servers that this user has started, the latest first."""
    yield from filter(None, map(LocalServer.read, filter(_is_linked_server_running, _latest_first(_links_folder))))


def _services(*, also_stopped: bool = False) -> Iterator[LocalServer]:
    """Yield the servers in the directory of services, by default only those that have a pid file.

    Its content can't be checked, because the server may have another user or be in a container.
    """
    directory = _service_directory()
    with suppress(OSError):
        for place in (directory, *sorted(directory.glob("server-*"))):
            if (also_stopped or os.path.exists(place / "pid")) and (server := LocalServer.read(place)):
                yield server


def _servers_of_stopped_service() -> tuple[Address, ...]:
    """Return the cluster of a service that is down, which is when its operator most needs to ask the others."""
    return next((server.cluster() for server in _services(also_stopped=True)), ())


def _configured_servers() -> tuple[Address, ...]:
    """Return the servers in a service's configuration, for users who may not read its directory."""
    from fileserver.config import load_config  # noqa: PLC0415 - it takes time, and few need it

    if _service_directory() == SERVICE_DIRECTORY:
        with suppress(ConfigError):
            return tuple(server.client for server in load_config(SERVICE_CONFIG).servers)
    return ()


def _latest_first(folder: Callable[[], Path]) -> list[Path]:
    """Return the entries of a folder; none if it is missing."""
    times = {}
    with suppress(OSError, RuntimeError):
        for path in folder().iterdir():
            with suppress(FileNotFoundError):  # A server that starts removes stale entries.
                times[path] = path.lstat().st_mtime_ns
    return sorted(times, key=times.__getitem__, reverse=True)


def _is_linked_server_running(link: Path) -> bool:
    with suppress(OSError):
        return link.name.endswith(f"-{_holder(link / 'pid')}")
    return False


def _holder(pid_file: Path) -> int | None:
    if os.name == "nt":  # The directory belongs to a server in WSL or in a container.
        return None
    from fileserver.host.process import pid_holder  # noqa: PLC0415 - only machines that run servers can load it

    return pid_holder.holder(pid_file)


def _tidied(folder: Path, is_running: Callable[[Path], object]) -> Path:
    """Return the folder, after creating it or removing its stale entries."""
    from fileserver.host.durable_file import make_directories  # noqa: PLC0415 - clients only read

    make_directories(folder, is_personal=True)  # Under `sudo -E`, root writes to the user's home.
    for path in folder.iterdir():
        if not is_running(path):
            path.unlink(missing_ok=True)
    return folder


def _links_folder() -> Path:
    return _folder().with_suffix(".servers")


def _folder() -> Path:
    """Return the directory for clusters of this checkout. Raises RuntimeError if the user has no home directory."""
    state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    checkout = Path(__file__).parents[2]
    return Path(state) / "quintet" / _hash(checkout)


def _hash(path: Path) -> str:
    """Return a file name that stands for a path."""
    from hashlib import sha256  # noqa: PLC0415 - it takes time, and only local clusters need it

    return sha256(os.fsencode(path.resolve())).hexdigest()[:16]


def _servers_if_running(path: Path) -> tuple[Address, ...]:
    """Return the addresses from a cluster's file; none if the cluster doesn't run or the file is damaged."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        entry: dict[str, Any] = json.loads(path.read_bytes())
        if any(_holder(Path(each)) for each in entry["pid_files"]):
            return tuple(map(Address.parse, entry["servers"]))
    return ()
