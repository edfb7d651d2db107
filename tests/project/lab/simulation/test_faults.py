"""Every kind of fault really happens, and is over when all is healed."""

from collections import Counter

import attrs
import pytest

from fileserver.store.tables.imports import SKIPPED_VERSIONS
from lab.simulation.options import FaultKind
from lab.simulation.runs import settings
from lab.simulation.runs.run import Trial
from lab.simulation.runs.run import run as run_trial
from lab.simulation.simulation import Simulation
from lab.simulation.watcher import Watcher
from lab.torture.network.shapes import Links, Shape

SECOND_US = 1_000_000
CALM = (
    "servers=5 clients=2 fault-pause-us=2000000 "
    "loss=0.0 repeats=0.0 long-delays=0.0 in-order=yes delay-us-max=500 apply-us=0 turn-us=0 keepers=0 publishers=0 "
    "programs=0 followers=0 lockers=0 memcached=0 careless=0 verifiers=0 uploaders=0 mounts=0 standbys=0 updaters=0 "
    "services=0 sites=none racers=0 keyed=0 marks=0 fills-disks=no bandwidth=none bad-links=none"
)
"""Few clients: most of a run's time would go to their requests, and these tests are about the faults."""


@attrs.define
class Seen(Watcher):
    """Counts what a run reports."""

    faults: list[str] = attrs.Factory(list)
    ends: Counter[str] = attrs.Factory(Counter)
    no_starts: list[str] = attrs.Factory(list)
    logs: Counter[str] = attrs.Factory(Counter)
    cuts: list[Links] = attrs.Factory(list)
    pauses_us: list[int] = attrs.Factory(list)

    def told(self, now_us: int, kind: str, who: str, what: str) -> None:
        if kind == "fault":
            self.faults.append(f"{who} {what}")
        elif kind == "no start":
            self.no_starts.append(what)
        elif kind == "log":
            self.logs[what.split(" ", maxsplit=1)[0]] += 1

    def ended(self, now_us: int, server_id: int, why: str) -> None:
        self.ends[why.split(":", maxsplit=1)[0]] += 1

    def cut(self, now_us: int, links: Links) -> None:
        self.cuts.append(links)

    def paused(self, now_us: int, server_id: int, until_us: int) -> None:
        self.pauses_us.append(until_us - now_us)


def run(faults: str, seed: int = 5, seconds: int = 30, more: str = "") -> tuple[Simulation, Seen]:
    scenario = settings.changed(settings.draw(seed), settings.parse(CALM) | settings.parse(f"faults={faults} {more}"))
    seen = Seen()
    simulation = Simulation(seed, scenario.options, scenario.load, seen)
    simulation.run(seconds * SECOND_US)
    assert all(server.up or server.retired for server in simulation.servers.values())
    simulation.drop()
    return simulation, seen


def test_without_kinds_of_faults_there_are_none() -> None:
    simulation, seen = run("none", seconds=10)
    assert (simulation.faults.faults, seen.faults, seen.ends) == (0, [], Counter())
    assert (simulation.environment.events["elected"], simulation.network.lost) == (1, 0)


@pytest.mark.parametrize(
    ("kind", "why"),
    [
        (FaultKind.KILL, "killed"),
        (FaultKind.POWER_CUT, "power cut"),
        (FaultKind.CRASH_IN_CALL, "in the middle of a call"),
        (FaultKind.KILL_ALL, "all end"),
        (FaultKind.ROLLING_RESTART, "clean stop"),
        (FaultKind.DISK_ERROR, "disk failed"),
    ],
)
def test_faults_that_end_servers(kind: FaultKind, why: str) -> None:
    simulation, seen = run(kind.value)
    assert simulation.faults.struck[kind.value] == simulation.faults.faults == len(seen.faults) > 10
    assert seen.ends[why] > 5
    assert seen.ends.keys() == {why}
    assert not any(server.retired for server in simulation.servers.values())


def test_members_leave_and_come_back() -> None:
    simulation, seen = run("members")
    assert simulation.faults.struck["members"] > 5
    assert seen.ends["left the cluster"] > 5
    members = [server.node.raft.configuration.voters for server in simulation.servers.values()]
    assert members == [simulation.servers.keys()] * len(members)


def test_a_majority_is_lost_for_good_and_one_server_begins_a_new_cluster() -> None:
    for seed in range(10, 13):  # If a new cluster leaves a server out, the run has no further recoveries.
        simulation, seen = run(
            "recovery", seed, seconds=60, more="old-majority=no think-us=300000 files=3 initial-files=0"
        )
        recoveries = simulation.faults.struck["recovery"]
        if recoveries > 2:
            break
    assert recoveries > 2
    assert simulation.consistency.model.first_version > recoveries * SKIPPED_VERSIONS
    assert seen.ends["its old files are moved away"] > 2
    members = [server.node.raft.configuration.voters for server in simulation.servers.values()]
    assert members == [simulation.servers.keys()] * len(members)


