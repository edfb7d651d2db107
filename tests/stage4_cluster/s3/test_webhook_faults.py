"""One short run of random faults around ``bin/fs notify``. Stage 5 has longer ones."""

import pytest

from tests.support.webhook_trials import Trial, run_trial

pytestmark = pytest.mark.linux("abstract sockets")


def test_the_guarantees_hold_under_random_faults(tmp_path):
    faults = (Trial.kill_servers, Trial.overrun_while_receiver_is_down, Trial.overrun_while_command_is_down)
    run_trial(tmp_path, 1, faults, nodes=1)
