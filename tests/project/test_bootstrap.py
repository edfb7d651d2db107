"""The scripts of bin/ make ``.venv`` on the first run, and update it when it is out of date.

These tests install the locked packages from the index that pip is configured to use.
"""

import dataclasses
import os
import shutil
import signal
import socket
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from bin import _make_environment
from bin._make_environment import Python
from tests.support.processes import Process

pytestmark = pytest.mark.full

ROOT = Path(__file__).resolve().parent.parent.parent
INSTALLING = "quintet: installing the dependencies into .venv, which takes about half a minute "
ONCE = INSTALLING + "(only once) ...\n"
WAITING = "quintet: waiting for another program of this checkout, which is installing the dependencies ...\n"
BYTECODE = shutil.ignore_patterns("__pycache__")
"""Other tests may be writing it, under a temporary name that is gone in a moment."""


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A fresh checkout whose environment was made by two first runs at the same time. The second one waited."""
    root = tmp_path_factory.mktemp("bootstrap") / "a checkout"
    root.mkdir()
    for name in ("bin", "fileserver", "lab", "raftnode", "statemachine"):
        shutil.copytree(ROOT / name, root / name, ignore=BYTECODE)
    for name in ("pyproject.toml", "requirements.lock", "requirements-dev.lock"):
        shutil.copy(ROOT / name, root / name)
    command = [str(root / "bin" / "fs"), "--help"]
    first_runs = [
        Process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd="/") for _ in range(2)
    ]
    outputs = [process.communicate(timeout=300) for process in first_runs]
    assert all(out.startswith("Usage: bin/fs") for out, _ in outputs), outputs
    second, first = sorted((err for _, err in outputs), key=len)
    assert (first.startswith(ONCE), second) == (True, WAITING), outputs
    return root


def run(script: Path, cwd: Path | str = "/", **environment: str) -> str:
    """Run a script with --help; return its standard error."""
    done = subprocess.run(
        [script, "--help"],
        capture_output=True,
        text=True,
        cwd=cwd,
        env={**os.environ, **environment},
        check=False,
        timeout=300,
    )
    assert done.returncode == 0, done
    assert done.stdout.startswith("Usage: bin/")
    return done.stderr


@pytest.mark.slow
def test_a_second_run_needs_no_other_python_and_prints_nothing(checkout: Path) -> None:
    assert run(checkout / "bin" / "start_cluster", PYTHON="/nowhere") == ""


@pytest.mark.slow
def test_it_runs_its_own_code_from_any_directory(checkout: Path, tmp_path: Path) -> None:
    (tmp_path / "fileserver.py").write_text("raise SystemExit('the wrong module')")
    (tmp_path / "fs").symlink_to(checkout / "bin" / "fs")
    assert run(tmp_path / "fs", cwd=tmp_path) == ""
    code = "import fileserver, raftnode, statemachine as s; print(fileserver.__file__, raftnode.__file__, s.__file__)"
    python = checkout / ".venv" / "bin" / "python"
    done = subprocess.run([python, "-P", "-c", code], capture_output=True, text=True, check=True, cwd="/")
    assert done.stdout.count(f"{checkout}/") == 3


def test_a_directory_as_standard_input_is_reported(tmp_path: Path) -> None:
    """As in a loop over the files of a directory. Python would exit with status 1, which has another meaning."""
    directory = os.open(tmp_path, os.O_RDONLY)
    try:
        done = subprocess.run(
            [ROOT / "bin" / "fs", "write", "x"], stdin=directory, capture_output=True, check=False, timeout=60
        )
    finally:
        os.close(directory)
    assert (done.returncode, done.stderr) == (2, b"quintet: standard input is a directory\n")


def test_a_user_without_write_access_is_told_who_can_make_the_environment(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """For example a service's own user, in a new checkout that belongs to root."""

    def refuse(_file: object, _how: int) -> None:
        raise PermissionError(13, "Permission denied", "/opt/quintet/.venv.lock")

    monkeypatch.setattr(sys, "argv", ["_make_environment.py", "runtime"])
    monkeypatch.setattr("fcntl.flock", refuse)
    assert _make_environment.main() == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("quintet: /opt/quintet/.venv.lock: Permission denied; the owner of ")
    assert line.endswith(f"for example with {ROOT}/bin/fs --help")


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A checkout that needs no packages, so that its environment is made quickly."""
    root = tmp_path_factory.mktemp("small") / "checkout"
    shutil.copytree(ROOT / "bin", root / "bin", ignore=BYTECODE)
    (root / "requirements.lock").write_text("# nothing\n")
    assert made(root).startswith(ONCE)
    return root


def make(root: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, root / "bin" / "_make_environment.py", "runtime"]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)


def made(root: Path) -> str:
    """Make or repair the environment; return what was printed to standard error."""
    done = make(root)
    assert done.returncode == 0, done
    return done.stderr


def is_ready(root: Path) -> bool:
    """Ask ``_bootstrap``, which decides whether to call `_make_environment.py`."""
    ask = f'root="{root}"; . "$root/bin/_bootstrap"; environment_is_ready runtime "$root/requirements.lock"'
    return subprocess.run(["sh", "-c", ask], check=False, timeout=60).returncode == 0


@pytest.mark.slow
def test_the_source_is_compiled_wherever_that_is_possible(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    monkeypatch.delenv("PYTHONPYCACHEPREFIX", raising=False)
    shutil.copytree(ROOT / "bin", tmp_path / "bin", ignore=BYTECODE)
    (tmp_path / "requirements.lock").write_text("# nothing\n")
    sources = {"fileserver/broken.py": "def", "raftnode/unwritable.py": "", "statemachine/roles/good.py": ""}
    for name, text in sources.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "raftnode" / "__pycache__").touch()  # Unlike a read-only directory, this also stops root.

    _, last = made(tmp_path).splitlines()

    assert last.startswith("quintet: the dependencies are installed")
    assert is_ready(tmp_path)
    compiled = [path for package in _make_environment.PACKAGES for path in (tmp_path / package).rglob("*.pyc")]
    assert [path.name.partition(".")[0] for path in compiled] == ["good"]


@pytest.mark.slow
def test_a_changed_lock_file_is_noticed(small: Path) -> None:
    with (small / "requirements.lock").open("a") as lock:
        lock.write("# changed\n")
    assert not is_ready(small)
    assert "(because the required versions have changed)" in made(small)
    assert is_ready(small)


@pytest.mark.slow
def test_an_incomplete_environment_is_repaired(small: Path) -> None:
    (small / ".venv" / "quintet-place").unlink()
    assert not is_ready(small)
    assert "(again, because it is incomplete)" in made(small)
    assert is_ready(small)


@pytest.mark.slow
def test_a_moved_checkout_makes_a_new_environment(small: Path, tmp_path: Path) -> None:
    moved = tmp_path / "moved"
    shutil.copytree(small, moved, symlinks=True)
    assert not is_ready(moved)
    assert f"(again, because the checkout was moved from {small})" in made(moved)
    assert is_ready(moved)


@pytest.mark.slow
def test_a_missing_or_replaced_python_is_noticed(small: Path, tmp_path: Path) -> None:
    """As after an upgrade of the system."""
    python = small / ".venv" / "bin" / "python"
    target = python.readlink()
    outcomes = []
    try:
        for leads_to in (target, tmp_path / "nowhere", Path("/bin/sh")):
            python.unlink()
            python.symlink_to(leads_to)
            outcomes.append(is_ready(small))
    finally:
        python.unlink()
        python.symlink_to(target)
    assert outcomes == [True, False, False]


@pytest.mark.slow
def test_a_package_with_another_hash_is_refused(small: Path) -> None:
    lock = small / "requirements.lock"
    before = lock.read_text()
    lock.write_text("click==8.1.7 --hash=sha256:" + "0" * 64 + "\n")
    done = make(small)
    lock.write_text(before)
    assert done.returncode == 2
    assert done.stderr.splitlines()[-1].startswith("quintet: could not make ")


def failure(root: Path, **environment: str) -> str:
    """Let the installation fail; return its last line, which must be the only one after the announcement."""
    (root / "requirements.lock").write_text("click==8.1.7 --hash=sha256:" + "0" * 64 + "\n")
    variables = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
    variables |= {"PIP_CONFIG_FILE": os.devnull, "PYTHON": sys.executable, **environment}
    command = [root / "bin" / "fs", "--version"]
    done = subprocess.run(command, capture_output=True, text=True, env=variables, check=False, timeout=300)
    assert done.returncode == 2
    first, last = done.stderr.splitlines()
    assert first.startswith(INSTALLING)
    assert not (root / ".venv").exists(), "the next start begins afresh"
    return last


@pytest.mark.slow
def test_an_unreachable_package_index_is_reported_in_one_line(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "bin", tmp_path / "bin", ignore=BYTECODE)
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))  # and never listens
        index = f"http://127.0.0.1:{bound.getsockname()[1]}/"
        assert failure(tmp_path, PIP_INDEX_URL=index, PIP_RETRIES="1") == (
            "quintet: could not install the dependencies: the package index can't be reached "
            "([Errno 111] Connection refused); check the network, and start the program again"
        )


@pytest.mark.slow
def test_a_full_disk_is_reported_in_one_line(tmp_path: Path) -> None:
    mount = ["mount", "-t", "tmpfs", "-o", "size=5m", "tmpfs", tmp_path]
    if subprocess.run(mount, capture_output=True, check=False).returncode != 0:
        pytest.skip("this user can't mount a small file system")
    try:
        shutil.copytree(ROOT / "bin", tmp_path / "bin", ignore=BYTECODE)
        assert failure(tmp_path) == (
            f"quintet: could not install the dependencies: the disk with {tmp_path} is full; "
            "make room, and start the program again"
        )
    finally:
        subprocess.run(["umount", tmp_path], check=True)


def test_without_a_recent_python(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "bin", tmp_path / "checkout" / "bin", ignore=BYTECODE)
    tools = tmp_path / "tools"
    tools.mkdir()
    for name in ("sh", "dirname", "readlink", "cmp"):
        (tools / name).symlink_to(shutil.which(name) or pytest.fail(f"there is no {name}"))
    environment = {**os.environ, "PATH": str(tools)}
    environment.pop("PYTHON", None)
    script = tmp_path / "checkout" / "bin" / "fs"
    done = subprocess.run([script], capture_output=True, text=True, env=environment, check=False, timeout=60)
    assert done.returncode == 2
    assert done.stderr.startswith("quintet: Python 3.11 or newer is required")
    environment["PYTHON"] = str(tools / "sh")
    done = subprocess.run([script], capture_output=True, text=True, env=environment, check=False, timeout=60)
    assert (done.returncode, done.stderr) == (2, f"quintet: PYTHON={tools / 'sh'} is not Python 3.11 or newer\n")


@pytest.mark.slow
def test_a_stopped_first_run_leaves_no_process_and_the_next_one_starts_afresh(tmp_path: Path) -> None:
    """Stop it while pip waits for an index: first with ^C, which signals the process group, then with SIGTERM."""
    shutil.copytree(ROOT / "bin", tmp_path / "bin", ignore=BYTECODE)
    (tmp_path / "requirements.lock").write_text("click==8.1.7 --hash=sha256:" + "0" * 64 + "\n")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
    with socket.create_server(("127.0.0.1", 0)) as index:
        index.settimeout(200)
        environment |= {
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_INDEX_URL": f"http://127.0.0.1:{index.getsockname()[1]}/",
            "PYTHON": sys.executable,
        }
        for number, send in ((signal.SIGINT, os.killpg), (signal.SIGTERM, os.kill)):
            # The child inherits ignored signals.
            before = signal.signal(number, signal.default_int_handler)
            try:
                process = Process(
                    [tmp_path / "bin" / "fs"],
                    stderr=subprocess.PIPE,
                    text=True,
                    env=environment,
                    start_new_session=True,
                )
            finally:
                signal.signal(number, before)
            with process, index.accept()[0]:
                send(process.pid, number)
                _, said = process.communicate(timeout=60)  # A process left behind would keep standard error open.
            first, last = said.splitlines()
            assert first.startswith(INSTALLING)
            assert last == "quintet: stopped; the next start installs the dependencies again"
            assert process.returncode == -number


# ------------------------------------------------------------------------------------- which Python it is made with

FIRST = Python(
    "/somewhere/first", [3, 11], "cpython", has_venv=True, has_ensurepip=True, has_pip=True, is_optimised=True
)
OTHER = dataclasses.replace(FIRST, executable="/somewhere/other")
THIRD = dataclasses.replace(FIRST, executable="/somewhere/third", version=[3, 13])
BARE = dataclasses.replace(FIRST, executable="/somewhere/bare", has_venv=False)
WITHOUT_PIP = dataclasses.replace(FIRST, executable="/somewhere/pipless", has_ensurepip=False, has_pip=False)
PIP_OUTSIDE = dataclasses.replace(FIRST, executable="/somewhere/outside", has_ensurepip=False)
OLD = dataclasses.replace(FIRST, executable="/somewhere/old", version=[3, 10])
SLOW = dataclasses.replace(FIRST, executable="/somewhere/slow", is_optimised=False)
PYPY = dataclasses.replace(FIRST, executable="/somewhere/pypy", implementation="pypy")


@pytest.mark.parametrize(
    ("pythons", "chosen"),
    [
        ([FIRST, OTHER], FIRST),
        ([BARE, WITHOUT_PIP, OLD, PYPY, OTHER], OTHER),
        ([PYPY, PIP_OUTSIDE, FIRST], PIP_OUTSIDE),
        ([WITHOUT_PIP, BARE], WITHOUT_PIP),
        ([PYPY], PYPY),
        ([SLOW, OLD, OTHER, FIRST], OTHER),
        ([BARE, SLOW, OLD, dataclasses.replace(OTHER, is_optimised=False)], SLOW),
    ],
)
def test_the_first_suitable_python_is_chosen_preferably_an_optimised_one(pythons: list[Python], chosen: Python) -> None:
    assert _make_environment.choose(pythons[0], iter(pythons[1:])) == chosen


def test_a_python_named_by_the_user_has_no_alternatives(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_make_environment, "NAMES", (sys.executable,))
    monkeypatch.delenv("PYTHON", raising=False)
    assert list(_make_environment.others()) == [_make_environment.this_python()]
    monkeypatch.setenv("PYTHON", sys.executable)
    assert list(_make_environment.others()) == []


def test_what_a_python_lacks() -> None:
    assert [python.lack() for python in (FIRST, PIP_OUTSIDE)] == [None, None]
    assert BARE.lack() == "/somewhere/bare has no venv module; on Debian: apt-get install python3-venv"
    assert str(WITHOUT_PIP.lack()).startswith("/somewhere/pipless has neither ensurepip nor pip; on Debian: ")


def test_a_python_describes_itself(tmp_path: Path) -> None:
    assert _make_environment.described(sys.executable) == _make_environment.this_python()
    assert _make_environment.described(str(tmp_path / "none")) is None


@pytest.mark.parametrize("says", ["exit 1", "echo nonsense", "echo '{}'", "echo 7", ":"])
def test_a_command_that_is_not_python_is_passed_over(tmp_path: Path, says: str) -> None:
    script = tmp_path / "python3.11"
    script.write_text(f"#!/bin/sh\n{says}\n")
    script.chmod(0o755)
    assert _make_environment.described(str(script)) is None


# ------------------------------------------------------------------------------------- the lock files


def locked(name: str) -> dict[str, str]:
    """Return a lock file's versions for this Python. Every pin must have hashes."""
    versions = {}
    text = (ROOT / name).read_text().replace("\\\n", "")
    for line in text.splitlines():
        if line.strip() and not line.lstrip().startswith("#"):
            pinned, *hashes = line.split("--hash=")
            assert hashes, f"{name}: {pinned} has no hash"
            assert all(each.startswith("sha256:") for each in hashes)
            pin = Requirement(pinned)
            if pin.marker is None or pin.marker.evaluate():
                versions[pin.name] = str(pin.specifier).removeprefix("==")
    return versions


def test_the_development_lock_includes_the_other() -> None:
    assert locked("requirements.lock").items() <= locked("requirements-dev.lock").items()


@pytest.mark.parametrize(("name", "groups"), [("requirements.lock", []), ("requirements-dev.lock", ["dev"])])
def test_the_lock_satisfies_the_requirements(name: str, groups: list[str]) -> None:
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    wanted = settings["project"]["dependencies"] + [
        it for group in groups for it in settings["dependency-groups"][group]
    ]
    versions = locked(name)
    for requirement in map(Requirement, wanted):
        if requirement.marker is None or requirement.marker.evaluate():  # The scripts don't run on Windows.
            assert requirement.specifier.contains(versions[requirement.name]), requirement
