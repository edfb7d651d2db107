"""``bin/fs notify`` keeps its guarantees under random faults, and the same trials find planted bugs."""

import os
from collections.abc import Callable
from typing import NamedTuple

import pytest

from tests.product.planted_bugs import copy_checkout
from tests.support.clusters import ROOT
from tests.support.webhook_trials import HELD, IN_ORDER, NEW_FILES, Trial, run_trial

pytestmark = [pytest.mark.linux("abstract sockets"), pytest.mark.timeout(600), pytest.mark.spread]

SEEDS = int(os.environ.get("WEBHOOK_SEEDS", "8"))


class Bug(NamedTuple):
    guarantee: str
    fault: Callable[[Trial], None]
    """The part of a trial that finds the bug."""
    file: str
    right: str
    wrong: str

    def planted_in(self, checkout):
        """Return the file's source with the bug."""
        source = (checkout / "fileserver/webhooks" / self.file).read_text()
        assert source.count(self.right) == 1, f"{self.file} has no single {self.right!r}: adapt the bug to the new code"
        return source.replace(self.right, self.wrong)


BUGS = {
    "position-passes-waiting-events": Bug(
        IN_ORDER,
        Trial.crash_with_waiting_events,
        "backlog.py",
        "self.oldest.version - 1 if self.oldest else self.received",
        "self.received",
    ),
    "gap-in-order-of-names": Bug(
        IN_ORDER, Trial.overrun_while_command_is_down, "backlog.py", "return sorted(", "return list("
    ),
    "refused-event-is-skipped": Bug(
        IN_ORDER,
        Trial.kill_receiver,
        "notifier.py",
        "self._backlog.postpone(event, now)",
        "self._backlog.accept(event)",
    ),
    "permission-is-not-checked": Bug(
        IN_ORDER, Trial.narrow_permission, "source.py", "_require_permission(self._client, self._prefix)", "pass"
    ),
    "one-event-is-held": Bug(
        HELD, Trial.overrun_while_receiver_is_down, "backlog.py", "WAITING_MAX = 100_000", "WAITING_MAX = 0"
    ),
    "gap-has-only-recent-files": Bug(
        NEW_FILES,
        Trial.overrun_while_command_is_down,
        "backlog.py",
        "self.received < file.version",
        "max(self.received, until - 1000) < file.version",
    ),
}


@pytest.mark.parametrize("seed", range(2, 2 + SEEDS))
def test_the_guarantees_hold_under_random_faults(tmp_path, seed):
    run_trial(tmp_path, seed, Trial.FAULTS * 2)


@pytest.mark.full
@pytest.mark.parametrize("name", BUGS)
def test_a_bug_can_still_be_planted(name):
    compile(BUGS[name].planted_in(ROOT), name, "exec")


@pytest.mark.usefixtures("new_processes")
@pytest.mark.parametrize("name", BUGS)
def test_a_trial_finds_the_planted_bug(tmp_path, name):
    bug = BUGS[name]
    checkout = copy_checkout(tmp_path / "checkout")
    (checkout / "fileserver/webhooks" / bug.file).write_text(bug.planted_in(checkout))
    with pytest.raises(AssertionError, match=f"^{bug.guarantee}: "):
        run_trial(tmp_path, 1, [bug.fault] * 3, nodes=1, checkout=checkout)
