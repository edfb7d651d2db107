"""Fences work that may take several transactions, such as a revert or an undo."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Sequence
from contextlib import asynccontextmanager
from typing import Final, cast

from fileserver.client.core.call import Call
from fileserver.client.core.downloads import Download
from fileserver.client.core.messages import Reply
from fileserver.client.core.session import Session
from fileserver.client.core.uploads import Upload
from fileserver.client.errors import NoSuchFileError, VersionError
from fileserver.client.locks.fence import Fence
from fileserver.client.locks.lock import BaseHeldLock
from fileserver.model.commands import Command, Proposal, TransactionCommand
from fileserver.model.queries import Query
from fileserver.protocol.requests import Request


class FencedSession:
    """Turns every change into a transaction that commits only while a lock is held."""

    def __init__(self, session: Session, fence: Fence) -> None:
        self._session: Final = session
        self._fence: Final = fence

    async def call(self, request: Request, /) -> Reply:
        """Return the reply to a request. Raises LockLostError instead of changing anything without the lock."""
        if not isinstance(request, Proposal):
            return await self._session.call(request)
        commands = cast("Sequence[TransactionCommand]", request.commands)
        return await self._fence.commit(commands, lambda fenced: Call(Proposal(tuple(fenced), is_transaction=True)))

    def sleep(self, seconds: float, /) -> Awaitable[None]:
        """Pause between requests."""
        return self._session.sleep(seconds)

    def download(self, query: Query, /) -> Awaitable[Download]:
        """Begin to receive a reply."""
        return self._session.download(query)

    async def upload(self, commands: Sequence[Command], size_bytes: int, /) -> Upload:
        """Begin to send a change."""
        await self._fence.check()
        return await self._session.upload((self._fence.condition, *commands), size_bytes)


@asynccontextmanager
async def fenced(session: Session, held: BaseHeldLock) -> AsyncIterator[FencedSession]:
    """Provide a fenced session, and raise LockLostError if the lock is the reason why the block fails."""
    fence = Fence(session, held)
    await fence.check()
    try:
        yield FencedSession(session, fence)
    except (NoSuchFileError, VersionError) as refusal:
        await fence.raise_if_lost(refusal)
        raise
