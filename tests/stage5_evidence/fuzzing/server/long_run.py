"""``bin/fuzz server``: round after round, alternately without and with users, looking for stalls too."""

from __future__ import annotations

import math
import tempfile
import time
from itertools import count
from pathlib import Path

import click
import trio

from tests.stage5_evidence.fuzzing.findings import Finding
from tests.stage5_evidence.fuzzing.server import rounds
from tests.stage5_evidence.fuzzing.server.subject import Subject

CONVERSATIONS_DEFAULT = 15_000


def run(seed: int, conversations_max: int | None, minutes: float | None, directory: Path) -> int:
    """Fuzz until a limit is reached, print and save the findings, and return the exit status.

    A round that has begun in time is finished.
    """
    left = conversations_max or (None if minutes else CONVERSATIONS_DEFAULT)
    ends_at = time.monotonic() + (minutes or math.inf) * 60
    places: set[str] = set()
    for number in count():
        with tempfile.TemporaryDirectory() as temporary:
            fuzzing = rounds.Round(Subject(Path(temporary), has_users=number % 2 == 1), measures_stalls=True)
            trio.run(fuzzing.run, f"{seed}.{number}", left)
        sent, stall_ms = fuzzing.conversations_count, fuzzing.longest_stall_ns / 1e6
        click.echo(f"round {number + 1}: {sent:,} conversations, longest stall {stall_ms:.0f} ms")
        for place in sorted(fuzzing.findings.keys() - places):
            click.echo(f"{fuzzing.findings[place].save(directory)}: {place}")
        places |= fuzzing.findings.keys()
        left = None if left is None else left - sent
        if left == 0 or not sent or time.monotonic() >= ends_at:
            break
    click.echo(f"{len(places) or 'no'} findings")
    return 1 if places else 0


def replay(data: bytes) -> list[Finding]:
    """Send what a finding has saved to a new server, and return what goes wrong."""
    with tempfile.TemporaryDirectory() as temporary:
        return trio.run(rounds.replay, data, Path(temporary))
