"""Looks up the IP addresses of servers, without waiting long for a DNS server that doesn't answer.

The operating system offers no timeout for this, so a daemon thread waits for it. The lookup goes on when a request has
given it up, and later requests use its result.
"""

from __future__ import annotations

import sys
import threading
import time
from itertools import zip_longest

from fileserver.client.core.failures import NoConnectionError, SlowSetupError
from fileserver.client.forks import OriginalProcess
from raftnode.portable import addresses_of

FRESH_SECONDS = 30.0
"""How long to use a result without asking again."""


def is_ip_address(host: str) -> bool:
    """Return whether a host needs no lookup."""
    return ":" in host or host.replace(".", "").isdigit()


class Lookups:
    """The lookups of one client, at most one at a time for each name."""

    def __init__(self) -> None:
        self._latest: dict[str, _Lookup] = {}

    def find(self, host: str, until: float) -> tuple[str, ...]:
        """Return the IP addresses of a host. If new ones aren't there in time, old ones will do.

        Raises:
            SlowSetupError: there is no result yet.
            NoConnectionError: the host has no address.
        """
        if is_ip_address(host):
            return (host,)
        lookup = self._latest.get(host)
        if lookup is None or lookup.is_outdated():
            lookup = self._latest[host] = _Lookup(host, lookup.addresses if lookup else ())
        if not lookup.finished.is_set():  # The lock of a finished one may have been taken when this process was forked.
            lookup.finished.wait(max(until - time.monotonic(), 0))
        if lookup.addresses:
            return lookup.addresses
        if lookup.error:
            raise NoConnectionError(lookup.error)
        raise SlowSetupError(f"the lookup of {host} takes too long")


class _Lookup:
    """A lookup that may still be in progress."""

    def __init__(self, host: str, addresses: tuple[str, ...]) -> None:
        """``addresses`` are the result of an earlier one."""
        self.addresses = addresses
        self.error = ""
        self.finished = threading.Event()
        self._host = host
        self._origin = OriginalProcess()
        self._finished_at = 0.0
        if sys.is_finalizing():  # Python 3.11 would wait for ever for the thread to start.
            self._run()
            return
        try:
            threading.Thread(target=self._run, name=f"lookup of {host}", daemon=True).start()
        except RuntimeError:  # The interpreter is exiting, or there are too many threads.
            self._run()

    def is_outdated(self) -> bool:
        """Return whether to start another one. After a fork, the thread of an unfinished lookup is missing."""
        if not self.finished.is_set():
            return self._origin.is_inherited
        return bool(self.error) or time.monotonic() > self._finished_at + FRESH_SECONDS

    def _run(self) -> None:
        try:
            self.addresses = _interleaved(addresses_of(self._host))
        except (OSError, UnicodeError) as error:
            self.error = str(getattr(error, "strerror", None) or error)
        self._finished_at = time.monotonic()
        self.finished.set()


def _interleaved(addresses: list[str]) -> tuple[str, ...]:
    """Alternate between IPv6 and IPv4, so that a broken family doesn't delay the other. Keep the first address."""
    families: dict[bool, list[str]] = {}
    for address in addresses:
        families.setdefault(":" in address, []).append(address)
    return tuple(address for pair in zip_longest(*families.values()) for address in pair if address)
