"""Wait for a cluster after the first run of ``bin/fs`` in a checkout has installed the dependencies.

In a fresh checkout, people type ``bin/start_cluster`` and ``bin/fs`` into two terminals at once. Both programs then
wait for the installation, and the servers need some more seconds.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from typing import Final

from fileserver.cli.common import advise
from fileserver.config import Address

WAIT_SECONDS: Final = 30
POLL_SECONDS: Final = 0.1


def wait_for_cluster(find: Callable[[], tuple[Address, ...]]) -> tuple[Address, ...]:
    """Return the servers that ``find`` finds, as soon as one of them accepts connections, or when the time is up."""
    deadline = time.monotonic() + WAIT_SECONDS
    if not any(map(accepts, find())):
        advise(f"waiting up to {WAIT_SECONDS} s for a cluster (start one with quintet-start-cluster) ...", err=True)
        while not any(map(accepts, find())) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
    return find()


def accepts(server: Address) -> bool:
    """Return whether the server accepts connections."""
    try:
        socket.create_connection((server.host, server.port), timeout=1).close()
    except OSError:
        return False
    return True
