"""The gateway of a server, which starts it: see :mod:`fileserver.server.http.gateway_process`."""

from __future__ import annotations

import ctypes
import gc
import logging
import os
import signal
import socket
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from fileserver.config import ConfigError
from fileserver.host.logs import server_log
from fileserver.host.process import heap

_PR_SET_PDEATHSIG: Final = 1
_OOM_SCORE_MAX: Final = 1000
_OOM_SCORE_INCREASE: Final = 500
"""The kernel adds half of the memory limit to this process's size. A server that fills it alone is still larger."""


def main() -> None:
    """Serve until the server process ends or sends SIGTERM."""
    if len(sys.argv) not in (2, 4) or not stat.S_ISSOCK(os.fstat(0).st_mode):
        sys.exit("quintet-fileserver starts this process when its HTTP or S3 port is used")
    _end_with_parent()
    _attract_oom_killer()
    heap.reuse_buffers()
    sys.setswitchinterval(0.0005)  # While a thread computes, the loop waits this long before each of its callbacks.
    server_id = int(sys.argv[1])
    file = None
    bytes_max = 0
    if len(sys.argv) == 4:
        file = Path(sys.argv[2])
        bytes_max = int(sys.argv[3])
    context = {"server": server_id, "process": "web"}
    # Both streams are the log file, unless the server logs to its own standard error too, as in a container.
    to_stderr = file is None or not os.path.sameopenfile(1, 2)
    with server_log.configure(file, to_stderr=to_stderr, context=context, bytes_max=bytes_max):
        logging.getLogger().setLevel(logging.WARNING)  # The server process logs renewed certificates itself.
        try:
            import uvloop  # noqa: PLC0415 - a missing library gets one line in the log

            from fileserver.gateway.serving import serve  # noqa: PLC0415
        except ImportError as error:
            logging.error("can't serve HTTP: install the requirements", extra={"why": str(error)})
            sys.exit(1)
        gc.freeze()  # Searching the modules for garbage would add tens of milliseconds to a turn.
        try:
            uvloop.run(serve(server_id, socket.socket(fileno=os.dup(0))))
        except ConfigError as error:  # A certificate may have been damaged since the server read it.
            logging.error("can't serve HTTP", extra={"why": str(error)})
            sys.exit(1)


def _end_with_parent() -> None:
    """Let the kernel kill this process when the server ends, even if it is busy or stopped. Only Linux can do that."""
    prctl = getattr(ctypes.CDLL(None), "prctl", None)
    if prctl is not None:
        prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def _attract_oom_killer() -> None:
    """Let Linux kill this process instead of the larger server if a crowd of clients exhausts the memory.

    That frees the crowd's memory, and the server starts another gateway. See proc_pid_oom_score_adj(5).
    """
    file = Path("/proc/self/oom_score_adj")
    with suppress(OSError):
        inherited = int(file.read_text(encoding="ascii"))
        file.write_text(str(min(inherited + _OOM_SCORE_INCREASE, _OOM_SCORE_MAX)), encoding="ascii")


if __name__ == "__main__":
    main()
