"""The TLS settings of a server's ports, which follow their certificate files.

Files are only used after a check (:mod:`raftnode.network.tls.certificate_check`). What they must pass depends on the
ports:

- The peer port needs every check. Only wrong dates don't keep a server from starting, since it can wait for new files.
- Clients may know a server by another name, or trust another authority than ``ca``. So on their ports, new files must
  pass the checks that the files in use have passed.

Ports with the same files switch to new ones together, or not at all.

The HTTP and S3 ports also present the certificates of the cluster's domains, to clients that ask for one by name (SNI).
"""

from __future__ import annotations

import logging
import re
import ssl
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache, partial
from pathlib import Path
from typing import Final, TypeAlias

from fileserver.config import ClusterConfig, ConfigError
from fileserver.config.addresses import ALL_INTERFACES
from fileserver.host.ports.tls_acceptor import TlsPort
from fileserver.model.access.domain import DOMAINS_MAX, Domain, domain_for
from fileserver.model.health.problems import seconds_until_expiring
from raftnode.eventloop.threads import run_in_thread
from raftnode.eventloop.ticks import sleep_roughly
from raftnode.network.sockets.tls_network import PeerTls
from raftnode.network.tls.certificate_check import CertificateCheck, Check, Validity, try_certificate
from raftnode.network.tls.certificates import AlertingObject, ReplaceableContext, client_context, server_context
from raftnode.network.tls.files import CertificateError, TlsContents, TlsFiles

CHECK_SECONDS: Final = 2.0
"""How often to look whether certificate files have changed."""
InUse: TypeAlias = Mapping[str, tuple[str, str, str]]
"""The text of ``cert``, ``key`` and ``ca`` for each port."""
_WEB_PORTS: Final = ("http", "s3")
_VERIFY_MODES: Final = {"none": ssl.CERT_NONE, "optional": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}

_log: Final = logging.getLogger(__name__)


