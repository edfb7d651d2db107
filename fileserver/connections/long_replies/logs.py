"""Makes the replies to `log` in slices, so that other clients don't have to wait for long ones."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

import attrs

from fileserver.connections.backend import Backend, guarded
from fileserver.connections.long_replies.lists import ListRequester
from fileserver.protocol.history import gone_reply, log_line
from fileserver.protocol.replies import sized_reply
from fileserver.protocol.requests import Request
from fileserver.store.commands import Name
from fileserver.store.contents import Content
from fileserver.store.history import Change

TURN_CHANGES: Final = 100
"""How many changes to list in one turn, which takes about 0.1 ms."""


@attrs.define(eq=False)
class _Log:
    """A log that is being made."""

    requester: ListRequester
    changes: Iterator[tuple[Change, Content | None]]
    clock_us: int
    prefixes: tuple[Name, ...]
    pieces: list[bytes] = attrs.field(factory=list)


class Logs:
    """All logs that are being made."""

    __slots__ = ("_backend", "_open", "_wake", "slices")

    def __init__(self, backend: Backend, wake: Callable[[], None]) -> None:
        """``wake`` has to lead to calls of `turn`, until it returns False."""
        self._backend: Final = backend
        self._wake: Final = wake
        self._open: Final[deque[_Log]] = deque()
        self.slices = 0
        """How often a log has taken a whole turn."""

    def add(self, requester: ListRequester, request: Request, prefixes: tuple[Name, ...]) -> None:
        """List the changes from version ``argument`` to version ``exptime``, as the request's fields are used here.

        Only those of files whose names begin with one of the prefixes are listed.
        """
        store = self._backend.store
        first_version = store.history.first_version
        start = request.argument or first_version
        if start < first_version:
            requester.answer(gone_reply(first_version))
            return
        end = min(request.exptime or store.version, store.version) + 1
        # The copy is of the present moment. Most of it is shared.
        changes = store.history.copy().changes(start, end)
        self._open.append(_Log(requester, changes, self._backend.clock_us(), prefixes))
        self._wake()

    def turn(self) -> bool:
        """List some more changes of the log whose turn it is. Return True if there is more to do."""
        if self._open:
            log = self._open.popleft()
            guarded(log.requester, self._add_slice, log)
        return bool(self._open)

    def _add_slice(self, log: _Log) -> None:
        if log.requester.lost:
            return
        changes = [change for change, _ in islice(log.changes, TURN_CHANGES)]
        lines = [log_line(each, log.clock_us) for each in changes if each.name.startswith(log.prefixes)]
        log.pieces.append(b"".join(lines))
        if len(changes) < TURN_CHANGES:
            log.requester.answer(sized_reply(b"LOG", log.pieces))
        else:
            self.slices += 1
            self._open.append(log)
