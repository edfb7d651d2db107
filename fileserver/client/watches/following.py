"""How the iterators over changes and over leaders are opened and closed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, Self, TypeVar

from fileserver.client.core.driver import Driver
from fileserver.client.streaming.single_reader import SingleReader

T = TypeVar("T")
_ENTERED_AGAIN: Final = "this watch was closed at the end of its block: ask the client for a new one"


class Following:
    """What blocking watches of files and of leaders share: how they end."""

    def __init__(self, stop: Callable[[], None]) -> None:
        self._stop: Final = stop
        self._has_exited = False

    def __enter__(self) -> Self:
        if self._has_exited:
            raise RuntimeError(_ENTERED_AGAIN)
        return self

    def __exit__(self, *_: object) -> None:
        self._has_exited = True
        self.close()

    def __del__(self) -> None:
        self.close()

    def close(self) -> None:
        """End the watch. If a thread is waiting for it, that thread gets nothing more."""
        self._stop()


class AsyncFollowing:
    """What async watches of files and of leaders share: how they begin and end, and that one task waits at a time."""

    def __init__(self, driver: Driver, start: Callable[[], Awaitable[None]], stop: Callable[[], None]) -> None:
        self._start: Final = start
        self._stop: Final = stop
        self._reader: Final = SingleReader(driver, "watch")
        self._driver: Final = driver
        self._home: object = None
        """Where the watch was used last."""
        self._has_begun = False
        self._has_exited = False
        self._may_begin_late = False

    @property
    def is_at_home(self) -> bool:
        """Whether the caller runs in the event loop that uses the watch."""
        return self._home == self._driver.home()

    async def __aenter__(self) -> Self:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        if self._has_exited:
            raise RuntimeError(_ENTERED_AGAIN)
        with self._reader:
            self._home = self._driver.home()
            if not self._has_begun:
                await self._start()
                self._has_begun = True
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
        self._has_exited = True

    def __aiter__(self) -> Self:
        self._may_begin_late = True
        return self

    def __del__(self) -> None:
        self._stop()

    async def close(self) -> None:
        """End the watch. If a task is waiting for it, that task gets nothing more."""
        self._reader.check_loop()
        self._stop()
        self._has_begun = True

    async def _step(self, wait: Callable[[], Awaitable[T]]) -> T:
        if not self._has_begun:
            if not self._may_begin_late:  # The caller expects the changes since `watch()`, which are lost.
                raise RuntimeError("the watch hasn't begun: use it in `async with`")
            await self.__aenter__()
        with self._reader:
            self._home = self._driver.home()
            return await wait()
