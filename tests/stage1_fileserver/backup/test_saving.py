"""A backup survives the failure of the server that it comes from."""

from __future__ import annotations

import tracemalloc
from functools import partial
from io import BytesIO
from pathlib import Path

import pytest
import trio

from fileserver.backup.archive import ArchiveReader
from fileserver.backup.dumps import Interrupted
from fileserver.backup.saving import ATTEMPTS, EVERYTHING, save, save_to_file
from fileserver.client import Client
from fileserver.protocol.replies import encode_lost_file
from tests.support.backups.progress import Count
from tests.support.scripted_server import Script, in_thread, scripted

FILE = b"FILE 1 3 0 a @7 {}\r\nabc\r\n"
STOPPED = b"DUMP 3 9\r\n" + FILE + b"ERR_BUSY 0 closes\r\n"
CUT_OFF = b"DUMP 3 9\r\n" + FILE + b"FILE 3 9000000 0 large @7 {}\r\nthe server closes"
WHOLE = b"DUMP 2 1\r\n" + FILE + b"END\r\n"


async def test_a_backup_starts_again_with_the_next_server() -> None:
    progress, file = Count(), BytesIO()
    async with scripted(Script(STOPPED), Script(WHOLE)) as servers:
        with Client(servers, timeout_seconds=10) as client:
            dump = await in_thread(lambda: save(client, file, progress))
    assert (dump.head.version, progress.files, progress.size_bytes) == (2, 1, 3)
    assert b"".join(ArchiveReader(BytesIO(file.getvalue())).pieces()).startswith(WHOLE)


async def test_a_backup_outlasts_a_rolling_restart_of_five_servers() -> None:
    async with scripted(*(Script(CUT_OFF, WHOLE) for _ in range(5))) as servers:
        with Client(servers, timeout_seconds=10) as client:
            dump = await in_thread(lambda: save(client, BytesIO(), Count()))
    assert dump.head.version == 2


async def test_a_stream_that_is_cut_off_blames_no_damage() -> None:
    async with scripted(Script(CUT_OFF)) as servers:
        with Client(servers, timeout_seconds=10) as client, pytest.raises(Interrupted) as raised:
            await in_thread(lambda: save(client, BytesIO(), Count(), is_stream=True))
    assert "while sending large. The server may have been restarted: try again" in str(raised.value)
    assert "damage" not in str(raised.value)


async def test_a_backup_gives_up_in_the_end() -> None:
    async with scripted(Script(*[STOPPED] * ATTEMPTS)) as servers:
        with Client(servers, timeout_seconds=10) as client, pytest.raises(Interrupted):
            await in_thread(lambda: save(client, BytesIO(), Count()))


@pytest.mark.full
async def test_a_large_file_is_saved_without_holding_it_in_memory(tmp_path: Path) -> None:
    content = bytes(range(256)) * (1 << 17)
    dump = b"DUMP 2 2\r\n" + FILE + b"FILE 2 %d 0 b @7 {}\r\n%b\r\nEND\r\n" % (len(content), content)
    async with scripted(Script(dump)) as servers:
        with Client(servers, timeout_seconds=10) as client, (tmp_path / "backup").open("wb") as file:
            tracemalloc.start()
            try:
                await in_thread(lambda: save(client, file, Count()))
                _, peak_bytes = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
    assert peak_bytes < len(content) // 2
    assert b"".join(ArchiveReader(BytesIO((tmp_path / "backup").read_bytes())).pieces()).startswith(dump)


EMPTY = b"DUMP 2 0\r\nEND\r\n"
LOST = b"DUMP 2 2\r\n" + FILE + encode_lost_file(b"b") + b"END\r\n"


@pytest.mark.parametrize(
    ("old", "new", "is_kept"),
    [(WHOLE, WHOLE, False), (WHOLE, EMPTY, True), (EMPTY, EMPTY, False), (WHOLE, LOST, True), (LOST, LOST, False)],
    ids=["complete", "new cluster", "both empty", "lost since", "lost before"],
)
async def test_an_earlier_backup_survives_if_it_has_more(tmp_path: Path, old: bytes, new: bytes, is_kept: bool) -> None:
    warnings: list[str] = []
    for dump in old, new:
        async with scripted(Script(dump)) as servers:
            with Client(servers, timeout_seconds=10) as client:
                arguments = client, tmp_path / "backup", Count(), EVERYTHING, warnings.append
                await in_thread(partial(save_to_file, *arguments, replace=True))
    assert sorted(each.name for each in await trio.Path(tmp_path).iterdir()) == [
        "backup",
        *["backup.before-2"] * is_kept,
    ]
    assert len(warnings) == is_kept


async def test_each_backup_with_a_higher_version_than_the_cluster_survives(tmp_path: Path) -> None:
    path = trio.Path(tmp_path, "backup")
    await path.write_bytes(b"not a backup")
    saved = {}
    warnings: list[str] = []
    for version in 9, 2, 3, 2:
        async with scripted(Script(b"DUMP %d 1\r\n%bEND\r\n" % (version, FILE))) as servers:
            with Client(servers, timeout_seconds=10) as client:
                await in_thread(
                    partial(save_to_file, client, Path(path), Count(), EVERYTHING, warnings.append, replace=True)
                )
        saved[version] = await path.read_bytes()
    found = {each.name: await each.read_bytes() for each in await path.parent.iterdir()}
    assert found == {"backup": saved[2], "backup.before-2": saved[9], "backup.before-2.2": saved[3]}
    assert len(warnings) == 2
