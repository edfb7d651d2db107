"""The directory of a local cluster: its configuration, and a directory for each server.

:func:`prepare` checks everything that can be checked before a server starts: the directory, the stored configuration,
that the cluster doesn't run already, and all ports.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

import attrs

from fileserver.config import ClusterConfig, load_config, with_s3
from fileserver.host.durable_file import make_server_directory, write_durably
from fileserver.host.logs.server_log import LOG_NAME
from fileserver.host.ports import binding
from fileserver.host.ports.tls import TlsContexts
from fileserver.local_cluster.certificates import LOCAL_TLS, CertificatesError, refresh_certificates
from fileserver.local_cluster.resizing import resized
from fileserver.platforms import probes
from fileserver.server.backend.members import as_member
from fileserver.server.directory import identity, members_file, pidfile
from fileserver.server.directory.members_file import first_members

CONFIG_NAME: Final = "cluster.json"
PID_NAME: Final = "pid"


class Unusable(Exception):
    """The cluster can't be started as requested. The text is one line."""


@attrs.frozen(slots=True)
class RequestedCluster:
    """What the command line asks for. None means the stored value, or the default for a new cluster."""

    nodes: int | None = None
    host: str | None = None
    port: int | None = None
    tls: bool = False
    """Whether to encrypt all connections from now on."""
    s3: bool = False
    """Whether to give every server an S3 port."""


def prepare(
    directory: Path, request: RequestedCluster, new_config: Callable[[RequestedCluster], ClusterConfig]
) -> ClusterConfig:
    """Return the configuration of the cluster in a directory, after checking that the cluster can be started.

    Args:
        directory: created if it doesn't exist.
        request: another host or port than the stored one moves the cluster there.
        new_config: makes the configuration if the directory has none.

    Raises:
        Unusable: the directory or an address can't be used, or the cluster is running.
        ConfigError: the configuration is invalid, or the servers' data belongs to a cluster of other servers.
    """
    path = directory / CONFIG_NAME
    try:
        make_server_directory(directory)
        is_stored = probes.exists(path)
    except FileExistsError:
        raise Unusable(f"{directory}: is not a directory") from None
    except OSError as error:
        raise Unusable(f"{directory}: {error.strerror or error}") from error
    if not os.access(directory, os.W_OK | os.X_OK):
        raise Unusable(f"{directory}: is not writable")
    stored = load_config(path) if is_stored else None
    with _as_unusable(directory):
        present = with_members(directory, stored or new_config(request))
        config = new_config(request) if stored is None else _moved(present, request, new_config)
        _check_not_running(directory, config)
        _check_same_cluster(directory, config)
        if request.s3:
            config = attrs.evolve(config, servers=tuple(map(with_s3, config.servers)))
        if request.tls and not config.tls:
            config = attrs.evolve(config, tls=LOCAL_TLS)
        config = attrs.evolve(config, directory=directory)
        binding.check_free(pair for server in config.servers for pair in binding.addresses_of(server))
        has_moved = stored is not None and [*map(as_member, stored.servers)] != [*map(as_member, config.servers)]
        refresh_certificates(config, has_moved=has_moved)
        for server in config.servers:
            TlsContexts(config, server.server_id)
        places = [server_directory(directory, server.server_id) for server in config.servers]
        is_new = not is_stored and not any(probes.exists(place) for place in places)
        if config != stored:
            write_durably(path, config.to_json())
        for place in places:
            make_server_directory(place)
            if is_new:
                identity.mark_founder(place)
            open_log(place).close()
    return config


@contextmanager
def _as_unusable(directory: Path) -> Iterator[None]:
    """Turn errors of files, ports and certificates into Unusable."""
    try:
        yield
    except OSError as error:
        raise Unusable(f"{error.filename or directory}: {error.strerror or error}") from error
    except (binding.AddressUnusable, CertificatesError) as error:
        raise Unusable(str(error)) from error


def with_members(directory: Path, config: ClusterConfig) -> ClusterConfig:
    """Return the configuration with the servers that were members last, as far as the servers' directories tell.

    Raises:
        ConfigError: a record of the members dates from an early version, and has others.
        OSError: a record can't be read.
    """
    found = [members_file.read(path.parent, config) for path in directory.glob(f"server-*/{members_file.MEMBERS_NAME}")]
    latest = max(filter(None, found), key=lambda members: members.index, default=None)
    return attrs.evolve(config, servers=tuple(map(config.completed, first_members(latest, config).servers.values())))


