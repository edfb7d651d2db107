"""Real mounts, each served by a process of ``bin/fs mount``.

A call that a mount never answers can't be interrupted by pytest's timeout. Killing the mount's process ends every such
call, so each mount has a guard: a shell that kills and unmounts it when the tests die, or when one takes too long.
"""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from threading import Timer
from typing import Any, Final

import pytest

from fileserver.mount.fuse.mounting import MountError, MountPoint, check_system
from tests.support.clusters import END_SECONDS, program_command, program_environment
from tests.support.processes import Process

_GUARD: Final = 'read -r _; kill -KILL "$0"; while fusermount3 -u -z "$1"; do :; done'
_TEST_SECONDS_MAX: Final = 100
_guards: Final[set[subprocess.Popen[bytes]]] = set()


@cache
def why_no_mounts() -> str | None:
    """Return what keeps this user from mounting on this machine."""
    if sys.platform != "linux":
        return "only Linux can"
    try:
        check_system()
        with tempfile.TemporaryDirectory() as directory:
            point = MountPoint(Path(directory).resolve(), "probe", is_read_only=True, allows_others=False)
            os.close(point.device)
            point.unmount()
    except MountError as error:
        return str(error)
    return None


def require_mounts() -> None:
    if reason := why_no_mounts():
        pytest.skip(f"needs to mount: {reason}")


def is_mounted(directory: Path) -> bool:
    """Return whether the kernel lists a mount there, even a dead one."""
    return f" {directory} ".encode() in Path("/proc/self/mountinfo").read_bytes().replace(b"\\040", b" ")


def until(is_true: Callable[[], object], seconds: float = END_SECONDS) -> None:
    """Wait for a condition."""
    deadline = time.monotonic() + seconds
    while not is_true():
        assert time.monotonic() < deadline, f"still false after {seconds:g} s"
        time.sleep(0.01)


def error_of(call: Callable[..., object], *arguments: object) -> int | None:
    """Return the error number with which a call fails."""
    with pytest.raises(OSError) as raised:  # noqa: PT011 - the caller checks the number
        call(*arguments)
    return raised.value.errno


def python(script: str, *arguments: str | Path) -> Process:
    """Start a script that needs only the standard library, with pipes for its input and output."""
    command = [sys.executable, "-I", "-S", "-c", script, *arguments]
    return Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def is_waiting(pid: int) -> bool:
    """Return whether a process sleeps. The scripts of the tests do that only in a call that a mount has to answer."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "SD"


@contextmanager
def time_limit(seconds: float = _TEST_SECONDS_MAX) -> Iterator[None]:
    """Kill all mounts and fail if the ``with`` block takes too long."""
    timer = Timer(seconds, lambda: [guard.stdin.close() for guard in list(_guards)])
    timer.start()
    try:
        yield
        assert not timer.finished.is_set(), f"the mounts were killed after {seconds} s"
    finally:
        timer.cancel()


class Mounted:
    """A process of ``bin/fs mount``. At the end of its ``with`` block it is gone, and so is its mount."""

    def __init__(
        self,
        servers: Sequence[str],
        path: Path,
        *arguments: str | Path,
        options: Sequence[Any] = (),
        program: Sequence[str] = (),
        **popen: Any,
    ) -> None:
        """Start ``bin/fs OPTIONS mount ARGUMENTS PATH``. ``program`` replaces ``bin/fs``. Call `ready` to wait."""
        if not is_mounted(path):
            path.mkdir(exist_ok=True)
        self.path: Final = path
        self._errors: Final = tempfile.TemporaryFile()  # noqa: SIM115 - closed by __exit__
        words = *(("--servers", ",".join(servers)) if servers else ()), *options, "mount", *arguments, path
        command = [*(program or program_command("fs")), *map(str, words)]
        popen.setdefault("env", program_environment())
        self.process: Final = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=self._errors, text=True, **popen
        )
        self._guard: Final = subprocess.Popen(
            ["sh", "-c", _GUARD, str(self.process.pid), path],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        _guards.add(self._guard)

    def ready(self) -> Mounted:
        """Wait for the line that announces the mount."""
        with time_limit():
            assert self.process.stdout.readline().startswith("mounted "), self.errors()
        return self

    def errors(self) -> str:
        """Return what the process has printed on standard error so far."""
        return os.pread(self._errors.fileno(), 1 << 20, 0).decode()

    def exit_status(self) -> int:
        """Wait for the end of the process."""
        return self.process.wait(END_SECONDS)

    def __enter__(self) -> Mounted:
        return self

    def __exit__(self, *_: object) -> None:
        _guards.discard(self._guard)
        with self._errors, self.process, self._guard:
            self._guard.kill()  # Once the process has been waited for, its id may belong to another.
            self.process.kill()
            self.process.wait()
            while is_mounted(self.path):
                subprocess.run(["fusermount3", "-u", "-z", self.path], check=True, timeout=END_SECONDS)
            assert "Traceback" not in self.errors(), self.errors()[-6000:]


MakeMount = Callable[..., Mounted]
"""The type of the fixture ``make_mount``."""


@pytest.fixture
def make_mount(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MakeMount]:
    """Start a `Mounted` for this test alone, by default of the fixture ``servers`` and on a new directory."""
    numbers = itertools.count(1)
    with ExitStack() as stack:

        def make(
            *arguments: str | Path, servers: Sequence[str] = (), path: Path | None = None, **others: Any
        ) -> Mounted:
            servers = servers or request.getfixturevalue("servers")
            path = path or tmp_path / f"mount-{next(numbers)}"
            return stack.enter_context(Mounted(servers, path, *arguments, **others))

        yield make


@pytest.fixture(autouse=True)
def limited() -> Iterator[None]:
    """Skip the test if this machine can't mount, and limit its time otherwise."""
    require_mounts()
    with time_limit():
        yield


def complaint(mount: Mounted, status: int = 2) -> str:
    """Return the only line of a mount that fails."""
    assert mount.exit_status() == status, mount.errors()
    assert mount.process.stdout.read() == ""
    (line,) = mount.errors().splitlines()
    return line


def error_number(path: Path, mode: str = "r") -> int | None:
    """Return the error number with which opening a file fails; None if it succeeds."""
    try:
        path.open(mode).close()
    except OSError as error:
        return error.errno
    return None


_WRITER = """
import mmap, os, sys
file = os.open(sys.argv[1], os.O_RDWR)
mapped = mmap.mmap(file, 0)
print(mapped[:].decode(), flush=True)
for line in sys.stdin:
    exec(line)
    print("done", flush=True)
"""


@contextmanager
def writer_of(path: Path) -> Iterator[Callable[[str], None]]:
    """Let another process open and map a new file. Yield a function that runs a statement in that process."""

    def run(statement: str) -> None:
        print(statement, file=writer.stdin, flush=True)
        assert writer.stdout.readline() == "done\n"

    path.write_bytes(b"old")
    with python(_WRITER, path) as writer:
        assert writer.stdout.readline() == "old\n"
        yield run