class TlsContexts:
    """The TLS contexts of all ports of a server."""

    def __init__(self, config: ClusterConfig, server_id: int, in_use: InUse | None = None) -> None:
        """Read and try the certificates of all ports that have TLS. Raises ConfigError.

        The gateway begins with those that the server has `in_use`, since the files may have become unusable. It
        makes the same decisions from then on, and leaves logging them to the server.
        """
        self._config: Final = config
        self._is_gateway: Final = in_use is not None
        self._domains: Sequence[Domain] = ()
        self._domain_refusal: str | None = None
        addresses = config.server(server_id).addresses
        hosts: dict[TlsFiles, dict[str, str]] = {}
        for port in sorted(addresses, key=lambda port: port != "peer"):
            if files := config.tls_files(port, server_id):
                hosts.setdefault(files, {})[port] = addresses[port].host
        self._all: Final = [self._load(files, ports, in_use) for files, ports in hosts.items()]
        self._of_port: Final = {port: each for each in self._all for port in each.hosts}
        self.ports: Final = {port: self._client_port(port) for port in self._of_port if port != "peer"}
        """The ports for clients, by their keys in the configuration."""
        self.peers: Final = self._peers()
        """How servers talk to each other; None without TLS."""

    @property
    def in_use(self) -> InUse:
        """The certificates and keys that new connections use."""
        contents = {port: each.checked.contents for port, each in self._of_port.items()}
        return {port: (each.cert, each.key, each.ca) for port, each in contents.items()}

    @property
    def expires_at(self) -> dict[str, float]:
        """When each port's certificate or an authority that the port depends on expires, in seconds since 1970."""
        return {port: min(each.expires_at for each in self._validities(port)) for port in self._of_port}

    def status(self) -> list[dict[str, object]]:
        """Describe each set of files for the server's status, by the certificate that needs replacing first."""
        now = int(time.time())
        described: list[dict[str, object]] = []
        for each in self._all:
            lives = [(end - now, end - begin) for port in each.hosts for begin, end in self._validities(port)]
            left, lifetime = min(lives, key=lambda life: seconds_until_expiring(*life))
            refusal = each.refusal or (self._domain_refusal if "http" in each.hosts else None)
            described.append(
                {"ports": [*each.hosts], "seconds_left": left, "lifetime_seconds": lifetime, "refused": refusal}
            )
        return described

    def _validities(self, port: str) -> list[Validity]:
        """Return the dates of all certificates that a port depends on."""
        checked = self._of_port[port].checked
        # Clients can come from any authority. Other servers report their own.
        verifies_clients = port != "peer" and self._verify_mode(port) != ssl.CERT_NONE
        return checked.chain + checked.authorities if verifies_clients else checked.chain

    def dialling(self, port: str) -> ssl.SSLContext | None:
        """Make a context for connecting to this port of other servers; None if it has no TLS."""
        return self._of_port[port].context(client_context) if port in self._of_port else None

    def set_domains(self, domains: Sequence[Domain]) -> None:
        """Use these certificates for new connections. A name keeps its previous one if the new one can't be loaded."""
        previous = self._domains
        self._domain_refusal = None
        ports = [port for port in _WEB_PORTS if port in self._of_port]
        usable = []
        for domain in domains:
            try:
                for port in ports:
                    own = self._of_port[port].checked.contents
                    _public_context(domain, own.files.ca, own.ca, self._verify_mode(port))
            except (CertificateError, OSError) as error:
                self._refuse_domain(f"{domain.name}: {error}")
                usable += [each for each in previous if each.name == domain.name]
            else:
                usable.append(domain)
        if usable == [*previous]:
            return
        self._domains = usable
        try:
            for each in {self._of_port[port] for port in ports}:
                each.rebuild_contexts()
        except (CertificateError, OSError) as error:
            self._domains = previous
            self._refuse_domain(str(error))

    def _refuse_domain(self, why: str) -> None:
        self._domain_refusal = why
        _log.error("the domain's certificate can't be used: keeping the old one", extra={"why": why})

    async def follow_files(self) -> None:
        """Use certificates that have changed for new connections, until cancelled."""
        while self._all:
            await sleep_roughly(CHECK_SECONDS)
            await run_in_thread(self.renew)

    def renew(self) -> None:
        """Use certificates that have changed, if they pass their checks."""
        for each in self._all:
            ports = ",".join(each.hosts)
            try:
                if each.renew() and not self._is_gateway:
                    _log.info("using changed certificate files", extra={"port": ports})
            except CertificateError as error:
                if not self._is_gateway:
                    details = {"port": ports, "why": error.why}
                    _log.error("changed certificate files can't be used: keeping the old ones", extra=details)

    def _load(self, files: TlsFiles, hosts: dict[str, str], in_use: InUse | None) -> _Certificates:
        port = next(iter(hosts))
        try:
            contents = files.read() if in_use is None else TlsContents(files, *in_use[port])
            loaded = _Certificates(contents, hosts)
        except CertificateError as error:
            raise ConfigError(self._config.tls_key(port, error.key), error.why) from error
        failure = loaded.checked.failures.get(Check.DATES)
        if failure and not self._is_gateway:
            details = {"port": ",".join(hosts), "why": failure.why}
            _log.warning("the certificate has expired, or isn't valid yet", extra=details)
        return loaded

    def _verify_mode(self, port: str) -> ssl.VerifyMode:
        tls = self._config.tls_of(port)
        return _VERIFY_MODES[tls.client_cert if tls else "none"]

    def _client_port(self, port: str) -> TlsPort:
        def make(contents: TlsContents) -> ssl.SSLContext:
            context = server_context(contents, self._verify_mode(port))
            if port in _WEB_PORTS:
                if not self._is_gateway:  # The gateway sends alerts itself. The server's fallback uses Trio's TLS.
                    context.sslobject_class = AlertingObject
                if domains := self._domains:
                    _offer_domains(context, contents, domains)
            return context

        tls = self._config.tls_of(port)
        assert tls is not None, "the port has files"
        return TlsPort(self._of_port[port].context(make), tls.allow_plain)

    def _peers(self) -> PeerTls | None:
        tls = self._config.tls_of("peer")
        if tls is None:
            return None
        certificates = self._of_port["peer"]
        return PeerTls(
            accepting=certificates.context(partial(server_context, client_cert=ssl.CERT_REQUIRED)),
            dialling=certificates.context(client_context),
            hosts=lambda: {server.peer.host for server in self._config.servers},
            allow_plain=tls.allow_plain,
        )


