"""Blob files are spread over folders, and those from before the upgrade stay where they are."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from crc32c import crc32c

from fileserver.gateway.blob_file import BlobFile
from fileserver.host.blob_format import RUN_BLOBS, BlobDamaged, file_name, id_in
from fileserver.model.content.blobs import BlobId
from fileserver.model.versions import BLOB_FOLDERS_SINCE
from fileserver.server.blobs.directory import BlobDirectory
from raftnode.storage.errors import DiskHealth
from raftnode.storage.filesystem import OsFileSystem

DATA = b"content"
IDS = [BlobId(number, len(DATA), crc32c(DATA)) for number in (RUN_BLOBS - 1, RUN_BLOBS, 256 * RUN_BLOBS)]


class Flushes(OsFileSystem):
    def __init__(self) -> None:
        super().__init__()
        self.names = set()

    def flush_directory(self, path: Path) -> None:
        self.names.add(path.name)


def filled(place: Path, cluster_version: int = BLOB_FOLDERS_SINCE, filesystem=None) -> BlobDirectory:
    directory = BlobDirectory(filesystem or Flushes(), place, DiskHealth())
    directory.upgrade(cluster_version)
    for blob_id in IDS:
        directory.write(blob_id, [DATA])
    return directory


@pytest.mark.parametrize(("cluster_version", "parents"), [(7, 3 * ["content"]), (8, ["content", "01", "00"])])
def test_the_server_and_the_gateway_find_files_in_both_layouts(tmp_path, cluster_version, parents) -> None:
    directory = filled(tmp_path, cluster_version)
    directory.upgrade(BLOB_FOLDERS_SINCE)
    assert [directory.find(blob_id).parent.name for blob_id in IDS] == parents
    assert sorted(directory.recover()) == IDS
    for blob_id in IDS:
        assert directory.read(blob_id, [0]) == {0: DATA}
        with closing(BlobFile(directory.path, blob_id)) as file:
            assert asyncio.run(file.read(0, len(DATA))) == DATA


def test_a_blob_in_both_places_counts_once_and_leaves_no_copy(tmp_path) -> None:
    filled(tmp_path, BLOB_FOLDERS_SINCE - 1)
    directory = filled(tmp_path)
    assert directory.recover().count(IDS[1]) == 1
    directory.remove(IDS)
    assert not [*tmp_path.rglob("*.blob")]


def test_a_good_copy_at_the_top_stands_in_for_a_damaged_file(tmp_path) -> None:
    directory = filled(tmp_path)
    path = directory.path_of(IDS[1])
    intact = path.read_bytes()
    path.write_bytes(DATA)
    with pytest.raises(BlobDamaged, match="truncated"):
        directory.read(IDS[1], [0])
    (directory.path / file_name(IDS[1])).write_bytes(intact)
    assert directory.read(IDS[1], [0]) == {0: DATA}


def test_a_start_cleans_and_flushes_every_folder(tmp_path) -> None:
    leftover = filled(tmp_path).path / "01" / "next.tmp"
    leftover.touch()
    flushes = Flushes()
    BlobDirectory(flushes, tmp_path, DiskHealth()).recover()
    assert flushes.names == {tmp_path.name, "content", "00", "01"}
    assert not leftover.exists()


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_write_flushes_its_folder_and_the_parents_of_a_new_one(tmp_path, is_lost) -> None:
    flushes = Flushes()
    directory = filled(tmp_path, filesystem=flushes)
    directory.flush()
    if is_lost:
        shutil.rmtree(directory.path)
    directory.write(IDS[1], [DATA])
    flushes.names.clear()
    directory.flush()
    assert flushes.names == ({tmp_path.name, "content", "01"} if is_lost else {"01"})


def test_only_the_name_of_a_blob_has_an_id() -> None:
    assert id_in(file_name(IDS[0])) == IDS[0]
    assert id_in("next.tmp") is None
