"""``bin/fs lock`` runs a command while it holds a lock."""

from __future__ import annotations

import fcntl
import os
import re
import signal
import socket
import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import wait as wait_readable
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.config import Address
from tests.support.processes import Process
from tests.support.programs import Run, one_line

pytestmark = [pytest.mark.full, pytest.mark.linux("fs lock")]


@pytest.mark.parametrize(
    ("command", "status"),
    [("exit 7", 7), ("kill -9 $$", 128 + 9), ('test "$QUINTET_LOCK_VERSION" -gt 0', 0)],
)
def test_the_exit_status_is_that_of_the_command(fs: Run, command: str, status: int) -> None:
    assert fs("lock", "job", "--", "sh", "-c", command).returncode == status
    assert fs("stat", "job").returncode == 1


def test_a_command_that_cannot_be_run(fs: Run) -> None:
    done = fs("lock", "job", "--", "no-such-command")
    assert (done.returncode, one_line(done)) == (127, "no-such-command: No such file or directory")
    assert fs("lock", "job", "--", "/etc/passwd").returncode == 126


def test_the_command_inherits_the_descriptors_of_the_shell_and_no_others(alone: Address) -> None:
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(alone), "lock", "job", "--"]
    with Process(
        ["sh", "-c", 'exec "$@" 9>&1', "sh", *command, "sh", "-c", "ls /proc/$$/fd; true"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
    ) as process:
        assert process.communicate(timeout=60)[0].split() == [b"0", b"1", b"2", b"9"]


def test_only_one_command_runs_and_it_ends_with_its_lock(fs: Run, alone: Address) -> None:
    script = "trap 'echo ended; exit' TERM; echo started; sleep 60 & wait"
    command = ["fs", "--servers", str(alone), "lock", "job", "--", "sh", "-c", script]
    with Process(
        [sys.executable, "-m", "fileserver.cli", *command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"started\n"
        second = fs("lock", "job", "--wait", "0", "--", "true")
        assert second.returncode == 3
        assert one_line(second).startswith(f"job is locked by process {process.pid} on ")
        refused = fs("delete", "job")
        assert refused.returncode == 3
        fs("delete", "job", re.search(r"holder of version (\d+)", one_line(refused))[1])
        output, error = process.communicate(timeout=60)
    assert (process.returncode, output) == (5, b"ended\n")
    assert error == b"the lock job was lost: there is no such file: job\n"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_waiter_that_is_ended_leaves_the_queue(alone: Address, number: int) -> None:
    command = ["fs", "--servers", str(alone), "lock", "--lease", "600", "queued", "--", "true"]
    with (
        Client(alone) as client,
        client.lock("queued"),
        client.watch("queued.waiting-") as changes,
        Process([sys.executable, "-m", "fileserver.cli", *command], stdin=subprocess.DEVNULL) as process,
    ):
        assert next(changes).what == "write"
        process.send_signal(number)
        assert process.wait(60) in (-number, 128 + number)
        assert not client.list("queued.waiting-")


def test_signals_reach_the_command(fs: Run, alone: Address) -> None:
    command = [
        "fs",
        "--servers",
        str(alone),
        "lock",
        "job",
        "--",
        "sh",
        "-c",
        "trap 'kill $!; exit 9' INT; echo; sleep 60 & wait",
    ]
    with Process(
        [sys.executable, "-m", "fileserver.cli", *command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        process.stdout.readline()
        process.send_signal(signal.SIGINT)
        assert process.wait(timeout=60) == 9
    assert fs("stat", "job").returncode == 1


def test_orders_for_a_daemon_reach_it_and_spare_its_children(alone: Address) -> None:
    script = 'for s in USR1 USR2 QUIT; do trap "echo $s" $s; done; sleep 60 & echo $!; until wait $!; [ $? = 143 ]'
    script += "; do :; done"
    command = ["fs", "--servers", str(alone), "lock", "job", "--", "sh", "-c", script]
    with Process(
        [sys.executable, "-m", "fileserver.cli", *command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        preexec_fn=lambda: signal.signal(signal.SIGQUIT, signal.SIG_DFL),  # A shell's background jobs ignore it.
    ) as process:
        assert process.stdout is not None
        child = int(process.stdout.readline())
        for name in "USR1", "USR2", "QUIT":
            process.send_signal(signal.Signals[f"SIG{name}"])
            assert process.stdout.readline() == f"{name}\n".encode()
        os.kill(child, signal.SIGTERM)
        assert process.wait(timeout=60) == 0


STUBBORN = """
trap '' TERM HUP
exec 9>>"$0"
flock 9
(setsid sleep 60 &)
sleep 60 &
echo $PPID
"""
"""Starts processes that ignore SIGTERM, one of them an orphan in its own session. All keep the file ``$0`` locked."""


@contextmanager
def stubborn_holder(server: Address, file: Path, rest: str = "wait") -> Iterator[tuple[Process, int]]:
    """Run that script under the lock, and yield ``bin/fs lock`` and the process id of the script's parent."""
    command = ["fs", "--servers", str(server), "lock", "--lease", "3", "job", "--", "sh", "-c", STUBBORN + rest, file]
    with Process(
        [sys.executable, "-m", "fileserver.cli", *command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        process_group=0,
    ) as process:
        assert process.stdout is not None
        yield process, int(process.stdout.readline())


def check_next_holder_is_alone(server: Address, file: Path) -> None:
    with Client(server) as client, client.lock("job"), file.open() as opened:
        fcntl.flock(opened, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_what_the_command_leaves_behind_ends_before_the_lock_is_released(alone: Address, tmp_path: Path) -> None:
    with stubborn_holder(alone, tmp_path / "running", "exit 7") as (process, _):
        check_next_holder_is_alone(alone, tmp_path / "running")
    assert process.returncode == 7


@pytest.mark.parametrize(("number", "status"), [(signal.SIGKILL, -signal.SIGKILL), (signal.SIGSTOP, 5)])
def test_the_command_does_not_outlive_the_lock(alone: Address, tmp_path: Path, number: int, status: int) -> None:
    with stubborn_holder(alone, tmp_path / "running") as (process, _):
        os.killpg(process.pid, number)
        try:
            check_next_holder_is_alone(alone, tmp_path / "running")
        finally:
            process.send_signal(signal.SIGCONT)
    assert process.returncode == status


def test_the_command_ends_if_its_parent_is_killed(alone: Address, tmp_path: Path) -> None:
    with stubborn_holder(alone, tmp_path / "running") as (process, parent):
        os.kill(parent, signal.SIGKILL)
        check_next_holder_is_alone(alone, tmp_path / "running")
    assert process.returncode == 128 + signal.SIGKILL


def test_the_command_of_a_holder_that_is_cut_off_ends_in_time(alone: Address, tmp_path: Path) -> None:
    is_cut = threading.Event()

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((alone.host, alone.port)) as server, suppress(OSError):
                other = {self.request: server, server: self.request}
                while data := (ready := wait_readable([*other])[0]).recv(65536):
                    if not is_cut.is_set():
                        other[ready].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            with stubborn_holder(Address(*relay.socket.getsockname()), tmp_path / "running") as (process, _):
                is_cut.set()
                check_next_holder_is_alone(alone, tmp_path / "running")
        finally:
            relay.shutdown()
    assert process.returncode == 5


def test_the_command_can_read_from_the_terminal(alone: Address) -> None:
    keyboard, terminal = os.openpty()
    command = ["fs", "--servers", str(alone), "lock", "job", "--", "sh", "-c", "read status; exit $status"]
    with Process(["setsid", "--ctty", sys.executable, "-m", "fileserver.cli", *command], stdin=terminal) as process:
        os.write(keyboard, b"7\n")
        assert process.wait(timeout=60) == 7
    os.close(keyboard)
    os.close(terminal)


@pytest.mark.parametrize("start", ["job", "job --", "job --wait 5", "--wait=5 job --lease 9", "-- job"])
def test_options_end_at_the_command(alone: Address, start: str) -> None:
    words = ["-h", "db", "--wait", "5m", "--", "--version", "", "--help"]
    command = [*MODULE, "--servers", str(alone), "lock", *start.split(), "printf", "%s\\n", *words]
    assert subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True).splitlines() == words


SCRIPT = [str(Path(__file__).parents[3] / "bin/fs")]
MODULE = [sys.executable, "-m", "fileserver.cli", "fs"]


@pytest.mark.usefixtures("new_processes")
@pytest.mark.parametrize(
    ("program", "variables"),
    [
        (SCRIPT, {"PYTHONPATH": "/app", "PYTHONHOME": "/none", "root": "r", "lock": "a\n\udcff", "a.b": "x" * 120_000}),
        (MODULE, {}),
        (MODULE, {"LC_CTYPE": "C"}),
    ],
)
def test_the_command_gets_the_environment_of_the_caller(
    alone: Address, program: list[str], variables: dict[str, str]
) -> None:
    given = {"PATH": os.environ["PATH"], **variables}
    command = [*program, "--servers", str(alone), "lock", "job", "env", "-0"]
    output = subprocess.run(command, env=given, stdin=subprocess.DEVNULL, capture_output=True, check=True).stdout
    found = dict(entry.split("=", 1) for entry in os.fsdecode(output).split("\0")[:-1])
    assert found.pop("QUINTET_LOCK_VERSION")
    assert found == given


@pytest.mark.parametrize("wrapper", ["lock job sh -c", "get wrapped copy --exec", "backup --into backups --then"])
def test_a_command_keeps_ignored_signals_and_the_python_path(
    fs: Run, alone: Address, tmp_path: Path, wrapper: str
) -> None:
    fs("write", "wrapped", "x")
    report = 'kill -HUP $$; kill -INT $$; echo "$PYTHONPATH ${LC_CTYPE-unset}"'
    command = ["sh", "-c", 'trap "" HUP INT; exec "$@"', "sh", *SCRIPT, "--servers", str(alone), *wrapper.split()]
    given = {"PATH": os.environ["PATH"], "PYTHONPATH": "/app"}
    done = subprocess.run(
        [*command, report], env=given, cwd=tmp_path, stdin=subprocess.DEVNULL, capture_output=True, check=True
    )
    assert b"/app unset\n" in done.stdout