def _offer_domains(context: ssl.SSLContext, own: TlsContents, domains: Sequence[Domain]) -> None:
    """Make a context switch certificates for the names that the domains cover. Client certificates work as before."""
    public = {each.name: _public_context(each, own.files.ca, own.ca, context.verify_mode) for each in domains}

    def choose(connection: ssl.SSLSocket | ssl.SSLObject, host: str | None, _context: object) -> None:
        if host is not None and (domain := domain_for(host, domains, time.time_ns() // 1000)):
            connection.context = public[domain.name]

    context.sni_callback = choose


@lru_cache(maxsize=len(_WEB_PORTS) * DOMAINS_MAX)
def _public_context(domain: Domain, ca_file: Path | None, ca: str, verify_mode: ssl.VerifyMode) -> ssl.SSLContext:
    """Load a domain's certificate. That blocks the event loop, so one renewal must not reload all the others."""
    labels = TlsFiles(Path("the domain's chain"), Path("the domain's key"), ca_file)
    return server_context(TlsContents(labels, domain.chain, domain.key, ca), verify_mode)


class _Certificates:
    """One set of files, and the contexts of all ports that use it."""

    def __init__(self, contents: TlsContents, hosts: dict[str, str]) -> None:
        """Try the files for some ports, given with their hosts. Raises CertificateError."""
        self.hosts: Final = hosts
        self._checks = self._try(contents)
        self._contexts: Final[list[tuple[ReplaceableContext, Callable[[TlsContents], ssl.SSLContext]]]] = []
        self._switching: Final = threading.Lock()  # A thread renews the files, and the loop changes the domain.
        self._stamp: tuple[object, ...] = ()
        self._reported: tuple[object, ...] = ()
        self.refusal: str | None = None
        """Why the files on disk aren't in use. Everybody can read the status, so this names no directories."""
        if "peer" in hosts:
            for check, failure in self._checks[hosts["peer"]].failures.items():
                if check is not Check.DATES:
                    raise failure

    @property
    def checked(self) -> CertificateCheck:
        """The check of the files in use."""
        return next(iter(self._checks.values()))

    def context(self, make: Callable[[TlsContents], ssl.SSLContext]) -> ssl.SSLContext:
        """Make a context that follows the files."""
        context = ReplaceableContext(make(self.checked.contents))
        self._contexts.append((context, make))
        return context

    def renew(self) -> bool:
        """Switch to the files if they have changed, and return whether they have.

        Rejected files are tried again by each call, since they may only be early, or unreadable for the moment.

        Raises:
            CertificateError: the files can't be used; once for each change and reason.
        """
        files = self.checked.contents.files
        before = self._stamp
        self._stamp = files.stamp()
        if self._stamp != before:  # A certificate and its key can't be replaced at the same instant.
            return False
        try:
            contents = files.read()
            has_changed = contents != self.checked.contents
            if has_changed:
                try:
                    self._switch_to(contents)
                except OSError as error:  # OpenSSL reads from files, and the process may have too many open.
                    raise CertificateError("cert", f"{files.cert} can't be tried: {error.strerror or error}") from error
        except CertificateError as error:
            self.refusal = re.sub(r"\S*/", "", error.why)
            reported = self._reported
            self._reported = (self._stamp, error.why)
            if reported != self._reported:
                raise
            return False
        self.refusal = None
        return has_changed

    def _switch_to(self, contents: TlsContents) -> None:
        checks = self._try(contents)
        for host, checked in checks.items():
            tolerated = {*self._checks[host].failures}
            if "peer" not in self.hosts and contents.cert == self.checked.contents.cert:
                tolerated.add(Check.AUTHORITY)  # It must be possible to withdraw the authority of clients.
            for check, failure in checked.failures.items():
                if check not in tolerated:
                    raise failure
        with self._switching:
            self._build_contexts(contents)
            self._checks = checks

    def rebuild_contexts(self) -> None:
        """Replace the contexts, although the files are the same. Raises CertificateError and OSError."""
        with self._switching:
            self._build_contexts(self.checked.contents)

    def _build_contexts(self, contents: TlsContents) -> None:
        made = [make(contents) for _, make in self._contexts]
        for (context, _), new in zip(self._contexts, made, strict=True):
            context.current = new

    def _try(self, contents: TlsContents) -> dict[str, CertificateCheck]:
        """Try the files for each of the hosts."""
        hosts = dict.fromkeys(self.hosts.values())
        return {host: try_certificate(contents, None if host in ALL_INTERFACES else host) for host in hosts}
