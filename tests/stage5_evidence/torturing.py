"""Runs ``bin/torture`` for tests."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from lab.torture.injection.plan import FaultKind
from tests.support.clusters import program_command, program_environment

RUN_SECONDS = 260.0
ALL_KINDS = {kind.value for kind in FaultKind}


def torture(*arguments: str | Path) -> str:
    """Run ``bin/torture``, which must succeed, and return its output."""
    command = program_command("torture", *arguments)
    run = subprocess.run(
        command, env=program_environment(), capture_output=True, text=True, check=False, timeout=RUN_SECONDS
    )
    assert run.returncode == 0, f"{run.stdout}\n{run.stderr[-3000:]}"
    return run.stdout


def kinds_in(output: str) -> set[str]:
    """Return the kinds of faults in the table."""
    return {line.split()[0] for line in output.splitlines() if line.split() and line.split()[0] in ALL_KINDS}


def answered_in(output: str) -> int:
    """Return the number of answered operations."""
    (number,) = re.findall(r"([\d,]+) operations in \d+ s", output)
    return int(number.replace(",", ""))


def left_out(output: str) -> set[str]:
    """Return the kinds of faults that this machine doesn't allow."""
    return {line.split()[2].rstrip(":") for line in output.splitlines() if line.startswith("left out: ")}
