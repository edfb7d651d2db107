"""Read the configuration of a cluster from ``cluster.json``, or from a plain-text list of servers.

Everything is checked here, so other modules can rely on a :class:`ClusterConfig`. An error in the file becomes a
:class:`ConfigError`, whose text is one line that names the key. Unknown keys are errors, since a misspelt setting would
otherwise be ignored without a word.

The first character that isn't part of a comment tells the two formats apart. One is JSON::

    {"cluster": "demo",
     "servers": [{"id": 1, "client": "127.0.0.1:8080", "http": "127.0.0.1:8180", "peer": "127.0.0.1:9080"}],
     "election_timeout_ms": [300, 600], "heartbeat_ms": 60, "max_file_bytes": 1073741824,
     "request_timeout": 15, "snapshot_log_bytes": 67108864, "forward": true}

The other has a line ``<id> <host> <client port>`` for each server. The HTTP port is then the client port + 100, and the
peer port is the client port + 1000. ``#`` begins a comment.

Times are milliseconds or seconds in the file, and microseconds in a :class:`ClusterConfig`.
"""

from typing import TYPE_CHECKING

from fileserver.config.addresses import LAST_PORT, PORTS, Address
from fileserver.config.checks import LARGEST_CONTENT_BYTES, ConfigError
from fileserver.lazy import lazy_names

if TYPE_CHECKING:
    from fileserver.config.cluster import DEFAULT_CLUSTER_NAME, ClusterConfig, local_cluster
    from fileserver.config.json_format import LONGEST_CLUSTER_NAME
    from fileserver.config.loading import load_config, parse_config
    from fileserver.config.servers import (
        HTTP_PORT_OFFSET,
        MEMCACHED_PORT_OFFSET,
        PEER_PORT_OFFSET,
        S3_PORT_OFFSET,
        ServerConfig,
        parse_servers,
        server_at,
        with_s3,
    )
    from fileserver.config.tls import TlsConfig
else:  # Clients need only addresses.
    __getattr__, __dir__ = lazy_names(__name__, "servers", "tls", "cluster", "json_format", "loading")

__all__ = [
    "DEFAULT_CLUSTER_NAME",
    "HTTP_PORT_OFFSET",
    "LARGEST_CONTENT_BYTES",
    "LAST_PORT",
    "LONGEST_CLUSTER_NAME",
    "MEMCACHED_PORT_OFFSET",
    "PEER_PORT_OFFSET",
    "PORTS",
    "S3_PORT_OFFSET",
    "Address",
    "ClusterConfig",
    "ConfigError",
    "ServerConfig",
    "TlsConfig",
    "load_config",
    "local_cluster",
    "parse_config",
    "parse_servers",
    "server_at",
    "with_s3",
]
