"""Refuses to look up a date while the cluster's own date is known to be wrong.

The cluster ignores a jump of the clocks for an hour, for example after a virtual machine was paused. Changes get stale
dates meanwhile, so "just before the mistake" would select the mistake.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Final

from fileserver.client.errors import BadRequestError
from fileserver.model.health.skew import TOLERANCE_US, describe_skew
from fileserver.model.health.status import ServerStatus

_TOLERANCE: Final = timedelta(microseconds=TOLERANCE_US)
_JUMP_IGNORED_FOR: Final = timedelta(hours=1)


def refuse_stale_date(when: datetime, status: ServerStatus, user_now: datetime | None = None) -> None:
    """Raise BadRequestError if the changes around ``when`` may carry wrong dates.

    One server's clock may simply be wrong, so by itself it only rules out dates that the cluster hasn't reached. If the
    user's clock confirms it, all dates since the earliest possible start of the jump are ruled out.
    """
    skew_seconds = status.clock_skew_seconds or 0
    skew = describe_skew(skew_seconds)
    if not skew or not status.date:
        return
    cluster_now = datetime.fromisoformat(status.date)
    server_now = cluster_now + timedelta(seconds=skew_seconds)
    doubtful_after = cluster_now + _TOLERANCE
    if user_now is not None and abs(user_now - server_now) <= _TOLERANCE:
        doubtful_after = min(cluster_now, server_now) - _JUMP_IGNORED_FOR
    if doubtful_after < when <= server_now + _TOLERANCE:
        why = f"the server's clock is {skew}, so recent changes may carry wrong dates"
        raise BadRequestError(f"{when.isoformat(' ', 'seconds')} can't be looked up: {why}; give a version instead")
