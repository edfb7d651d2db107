"""A scrape of the metrics starts a survey, which mustn't stall the server. Stage 4 checks its results."""

from __future__ import annotations

from pathlib import Path

import trio

from fileserver.host.blob_format import file_name
from fileserver.model.commands import BeginUpload
from fileserver.server.resources.directory_survey import survey
from tests.support.store.commands import copy, new_store, propose, run, write
from tests.support.store.packing import EAGER, sealing, store_with


class Steps(trio.abc.Instrument):
    count = 0

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        self.count += 1


def test_uploads_without_parts_are_surveyed_in_steps(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("fileserver.server.resources.directory_survey._PIECES_PER_STEP", 10)
    store, steps = new_store(), Steps()
    run(store, *[propose(BeginUpload(b"f", b"%d" % number)) for number in range(1000)])
    assert trio.run(survey, store, tmp_path, instruments=[steps])
    assert steps.count >= 100


async def test_a_survey_lets_go_of_files_that_a_snapshot_replaces(tmp_path: Path) -> None:
    freed: list[int] = []

    class Counted(bytes):
        def __del__(self) -> None:
            freed.append(1)

    store, results = new_store(), []
    run(store, *[write(b"%d" % number) for number in range(8000)])
    for shard in store.table.files.shards:
        shard[Counted(b"marker")] = next(iter(shard.values()))
    shards = len(store.table.files.shards)
    del shard

    async def run_survey() -> None:
        results.append(await survey(store, tmp_path))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_survey)
        for _ in range(2):
            await trio.lowlevel.checkpoint()
        list(store.unload())
        assert len(freed) == shards
    assert results == [None]


async def test_the_blobs_of_packed_files_count_as_files(tmp_path: Path) -> None:
    store = store_with(EAGER)
    content = b"medium" * 900
    run(store, write(b"a", content), sealing(b"a"), *(copy(b"a", name) for name in (b"b", b"c", b"d")))
    assert store.table.files.packed.files == 4
    (blob_id,) = store.sealer.table.ids()
    (tmp_path / file_name(blob_id)).write_bytes(content)
    sizes = await survey(store, tmp_path)
    assert sizes["files"] > 0
    assert sizes["history"] == 0
