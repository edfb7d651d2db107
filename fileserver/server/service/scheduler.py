"""Shares a server's time between its connections and its background jobs.

Connections take *turns*, each with a budget. The *cost* of work is in microseconds of processor time in the whole
cluster. Changes take their time later and on other servers, so their cost is estimated. Queries and jobs consist of
small *units*, and the scheduler reads the *work clock* between them. So a wrong estimate can't stall a server; only a
large unit can. That clock is the thread's processor time, or a counter in the simulator, which repeats every decision.

Most turns are *light*: one small request, after which the client waits for its reply. A *cycle* ends when a light
client comes back for another turn. A client that wants more is *heavy*, and gets one budget per cycle: what a turn
costs beyond that is a debt, and the client is throttled until later cycles have paid it off. The budget is larger the
fewer clients take part in a cycle, since few clients can't keep a cluster busy. A cycle is long if the leader is far
away, and never ends if each light client comes only once. So heavy clients also get `BUDGET_MIN` every `SLOW_CYCLE_US`.

Throttling only protects light clients. When the server has been idle for `IDLE_US`, they evidently don't need the time:
all debts are forgiven, and heavy clients take turns as fast as they can until the next light one comes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final, TypeAlias, TypeVar

CHANGE_COST: Final = 10
QUERY_COST: Final = 3
ITEM_COST: Final = 2
"""For each file or event in a long reply."""
REPLICATED_BYTES_PER_COST: Final = 40
BLOB_BYTES_PER_COST: Final = 200
SENT_BYTES_PER_COST: Final = 400

BUDGET_MIN: Final = 600
LIGHT_COST_MAX: Final = BUDGET_MIN // 2
"""A client with a backlog uses at least half of its budget, so it can't pass for a light one."""
CYCLE_BUDGET: Final = 12_000
"""Divided by the number of light clients in a cycle, this is the budget of each heavy one."""
BUDGET_MAX: Final = 5_000
"""The largest budget of one turn. A group of medium files may cost several times as much: see `Service.cost_of`."""
PASS_BUDGET: Final = 10_000
"""What all turns may cost before the event loop attends to the other servers again."""
UNIT_US: Final = 100
"""A unit's time counts against its client only beyond this, so that noise can't make a light client heavy."""
SLICE_US: Final = 4_000
"""How long a job or a search runs before others get their turns."""
SLOW_CYCLE_US: Final = 5_000
IDLE_US: Final = 3_000
STALL_US: Final = 250_000
"""If no light client comes for this long, the server counts as idle even if requests are in flight."""
_READING_LIFETIME_NS: Final = 50_000

Turn: TypeAlias = Callable[[], None]
_T = TypeVar("_T")


class WorkClock:
    """The work clock of a real server: the CPU time of the one thread that reads it.

    A search reads it after every item. Asking the kernel takes a system call, whereas the monotonic clock needs none.
    So a reading is reused briefly. The error is smaller than `UNIT_US`, which the scheduler ignores as noise anyway.
    """

    def __init__(self) -> None:
        self._reading_us = 0
        self._valid_until_ns = 0

    def read_us(self) -> int:
        """Return the CPU time so far."""
        now_ns = time.monotonic_ns()
        if now_ns >= self._valid_until_ns:
            self._reading_us = time.thread_time_ns() // 1000
            self._valid_until_ns = now_ns + _READING_LIFETIME_NS
        return self._reading_us


class Account:
    """What the scheduler knows about one client."""

    __slots__ = ("cost", "cycle", "debt_until")

    def __init__(self) -> None:
        self.cost = 0
        """The cost of the work that has been done for it since its last turn ended."""
        self.debt_until = 0
        """It is throttled until the budgets of all cycles add up to this."""
        self.cycle = -1
        """The last cycle in which it had a light turn."""


