"""Converts the model's dates, which are microseconds since 1970, to those of Python."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

from fileserver.model.files import DATE_US_MAX

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND: Final = timedelta(microseconds=1)


def date_of(date_us: int) -> datetime | None:
    """Return a date in UTC; None for 0."""
    return EPOCH + min(date_us, DATE_US_MAX) * MICROSECOND if date_us > 0 else None
