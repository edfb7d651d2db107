"""After a rolled-back disk, a leader may lack committed entries. The server that has them keeps them."""

import pytest
import trio

from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.storage.filesystem import OpenMode, opened
from tests.stage3_raftnode.node.clusters import open_cluster


def copy_disk(server):
    copy = SimulatedDisk()
    copy.make_directory(server.directory)
    for name in server.disk.names(server.directory):
        path = server.directory / name
        with opened(copy, path, OpenMode.CREATE) as handle:
            copy.write(handle, [bytes(server.disk.content(path))], 0, flush=True)
    return copy


@pytest.mark.parametrize("is_restarted", [False, True])
async def test_a_committed_entry_is_never_overwritten(autojump_clock, is_restarted):
    async with open_cluster(3) as cluster:
        witness = await cluster.wait_leader()
        witness.node.commit_guard.is_saving = lambda: True
        rolled_back, absent = cluster.others(witness)
        await witness.append(b"shared")
        await absent.kill()
        await rolled_back.kill()
        image = copy_disk(rolled_back)
        await rolled_back.start()
        await witness.append(b"acknowledged")
        lost_index = witness.node.raft.commit_index
        lost_term = witness.node.raft.log.term_at(lost_index)
        await trio.sleep(2)

        cluster.partition([witness], [rolled_back, absent])
        await rolled_back.kill()
        rolled_back.disk = rolled_back.filesystem = image
        await cluster.start([rolled_back.server_id, absent.server_id])
        leader = await cluster.wait_leader([rolled_back, absent])
        await leader.append(b"other")
        assert leader.node.raft.current_term > lost_term
        if is_restarted:
            await witness.kill()
            await witness.start()
        cluster.heal()

        conflict = await cluster.until(lambda: witness.node.commit_guard.conflict)
        await trio.sleep(5)
        assert (conflict.leader_id, conflict.is_settled) == (leader.server_id, True)
        assert witness.node.raft.log.term_at(lost_index) == lost_term
        assert b"other" not in witness.items
        assert leader.is_leader


async def test_an_entry_that_was_not_committed_is_overwritten(autojump_clock):
    async with open_cluster(3) as cluster:
        deposed = await cluster.wait_leader()
        deposed.node.commit_guard.is_saving = lambda: True
        others = cluster.others(deposed)
        await deposed.append(b"shared")
        cluster.partition([deposed], others)
        deposed.submit(b"unacknowledged")
        await (await cluster.wait_leader(others)).append(b"other")
        await trio.sleep(2)
        await deposed.kill()
        await deposed.start()
        cluster.heal()
        assert await deposed.read() == (b"shared", b"other")
        assert deposed.node.commit_guard.conflict is None
