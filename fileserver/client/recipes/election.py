"""Tells who leads. An election is a lock whose file holds the leader's value, so this works for locks too."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from typing import Final

from fileserver.client.arguments import encode_name
from fileserver.client.core.messages import Reply, expect
from fileserver.client.core.session import Session
from fileserver.client.errors import BadRequestError, NoSuchFileError, NotAppliedError
from fileserver.client.results import Leader
from fileserver.client.watch import Watcher
from fileserver.model.answers import Contents
from fileserver.model.contents import bytes_of
from fileserver.model.queries import Read
from fileserver.protocol.requests import Request

_POLL_SECONDS: Final = 0.5


async def read_leader(call: Callable[[Request], Awaitable[Reply]], name: bytes) -> Leader | None:
    """Return who holds a lock; None if nobody does. Raises BadRequestError if the file isn't a lock."""
    try:
        file = expect(Contents, await call(Read(name))).file
    except NoSuchFileError:
        return None
    if not file.deadline_us:
        raise BadRequestError(f"{name.decode()} isn't a lock but a file that never expires: use another name")
    return Leader(bytes_of(file.content), file.version)


class Observer:
    """Follows the leaders of one election."""

    def __init__(self, session: Session, name: bytes | str) -> None:
        self.leader: Leader | None = None
        """The leader that was reported last."""
        self._session: Final = session
        self._name: Final = encode_name(name)
        self._watcher: Watcher | None = Watcher(session, self._name, None)
        self._is_closed: Final = session.driver.event()
        self._has_begun = False
        self._is_reported = False
        self._must_read = False
        self._version = 0
        """Changes up to this version are no news."""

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
            if leader != self.leader:
                self.leader = leader
                break
        self._is_reported = True
        return not self._is_closed.is_set()

    async def _next_state(self) -> Leader | None:
        """Wait for anything to happen, and return the leader after that."""
        if self._watcher is None:
            return self.leader if await self._is_closed.wait(_POLL_SECONDS) else await self._read()
        if self._must_read:
            return await self._read()
        try:
            change = await self._watcher.wait(math.inf)
        except BadRequestError:  # The watch has moved to a server without a history.
            self._watcher.close()
            self._watcher = None
            return self.leader
        if change is not None and change.name == self._name and change.version > self._version:
            if change.what == "write":
                return Leader(change.content, change.version)
            if change.what != "append":
                return None
            self._must_read = True
        elif change is not None and change.what == "reset":
            self._must_read = True
        return self.leader

    async def _read(self) -> Leader | None:
        leader = await read_leader(self._session.call, self._name)
        self._must_read = False
        if known := leader or self.leader:
            self._version = known.version
        return leader