class Scheduler:
    """Decides whose turn it is. A turn asks for its `budget`, adds to its account's cost, and calls `end_turn`."""

    def __init__(
        self,
        now_us: Callable[[], int],
        wake: Callable[[], None],
        is_busy: Callable[[], bool],
        work_us: Callable[[], int] | None = None,
    ) -> None:
        """``wake`` has to lead to a call of `run`. ``is_busy`` tells whether any request is in flight."""
        self._is_busy: Final = is_busy
        self.now_us: Final = now_us
        self.work_us: Final = work_us or now_us
        self._wake: Final = wake
        self._ready: dict[Turn, Account] = {}
        self._throttled: dict[Turn, Account] = {}
        self.pass_us = 0
        """When this pass began. For reading only."""
        self.pass_budget = PASS_BUDGET
        """What is left for this pass. For reading only."""
        self._budget = BUDGET_MAX
        # Debts are positions on the scale of `_granted`, so granting a budget pays off all of them in one step.
        self._granted = 0  # The sum of the budgets of all cycles.
        self._granted_before = 0  # Without this cycle: unused budgets of earlier ones are lost.
        self._granted_us = 0  # When the last budget was granted.
        self._debt_until_max = 0
        self._cycle = 0
        self._light_turns = 0  # In this cycle.
        self._last_light: Account | None = None  # None while there are no light clients to protect.
        self._light_us = 0  # When the last light turn was.
        self._progress_us = 0  # When the server was last known to be busy.
        self._remote: Final = Account()

    def begin_pass(self) -> None:
        """Prepare for the turns of one pass of the event loop."""
        self.pass_budget = PASS_BUDGET
        self.pass_us = now_us = self.now_us()
        if self._last_light is not None and now_us >= self._progress_us + IDLE_US:
            if now_us < self._light_us + STALL_US and self._is_busy():
                self._progress_us = now_us
            else:
                self._forgive_debts()
        if self._throttled and now_us >= self._granted_us + SLOW_CYCLE_US:
            self._grant(BUDGET_MIN)

    def budget(self, account: Account) -> int:
        """Return how much a client's turn may cost; 0 if it has to `schedule` a later one."""
        return self._budget if account.debt_until <= self._granted and self.pass_budget > 0 else 0

    def end_turn(self, account: Account) -> None:
        """Charge a client for its turn."""
        cost, account.cost = account.cost, 0
        self.pass_budget -= cost
        if cost > LIGHT_COST_MAX:
            if self._last_light is account:
                self._forgive_debts()  # Nobody else has come since its own last request.
            elif self._last_light is not None:
                account.debt_until = max(account.debt_until, self._granted_before) + cost
                self._debt_until_max = max(self._debt_until_max, account.debt_until)
        elif cost:
            if account.cycle == self._cycle:
                self._end_cycle()
            account.cycle = self._cycle
            self._light_turns += 1
            self._last_light = account
            self._light_us = self._progress_us = self.pass_us

    def spend(self, cost: int) -> None:
        """Count work that no client is charged for against this pass."""
        self.pass_budget -= cost

    def charge(self, account: Account, spent_us: int, estimate: int) -> None:
        """Charge for the measured time of a unit, which has added ``estimate`` to the account by itself."""
        if spent_us > estimate + UNIT_US:
            account.cost += spent_us - estimate
        elif spent_us > estimate:
            self.pass_budget -= spent_us - estimate

    def take(self, units: Iterator[_T], count_max: int | None = None) -> list[_T]:
        """Run units for one slice of time, and return their results: at least one, unless none is left."""
        return [*self.slice_of(islice(units, count_max))]

    def slice_of(self, items: Iterable[_T]) -> Iterator[_T]:
        """Yield items until making and handling them has taken one slice of time."""
        until_us = self.work_us() + SLICE_US
        for item in items:
            yield item
            if self.work_us() >= until_us:
                return

    def note_remote_changes(self, count: int) -> None:
        """Count changes that came through other servers as light turns, since their clients are slowed down too."""
        self.pass_us = self.now_us()
        self._remote.cost = 1
        self.end_turn(self._remote)
        self._light_turns += count - 1

    def note_replies(self) -> int:
        """Expect the clients of a batch that was just completed to come back. Return the time."""
        now_us = self.now_us()
        if now_us < self._light_us + STALL_US:
            self._progress_us = now_us
        return now_us

    def _end_cycle(self) -> None:
        budget = max(CYCLE_BUDGET // self._light_turns, BUDGET_MIN)
        self._budget = min(budget, BUDGET_MAX)
        self._cycle += 1
        self._light_turns = 0
        self._grant(budget)

    def _grant(self, budget: int) -> None:
        self._granted_before = self._granted
        self._granted += budget
        self._granted_us = self.pass_us
        self._release()

    def _forgive_debts(self) -> None:
        self._last_light = None
        self._budget = BUDGET_MAX
        self._granted = self._granted_before = max(self._granted, self._debt_until_max)
        self._release()

    def _release(self) -> None:
        if self._throttled:
            throttled, self._throttled = self._throttled, {}
            for turn, account in throttled.items():
                self.schedule(account, turn)

    def schedule(self, account: Account, turn: Turn) -> None:
        """Call ``turn`` once, as soon as the client is out of debt and those before it have had theirs."""
        if account.debt_until > self._granted:
            self._throttled[turn] = account
        else:
            self._ready[turn] = account
            self._wake()

    @property
    def has_work(self) -> bool:
        """Whether any turn is scheduled."""
        return bool(self._ready or self._throttled)

    def deadline_us(self) -> int | None:
        """Return when to `run` even if nothing happens before; None if there is no need."""
        return self._progress_us + IDLE_US if self._throttled else None

    def run(self) -> None:
        """Take the scheduled turns in order, as far as the budget of this pass allows."""
        ready, self._ready = self._ready, {}
        turns = iter(ready.items())
        until_us = self.work_us() + PASS_BUDGET
        for turn, _ in turns:
            turn()
            if self.pass_budget <= 0 or self.work_us() >= until_us:
                self._ready = dict(turns) | self._ready
                break
        if self._ready:
            self._wake()
