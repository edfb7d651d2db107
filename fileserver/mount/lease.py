"""The lease on which all locks of a mount depend, and the fencing of changes by it.

While any process holds a lock, every transaction of the mount checks the lease. The cluster frees the locks only by
ending the lease, so no change can follow that, however long it was delayed. Once the lease is lost, the mount is
*fenced*: it refuses changes and locks until the processes have released what they held.

A change whose outcome is unknown may still be made after its lock has been released. So the mount gives up its lease
then, which makes the cluster refuse that change before another machine gets the lock.
"""

from __future__ import annotations

import errno
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from fileserver.client.errors import ClientError
from fileserver.client.session import Reply, expect
from fileserver.client.transfers import Source, upload_from
from fileserver.model.commands import CheckLease, Proposal, SetLease, TransactionCommand
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.mount.exclusion import Mutex
from fileserver.mount.options import Options
from fileserver.mount.remote import Remote, RequestError, Send, failure

LEASE_SECONDS: Final = 9
_RENEWAL_SECONDS: Final = 1.0
_ATTEMPT_SECONDS: Final = 4.0
_TRUSTED_SHARE: Final = 0.8
"""This machine's clock may be slower than the cluster's."""
_WORD_BYTES: Final = 12


class Lease:
    """One lease after the other. A lease begins with the first lock, and is renewed while any is claimed."""

    def __init__(self, remote: Remote, folder: Name, options: Options) -> None:
        self.word = b""
        """Names the lease; empty while the mount has no lease."""
        self.holders = 0
        """On how many files processes hold locks."""
        self._remote: Final = remote
        self._driver: Final = remote.driver
        self._folder: Final = folder
        self._report: Final = options.report
        self.is_read_only: Final = options.is_read_only or options.at is not None
        self._valid_until = -math.inf
        self._abandoned = b""
        self._mutex: Final = Mutex(remote.driver)

    def check_writable(self) -> None:
        """Raise OSError if the mount may change nothing now."""
        if self.is_read_only:
            raise failure(errno.EROFS)
        self._check_fence()

    def _check_fence(self) -> None:
        if self.holders and not self.word:
            raise OSError(errno.EIO, "the mount has lost a lock that a process still holds")

    async def commit(self, commands: Sequence[TransactionCommand], content: Source | None = None) -> int:
        """Make a transaction, and return its last version. ``content`` is streamed for the last command.

        Raises OSError and `CONDITION_FAILED`.
        """
        self.check_writable()
        word, session = self.word if self.holders else b"", self._remote.session
        proposal = Proposal((CheckLease(word), *commands) if word else tuple(commands), is_transaction=True)

        def send(seconds: float | None) -> Awaitable[Reply]:
            return session.call(proposal, seconds) if content is None else upload_from(session, proposal, content)

        return expect(int, await self.use(word, send))

    async def use(self, word: bytes, send: Send) -> Reply:
        """Return the reply to a request that depends on a lease, and abandon a lease that has become unreliable."""
        try:
            return await self._remote.perform(send)
        except RequestError as error:
            if error.is_outcome_unknown or error.reason is Reason.LEASE_LOST:
                self.abandon(word)
            raise

    async def ensure(self) -> bytes:
        """Return the word of a lease that is valid now. Raises OSError, also if the mount is fenced."""
        async with self._mutex:
            if self.word and self._driver.lease_time() >= self._valid_until:
                try:
                    await self._set(self.word, self._remote.call, is_new=False)
                except RequestError as error:
                    if error.reason is not Reason.LEASE_LOST:
                        raise
                    self.abandon(self.word)
            self._check_fence()
            if not self.word:
                await self._set(self._driver.random_bytes(_WORD_BYTES).hex().encode(), self._remote.call, is_new=True)
            return self.word

    def abandon(self, word: bytes) -> None:
        """Stop relying on a lease, and end it soon."""
        if word and word == self.word:
            self.word, self._abandoned = b"", word
            if self.holders:
                self._report("the locks are lost: nothing can be changed until the programs that held them let go")

    async def keep(self, is_needed: Callable[[], bool]) -> None:
        """Renew the lease regularly while it is needed, until cancelled."""
        call = partial(self._remote.session.call_urgently, timeout_seconds=_ATTEMPT_SECONDS)
        while True:
            await self._driver.sleep(_RENEWAL_SECONDS)
            await self._end_abandoned()
            if (word := self.word) and is_needed():
                try:
                    await self._set(word, call, is_new=False)
                except ClientError as error:
                    if error.reason is Reason.LEASE_LOST:
                        self.abandon(word)

    async def close(self) -> None:
        """End the lease, which frees all locks at once."""
        self.word, self._abandoned = b"", self.word or self._abandoned
        await self._end_abandoned()

    async def _set(self, word: bytes, call: Callable[[Proposal], Awaitable[Reply]], *, is_new: bool) -> None:
        sent_at = self._driver.lease_time()
        await call(Proposal((SetLease(self._folder, word, LEASE_SECONDS, is_new),)))
        if is_new or word == self.word:
            self.word, self._valid_until = word, sent_at + _TRUSTED_SHARE * LEASE_SECONDS

    async def _end_abandoned(self) -> None:
        word, self._abandoned = self._abandoned, b""
        if word:
            with suppress(ClientError):  # The lease expires anyway.
                ending = Proposal((SetLease(self._folder, word, 0, False),))
                await self._remote.session.call_urgently(ending, _ATTEMPT_SECONDS)
