"""The files of blobs: what was written is read back, and no damage goes unnoticed."""

from __future__ import annotations

import errno
import shutil
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
from crc32c import crc32c

from fileserver.host.blob_format import BlobDamaged, footer_bytes
from fileserver.model.content.blobs import BLOCK_BYTES, BlobId, as_blocks
from fileserver.server.blobs.directory import BlobDirectory
from lab.simulation.cluster.simulated_disk import Call, SimulatedCrash, SimulatedDisk
from raftnode.storage.errors import DiskFailed, DiskFull, DiskHealth
from raftnode.storage.filesystem import OsFileSystem

DATA = Random(0).randbytes(2 * BLOCK_BYTES + 9)
BLOCKS = as_blocks([DATA])
ID = BlobId(7, len(DATA), crc32c(DATA))


@pytest.fixture
def directory(tmp_path: Path) -> BlobDirectory:
    directory = BlobDirectory(OsFileSystem(), tmp_path, DiskHealth())
    directory.write(ID, BLOCKS)
    return directory


def on_simulated_disk() -> tuple[SimulatedDisk, BlobDirectory]:
    disk = SimulatedDisk()
    disk.make_directory(Path("/data"))
    return disk, BlobDirectory(disk, Path("/data"), DiskHealth())


def test_any_blocks_can_be_read(directory: BlobDirectory) -> None:
    assert directory.read(ID, ID.block_numbers) == dict(enumerate(BLOCKS))
    assert directory.read(ID, [2]) == {2: DATA[-9:]}


def test_what_a_crash_has_left_of_a_write_can_be_removed() -> None:
    disk, directory = on_simulated_disk()
    directory.recover()
    directory.write(ID, BLOCKS)
    disk.crash_at_call = disk.call_count + 2
    with pytest.raises(SimulatedCrash):
        directory.write(ID._replace(number=8), BLOCKS)
    disk.process_killed()
    assert len(disk.names(directory.path)) == 2
    directory.recover()
    assert disk.names(directory.path) == [directory.path_of(ID).name]


def test_other_files_are_ignored(directory: BlobDirectory) -> None:
    for name in "notes.txt", "0000000000000001-9999999-00000000.blob":
        (directory.path / name).touch()
    assert set(directory.ids()) == {ID}
    directory.remove([ID, ID])
    assert set(directory.ids()) == set()


def test_a_change_to_any_byte_of_a_block_or_the_footer_is_noticed(directory: BlobDirectory) -> None:
    path = directory.path_of(ID)
    intact = path.read_bytes()
    for offset in (0, BLOCK_BYTES, *range(len(DATA) - 1, len(DATA) + footer_bytes(ID))):
        path.write_bytes(intact[:offset] + bytes([intact[offset] ^ 1]) + intact[offset + 1 :])
        with pytest.raises(BlobDamaged):
            directory.read(ID, ID.block_numbers)


def test_a_truncated_missing_or_misnamed_file_is_damage(directory: BlobDirectory) -> None:
    other = ID._replace(number=8)
    directory.path_of(other).write_bytes(directory.path_of(ID).read_bytes())
    with pytest.raises(BlobDamaged, match="another file"):
        directory.read(other, [0])
    directory.path_of(ID).write_bytes(DATA)
    with pytest.raises(BlobDamaged, match="truncated"):
        directory.read(ID, [0])
    directory.path_of(ID).unlink()
    with pytest.raises(BlobDamaged, match="missing"):
        directory.read(ID, [0])


@pytest.mark.parametrize("blocks", [[*BLOCKS[:2], bytes(9)], [DATA], BLOCKS[:1]])
def test_wrong_bytes_are_not_written(directory: BlobDirectory, blocks: list[bytes]) -> None:
    with pytest.raises(BlobDamaged):
        directory.write(ID, blocks)
    assert directory.read(ID, [2]) == {2: DATA[-9:]}


def test_a_power_cut_leaves_a_whole_file_or_none() -> None:
    for seed in range(40):
        disk, directory = on_simulated_disk()
        disk.crash_at_call = disk.call_count + 1 + seed % 10
        is_flushed = False
        try:
            directory.write(ID, BLOCKS)
            directory.flush()
            is_flushed = True
        except SimulatedCrash:
            pass
        disk.power_cut(Random(seed))
        if not (is_flushed or directory.ids()):
            directory.write(ID, BLOCKS)
        assert directory.read(ID, ID.block_numbers) == dict(enumerate(BLOCKS))


def test_a_power_cut_leaves_only_whole_files_of_blobs_that_are_written_together() -> None:
    ids = [ID._replace(number=number, size=5, checksum=crc32c(b"small")) for number in range(1, 4)]
    for seed in range(60):
        disk, directory = on_simulated_disk()
        disk.crash_at_call = disk.call_count + 1 + seed % 20
        flushed = []
        with suppress(SimulatedCrash):
            directory.write_together([(blob_id, [b"small"]) for blob_id in ids])
            directory.flush()
            flushed = ids
        disk.power_cut(Random(seed))
        found = directory.recover()
        assert all(directory.read(blob_id, [0]) == {0: b"small"} for blob_id in {*found, *flushed})
        assert not directory.exists() or len(disk.names(directory.path)) == len(found)
    assert flushed


def test_removing_the_directory_during_a_write_is_no_failure_of_the_disk(tmp_path: Path) -> None:
    class Disturbed(OsFileSystem):
        def rename(self, source: Path, target: Path) -> None:
            shutil.rmtree(source.parent)
            super().rename(source, target)

    health = DiskHealth()
    with pytest.raises(FileNotFoundError):
        BlobDirectory(Disturbed(), tmp_path, health).write(ID, BLOCKS)
    directory = BlobDirectory(OsFileSystem(), tmp_path, health)
    directory.write(ID, BLOCKS)
    assert set(directory.ids()) == {ID}


def test_a_full_disk_leaves_nothing_behind() -> None:
    disk, directory = on_simulated_disk()
    disk.space_bytes = BLOCK_BYTES
    with pytest.raises(DiskFull):
        directory.write(ID, BLOCKS)
    assert disk.used_bytes() == 0


def test_errors_of_the_process_are_temporary_and_those_of_the_disk_are_not() -> None:
    disk, directory = on_simulated_disk()
    directory.write(ID, BLOCKS)
    disk.fail(Call.OPEN, errno.EMFILE, times=2)
    for call in lambda: directory.write(ID, BLOCKS), lambda: directory.read(ID, [0]):
        with pytest.raises(OSError, match="open files"):
            call()
    disk.fail(Call.READ, errno.EIO)
    with pytest.raises(BlobDamaged, match="Input/output"):
        directory.read(ID, [0])
    disk.fail(Call.WRITE, errno.EIO)
    for _ in range(2):
        with pytest.raises(DiskFailed):
            directory.write(ID, BLOCKS)
