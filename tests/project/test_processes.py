"""Processes that tests start, and the steps of ``bin/test``: none may hold up a run."""

import os
import signal
from pathlib import Path
from threading import Event

import pytest

from tests.runner import Step, pytest_command, run_all
from tests.support.processes import Process, run_with_limit

pytestmark = pytest.mark.full

FAILS_ONCE = """
from pathlib import Path

def test_flaky():
    has_run = Path("ran").exists()
    Path("ran").touch()
    assert has_run
"""


def test_a_process_ends_when_its_block_fails() -> None:
    with pytest.raises(ZeroDivisionError), Process(["sleep", "1000"]) as process:
        _ = 1 / 0
    assert process.returncode == -signal.SIGTERM


def test_a_command_that_takes_too_long_is_killed_with_its_children(tmp_path: Path) -> None:
    held = tmp_path / "held"
    os.mkfifo(held)
    with os.fdopen(os.open(held, os.O_RDONLY | os.O_NONBLOCK)) as reader:
        assert run_with_limit(["sh", "-c", f"sleep 1000 >'{held}' & wait"], seconds_max=0.3) is None
        os.set_blocking(reader.fileno(), True)
        assert reader.read() == "", "nobody holds it any more"


def test_a_run_goes_on_after_a_step_that_hangs(capfd: pytest.CaptureFixture[str]) -> None:
    once = ["timeit", "-n1", "-r1"]
    steps = [Step("hanging", [*once, "-s", "import time", "time.sleep(1000)"]), Step("quick", [*once, "pass"])]
    assert run_all(steps, seconds_max=1.5) == 1
    summary = capfd.readouterr().out.splitlines()[-2:]
    assert [line.partition(" (")[0] for line in summary] == ["FAILED  hanging", "passed  quick"]


def test_a_step_in_the_background_is_shown_and_counts(capfd: pytest.CaptureFixture[str]) -> None:
    steps = [Step("behind", ["missing"], is_in_background=True), Step("in front", ["platform"])]
    assert run_all(steps, seconds_max=100) == 1
    output = capfd.readouterr().out
    assert "No module named missing" in output.partition("=== behind")[2]
    assert [line.partition(" (")[0] for line in output.splitlines()[-2:]] == ["passed  in front", "FAILED  behind"]


def test_steps_that_wait_come_first_and_measurements_last(capfd: pytest.CaptureFixture[str]) -> None:
    steps = [
        Step("measuring", ["platform"], is_alone=True),
        Step("computing", ["platform"], is_late=True),
        Step("reporting", ["platform"], is_late=True),
        Step("waiting", ["platform"]),
    ]
    assert run_all(steps, seconds_max=100) == 0
    titles = [line.split()[1] for line in capfd.readouterr().out.splitlines()[-4:]]
    assert titles == ["waiting", "computing", "reporting", "measuring"]


def test_a_limit_does_not_count_before_its_event() -> None:
    assert run_with_limit(["sleep", "0.3"], 0, after=Event()) == 0


@pytest.mark.parametrize("is_alone", [False, True])
def test_a_run_ends_although_a_step_in_the_background_hangs(capfd: pytest.CaptureFixture[str], is_alone: bool) -> None:
    hanging = ["timeit", "-s", "import time", "time.sleep(1000)"]
    steps = [Step("behind", hanging, is_in_background=True), Step("in front", hanging, is_alone=is_alone)]
    assert run_all(steps, seconds_max=0.1) == 1
    assert capfd.readouterr().out.splitlines()[-1].startswith("FAILED  behind (killed after ")


def test_a_test_that_fails_only_the_first_time_fails_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """A race looks exactly like that."""
    (tmp_path / "test_flaky.py").write_text(FAILS_ONCE)
    monkeypatch.chdir(tmp_path)
    assert run_all([Step("flaky", pytest_command(2)), Step("other", ["platform"])], seconds_max=100) == 1
    assert (tmp_path / "ran").exists()
    assert "test_flaky::test_flaky: assert False" in capfd.readouterr().out.partition("=== summary")[2]


def test_a_run_ends_with_what_all_its_steps_have_skipped(tmp_path, monkeypatch, capfd):
    (tmp_path / "test_tofu.py").write_text("""import pytest\ndef test_plan(): pytest.skip("tofu isn't installed")""")
    monkeypatch.chdir(tmp_path)
    assert run_all([Step("first", pytest_command(1)), Step("second", pytest_command(1))], seconds_max=100) == 0
    assert capfd.readouterr().out.splitlines()[-1] == "   2 skipped: tofu isn't installed; install OpenTofu"
