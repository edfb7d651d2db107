"""Tells who leads. An election is a lock whose file holds the leader's value, so this works for locks too."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from fileserver.client.arguments import AnyName, encode_name
from fileserver.client.core.driver import Flag
from fileserver.client.core.messages import Reply, expect
from fileserver.client.core.session import Session
from fileserver.client.errors import BadRequestError, GoneError, NoSuchFileError, NotAppliedError
from fileserver.client.forks import OriginalProcess
from fileserver.client.results import Leader
from fileserver.client.watches.watch import Watcher
from fileserver.model.answers import Contents, Excerpt
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import VERSION_MAX
from fileserver.model.queries import Read, ReadRange
from fileserver.protocol.requests import Request

_POLL_SECONDS: Final = 0.5
_USUAL_VALUE_BYTES: Final = 64 * 1024


async def read_lock(call: Callable[[Request], Awaitable[Reply]], name: bytes, bytes_max: int) -> Leader | None:
    """Return who holds a lock, with the start of the value; None if nobody does.

    Raises BadRequestError if the file isn't a lock. Such a file may be huge, so it is never read whole.
    """
    excerpt = await read_lock_file(call, ReadRange(name, 0, bytes_max))
    return None if excerpt is None else Leader(bytes_of(excerpt.content), excerpt.file.version)


async def read_lock_file(call: Callable[[Request], Awaitable[Reply]], query: ReadRange) -> Excerpt | None:
    """Like `read_lock`, but return the server's answer."""
    name = query.name
    try:
        excerpt = expect(Excerpt, await call(query))
    except NoSuchFileError:
        return None
    if not excerpt.file.deadline_us:
        raise BadRequestError(f"{name.decode()} isn't a lock but a file that never expires: use another name")
    return excerpt


async def read_leader(call: Callable[[Request], Awaitable[Reply]], name: bytes) -> Leader | None:
    """Return who holds a lock, with the whole value. Otherwise this is like `read_lock`."""
    leader = await read_lock(call, name, _USUAL_VALUE_BYTES)
    if leader is not None and len(leader.value) == _USUAL_VALUE_BYTES:
        return await read_lock(call, name, VERSION_MAX)
    return leader


class Observer:
    """Follows the leaders of one election.

    A watch also reports files with longer names, which may be large. So it has no content, and values are read.
    """

    def __init__(self, session: Session, name: AnyName) -> None:
        self.leader: Leader | None = None
        """The leader that was reported last."""
        self.driver: Final = session.driver
        self._session: Final = session
        self._name: Final = encode_name(name)
        self._watcher: Watcher | None = Watcher(session, self._name, None, with_content=False)
        self._origin = OriginalProcess()
        self._closed_flag = session.driver.event()
        self._has_begun = False
        self._is_reported = False
        self._must_read = False
        self._version = 0
        """The version that was last read. The watch begins before that read, so it may report older changes."""
        self._unread_version = 0
        """The version of a new leader whose value hasn't been read yet. It outlasts a cancellation or an outage."""

    @property
    def _is_closed(self) -> Flag:
        """The flag that `close` sets. A forked child gets its own."""
        if self._origin.is_inherited:
            flag = self.driver.event()
            if self._closed_flag.is_set():
                flag.set()
            self._closed_flag = flag
            self._origin = OriginalProcess()
        return self._closed_flag

    async def start(self) -> None:
        """Begin to follow, unless that has been done. Raises NotAppliedError and BadRequestError."""
        if self._has_begun or self._is_closed.is_set():
            return
        try:
            if self._watcher is not None:
                try:
                    await self._watcher.start()
                except BadRequestError:  # A cluster without a history can't be watched.
                    self._watcher = None
            self.leader = await self._read()
        except BaseException:
            self.close()
            raise
        self._has_begun = True

    def close(self) -> None:
        """Stop following. If a thread or task is in `advance`, that returns False."""
        self._is_closed.set()
        if self._watcher is not None:
            self._watcher.close()

    async def advance(self) -> bool:
        """Wait until `leader` is news, which it is at first. Return False once this is closed."""
        await self.start()
        while self._is_reported and not self._is_closed.is_set():
            try:
                leader = await self._next_state()
            except NotAppliedError:  # Like a watch, this outlasts an outage.
                await self._is_closed.wait(_POLL_SECONDS)
                continue
            except BaseException:
                if self.driver.is_blocking:  # A signal may have struck between taking a change and handling it.
                    self._must_read = True
                raise
            if leader != self.leader:
                self.leader = leader
                break
        self._is_reported = True
        return not self._is_closed.is_set()

    async def _next_state(self) -> Leader | None:
        """Wait for anything to happen, and return the leader after that."""
        if self._watcher is None:
            if await self._is_closed.wait(_POLL_SECONDS):
                return self.leader
            return await self._read()
        if self._must_read:
            return await self._read()
        if self._unread_version:
            return await self._read_new_leader()
        try:
            change = await self._watcher.wait(math.inf)
        except BadRequestError:  # The watch has moved to a server without a history.
            self._watcher.close()
            self._watcher = None
            return self.leader
        if change is None:
            return self.leader
        if change.what == "reset":
            self._must_read = True
            self._version = 0  # This may be another cluster, with lower versions.
        elif change.name == self._name and change.version > self._version:
            if change.what == "write":
                self._unread_version = change.version
            elif change.what == "append":
                self._must_read = True
            else:  # The lock was released, or has expired.
                return None
        return self.leader

    async def _read_new_leader(self) -> Leader | None:
        """Return the leader that the watch has reported; the previous one if the history has forgotten its value."""
        leader = self.leader
        with suppress(GoneError, NoSuchFileError):
            file = expect(Contents, await self._session.call(Read(self._name, self._unread_version))).file
            leader = Leader(bytes_of(file.content), file.version)
        self._unread_version = 0
        return leader

    async def _read(self) -> Leader | None:
        leader = await read_leader(self._session.call, self._name)
        self._must_read = False
        if leader is not None:
            self._version = leader.version
        return leader
