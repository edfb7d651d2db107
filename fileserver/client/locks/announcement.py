"""The context managers that ``announce`` returns."""

from __future__ import annotations

from typing import Final

from fileserver.client.core.driver import run
from fileserver.client.core.session import Session
from fileserver.client.guesses.unused_locks import NeedsBlock
from fileserver.client.locks.announcer import Announcer
from fileserver.client.locks.contender import Terms


class _Announcement(NeedsBlock):
    """Runs a new announcer for each block."""

    _unused_warning = "an announcement was created but never started"

    def __init__(self, session: Session, terms: Terms) -> None:
        self._session: Final = session
        self._terms: Final = terms
        self._announcer: Announcer | None = None

    async def _begin(self) -> None:
        self._was_used = True
        if self._announcer is not None:
            raise RuntimeError("this announcement has already begun, here or before a fork: call announce() again")
        self._announcer = Announcer(self._session, self._terms)
        try:
            await self._announcer.start()
        except BaseException:
            self._announcer = None
            raise

    async def _end(self) -> None:
        announcer = self._announcer
        self._announcer = None
        if announcer is not None:
            await announcer.stop()


class Announcement(_Announcement):
    """A file that exists during a ``with`` statement. A thread renews it."""

    def __enter__(self) -> None:
        run(self._begin())

    def __exit__(self, *_: object) -> None:
        run(self._end())


class AsyncAnnouncement(_Announcement):
    """A file that exists during an ``async with`` statement. A background task renews it."""

    async def __aenter__(self) -> None:
        await self._begin()

    async def __aexit__(self, *_: object) -> None:
        await self._end()
