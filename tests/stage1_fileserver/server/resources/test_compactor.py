"""The leader rewrites patched files by itself, whichever client has patched them."""

from __future__ import annotations

from random import Random

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from fileserver.model.commands import Patch, Purge, Revert, SetQuota, SetRule, Truncate, Write
from fileserver.model.content.contents import as_content, bytes_of
from fileserver.model.errors import NotApplied, Reason
from fileserver.server.frontends.line import LineConversation
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.resources.compactor import Compactor
from tests.support.fake_backend import Client, Server

MIB = 1 << 20
PAGE = 4096
CONTENT = Random(0).randbytes(MIB)


class Subject(Server):
    """A server with a file, whose compactor looks whenever the test lets it."""

    def __init__(self) -> None:
        super().__init__()
        self.store, self.is_leader, self.may_look = self.backend.store, True, trio.Event()
        self.backend.apply(Write(b"db", as_content(CONTENT)))

    async def sleep(self, _pause_us: int) -> None:
        await self.may_look.wait()
        self.may_look = trio.Event()

    def patch(self, count: int) -> None:
        """Cut the file into pieces without changing its bytes."""
        offsets = range(PAGE, 2 * count * PAGE, 2 * PAGE)
        self.backend.apply(*(Patch(b"db", at, CONTENT[at : at + PAGE], MIB) for at in offsets))

    async def pieces_after_look(self) -> int:
        self.may_look.set()
        await wait_all_tasks_blocked()
        self.complete_all()
        await wait_all_tasks_blocked()
        return len(self.store.lookup(b"db").content)


@pytest.fixture
async def server(nursery: trio.Nursery) -> Subject:
    subject = Subject()
    nursery.start_soon(Compactor(subject.service, trio.Event, subject.sleep, lambda: subject.is_leader).run)
    await wait_all_tasks_blocked()
    return subject


async def test_only_the_leader_compacts_and_only_what_is_worth_it(server: Subject) -> None:
    server.patch(2)
    assert await server.pieces_after_look() == 5
    server.patch(100)
    server.is_leader = False
    assert await server.pieces_after_look() == 201
    server.is_leader = True
    assert await server.pieces_after_look() == 1
    file = server.store.lookup(b"db")
    assert (file.version, bytes_of(file.content), server.store.table.reshaped) == (103, CONTENT, {})


async def test_hidden_bytes_do_not_block_a_quota(server: Subject) -> None:
    server.backend.apply(SetQuota(b"", MIB + 2 * PAGE, 0))
    server.patch(2)
    assert await server.pieces_after_look() == 1


async def test_a_file_that_was_reverted_past_many_patches_is_compacted(server: Subject) -> None:
    server.backend.apply(SetRule(b"", 1, 0, 0))
    server.patch(100)
    server.backend.apply(Revert(b"db", 90))
    assert await server.pieces_after_look() == 1
    assert bytes_of(server.store.lookup(b"db").content) == CONTENT


async def test_a_purge_frees_the_blob_that_has_overwritten_bytes(server: Subject) -> None:
    server.patch(1)
    assert await server.pieces_after_look() == 3
    server.backend.apply(Purge(b"db"))
    assert await server.pieces_after_look() == 1


async def test_a_server_that_loads_a_snapshot_finishes_a_purge(server: Subject) -> None:
    former_leader = Subject()
    former_leader.patch(1)
    former_leader.backend.apply(Purge(b"db"))
    restore = server.store.begin_restore()
    for chunk in former_leader.store.snapshot():
        restore.feed(chunk)
    restore.finish()
    assert await server.pieces_after_look() == 1


async def test_a_compaction_that_a_purge_overtakes_is_repeated(server: Subject) -> None:
    server.patch(100)
    server.may_look.set()
    await wait_all_tasks_blocked()
    server.backend.apply(Patch(b"db", 0, bytes(PAGE), MIB), Purge(b"db"))
    server.complete_all()  # The new blob has the purged page.
    await wait_all_tasks_blocked()
    assert await server.pieces_after_look() == 1
    assert bytes_of(server.store.lookup(b"db").content) == bytes(PAGE) + CONTENT[PAGE:]


async def test_full_disks_only_delay_it(server: Subject) -> None:
    server.patch(100)
    server.backend.refused = NotApplied(Reason.DISK_FULL)
    assert await server.pieces_after_look() == 201
    server.backend.refused = None
    assert await server.pieces_after_look() == 1


async def test_a_blob_is_read_from_disk_once_and_an_unreadable_one_later_again(server: Subject) -> None:
    server.patch(100)
    blob = server.store.lookup(b"db").content[0].blob
    blocks, blob.blocks = blob.blocks, {}
    for is_readable in (False, True):
        assert await server.pieces_after_look() == 201
        ((extent, done),), server.backend.loads = server.backend.loads, []
        done(extent.from_blocks(blocks) if is_readable else None)
        await wait_all_tasks_blocked()
    assert await server.pieces_after_look() == 1
    assert bytes_of(server.store.lookup(b"db").content) == CONTENT


async def test_a_window_with_a_hole_keeps_its_zeros(server: Subject) -> None:
    server.backend.apply(Truncate(b"db", MIB + 9 * PAGE, 2 * MIB))
    server.patch(100)
    await server.pieces_after_look()
    content = server.store.lookup(b"db").content
    assert (bytes_of(content), len(content) <= 2) == (CONTENT + bytes(9 * PAGE), True)


@pytest.mark.parametrize(
    ("protocol", "increment"),
    [
        (LineConversation, b"incr n\r\n"),
        (LineConversation, b"once me 1 incr n\r\n"),
        (MemcachedConversation, b"incr n 1\r\n"),
    ],
)
async def test_a_large_file_that_is_truncated_to_a_number_becomes_a_counter(server, protocol, increment) -> None:
    server.backend.apply(Write(b"n", as_content(b"41" + bytes(200_000))), Truncate(b"n", 2, MIB))
    client = Client(server, protocol)
    client.sends(increment)
    assert b"BUSY" in client.takes_all()
    await server.pieces_after_look()
    client.sends(increment)
    assert client.takes_all().endswith(b"42\r\n")


async def test_an_increment_right_behind_the_truncation_is_told_to_retry(server: Subject) -> None:
    client = Client(server)
    client.sends(b"truncate db 2\r\nincr db\r\n")
    assert b"ERR_BUSY" in client.takes_all()
    await server.pieces_after_look()
    client.sends(b"incr db\r\n")
    assert client.takes_all().startswith(b"ERR_CMD_ERR")
