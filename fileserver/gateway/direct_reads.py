"""Reads the large content of a download from the server's files, so that it needn't pass through the server's loop.

The ordinary download stays open and unread meanwhile. That makes the server keep the files, even if the content is
deleted. What isn't in an intact file comes from the server, which also repairs the damage.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path
from typing import Final

from fileserver.client.errors import ClientError
from fileserver.client.session import Download
from fileserver.gateway.upstreams import Upstream, content_of
from fileserver.host.blob_format import BlobDamaged, check_blocks, file_name, footer_bytes
from fileserver.model.answers import Excerpt, Locations
from fileserver.model.blobs import BLOCK_BYTES, BlobId, Location
from fileserver.model.contents import bytes_of
from fileserver.model.files import Name
from fileserver.model.queries import Locate, ReadRange

DIRECT_BYTES_MIN: Final = 2 << 20
"""Below this, the server has sent most of the content by the time that it has said where the files are."""
_STEP_BYTES: Final = 8 * BLOCK_BYTES


def file_content(
    upstream: Upstream, download: Download, name: Name, start: int, beginning: bytes = b""
) -> AsyncGenerator[bytes, None]:
    """Yield what has been read already, and then the rest of a `ReadRange`'s download, which begins at ``start``."""
    if upstream.blob_directory is None or download.streamed_bytes < DIRECT_BYTES_MIN:
        return content_of(download, beginning)
    assert isinstance(download.item, Excerpt), "it is the answer to a ReadRange"
    rest = Locate(name, start, download.streamed_bytes, download.item.file.version)
    return _read(upstream, upstream.blob_directory, download, rest, beginning)


async def _read(
    upstream: Upstream, directory: Path, download: Download, rest: Locate, beginning: bytes
) -> AsyncGenerator[bytes, None]:
    if beginning:
        yield beginning
    sent_bytes = 0
    with suppress(ClientError):  # The version may have left the history, and then only the download has it.
        async for piece in _read_located(upstream, directory, rest):
            sent_bytes += len(piece)
            yield piece
    while sent_bytes < rest.length and (piece := await download.read()):
        if (new_bytes := rest.length - download.streamed_bytes - sent_bytes) > 0:
            sent_bytes += new_bytes
            yield piece[-new_bytes:]


async def _read_located(upstream: Upstream, directory: Path, rest: Locate) -> AsyncGenerator[bytes, None]:
    """Yield the content in order, each step from a file if possible. Yield nothing if it has no files."""
    locations = [*reversed((await upstream.ask(rest, Locations)).extents)]
    offset, end = rest.start, rest.start + rest.length if locations else 0
    while offset < end:
        location = locations[-1] if locations else None
        if location is not None and offset >= location.offset:
            start = location.start + offset - location.offset
            size = min(location.end, start - start % BLOCK_BYTES + _STEP_BYTES) - start
            piece = await asyncio.to_thread(_read_file, directory, location, start, start + size)
            if start + size == location.end:
                locations.pop()
        else:
            size, piece = min((end if location is None else location.offset) - offset, _STEP_BYTES), None
        yield piece or bytes_of((await upstream.ask(ReadRange(rest.name, offset, size, rest.version), Excerpt)).content)
        offset += size


def _read_file(directory: Path, location: Location, start: int, end: int) -> bytes | None:
    """Read and check a range of a blob. Return None if its file is missing or damaged."""
    blob_id, first = location.blob_id, start // BLOCK_BYTES
    offset = first * BLOCK_BYTES
    try:
        with (directory / file_name(blob_id)).open("rb", buffering=0) as file:
            data = os.pread(file.fileno(), min(end + -end % BLOCK_BYTES, blob_id.size) - offset, offset)
            footer = os.pread(file.fileno(), footer_bytes(blob_id), blob_id.size)
        check_blocks(blob_id, footer, _blocks_of(blob_id, data, first, end))
    except (OSError, BlobDamaged):
        return None
    return data[start - offset : end - offset]


def _blocks_of(blob_id: BlobId, data: bytes, first: int, end: int) -> dict[int, memoryview]:
    view, numbers = memoryview(data), blob_id.block_numbers[first : -(-end // BLOCK_BYTES)]
    return {number: view[(number - first) * BLOCK_BYTES :][:BLOCK_BYTES] for number in numbers}
