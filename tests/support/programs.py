"""Run the programs of bin/, in this process or in one of their own."""

from __future__ import annotations

import os
import subprocess
import sys
import termios
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from threading import Timer
from types import SimpleNamespace
from typing import Any, TypeVar

import pytest
from click.testing import CliRunner

from lab.cli.__main__ import PROGRAMS as LAB
from tests.support.forks import TEMPLATE_NAME
from tests.support.processes import Process

Run = Callable[..., subprocess.CompletedProcess[bytes]]


def package_of(name: str) -> str:
    """Return the package that has a program of bin/, and that ``python -m`` runs it with."""
    return "lab.cli" if name in LAB else "fileserver.cli"


def invoke(name: str, *arguments: str | Path, content: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    """Run a program in this process, which takes a hundredth of the time. It mustn't get as far as to run servers."""
    module = import_module(f"{package_of(name)}.{name}")
    command = [*map(str, arguments)]
    main = SimpleNamespace(main=lambda args, prog_name: module.main(args, prog_name=prog_name), name=name)
    done = CliRunner().invoke(main, command, input=content, prog_name=f"bin/{name}")
    if done.exception is not None and not isinstance(done.exception, SystemExit):
        raise done.exception
    return subprocess.CompletedProcess([name, *command], done.exit_code, done.stdout_bytes, done.stderr_bytes)


def program(
    name: str, *arguments: str | Path, content: bytes = b"", seconds_max: float = 60
) -> subprocess.CompletedProcess[bytes]:
    """Run a program as a process."""
    command = [sys.executable, "-m", package_of(name), name, *map(str, arguments)]
    return subprocess.run(command, input=content, capture_output=True, check=False, timeout=seconds_max)


def redirected(redirection: str, module: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    """Run a program with a shell's redirection of its input or output."""
    command = ["sh", "-c", f'exec "$@" {redirection}', "sh", sys.executable, "-m", module, *arguments]
    return subprocess.run(command, input=b"", capture_output=True, check=False, timeout=60)


def on_terminal(columns: int, name: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    """Run a program that prints a little to a terminal of this width; line ends become CR LF."""
    ours, terminal = os.openpty()
    with open(ours, "rb", buffering=0) as screen:
        with open(terminal, "wb") as output:
            termios.tcsetwinsize(terminal, (24, columns))
            command = [sys.executable, "-m", package_of(name), name, *arguments]
            environment = {key: value for key, value in os.environ.items() if key != "COLUMNS"}
            done = subprocess.run(
                command, env=environment, stdout=output, stderr=subprocess.PIPE, check=False, timeout=60
            )
        shown = b""
        with suppress(OSError):  # Linux raises EIO once the program has closed the terminal.
            while chunk := screen.read(65536):
                shown += chunk
    return subprocess.CompletedProcess(command, done.returncode, shown, done.stderr)


def typed(keys: bytes, name: str, *arguments: str, prompt: bytes = b"") -> tuple[int, str]:
    """Run a program whose standard streams are a terminal at which these keys are pressed.

    Return its exit status and what the terminal shows. Keys that the program doesn't wait for make no difference.
    A prompt for a secret discards earlier keys, so they are pressed only once the terminal shows ``prompt``.
    """
    ours, terminal = os.openpty()
    with open(ours, "r+b", buffering=0) as keyboard_and_screen:
        command = [sys.executable, "-m", package_of(name), name, *arguments]
        with Process(
            command, stdin=terminal, stdout=terminal, stderr=terminal, start_new_session=bool(prompt)
        ) as process:
            os.close(terminal)
            hurry = Timer(60, process.kill)  # It may wait for more keys.
            hurry.start()
            shown = b""
            with suppress(OSError):
                while prompt not in shown and (chunk := keyboard_and_screen.read(65536)):
                    shown += chunk
                keyboard_and_screen.write(keys)
                while chunk := keyboard_and_screen.read(65536):
                    shown += chunk
            status = process.wait()
            hurry.cancel()
    return status, shown.decode().replace("\r\n", "\n")


def one_line(done: subprocess.CompletedProcess[bytes]) -> str:
    """Return the only line that a program has printed, which must be on standard error."""
    (line,) = done.stderr.decode().splitlines()
    assert done.stdout == b""
    return line


Given = TypeVar("Given")


def awaited(look: Callable[[], Given], process: subprocess.Popen[Any]) -> Given:
    """Wait until ``look`` returns something, while the process runs."""
    while not (seen := look()):
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(timeout=0.01)
    return seen


def is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def children(pid: int) -> list[int]:
    """Return the ids of a process's child processes, without the template that only forked programs have."""
    if sys.platform != "linux":
        listed = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False)
        return [int(child) for child in listed.stdout.split()]
    found = []
    for thread in Path(f"/proc/{pid}/task").glob("*"):
        with suppress(OSError):  # It may have ended.
            found += map(int, (thread / "children").read_text().split())
    return [child for child in found if _name_of(child) not in {TEMPLATE_NAME, None}]


def _name_of(pid: int) -> str | None:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except OSError:
        return None