def _moved(
    stored: ClusterConfig, request: RequestedCluster, new_config: Callable[[RequestedCluster], ClusterConfig]
) -> ClusterConfig:
    """Return the stored configuration, with new addresses if the first server's host or port is to change."""
    nodes = len(stored.servers)
    first = stored.servers[0].client
    host = first.host if request.host is None else request.host
    port = first.port if request.port is None else request.port
    if (host, port) == (first.host, first.port):
        return stored
    moved = new_config(RequestedCluster(nodes, host, port)).servers
    servers = (
        attrs.evolve(new, server_id=old.server_id, memcached=old.memcached and new.memcached)
        for new, old in zip(moved, stored.servers, strict=True)
    )
    return attrs.evolve(stored, servers=tuple(servers))


def _check_not_running(directory: Path, config: ClusterConfig) -> None:
    """Raise Unusable, with the command that stops them, if the cluster or some of its servers are running."""
    if supervisor := pidfile.held_by(directory / PID_NAME):
        raise already_running(supervisor)
    pid_files = {each.server_id: server_directory(directory, each.server_id) / PID_NAME for each in config.servers}
    running = {server_id: held for server_id, path in pid_files.items() if (held := pidfile.held_by(path))}
    if running:
        ids = ", ".join(map(str, running))
        processes = " ".join(str(error.holder) for error in running.values() if error.holder is not None)
        how = f"to stop them: kill {processes}" if processes else str(next(iter(running.values())))
        starter = "quintet-start-cluster"
        raise Unusable(f"servers of this cluster are running already, without a {starter}: {ids}; {how}")


def _check_same_cluster(directory: Path, config: ClusterConfig) -> None:
    """Raise Unusable if servers have the data of different clusters. They would refuse each other for ever."""
    places = [server_directory(directory, server.server_id) for server in config.servers]
    ids = identity.cluster_ids_among(places)
    first = next(iter(ids), directory)
    others = [str(place) for place in ids if ids[place] != ids[first]]
    if others:
        why = f"data of another cluster than in {first}; move away the directories that you don't need"
        raise Unusable(f"{', '.join(others)}: {why}")


def already_running(error: pidfile.AlreadyRunning) -> Unusable:
    """Return the error for a cluster that another process supervises."""
    return Unusable(f"this cluster is running already; to stop it: kill {error.holder}" if error.holder else str(error))


def server_directory(directory: Path, server_id: int) -> Path:
    """Return where a server of the cluster keeps its files."""
    return directory / f"server-{server_id}"


def open_log(place: Path) -> BinaryIO:
    """Open the log in a server's directory for appending. Only its owner can read it."""
    return open(place / LOG_NAME, "ab", opener=partial(os.open, mode=0o600))


def prepare_resizing(directory: Path, config: ClusterConfig, nodes: int) -> ClusterConfig:
    """Return the configuration with another number of servers, after checking that the new ones can be started.

    Raises:
        Unusable, ConfigError: see `prepare`.
    """
    wanted = resized(config, nodes)
    _check_same_cluster(directory, wanted)
    added = [server for server in wanted.servers if server not in config.servers]
    with _as_unusable(directory):
        binding.check_free(pair for server in added for pair in binding.addresses_of(server))
        refresh_certificates(wanted, has_moved=False)
    return wanted


def last_line(log_file: Path) -> str:
    """Return the last line of a log that says something, or why the log can't be written to.

    The latter reveals a disk that has become read-only: the server ends, and can't log why.
    """
    try:
        os.close(os.open(log_file, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC))
        with log_file.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - 4096))
            lines = file.read().decode("utf-8", "replace").splitlines()
    except OSError as error:
        return f"{log_file}: {error.strerror or error}"
    if not lines:
        return "its log is empty"
    return _error_in_group(lines) or lines[-1]


def _error_in_group(lines: list[str]) -> str | None:
    """Return the last error of the exception group with which a log ends, if it does. Its last line is only a frame."""
    if not re.fullmatch(r" +\+-+", lines[-1]):
        return None
    error = None
    for line in reversed(lines):
        text = line.partition("| ")[2]
        is_frame = line.lstrip().startswith("+")
        if error is not None and (is_frame or text.startswith('  File "')):
            break
        # A message may span lines, of which the first names the type. "and 3 more exceptions" names none.
        if re.match(r"[\w.<>]+(: |$)", text):
            error = text
    return error
