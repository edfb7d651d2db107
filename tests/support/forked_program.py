"""Run programs of bin/ as forks of a process that has imported them. Importing takes each half a second otherwise.

They differ from those that users start in two ways: ``ps`` shows another command line, and all have the same hash seed.
So tests of a command or an environment need the real command, and some clusters have to be started with it.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import sys
from collections.abc import Mapping
from functools import cache
from multiprocessing import forkserver
from multiprocessing.context import ForkServerContext
from pathlib import Path
from typing import Final

import pytest

from fileserver.cli import __main__ as programs

ROOT: Final = Path(__file__).resolve().parent.parent.parent


class ForkedProgram:
    """A running program, with the methods of ``subprocess.Popen`` that tests use."""

    def __init__(self, arguments: list[str], environment: Mapping[str, str], output: Path) -> None:
        """Start the program, in a session of its own.

        Args:
            arguments: its name and options.
            environment: all of its environment variables.
            output: the file to which it appends what it prints.
        """
        self._process = _context().Process(target=_run, args=(arguments, dict(environment), output), daemon=True)
        self._process.start()
        assert self._process.pid is not None
        self.pid: Final = self._process.pid

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def poll(self) -> int | None:
        """Return the exit status, or None while the program runs."""
        return self._process.exitcode

    def wait(self, timeout: float) -> int:
        """Wait for the end of the program, and return its exit status."""
        self._process.join(timeout)
        status = self.poll()
        assert status is not None, f"process {self.pid} still runs after {timeout} s"
        return status


@cache
def _context() -> ForkServerContext:
    """Start the process from which the others are forked. It ends with this one."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__, "fileserver.cli.fileserver"])
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(ROOT))
        forkserver.ensure_running()
    return context


def _run(arguments: list[str], environment: dict[str, str], output: Path) -> None:
    """Do in a forked process what the system and ``python -m fileserver.cli`` do in a new one."""
    os.setsid()
    with output.open("ab") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = [programs.__file__, *arguments]
    programs.main()
