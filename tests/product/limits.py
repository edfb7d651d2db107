"""Limits that are lowered, so that eight names fill several pages and batches.

``python -m tests.product.limits fs ...`` runs a program of ``bin/`` with them. There, the variable ``ROUTES`` can
describe the user's network: with ``7:1 1:9``, connections to port 7 arrive at port 1, and those to port 1 at port 9.
``CLOCKS`` names a file in which `shift_clocks` moves the clocks of a running server.
"""

import mmap
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

from fileserver.cli.__main__ import main

PROGRAM = (sys.executable, "-P", "-m", __spec__.name)
_LIMITS = {
    # The second default is the least number of changes in the history.
    "fileserver": {
        "store.tables.history.history.History.__init__.__defaults__": (0, 8),
        "store.tables.copy_table.RECORD_NAMES_BYTES_MAX": 0,
        "store.tables.copy_table.NAMES_MIN": 3,
    },
    "fs": {"client.operations.PAGE_FILES": 2},
    "cp": {"cli.fs_commands.files.bulk_job.TRANSACTION_FILES": 2},
    "revert": {"client.undo.batches.BATCH_FILES": 2},
    "undo": {"client.undo.batches.BATCH_FILES": 2},
    "restore": {"backup.batches.BATCH_FILES": 2, "backup.partial.writing._BATCH_FILES": 2},
    "copy": {
        "backup.standby.sending.CHUNK_FILES": 2,
        "backup.standby.following._JOINED_FILES_MAX": 2,
        "backup.standby.following._CONFIRM_SECONDS": 0.05,
        "backup.standby.following.GRACE_SECONDS": 0.5,
        "cli.fs_commands.backups.standby._HEARTBEAT_SECONDS": 0.5,
        "cli.fs_commands.backups.standby._LOOK_SECONDS": 0.03,
        "cli.fs_commands.backups.standby._REPORT_SECONDS": 0,
    },
    "notify": {"cli.fs_commands.notify.SAVE_SECONDS": 0.05, "webhooks.record.HEARTBEAT_SECONDS": 0.3},
    # The limits below are raised. A busy machine mustn't cost a lock, and no change may happen behind the model's back.
    "lock": {"client.locks.contender.REPLY_SECONDS": 60},
    # The contender comes last, or a module that is imported here would keep the raised value for good.
    "recipe": {
        f"client.locks.{module}.REPLY_SECONDS": 60 for module in ("announcer", "async_lock", "fence", "contender")
    },
    "mount": {
        "mount.listings.PAGE_FILES": 2,
        "mount.lease.LEASE_SECONDS": 60,
        "mount.directory_times._PAUSE_SECONDS": 3600,
        "mount.directory_times.UNSAVED_SECONDS_MAX": 3600,
    },
}
"""By a word of the command line, since importing every module would slow each program down."""
_PACKING = {
    "main/1": {"unpacked_min": 0, "unpacked_max": 0, "page_files": 1},
    "main/3": {},
}
"""By machine. Clients prefer the first, which packs each file at once. The third packs none, and has to agree."""
_USUAL_PACKING = {"unpacked_min": 2, "unpacked_max": 4, "page_files": 2}
_PAGE_FILES = 4
"""For all machines, since a page of one file could have no gaps."""
_OFFSETS = struct.Struct("qq")
"""The seconds by which the wall clock and the monotonic clock are ahead."""


@contextmanager
def small_limits(words: Collection[str]) -> Iterator[None]:
    with ExitStack() as stack:
        for word in _LIMITS.keys() & words:
            for name, value in _LIMITS[word].items():
                stack.enter_context(patch(f"fileserver.{name}", value))
        yield


def _reroute(routes: str) -> None:
    """Translate ports as a router does. Real address translation would need root."""
    ports = dict(map(int, each.split(":")) for each in routes.split())

    def translating(connect):
        return lambda self, address: connect(self, (address[0], ports.get(address[1], address[1]), *address[2:]))

    socket.socket.connect = translating(socket.socket.connect)
    socket.socket.connect_ex = translating(socket.socket.connect_ex)


def _pack_early(machine: Path) -> None:
    from fileserver.store.tables.files import file_map, packing_limits  # noqa: PLC0415 - only servers need the store

    limits = packing_limits.PackingLimits(**_PACKING.get("/".join(machine.parts[-2:]), _USUAL_PACKING))
    page_list = file_map.PageList
    patch.object(packing_limits.PackingLimits, "within", lambda _memory_bytes: limits).start()
    patch.object(file_map, "PageList", lambda _page_files: page_list(_PAGE_FILES)).start()


def shift_clocks(file: Path, wall_seconds: int, monotonic_seconds: int) -> None:
    """Move the clocks of the server that has this file as ``CLOCKS``. Moving both alike lets time pass."""
    if not file.exists():
        file.write_bytes(_OFFSETS.pack(0, 0))
    with file.open("r+b") as opened, mmap.mmap(opened.fileno(), 0) as offsets:
        wall, monotonic = _OFFSETS.unpack(offsets)
        offsets[:] = _OFFSETS.pack(wall + wall_seconds, monotonic + monotonic_seconds)


def _follow_clocks(file: Path) -> None:
    with file.open("r+b") as opened:
        offsets = memoryview(mmap.mmap(opened.fileno(), 0)).cast("q")
    real_time_ns, real_clock, real_clock_ns = time.time_ns, time.clock_gettime, time.clock_gettime_ns
    time.time_ns = lambda: real_time_ns() + offsets[0] * 10**9
    time.clock_gettime = lambda clock: real_clock(clock) + offsets[1]
    time.clock_gettime_ns = lambda clock: real_clock_ns(clock) + offsets[1] * 10**9
    # A server records the use of a secret in the background. If days passed while that entry was on its way, its date
    # would look like that of a slow clock, and lifecycle rules would rightly wait longer.
    patch("fileserver.store.tables.users.UserTable.is_new_use", return_value=False).start()


if __name__ == "__main__":
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # A long search may run under nohup, but steps send this signal.
    if "ROUTES" in os.environ:
        _reroute(os.environ["ROUTES"])
    if "CLOCKS" in os.environ:
        _follow_clocks(Path(os.environ["CLOCKS"]))
    if sys.argv[1:3] == ["fileserver", "--dir"]:
        _pack_early(Path(sys.argv[3]))
    with small_limits(sys.argv):
        main()
