"""Gives changes a `RequestId`, so that the cluster recognises one that is sent again and doesn't make it twice.

The cluster remembers only the last change of each client, so a client must have one change in flight at a time. Here,
such a client is a position in the batches that are sent on one connection, and has a random name. A change that gets no
reply is sent again under the same name and number, on a connection to another server. Its first connection is closed
then, so no later change can take its place in the cluster's memory.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from typing import Final

from fileserver.client.core.driver import Driver
from fileserver.model.commands import RequestId

_IDLE_SECONDS_MAX: Final = 600.0
"""How long a name may go unused. The cluster forgets a client after an hour, and then refuses its next number."""
_RANDOM_BYTES: Final = 9
"""Enough that no two clients ever have the same name."""


class RequestIds:
    """The ids of the changes on one connection."""

    def __init__(self, driver: Driver) -> None:
        self._driver: Final = driver
        self._last: Final[dict[int, tuple[bytes, int, float]]] = {}
        """The name, the last number and its time, by position."""

    def next(self, position: int) -> RequestId:
        """Return the client and the number of the next change at this position in a batch."""
        now = self._driver.lease_time()
        client, number, last_at = self._last.get(position) or (b"", 0, now)
        if not number or now > last_at + _IDLE_SECONDS_MAX:
            client = urlsafe_b64encode(self._driver.random_bytes(_RANDOM_BYTES))
            number = 0
        self._last[position] = client, number + 1, now
        return RequestId(client, number + 1)

    def forget(self, position: int) -> None:
        """Take another name next time, since the last number wasn't sent. The cluster would refuse the one after it."""
        self._last.pop(position, None)
