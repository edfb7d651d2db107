"""When a server replaces its certificate."""

import errno
import time

import attrs
import pytest

from fileserver.config import local_cluster
from fileserver.host.ports.tls import TlsContexts
from fileserver.server.certificates.authority import Authority
from fileserver.server.certificates.renewal import Renewal, renew_if_due
from raftnode.network.tls.certificate_check import Validity, try_certificate

pytestmark = pytest.mark.full

DAY = 86400
NOW = time.time()


def new_authority():
    return Authority.new("test", Validity(NOW - 1000 * DAY, NOW + 1000 * DAY)).pem


@pytest.fixture
def config(tmp_path):
    cert, key = new_authority()
    (tmp_path / "ca.pem").write_text(cert)
    (tmp_path / "ca.key").write_text(key)
    local = local_cluster(nodes=1, host="127.0.0.1", port=8080)
    return attrs.evolve(local, tls={"cert": "server.pem", "ca": "ca.pem"}, authority_key="ca.key", directory=tmp_path)


def failures(config, host="127.0.0.1"):
    return try_certificate(config.tls_files("peer", 1).read(), host).failures


@pytest.mark.parametrize(
    ("age_days", "is_due"), [(0, False), (59, False), (61, True), (500, True), (-8, False), (-10, True)]
)
def test_by_age(config, age_days, is_due):
    assert renew_if_due(config, 1, NOW - age_days * DAY)
    assert renew_if_due(config, 1, NOW) == is_due
    assert not failures(config)


def test_for_another_host_or_a_shorter_life(config):
    renew_if_due(config, 1, NOW)
    config = attrs.evolve(config, http_hosts=("Files.example.com", "bücher.example"))
    assert [renew_if_due(config, 1, NOW) for _ in range(2)] == [True, False]
    assert not failures(config, "files.example.com")
    assert renew_if_due(attrs.evolve(config, certificate_lifetime_seconds=DAY), 1, NOW)


def test_a_bucket_can_precede_an_alias(config):
    config = attrs.evolve(config, http_hosts=("files.example.com", "bücher.example", "quintet", "10.0.0.1", "*"))
    assert [renew_if_due(config, 1, NOW) for _ in range(2)] == [True, False]
    for host in ("shop.files.example.com", "shop.bücher.example", "quintet", "10.0.0.1"):
        assert not failures(config, host)
    assert failures(config, "shop.example.com")


@pytest.mark.parametrize(
    "damage", [b"", b"\xff" * 100, b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"]
)
def test_after_damage(config, damage):
    (config.directory / "server.pem").write_bytes(damage)
    assert renew_if_due(config, 1, NOW)
    assert not failures(config)


def test_after_the_key_was_cut_off(config):
    renew_if_due(config, 1, NOW)
    file = config.directory / "server.pem"
    file.write_text(file.read_text().partition("-----BEGIN PRIVATE")[0])
    assert renew_if_due(config, 1, NOW)


def test_the_authority_is_replaced_in_three_steps(config):
    renew_if_due(config, 1, NOW)
    encryption, (cert, key) = TlsContexts(config, 1), new_authority()
    ca = config.directory / "ca.pem"
    for file, text, is_due in (
        (ca, ca.read_text() + cert, False),
        (ca.with_suffix(".key"), key, True),
        (ca, cert, False),
    ):
        file.write_text(text)
        assert renew_if_due(config, 1, NOW) == is_due
        encryption.renew()
        encryption.renew()
        assert encryption.in_use["peer"] == ((config.directory / "server.pem").read_text(), "", ca.read_text())


@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_failure_keeps_the_certificate_and_is_logged_once(config, caplog, monkeypatch):
    renew_if_due(config, 1, NOW - 80 * DAY)

    def refuse(_descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    renewal = Renewal(config, 1)
    with monkeypatch.context() as full_disk:
        full_disk.setattr("os.fsync", refuse)
        renewal.check()
        renewal.check()
    assert [each.message for each in caplog.records] == ["the certificate can't be renewed"]
    assert not failures(config)
    renewal.check()
    assert not renew_if_due(config, 1, NOW + 50 * DAY)
