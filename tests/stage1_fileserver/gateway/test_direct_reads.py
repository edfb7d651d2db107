"""Downloads that the gateway reads from the server's files."""

import asyncio
import weakref
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from fileserver.gateway.blob_file import BlobFile
from fileserver.gateway.direct_reads import open_range
from fileserver.model.answers import Locations
from fileserver.model.content.blobs import Location

SIZE_BYTES = 2 << 20


class Piece(bytearray):
    """Content that supports weak references."""


@pytest.mark.parametrize("beginning_bytes", [0, 1000])
def test_a_suspended_download_does_not_hold_the_piece_that_is_being_sent(monkeypatch, beginning_bytes):
    """With TLS, the transport holds a copy for as long as a slow client reads."""

    async def read(_file, start, end):
        return Piece(end - start)

    monkeypatch.setattr(BlobFile, "read", read)
    extent = Location(blob_id=None, offset=beginning_bytes, start=0, end=SIZE_BYTES)
    download = AsyncMock(item=Locations([extent]))
    upstream = SimpleNamespace(blob_directory=Path("blobs"), download=AsyncMock(return_value=download))

    async def send_all():
        sent_bytes = 0
        async for piece in await open_range(upstream, b"video", 1, beginning_bytes, SIZE_BYTES, Piece(beginning_bytes)):
            sent_bytes += len(piece)
            reference = weakref.ref(piece)
            del piece
            assert reference() is None
        return sent_bytes

    assert asyncio.run(send_all()) == beginning_bytes + SIZE_BYTES
