"""The safety net's part of the status."""

from __future__ import annotations

from fileserver.model.health.status import NetStatus
from fileserver.model.keeping.kept import DAY_US
from fileserver.protocol.details import format_date
from fileserver.server.resources.net_budget import Limits
from fileserver.store.store import Store


def net_status(store: Store, limits: Limits, date_us: int) -> NetStatus | None:
    """Describe the net at a date; None if the cluster version has none."""
    net = store.net
    if not net.has_begun:
        return None
    if not net.age_us:
        return NetStatus(days=net.setting_us / DAY_US, bytes=0, versions=0)
    since_us = max(net.horizons.of_all.date_us or store.first_date_us or date_us, date_us - net.age_us)
    trimmed_us = max((instant.date_us for instant in net.horizons.by_folder.values()), default=0)
    return NetStatus(
        days=net.age_us / DAY_US,
        bytes=net.rows.charged_bytes,
        versions=net.rows.versions,
        since=format_date(since_us),
        complete_since=format_date(max(since_us, trimmed_us)),
        memory_bytes_max=limits.usual.memory_bytes,
        disk_bytes_max=limits.usual.disk_bytes,
    )
