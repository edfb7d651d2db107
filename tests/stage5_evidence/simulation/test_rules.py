"""Every rule of the simulator's checks is reached by some run."""

import subprocess
import sys
from pathlib import Path

import pytest

# The marker overrides the limit of bin/test, which runs this test with a low priority, so it has to be as long.
pytestmark = [pytest.mark.computing, pytest.mark.timeout(3600)]


def test_runs_reach_every_rule_of_the_checks() -> None:
    """If a new rule is left, teach a client to provoke it. If it is only rare, add to ``rule_conditions.py``."""
    program = [sys.executable, "-m", "tests.stage5_evidence.simulation.rules"]
    result = subprocess.run(program, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert int(result.stdout.split()[0]) > 700
