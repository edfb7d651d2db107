"""What servers declare about their disks and ports."""

import attrs
import pytest

from fileserver.config import local_cluster
from fileserver.config.servers import with_s3
from fileserver.model.health.protection import DeclaredProtection, all_disks_encrypted, why_not_tls_only
from fileserver.model.health.status import MemberStatus

TLS = {"cert": "server.pem", "ca": "ca.pem"}


@pytest.mark.parametrize(
    ("tls", "plain_ports"),
    [
        ({}, ("client", "http", "memcached", "s3")),
        (TLS, ()),
        (TLS | {"peer": False}, ()),
        (TLS | {"memcached": False}, ("memcached",)),
        (TLS | {"http": {"allow_plain": True}}, ("http", "s3")),
    ],
)
def test_plain_ports(tls, plain_ports):
    config = local_cluster(nodes=1, host="127.0.0.1", port=8080)
    config = attrs.evolve(config, servers=(with_s3(config.server(1)),), tls=tls)
    protection = DeclaredProtection.of(config, 1)
    assert protection == DeclaredProtection(encrypted_disks=False, plain_ports=plain_ports)
    assert protection.promises_anything == (not plain_ports)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        (
            {"encrypted_disks": True, "plain_ports": [], "later": 1},
            DeclaredProtection(encrypted_disks=True, plain_ports=()),
        ),
        ({"encrypted_disks": True, "plain_ports": None}, DeclaredProtection(encrypted_disks=True)),
        ({"encrypted_disks": "false"}, DeclaredProtection()),
        ([], DeclaredProtection()),
    ],
)
def test_only_valid_declarations_count(fields, expected):
    assert DeclaredProtection.parse(fields) == expected


def test_a_promise_needs_every_member():
    strict = MemberStatus(id=1, encrypted_disks=True, plain_ports=[])
    silent = MemberStatus(id=2)
    lax = MemberStatus(id=3, encrypted_disks=False, plain_ports=["http", "s3"], http="c:8180")
    assert all_disks_encrypted([strict])
    assert not all_disks_encrypted([strict, silent])
    assert not all_disks_encrypted([strict, lax])
    assert why_not_tls_only([strict]) is None
    assert "server 2 hasn't reported" in why_not_tls_only([strict, silent])
    assert why_not_tls_only([silent, lax]) == "server 3 accepts connections without TLS on the ports http (c:8180), s3"
