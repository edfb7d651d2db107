"""Loading a program, and what happens if the user presses ^C meanwhile."""

import re
import signal
import subprocess
import sys
import tomllib
from collections.abc import Callable
from importlib.metadata import EntryPoint
from pathlib import Path
from types import FrameType, SimpleNamespace

import pytest

from fileserver.cli import __main__ as launcher
from fileserver.cli.common import warn
from fileserver.host.process.programs import as_typed
from fileserver.model.health.problems import with_problems
from fileserver.model.health.status import ServerStatus

pytestmark = pytest.mark.full

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.parametrize("at_interrupt", [signal.default_int_handler, signal.SIG_IGN])
def test_an_interrupt_while_a_program_is_loaded_shows_no_traceback(
    monkeypatch: pytest.MonkeyPatch, at_interrupt: Callable[[int, FrameType | None], object] | signal.Handlers
) -> None:
    seen = []
    monkeypatch.setattr(sys, "argv", ["python", "fs", "--help"])

    def loaded(name: str) -> SimpleNamespace:
        seen.append((name, signal.getsignal(signal.SIGINT)))
        return SimpleNamespace(main=ran)

    def ran(prog_name: str) -> None:
        seen.append((prog_name, signal.getsignal(signal.SIGINT)))

    monkeypatch.setattr(launcher, "import_module", loaded)
    before = signal.signal(signal.SIGINT, at_interrupt)
    try:
        launcher.main()
    finally:
        signal.signal(signal.SIGINT, before)
    while_loading = signal.SIG_IGN if at_interrupt == signal.SIG_IGN else signal.SIG_DFL
    assert seen == [("fileserver.cli.fs", while_loading), ("bin/fs", at_interrupt)]
    assert sys.argv == ["python", "--help"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_cluster_that_is_stopped_while_the_program_is_loaded_is_stopped_cleanly(number: signal.Signals) -> None:
    load = f"launcher.import_module = lambda _: signal.raise_signal({int(number)})"
    run = f"import signal; from fileserver.cli import __main__ as launcher; {load}; launcher.main()"
    done = subprocess.run([sys.executable, "-c", run, "start_cluster"], capture_output=True, check=False, timeout=60)
    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")


def test_installed_commands_are_loaded_in_the_same_way(monkeypatch: pytest.MonkeyPatch) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    calls = []

    def load(module: str) -> SimpleNamespace:
        return SimpleNamespace(main=lambda prog_name: calls.append((module, prog_name)))

    monkeypatch.setattr(launcher, "import_module", load)
    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        for name in project["scripts"]:
            EntryPoint(name, project["scripts"][name], "console_scripts").load()()
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
    assert [(module.rpartition(".")[2], called) for module, called in calls] == [
        (name.removeprefix("quintet-").replace("-", "_"), name) for name in project["scripts"]
    ]


@pytest.mark.parametrize("module", ["fileserver", "fileserver.cli"])
@pytest.mark.parametrize(
    ("arguments", "error"),
    [(["--help"], ""), ([], "name a program"), (["common", "--help"], "there is no program 'common'")],
)
def test_the_usage_names_the_programs(module: str, arguments: list[str], error: str) -> None:
    command = [sys.executable, "-m", module, *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=60)
    usage, other = (done.stderr, done.stdout) if error else (done.stdout, done.stderr)
    assert (done.returncode, other) == (2 if error else 0, "")
    assert usage.startswith("Usage: python -m fileserver PROGRAM")
    assert usage.endswith(f"Error: {error}\n" if error else "--help.\n")
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    installed = [target.rpartition(":")[2] for target in scripts.values()]
    assert re.findall(r"(?m)^  (\w+)", usage) == installed


def test_the_package_runs_a_program() -> None:
    command = [sys.executable, "-m", "fileserver", "fs", "--version"]
    assert subprocess.check_output(command, cwd=ROOT, text=True, timeout=60).startswith("quintet ")


IMPORT_EVERYTHING = """
from importlib import import_module
from pkgutil import walk_packages

from fileserver.cli import fs_commands

for module in walk_packages(fs_commands.__path__, f"{fs_commands.__name__}."):
    import_module(module.name)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="some commands need Linux")
def test_modules_that_are_loaded_on_demand_can_be_imported() -> None:
    """Options such as --service load theirs late, and only tests with systemd get that far."""
    done = subprocess.run([sys.executable, "-c", IMPORT_EVERYTHING], capture_output=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr.decode()


HELP_OF_EVERYTHING = """
from contextlib import suppress
from importlib import import_module

for name in ("fileserver", "fs", "start_cluster"):
    program = import_module(f"fileserver.cli.{name}").main
    for subcommand in (None, *getattr(program, "commands", ())):
        with suppress(SystemExit):
            program([subcommand, "--help"] if subcommand else ["--help"], prog_name=sys.argv[0])
"""


@pytest.mark.parametrize(
    ("called", "expected", "others"), [("bin/x", "bin/", "quintet-"), ("/usr/bin/quintet-x", "quintet-", "bin/")]
)
def test_help_names_programs_as_they_are_installed(called: str, expected: str, others: str) -> None:
    """Run it in a process of its own, because it changes the help."""
    run = f"import sys; sys.argv = [{called!r}]\n{HELP_OF_EVERYTHING}"
    text = subprocess.check_output([sys.executable, "-c", run], text=True, timeout=60).replace(called, "")
    assert f"add others with {expected}" in " ".join(text.split())
    assert others not in text


@pytest.mark.parametrize(
    ("called", "starter"), [("bin/fs", "bin/start_cluster"), ("/usr/bin/quintet-fs", "quintet-start-cluster")]
)
def test_messages_name_programs_as_they_are_installed(
    monkeypatch: pytest.MonkeyPatch, called: str, starter: str
) -> None:
    monkeypatch.setattr(sys, "argv", [called])
    assert as_typed("quintet-start-cluster, /usr/bin/quintet-fs") == f"{starter}, /usr/bin/quintet-fs"


def test_a_checkout_advises_its_own_programs_except_for_services(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["bin/fs"])
    (problem,) = with_problems(ServerStatus(leader=1, disk_full=True)).problems
    assert "`quintet-fs status --disk`" in problem["advice"]
    warn(problem["advice"])
    assert "`bin/fs status --disk`" in capsys.readouterr().err
    warn("run sudo quintet-fs backup --into DIR --service")
    assert "sudo quintet-fs backup" in capsys.readouterr().err


def test_a_file_that_is_named_like_a_program_keeps_its_name(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["bin/fs"])
    warn("quintet-fs is a folder: use quintet-fs rm -r quintet-fs")
    assert capsys.readouterr().err == "quintet-fs is a folder: use bin/fs rm -r quintet-fs\n"
