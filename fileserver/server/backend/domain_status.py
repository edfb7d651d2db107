"""Describes the cluster's public names, with the details that any TLS client can see."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from fileserver.model.access.domain import DOMAINS_MAX, Domain
from fileserver.model.health.status import DomainStatus
from fileserver.protocol.details import format_date


class _ChainDates(NamedTuple):
    """The dates that are in a domain's chain but not in its record. Unknown ones are 0."""

    lifetime_seconds: int = 0
    issuer_expires_us: int = 0


def domain_fields(domains: Sequence[Domain]) -> dict[str, Any]:
    """Return the status fields ``domain`` and ``domains``."""
    described = [*map(_describe, domains)]
    return {"domain": described[-1] if described else None, "domains": described}


def usable_until_us(domain: Domain) -> int:
    """Return when a certificate or its issuer expires."""
    return min(domain.expires_us, _dates_of(domain.chain).issuer_expires_us or domain.expires_us)


def _describe(domain: Domain) -> DomainStatus:
    dates = _dates_of(domain.chain)
    return DomainStatus(
        name=domain.name,
        hosts=[*domain.hosts],
        expires=format_date(domain.expires_us),
        fingerprint=domain.fingerprint or None,
        lifetime_seconds=dates.lifetime_seconds or None,
        issuer_expires=format_date(dates.issuer_expires_us),
    )


@lru_cache(maxsize=DOMAINS_MAX)
def _dates_of(chain: str) -> _ChainDates:
    """Parse a chain. The record lacks these dates, so this also covers certificates that earlier releases stored."""
    from fileserver.client.access.chains import issuers_in, parse_chain  # noqa: PLC0415 - it takes time and memory

    try:
        leaf, *intermediates = parse_chain(chain)
        lifetime = leaf.not_valid_after_utc - leaf.not_valid_before_utc
        ends = [int(each.not_valid_after_utc.timestamp()) for each in issuers_in(intermediates, leaf)]
    except ValueError:  # The certificate is missing after a restore, or the HTTP port reports why it is unusable.
        return _ChainDates()
    return _ChainDates(max(int(lifetime.total_seconds()), 0), max([0, *ends]) * 10**6)
