"""Loads all small files of a dump's page at once, so that their reads share a trip to a thread.

The dump then sends the bytes that were loaded, since the cache may have no room for them. A page has little content
before its last file, which bounds the memory.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from functools import partial
from typing import Final

from fileserver.model.content.contents import PIECE_BYTES, pieces_of
from fileserver.model.files import File, Name
from fileserver.server.service.backend import Load


class ReadAhead:
    """Contains the names of the files that it loads: the small ones with content in blobs."""

    def __init__(self, files: Iterable[tuple[Name, File]], load: Load, resume: Callable[[], None]) -> None:
        """Begin to load. ``resume`` is called when the file that `loaded` waits for is ready."""
        self._resume: Final = resume
        self._awaited: Name | None = None
        self._parts: Final[dict[Name, dict[int, bytes | None]]] = {}
        """The pieces of each file that have arrived, by their place. None stands for a lost one."""
        self._counts: Final[dict[Name, int]] = {}
        for name, file in files:
            if type(file.content) is not bytes and file.size <= PIECE_BYTES:
                self._begin(name, file, load)

    def _begin(self, name: Name, file: File, load: Load) -> None:
        pieces = pieces_of(file.content)
        self._parts[name] = {}
        self._counts[name] = len(pieces)
        for place, piece in enumerate(pieces):
            if isinstance(piece, bytes):
                self._arrived(name, place, [piece])
            elif cached := piece.from_memory():
                self._arrived(name, place, cached)
            else:
                load(piece, partial(self._arrived, name, place))

    def _arrived(self, name: Name, place: int, loaded: list[bytes] | None) -> None:
        self._parts[name][place] = None if loaded is None else b"".join(loaded)
        if name == self._awaited and self.is_ready(name):
            self._resume()

    def __contains__(self, name: Name) -> bool:
        """Return whether a file is loaded here."""
        return name in self._parts

    def is_ready(self, name: Name) -> bool:
        """Return whether each piece of a file has arrived or is lost."""
        return len(self._parts[name]) == self._counts[name]

    def loaded(self, name: Name, file: File) -> Generator[None, None, File | None]:
        """Pause until a file is ready, and return it with its content in memory; None if that is lost."""
        self._awaited = name
        while not self.is_ready(name):
            yield None
        parts = [part for _, part in sorted(self._parts[name].items()) if part is not None]
        return file._replace(content=b"".join(parts)) if len(parts) == self._counts[name] else None
