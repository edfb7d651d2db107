"""Dates that the cluster can't interpret are refused."""

from contextlib import nullcontext
from datetime import UTC, datetime, timedelta

import pytest

from fileserver.client import BadRequestError
from fileserver.client.history.stale_dates import refuse_stale_date
from fileserver.model.health.status import ServerStatus


def minute(number):
    return datetime(2026, 5, 4, tzinfo=UTC) + timedelta(minutes=number)


@pytest.mark.parametrize(
    ("server", "user", "asked", "is_refused"),
    [
        pytest.param(600, 600, 599, True, id="long pause"),
        pytest.param(10, 10, -5, True, id="short pause"),
        pytest.param(-600, -600, -601, True, id="clocks set back"),
        pytest.param(600, 600, -61, False, id="before the pause"),
        pytest.param(600, 0, -1, False, id="one wrong server"),
        pytest.param(0, 600, 599, False, id="wrong client"),
    ],
)
def test_only_doubtful_dates_are_refused(server, user, asked, is_refused):
    status = ServerStatus(date=minute(0).isoformat(), clock_skew_seconds=60 * server)
    with pytest.raises(BadRequestError) if is_refused else nullcontext():
        refuse_stale_date(minute(asked), status, minute(user))
