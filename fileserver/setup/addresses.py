"""Choose and check the addresses of a new server."""

from __future__ import annotations

import re
from ipaddress import ip_address
from typing import Final

import ifaddr

from fileserver.config import Address, ConfigError, ServerConfig, server_at
from fileserver.config.addresses import ALL_INTERFACES, LAST_PORT, is_host, is_loopback, resolve
from fileserver.config.servers import PEER_PORT_OFFSET, with_s3
from fileserver.host.ports import binding
from fileserver.setup.directory import SetupError

_is_for_guests: Final = re.compile(r"docker|br-|virbr|lxcbr|lxdbr|incusbr|podman|cni|flannel|vboxnet|vmnet").match
"""Bridges for this machine's containers and virtual machines have the same address on every machine."""


def likely_hosts() -> list[str]:
    """Return the addresses by which other machines may reach this one: those of IPv4, or else those of IPv6."""
    adapters = [adapter for adapter in ifaddr.get_adapters() if not _is_for_guests(adapter.nice_name)]
    found = [ip_address(each.ip if isinstance(each.ip, str) else each.ip[0]) for it in adapters for each in it.ips]
    usable = [each for each in found if not (each.is_loopback or each.is_link_local)]
    return [str(each) for each in dict.fromkeys([each for each in usable if each.version == 4] or usable)]


def new_server(host: str | None, port: int, listen: str | None) -> tuple[ServerConfig, ServerConfig]:
    """Return a server with all ports as others reach it, and as it listens. Raises SetupError."""
    if host is None:
        hosts = likely_hosts()
        if len(hosts) != 1:
            choice = f"the addresses {', '.join(hosts)}" if hosts else "no address in a network"
            raise SetupError(f"this machine has {choice}: name the one that other machines can reach with --host")
        (host,) = hosts
    if not is_host(host) or host in {*ALL_INTERFACES, "*"}:
        raise SetupError(f"--host: {host!r} isn't a name or address that other machines can use; --port has the port")
    if listen is None and not is_loopback(host):
        found = resolve(host)
        if found and all(map(is_loopback, found)):
            why = f"{host} is {found[0]} on this machine, where others can't reach it"
            raise SetupError(f"--host: {why}; pass its address, correct /etc/hosts, or add --listen '*'")
    try:
        server = with_s3(server_at(1, Address(host, port), has_memcached=True))
    except ConfigError as error:
        raise SetupError(
            f"--port: choose one up to {LAST_PORT - PEER_PORT_OFFSET}, to leave room for the others"
        ) from error
    listening = server if listen is None else binding.with_host(server, listen)
    try:
        binding.check_free(binding.addresses_of(listening, with_id=False))
    except binding.AddressUnusable as error:
        raise SetupError(f"{error}; choose another --port or --host, or add --listen '*' behind a NAT") from error
    return server, listening
