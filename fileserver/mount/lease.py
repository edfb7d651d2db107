"""The lease on which all locks of a mount depend, and the fencing of changes by it.

While any process holds a lock, every transaction of the mount checks the lease. The cluster frees the locks only by
ending the lease, so no change can follow that, however long it was delayed.

The mount *suspends* a lease that has expired, or under which a change has an unknown outcome: that change could
otherwise be made after its lock has been released. Before the next change or lock, the mount *resumes* the lease under
a new word. The cluster then refuses whatever is still on its way, and decides which claims are intact.

If a process holds a lock whose claim is gone, the mount is *fenced*: it refuses changes and locks until that lock has
been released. The other locks stay.
"""

from __future__ import annotations

import errno
import math
from base64 import urlsafe_b64encode
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import quote_from_bytes

from fileserver.client.errors import ClientError
from fileserver.client.session import Reply, expect
from fileserver.client.streaming.transfers import UploadSource, upload_from
from fileserver.model.answers import Locks
from fileserver.model.commands import CheckLease, Proposal, ResumeLease, SetLease, TransactionCommand
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.locks.file_locks import LEASE_BYTES_MAX, Coverage, Span
from fileserver.model.names import path_of
from fileserver.model.queries import ListLocks
from fileserver.mount.answers import Answers
from fileserver.mount.exclusion import Mutex
from fileserver.mount.options import MountOptions
from fileserver.mount.remote import Remote, RequestError, Send, failure, is_unexplained

LEASE_SECONDS: Final = 9
_RENEWAL_SECONDS: Final = 1.0
_ATTEMPT_SECONDS: Final = 4.0
_TRUSTED_SHARE: Final = 0.8
"""This machine's clock may be slower than the cluster's."""
_WORD_BYTES: Final = 12


class FencedError(OSError):
    """The mount has lost a lock that a process still holds."""


