"""Starts and kills Quintet's unmodified programs, and collects their output in one file."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

from fileserver.model.versions import UNRELEASED_VARIABLE
from tests.stage5_evidence.power_cuts.failures import Violation, wait_until
from tests.support.clusters import ROOT, program_command

Command = tuple[str | Path | int, ...]
"""The name of a program in ``bin/``, and its arguments."""
Process = subprocess.Popen[bytes]

_ALARM: Final = re.compile(r"^(?!\$ ).*(Traceback|has lost data|is damaged(?!: fetching)).*", re.MULTILINE)
"""A server may fetch content again that it hadn't yet flushed. `fileserver check` finds content that it needed."""


class Programs:
    """The processes of all machines."""

    def __init__(self, home: Path) -> None:
        self._output: Final = home / "output"
        self._output.write_bytes(b"")
        self._processes: Final[list[Process]] = []
        # The user's settings mustn't direct a program to a real cluster.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("QUINTET_", "XDG_"))}
        self._environment: Final = {**inherited, "HOME": str(home), "TMPDIR": str(home)}

    def start(self, command: Command, checkout: Path = ROOT, **variables: str) -> Process:
        """Start a program of a checkout, with additional environment variables."""
        environment = {**self._environment, "PYTHONPATH": str(checkout), **variables}
        if checkout == ROOT:
            environment[UNRELEASED_VARIABLE] = os.environ.get(UNRELEASED_VARIABLE, "1")
        with self._output.open("a") as output:
            print("$", *command, file=output, flush=True)
            process = subprocess.Popen(
                program_command(*map(str, command)),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=environment,
                start_new_session=True,
            )
        self._processes.append(process)
        return process

    def run(self, *commands: Command) -> None:
        """Run commands at the same time. Raises Violation unless all succeed."""
        processes = [self.start(command) for command in commands]
        wait_until(f"{describe(commands[0])} ends", lambda: all(each.poll() is not None for each in processes))
        for command, process in zip(commands, processes, strict=True):
            if process.returncode != 0:
                raise Violation(f"{describe(command)} exits with status {process.returncode}")

    def send_kill(self) -> None:
        """Send SIGKILL to all programs and their children. Those that wait for the disk exit only once it answers."""
        for process in self._processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

    def kill(self) -> None:
        """Kill all programs and their children, and wait for them."""
        self.send_kill()
        while self._processes:
            process = self._processes.pop()
            process.wait()
            with suppress(ChildProcessError):  # As the first process of its namespace, this one inherits the orphans.
                while True:
                    os.waitpid(-process.pid, 0)

    def output(self) -> str:
        """Return the commands and everything that they have printed."""
        return self._output.read_text(errors="replace")

    def check_for_alarms(self) -> None:
        """Raise Violation if a program has crashed or reported damage, which a power cut must never cause."""
        if alarm := _ALARM.search(self.output()):
            raise Violation(f"a program reports: {alarm[0]}")


def describe(command: Command) -> str:
    """Return a command as it would be typed."""
    return " ".join(map(str, command))
