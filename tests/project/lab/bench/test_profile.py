"""``bin/bench profile``: what it makes of sampled stacks, how it runs py-spy, and the program."""

from __future__ import annotations

import json
import sys
from collections import Counter
from pathlib import Path

import pytest
from click.testing import CliRunner

from fileserver.lab.bench.measurements.profiling import (
    MISSING,
    NOT_PERMITTED,
    PROGRAM,
    CannotSample,
    explain,
    find_sampler,
    sample,
)
from fileserver.lab.bench.measurements.stacks import LOOP, call_tree, functions, parse
from fileserver.lab.cli.bench import readable_errors
from fileserver.lab.cli.bench_profile import profile
from tests.support.cli.bench import run_bench

MAIN = "thread (7): MainThread"
SITE = "/x/.venv/lib/python3.11/site-packages"


def test_stacks_are_those_of_the_main_thread_at_work() -> None:
    lines = [
        f"{MAIN};run ({SITE}/trio/_core/_run.py:5);Node.turn (/x/raftnode/node/node.py:1) 16",
        f"{MAIN};run ({SITE}/trio/_core/_run.py:9);Node.turn (/x/raftnode/node/node.py:2) 32",
        f"{MAIN};run ({SITE}/trio/_core/_run.py:5);EpollIOManager.get_events ({SITE}/trio/_core/_io_epoll.py:4) 8",
        f"{MAIN};<module> (/usr/lib/python3.11/random.py:7);odd 1",
        "thread (8): Trio thread 0;save (/x/raftnode/saver.py:1) 64",
    ]
    assert parse("\n".join(lines), "/x") == {
        ("trio/_core/_run.py run", "raftnode/node/node.py Node.turn"): 48,
        ("random.py <module>", "odd"): 1,
    }


def test_functions_have_shares_with_and_without_what_they_call() -> None:
    """A function that calls itself counts once."""
    stacks = Counter({("a", "b"): 50, ("a", "b", "c", "b"): 25, ("a", "c"): 24, ("d",): 1})
    assert functions(stacks).rows == (("b", "75.0", "75.0"), ("c", "24.0", "49.0"))
    assert functions(Counter()).rows == ()


def test_the_tree_begins_below_the_loop_and_leaves_out_small_calls() -> None:
    stacks = Counter(
        {("main", LOOP, "run", "turn", "send"): 40, ("main", LOOP, "run", "turn"): 10, ("main", LOOP, "serve"): 48}
    )
    stacks["main", LOOP, "run", "small"] = 2
    assert call_tree(stacks) == ["  52.0  run", "  50.0    turn", "  40.0      send", "  48.0  serve"]
    assert call_tree(Counter()) == []


# --------------------------------------------------------------------------------------- py-spy


def fake(directory: Path, body: str) -> list[str]:
    """Return the command of a program that behaves like py-spy."""
    path = directory / PROGRAM
    path.write_text(f"import signal, sys, time\n{body}\n")
    return [sys.executable, str(path)]


RECORDS = """
def end(number, frame):
    open(sys.argv[sys.argv.index("--output") + 1], "w").write("thread (1): MainThread;f (a.py:1) 5\\n")
    sys.exit()
signal.signal(signal.SIGINT, end)
print("py-spy> Sampling process 100 times a second. Press Control-C to exit.", flush=True)
time.sleep(60)
"""


def test_a_missing_sampler_is_reported_in_one_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("fileserver.lab.bench.measurements.profiling.PROGRAM", "no-such-py-spy")
    with pytest.raises(CannotSample):
        find_sampler()
    with pytest.raises(SystemExit) as ended, readable_errors():
        profile.main([], standalone_mode=False)
    assert ended.value.code == 1
    assert capsys.readouterr() == ("", f"{MISSING}\n")


@pytest.mark.parametrize(
    ("output", "explanation"),
    [
        ("Permission Denied: Try running again with elevated permissions", NOT_PERMITTED),
        ("\nError: Operation not permitted (os error 1)\n", NOT_PERMITTED),
        ("\nError: Failed to find python version\n\nStack backtrace:\n", "Error: Failed to find python version"),
        ("", "it gives no reason"),
    ],
)
def test_a_sampler_that_fails(tmp_path: Path, output: str, explanation: str) -> None:
    assert explanation in explain(output)
    program = fake(tmp_path, f"sys.stderr.write({output!r}); sys.exit(1)")
    with pytest.raises(CannotSample) as failed, sample(program, 1, tmp_path / "stacks"):
        pytest.fail("it doesn't sample")
    assert str(failed.value) == explain(output)


def test_a_recording(tmp_path: Path) -> None:
    with sample(fake(tmp_path, RECORDS), 1, tmp_path / "stacks"):
        pass
    assert (tmp_path / "stacks").read_text() == "thread (1): MainThread;f (a.py:1) 5\n"


def test_a_sampler_that_fails_later(tmp_path: Path) -> None:
    program = fake(tmp_path, RECORDS.replace("sys.exit()", "sys.exit('the process has gone')"))
    with pytest.raises(CannotSample, match="the process has gone"), sample(program, 1, tmp_path / "stacks"):
        pass


# -------------------------------------------------------------------------------------- program


@pytest.mark.parametrize("cases", ["write-2", "memory", ","])
def test_unknown_cases_are_usage_errors(cases: str) -> None:
    done = CliRunner().invoke(profile, ["--cases", cases])
    assert done.exit_code == 2
    assert "is not one of write-1, write-16" in done.output


@pytest.mark.slow
def test_a_profile_of_a_real_cluster(tmp_path: Path) -> None:
    page, file = tmp_path / "page.md", tmp_path / "profile.json"
    options = ("--cases", "write-64", "--secs", "1", "--servers-count", "2", "--write", page, "--json-file", file)
    done = run_bench("profile", *options)
    if done.stderr.endswith((f"{MISSING}\n", f"{NOT_PERMITTED}\n")):
        pytest.skip(done.stderr.splitlines()[-1])
    assert done.returncode == 0, done.stderr
    leader, follower = json.loads(file.read_text())["cases"][0]["servers"]
    assert (leader["role"], follower["role"]) == ("leader", "follower")
    assert leader["server_id"] != follower["server_id"]
    assert 0 < leader["on_processor"] < 2
    assert leader["ran"] > 5
    assert "<!-- profile: begin -->" in page.read_text()
    for text in (page.read_text(), done.stdout):
        assert "EventLoop.run" in text
        assert "write-64, follower" in text
