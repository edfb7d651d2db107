"""Replies that wait behind content which has to be read from disk first.

Content is loaded only a little ahead of what the client has read, so a reply of any size takes little memory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from fileserver.model.blobs import BLOCK_BYTES, Extent
from fileserver.model.contents import Piece
from fileserver.server.service.backend import Load

LOADED_AT_ONCE_BYTES: Final = 8 * BLOCK_BYTES


class _Head(bytes):
    """The beginning of a reply. It waits for the first content, so that an error can still take its place."""

    __slots__ = ()


class Backlog:
    """The part of one connection's output from the first extent on."""

    __slots__ = ("_is_loading", "_load", "_on_failure", "_on_loaded", "_pieces", "size_bytes")

    def __init__(self, load: Load, on_loaded: Callable[[], None], on_failure: Callable[[bool], None]) -> None:
        """``on_failure`` is told whether the output so far ends with a complete reply."""
        self.size_bytes = 0
        self._load: Final = load
        self._on_loaded: Final = on_loaded
        self._on_failure: Final = on_failure
        self._pieces: Final[deque[Piece]] = deque()
        self._is_loading = False

    def add(self, pieces: Sequence[Piece], *, is_whole_reply: bool) -> None:
        """Add output."""
        self.size_bytes += sum(map(len, pieces))
        if is_whole_reply and len(pieces) > 1 and isinstance(pieces[0], bytes) and isinstance(pieces[1], Extent):
            pieces = [_Head(pieces[0]), *pieces[1:]]
        self._pieces.extend(filter(None, pieces))

    def clear(self) -> None:
        """Drop everything, and ignore what is being loaded."""
        self._pieces.clear()
        self.size_bytes = 0

    def take(self, wanted_bytes: int) -> list[bytes]:
        """Remove and return about ``wanted_bytes`` of output, if it is in memory. Begin to load what follows."""
        pieces, taken = self._pieces, []
        while pieces and wanted_bytes > 0 and not self._is_loading:
            first = pieces[0]
            place = int(type(first) is _Head)
            if isinstance(extent := pieces[place], Extent):
                self._expand(place, extent)
            else:
                assert isinstance(first, bytes), "it is a head, or the piece that was just looked at"
                taken.append(first)
                pieces.popleft()
                wanted_bytes -= len(first)
                self.size_bytes -= len(first)
        return taken

    def _expand(self, place: int, extent: Extent) -> None:
        """Replace the beginning of an extent by its bytes, now or later."""
        beginning = extent[: LOADED_AT_ONCE_BYTES - extent.start % BLOCK_BYTES]
        if loaded := beginning.from_memory():
            self._replace(place, loaded)
        else:
            self._is_loading = True
            self._load(beginning, partial(self._loaded, place))

    def _replace(self, place: int, loaded: list[bytes]) -> None:
        pieces = self._pieces
        *head, extent = [pieces.popleft() for _ in range(place + 1)]
        if rest := extent[sum(map(len, loaded)) :]:
            pieces.appendleft(rest)
        pieces.extendleft(reversed([*head, *loaded]))

    def _loaded(self, place: int, loaded: list[bytes] | None) -> None:
        self._is_loading = False
        if not self._pieces:
            return
        if loaded is None:
            self._on_failure(place > 0)
        else:
            self._replace(place, loaded)
            self._on_loaded()
