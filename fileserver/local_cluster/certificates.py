"""Make certificates for the servers and clients of a cluster, with an authority of their own, by ``openssl``."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from fileserver.config import ClusterConfig, ServerConfig
from fileserver.config.addresses import ip_of, is_loopback
from fileserver.model.names import is_forbidden
from fileserver.model.users import USER_BYTES_MAX
from raftnode.network.tls.files import TlsFiles
from raftnode.network.tls.names import certified_name

CA_DAYS: Final = 3650
DAYS: Final = 825
"""How long certificates are valid. Some clients refuse those of servers that are valid for longer."""
_REQUEST: Final = ("req", "-config", "config", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
_CONFIG: Final = """
[req]
distinguished_name = name
[name]
[authority]
basicConstraints = critical,CA:TRUE
keyUsage = critical,keyCertSign,cRLSign
subjectKeyIdentifier = hash
"""
"""For ``openssl req``, which otherwise depends on the system's configuration."""
_is_file_stem: Final = re.compile(r"(?!server-[0-9]+$|ca$|[.-])[^/]+").fullmatch


LOCAL_TLS: Final = {
    "cert": "certificates/server-{id}.pem",
    "key": "certificates/server-{id}.key",
    "ca": "certificates/ca.pem",
}
"""What the configuration of a cluster says whose certificates ``bin/start_cluster`` makes."""


class CertificatesError(Exception):
    """The certificates can't be made. The text is one line."""


def make_certificates(
    directory: Path, config: ClusterConfig | None, clients: Iterable[str] = (), days: int = DAYS
) -> list[Path]:
    """Make a certificate for each server and client, and return the files. Earlier ones are replaced.

    The authority is made only if the directory has none. Each certificate is in ``NAME.pem``, its key in ``NAME.key``.

    Raises:
        CertificatesError: a name is invalid, ``openssl`` is missing or fails, or the directory can't be written.
    """
    for name in clients:
        if any(map(is_forbidden, name)) or len(name.encode()) > USER_BYTES_MAX or not _is_file_stem(name):
            why = (
                f"use up to {USER_BYTES_MAX} bytes without white space or /, don't begin with . or -, "
                "and don't use the name of a server or the authority"
            )
            raise CertificatesError(f"{name!r} can't be the name of a client: {why}")
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory, prefix=".new-") as temporary:
            workshop = _Workshop(directory, Path(temporary), days)
            servers = () if config is None else config.servers
            made = [] if (directory / "ca.pem").exists() else [workshop.make_authority(config)]
            made += [workshop.make(f"server-{each.server_id}", _extensions(each, config)) for each in servers]
            return [*made, *(workshop.make(name, "extendedKeyUsage=clientAuth") for name in clients)]
    except OSError as error:
        raise CertificatesError(f"{error.filename or directory}: {error.strerror or error}") from error


def refresh_certificates(config: ClusterConfig, *, has_moved: bool) -> None:
    """Make the certificates of a cluster with `LOCAL_TLS` if they are missing, old, or for other hosts.

    Raises CertificatesError.
    """
    if config.tls == LOCAL_TLS:
        oldest = time.time() - DAYS * 86400 / 2
        files = [config.directory / "certificates" / f"server-{each.server_id}.pem" for each in config.servers]
        if has_moved or any(not file.exists() or file.stat().st_mtime < oldest for file in files):
            make_certificates(config.directory / "certificates", config)


def client_files(config: ClusterConfig, server_id: int | None = None) -> TlsFiles | None:
    """Return the files with which a client on a server's machine can connect; None if the servers don't use TLS."""
    tls, files = config.tls_of("client"), config.tls_files("client", server_id or config.servers[0].server_id)
    if tls is None or files is None:
        return None
    return files if tls.client_cert == "required" else TlsFiles(ca=files.ca)


def _extensions(server: ServerConfig, config: ClusterConfig | None) -> str:
    """Return what a server's certificate says: its hosts, and that it also connects to the others."""
    hosts = {address.host for address in server.addresses.values()}
    if all(is_loopback(host) for host in hosts):
        hosts |= {"localhost", "127.0.0.1", "::1"}
    hosts |= {*config.http_hosts} - {"*"} if config else set()
    names = ",".join(f"{'IP' if ip_of(host) else 'DNS'}:{host}" for host in sorted({*map(certified_name, hosts)}))
    return f"extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName={names}"


class _Workshop:
    """Makes files in a temporary directory, and moves them to their place when they are complete."""

    def __init__(self, directory: Path, temporary: Path, days: int) -> None:
        self._directory = directory
        self._days = days
        self._temporary = temporary
        (temporary / "config").write_text(_CONFIG, encoding="ascii")

    def make_authority(self, config: ClusterConfig | None) -> Path:
        """Make the authority that all certificates are signed with."""
        name = re.sub(r"[^\w .-]", "", f"{config.cluster if config else 'quintet'} CA", flags=re.ASCII)[:64]
        files = ("-keyout", "ca.key", "-out", "ca.pem")
        self._run(
            *(*_REQUEST, "-x509", "-extensions", "authority", "-days", str(CA_DAYS), "-sha256"),
            *("-subj", f"/CN={name}", *files),
        )
        return self._publish("ca")

    def make(self, name: str, extensions: str) -> Path:
        """Make a certificate."""
        subject = "/CN=" + re.sub(r"[\\+]", r"\\\g<0>", name)
        self._run(*_REQUEST, "-utf8", "-subj", subject, "-keyout", f"{name}.key", "-out", "request")
        usual = "basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature\nauthorityKeyIdentifier=keyid"
        (self._temporary / "extensions").write_text(f"{usual}\n{extensions}\n", encoding="ascii")
        authority = [f"{self._directory.absolute() / 'ca'}{suffix}" for suffix in (".pem", ".key")]
        serial = f"0x{os.urandom(16).hex()}"
        self._run(
            *("x509", "-req", "-in", "request", "-CA", authority[0], "-CAkey", authority[1], "-set_serial", serial),
            *("-days", str(self._days), "-sha256", "-extfile", "extensions", "-out", f"{name}.pem"),
        )
        return self._publish(name)

    def _run(self, *arguments: str) -> None:
        program = shutil.which("openssl")
        if program is None:
            raise CertificatesError("the program openssl is missing: install the package openssl")
        done = subprocess.run(
            [program, *arguments], cwd=self._temporary, capture_output=True, text=True, check=False, umask=0o077
        )
        if done.returncode:
            lines = done.stderr.strip().splitlines() or ["no reason given"]
            raise CertificatesError(f"openssl {arguments[0]} failed: {lines[-1]}")

    def _publish(self, name: str) -> Path:
        made = self._directory / f"{name}.pem"
        (self._temporary / made.name).chmod(0o644)
        (self._temporary / f"{name}.key").replace(made.with_suffix(".key"))
        (self._temporary / made.name).replace(made)
        return made
