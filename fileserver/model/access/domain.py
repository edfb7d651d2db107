"""The cluster's public names and their certificates, which the HTTP and S3 ports of all servers present.

Sequences of domains are in the order in which the names were added. Share links use the last one.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Annotated, Final

import attrs

from fileserver.model.commands import DOMAIN_BYTES_MAX
from fileserver.model.schema import Since, from_json, to_json
from fileserver.model.values import frozen
from fileserver.model.versions import DOMAINS_SINCE

DOMAINS_MAX: Final = 16
_NAME_CHARACTERS_MAX: Final = 253
_YEAR_10000_US: Final = 253_402_300_800 * 10**6
_match_name: Final = re.compile(r"([a-z0-9_-]{1,63}\.)*[a-z][a-z0-9_-]{0,62}").fullmatch


def is_domain_name(name: str) -> bool:
    """Return whether a text is a DNS name in lower-case ASCII. Clients don't send IP addresses in a TLS handshake."""
    return len(name) <= _NAME_CHARACTERS_MAX and _match_name(name) is not None


@frozen
class Domain:
    """A name and its certificate. A backup without keys has only the name, which records that the rest is missing.

    The client extracts the certificate's details. The store never parses it, because TLS libraries can disagree.
    """

    name: Annotated[str, Since(DOMAINS_SINCE)]
    hosts: Annotated[tuple[str, ...], Since(DOMAINS_SINCE)] = ()
    """The DNS names in the certificate, in lower case. They can begin with a wildcard."""
    expires_us: Annotated[int, Since(DOMAINS_SINCE)] = 0
    fingerprint: Annotated[str, Since(DOMAINS_SINCE)] = ""
    chain: Annotated[str, Since(DOMAINS_SINCE)] = attrs.field(default="", repr=False)
    key: Annotated[str, Since(DOMAINS_SINCE)] = attrs.field(default="", repr=False)
    """Both are in PEM format."""

    @classmethod
    def parse(cls, encoded: bytes) -> Domain:
        """Read the record's JSON. Raises ValueError."""
        domain = from_json(cls, encoded)
        if not domain.is_valid:
            raise ValueError("the domain isn't valid")
        return domain

    @property
    def is_valid(self) -> bool:
        """Whether servers can safely describe the record, and pass it to their TLS library."""
        text = "".join((*self.hosts, self.fingerprint, self.chain, self.key))
        is_in_range = len(text) <= DOMAIN_BYTES_MAX and self.expires_us < _YEAR_10000_US
        return is_domain_name(self.name) and text.isascii() and is_in_range

    def covers(self, host: str) -> bool:
        """Return whether the certificate is valid for a host. A wildcard stands for exactly one label."""
        host = host.lower().removesuffix(".")
        parent = host.partition(".")[2]
        return host in self.hosts or f"*.{parent}" in self.hosts

    def for_backup(self, *, with_keys: bool) -> Domain:
        """Return what a backup may contain."""
        return self if with_keys else Domain(self.name)


def with_domain(domains: Sequence[Domain], new: Domain) -> tuple[Domain, ...]:
    """Return the domains after setting one. A renewed name keeps its position."""
    by_name = {each.name: each for each in (*domains, new)}
    return tuple(by_name.values())


def after_restore(served: Sequence[Domain], saved: Sequence[Domain]) -> tuple[Domain, ...]:
    """Merge a backup's domains with those that a cluster already serves, whose certificates are more recent."""
    own = {each.name: each for each in served}
    missing = [each.name for each in saved if each.name not in own]
    excess = max(len(own) + len(missing) - DOMAINS_MAX, 0)
    dropped = missing[:excess]
    by_name = {each.name: each for each in saved if each.name not in dropped} | own
    return tuple(by_name.values())


def domain_for(host: str, domains: Sequence[Domain], now_us: int) -> Domain | None:
    """Return the domain whose certificate suits a host best; None if none covers it.

    Certificates can overlap. An expired one is the last resort, and otherwise the most specific one wins.
    """
    host = host.lower().removesuffix(".")

    def rank(domain: Domain) -> tuple[bool, bool, bool, int]:
        return domain.expires_us > now_us, domain.name == host, host in domain.hosts, domain.expires_us

    return max((each for each in domains if each.covers(host)), key=rank, default=None)


def encode_domains(domains: Sequence[Domain]) -> bytes:
    """Return the records as one line. JSON escapes tabs, so those can separate them."""
    return b"\t".join(map(to_json, domains))


def parse_domains(line: bytes) -> tuple[Domain, ...]:
    """Decode the output of `encode_domains`. Raises ValueError."""
    return tuple(Domain.parse(each) for each in line.split(b"\t") if each)
