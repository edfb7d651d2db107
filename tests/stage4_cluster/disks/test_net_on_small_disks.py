"""The safety net gives its disk space back."""

import os
import shutil

import pytest
import trio

from fileserver.client import Client
from tests.support.clusters import eventually

MIB = 1 << 20
DISK_BYTES = 200 * MIB

pytestmark = pytest.mark.slow


async def test_a_queue_on_the_tightest_disk_stays_below_the_ceiling_and_an_upload_gets_the_space(make_cluster, mount):
    cluster = make_cluster(3, history_bytes=0)
    tightest = cluster.place(3)
    tightest.mkdir()
    mount(tightest, DISK_BYTES)
    await cluster.start()
    with Client([f"127.0.0.1:{cluster.port(1)}"], timeout_seconds=60) as client:
        photo = os.urandom(MIB)
        version = client.write("photos/a", photo)
        client.delete("photos/a")
        for number in range(300):
            client.write(f"queue/{number}", os.urandom(MIB))
            client.delete(f"queue/{number}")
            await trio.sleep(0.05)

        async def is_within_limits():
            return shutil.disk_usage(tightest).used < 0.8 * DISK_BYTES

        await eventually("the disk is less than 80% full", is_within_limits)
        assert client.status()["safety_net"]["bytes"] > 40 * MIB
        assert client.read("photos/a", version=version).content == photo

        with Client(f"127.0.0.1:{cluster.port(3)}", retry=False, timeout_seconds=60) as direct:
            assert direct.status()["problems"] == []
            direct.write("video", os.urandom(120 * MIB))
        await eventually("the disk is less than 80% full again", is_within_limits)
