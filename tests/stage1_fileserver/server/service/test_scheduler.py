"""How the scheduler shares a server between light clients and heavy ones."""

import time

import pytest

from fileserver.server.service.scheduler import (
    BUDGET_MAX,
    BUDGET_MIN,
    CHANGE_COST,
    CYCLE_BUDGET,
    IDLE_US,
    PASS_BUDGET,
    SLOW_CYCLE_US,
    STALL_US,
    UNIT_US,
    Account,
    Scheduler,
    WorkClock,
)

pytestmark = pytest.mark.full


class Server:
    """A scheduler with a manual clock."""

    def __init__(self):
        self.now_us = 0
        self.is_busy = False
        self.is_woken = False
        self.scheduler = Scheduler(lambda: self.now_us, self._wake, lambda: self.is_busy)

    def _wake(self):
        self.is_woken = True

    def run(self, passes=1):
        """Take passes for as long as the scheduler asks for them, or its deadline has come."""
        for _ in range(passes):
            deadline_us = self.scheduler.deadline_us()
            if self.is_woken or (deadline_us is not None and deadline_us <= self.now_us):
                self.is_woken = False
                self.scheduler.begin_pass()
                self.scheduler.run()

    def serve(self, accounts):
        """Let each light client send one request."""
        self.scheduler.begin_pass()
        for account in accounts:
            assert self.scheduler.budget(account), "light clients are never throttled"
            account.cost += CHANGE_COST
            self.scheduler.end_turn(account)


class Greedy:
    """Always has more work, in steps of a fixed cost."""

    def __init__(self, server, step=CHANGE_COST):
        self.scheduler = server.scheduler
        self.account = Account()
        self.step = step
        self.done = 0
        self.scheduler.schedule(self.account, self.take_turn)

    def take_turn(self):
        budget = self.scheduler.budget(self.account)
        while self.account.cost < budget:
            self.account.cost += self.step
            self.done += self.step
        self.scheduler.end_turn(self.account)
        self.scheduler.schedule(self.account, self.take_turn)


def light_clients(count):
    return [Account() for _ in range(count)]


def throttled_greedy(server):
    server.serve(light_clients(63))
    greedy = Greedy(server)
    server.run(10)
    assert server.scheduler.budget(greedy.account) == 0
    return greedy


def test_a_client_that_is_alone_is_never_throttled():
    server = Server()
    greedy = Greedy(server)
    server.run(100)
    assert greedy.done == 100 * BUDGET_MAX


def test_a_client_is_not_throttled_for_its_own_small_requests():
    server = Server()
    greedy = Greedy(server)
    for _ in range(100):
        server.serve([greedy.account])
        server.run()
    assert greedy.done >= 100 * BUDGET_MAX


def test_heavy_clients_share_the_time_without_leaving_any_unused():
    server = Server()
    clients = [Greedy(server) for _ in range(5)]
    server.run(100)
    assert [each.done for each in clients] == [100 * PASS_BUDGET // 5] * 5


@pytest.mark.parametrize("step", [CHANGE_COST, 3_300, 40_000])
@pytest.mark.parametrize(("count", "budget"), [(1, CYCLE_BUDGET), (4, CYCLE_BUDGET // 4), (63, BUDGET_MIN)])
def test_a_heavy_client_gets_one_budget_per_cycle_however_large_its_steps(step, count, budget):
    server, others = Server(), light_clients(count)
    server.serve(others)
    greedy = Greedy(server, step)
    for _ in range(2000):
        server.serve(others)
        server.run(10)
    assert greedy.done == pytest.approx(2000 * budget, abs=step + BUDGET_MAX)


def test_debts_are_forgiven_when_the_light_clients_have_left():
    server = Server()
    greedy = throttled_greedy(server)
    before = greedy.done
    server.now_us += IDLE_US
    server.run(10)
    assert greedy.done == before + 10 * BUDGET_MAX


def test_light_clients_that_wait_for_their_replies_have_not_left():
    server = Server()
    greedy = throttled_greedy(server)
    before, server.is_busy = greedy.done, True
    while server.now_us < STALL_US - 2 * IDLE_US:
        server.now_us += IDLE_US
        server.run()
    server.is_busy = False
    server.now_us += IDLE_US
    server.scheduler.note_replies()
    server.run(100)
    assert greedy.done - before <= BUDGET_MAX + BUDGET_MIN * server.now_us // SLOW_CYCLE_US


def test_clients_that_come_only_once_do_not_starve_a_heavy_one():
    server = Server()
    greedy = throttled_greedy(server)
    for _ in range(1000):
        server.now_us += SLOW_CYCLE_US // 5
        server.serve(light_clients(1))
        server.run(10)
    assert greedy.done == pytest.approx(200 * BUDGET_MIN, abs=2 * BUDGET_MAX)


def test_a_request_that_is_stuck_does_not_throttle_others_for_ever():
    server = Server()
    greedy = throttled_greedy(server)
    before, server.is_busy = greedy.done, True
    server.now_us += STALL_US
    server.run(10)
    assert greedy.done == before + 10 * BUDGET_MAX


def test_clients_of_other_servers_are_protected_too():
    server = Server()
    server.scheduler.note_remote_changes(63)
    greedy = Greedy(server)
    for _ in range(1000):
        server.scheduler.note_remote_changes(63)
        server.run(10)
    assert greedy.done == pytest.approx(1000 * BUDGET_MIN, rel=0.05)


def test_a_pass_ends_when_its_budget_is_spent():
    server = Server()
    clients = [Greedy(server) for _ in range(1000)]
    server.run()
    assert sum(each.done for each in clients) == PASS_BUDGET
    assert server.scheduler.budget(Account()) == 0
    assert server.is_woken


def test_the_work_clock_saves_system_calls_but_lags_by_less_than_the_noise(monkeypatch: pytest.MonkeyPatch) -> None:
    calls = []
    now_us = 0

    def thread_time_ns() -> int:
        calls.append(now_us)
        return now_us * 1000

    monkeypatch.setattr(time, "monotonic_ns", lambda: now_us * 1000)
    monkeypatch.setattr(time, "thread_time_ns", thread_time_ns)
    clock = WorkClock()
    for now_us in range(1000):
        assert now_us - UNIT_US < clock.read_us() <= now_us
    assert len(calls) <= 20
