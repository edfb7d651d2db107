"""Reads checked ranges of one blob's file without blocking the event loop.

What the kernel has cached is read at once, since the way through a thread takes longer than the copy. The client gets
the very bytes that were checked. ``sendfile`` would save a copy, but would send whatever the file has by then.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import ExitStack, suppress
from io import FileIO
from pathlib import Path
from typing import Final

from fileserver.gateway.http.budget import refuse_spare
from fileserver.host.blob_format import BlobDamaged, check_blocks, footer_bytes, places_of
from fileserver.model.content.blobs import BLOCK_BYTES, BlobId

_ONLY_IF_CACHED: Final[int] = getattr(os, "RWF_NOWAIT", 0)


class BlobFile:
    """A blob's file, which is opened by the first read. Close it at the end."""

    def __init__(self, directory: Path, blob_id: BlobId) -> None:
        self._directory: Final = directory
        self._id: Final = blob_id
        self._opened: tuple[FileIO, bytes] | None = None

    def close(self) -> None:
        """Close the file if it has been opened."""
        if self._opened is not None:
            file, _ = self._opened
            file.close()

    async def read(self, start: int, end: int) -> bytearray | None:
        """Return a range of the blob; None if its file is missing, damaged or can't be opened."""
        first = start // BLOCK_BYTES
        offset = first * BLOCK_BYTES
        try:
            if self._opened is None:
                self._opened = await asyncio.to_thread(self._open)  # This also gives the other connections a turn.
            file, footer = self._opened
            block_end = end + -end % BLOCK_BYTES  # Checksums cover whole blocks, so round up.
            data = bytearray(min(block_end, self._id.size) - offset)
            if not _fill_from_cache(file, data, offset):
                await asyncio.to_thread(_fill, file, data, offset)
            check_blocks(self._id, footer, _blocks_in(data, first))
        except (OSError, BlobDamaged):
            return None
        del data[end - offset :]
        del data[: start - offset]
        return data

    def _find(self) -> FileIO:
        *in_folders, at_top = places_of(self._id)
        for place in in_folders:
            with suppress(FileNotFoundError):
                return FileIO(self._directory / place)
        return FileIO(self._directory / at_top)

    def _open(self) -> tuple[FileIO, bytes]:
        with ExitStack() as on_failure:
            file = on_failure.enter_context(self._find())
            refuse_spare(file.fileno())
            footer = os.pread(file.fileno(), footer_bytes(self._id), self._id.size)
            on_failure.pop_all()
        return file, footer


def _blocks_in(data: bytearray, first: int) -> dict[int, memoryview]:
    view = memoryview(data)
    starts = range(0, len(data), BLOCK_BYTES)
    return {number: view[at : at + BLOCK_BYTES] for number, at in enumerate(starts, first)}


def _fill(file: FileIO, data: bytearray, offset: int) -> None:
    """Read as much as there is. If the file is too short, a checksum will be wrong."""
    os.preadv(file.fileno(), [data], offset)


def _fill_from_cache(file: FileIO, data: bytearray, offset: int) -> bool:
    """Return whether all of the range was cached. Some file systems can't tell."""
    with suppress(OSError):
        return bool(_ONLY_IF_CACHED) and os.preadv(file.fileno(), [data], offset, _ONLY_IF_CACHED) == len(data)
    return False
