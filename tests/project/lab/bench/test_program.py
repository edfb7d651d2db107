"""``bin/bench`` as a process, with a running server."""

import json
import signal
import subprocess
import sys

from fileserver.client import Client
from fileserver.config import Address
from lab.cli.bench_output import in_lines
from tests.support.processes import Process
from tests.support.programs import program


def test_bench_with_a_running_server(alone: Address) -> None:
    done = program("bench", "mixed", "--servers", str(alone), "--secs", "0.2", "--files", "10", "--json")
    assert done.returncode == 0
    result = json.loads(done.stdout)
    assert set(result["results"]) == {"read", "write"}
    assert result["results"]["read"]["p99_us"] > 0
    done = program("bench", "--servers", str(alone), "--secs", "0.2")
    assert "per second" in done.stdout.decode()


def test_bench_deletes_only_its_own_files_unless_told_to_keep_them(alone: Address) -> None:
    with Client([alone]) as client:
        client.write("bench/mine", b"x")
        for options, left in ((("--keep",), 11), ((), 1)):
            done = program("bench", "read", "--servers", str(alone), "--secs", "0.1", "--files", "10", *options)
            assert done.returncode == 0
            assert len(client.list("bench/")) == left


def test_bench_deletes_its_files_after_an_interrupt(alone: Address) -> None:
    command = [
        sys.executable,
        "-m",
        "lab.cli.bench",
        "--servers",
        str(alone),
        "--secs",
        "60",
        "--files",
        "10",
    ]
    with Client([alone]) as client, Process(command, stderr=subprocess.PIPE) as process:
        while not client.list("bench/1"):
            assert process.poll() is None
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=60)[0] is None
        assert process.returncode == 1
        assert client.list("bench/1") == ()


def test_titles_are_broken_only_after_commas() -> None:
    text = "write: 64 clients, 10,000 names, closed loop"
    assert in_lines(text, 100) == text
    assert in_lines(text, 32).splitlines() == ["write: 64 clients, 10,000 names,", "closed loop"]
    assert in_lines(text, 5).splitlines() == ["write: 64 clients,", "10,000 names,", "closed loop"]
