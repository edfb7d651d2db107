"""Certificate files that are wrong, or that change while a server runs."""

from __future__ import annotations

import errno
import gc
import logging
import os
import shutil
import ssl
import subprocess
import time
import weakref
from pathlib import Path
from typing import Any

import attrs
import pytest

from fileserver.config import ClusterConfig, ConfigError, local_cluster
from fileserver.host.ports.tls import TlsContexts
from fileserver.local_cluster.certificates import LOCAL_TLS, make_certificates
from fileserver.model.health.problems import problems_of, with_problems
from fileserver.model.health.status import ServerStatus
from raftnode.network.tls.certificates import RenewedContext, ReplaceableContext, client_context, server_context
from raftnode.network.tls.files import TlsFiles

YEAR = 365 * 86400

NEEDS_MEMFD = pytest.mark.skipif(not hasattr(os, "memfd_create"), reason="this Python was built without memfd_create")


@pytest.fixture
def config(certificates: Path, tmp_path: Path) -> ClusterConfig:
    """The configuration of a cluster whose certificates are in ``tmp_path/certificates``."""
    shutil.copytree(certificates, tmp_path / "certificates")
    return attrs.evolve(local_cluster(nodes=3, host="127.0.0.1", port=8080), tls=LOCAL_TLS, directory=tmp_path)


def certificate_of(context: ssl.SSLContext, ca: Path) -> dict[str, Any]:
    """Return the certificate that a new client sees. Raises SSLError if it doesn't trust it."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context(TlsFiles(ca=ca)).wrap_bio(to_client, to_server, server_hostname="127.0.0.1")
    server = context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()
    return client.getpeercert() or {}


def renew(encryption: TlsContexts) -> None:
    """Look at the files twice, because a change counts when it is complete."""
    encryption.renew()
    encryption.renew()


def test_changed_certificates_are_used_for_new_connections(
    config: ClusterConfig, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    directory = config.directory / "certificates"
    encryption = TlsContexts(config, 1)
    client = encryption.ports["client"].context
    before = certificate_of(client, directory / "ca.pem")
    assert set(encryption.expires_at) == {"client", "http", "memcached", "peer"}
    assert encryption.expires_at["client"] > time.time() + YEAR
    encryption.renew()
    assert caplog.records == []

    make_certificates(directory, config, days=10)
    renew(encryption)
    assert certificate_of(client, directory / "ca.pem")["serialNumber"] != before["serialNumber"]
    assert encryption.expires_at["client"] < time.time() + YEAR
    assert {line.getMessage() for line in caplog.records} == {"using changed certificate files"}


def test_a_replaced_context_lives_as_long_as_the_connections_that_began_with_it(config: ClusterConfig) -> None:
    """OpenSSL calls the first context's SNI callback again for a second hello, even after a switch to another."""
    files = config.tls_files("http", 1)
    replaceable = ReplaceableContext(server_context(files))
    first = weakref.ref(replaceable.current)
    connection = replaceable.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)
    connection.context = server_context(files)
    replaceable.current = server_context(files)
    gc.collect()
    assert first() is not None
    del connection
    gc.collect()
    assert first() is None


def test_files_that_cannot_be_used_change_nothing(config: ClusterConfig, caplog: pytest.LogCaptureFixture) -> None:
    directory = config.directory / "certificates"
    encryption = TlsContexts(config, 1)
    client = encryption.ports["client"].context
    before = certificate_of(client, directory / "ca.pem")
    shutil.copy(directory / "server-2.key", directory / "server-1.key")
    renew(encryption)
    renew(encryption)
    assert certificate_of(client, directory / "ca.pem") == before
    why = f"{directory}/server-1.key isn't the key of the certificate in {directory}/server-1.pem"
    (line,) = caplog.records
    assert line.why.startswith(why)


@NEEDS_MEMFD
def test_new_files_wait_while_the_process_can_open_no_more(
    config: ClusterConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_name: str) -> int:
        raise OSError(errno.EMFILE, "Too many open files")

    encryption = TlsContexts(config, 1)
    before = encryption.in_use
    make_certificates(config.directory / "certificates", config, days=10)
    with monkeypatch.context() as patch:
        patch.setattr(os, "memfd_create", refuse)
        renew(encryption)
    assert encryption.in_use == before
    assert [each["refused"] for each in encryption.status()] == ["server-1.pem can't be tried: Too many open files"]
    encryption.renew()
    assert encryption.in_use != before