def test_partitions_of_every_shape_come_and_go() -> None:
    simulation, seen = run("partition", seconds=120)
    shapes = {fault.split(" ")[1] for fault in seen.faults}
    assert shapes <= {shape.value for shape in Shape if "one-way" not in shape.value}
    assert len(shapes) > 5
    assert seen.cuts[-1] == simulation.network.cut == frozenset()
    assert len(set(seen.cuts)) > 10
    for links in seen.cuts:
        assert {(to, source) for source, to in links} == links
    assert simulation.network.lost > 0


def test_one_way_links() -> None:
    _, seen = run("one-way")
    assert any({(to, source) for source, to in links}.isdisjoint(links) for links in seen.cuts if links)


def test_pauses_are_over_when_all_is_healed() -> None:
    simulation, seen = run("pause")
    assert max(seen.pauses_us) > SECOND_US
    soon_us = simulation.loop.now_us + SECOND_US // 10  # Any server may be busy for a moment.
    assert all(server.ready_us <= soon_us for server in simulation.servers.values())
    assert not seen.ends


def test_a_server_that_goes_on_still_waits_for_its_disk() -> None:
    scenario = settings.changed(settings.draw(5), settings.parse(f"{CALM} faults=none"))
    simulation = Simulation(5, scenario.options, scenario.load, Watcher())
    server = simulation.servers[1]
    server.start()

    def spend() -> None:
        server.disk.spent_us = SECOND_US

    server.soon(spend)
    simulation.loop.run_until(simulation.loop.now_us + SECOND_US // 100)
    disk_done_us = server.ready_us
    server.pause(3 * SECOND_US)
    assert disk_done_us < server.ready_us
    server.resume()
    assert server.ready_us == disk_done_us > simulation.loop.now_us
    simulation.drop()


def test_clocks_drift_and_jump_within_their_bounds() -> None:
    simulation, _ = run("clock-rate,clock-jump", seconds=60)
    rates = {server.clock.rate_ppm for server in simulation.servers.values()}
    assert len(rates) > 1
    assert all(900_000 <= rate <= 1_100_000 for rate in rates)
    assert simulation.faults.struck["clock-jump"] > 5


def test_full_disks_are_noticed_and_emptied() -> None:
    """Without snapshots: those would set segments free, which can be used again on a full disk.

    Changes are refused only while a majority is full, so there are few servers and many faults.
    """
    conditions = "servers=3 fault-pause-us=500000 think-us=100000 snapshot-log-bytes=1000000 segment-bytes=1000"
    told, refused = 0, 0
    for seed in range(1, 11):
        simulation, seen = run("full-disk", seed=seed, more=conditions)
        assert sum(server.disk.space_bytes is not None for server in simulation.servers.values()) == 0
        told += seen.logs["the"]  # "the disk is full"
        replies = [record.reply for record in simulation.environment.history if record.reply is not None]
        refused += sum(b"no room on the disk" in reply.line for reply in replies)
        if min(told, refused) > 20:
            break
    assert told > 20
    assert refused > 20


def test_slow_disks_are_quick_again() -> None:
    simulation, seen = run("slow-disk")
    assert any(int(fault.split(" ")[-2]) > 100 for fault in seen.faults)
    assert all(server.disk.flush_us_max == 1_000 for server in simulation.servers.values())


def test_rot_strikes_a_minority_at_most() -> None:
    struck = Counter[str]()
    for seed in range(8):
        simulation, seen = run("rot,kill", seed=seed, more="segment-bytes=4000 snapshot-log-bytes=5000")
        assert sum(server.has_rot for server in simulation.servers.values()) <= 2
        struck.update(fault.split(" ")[3].split("-")[0] for fault in seen.faults if fault.startswith("rot"))
    assert struck["log"] > 5


def test_disks_do_not_rot_if_the_members_to_come_would_be_too_few() -> None:
    values = settings.parse(
        "faults=recovery,members,lost-disk,crash-in-call,rot,power-cut,partition fault-pause-us=1500000 "
        "files=3 initial-files=0 big=0.0 shared=0 corner-cases=no old-majority=no tunnel=no standbys=0 updaters=0 "
        "services=0 sites=none racers=0 keyed=0 marks=0 fills-disks=no bandwidth=none bad-links=none"
    )
    assert run_trial(Trial(seed=5021, duration_us=60 * SECOND_US, values=values)).failure is None


def test_leaders_hand_over() -> None:
    simulation, seen = run("hand-over")
    assert simulation.environment.events["elected"] > 5
    assert not seen.ends


def test_faults_are_drawn_from_the_seed() -> None:
    first, again, other = (run("kill,partition", seed=seed)[1].faults for seed in (8, 8, 9))
    assert first == again != other
