"""Servers that were cut off have counted on while the others were down: time goes on from where those stood.

The clocks of the first are ahead then, and stay so until they have an entry of the new leader's. Nothing of theirs may
make a file expire early, whoever is killed or leads next.
"""

from __future__ import annotations

from statemachine.interface.messages import AppendEntries, RequestVote
from tests.stage5_evidence.simulation.scenarios.cluster import MILLISECOND_US, SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

FIVE = Settings(servers=5)
DOWN_US = 60 * SECOND_US
EXPTIME = 30
SOON_US = SECOND_US


def set_clocks_apart(cluster: SimulatedCluster, ahead_count: int) -> list[int]:
    """So many servers have counted on for a minute, in which the others were down; gives them.

    The others run again by now, and don't hear them.
    """
    leader = cluster.wait_for_leader()
    cluster.change(leader)
    cluster.wait_until_equal()
    cluster.run_for(2 * SECOND_US)
    ahead = [leader, *cluster.others(leader)][:ahead_count]
    majority = cluster.others(*ahead)
    cluster.split(ahead, majority)
    cluster.crash(*majority, power_cut=False)
    cluster.run_for(DOWN_US)
    cluster.restart(*majority)
    return ahead


def check_file(cluster: SimulatedCluster, server: int) -> None:
    """It has just been written, and is there for half a minute."""
    (reply,) = cluster.get(server, read(b"f"))
    assert reply.word == b"CONTENTS", f"expired early: {reply.line!r}"


@scenario(FIVE)
def test_a_clock_that_was_ahead_isnt_taken_up_again_by_who_is_killed(cluster: SimulatedCluster) -> None:
    """It was corrected in memory, and the reading on disk was the earlier one still."""
    ahead = set_clocks_apart(cluster, 2)
    second = cluster.wait_for_leader(cluster.others(*ahead))
    cluster.change(second, write(b"f", exptime=EXPTIME))
    cluster.mend()
    victim = cluster.rng.choice(ahead)
    last_term = cluster.raft(second).log.last_term
    cluster.wait(lambda: cluster.raft(victim).log.last_term == last_term, 5 * SECOND_US, "an entry of the new term")
    cluster.run_for(cluster.rng.randrange(1_100) * MILLISECOND_US)
    cluster.crash(victim)
    cluster.restart(victim)
    cluster.run_for(SOON_US)
    check_file(cluster, victim)
    cluster.crash(second)
    third = cluster.wait_for_leader(cluster.others(second))
    check_file(cluster, third)


@scenario(FIVE)
def test_who_lags_doesnt_pass_on_a_clock_that_is_ahead(cluster: SimulatedCluster) -> None:
    """It has heard of the new leader and has none of its entries, asks for votes, and then others do."""
    (ahead,) = set_clocks_apart(cluster, 1)
    majority = cluster.others(ahead)
    lagging = cluster.rng.choice(majority)
    term = cluster.raft(ahead).current_term

    def lets_pass(sender: int, receiver: int, message: object) -> bool:
        if isinstance(message, RequestVote):
            return sender != lagging
        is_new = isinstance(message, AppendEntries) and bool(message.entries or message.prev_log_term > term)
        return receiver != lagging or not is_new

    cluster.network.lets_pass = lets_pass
    second = cluster.wait_for_leader(majority)
    cluster.change(second, write(b"f", exptime=EXPTIME))
    cluster.run_for(SOON_US)
    cluster.crash(second)
    cluster.mend()
    cluster.only_candidate(lagging)
    cluster.run_for(SOON_US)
    cluster.network.lets_pass = lambda sender, _receiver, message: (
        sender != lagging or not isinstance(message, RequestVote)
    )
    third = cluster.wait_for_leader(cluster.others(second))
    check_file(cluster, third)
