"""Makes the replies to `list` in slices, so that other clients don't have to wait for long ones.

A list shows the files as they were at one instant, through a view of the store (:mod:`fileserver.store.views`). If some
of them should have expired by then, the list waits until the store has removed them, and starts again. Files that
become due in the meantime are listed with one second left, so it never starts a third time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from fileserver.connections.backend import Backend, Failure, Flush, Requester, guarded
from fileserver.protocol.replies import list_line, sized_reply
from fileserver.protocol.requests import Request
from fileserver.store.commands import Name
from fileserver.store.views import StoreView

TURN_FILES: Final = 100
"""How many files to list in one turn, which takes about 0.1 ms."""
OPEN_VIEWS_MAX: Final = 4
"""How many lists to make at the same time: an open view holds memory and slows down every change."""
_LIST_FILES: Final = 20  # A list takes as long as this many files, in addition to its own.


class ListRequester(Requester, Protocol):
    """Gets the reply to a list."""

    @property
    def lost(self) -> bool:
        """True if nobody wants the reply any more."""


class _List:
    """A list that is being made."""

    __slots__ = (
        "_backend",
        "_clock_us",
        "_left",
        "_pieces",
        "_prefixes",
        "_request",
        "_view",
        "due_us",
        "has_waited",
        "requester",
    )

    def __init__(
        self, backend: Backend, requester: ListRequester, request: Request, prefixes: tuple[Name, ...]
    ) -> None:
        self.requester: Final = requester
        self.has_waited = False
        """True once it has waited for files to expire."""
        self._backend: Final = backend
        self._request: Final = request
        self._prefixes: Final = prefixes
        self._left = 0  # How many files may follow.
        self._view: StoreView | None = None
        self._clock_us = 0  # The cluster clock when the view was opened.
        self.due_us = 0
        """The latest deadline of a listed file that had passed when the view was opened; 0 if none had."""
        self._pieces: list[bytes] = []

    def add_slice(self) -> int:
        """List some more files, and return how many: 0 at the end."""
        if self._view is None:
            self._clock_us = self._backend.clock_us()
            start, self._left = self._request.part or (b"", self._backend.store.files)
            assert isinstance(start, bytes), "it is a name"
            self._view = self._backend.store.view(self._prefixes, start)
        clock_us = self._clock_us
        files = self._view.next_slice(min(TURN_FILES, self._left)) if self._left else []
        self._left -= len(files)
        self._pieces.append(b"".join([list_line(name, record, clock_us) for name, record in files]))
        self.due_us = max([self.due_us, *(each.deadline_us for _, each in files if each.deadline_us <= clock_us)])
        return len(files)

    def reply(self) -> list[bytes]:
        """Return the reply, once all files are listed."""
        return sized_reply(b"LIST", self._pieces)

    def close(self) -> None:
        """Close the view, which only does it itself if it was read to its end."""
        if self._view is not None:
            self._view.close()
        self._view = None

    def start_again(self) -> None:
        """Drop what has been listed."""
        self.close()
        self.due_us = 0
        self._pieces = []


class Lists:
    """All lists that are being made; see the module's docstring."""

    __slots__ = ("_backend", "_flush", "_open", "_waiting", "_wake", "slices")

    def __init__(self, backend: Backend, flush: Flush, wake: Callable[[], None]) -> None:
        """``wake`` has to lead to calls of `turn`, until it returns False."""
        self._backend: Final = backend
        self._flush: Final = flush
        self._wake: Final = wake
        self._waiting: Final[deque[_List]] = deque()
        self._open: Final[deque[_List]] = deque()
        self.slices = 0
        """How often a list has taken a whole turn."""

    def add(self, requester: ListRequester, request: Request, prefixes: tuple[Name, ...]) -> None:
        """List the files whose names begin with one of the prefixes, or a part of them."""
        self._waiting.append(_List(self._backend, requester, request, prefixes))
        self._wake()

    def turn(self) -> bool:
        """List about `TURN_FILES` files, of each list in turn. Return True if there is more to do."""
        listed = 0
        while listed < TURN_FILES:
            if self._waiting and len(self._open) < OPEN_VIEWS_MAX:
                self._open.append(self._waiting.popleft())
            if not self._open:
                return False
            current = self._open.popleft()
            listed += _LIST_FILES + (guarded(current.requester, self._add_slice, current) or 0)
        return bool(self._open or self._waiting)

    def _add_slice(self, current: _List) -> int:
        if current.requester.lost:
            current.start_again()
            return 0
        count = current.add_slice()
        self.slices += count == TURN_FILES
        if count:
            self._open.append(current)
        elif current.due_us and not current.has_waited:
            self._wait_for_expiry(current)
        else:
            current.close()
            current.requester.answer(current.reply())
        return count

    def _wait_for_expiry(self, current: _List) -> None:
        """Start again when the store has removed the files that should have expired."""

        def go_on(failure: Failure | None) -> None:
            if failure is None:
                self._waiting.append(current)
                self._wake()
            else:
                current.requester.failed(failure)
                self._flush()

        due_us = current.due_us
        current.has_waited = True
        current.start_again()
        self._backend.wait_for_clock(due_us, go_on)
