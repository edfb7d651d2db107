"""Tells the source how far its standby has come, so that the source's status shows when that stops."""

from __future__ import annotations

import math
from datetime import datetime

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.following import Standby
from fileserver.client.session import status_in
from fileserver.config import Address
from fileserver.model.commands import NoteStandby
from fileserver.model.files import MICROSECONDS
from fileserver.model.queries import GetStatus


async def send_heartbeat(pair: Pair, standby: Standby, address: Address) -> None:
    """Report the progress to the source. Raises ClientError."""
    session = pair.source.session
    status = status_in(await session.call(GetStatus()))
    is_same_source = status.cluster_id == pair.source.status.cluster_id and not session.servers.replacements
    if not (is_same_source and pair.has_followed and status.date):
        return
    target_id = pair.target.cluster_id or str(address)  # An in-memory server has no id.
    # The source's clocks were read before the lag, so a slow reply can only overstate it.
    report = standby.report()
    version = clock_us = date_us = 0
    if report is not None:
        version = report.version
        clock_us = _microseconds(status.clock - report.behind_seconds)
        date_us = _microseconds(datetime.fromisoformat(status.date).timestamp() - report.behind_seconds)
    note = NoteStandby(pair.prefix, str(address).encode(), target_id.encode(), version, clock_us, date_us)
    await session.call_idempotent([note])


def _microseconds(seconds: float) -> int:
    return math.floor(max(seconds, 0) * MICROSECONDS)
