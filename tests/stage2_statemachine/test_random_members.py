"""The members change while everything else goes wrong, each run from one seed: always safe, and complete at the end."""

from __future__ import annotations

import random

import attrs
import pytest

from statemachine.interface.configuration import Configuration
from tests.stage2_statemachine.harness import MS, RaftCluster
from tests.support.effort import first
from tests.support.raft.random_faults import OPTIONS, disturb, recover, weather_of, work

pytestmark = pytest.mark.no_cover

SERVERS = range(1, 8)


def change(cluster: RaftCluster, dice: random.Random) -> None:
    """Ask for other members, mostly not far from the present ones."""
    voters = dice.sample(SERVERS, dice.choice([1, 2, 3, 3, 4, 5, 5]))
    learners = [server for server in SERVERS if server not in voters and dice.random() < 0.2]
    cluster.change_members(voters, learners)


def play(seed: int) -> RaftCluster:
    dice = random.Random(f"members {seed}")
    first = Configuration(voters=range(1, dice.choice([2, 4, 4, 6])))
    cluster = RaftCluster(
        first,
        options=attrs.evolve(OPTIONS, inflight_bytes_max=1024),
        weather=weather_of(dice),
        seed=seed,
        spares=[server for server in SERVERS if server not in first.voters],
    )
    for number in range(60):
        work(cluster, dice, number)
        if dice.random() < 0.4:
            change(cluster, dice)
        if dice.random() < 0.6:
            disturb(cluster, dice)
        cluster.run(dice.choice([1, 10, 100, 300]) * MS)
    recover(cluster)
    return cluster


@pytest.mark.no_cover
@pytest.mark.parametrize("seed", first(12, range(60)))
def test_safe_while_members_change_under_faults(seed: int) -> None:
    play(seed)
