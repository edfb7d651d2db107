"""When a user expires, as people type it: a date, a time from now, or never."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from fileserver.client.errors import BadRequestError
from fileserver.model.commands import SetUser, SetUserWithExpiry
from fileserver.model.files import DATE_US_MAX, MICROSECONDS

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_MICROSECOND: Final = timedelta(microseconds=1)


class Expiry(NamedTuple):
    """A date, or a period that the cluster adds to its own date, since the client's clock may be wrong."""

    value_us: int
    is_relative: bool = False


NEVER: Final = Expiry(0)


def parse_expiry(text: str) -> Expiry:
    """Read an expiry. A date without a time means the start of that day. Raises BadRequestError."""
    from fileserver.client.history import dates, durations  # noqa: PLC0415 - they take time, and few need them

    text = text.strip()
    if text.lower() == "never":
        return NEVER
    if (seconds := durations.seconds_in("0s" if text.lower() == "now" else text)) is not None:
        return Expiry(min(int(seconds * MICROSECONDS), DATE_US_MAX), is_relative=True)
    try:
        date = dates.parse_date(text)
    except ValueError as error:
        raise BadRequestError(str(error)) from None
    if date is None or date <= _EPOCH:
        raise BadRequestError(
            f"{text[:100]!r} is not an expiry: give a date such as 2030-06-30, a time from now such as 90d, or never"
        )
    return Expiry(min((date - _EPOCH) // _MICROSECOND, DATE_US_MAX))


def expiry_at(listed: str | None) -> Expiry:
    """Return the expiry of a user in a listing."""
    return NEVER if listed is None else Expiry((datetime.fromisoformat(listed) - _EPOCH) // _MICROSECOND)


def with_expiry(command: SetUser, expiry: Expiry | None) -> SetUser:
    """Return a command that also sets an expiry, if there is one."""
    if expiry is None:
        return command
    return SetUserWithExpiry(command.name, command.content, command.exists, expiry.value_us, expiry.is_relative)
