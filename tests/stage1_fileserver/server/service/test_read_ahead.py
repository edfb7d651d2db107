"""A dump loads the small files of a page together, and each of them once."""

from __future__ import annotations

import pytest

from fileserver.backup.saving import EVERYTHING
from fileserver.model.commands import Seal, Write
from fileserver.model.content.contents import extents_of
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.replies import encode_lost_file
from tests.support.fake_backend import Client

FILES = {b"file-%d" % number: b"%c" % (ord("a") + number) * 5000 for number in range(5)}
BACKUP = b"".join(encode_request(EVERYTHING))


def dumped(request: bytes, lost: bytes = b"") -> bytes:
    """Return the reply of a server that has `FILES` only on disk, and reads them in reverse order."""
    client = Client()
    disk = {}
    for name, content in FILES.items():
        client.backend.apply(Write(name, content))
        client.backend.apply(Seal(name, client.backend.store.lookup(name).version))
        (extent,) = extents_of(client.backend.store.lookup(name).content)
        extent.blob.blocks = {}
        disk[extent.blob.id] = None if name == lost else [content]
    reply = client.asks(request)
    assert len(client.backend.loads) == len(FILES)
    while client.backend.loads:
        extent, done = client.backend.loads.pop()
        done(disk.pop(extent.blob.id, None))  # A second read of a file would fail.
        reply += client.asks(b"")
    return reply


@pytest.mark.parametrize("request_line", [b"dump\r\n", BACKUP])
def test_all_files_arrive_in_order(request_line: bytes) -> None:
    reply = dumped(request_line)
    assert [line for line in reply.split(b"\r\n") if len(line) == 5000] == [*FILES.values()]
    assert reply.endswith(b"END\r\n")


def test_a_backup_leaves_out_only_the_lost_file() -> None:
    reply = dumped(BACKUP, lost=b"file-2")
    assert [name for name, content in FILES.items() if content not in reply] == [b"file-2"]
    assert encode_lost_file(b"file-2") in reply
    assert reply.endswith(b"END\r\n")


def test_a_plain_dump_ends_at_the_lost_file() -> None:
    reply = dumped(b"dump\r\n", lost=b"file-2")
    assert [name for name, content in FILES.items() if content in reply] == [b"file-0", b"file-1"]
    assert not reply.endswith(b"END\r\n")
