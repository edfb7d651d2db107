"""The members of the cluster, as the log has them, in terms of the configuration file.

``cluster.json`` only names the members with which a cluster begins. Later changes are in the log, with the addresses of
all servers (:mod:`statemachine.interface.configuration`). Clients ask for a change with the request ``members``, whose
content is a JSON object::

    {"voters": [{"id": 1, "client": "10.0.0.1:8080", "http": "10.0.0.1:8180", "peer": "10.0.0.1:9080"}], "learners": []}
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

import attrs

from fileserver.config import ClusterConfig, ConfigError, ServerConfig, parse_servers
from statemachine.interface.configuration import Configuration

_REPLACES: Final = "replaces"


def as_member(server: ServerConfig) -> ServerConfig:
    """Return a server as the other servers know it: without its S3 port, which the log doesn't record."""
    return attrs.evolve(server, s3=None)


def addresses_of(server: ServerConfig) -> str:
    """Return a server's addresses as the log and handshakes carry them."""
    return json.dumps({key: str(address) for key, address in as_member(server).addresses.items()})


def announcement_of(config: ClusterConfig, server_id: int) -> str:
    """Return what a server says about itself in handshakes: its addresses, and whether it wants a vote."""
    addresses = addresses_of(config.server(server_id))
    return json.dumps({**json.loads(addresses), _REPLACES: config.replaces}) if config.wants_vote else addresses


class Announcement(NamedTuple):
    """What a server says about itself."""

    addresses: str
    replaces: int | None
    """The server whose vote it wants; 0 for a new vote, and None if it wants none."""


@lru_cache(maxsize=100)
def parse_announcement(text: str) -> Announcement | None:
    """Read what `announcement_of` returns; None if it is something else, which must not get into the log."""
    try:
        fields = json.loads(text)
        replaces = int(fields.pop(_REPLACES)) if _REPLACES in fields else None
        addresses = json.dumps(fields)
        _server(1, addresses)  # Raises if they are invalid.
    except (ConfigError, ValueError, TypeError, AttributeError, OverflowError, RecursionError):
        return None
    return Announcement(addresses, replaces)


@lru_cache(maxsize=1000)
def _server(server_id: int, addresses: str) -> ServerConfig:
    return parse_servers("servers", [{"id": server_id, **json.loads(addresses)}])[0]


def members_of(configuration: Configuration) -> dict[int, ServerConfig]:
    """Return the members in the order of their ids."""
    return {member: _server(member, configuration.addresses[member]) for member in sorted(configuration.members)}


def configuration_of(voters: Iterable[ServerConfig], learners: Iterable[ServerConfig] = ()) -> Configuration:
    """Return the configuration that consists of these servers."""
    voters = list(voters)
    learners = list(learners)
    return Configuration(
        [server.server_id for server in voters],
        [server.server_id for server in learners],
        addresses={server.server_id: addresses_of(server) for server in [*voters, *learners]},
    )


def to_document(configuration: Configuration) -> dict[str, Any]:
    """Return the JSON object that :func:`parse_document` turns into an equal configuration."""
    servers = {server: {"id": server, **json.loads(text)} for server, text in configuration.addresses.items()}
    return {
        "voters": [servers[server] for server in sorted(configuration.voters)],
        "learners": [servers[server] for server in sorted(configuration.learners)],
    }


def parse_document(document: object, *, may_clash: bool = False) -> Configuration:
    """Parse the JSON object shown in the module's docstring. Addresses ``may_clash`` in the midst of a move.

    Raises:
        ConfigError: it is something else, or names an id or an address twice.
    """
    if not isinstance(document, Mapping) or set(document) != {"voters", "learners"}:
        raise ConfigError("", 'is not an object with "voters" and "learners"')
    learners = document["learners"]
    listed = [*_list("voters", document["voters"]), *_list("learners", learners)]
    servers = [parse_servers("servers", [it])[0] for it in listed] if may_clash else parse_servers("servers", listed)
    learning = {each["id"] for each in learners}
    return configuration_of(
        (server for server in servers if server.server_id not in learning),
        (server for server in servers if server.server_id in learning),
    )


def _list(key: str, value: object) -> list[object]:
    if not isinstance(value, list):
        raise ConfigError(key, "must be a list of servers")
    return value
