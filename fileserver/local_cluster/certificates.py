"""Make certificates for the servers and clients of a cluster, as files in one directory."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from fileserver.config import ClusterConfig
from fileserver.host.durable_file import make_server_directory, write_durably
from fileserver.model.access.users import USER_BYTES_MAX
from fileserver.model.names import is_forbidden
from fileserver.platforms import probes
from raftnode.network.tls.files import CertificateError, TlsFiles

CA_DAYS: Final = 3650
DAYS: Final = 825
"""How long certificates are valid. Some clients refuse those of servers that are valid for longer."""
_DAYS_MAX: Final = 1_000_000
"""Dates end with the year 9999."""
_DAY_SECONDS: Final = 86400
_BACKDATED_SECONDS: Final = 3600
"""For machines whose clocks are behind."""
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
    directory: Path,
    config: ClusterConfig | None,
    clients: Iterable[str] = (),
    days: int = DAYS,
    *,
    is_lasting: bool = False,
) -> list[Path]:
    """Make a certificate for each server and client, and return the files. Earlier ones are replaced.

    The authority is made only if the directory has none; one that ``is_lasting`` never expires. Each certificate is in
    ``NAME.pem``, its key in ``NAME.key``.

    Raises:
        CertificatesError: a name is invalid, the authority can't be used, or the directory can't be written.
    """
    for name in clients:
        if any(map(is_forbidden, name)) or len(name.encode()) > USER_BYTES_MAX or not _is_file_stem(name):
            why = (
                f"use up to {USER_BYTES_MAX} bytes without white space or /, don't begin with . or -, "
                "and don't use the name of a server or the authority"
            )
            raise CertificatesError(f"{name!r} can't be the name of a client: {why}")
    from fileserver.server.certificates.authority import LASTING, Authority, hosts_of  # noqa: PLC0415
    from raftnode.network.tls.certificate_check import Validity  # noqa: PLC0415

    def from_now(valid_days: int) -> Validity:
        now = time.time()
        end = now + min(valid_days, _DAYS_MAX) * _DAY_SECONDS
        return Validity(min(now, end) - _BACKDATED_SECONDS, end)

    hosts = {f"server-{each.server_id}": hosts_of(each, config) for each in config.servers} if config else {}
    hosts |= {name: set() for name in clients}
    try:
        make_server_directory(directory)
        made = []
        ca = directory / "ca.pem"
        if not probes.exists(ca):
            validity = LASTING if is_lasting else from_now(CA_DAYS)
            made.append(_save(ca, *Authority.new(config.cluster if config else "quintet", validity).pem))
        authority = Authority.read(ca, ca.with_suffix(".key"))
        issued = {name: authority.issue(name, hosts[name], from_now(days)) for name in hosts}
        return [*made, *(_save(directory / f"{name}.pem", *files) for name, files in issued.items())]
    except CertificateError as error:
        raise CertificatesError(error.why) from error
    except OSError as error:
        raise CertificatesError(f"{error.filename or directory}: {error.strerror or error}") from error


def refresh_certificates(config: ClusterConfig, *, has_moved: bool) -> None:
    """Make the certificates of a cluster with `LOCAL_TLS` if they are missing, old, or for other hosts.

    Raises CertificatesError.
    """
    if config.tls == LOCAL_TLS:
        oldest = time.time() - DAYS * _DAY_SECONDS / 2
        files = [config.directory / "certificates" / f"server-{each.server_id}.pem" for each in config.servers]
        if has_moved or any(not probes.exists(file) or file.stat().st_mtime < oldest for file in files):
            make_certificates(config.directory / "certificates", config)


def client_files(config: ClusterConfig, server_id: int | None = None) -> TlsFiles | None:
    """Return the files with which a client on a server's machine can connect; None if the servers don't use TLS."""
    tls = config.tls_of("client")
    files = config.tls_files("client", server_id or config.servers[0].server_id)
    if tls is None or files is None:
        return None
    return files if tls.client_cert == "required" else TlsFiles(ca=files.ca)


def _save(path: Path, cert: str, key: str) -> Path:
    """Write a certificate and its key. Every user may read a new certificate, whatever the umask."""
    write_durably(path.with_suffix(".key"), key, mode=0o600)
    is_new = not probes.exists(path)
    write_durably(path, cert)
    if is_new:
        path.chmod(0o644)
    return path
