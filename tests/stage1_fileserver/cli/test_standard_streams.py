"""Programs whose standard streams are closed, full or unread, as in daemons and scripts."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from fileserver.cli.fileserver import until_stopped
from fileserver.host.process import shutdown
from tests.support.ports import free_cluster

pytestmark = pytest.mark.full


def in_shell(command: str, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a shell's command, in which `"$@"` is our Python with those arguments."""
    whole = ["bash", "-c", command, "bash", sys.executable, *map(str, arguments)]
    return subprocess.run(whole, capture_output=True, check=False, timeout=60, text=True)


@pytest.mark.parametrize("redirection", ["2>&-", "<&- >&- 2>&-"])
def test_a_server_starts_without_standard_streams(tmp_path: Path, redirection: str) -> None:
    """It gets as far as checking its address, which isn't this machine's."""
    config = json.loads(free_cluster(1).to_json())
    config["servers"][0]["client"] = "192.0.2.1:1"
    (tmp_path / "cluster.json").write_text(json.dumps(config))
    arguments = ("-m", "fileserver.cli.fileserver", "--config", tmp_path / "cluster.json", "--id", "1")
    assert in_shell(f'"$@" {redirection}', *arguments).returncode == 2


def test_no_file_gets_the_descriptor_of_a_closed_stream() -> None:
    opens = (
        "import click, os, sys; from fileserver.cli.common import Program\n"
        "@click.command(cls=Program)\n"
        "def main(): sys.exit(os.open(os.devnull, os.O_RDONLY))\n"
        "main()"
    )
    assert in_shell('"$@" <&- >&- 2>&-', "-c", opens).returncode > 2


@pytest.mark.parametrize("arguments", [("--help",), ("--servers", "127.0.0.1:1", "status")])
def test_fs_succeeds_when_its_reader_exits(arguments: tuple[str, ...]) -> None:
    """Click's status for a broken pipe would mean "no such file"."""
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "wb") as unread:
        command = [sys.executable, "-m", "fileserver.cli.fs", *arguments]
        done = subprocess.run(command, stdout=unread, stderr=subprocess.PIPE, check=False, timeout=60)
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.linux("/dev/full")
def test_fs_keeps_its_exit_status_when_its_error_message_cannot_be_written() -> None:
    done = in_shell('"$@" 2>/dev/full', "-m", "fileserver.cli.fs", "--servers", "127.0.0.1:1", "read", "a")
    assert done.returncode == 4


def test_a_name_that_the_locale_cannot_show_does_not_end_a_transfer(fs, alone, tmp_path: Path) -> None:
    fs("write", "docs/日", "1")
    words = ("-m", "fileserver.cli.fs", "--servers", str(alone), "get", "docs/", tmp_path, "--verbose")
    done = in_shell('PYTHONIOENCODING=latin-1 "$@"', *words)
    assert (done.returncode, done.stderr, f"get {tmp_path}/\\u65e5\n" in done.stdout) == (0, "", True)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_each_stop_signal_stops_a_server_cleanly(number: signal.Signals) -> None:
    stopped = []

    async def serve(*, task_status: trio.TaskStatus[None]) -> None:
        task_status.started()
        await wait_all_tasks_blocked()
        signal.raise_signal(number)
        try:
            await trio.sleep_forever()
        finally:
            stopped.append(number)

    before = {each: signal.getsignal(each) for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    try:
        signal.signal(number, signal.SIG_DFL)  # Under nohup, the tests ignore SIGHUP, and so would the server.
        with shutdown.handled_signals() as stopped_signals:
            trio.run(until_stopped, stopped_signals, serve)  # After a failure, this would raise SystemExit.
    finally:
        for each, handler in before.items():
            signal.signal(each, handler)
    assert stopped == [number]


@pytest.mark.parametrize(("has_terminal", "status"), [(False, 0), (True, -signal.SIGHUP)])
def test_a_hangup_counts_only_with_a_terminal(has_terminal: bool, status: int) -> None:
    program = (
        "import os, signal; from fileserver.cli.common import hangup_needs_terminal\n"
        "signal.signal(signal.SIGHUP, signal.SIG_DFL)\n"
        f"if {has_terminal}: os.login_tty(os.openpty()[1])\n"
        "with hangup_needs_terminal(): signal.raise_signal(signal.SIGHUP)\n"
        "os._exit(0)"
    )
    assert subprocess.run([sys.executable, "-c", program], start_new_session=True, check=False).returncode == status


def test_fs_refuses_endless_input() -> None:
    reads = "from fileserver.cli.fs_commands.files import content; content.LARGEST_CONTENT_BYTES = 10_000_000; "
    reads += "from fileserver.cli import fs; fs.main()"
    done = in_shell('"$@" </dev/zero', "-c", reads, "--servers", "127.0.0.1:1", "write", "endless")
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr == "standard input has more than 10000000 bytes, the most that a server accepts\n"
