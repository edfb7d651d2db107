"""Reads the settings that a backup of a cluster would hold, as far as the client may see them."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import Any, Final, NamedTuple

import attrs

from fileserver.client.errors import ProtocolError
from fileserver.client.session import Session, expect, rule_set_in, status_in
from fileserver.model.access.domain import Domain
from fileserver.model.answers import DumpHead, Quotas, Status
from fileserver.model.files import Name
from fileserver.model.formats.dump_formats import NEWEST_REQUEST
from fileserver.model.formats.settings import parse_settings
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import Dump, GetStatus, ListQuotas, ListRules, ListSecrets
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.settings import ClusterSettings

_SETTINGS: Final = Dump(with_settings=True, dump_format=NEWEST_REQUEST, only_settings=True)


class VisibleSettings(NamedTuple):
    """A cluster's settings without their secrets. Public names count only while they have a valid certificate."""

    settings: ClusterSettings
    key_holders: Collection[str] = ()
    """The users who have an S3 key."""


async def settings_for_admin(session: Session) -> VisibleSettings:
    """Return everything that a backup holds. Raises ClientError."""
    with await session.download(_SETTINGS) as download:
        head = expect(DumpHead, download.item)
    try:
        settings = parse_settings(head.settings)
    except ValueError as error:
        raise ProtocolError(f"the cluster's settings can't be read: {error}") from error
    status = status_in(await session.call(GetStatus()))
    secrets: Mapping[str, Any] = expect(Status, await session.call(ListSecrets())).values
    key_holders = {name for name, details in secrets.items() if details.get("has_key")}
    return VisibleSettings(attrs.evolve(settings, domains=_working_domains(status)), key_holders)


async def settings_for_user(session: Session, prefix: Name) -> VisibleSettings:
    """Return the settings that anybody who can read a prefix may see. Raises ClientError."""
    rule_set = rule_set_in(await session.call(ListRules(prefix, with_protection=True)))
    buckets = {name: BucketSettings.from_summary(summary) for name, summary in rule_set.buckets.items()}
    quotas = expect(Quotas, await session.call(ListQuotas())).quotas
    status = status_in(await session.call(GetStatus()))
    settings = ClusterSettings(
        quotas=quotas,
        rule_set=attrs.evolve(rule_set, buckets=buckets),
        domains=_working_domains(status),
        members_restricted=bool(status.members_restricted),
    )
    return VisibleSettings(settings)


def _working_domains(status: ServerStatus) -> list[Domain]:
    def is_in_future(date: str) -> bool:
        return not status.date or datetime.fromisoformat(date) > datetime.fromisoformat(status.date)

    return [Domain(each.name) for each in status.domains if each.expires and is_in_future(each.expires)]
