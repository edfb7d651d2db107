"""Keep a server's certificate valid.

The server signs its own certificate with the authority's key, so renewing needs neither a network nor a majority. The
certificate, the authority's certificate and the private key share one file, which one rename replaces.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import Final

from fileserver.config import ClusterConfig
from fileserver.host.durable_file import write_durably
from fileserver.server.certificates.authority import Authority, hosts_of, own_files
from raftnode.eventloop.threads import run_in_thread
from raftnode.eventloop.ticks import sleep_roughly
from raftnode.network.tls.certificate_check import Validity
from raftnode.network.tls.files import CertificateError, TlsFiles

RENEWAL_SHARE: Final = 1 / 3
"""A certificate is renewed when this share of its lifetime is left."""
BACKDATED_SHARE: Final = 1 / 10
"""A certificate begins this share of its lifetime in the past, for machines whose clocks are behind."""
_CHECKS_PER_LIFETIME: Final = 30
_CHECK_SECONDS_MAX: Final = 10.0

_log: Final = logging.getLogger(__name__)


def renew_if_due(config: ClusterConfig, server_id: int, now: float) -> bool:
    """Replace the certificate if it is old, missing, from the future, or for other hosts; return whether it was.

    Raises:
        CertificateError: the authority's files can't be used, or the certificate can't be written.
    """
    files = own_files(config, server_id)
    authority = Authority.of(config, server_id)
    hosts = hosts_of(config.server(server_id), config)
    lifetime = config.certificate_lifetime_seconds
    with suppress(CertificateError):
        validity = authority.validity_of(TlsFiles(files.cert).read().cert, hosts)
        # The upper limit applies after the lifetime was shortened, or a clock that was ahead was corrected.
        if validity and RENEWAL_SHARE * lifetime < validity.expires_at - now < (1 + BACKDATED_SHARE) * lifetime:
            return False
    issued = authority.issue(f"server-{server_id}", hosts, Validity(now - BACKDATED_SHARE * lifetime, now + lifetime))
    try:
        write_durably(files.cert, issued.cert + authority.pem.cert + issued.key, mode=0o600)
    except OSError as error:
        raise CertificateError("cert", f"{files.cert} can't be written: {error.strerror or error}") from error
    return True


class Renewal:
    """Renews the certificate of a running server, which follows the file by itself (``host.ports.tls``)."""

    def __init__(self, config: ClusterConfig, server_id: int) -> None:
        self._config: Final = config
        self._server_id: Final = server_id
        self._failure = ""

    def check(self) -> None:
        """Renew the certificate if that is due. A failure is only logged, since the old one may be valid for weeks."""
        try:
            if renew_if_due(self._config, self._server_id, time.time()):
                _log.info("certificate renewed")
            self._failure = ""
        except CertificateError as error:
            if error.why != self._failure:
                _log.error("the certificate can't be renewed", extra={"why": error.why})
            self._failure = error.why

    async def run(self) -> None:
        """Check regularly, until cancelled."""
        while True:
            await sleep_roughly(
                min(self._config.certificate_lifetime_seconds / _CHECKS_PER_LIFETIME, _CHECK_SECONDS_MAX)
            )
            await run_in_thread(self.check)
