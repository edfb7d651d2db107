"""Sends dumps: the files with their contents, all as they were at one version.

A dump reads a view of the store (:mod:`fileserver.store.views`) while the store keeps changing. It takes the next files
only when the client has received most of the previous ones, so its output needs little memory, however long it is. The
view needs memory for files that change before it gets to them. If clients read so slowly that this exceeds
`SAVED_BYTES_MAX`, their dumps end with an error.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol

from fileserver.connections.backend import Backend, Failure, FailureKind, Flush, Requester, guarded
from fileserver.protocol.replies import DUMP_END, dump_head, dumped_files, settings_part
from fileserver.store.commands import Name
from fileserver.store.settings import ClusterSettings

TURN_FILES: Final = 100
"""How many files to send in one turn, which takes about 0.1 ms."""
TURN_BYTES: Final = 256 * 1024
OPEN_MAX: Final = 4
"""How many dumps there may be at the same time, since each slows down every change."""
SAVED_BYTES_MAX: Final = 1 << 30
"""How much memory all dumps together may take for old contents."""
_BUSY_SECONDS: Final = 10


class DumpRequester(Requester, Protocol):
    """Gets the reply to a dump."""

    @property
    def lost(self) -> bool:
        """True if nobody wants the reply any more."""

    def add_part(self, part: Sequence[bytes], go_on: Callable[[], None]) -> None:
        """Take a part of the reply, and call ``go_on`` for more; also when the client is lost."""


class _Dump:
    """A dump that is being sent."""

    __slots__ = ("clock_us", "flags", "requester", "view")

    def __init__(self, backend: Backend, requester: DumpRequester, prefixes: tuple[Name, ...]) -> None:
        self.requester: Final = requester
        self.clock_us: Final = backend.clock_us()
        self.view: Final = backend.store.view(prefixes)
        self.flags: Final = backend.store.all_flags()


class Dumps:
    """All dumps that are being sent; see the module's docstring."""

    __slots__ = ("_backend", "_flush", "_open", "_ready", "_wake", "slices")

    def __init__(self, backend: Backend, flush: Flush, wake: Callable[[], None]) -> None:
        """``wake`` has to lead to calls of `turn`, until it returns False."""
        self._backend: Final = backend
        self._flush: Final = flush
        self._wake: Final = wake
        self._open: Final[dict[_Dump, None]] = {}
        self._ready: Final[deque[_Dump]] = deque()
        self.slices = 0
        """How many have been sent."""

    def add(self, requester: DumpRequester, prefixes: tuple[Name, ...], *, with_settings: bool = False) -> None:
        """Send the files whose names begin with one of the prefixes, once the store has removed expired ones.

        ``with_settings`` adds the users and quotas of the same moment.
        """

        def begin(failure: Failure | None) -> None:
            if failure is None:
                self._begin(requester, prefixes, with_settings)
            else:
                requester.failed(failure)
            self._flush()

        deadline_us = self._backend.store.next_deadline_us()
        if deadline_us is not None and deadline_us <= self._backend.clock_us():
            self._backend.wait_for_clock(deadline_us, begin)
        else:
            self._begin(requester, prefixes, with_settings)

    def _begin(self, requester: DumpRequester, prefixes: tuple[Name, ...], with_settings: bool) -> None:
        if requester.lost:
            return
        if len(self._open) >= OPEN_MAX:
            why = f"{OPEN_MAX} other clients are reading dumps from this server"
            requester.failed(Failure(FailureKind.BUSY, why, retry_seconds=_BUSY_SECONDS))
            return
        store = self._backend.store
        dump = _Dump(self._backend, requester, prefixes)
        self._open[dump] = None
        head = [dump_head(store.version, sum(map(store.count, prefixes)))]
        if with_settings:
            head = [*settings_part(ClusterSettings.of(store.users, store.quotas).encode()), *head]
        requester.add_part(head, partial(self._go_on, dump))

    def _go_on(self, dump: _Dump) -> None:
        self._ready.append(dump)
        self._wake()

    def turn(self) -> bool:
        """Send some files of the dump that has waited longest for its turn. Return True if there is more to do."""
        if self._ready:
            dump = self._ready.popleft()
            guarded(dump.requester, self._send_slice, dump)
        return bool(self._ready)

    def _send_slice(self, dump: _Dump) -> None:
        if dump not in self._open:
            return
        if dump.requester.lost:
            self._close(dump)
        elif files := dump.view.next_slice(TURN_FILES, TURN_BYTES):
            self.slices += 1
            dump.requester.add_part(dumped_files(files, dump.clock_us, dump.flags), partial(self._go_on, dump))
        else:
            self._close(dump)
            dump.requester.answer(DUMP_END)

    def _close(self, dump: _Dump) -> None:
        del self._open[dump]
        dump.view.close()

    def limit_memory(self) -> None:
        """End the dumps that take most memory until the others take little enough. Call this regularly."""
        while sum(dump.view.saved_bytes for dump in self._open) > SAVED_BYTES_MAX:
            largest = max(self._open, key=lambda dump: dump.view.saved_bytes)
            self._close(largest)
            why = "the files change faster than the client reads them"
            largest.requester.failed(Failure(FailureKind.BUSY, why, retry_seconds=_BUSY_SECONDS))
