"""The pid file has one holder at a time, and a stale one does no harm."""

import errno
import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from fileserver.server.directory import pidfile
from tests.support.processes import Process

HOLD = """
import pathlib, sys
from fileserver.server.directory import pidfile
with pidfile.held(pathlib.Path(sys.argv[1])):
    print("held", flush=True)
    sys.stdin.read()
"""


@contextmanager
def holding(path: Path) -> Iterator[subprocess.Popen[str]]:
    """Let another process hold the file during the block."""
    command = [sys.executable, "-c", HOLD, str(path)]
    with Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "held\n"
        yield holder


def test_it_holds_our_process_id_and_is_deleted(tmp_path: Path) -> None:
    path = tmp_path / "pid"
    with pidfile.held(path):
        assert path.read_text() == f"{os.getpid()}\n"
    assert not path.exists()


def test_a_second_holder_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "pid"
    with pidfile.held(path):
        with pytest.raises(pidfile.AlreadyRunning, match=f"process {os.getpid()} holds"), pidfile.held(path):
            pytest.fail("held twice")
        assert path.read_text() == f"{os.getpid()}\n"


def test_checking_whether_it_is_held_leaves_no_file(tmp_path: Path) -> None:
    path = tmp_path / "pid"
    assert pidfile.held_by(path) is None
    assert not path.exists()
    with pidfile.held(path):
        assert str(pidfile.held_by(path)) == f"process {os.getpid()} holds {path}"
    path.write_text("123456789012345\n")
    assert pidfile.held_by(path) is None
    with pidfile.held(path):
        assert path.read_text() == f"{os.getpid()}\n"


def test_a_file_left_by_a_killed_process_is_taken_over(tmp_path: Path) -> None:
    path = tmp_path / "pid"
    path.write_text("123456789012345\n")
    with pidfile.held(path):
        assert path.read_text() == f"{os.getpid()}\n"


def test_a_file_deleted_between_open_and_lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The last holder deletes the file just after we have opened it. We must hold the new file of that name."""
    path = tmp_path / "pid"
    really_flock = fcntl.flock
    removals = iter([path])

    def flock(descriptor: int, operation: int) -> None:
        for each in removals:
            each.unlink()
        really_flock(descriptor, operation)

    monkeypatch.setattr(fcntl, "flock", flock)
    with pidfile.held(path):
        assert path.read_text() == f"{os.getpid()}\n"


@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EIO])
def test_a_server_starts_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: int) -> None:
    def refuse(*_: object) -> int:
        raise OSError(error, "no")

    monkeypatch.setattr(os, "pwrite", refuse)
    path = tmp_path / "pid"
    if error == errno.ENOSPC:
        with pidfile.held(path):
            assert pidfile.is_held(path)
    else:
        with pytest.raises(OSError, match="no"), pidfile.held(path):
            pass
    assert not path.exists()


def test_a_missing_directory(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError), pidfile.held(tmp_path / "nowhere" / "pid"):
        pytest.fail("held")


def test_a_signal_reaches_the_holder(tmp_path: Path) -> None:
    path = tmp_path / "pid"
    assert pidfile.signal_holder(path, signal.SIGTERM) is None
    with holding(path) as holder:
        assert pidfile.signal_holder(path, signal.SIGTERM) == holder.pid
        assert holder.wait(timeout=60) == -signal.SIGTERM
    assert pidfile.signal_holder(path, signal.SIGTERM) is None


@pytest.mark.linux("/proc")
def test_a_signal_never_reaches_another_process(tmp_path: Path) -> None:
    """The file may contain the id of a killed holder until the next one has written its own."""
    path = tmp_path / "pid"
    with Process(["sleep", "60"]) as stranger, holding(path):
        path.write_text(f"{stranger.pid}\n")
        assert pidfile.signal_holder(path, signal.SIGKILL) is None
        path.write_text("")
        assert pidfile.signal_holder(path, signal.SIGKILL) is None
        assert stranger.poll() is None
        stranger.kill()
