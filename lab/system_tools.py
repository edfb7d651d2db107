"""Runs programs of the system, such as ``mount`` and ``ip``."""

from __future__ import annotations

import subprocess


def run_tool(*command: str, text: str | None = None) -> str:
    """Run a program and return its output. Raises OSError if it is missing or fails."""
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip() or f'status {done.returncode}'}")
    return done.stdout