def test_the_status_has_a_refusal_until_the_files_are_right_again(config: ClusterConfig) -> None:
    key = config.directory / "certificates" / "server-1.key"
    encryption, right = TlsContexts(config, 1), key.read_bytes()

    def problems() -> list[str]:
        renew(encryption)
        status = with_problems(ServerStatus(id=1, leader=1, certificates=encryption.status()))
        return [*map(str, problems_of(status))]

    assert problems() == []
    shutil.copy(key.with_stem("server-2"), key)
    (problem,) = problems()
    assert ": server-1.key isn't the key of the certificate in server-1.pem" in problem
    key.write_bytes(right)
    assert problems() == []
    key.unlink()
    assert len(problems()) == 1
    make_certificates(key.parent, config, days=10)
    assert problems() == [], "a certificate that lives for ten days doesn't count as expiring on its first"


def test_an_authority_can_be_removed(config: ClusterConfig) -> None:
    directory = config.directory / "certificates"
    encryption = TlsContexts(attrs.evolve(config, tls={**LOCAL_TLS, "client_cert": "required", "peer": False}), 1)
    shutil.copy(directory / "other" / "ca.pem", directory / "ca.pem")
    renew(encryption)
    anna = TlsFiles(directory / "anna.pem", directory / "anna.key")
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    context = client_context(anna)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    client = context.wrap_bio(to_client, to_server)
    server = encryption.ports["client"].context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()
    with pytest.raises(ssl.SSLCertVerificationError):
        server.do_handshake()


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"cert": "missing.pem"}, "tls.cert: {}/missing.pem: No such file or directory"),
        ({"http": {"key": "missing.key"}}, "tls.http.key: {}/missing.key: No such file or directory"),
        ({"ca": "cluster.json"}, "tls.ca: {}/cluster.json has no certificates in PEM format"),
        ({"ca": "certificates/other/ca.pem"}, "tls.ca: {}/certificates/other/ca.pem has no authority that has signed"),
        ({"cert": "cluster.json"}, "tls.cert: {}/cluster.json has no certificate in PEM format"),
        ({"key": "cluster.json"}, "tls.key: {}/cluster.json has no private key in PEM format"),
        ({"cert": "certificates/anna.pem", "key": "certificates/anna.key"}, "tls.cert: {}/certificates/anna.pem isn't"),
    ],
)
def test_errors_name_the_key_and_the_file(config: ClusterConfig, changes: dict[str, Any], why: str) -> None:
    (config.directory / "cluster.json").write_text("{}")
    with pytest.raises(ConfigError) as caught:
        TlsContexts(attrs.evolve(config, tls={**LOCAL_TLS, **changes}), 1)
    assert str(caught.value).startswith(why.format(config.directory))


def test_an_encrypted_key_is_refused(config: ClusterConfig) -> None:
    """OpenSSL would ask for the passphrase at the terminal."""
    key = config.directory / "certificates" / "server-1.key"
    command = ["openssl", "pkey", "-in", key, "-aes256", "-passout", "pass:secret", "-out", key.with_name("new")]
    subprocess.run(command, check=True)
    key.with_name("new").replace(key)
    with pytest.raises(ConfigError, match=r"tls\.key: .*/server-1\.key has a passphrase, which nobody could enter"):
        TlsContexts(config, 1)


@pytest.mark.parametrize(("owner", "call"), [(Path, "read_bytes"), pytest.param(os, "memfd_create", marks=NEEDS_MEMFD)])
def test_a_client_reads_new_files_once_it_can_open_files_again(
    config: ClusterConfig, monkeypatch: pytest.MonkeyPatch, owner: object, call: str
) -> None:
    def refuse(_: object) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    ca = config.directory / "certificates" / "ca.pem"
    context = RenewedContext(TlsFiles(ca=ca), client_context)
    before = context.current
    ca.write_text(ca.read_text() + "\n")
    with monkeypatch.context() as patch:
        patch.setattr(owner, call, refuse)
        context.renew()
    assert context.current is before
    context.renew()
    assert context.current is not before
