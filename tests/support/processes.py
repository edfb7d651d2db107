"""Processes that end when their test fails, or takes too long."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from threading import Event
from types import TracebackType
from typing import Any, Final

STOP_SECONDS: Final = 30.0
"""``bin/start_cluster`` kills its servers after 20 s."""


class Process(subprocess.Popen[Any]):
    """A ``Popen`` that is ended if its ``with`` block fails. The original would wait for it, perhaps for ever."""

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is not None and self.poll() is None:
            self.terminate()  # It may have processes of its own to stop.
            try:
                self.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                self.kill()
        super().__exit__(kind, error, traceback)


def state_of(pid: int) -> str:
    """Return the letter that ``ps`` shows for a process's state, or nothing if the process is gone."""
    if sys.platform != "linux":
        listed = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True, check=False)
        return listed.stdout.strip()[:1]
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return ""


def run_with_limit(command: list[str], seconds_max: float, *, after: Event | None = None, **options: Any) -> int | None:
    """Run a command, and return its exit status. If it takes too long, kill it and its children, and return None.

    With ``after``, the time counts only from that event on.
    """
    with subprocess.Popen(command, start_new_session=True, **options) as process:
        try:
            while after is not None and process.poll() is None and not after.wait(0.1):
                pass
            return process.wait(seconds_max)
        except subprocess.TimeoutExpired:
            return None
        except KeyboardInterrupt:  # The terminal sends it only to our own session.
            process.send_signal(signal.SIGINT)
            process.wait(STOP_SECONDS)
            raise
        finally:
            if process.returncode is None:
                with suppress(PermissionError):  # macOS refuses if the whole group has just exited.
                    os.killpg(process.pid, signal.SIGKILL)
