"""Runs ``bin/bench``."""

import subprocess
from pathlib import Path

from tests.support.clusters import program_command, program_environment


def run_bench(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run bin/bench. On a busy machine, starting its clusters can take a while."""
    return subprocess.run(
        program_command("bench", *arguments),
        env=program_environment(),
        capture_output=True,
        text=True,
        check=False,
        timeout=200,
    )
