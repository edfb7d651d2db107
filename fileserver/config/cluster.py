"""The configuration of a cluster as the rest of the program uses it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import attrs

from fileserver.config.addresses import LAST_PORT, Address, is_host
from fileserver.config.checks import ConfigError
from fileserver.config.servers import PEER_PORT_OFFSET, S3_PORT_OFFSET, ServerConfig, check_servers, server_at, with_s3
from fileserver.config.tls import TlsConfig, key_of, tls_of
from raftnode.network.tls.files import TlsFiles

DEFAULT_CLUSTER_NAME = "quintet"
STANDALONE_CLUSTER_NAME = "quintet-standalone"
"""Marks the data that the command ``standalone`` has created."""
SLOW_REQUEST_US = 1_000_000
LOG_FILE_BYTES = 16 << 20
CERTIFICATE_LIFETIME_SECONDS = 90 * 86400
CERTIFICATE_LIFETIME_SECONDS_MIN = 20
"""A server needs a few seconds to notice its new certificate, before the old one expires."""
CERTIFICATE_LIFETIME_SECONDS_MAX = 730 * 86400
"""Some clients refuse certificates that are valid for much longer."""
BACKUP_AGE_MAX_SECONDS = 26 * 3600
"""A day, and time for the next backup to end."""


@attrs.frozen(slots=True, kw_only=True)
class ClusterConfig:
    """The servers of a cluster, and the settings that they share."""

    cluster: str
    """The cluster's name. Servers talk only to servers with the same one."""
    servers: tuple[ServerConfig, ...]
    """In the order of their ids."""
    election_timeout_min_us: int = 300_000
    election_timeout_max_us: int = 600_000
    heartbeat_us: int = 60_000
    max_file_bytes: int = 1 << 30
    content_memory_bytes: int | None = None
    """How much memory content may take before large files are read from disk; None for half of the server's."""
    request_timeout_us: int = 15_000_000
    """A request without an outcome after this time is answered with an error."""
    snapshot_log_bytes: int = 64 * 1024 * 1024
    """Take a snapshot when the log has grown by this much, or by up to six times as much if the last one was large."""
    history_bytes: int = 64 * 1024 * 1024
    """How much content of earlier changes to keep in memory; 0 keeps no history."""
    forward: bool = True
    """Whether followers forward requests to the leader, instead of redirecting the client."""
    new_cluster: bool = True
    """Whether servers with empty directories may start a new cluster. Otherwise they only join an existing one."""
    allow_stop: bool = False
    """Whether clients can stop the servers."""
    allow_flush: bool = False
    """Whether memcached's clients may delete all files at once."""
    audit_log: bool = False
    """Whether the servers record sign-ins, refused requests and changes to users."""
    backup_age_max_seconds: int = BACKUP_AGE_MAX_SECONDS
    """An older last backup is reported as a problem; 0 means never."""
    metric_names: bool = False
    """Whether the metrics, which everybody can read, name users and the prefixes of quotas and rules."""
    access_log: bool = attrs.field(default=False, kw_only=True)
    """Whether the servers record every request."""
    slow_request_us: int = attrs.field(default=SLOW_REQUEST_US, kw_only=True)
    """Record requests that wait at least this long; 0 means never."""
    log_file_bytes: int = attrs.field(default=LOG_FILE_BYTES, kw_only=True)
    """The size at which a server's logs of events and requests rotate; 0 means never."""
    connections_per_address: int = 0
    """How many client connections each server accepts from one other machine; 0 for any number."""
    http_hosts: tuple[str, ...] = ()
    """Further names by which browsers may address the HTTP ports; ``*`` allows every name."""
    idle_timeout_us: int = 0
    """Close a connection after this time without a request; 0 means never."""
    request_progress_timeout_us: int = 60_000_000
    """Close a connection if a request or reply makes no progress for this long."""
    tls: Mapping[str, Any] = attrs.field(factory=dict, hash=False)
    """The object in the file; see :meth:`tls_of`."""
    encrypted_disks: bool = False
    """The operator's statement that this server's disk is encrypted. Nothing verifies it."""
    authority_key: str = ""
    """The file with the key of the authority in ``tls``. With it, a server renews its certificate and admits others."""
    certificate_lifetime_seconds: int = CERTIFICATE_LIFETIME_SECONDS
    """How long the certificates are valid that a server makes for itself."""
    wants_vote: bool = False
    """Whether a server that has no vote asks the leader for one."""
    replaces: int = 0
    """The server that leaves the cluster when this one gets its vote; 0 for none."""
    directory: Path = attrs.field(default=Path(), eq=False)
    """The directory of the file."""

    def tls_of(self, port: str) -> TlsConfig | None:
        """Return how connections to a port are encrypted, given its key in `ServerConfig.addresses`; None if not."""
        return tls_of(self.tls, port)

    def tls_files(self, port: str, server_id: int) -> TlsFiles | None:
        """Return the certificate files of a server's port; None if it has no TLS."""
        tls = self.tls_of(port)
        if tls is None:
            return None
        return TlsFiles(
            *(path and self.directory / path.replace("{id}", str(server_id)) for path in (tls.cert, tls.key, tls.ca))
        )

    def tls_key(self, port: str, name: str) -> str:
        """Return which key of the file has a setting of `tls_of`."""
        return key_of(self.tls, port, name)

    def server(self, server_id: int) -> ServerConfig:
        """Return the server with this id.

        Raises:
            ConfigError: there is no such server.
        """
        for server in self.servers:
            if server.server_id == server_id:
                return server
        known = ", ".join(str(server.server_id) for server in self.servers)
        raise ConfigError("servers", f"there is no server with id {server_id} (there are {known})")

    def completed(self, member: ServerConfig) -> ServerConfig:
        """Return a member of the cluster with its S3 port, which the log doesn't carry.

        One that isn't named here has the usual port if any other server has one. That port follows a server's moves.
        """
        for server in self.servers:
            is_usual = server.s3 == Address(server.client.host, server.client.port + S3_PORT_OFFSET)
            if server.server_id == member.server_id and not is_usual:
                return attrs.evolve(member, s3=server.s3)
        with suppress(ConfigError):
            if any(server.s3 for server in self.servers):
                return with_s3(member)
        return member

    def to_json(self) -> str:
        """Return the text of a ``cluster.json`` that :func:`parse_config` turns into an equal value."""
        document: dict[str, Any] = {
            "cluster": self.cluster,
            "servers": [each.to_document() for each in self.servers],
            "election_timeout_ms": [self.election_timeout_min_us / 1000, self.election_timeout_max_us / 1000],
            "heartbeat_ms": self.heartbeat_us / 1000,
            "max_file_bytes": self.max_file_bytes,
            "request_timeout": self.request_timeout_us / 1_000_000,
            "snapshot_log_bytes": self.snapshot_log_bytes,
            "history_bytes": self.history_bytes,
            "forward": self.forward,
            "allow_stop": self.allow_stop,
            "allow_flush": self.allow_flush,
            "audit_log": self.audit_log,
            "connections_per_address": self.connections_per_address,
            "http_hosts": list(self.http_hosts),
            "idle_timeout": self.idle_timeout_us / 1_000_000,
            "request_progress_timeout": self.request_progress_timeout_us / 1_000_000,
        }
        # Earlier releases refuse keys that they don't know, so the newer keys are written only if they are set.
        if not self.new_cluster:
            document["new_cluster"] = False
        if self.content_memory_bytes is not None:
            document["content_memory_bytes"] = self.content_memory_bytes
        if self.backup_age_max_seconds != BACKUP_AGE_MAX_SECONDS:
            document["backup_age_max"] = self.backup_age_max_seconds
        if self.metric_names:
            document["metric_names"] = True
        if self.access_log:
            document["access_log"] = True
        if self.slow_request_us != SLOW_REQUEST_US:
            document["slow_request"] = self.slow_request_us / 1_000_000
        if self.log_file_bytes != LOG_FILE_BYTES:
            document["log_file_bytes"] = self.log_file_bytes
        if self.tls:
            document["tls"] = self.tls
        if self.encrypted_disks:
            document["encrypted_disks"] = True
        if self.wants_vote:
            document["wants_vote"] = True
        if self.replaces:
            document["replaces"] = self.replaces
        if self.authority_key:
            document |= {"authority_key": self.authority_key, "certificate_lifetime": self.certificate_lifetime_seconds}
        return json.dumps({key: _without_fraction(value) for key, value in document.items()}, indent=1) + "\n"


def local_cluster(*, nodes: int, host: str, port: int, name: str = DEFAULT_CLUSTER_NAME) -> ClusterConfig:
    """Return the configuration of a new cluster on one machine, which clients can stop.

    Server i, from 1, has the client port ``port + i - 1``.

    Raises:
        ConfigError: the host or a port is invalid, or two servers would have the same address.
    """
    if not is_host(host):
        raise ConfigError("host", f"{host!r} is not a valid host name or address")
    greatest = LAST_PORT - PEER_PORT_OFFSET - (nodes - 1)
    if port > greatest:
        why = f"{port} is more than {greatest}: the last of {nodes} peer ports is {port + LAST_PORT - greatest}"
        raise ConfigError("port", why)
    servers = tuple(server_at(i + 1, Address(host, port + i), has_memcached=True) for i in range(nodes))
    check_servers(servers)
    return ClusterConfig(cluster=name, servers=servers, allow_stop=True)


def _without_fraction(value: Any) -> Any:
    """Write 60 rather than 60.0, also within lists, because people read the file."""
    if isinstance(value, list):
        return [_without_fraction(each) for each in value]
    return int(value) if isinstance(value, float) and value.is_integer() else value
