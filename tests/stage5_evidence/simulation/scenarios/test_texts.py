"""Contents that go through the log compressed; every batch is also read by the judge's own decoder."""

from __future__ import annotations

from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario


@scenario(Settings(snapshot_log_bytes=40_000))
def test_texts_outlive_their_leaders_and_a_power_cut(cluster: SimulatedCluster) -> None:
    texts = {}
    for turn in range(12):
        leader = cluster.wait_for_leader()
        name, text = b"%d" % (turn % 5), b"".join(b"%d: line %d of a text\n" % (turn, line) for line in range(500))
        writing = cluster.ask(cluster.rng.choice(cluster.others(leader)), write(name, text))
        if turn % 3 == 0:
            cluster.run_for(cluster.rng.randrange(2_000))
            cluster.crash(leader)
        cluster.finish_asks(writing, within_us=20 * SECOND_US)
        texts[name] = text
        if turn % 3 == 0:
            cluster.restart(leader)
    cluster.crash(*cluster.ids, power_cut=True)
    cluster.restart(*cluster.ids)
    cluster.wait_for_leader()
    for server in cluster.ids:
        assert {name: cluster.get(server, read(name))[0].content for name in texts} == texts
        log = cluster.raft(server).log
        assert max(map(len, log.entries(log.memory_base + 1, log.last_index))) < len(texts[b"0"]) / 2, (
            "they are compressed"
        )
