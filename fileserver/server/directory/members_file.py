"""The members of the cluster as a server last knew them: ``members.json`` among its files.

``cluster.json`` names the servers with which a cluster begins. From then on the log says who its members are. This file
is for everything that has to know them before the log is read: the server itself, and ``bin/start_cluster``. It also
keeps the first members if ``cluster.json`` changes later. Versions before 0.2.0 wrote only a list of ids.

The log doesn't name the first members. Without this file, a server would believe an edited ``cluster.json``, and could
take itself for a majority. So the file has a copy.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import attrs

from fileserver.config import ClusterConfig, ConfigError, ServerConfig
from fileserver.model.health.status import ServerStatus
from fileserver.server.backend.members import configuration_of, members_of, parse_document, to_document
from fileserver.server.directory import state_files
from raftnode.storage.errors import FULL_ERRORS, TEMPORARY_ERRORS, DiskFailed
from statemachine.interface.configuration import Configuration

MEMBERS_NAME: Final = "members.json"
COPY_NAME: Final = "members.copy"
NAMES: Final = (MEMBERS_NAME, COPY_NAME)
_ADDRESSES: Final = ("client", "http", "peer", "memcached")


@attrs.frozen(slots=True)
class Members:
    """The members, and the log index of the change that led to them; 0 for the first ones."""

    configuration: Configuration
    index: int = 0

    @property
    def servers(self) -> dict[int, ServerConfig]:
        """The members' addresses, by id."""
        return members_of(self.configuration)


def read(directory: Path, config: ClusterConfig | None) -> Members | None:
    """Return the members as the server last knew them; None if it has never run, or both files are damaged.

    ``config`` is only needed for files of early versions.

    Raises:
        ConfigError: the file was written by an early version for other servers than ``config`` has.
        OSError: the file can't be read.
    """
    return _read_file(directory / MEMBERS_NAME, config) or _read_file(directory / COPY_NAME, config)


def _read_file(path: Path, config: ClusterConfig | None) -> Members | None:
    try:
        document = parse(state_files.read(path) or b"")
    except ValueError:
        return None
    if isinstance(document, Members):
        return document
    if config is None:
        raise ConfigError(
            "servers", f"{path} was written by an early version, without addresses: add --config cluster.json"
        )
    return _of_early_version(path.parent, document, config)


def parse(content: bytes) -> Members | list[int]:
    """Return the members in the file, or only their ids if an early version wrote it. Raises ValueError."""
    try:
        document = json.loads(content)
        if isinstance(document, list):
            return document
        index = document.pop("index")
        return Members(parse_document(document, may_clash=True), int(index))
    except (ConfigError, ValueError, TypeError, LookupError, AttributeError, RecursionError) as error:
        raise ValueError("it isn't a list of members") from error


def _of_early_version(directory: Path, ids: list[int], config: ClusterConfig) -> Members:
    configured = [server.server_id for server in config.servers]
    if configured != ids:
        why = (
            f"the configuration names {_join(configured)}, but the data in {directory} belongs to a cluster of "
            f"{_join(ids)}: name exactly these (addresses may change), or use another directory"
        )
        raise ConfigError("servers", why)
    return Members(configuration_of(config.servers))


def _join(ids: list[int]) -> str:
    return ", ".join(map(str, ids))


def write(directory: Path, members: Members) -> None:
    """Record the members. If the disk is full, the file stays as it is.

    Raises:
        OSError: the process lacks resources. Try again later.
        DiskFailed: the file can't be written.
    """
    for name in NAMES:
        _write_file(directory / name, members)


def write_missing(directory: Path, config: ClusterConfig) -> None:
    """Restore either file from the other, or record the configured members. Raises what `read` and `write` do."""
    members = read(directory, config) or first_members(None, config)
    for name in NAMES:
        if _read_file(directory / name, config) is None:
            _write_file(directory / name, members)


def _write_file(path: Path, members: Members) -> None:
    document = {"index": members.index, **to_document(members.configuration)}
    try:
        state_files.write(path, json.dumps(document, indent=1) + "\n")
    except OSError as error:
        if error.errno in TEMPORARY_ERRORS:
            raise
        # A server whose disk is full can still answer reads. The next start tries again.
        if error.errno not in FULL_ERRORS:
            raise DiskFailed(f"writing {path}: {error.strerror or error}") from error


def first_members(members: Members | None, config: ClusterConfig) -> Members:
    """Return what a server assumes until its log or a snapshot has other members.

    Where the configuration names a member, its addresses count: they may have been changed since.
    """
    if members is None:
        return Members(configuration_of(config.servers))
    configured = {server.server_id: server for server in config.servers}
    servers = members.servers | {each: configured[each] for each in members.servers.keys() & configured.keys()}
    present = members.configuration
    voters, learners = (
        [servers[each] for each in sorted(group)] for group in (present.electors, present.learners - present.electors)
    )
    assumed = configuration_of(voters, learners)
    if not members.index and assumed != present:
        # The other servers may have older lists. A leader logs all addresses that aren't spelled as they are announced.
        assumed = attrs.evolve(assumed, addresses={each: f"{text} " for each, text in assumed.addresses.items()})
    return Members(assumed, members.index)


def members_of_status(status: ServerStatus) -> Members:
    """Return the members that a server's status names. Raises ConfigError."""
    document: dict[str, list[dict[str, Any]]] = {"voters": [], "learners": []}
    for server in status.servers:
        addresses = {key: address for key in _ADDRESSES if (address := server.json.get(key))}
        group = "voters" if server.voter else "learners"
        document[group].append({"id": server.id, **addresses})
    return Members(parse_document(document), status.members_index)
