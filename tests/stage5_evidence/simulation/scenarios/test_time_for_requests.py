"""Every request has `request_timeout` for itself, whatever others wait for."""

from __future__ import annotations

from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import Ask, read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

TIMEOUT_US = 15 * SECOND_US


@scenario(Settings(servers=3, request_timeout_us=TIMEOUT_US))
def test_a_change_is_not_given_up_with_those_that_came_long_before(cluster: SimulatedCluster) -> None:
    """There is no majority for 16 seconds. Requests from the last of these seconds are answered afterwards."""
    asked_at_us: dict[int, int] = {}
    waited_us: dict[int, int] = {}

    def answered(second: int, ask: Ask) -> None:
        waited_us[second] = cluster.loop.now_us - asked_at_us[second]
        if not ask.replies[0].line.startswith(b"OK "):
            assert waited_us[second] >= TIMEOUT_US, f"given up after {waited_us[second]} us"

    survivor = cluster.others(cluster.wait_for_leader())[0]
    cluster.change(survivor)
    cluster.run_for(SECOND_US)
    cluster.crash(*cluster.others(survivor))
    asks = []
    for second in range(16):
        asked_at_us[second] = cluster.loop.now_us
        asks.append(cluster.ask(survivor, write(b"%d" % second), done=lambda ask, second=second: answered(second, ask)))  # type: ignore[misc]
        cluster.run_for(SECOND_US)
    cluster.restart(*cluster.others(survivor))
    cluster.finish_asks(*asks)
    assert waited_us[15] < 5 * SECOND_US
    assert asks[15].replies[0].line.startswith(b"OK ")


@scenario(Settings(servers=3, request_timeout_us=TIMEOUT_US))
def test_a_row_in_turns_is_answered_when_the_time_of_its_requests_is_up(cluster: SimulatedCluster) -> None:
    """Reads and changes wait for each other on their connection; without a majority they do so once for all."""
    survivor = cluster.others(cluster.wait_for_leader())[0]
    cluster.change(survivor)
    cluster.crash(*cluster.others(survivor))
    at_once = cluster.ask(survivor, *(write(b"a"), read(b"a")) * 20)
    cluster.run_for(TIMEOUT_US - 1)
    assert not at_once.replies
    cluster.finish_asks(at_once, within_us=SECOND_US)
    assert {reply.word for reply in at_once.replies} == {b"ERR_INTERNAL"}

    # With a majority again, what is left of the row has all the time that it takes.
    restarted = cluster.ask(survivor, *(write(b"b"), read(b"b")) * 20)
    cluster.run_for(TIMEOUT_US - SECOND_US)
    cluster.restart(*cluster.others(survivor))
    cluster.finish_asks(restarted)
    assert restarted.ok
