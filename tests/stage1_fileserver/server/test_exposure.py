"""The warning that other machines can reach a server without users or encryption."""

from __future__ import annotations

import attrs
import pytest

from fileserver.config import Address, ClusterConfig, parse_config
from fileserver.server.exposure import why_exposed

USERS, TLS = "add users with quintet-fs users add", "encrypt connections with quintet-start-cluster --tls"


def config(host: str, **settings: object) -> ClusterConfig:
    return attrs.evolve(parse_config(f"1 {host} 8080\n"), **settings)


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.1.1", "localhost", "[::1]"])
def test_servers_that_only_their_own_machine_can_reach(host: str) -> None:
    assert why_exposed(config(host), has_users=False) is None


def test_the_s3_port_counts_as_well() -> None:
    servers = (attrs.evolve(config("localhost").servers[0], s3=Address("0.0.0.0", 8380)),)
    assert USERS in str(why_exposed(config("localhost", servers=servers), has_users=False))
    tls = {"client": {"cert": "c.pem"}}
    assert TLS in str(why_exposed(config("localhost", servers=servers, tls=tls), has_users=True))


@pytest.mark.parametrize("host", ["0.0.0.0", "10.0.0.1", "files.example.com", "[::]"])
def test_what_is_missing(host: str) -> None:
    nothing = why_exposed(config(host), has_users=False)
    assert nothing is not None
    assert USERS in nothing
    assert TLS in nothing
    only_users = why_exposed(config(host), has_users=True)
    assert only_users is not None
    assert USERS not in only_users
    assert TLS in only_users
    tls = {"cert": "c.pem", "key": "k.pem", "ca": "ca.pem"}
    only_tls = why_exposed(config(host, tls=tls), has_users=False)
    assert only_tls is not None
    assert TLS not in only_tls
    assert why_exposed(config(host, tls=tls), has_users=True) is None
