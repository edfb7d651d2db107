"""A real server that counts what its main thread does, in a file that other processes can read at any time.

Usage: ``python -m tests.stage6_speed.counted_server DIRECTORY COMMAND...``, where the command is one that starts a
server. The counts are in a file of that directory, named after the process ID.
"""

from __future__ import annotations

import math
import mmap
import os
import sys
from array import array
from collections import Counter
from importlib import import_module
from pathlib import Path
from types import FrameType
from typing import Any, Final

import trio

from fileserver.cli.__main__ import run
from fileserver.server.frontends.line import LineConversation
from raftnode.disk_tasks import saver
from raftnode.eventloop import ticks
from raftnode.network import peer
from raftnode.node.node import Node
from statemachine.roles.leader import majority_first

NAMES: Final = ("calls", "turns", "polls", "receives", "sends", "flushes")
"""``calls`` are those of all functions, in Python or C, outside of Trio. They stand for processor time."""
GATEWAY_MARK: Final = "as-gateway"
"""While the directory contains this file, new connections count as the gateway's."""
_CALLS, _TURNS, _POLLS, _RECEIVES, _SENDS, _FLUSHES = range(len(NAMES))
_SYSTEM_CALLS: Final = {
    "poll": _POLLS,
    "recv": _RECEIVES,
    "recv_into": _RECEIVES,
    "send": _SENDS,
    "sendmsg": _SENDS,
    "pwritev": _FLUSHES,  # Each write to the log is flushed, but not always by a call of its own.
}


def counts_of(directory: Path, pid: int) -> Counter[str]:
    """Return what a server has done since its start."""
    return Counter(dict(zip(NAMES, array("Q", (directory / str(pid)).read_bytes()), strict=True)))


def _count(directory: Path) -> None:
    with (directory / str(os.getpid())).open("w+b") as file:
        file.truncate(8 * len(NAMES))
        counts = memoryview(mmap.mmap(file.fileno(), 0)).cast("Q")
    turn, trios_folder = Node.turn.__code__, str(Path(trio.__file__).parent)

    def profile(frame: FrameType, event: str, function: Any) -> None:
        if event not in ("call", "c_call"):
            return
        is_ours = not frame.f_code.co_filename.startswith(trios_folder)
        counts[_CALLS] += is_ours
        if event == "call":
            counts[_TURNS] += frame.f_code is turn
        elif function.__name__ in _SYSTEM_CALLS and (is_ours or function.__name__ == "poll"):
            counts[_SYSTEM_CALLS[function.__name__]] += 1

    sys.setprofile(profile)


def _stop_periodic_tasks() -> None:
    """Let tasks that sleep for long sleep forever. Their work depends on the time that passes, not on requests."""
    ticks.TICK_SECONDS = math.inf  # Otherwise they would wait for a tick, without calling trio.sleep.
    sleep = trio.sleep
    trio.sleep = lambda seconds: sleep(seconds if seconds < 0.1 else math.inf)


def _accept_gateways(directory: Path) -> None:
    """Let a test take the gateway's place. The server verifies the checksums of all other clients."""
    initialize = LineConversation.__init__

    def initialize_and_mark(self, *arguments, **options) -> None:
        initialize(self, *arguments, **options)
        self.is_relayed = (directory / GATEWAY_MARK).exists()

    LineConversation.__init__ = initialize_and_mark


def main() -> None:
    """Run the server."""
    directory = Path(sys.argv[1])
    del sys.argv[1 : sys.argv.index("fileserver") + 1]
    saver.IN_PLACE_US_MAX = 1 << 40  # The counts mustn't depend on the speed of the disk.
    saver.BLOCKING_US_MAX = 1 << 40
    # The limits are those of a busy leader, but the tests suspend the server between rounds, so it never gets busy.
    # test_costs.py checks in simulated time that a leader notices the load by itself.
    majority_first.MajorityFirst._is_busy = True  # noqa: SLF001
    majority_first.REVIEW_US = 500_000
    # A suspended server's kernel acknowledges late. Its peers would take that for congestion, and use the urgent lane.
    peer._CONGESTION_SECONDS = 0  # noqa: SLF001
    _stop_periodic_tasks()
    import_module("fileserver.cli.fileserver")
    _accept_gateways(directory)
    _count(directory)
    run("fileserver", "bin/fileserver")


if __name__ == "__main__":
    main()
