"""The queue of a lock: an empty file for each waiter, which expires like the lock. Their versions give the order.

The queue only decides who tries next. The lock's own file keeps holders apart, so clients that ignore the queue, or
can't join it, are safe.
"""

from __future__ import annotations

import math
import re
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, NamedTuple

from fileserver.client.core.driver import Driver
from fileserver.client.core.messages import Reply, expect, files_in
from fileserver.client.errors import BadRequestError, ClientError, NoSuchFileError, VersionError
from fileserver.model.commands import Check, Delete, Proposal, Touch, Write
from fileserver.model.locks.lock_marks import LOCK_MARK, QUEUE_INFIX, QUEUE_TOKEN_BYTES
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListFiles
from fileserver.protocol.requests import Request

_is_token: Final = re.compile(rb"[0-9a-f]{%d}" % (2 * QUEUE_TOKEN_BYTES)).fullmatch
_PAGE_FILES: Final = 1000
_RENEWALS: Final = 2
"""How often an entry is renewed in the time that it lasts. Unlike a lock, it costs only time if it is lost."""


class Entry(NamedTuple):
    """A waiter's file. Entries sort in the order of the queue."""

    version: int
    name: bytes


class Place:
    """One waiter's place in the queue of a lock. Its changes must not overlap, so leave them to one task."""

    def __init__(self, driver: Driver, call: Callable[[Request], Awaitable[Reply]], lock: bytes, seconds: int) -> None:
        """``call`` sends a request. The entry expires ``seconds`` after its last renewal."""
        self.entry = b""
        """The name of the waiter's file, if that may exist."""
        self.version = 0
        """The version of that file; 0 unless the waiter is in the queue."""
        self.renew_at = math.inf
        """When to call `renew`, in lease time; never, unless the waiter is in the queue."""
        self._driver: Final = driver
        self._call: Final = call
        self._prefix: Final = lock + QUEUE_INFIX
        self._seconds: Final = seconds
        self._front: deque[int] = deque()
        """If this waiter was found to be first: the versions in the queue, beginning with its own."""
        self.is_possible = not is_too_long(self._prefix + b"00" * QUEUE_TOKEN_BYTES)
        """False if the waiter has to do without the queue."""

    async def join(self) -> None:
        """Go to the end of the queue, unless the cluster refuses that, for example because of a quota."""
        if not self.entry:  # After an unknown outcome the name is reused, so that no second entry blocks the queue.
            self.entry = self._prefix + self._driver.random_bytes(QUEUE_TOKEN_BYTES).hex().encode()
        renew_at = self._next_renewal()
        write = Write(self.entry, b"", self._seconds, (LOCK_MARK,))
        try:
            self.version = expect(int, await self._call(Proposal((write,))))
            self.renew_at = renew_at
        except BadRequestError:
            self.forget()
            self.is_possible = False

    async def renew(self) -> None:
        """Keep the entry from expiring. If it is gone or was rewritten, the waiter has to `join` again."""
        if not self.version:
            return
        renew_at = self._next_renewal()
        try:
            commands = Check(self.entry, self.version), Touch(self.entry, self._seconds)
            await self._call(Proposal(commands, is_transaction=True))
            self.renew_at = renew_at
        except NoSuchFileError:
            self.forget()
        except VersionError:  # A copy in a standby has another version, so the waiter could wait for its own entry.
            self.version = 0
            self.renew_at = math.inf

    async def leave(self) -> None:
        """Delete the entry, if there is one."""
        if self.entry:
            with suppress(ClientError):  # The entry will expire.
                await self._call(Proposal((Delete(self.entry),)))
            self.forget()

    def forget(self) -> None:
        """Note that the entry is gone."""
        self.entry = b""
        self.version = 0
        self.renew_at = math.inf

    async def predecessor(self) -> bytes | None:
        """Return the entry directly ahead of this waiter, which is the last one if it hasn't joined; None if none."""
        if not self.is_possible:
            return None
        if self._front and self._front[0] == self.version:  # Versions only grow, so the first waiter stays first.
            return None
        entries = await self.entries()
        ahead = entries
        if self.version:
            ahead = [entry for entry in entries if entry.version < self.version]
        if ahead:
            return max(ahead).name
        if Entry(self.version, self.entry) in entries:
            self._front = deque(sorted(entry.version for entry in entries))
        return None

    def pass_on(self, successor: Place) -> None:
        """After leaving, tell another waiter if it is first now. If each listed the queue, that would be quadratic."""
        front, self._front = self._front, deque()
        if len(front) > 1 and front[1] == successor.version:
            front.popleft()
            successor._front = front

    async def entries(self) -> list[Entry]:
        """Return every entry; none if the queue can't be listed."""
        found: list[Entry] = []
        start = self._prefix
        with suppress(BadRequestError):
            while True:
                files = files_in(await self._call(ListFiles(self._prefix, start, _PAGE_FILES)))
                found += [
                    Entry(file.version, name)
                    for name, file in files
                    if file.deadline_us and _is_token(name, len(self._prefix))  # Users may have similar names.
                ]
                if len(files) < _PAGE_FILES:
                    break
                start, _ = files[-1]
        return found

    def _next_renewal(self) -> float:
        return self._driver.lease_time() + self._seconds / _RENEWALS
