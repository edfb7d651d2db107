"""Compares ``bin/fs undo`` with ``bin/fs revert -r`` of the same changes, on three servers. Run it as a program::

    .venv/bin/python -m tests.stage6_speed.undo_benchmark [OTHER_FILES]

It then adds other files to the folder, by default 100,000, and measures the undo again.
"""

import os
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

from fileserver.client import Client
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX
from fileserver.testing import cluster

CHANGES = 10_000
ROUNDS = 3
FS = Path(__file__).parents[2] / "bin" / "fs"


def write_all(client: Client, names: list[str], content: str | None) -> None:
    for start in range(0, len(names), TRANSACTION_COMMANDS_MAX):
        with client.transaction() as changes:
            for name in names[start : start + TRANSACTION_COMMANDS_MAX]:
                if content is None:
                    changes.delete(name)
                else:
                    changes.write(name, content)


def measure(client: Client, servers: str, names: list[str], command: str) -> tuple[float, float]:
    """Spoil the files, and return the seconds and the peak MiB that a command takes to repair them."""
    before = client.write("bucket/marker", "")
    write_all(client, names[::2], None)
    write_all(client, names[1::2], "bad")
    arguments = ["undo", "--since", str(before + 1)] if command == "undo" else ["revert", "-r", "--at", str(before)]
    started = time.monotonic()
    with subprocess.Popen(
        [FS, "--servers", servers, *arguments, "bucket/"], stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as process:
        _, status, usage = os.wait4(process.pid, 0)
    seconds = time.monotonic() - started
    assert not status
    assert client.read(names[0]).text == client.read(names[-1]).text == "good"
    return seconds, usage.ru_maxrss / 1024


def report(title: str, results: list[tuple[float, float]]) -> None:
    seconds, mebibytes = map(median, zip(*results, strict=True))
    print(f"{title:<36}{seconds:6.2f} s {mebibytes:5.0f} MiB")  # noqa: T201


def main() -> None:
    others = int(sys.argv[1]) if len(sys.argv) > 1 else 100_000
    names = [f"bucket/{number:05}" for number in range(CHANGES)]
    with cluster(nodes=3) as running, Client(running.servers, timeout_seconds=120) as client:
        servers = ",".join(map(str, running.servers))
        client.keep("bucket/")
        write_all(client, names, "good")
        results = {"undo": [], "revert": []}
        for command in [*results] * ROUNDS:
            results[command].append(measure(client, servers, names, command))
        report("revert -r", results["revert"])
        report("undo", results["undo"])
        write_all(client, [f"{names[number % CHANGES]}-{number}" for number in range(others)], "other")
        report(f"undo among {others:,} other files", [measure(client, servers, names, "undo") for _ in range(ROUNDS)])


if __name__ == "__main__":
    main()