class LeaseHolder:
    """Holds one lease after the other. A lease begins with the first lock, and is renewed while any is claimed."""

    def __init__(self, remote: Remote, answers: Answers, folder: Name, options: MountOptions) -> None:
        self.word = b""
        """Names the lease; empty while the mount has no lease, or has suspended it."""
        self.claims: Final[dict[int, tuple[Span, ...]]] = {}
        """By identity. A file needs an entry before its claim is sent, because the reply may be lost."""
        self.held: Final[dict[int, tuple[Name, tuple[Span, ...]]]] = {}
        """The name of each file on which processes hold locks, and the claim that they need; by identity."""
        self.lost: Final[set[int]] = set()
        """The files in `held` that have lost their claim."""
        self.resumed_version = 0
        """The store's version when the current lease was resumed; 0 if it wasn't."""
        self._remote: Final = remote
        self._driver: Final = remote.driver
        self._answers: Final = answers
        self._folder: Final = folder
        self._report: Final = options.report
        self.is_read_only: Final = options.is_read_only or options.at is not None
        self._valid_until = -math.inf
        self._contact_version = 0
        self._suspended: list[bytes] = []
        """The word of a suspended lease, followed by the new word if an attempt to resume may have succeeded."""
        self._abandoned: Final[list[bytes]] = []
        self._mutex: Final = Mutex(remote.driver)

    @property
    def is_suspended(self) -> bool:
        """Whether `claims` may be wrong."""
        return bool(self._suspended)

    def hold(self, identity: int, name: Name, spans: tuple[Span, ...]) -> None:
        """Note which claim on a file the processes rely on."""
        if spans:
            self.held[identity] = name, spans
        else:
            self.held.pop(identity, None)
            self.lost.discard(identity)

    def check_writable(self) -> None:
        """Raise OSError if the mount may change nothing now."""
        if self.is_read_only:
            raise failure(errno.EROFS)
        self._check_fence()

    def _check_fence(self) -> None:
        if self.lost:
            raise FencedError(errno.EIO, "the mount has lost a lock that a process still holds")

    async def commit(self, commands: Sequence[TransactionCommand], content: UploadSource | None = None) -> int:
        """Commit a transaction, and return its last version. ``content`` is streamed for the last command.

        Raises OSError and `CONDITION_FAILED`.
        """
        while True:
            if self.held and self._suspended:
                await self.ensure()
            self.check_writable()
            word = self.word if self.held else b""
            try:
                version = await self._commit_under(word, commands, content)
            except RequestError as error:
                # A transaction that the lease check has refused changed nothing, so it can be retried after resuming.
                was_refused = error.reason is Reason.LEASE_LOST and not error.is_outcome_unknown
                if not (was_refused and self.held):
                    raise
            else:
                self._contact_version = max(self._contact_version, version)
                return version

    async def _commit_under(
        self, word: bytes, commands: Sequence[TransactionCommand], content: UploadSource | None
    ) -> int:
        session = self._remote.session
        checks = (CheckLease(word),) if word else ()
        proposal = Proposal((*checks, *commands), is_transaction=True)

        def send(seconds: float | None) -> Awaitable[Reply]:
            if content is None:
                return session.call(proposal, seconds)
            return upload_from(session, proposal, content)

        try:
            return expect(int, await self.use(word, send))
        finally:
            self._answers.forget_changed_by(commands)

    async def use(self, word: bytes, send: Send) -> Reply:
        """Return the reply to a request that depends on a lease, and suspend a lease that has become unreliable."""
        try:
            return await self._remote.perform(send)
        except RequestError as error:
            if error.is_outcome_unknown or error.reason is Reason.LEASE_LOST:
                self._suspend(word)
            raise

    async def ensure(self) -> bytes:
        """Return the word of a lease that is valid now. Raises OSError, also if the mount is fenced."""
        async with self._mutex:
            if self.word and self._driver.lease_time() >= self._valid_until:
                word = self.word
                try:
                    await self._set(word, self._remote.call, is_new=False)
                except RequestError as error:
                    if error.reason is not Reason.LEASE_LOST and not error.is_unexplained:
                        raise
                    self._suspend(word)
            await self._resume()
            self._check_fence()
            if not self.word:
                self._contact_version = self.resumed_version = 0  # This may be another cluster, with lower versions.
                await self._set(self._new_word(), self._remote.call, is_new=True)
            return self.word

    async def keep(self, is_needed: Callable[[], bool]) -> None:
        """Renew or resume the lease regularly while it is needed, until cancelled."""
        call = partial(self._remote.session.call_urgently, timeout_seconds=_ATTEMPT_SECONDS)
        while True:
            await self._driver.sleep(_RENEWAL_SECONDS)
            await self._end_abandoned()
            word = self.word
            if word and is_needed():
                try:
                    await self._set(word, call, is_new=False)
                except ClientError as error:
                    if error.reason is Reason.LEASE_LOST or is_unexplained(error):
                        self._suspend(word)
            if self._suspended:
                with suppress(OSError):
                    async with self._mutex:
                        await self._resume()

    async def close(self) -> None:
        """Release the lease, which frees all locks at once."""
        if self.word:
            self._abandoned.append(self.word)
        else:
            self._abandoned.extend(self._suspended)
        self.word = b""
        await self._end_abandoned()

    def _new_word(self) -> bytes:
        """Return a random word that ends with the mount's name, so that a refused revert can name the machine."""
        start = urlsafe_b64encode(self._driver.random_bytes(_WORD_BYTES)) + b":"
        name = quote_from_bytes(self._remote.session.name, "@").encode()
        name_bytes_max = LEASE_BYTES_MAX - len(start)
        return start + name[-name_bytes_max:]

    async def _set(self, word: bytes, call: Callable[[Proposal], Awaitable[Reply]], *, is_new: bool) -> None:
        sent_at = self._driver.lease_time()
        await call(Proposal((SetLease(self._folder, word, LEASE_SECONDS, is_new),)))
        if is_new or word == self.word:
            self._rely_on(word, sent_at)

    def _rely_on(self, word: bytes, sent_at: float) -> None:
        self.word = word
        self._valid_until = sent_at + _TRUSTED_SHARE * LEASE_SECONDS

    # After an outage

    def _suspend(self, word: bytes) -> None:
        if word and word == self.word:
            self.word = b""
            self._suspended = [word]
            if not self.held:
                self._abandon()

    async def _resume(self) -> None:
        """Resume or abandon a suspended lease. Raises RequestError while the cluster doesn't answer.

        Resuming renames the lease, and its reply can be lost. So both words are kept until the cluster answers. If it
        refuses a first attempt, the lease is gone. If it refuses a retry, the lease may already have the new word,
        and is resumed from that one.
        """
        while self._suspended and self.held:
            is_first_attempt = len(self._suspended) == 1
            if is_first_attempt:
                self._suspended.append(self._new_word())
            former, word = self._suspended
            sent_at = self._driver.lease_time()
            command = ResumeLease(self._folder, word, LEASE_SECONDS, former, self._contact_version)
            try:
                self.resumed_version = expect(int, await self._remote.call(Proposal((command,))))
            except RequestError as error:
                if error.is_outage:
                    raise
                if is_first_attempt:
                    break
                self._suspended = [word]  # An earlier attempt has probably succeeded.
                continue
            self._suspended = [word]
            claims = await self._fetch_claims(word)
            self._suspended = []
            self._rely_on(word, sent_at)
            self._replace_claims(claims)
        if self._suspended:
            self._abandon()

    async def _fetch_claims(self, word: bytes) -> dict[int, tuple[Span, ...]]:
        """Ask about all files at once, since nothing renews the lease meanwhile. Raises OSError."""
        claims: dict[int, tuple[Span, ...]] = {}
        errors: list[OSError] = []

        async def ask(identity: int) -> None:
            try:
                found = expect(Locks, await self._remote.call(ListLocks(word, identity))).claims
                claims.update((identity, each.spans) for each in found if each.lease == word)
            except OSError as error:
                errors.append(error)

        tasks = [self._driver.spawn(partial(ask, identity), "list claims") for identity in self.claims]
        for task in tasks:
            await task.join()
        if errors:
            raise errors[0]
        return claims

    def _replace_claims(self, claims: dict[int, tuple[Span, ...]]) -> None:
        self.claims.clear()
        self.claims.update(claims)
        for identity, (name, spans) in self.held.items():
            claimed = Coverage(claims.get(identity, ()))
            if identity not in self.lost and not all(map(claimed.includes, spans)):
                self.lost.add(identity)
                path = path_of(name).decode()
                self._report(f"{path}: the locks are lost: nothing can be changed until their programs let go")

    def _abandon(self) -> None:
        """Give up a suspended lease, and end it soon."""
        self._abandoned.extend(self._suspended)
        self._suspended = []
        self._replace_claims({})

    async def _end_abandoned(self) -> None:
        words = [*self._abandoned]
        self._abandoned.clear()
        with suppress(ClientError):  # The leases expire anyway.
            for word in words:
                ending = Proposal((SetLease(self._folder, word, seconds=0, is_new=False),))
                await self._remote.session.call_urgently(ending, _ATTEMPT_SECONDS)
