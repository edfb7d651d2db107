"""The trimmer of an in-memory server, whose clocks and memory the tests control."""

from io import BytesIO
from unittest.mock import patch

import pytest
import trio

from fileserver.model.keeping.kept import DAY_US
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.server.alone import AloneBackend
from fileserver.server.resources import net_budget
from fileserver.server.resources.net_budget import UNDO_GRACE_US
from fileserver.store.formats.batches import encode_batch
from tests.support.store.commands import SECOND_US, delete_all, new_store, write
from tests.support.store.net import planned
from tests.support.store.retention import TODAY_US

RESERVE_BYTES = 1_000_000


class Server:
    def __init__(self):
        self.now_us = 0
        self.store = new_store(has_net=True)
        self.backend = AloneBackend(
            lambda: self.now_us, lambda: None, self.store, wall_us=lambda: TODAY_US + self.now_us
        )

    def delete_files(self, count):
        proposals = *(write(b"a/%d" % number, b"x" * 1000) for number in range(count)), delete_all(b"a/")
        payload = encode_batch(proposals, SUPPORTED_VERSION, date_us=TODAY_US + self.now_us)
        self.store.apply(self.now_us, 1, BytesIO(payload))

    def leave_spare(self, spare_bytes):
        """Let this much be free above the warning level, if there were no net."""
        self.backend.memory.reserve_bytes = RESERVE_BYTES
        self.backend.memory.free_bytes = 3 * RESERVE_BYTES // 2 + spare_bytes - self.memory_bytes

    @property
    def memory_bytes(self):
        return self.store.net.rows.size.memory_bytes

    async def wait(self, duration_us=0):
        self.now_us += duration_us
        await trio.sleep(5)


async def sleep(pause_us):
    await trio.sleep(pause_us / SECOND_US)


@pytest.fixture
async def server(nursery):
    own = Server()
    nursery.start_soon(own.backend.net_trimmer(sleep).run)
    return own


async def test_a_version_stays_for_seven_days(server, autojump_clock):
    server.delete_files(600)
    await server.wait(7 * DAY_US - 60 * SECOND_US)
    assert server.store.net.rows.versions == 600
    await server.wait(3600 * SECOND_US)
    assert server.store.net.rows.rows == 0
    assert server.backend.status()["safety_net"]["versions"] == 0


async def test_the_net_takes_half_of_the_spare_memory_but_all_of_it_during_an_undo(server, autojump_clock, monkeypatch):
    monkeypatch.setattr(net_budget, "MEMORY_BYTES_MIN", 1)
    server.delete_files(600)
    size_bytes = server.memory_bytes
    planned(server.store, 601)
    server.leave_spare(size_bytes)
    await server.wait()
    await server.wait(UNDO_GRACE_US - SECOND_US)
    assert server.memory_bytes == size_bytes

    server.now_us += 2 * SECOND_US
    await trio.sleep(0.5)
    server.leave_spare(size_bytes)
    await server.wait()
    assert 0.4 * size_bytes < server.memory_bytes <= 0.5 * size_bytes

    server.leave_spare(0)
    await server.wait()
    assert server.memory_bytes == 0


async def test_a_shortage_of_memory_spares_a_small_net(server, autojump_clock):
    server.delete_files(600)
    server.leave_spare(-RESERVE_BYTES)
    await server.wait()
    assert server.store.net.rows.versions == 600


async def test_the_net_pauses_while_no_disk_space_is_spare(server, autojump_clock):
    with patch.object(net_budget, "memory_limits", return_value=(0, 0)):
        await server.wait()
        server.delete_files(600)
        assert server.store.net.rows.rows == 0
        assert server.backend.status()["safety_net"]["days"] == 7
    for _ in range(2):
        await server.wait()
    server.delete_files(600)
    assert server.store.net.rows.versions == 600
