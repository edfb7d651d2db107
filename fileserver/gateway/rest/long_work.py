"""Runs code of the client in a thread, for requests that compute too much between their calls to the server.

That code was written for programs with one task, so it never gives others a turn. There are only a few such threads:
more would be no faster, and each of these requests may hold a whole folder in memory.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import Final, Generic, Self, TypeVar, cast

from fileserver.client.file_revert import Streamer
from fileserver.client.session import Download, Reply, Upload, run
from fileserver.model.commands import Command
from fileserver.model.queries import Query
from fileserver.protocol.requests import Request

T = TypeVar("T")
Transfer = TypeVar("Transfer", bound=Download | Upload)


class _BlockingCaller:
    """Lets another thread use a session of the running loop."""

    def __init__(self, session: Streamer) -> None:
        self._session: Final = session
        self.loop: Final = asyncio.get_running_loop()
        self.is_abandoned = False

    def wait_for(self, begin: Callable[[], Awaitable[T]]) -> T:
        """Do something in the loop, and return its result."""

        async def forward() -> T:
            return await begin()

        if self.is_abandoned:
            raise asyncio.CancelledError
        return asyncio.run_coroutine_threadsafe(forward(), self.loop).result()

    async def call(self, request: Request, /) -> Reply:
        """See `AnySession.call`."""
        return self.wait_for(lambda: self._session.call(request))

    async def sleep(self, seconds: float, /) -> None:
        """See `AnySession.sleep`."""
        time.sleep(seconds)  # noqa: ASYNC251 - this thread has no other task

    async def download(self, query: Query, /) -> Download:
        """See `Streamer.download`."""
        download = self.wait_for(lambda: self._session.download(query))
        return cast("Download", _BlockingDownload(self, download))

    async def upload(self, commands: Sequence[Command], size_bytes: int, /) -> Upload:
        """See `Streamer.upload`."""
        upload = self.wait_for(lambda: self._session.upload(commands, size_bytes))
        return cast("Upload", _BlockingUpload(self, upload))


class _BlockingTransfer(Generic[Transfer]):
    """Lets another thread use a transfer of the running loop."""

    def __init__(self, caller: _BlockingCaller, transfer: Transfer) -> None:
        self._caller: Final = caller
        self._transfer: Transfer = transfer

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._caller.loop.call_soon_threadsafe(self._transfer.close)


class _BlockingDownload(_BlockingTransfer[Download]):
    """The part of `Download` that reads the content of one item."""

    @property
    def item(self) -> object:
        """See `Download.item`."""
        return self._transfer.item

    async def read(self) -> bytes:
        """See `Download.read`."""
        return self._caller.wait_for(self._transfer.read)


class _BlockingUpload(_BlockingTransfer[Upload]):
    """The part of `Upload` that sends the content of one command."""

    async def send(self, piece: bytes) -> None:
        """See `Upload.send`."""
        self._caller.wait_for(lambda: self._transfer.send(piece))

    async def commit(self) -> Reply:
        """See `Upload.commit`."""
        return self._caller.wait_for(self._transfer.commit)


_THREADS: Final = ThreadPoolExecutor(4, "long-work")
"""Several, so that a small undo needn't wait for a large one. Their number bounds the memory of all plans."""


async def in_thread(work: Callable[[Streamer], Awaitable[T]], session: Streamer) -> T:
    """Return the result of work that awaits nothing but the session. It waits if all threads are busy."""
    caller = _BlockingCaller(session)
    context = copy_context()  # The access log finds the request through it.
    try:
        return await caller.loop.run_in_executor(_THREADS, context.run, lambda: run(work(caller)))
    finally:
        # The work outlives a cancellation, and stays queued if no thread can be started.
        caller.is_abandoned = True
