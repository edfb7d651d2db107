"""``bin/fileserver --check-config``: find what would keep a server from starting, while the old process still runs."""

from __future__ import annotations

from pathlib import Path

import attrs

from fileserver.cli.common import explain, fail, warn
from fileserver.config import ClusterConfig, ConfigError, load_config
from fileserver.config.addresses import ALL_INTERFACES, resolve
from fileserver.host.ports.tls import TlsContexts
from raftnode.network.tls.files import CertificateError


def check_configuration(config_file: Path, server_id: int | None, directory: Path | None, listen: str | None) -> None:
    """End the program if the file is wrong, or if the given server couldn't start with it. Nothing is written."""
    try:
        config = load_config(config_file)
    except ConfigError as error:
        fail(str(error))
    if server_id is not None and all(server.server_id != server_id for server in config.servers):
        warn(f"{config_file} doesn't name server {server_id}, so its certificates weren't tried")
    elif server_id is not None and directory is not None:
        from fileserver.systemd.preflight import why_start_would_fail  # noqa: PLC0415 - servers don't need it

        try:
            _try_certificates(config, server_id)
            if why := why_start_would_fail(config, config_file, server_id, directory, listen):
                fail(why)
        except OSError as error:
            fail(explain(error))
        except ConfigError as error:
            fail(str(ConfigError(error.key, error.why, source=str(config_file))))
    hosts = {address.host for server in config.servers for address in server.addresses.values()}
    for host in sorted(hosts - ALL_INTERFACES):
        if not resolve(host):
            warn(f"the host {host} isn't known on this machine")
    print(f"{config_file} is valid")


def why_unusable(config_file: Path, server_id: int) -> str | None:
    """Return why a server can't start with a configuration file, or with the CA that init or join has saved."""
    try:
        config = load_config(config_file)
        if config.authority_key and any(server.server_id == server_id for server in config.servers):
            _try_certificates(config, server_id)
    except ConfigError as error:
        return str(ConfigError(error.key, error.why, source=str(config_file)))
    return None


def _try_certificates(config: ClusterConfig, server_id: int) -> None:
    """Raises ConfigError."""
    if config.authority_key:
        from fileserver.server.certificates.authority import Authority  # noqa: PLC0415 - it takes time and memory

        try:
            Authority.of(config, server_id)
        except CertificateError as error:
            raise ConfigError("authority_key", error.why) from error
        # The server makes its own certificate when it starts, for the hosts that it has then.
        own = config.tls_files("peer", server_id)
        ports = config.server(server_id).addresses
        others = {port: False for port in ports if config.tls_files(port, server_id) == own}
        config = attrs.evolve(config, tls={**config.tls, **others})
    TlsContexts(config, server_id)
