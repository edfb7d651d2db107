"""Part 7: the 28 situations that the Raft lab of MIT's course 6.5840 tests, played with whole file servers."""

from functools import partial
from inspect import getdoc

import attrs

from lab.simulation.trace import describe_request
from lab.simulation.watcher import Watcher
from raftnode.network import codec
from tests.course import rules
from tests.course.checks import Check
from tests.stage5_evidence.simulation.scenarios import test_mit_3a_3b, test_mit_3c, test_mit_3d
from tests.stage5_evidence.simulation.scenarios.cluster import SimulatedCluster, reliable


class Narrator(Watcher):
    """Passes what the simulator shows on to a story."""

    def __init__(self, story):
        self._story = story

    def _at(self, now_us):
        self._story.now_us = now_us
        return self._story

    def started(self, now_us, server_id):
        self._at(now_us).say(f"server {server_id}", "starts")
        self._story.draw("started", server_id)

    def ended(self, now_us, server_id, why):
        self._at(now_us).say(f"server {server_id}", f"ends: {why}")
        self._story.draw("ended", server_id, why)

    def follows(self, now_us, server_id, role, term, leader_id):
        self._at(now_us).say(f"server {server_id}", f"{role.value} in term {term}")
        self._story.draw("follows", server_id, role, term, leader_id)

    def cut(self, now_us, links):
        self._at(now_us).cut(links)

    def arrived(self, left_us, now_us, sender, receiver, message):
        self._at(now_us).carried(left_us, now_us, sender, receiver, codec.decode(message).message, is_lost=False)

    def lost(self, left_us, now_us, sender, receiver, message):
        self._at(now_us).carried(left_us, now_us, sender, receiver, codec.decode(message).message, is_lost=True)

    def asked(self, now_us, server_id, request):
        self._at(now_us).say("client", f"asks server {server_id}: {describe_request(request)}")

    def answered(self, now_us, request, line):
        self._at(now_us).say("client", f"gets {line.decode()} for {describe_request(request)}")


def play(test, seed, story):
    story.begin(test.settings.servers)
    cluster = SimulatedCluster(seed, attrs.evolve(test.settings, paper_only=True), Narrator(story))
    cluster.begin()
    # Servers learn the date when they connect. A leader that doesn't know it would flood the log with empty batches.
    for server in map(cluster.server, cluster.ids):
        for other in cluster.others(server.server_id):
            for callback in server.node.on_connected:
                server.soon(partial(callback, other))
    test.script(cluster)
    # The simulator's last checks allow only the time that our own Raft needs to recover.
    story.narrate("all faults end")
    cluster.mend()
    cluster.set_link_quality(reliable)
    cluster.restart(*cluster.others(*cluster.up))
    cluster.wait_for_leader()
    cluster.wait_until_equal()
    cluster.finish()


def generate(first_seed):
    for module in (test_mit_3a_3b, test_mit_3c, test_mit_3d):
        for name, test in vars(module).items():
            if name.startswith("test_"):
                situation = " ".join(getdoc(test).split())
                yield Check(
                    name.removeprefix("test_"), situation, 7, rules.AVAILABILITY, partial(play, test, first_seed)
                )
