"""A server that ``bin/fileserver`` has started again after the supervisor's own process had ended.

The supervisor isn't its parent, so it can't wait for it. It finds the process through the server's pid file instead.
"""

from __future__ import annotations

import errno
import signal
from pathlib import Path

from fileserver.platforms.inspection import is_running
from fileserver.server.directory import pidfile


class RestartedServer:
    """A `Process` that isn't a child of this one."""

    def __init__(self, pid_file: Path) -> None:
        self._pid_file = pid_file
        self._unsent: list[int] = []
        """Signals wait for `poll`, since a server that is starting may not have written its process id yet."""
        self._was_killed = False
        self.pid = 0
        """Known once a signal has been sent."""

    def send_signal(self, number: int) -> None:
        """Let `poll` send a signal."""
        self._unsent.append(number)
        self._was_killed |= number == signal.SIGKILL

    def poll(self) -> int | None:
        """Return None while the process runs. Then return 0 unless it was killed here: only its parent knows better.

        Raises:
            PermissionError: the process belongs to another user.
            ProcessLookupError: it should be killed, but there was no room on the disk for its process id.
        """
        # After SIGTERM, a server releases its pid file a moment before it ends.
        if not pidfile.is_held(self._pid_file) and (self._was_killed or not is_running(self.pid)):
            return -signal.SIGKILL if self._was_killed else 0
        while self._unsent:
            signalled = pidfile.signal_holder(self._pid_file, self._unsent[0])
            if signalled is None:
                break
            self.pid = signalled
            del self._unsent[0]
        if self._unsent and self._was_killed and pidfile.is_held(self._pid_file):
            raise ProcessLookupError(errno.ESRCH, f"{self._pid_file} doesn't contain its process id")
        return None
