"""The directory that ``init`` or ``join`` prepares: complete or not at all.

``cluster.json``
    Names this machine's server. The log has the other members, so they are only listed after a move.
``ca.pem``, ``ca.key``
    The cluster's authority.
``server.pem``
    The server's certificate and key (:mod:`fileserver.server.certificates.renewal`).
``server-N/``
    The server's data.
``unfinished``
    Only there while the others are written. No server starts beside it, so the next attempt can remove them.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import stat
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import attrs

from fileserver.config import ClusterConfig, ConfigError, ServerConfig, load_config
from fileserver.host.durable_file import write_durably
from fileserver.platforms import probes
from fileserver.server.directory import stop_reason
from fileserver.server.directory.stop_reason import StopReason
from raftnode.storage.filesystem import OsFileSystem

CONFIG_NAME: Final = "cluster.json"
AUTHORITY_NAME: Final = "ca.pem"
AUTHORITY_KEY_NAME: Final = "ca.key"
UNFINISHED_NAME: Final = "unfinished"
TLS: Final = {"cert": "server.pem", "ca": AUTHORITY_NAME}
_is_ours: Final = re.compile(r"(cluster|ca|server)\.(json|pem|key|tmp)(\.[0-9a-f]{8}\.part)?|server-[0-9]+").fullmatch
_is_harmless: Final = re.compile(r"lost\+found|\..*").fullmatch
"""What a new file system or a new home directory contains."""


class SetupError(Exception):
    """The machine can't be prepared. The text is one line, with the cause and the fix."""


def prepared(directory: Path) -> ClusterConfig | None:
    """Return the configuration of a prepared directory, with only its own server; None if nothing is worth keeping.

    Raises:
        SetupError: the directory is used for something else, or its server was removed.
        OSError: it can't be read.
    """
    if not probes.exists(directory):
        return None
    names = sorted(path.name for path in directory.iterdir() if not _is_harmless(path.name))
    if not names:
        return None
    if UNFINISHED_NAME in names:
        # The next attempt deletes keys and data, so a file of somebody else mustn't pass for the marker.
        marker = (directory / UNFINISHED_NAME).lstat()
        is_marker = stat.S_ISREG(marker.st_mode) and not marker.st_size
        for name in names:
            is_ours = is_marker if name == UNFINISHED_NAME else _is_ours(name)
            if not is_ours:
                raise _in_use(directory, name)
        return None
    try:
        config = load_config(directory / CONFIG_NAME) if CONFIG_NAME in names else None
    except ConfigError as error:
        raise SetupError(f"{error}; correct the file, or choose another --dir") from error
    server = own_server(config) if config else None
    if config is None or server is None or not config.authority_key:
        raise _in_use(directory, names[0])
    config = attrs.evolve(config, servers=(server,))
    if stop_reason.read(data_directory(config)) is StopReason.LEFT_CLUSTER:
        raise SetupError(f"the server in {directory} was removed from its cluster: move the directory away first")
    return config


def own_server(config: ClusterConfig) -> ServerConfig | None:
    """Return the server of a prepared directory: the only one that is listed, or the only one that has data there."""
    found = [*config.servers]
    if len(found) > 1 and config.authority_key:
        found = [each for each in found if probes.is_dir(config.directory / f"server-{each.server_id}")]
    return found[0] if len(found) == 1 else None


def _in_use(directory: Path, name: str) -> SetupError:
    return SetupError(f"{directory} is in use, since it has {name}: move it away, or choose another --dir")


def data_directory(config: ClusterConfig) -> Path:
    """Return where the server of a prepared directory keeps its data."""
    return config.directory / f"server-{config.servers[0].server_id}"


@contextmanager
def preparing(directory: Path) -> Iterator[None]:
    """Lock an unused directory and mark it as unfinished. After an error, leave it as it was.

    Raises:
        SetupError: the directory is in use, or being prepared.
        OSError: it can't be written.
    """
    filesystem = OsFileSystem()
    with ExitStack() as lock, ExitStack() as undo:
        for each in reversed([path for path in (directory, *directory.parents) if not probes.exists(path)]):
            each.mkdir(mode=0o700 if each == directory else 0o755, exist_ok=True)
            undo.callback(_remove_if_empty, each)
            filesystem.flush_directory(each.parent)
        descriptor = os.open(directory, os.O_RDONLY)
        lock.callback(os.close, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            undo.pop_all()
            raise SetupError(f"another init or join is preparing {directory}: wait for its end") from error
        if prepared(directory) is not None:
            raise SetupError(f"another init or join has just prepared {directory}: run this command again")
        marker = directory / UNFINISHED_NAME
        marker.touch()
        undo.callback(marker.unlink)
        undo.callback(_clear, directory)
        filesystem.flush_directory(directory)
        _clear(directory)
        yield
        _close_to_others(directory)
        filesystem.flush_directory(directory)
        marker.unlink()
        undo.pop_all()
        filesystem.flush_directory(directory)


def write_settings(config: ClusterConfig, authorities: str, authority_key: str) -> None:
    """Write all files but the server's data, and make its empty directory. Raises OSError, CertificateError."""
    from fileserver.server.certificates.renewal import renew_if_due  # noqa: PLC0415 - it takes time and memory

    write_durably(config.directory / AUTHORITY_NAME, authorities, mode=0o644)
    write_durably(config.directory / AUTHORITY_KEY_NAME, authority_key, mode=0o600)
    renew_if_due(config, config.servers[0].server_id, time.time())
    write_durably(config.directory / CONFIG_NAME, config.to_json(), mode=0o644)
    data_directory(config).mkdir(mode=0o700)


def _close_to_others(directory: Path) -> None:
    """Keep other users from replacing ``ca.pem``. With an authority of their own, they could pose as a server."""
    mode = stat.S_IMODE(directory.stat().st_mode)
    if mode & stat.S_IWOTH and not mode & stat.S_ISVTX:
        with suppress(PermissionError):  # A container's volume belongs to root, and has no other users.
            directory.chmod(mode & ~(stat.S_IWGRP | stat.S_IWOTH))


def _clear(directory: Path) -> None:
    for path in directory.iterdir():
        if _is_ours(path.name):
            if probes.is_dir(path):
                shutil.rmtree(path)
            else:
                path.unlink()


def _remove_if_empty(directory: Path) -> None:
    with suppress(OSError):
        directory.rmdir()
