"""Gives changes an identity, so that the cluster recognises one that is sent again and doesn't make it twice.

The cluster remembers the number of each client's last change, and its reply. Here, such a client is one connection with
a random name, which numbers the changes that are first sent on it. A change that gets no reply is sent again under the
same name and number, on a connection to another server. Only one thread of one process uses a connection at a time, so
no two changes can get the same identity.
"""

from __future__ import annotations

import os
import time
from base64 import urlsafe_b64encode

from fileserver.model.commands import RequestId

_RENEWED_SECONDS = 600.0
"""When to take another name. The cluster forgets a client after an hour, and then refuses its next number."""
_RANDOM_BYTES = 9
"""So many that no two connections ever have the same name."""


class Identities:
    """The identities of the changes on one connection."""

    def __init__(self) -> None:
        self._client = b""
        self._number = 0
        self._last_at = (0.0, 0.0)

    def next(self) -> RequestId:
        """Return the client and the number of the next change."""
        # The first clock stands still while the computer sleeps, and the second one can be set back.
        now = (time.monotonic(), time.time())
        if max(now[0] - self._last_at[0], now[1] - self._last_at[1]) > _RENEWED_SECONDS:
            self._client, self._number = urlsafe_b64encode(os.urandom(_RANDOM_BYTES)), 0
        self._last_at = now
        self._number += 1
        return RequestId(self._client, self._number)
