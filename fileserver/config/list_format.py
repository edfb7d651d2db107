"""The plain-text format of the configuration: a line ``<id> <host> <client port>`` for each server."""

from __future__ import annotations

import re

from fileserver.config.checks import ConfigError
from fileserver.config.cluster import DEFAULT_CLUSTER_NAME, ClusterConfig
from fileserver.config.servers import ServerConfig, check_servers, parse_server_id, server_with_ports

_YAML_LINE = re.compile(r"---|- |[\w.-]+:(\s|$)")


def parse_list(text: str) -> ClusterConfig:
    """Parse the format with a line ``<id> <host> <port>`` for each server."""
    servers: list[ServerConfig] = []
    for number, line in enumerate(text.splitlines(), start=1):
        fields = line.partition("#")[0].split()
        if not fields:
            continue
        where = f"line {number}"
        if not servers and not fields[0][0].isdigit():
            what = "YAML" if _YAML_LINE.match(line) else f"neither JSON nor a list ({where} is {line.strip()[:60]!r})"
            raise ConfigError("", f"is {what}: write JSON, or a line <id> <host> <client port> for each server")
        if len(fields) != 3:
            raise ConfigError(where, "is not <id> <host> <port>")
        server_id = _digits(f"{where}, id", fields[0])
        port = _digits(f"{where}, port", fields[2])
        servers.append(server_with_ports(parse_server_id(f"{where}, id", server_id), fields[1], port, f"{where}, port"))
    if not servers:
        raise ConfigError("servers", "no servers found: the file has neither JSON nor lines <id> <host> <port>")
    check_servers(tuple(servers))
    return ClusterConfig(cluster=DEFAULT_CLUSTER_NAME, servers=tuple(sorted(servers, key=lambda each: each.server_id)))


def _digits(key: str, text: str) -> int:
    """Parse a number in ASCII digits. ``int`` would also accept signs, underscores and other scripts."""
    if not (text.isascii() and text.isdigit() and len(text) <= 9):
        raise ConfigError(key, f"{text!r} is not a number")
    return int(text)
