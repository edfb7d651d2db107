"""Kill the servers of a temporary cluster and delete its directory if the test process dies without doing so.

Usage: ``python watchdog.py PARENT_PID DIRECTORY``, as the leader of the process group that the servers join.

It polls for its parent. The parent-death signal of Linux would fire when the starting *thread* ends, and a pipe would
be kept open by forked children.
"""

import os
import shutil
import signal
import sys
import time

POLL_SECONDS = 0.1
DELETE_ATTEMPTS = 50


def main(parent: int, directory: str) -> None:
    """Wait for the parent to end, and clean up."""
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):  # A CI job may send these to all its processes.
        signal.signal(number, signal.SIG_IGN)
    while os.getppid() == parent:
        time.sleep(POLL_SECONDS)
    group = os.getpid()
    if os.fork():  # A leader can't leave its group, but its child can.
        os.wait()
        return
    os.setsid()
    os.killpg(group, signal.SIGKILL)
    for _ in range(DELETE_ATTEMPTS):  # A dying server may still create a file.
        shutil.rmtree(directory, ignore_errors=True)
        if not os.path.exists(directory):
            return
        time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2])
