"""Wakes a contender when the file that it waits for changes."""

from __future__ import annotations

from typing import Final

from fileserver.client.core.session import Session
from fileserver.client.errors import BadRequestError
from fileserver.client.watches.watch import Watcher


class Lookout:
    """Watches one file at a time: the entry ahead in the queue, or the lock."""

    def __init__(self, session: Session) -> None:
        self.is_possible = True
        """False once a server has turned out to keep no history. The contender has to poll then."""
        self.name = b""
        """The file whose changes can't be missed; empty while no file is watched."""
        self._session: Final = session
        self._watcher: Watcher | None = None

    async def begin(self, name: bytes, timeout_seconds: float) -> None:
        """Watch this file from now on."""
        await self.end()
        watcher = self._watcher = Watcher(self._session, name, None, with_content=False, borrows_connection=True)
        try:
            await watcher.start(timeout_seconds)
            self.name = name
        except BadRequestError:
            self.is_possible = False

    async def wait(self, seconds: float) -> bool:
        """Wait for the next event, and return whether the file may have changed."""
        watcher = self._watcher  # Another thread may call `close`.
        if watcher is None:
            return True
        try:
            change = await watcher.wait(seconds)  # The watch also reports files with longer names.
        except BadRequestError:  # The watch has moved to a server without a history.
            self.is_possible = False
            self.close()
            return True
        return change is not None and (change.name == self.name or change.what == "reset")

    async def end(self) -> None:
        """Stop watching, and keep the connection. A new one would cost a handshake and a sign-in."""
        if watcher := self._detach():
            await watcher.end()

    def close(self) -> None:
        """Stop watching at once. This ends a `wait`."""
        if watcher := self._detach():
            watcher.close()

    def _detach(self) -> Watcher | None:
        watcher, self._watcher = self._watcher, None
        self.name = b""
        return watcher
