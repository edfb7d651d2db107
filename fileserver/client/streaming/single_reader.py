"""Keeps two threads or tasks from advancing one iterator at the same time."""

from __future__ import annotations

import threading
from typing import Final, NamedTuple

from fileserver.client.core.driver import Driver
from fileserver.client.forks import OriginalProcess


class _Reader(NamedTuple):
    origin: OriginalProcess
    home: object
    thread_id: int


class SingleReader:
    """A context manager around each step of an iterator. It refuses a second reader, which would lose items."""

    def __init__(self, driver: Driver, what: str) -> None:
        """``what`` names the iterator in errors."""
        self._driver: Final = driver
        self._what: Final = what
        self._slot: Final[dict[str, _Reader]] = {}
        """Holds the reader during a step. ``setdefault`` claims it atomically, without a mutex."""

    def __enter__(self) -> None:
        caller = _Reader(OriginalProcess(), self._driver.home(), threading.get_ident())
        reader = self._slot.setdefault("reader", caller)
        if reader is caller:
            return
        reader.origin.check(self._what)  # A step that was in progress at a fork stays half done in the child.
        if not self._driver.is_blocking:
            raise RuntimeError(f"another task is waiting for this {self._what}: give each task its own")
        if reader.thread_id != caller.thread_id:  # A thread finds its own claim if a signal has cut `__exit__` short.
            raise RuntimeError(f"another thread is waiting for this {self._what}: give each thread its own")

    def __exit__(self, *_: object) -> None:
        self._slot.clear()

    def check_loop(self) -> None:
        """Raise RuntimeError if a task of another event loop is waiting, since this one couldn't wake it."""
        reader = self._slot.get("reader")
        if reader is None or reader.origin.is_inherited:
            return
        if reader.home != self._driver.home():
            raise RuntimeError(f"a task of another event loop is waiting for this {self._what}: close it in that loop")
