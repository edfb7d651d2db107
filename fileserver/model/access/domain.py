"""The cluster's public name and its certificate, which the HTTP and S3 ports of all servers present."""

from __future__ import annotations

import re
from typing import Annotated, Final

import attrs

from fileserver.model.commands import DOMAIN_BYTES_MAX
from fileserver.model.schema import Since, from_json
from fileserver.model.values import frozen
from fileserver.model.versions import DOMAINS_SINCE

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
