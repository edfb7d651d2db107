"""A leader learns the date from the reports of the other servers, and files need it."""

from __future__ import annotations

from raftnode.network.date_report import DateReport
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import read
from tests.stage5_evidence.simulation.scenarios.seeds import scenario


@scenario(Settings(starts=False))
def test_a_leader_proposes_no_batch_for_the_date_until_it_knows_the_date(cluster: SimulatedCluster) -> None:
    cluster.network.lets_pass = lambda _sender, _receiver, message: not isinstance(message, DateReport)
    cluster.restart(*cluster.ids)
    leader = cluster.wait_for_leader()
    cluster.change(leader)
    cluster.run_for(SECOND_US // 2)
    last_index = cluster.raft(leader).log.last_index
    cluster.run_for(SECOND_US)
    assert (cluster.store(leader).lacks_date, cluster.raft(leader).log.last_index) == (True, last_index)
    cluster.network.lets_pass = None
    (reply,) = cluster.get(leader, read(b"file"))
    assert (reply.word, cluster.store(leader).lacks_date) == (b"CONTENTS", False)
