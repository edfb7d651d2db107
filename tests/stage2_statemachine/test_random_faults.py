"""Clusters under random faults, each from one seed: always safe, and well again once the faults end.

A run has two phases. In the first anything may happen: loss, repeats, reordering, cut links, crashes that lose what
wasn't saved, snapshots, transfers. In the second the faults end, and the cluster must elect a leader, take an entry,
answer a read, and agree.
"""

from __future__ import annotations

import random

import attrs
import pytest

from statemachine.interface.configuration import Configuration
from tests.stage2_statemachine.harness import MS, RaftCluster, Weather
from tests.support.effort import first
from tests.support.raft.random_faults import OPTIONS, disturb, recover, weather_of, work

pytestmark = pytest.mark.no_cover

SEEDS = 75
STEPS = 60


def configuration_of(dice: random.Random) -> Configuration:
    voters = dice.choice([1, 2, 3, 3, 4, 5, 5, 5, 5])
    learners = dice.choice([0, 0, 0, 1, 2])
    return Configuration(voters=range(1, voters + 1), learners=range(voters + 1, voters + learners + 1))


def play(seed: int) -> RaftCluster:
    """One run; what it is made of is drawn from the seed."""
    dice = random.Random(f"play {seed}")
    cluster = RaftCluster(configuration_of(dice), options=OPTIONS, weather=weather_of(dice), seed=seed)
    for number in range(STEPS):
        work(cluster, dice, number)
        disturb(cluster, dice)
        cluster.run(dice.choice([1, 10, 100, 300]) * MS)
    recover(cluster)
    return cluster


@pytest.mark.no_cover
@pytest.mark.parametrize("seed", first(15, range(SEEDS)))
def test_safe_under_faults_and_well_after_them(seed: int) -> None:
    play(seed)


def churn(seed: int) -> RaftCluster:
    """Leaders come and go before they get much done (Figure 8): in many terms, entries are left on a few servers."""
    dice = random.Random(f"churn {seed}")
    weather = Weather(
        delay_us=dice.choice([(1 * MS, 1 * MS), (1 * MS, 30 * MS)]),
        save_us=dice.choice([(0, 0), (1 * MS, 30 * MS)]),
        crashes_noticed=dice.choice([0, 1]),
        crashes_before_save=dice.choice([0, 0.05]),
    )
    options = attrs.evolve(OPTIONS, election_timeout_us_min=150 * MS, election_timeout_us_max=200 * MS)
    cluster = RaftCluster(Configuration(voters=range(1, 6)), options=options, weather=weather, seed=seed)
    members = list(cluster.disks)
    for number in range(60):
        leader = cluster.leader
        if leader is not None:
            if dice.random() < 0.5:
                cluster.separate([[leader.server_id, dice.choice(members)]])
            cluster.submit(leader.server_id, b"%d" % number)
            cluster.run(dice.choice([0, 1, 2, 40, 100]) * MS)
            if leader.server_id in cluster.servers:
                cluster.crash(leader.server_id)
        cluster.heal()
        for down in dice.sample(members, 5):
            if len(cluster.servers) < 3 or dice.random() < 0.2:
                cluster.start_if_down(down)
        cluster.run(dice.choice([100, 200, 300]) * MS)
    recover(cluster)
    return cluster


@pytest.mark.parametrize("seed", first(4, range(16)))
def test_safe_when_leaders_come_and_go(seed: int) -> None:
    churn(seed)
