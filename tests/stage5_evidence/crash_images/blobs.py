"""Crashes while the files of blobs are written and removed, and changed bytes in such a file.

After a crash, every flushed blob that wasn't removed must be there, every file with a blob's name must be complete,
and the next blob can be written. The simulator checks that entries and snapshots wait for the flush.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from random import Random
from unittest.mock import patch

from crc32c import crc32c

from fileserver.host.blob_format import BlobDamaged, file_name, footer_bytes
from fileserver.model.content.blobs import BLOCK_BYTES, BlobId
from fileserver.model.content.contents import cut
from fileserver.server.blobs import directory as directory_module
from fileserver.server.blobs.directory import BlobDirectory
from lab.simulation.cluster.simulated_disk import SimulatedCrash, SimulatedDisk
from raftnode.storage.errors import DiskFull, DiskHealth
from raftnode.storage.filesystem import FileSystem
from tests.stage3_raftnode.storage.storage_tools import DIRECTORY
from tests.stage5_evidence.crash_images.images import Disk, digest
from tests.stage5_evidence.crash_images.judge import Wrong
from tests.stage5_evidence.crash_images.recorder import Image, Operation, Promise, Recorder, disk_of


def _blob(number: int, size: int) -> tuple[BlobId, bytes]:
    data = Random(number).randbytes(size)
    return BlobId(number, size, crc32c(data)), data


BLOBS = dict(map(_blob, range(1, 8), (700, BLOCK_BYTES + 5_000, 1, 4_096, 9_000, 3_000, 600)))
FIRST, LARGE, TINY, EVEN, KILLED, REFUSED, NEXT = BLOBS


def _directory(filesystem: FileSystem) -> BlobDirectory:
    """Return a directory of blobs in the one place that images have."""
    with patch.object(directory_module, "DIRECTORY_NAME", DIRECTORY.name):
        return BlobDirectory(filesystem, DIRECTORY.parent, DiskHealth())


class _Recorder(Recorder):
    def flush_directory(self, path: Path) -> None:
        """Ignore the directory above, whose flush does nothing for the names of blobs."""
        if path == DIRECTORY:
            super().flush_directory(path)


def record() -> list[Operation]:
    """Write, repair and remove blobs, with a kill and a full disk in between. Promises have ids instead of states."""
    disk, written, flushed = SimulatedDisk(), set[BlobId](), set[BlobId]()
    recorder = _Recorder(disk, lambda: Promise(frozenset(flushed), frozenset()))
    directory = _directory(recorder)

    def write(*ids: BlobId) -> None:
        for blob_id in ids:
            directory.write(blob_id, cut(BLOBS[blob_id]))
            written.add(blob_id)

    def flush() -> None:
        directory.flush()
        flushed.update(written)
        recorder.returned()

    write(FIRST, LARGE, TINY)
    flush()
    directory.write_together([(blob_id, cut(BLOBS[blob_id])) for blob_id in (EVEN, FIRST)])
    written.add(EVEN)
    written.remove(TINY)
    flushed.remove(TINY)
    directory.remove([TINY])
    disk.crash_at_call = disk.call_count + 2
    with suppress(SimulatedCrash):
        write(KILLED)
    recorder.process_killed()
    write(KILLED)
    disk.space_bytes = disk.used_bytes() + 1_000
    with suppress(DiskFull):
        write(REFUSED)
    assert REFUSED not in written
    flush()
    return recorder.operations


def judge_crashes(operations: list[Operation], seed: int, images_per_boundary: int) -> frozenset[bytes]:
    """Check the images of each operation, and return their digests. Raises Wrong."""
    disk, digests = Disk(), set()
    for number, operation in enumerate(operations):
        disk.begin(operation)
        for how, image in disk.images(Random(f"{seed}/{number}"), images_per_boundary):
            if (wrong := next(_wrong_with(image, operation.promise), None)) is not None:
                raise Wrong(f"seed {seed}, blobs/{number} ({operation}): {how}\n{wrong}")
            digests.add(digest(image))
        disk.end(operation)
    return frozenset(digests)


def _wrong_with(image: Image, promise: Promise) -> Iterator[str]:
    directory = _directory(disk_of(image))
    directory.write(NEXT, cut(BLOBS[NEXT]))
    for blob_id in sorted({*directory.ids(), *promise.states, NEXT}):
        try:
            if _read(directory, blob_id) != BLOBS[blob_id]:
                yield f"{file_name(blob_id)} has other bytes"
        except BlobDamaged as damage:
            yield f"{file_name(blob_id)} can't be read: {damage}"


def _read(directory: BlobDirectory, blob_id: BlobId) -> bytes:
    return b"".join(directory.read(blob_id, blob_id.block_numbers).values())


def judge_changed_bytes(stride: int) -> int:
    """Change bytes of a file's content and every byte of its footer, and return how many. Raises Wrong."""
    disk = disk_of({})
    directory = _directory(disk)
    directory.write(LARGE, cut(BLOBS[LARGE]))
    offsets = [*range(0, LARGE.size, stride), *range(LARGE.size, LARGE.size + footer_bytes(LARGE))]
    for offset in offsets:
        disk.damage(directory.path_of(LARGE), offset, mask := 1 << offset % 8)
        with suppress(BlobDamaged):
            _read(directory, LARGE)
            raise Wrong(f"a blob is read although its byte {offset} has changed")
        disk.damage(directory.path_of(LARGE), offset, mask)
    return len(offsets)
