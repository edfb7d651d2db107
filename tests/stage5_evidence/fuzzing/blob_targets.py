"""Fuzz targets for blobs: their files, and the messages about them."""

from __future__ import annotations

from collections.abc import Hashable
from pathlib import Path
from typing import Final

from crc32c import crc32c

from fileserver.host import blob_format
from fileserver.host.blob_format import BlobDamaged, encode_footer
from fileserver.model.content.blobs import BlobId
from fileserver.server.blobs import directory, messages
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.messages import (
    BlobAhead,
    BlobBundle,
    BlobList,
    BlobMessage,
    Kind,
    StagingKey,
    Step,
    decode,
)
from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.attachments import ApplicationMessage
from raftnode.storage.errors import DiskHealth
from raftnode.storage.filesystem import OpenMode, write_all
from tests.stage5_evidence.fuzzing.target import Target

CONTENT: Final = b"the bytes of a blob"
ID: Final = BlobId(5, len(CONTENT), crc32c(CONTENT))


def run_file(data: bytes) -> Hashable:
    """Read a file, which must yield the blob's bytes or nothing."""
    disk = SimulatedDisk()
    blobs = BlobDirectory(disk, Path("/data"), DiskHealth())
    disk.make_directory(blobs.path)
    write_all(disk, disk.open(blobs.path_of(ID), OpenMode.CREATE), [data], 0, flush=False)
    assert blobs.read(ID, ID.block_numbers) == {0: CONTENT}
    return len(data) % 2


def run_message(data: bytes) -> Hashable:
    """Decode a kind, followed by strings that are separated by bars."""
    message = ApplicationMessage(sum(data[:1]), tuple(data[1:].split(b"|")))
    decoded = decode(message)
    assert decoded.encode() == message
    return message.kind, min(len(decoded[-1]), 3)


def message_examples() -> list[bytes]:
    encoded = [
        BlobMessage(kind, ID, 0, (CONTENT,) if kind in (Kind.BLOCKS, Kind.PUSH) else ()).encode() for kind in Kind
    ]
    encoded += [BlobList(step, (ID, ID)).encode() for step in Step]
    encoded.append(BlobAhead(StagingKey(1, 2), (CONTENT,)).encode())
    encoded += [BlobBundle((ID, ID), contents).encode() for contents in ((), (CONTENT, b""))]
    return [bytes([each.kind]) + b"|".join(each.strings) for each in encoded]


BLOB_FILE = Target(
    "blob-file", (directory, blob_format), run_file, (BlobDamaged,), lambda: [CONTENT + encode_footer(ID, [CONTENT])]
)
BLOB_MESSAGE = Target("blob-message", (messages,), run_message, (ValueError,), message_examples, tokens=(b"|",))
