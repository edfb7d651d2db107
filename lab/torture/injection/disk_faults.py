"""Faults of disks: no space left, and damaged files."""

from __future__ import annotations

import os
import re
import shutil
import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

import trio

from lab.torture.injection.faults import EVIDENCE_SECONDS, FaultFailed, Run
from lab.torture.injection.plan import Fault, Target

REFUSAL_SECONDS = 30.0
_PRESSURE_BYTES = 128 * 1024
_PRESSURE_NAMES = 4
_SAYS_FULL = re.compile(r"disk is full|no room for a snapshot|No space left")
_SAYS_DAMAGED = re.compile(r"(\S+) is damaged at offset (\d+)")
_DAMAGED_BYTES = 8
_LOG_BYTES_MIN = 4096
"""Segments with less data than this aren't damaged."""


async def disk_full(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Fill the disks, write files until the servers notice, and free the space when the fault's time is over."""
    disks = run.disks
    assert disks is not None
    sizes = {server: run.servers.log_size(server) for server in servers}
    ends_at = trio.current_time() + fault.duration_us / 1e6

    def have_noticed() -> bool:
        for server in servers:
            disks.fill(server)  # The server may have freed space, such as an old segment.
        return all(_SAYS_FULL.search(run.servers.log(server, sizes[server])) for server in servers)

    try:
        for server in servers:
            disks.fill(server)
        free_bytes = max(disks.free_bytes(server) for server in servers)
        is_noticed = await press(run, have_noticed)
        await trio.sleep_until(ends_at)
    finally:
        for server in servers:
            disks.clear(server)
    if not is_noticed:
        raise FaultFailed(f"not all of servers {servers} log that the disk is full ({free_bytes} bytes free)")
    names = ", ".join(map(str, servers))
    return f"servers {names}: {free_bytes} bytes free, and their logs say so"


async def press(run: Run, is_enough: Callable[[], bool]) -> bool:
    """Write large files until ``is_enough()``; return False if that takes too long."""
    content = os.urandom(_PRESSURE_BYTES)
    number = 0
    with trio.move_on_after(EVIDENCE_SECONDS):
        while not is_enough():
            number += 1
            server = run.servers.ids[number % len(run.servers.ids)]
            name = b"pressure/%d" % (number % _PRESSURE_NAMES)
            reply = await run.ask(server, b"write %b %d\r\n%b" % (name, len(content), content), seconds=1.0)
            if reply.word != b"OK":
                await trio.sleep(0.1)
        return True
    return False


async def corruption(run: Run, fault: Fault, servers: tuple[int, ...]) -> str:
    """Kill servers, copy their files, flip bits, and expect the servers to refuse to start; then restore the copy.

    If a server starts anyway, it must have lost nothing. The history will show that.
    """
    if fault.target is Target.SNAPSHOT:
        await press(run, lambda: all(_snapshots(run.servers.directory_of(server)) for server in servers))
    await run.servers.end(servers, signal.SIGKILL)
    said = []
    problems = []
    for server in servers:
        directory = run.servers.directory_of(server)
        copy = run.servers.directory / f"copy-of-server-{server}"
        await trio.to_thread.run_sync(partial(shutil.copytree, directory, copy, symlinks=True))
        try:
            path, offset = damage(directory, fault.target, Random(fault.number))
            refusal = await _refusal(run, server, path)
        except FaultFailed as why:
            problems.append(str(why))
        else:
            said.append(f"server {server}: {path.name} flipped at {offset}, {refusal or 'harmless'}")
        if server not in run.servers.running:
            shutil.rmtree(directory)
            shutil.copytree(copy, directory, symlinks=True)
            run.servers.launch(server)
        shutil.rmtree(copy)
    for server in servers:
        await run.until_back(server)
    if problems:
        raise FaultFailed("; ".join(problems))
    return "; ".join(said)


async def _refusal(run: Run, server: int, path: Path) -> str | None:
    """Start a server with a damaged file. Return how it refuses, or None if it works.

    Raises:
        FaultFailed: the server didn't notice, or ended without naming the file and the place.
    """
    size = run.servers.log_size(server)
    printed = len(run.servers.printed(server))
    run.servers.launch(server)
    run.servers.expected_to_end.add(server)
    with trio.move_on_after(REFUSAL_SECONDS):
        while server not in run.servers.ended():
            await trio.sleep(0.2)
            if await run.servers.answers(server):
                run.servers.expected_to_end.discard(server)
                if path.suffix == ".snap" and path.name not in run.servers.log(server, size):
                    raise FaultFailed(f"server {server} works with a damaged {path.name} and doesn't mention it")
                return None
        status = await run.servers.exit_status(server)
        text = run.servers.log(server, size) + run.servers.printed(server)[printed:]
        match = _SAYS_DAMAGED.search(text)
        if match is None or path.name not in match[1] or status == 0:
            raise FaultFailed(f"server {server} ended with {status}, not naming {path.name}: {text[-500:]}")
        return f"refused at {match[2]}"
    raise FaultFailed(f"server {server} neither works nor refuses to start with a damaged {path.name}")


def damage(directory: Path, target: Target | None, random: Random) -> tuple[Path, int]:
    """Flip bits near the middle of the log or of the newest snapshot; return the file and the offset.

    The place and the bits are random, because the same damage done twice would undo itself.

    Raises:
        FaultFailed: no such file is long enough.
    """
    path, end = _log_with_data(directory) if target is Target.LOG else _newest_snapshot(directory)
    offset = random.randrange(end // 4, 3 * end // 4)
    with path.open("r+b") as file:
        file.seek(offset)
        old = file.read(_DAMAGED_BYTES)
        file.seek(offset)
        file.write(bytes(byte ^ random.randrange(1, 256) for byte in old))
    return path, offset


def _log_with_data(directory: Path) -> tuple[Path, int]:
    """Return a segment and the size of its data: the last segment but one, if there are several.

    Damage must be followed by intact frames. A damaged last frame looks like an interrupted save, so the server would
    drop it, and with it changes that it has acknowledged.
    """
    sized = [(path, len(path.read_bytes().rstrip(b"\0"))) for path in sorted(directory.glob("log-*.seg"))]
    enough = [(path, size) for path, size in sized if size >= _LOG_BYTES_MIN]
    if not enough:
        raise FaultFailed(f"{directory} has no log that is long enough")
    return enough[-2:][0]


def _newest_snapshot(directory: Path) -> tuple[Path, int]:
    snapshots = _snapshots(directory)
    if not snapshots:
        raise FaultFailed(f"{directory} has no snapshot")
    return snapshots[-1], snapshots[-1].stat().st_size


def _snapshots(directory: Path) -> list[Path]:
    return sorted(directory.glob("snapshot-*.snap"))
