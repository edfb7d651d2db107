"""Runs mounts and other programs in the background."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from fileserver.local_cluster.launcher import READY_SECONDS, NotReady
from lab.bench.local import wait_until
from lab.system_tools import run_tool

_END_SECONDS: Final = 30


def start_mount(stack: ExitStack, command: list[str], path: Path) -> subprocess.Popen[bytes]:
    """Start the process of a mount, which ends with the stack. Raises NotReady."""
    path.mkdir(exist_ok=True)
    stack.callback(_unmount, path)  # A process that had to be killed leaves its mount behind.
    return start_process(stack, command, path.with_suffix(".log"), path.is_mount)


def _unmount(path: Path) -> None:
    with suppress(OSError):
        run_tool("fusermount3", "-u", "-z", str(path))


def start_process(
    stack: ExitStack, command: list[str], log: Path, is_ready: Callable[[], bool]
) -> subprocess.Popen[bytes]:
    """Start a process that ends with the stack, and wait until it is ready. Raises NotReady."""
    with log.open("ab") as output:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def has_started() -> bool:
        if process.poll() is not None:
            raise NotReady(log.read_text(errors="replace").strip().rpartition("\n")[2])
        return is_ready()

    @stack.callback
    def end() -> None:
        with process:
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(_END_SECONDS)
            process.kill()

    wait_until(f"{' '.join(command)} is ready", has_started, READY_SECONDS)
    return process
