"""Install the package with pip, next to python-statemachine, and use it.

These tests install packages from the index that pip is configured to use. CI always installs the wheel, and
the other tests are evidence.
"""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import time
import tomllib
import zipfile
from contextlib import ExitStack
from http.client import HTTPConnection
from importlib.metadata import PathDistribution
from importlib.util import find_spec
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.support.ports import reserve
from tests.support.processes import Process

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not find_spec("pip"), reason="this environment has no pip; use bin/test"),
]
ROOT = Path(__file__).resolve().parents[2]
SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text())
PROGRAM = Path(__file__).with_name("installed_program.py")
TYPED_PROGRAM = Path(__file__).with_name("typed_program.py")
_, *BETWEEN, NEWEST = re.findall(r"Python :: (3\.\d+)", " ".join(SETTINGS["project"]["classifiers"]))
"""The supported Pythons. Most tests run with the one of ``.venv``: the oldest, in CI."""
PROGRAMS = {"quintet-fileserver", "quintet-fs", "quintet-start-cluster"}
THE_OTHER = "python-statemachine"
OURS = {"PYTHONPATH", "PYTHONHOME", "PYTEST_ADDOPTS"}
ENVIRONMENT = {name: value for name, value in os.environ.items() if name not in OURS}
ENVIRONMENT["PIP_COMPILE"] = "0"  # Python compiles the modules that are used.


def run(*command: str | Path, cwd: Path = Path("/")) -> str:
    done = subprocess.run(command, env=ENVIRONMENT, cwd=cwd, capture_output=True, text=True, check=False, timeout=600)
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


def succeeds(*command: str | Path) -> bool:
    try:
        return subprocess.run(command, capture_output=True, check=False, timeout=600).returncode == 0
    except FileNotFoundError:
        return False


def pip(environment: Path, *arguments: str | Path) -> None:
    """Run an environment's pip, or else our own for it, since installing one there takes seconds."""
    target = environment / "bin" / "python"
    has_pip = (environment / "bin" / "pip").exists()
    command = (target, "-m", "pip") if has_pip else (sys.executable, "-m", "pip", "--python", target)
    run(*command, "--quiet", "--disable-pip-version-check", *arguments)


def python(version: str, directory: Path) -> str | Path:
    """Find a Python in PATH or among those of pyenv, or let micromamba install it; otherwise skip the test."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    for path in (shutil.which(f"python{version}"), *sorted(pyenv.glob(f"versions/{version}.*/bin/python"))):
        if path and succeeds(path, "-c", "import ensurepip"):
            return path
    if succeeds("micromamba", "create", "--yes", "--quiet", "-p", directory, "-c", "conda-forge", f"python={version}"):
        return directory / "bin" / "python"
    pytest.skip(f"there is no Python {version} with venv on this machine, and micromamba can't install it")


def distribution_in(wheel: Path) -> PathDistribution:
    (metadata,) = (each for each in zipfile.Path(wheel).iterdir() if each.name.endswith(".dist-info"))
    return PathDistribution(metadata)


def programs_in(directory: Path) -> set[str]:
    return {path.name for path in directory.glob("quintet-*")}


def check_only_the_product(environment: Path) -> None:
    """Check that the lab isn't installed."""
    assert programs_in(environment / "bin") == PROGRAMS
    (package,) = environment.glob("lib/*/site-packages/fileserver")
    assert not package.with_name("lab").exists()
    launcher = environment / "bin" / "python", "-m", "fileserver"
    assert re.findall(r"(?m)^  (\w+)", run(*launcher, "--help")) == ["start_cluster", "fileserver", "fs"]


def check_first_screen(environment: Path, directory: Path) -> None:
    """Follow the README on five servers: converse, undo, kill the leader, and restart it."""
    programs, ports = environment / "bin", reserve()
    fs = programs / "quintet-fs", "--servers", ",".join(f"127.0.0.1:{ports.first + each}" for each in range(5))
    conversation = re.search(r"(?s)\$ nc localhost 8080\n(.*?)```", (ROOT / "README.md").read_text())[1]
    with ExitStack() as stack:
        stack.callback(ports.release)

        def start(*command: str | Path) -> Process:
            process = Process(command, env=ENVIRONMENT, cwd=directory, stdout=subprocess.PIPE, text=True)
            stack.enter_context(process)
            stack.callback(process.terminate)
            return process

        cluster = start(programs / "quintet-start-cluster", "--port", str(ports.first))
        assert cluster.stdout.readline().startswith("cluster ready")
        leader = run(*fs, "leader").split()[0]
        follower_port = ports.first + int(leader) % 5
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", follower_port), timeout=60))
        replies = stack.enter_context(connection.makefile())
        is_content = False
        for line in conversation.splitlines():
            text, _, comment = map(str.strip, line.partition("#"))
            if "seconds later" in comment:
                time.sleep(3)  # As the README says: the file expires meanwhile.
            if is_content or text[0].isupper():
                assert replies.readline().strip() == text
            else:
                connection.sendall(f"{text}\r\n".encode())
            is_content = text.startswith("CONTENTS")
        run(*fs, "undo", "greeting", "--since", "1h", "--only-deletes")
        os.kill(int((directory / f"data/server-{leader}/pid").read_text()), signal.SIGKILL)
        assert run(*fs, "read", "greeting") == "good day"
        start(programs / "quintet-fileserver", "--config", "data/cluster.json", "--id", leader)
        run(*fs, "health", "--wait", "1m")

        s3 = HTTPConnection("127.0.0.1", follower_port + 300, timeout=60)
        stack.callback(s3.close)
        for path, body in ("/inbox", None), ("/inbox/LICENSE", "MIT"):
            s3.request("PUT", path, body)
            response = s3.getresponse()
            assert (response.status, response.read()) == (200, b"")
        assert run(*fs, "read", "inbox/LICENSE") == "MIT"


def check_use(environment: Path, directory: Path) -> None:
    """Start a cluster of two with the installed programs, and run the user's program and the client."""
    ports = reserve()
    command = [environment / "bin" / "quintet-start-cluster", "--nodes", "2", "--port", str(ports.first)]
    with Process(
        [*command, "--dir", directory], env=ENVIRONMENT, cwd="/", stdout=subprocess.PIPE, text=True
    ) as cluster:
        try:
            assert cluster.stdout is not None
            assert cluster.stdout.readline().startswith("cluster ready")
            run(environment / "bin" / "python", PROGRAM, str(ports.first), str(ports.first + 1))
            client = environment / "bin" / "quintet-fs"
            assert run(client, "--servers", f"127.0.0.1:{ports.first + 1}", "read", "light") == "green"
        finally:
            cluster.send_signal(signal.SIGTERM)
    assert cluster.returncode == 0
    ports.release()


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build it from the files that ``.dockerignore`` lets into a container's build."""
    source, directory = tmp_path_factory.mktemp("source"), tmp_path_factory.mktemp("wheel")
    for line in (ROOT / ".dockerignore").read_text().splitlines():
        if line.startswith("!"):
            path = ROOT / line[1:]
            if path.is_dir():
                shutil.copytree(path, source / line[1:], ignore=shutil.ignore_patterns("*.pyc.*"))  # Temporary files.
            else:
                shutil.copy(path, source / line[1:])
    run(sys.executable, "-m", "pip", "--quiet", "wheel", "--no-deps", "--wheel-dir", directory, source)
    return next(directory.iterdir())


@pytest.mark.evidence
def test_a_wheel_and_python_statemachine_work_together(wheel: Path, tmp_path: Path) -> None:
    """They are installed in either order, and each can be removed."""
    environment = tmp_path / "environment"
    imports_quintet = "import raftnode.node.node, fileserver.server.server"
    imports_the_other = "from statemachine import StateMachine"
    run(python(NEWEST, tmp_path / "python"), "-m", "venv", environment)  # Our pip may be too old for that Python.
    pip(environment, "install", THE_OTHER)
    pip(environment, "install", wheel)
    check_use(environment, tmp_path / "data")
    pip(environment, "uninstall", "--yes", THE_OTHER)
    run(environment / "bin" / "python", "-c", imports_quintet)
    pip(environment, "install", THE_OTHER)
    run(environment / "bin" / "python", "-c", f"{imports_quintet}; {imports_the_other}")
    pip(environment, "uninstall", "--yes", "quintet")
    run(environment / "bin" / "python", "-c", imports_the_other)


@pytest.mark.evidence
@pytest.mark.parametrize("version", BETWEEN)
def test_a_cluster_with_each_other_python(wheel: Path, tmp_path: Path, version: str) -> None:
    environment = tmp_path / "environment"
    run(python(version, tmp_path / "python"), "-m", "venv", environment)
    pip(environment, "install", wheel, THE_OTHER)
    check_use(environment, tmp_path / "data")


def test_the_extra_dev_has_the_tools_of_the_dependency_group(wheel: Path) -> None:
    extra = [each for each in map(Requirement, distribution_in(wheel).requires) if "extra" in str(each.marker)]
    group = map(Requirement, SETTINGS["dependency-groups"]["dev"])
    expected = {(it.name, f'{it.marker} and extra == "dev"' if it.marker else 'extra == "dev"') for it in group}
    assert {(each.name, str(each.marker)) for each in extra} == expected


@pytest.mark.evidence
@pytest.mark.skipif(not shutil.which("uv"), reason="uv isn't installed")
def test_uv_runs_the_tests_and_leaves_a_clone_clean(tmp_path: Path) -> None:
    if not succeeds("git", "clone", ROOT, tmp_path):
        pytest.skip("git can't clone this checkout")
    tests = "tests/stage1_fileserver/cli/test_programs.py", "-k", "version"
    assert " passed" in run("uv", "run", "--python", sys.executable, "pytest", *tests, cwd=tmp_path)
    assert run("git", "status", "--porcelain", cwd=tmp_path) == ""
    assert not (tmp_path / ".venv-quintet").exists(), "the tests need no second installation"


@pytest.mark.evidence
def test_the_installer(tmp_path: Path) -> None:
    """bin/install installs the locked versions for everybody, can be repeated, and a failed upgrade changes nothing."""
    checkout, prefix, on_path = tmp_path / "checkout", tmp_path / "opt", tmp_path / "bin"
    shutil.copytree(ROOT, checkout, ignore=shutil.ignore_patterns(".*", "tests", "data", "__pycache__"))
    before = {*checkout.rglob("*")}
    install = ("sh", "-c", 'umask 077; exec "$@"', "sh", checkout / "bin/install", "--prefix", prefix, "--bin", on_path)
    (prefix / "bin").mkdir(parents=True)
    on_path.mkdir()
    (prefix / "bin/quintet-bench").symlink_to(prefix / "current/bin/quintet-bench")  # As release 0.12.0 left them.
    (on_path / "quintet-bench").symlink_to(prefix / "bin/quintet-bench")
    assert run(*install).startswith(f"installed {run(on_path / 'quintet-fs', '--version').strip()} in ")
    assert programs_in(on_path) == programs_in(prefix / "bin") == programs_in(prefix / "current/bin") == PROGRAMS
    assert "already installed" in run(*install)
    assert {*checkout.rglob("*")} == before
    assert all(path.stat().st_mode & 0o004 for path in prefix.rglob("*"))

    inside = prefix / "current/bin/python"
    versions = "from importlib.metadata import *; print(*(f'{each.name}=={each.version}' for each in distributions()))"
    locked = re.findall(r"(?m)^\S+==\S+(?= \\)", (ROOT / "requirements.lock").read_text())
    assert {*locked} <= {*run(inside, "-c", versions).lower().replace("_", "-").split()}
    unit = "from fileserver.systemd.unit import *; print(*this_program(), shipped(NAME), end='')"
    expected = f"{prefix}/bin/quintet-fileserver {(ROOT / 'deploy/systemd/quintet.service').read_text()}"
    assert run(prefix.joinpath("current").resolve() / "bin/python", "-c", unit) == expected

    (checkout / "requirements.lock").write_text("not a requirement\n")
    done = subprocess.run(install, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert (done.returncode, "nothing was installed" in done.stderr.splitlines()[-1]) == (2, True)
    assert [*(prefix / "releases").iterdir()] == [(prefix / "current").resolve()]
    run(on_path / "quintet-fs", "--version")


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("clone")
    if not succeeds("git", "clone", ROOT, directory):
        pytest.skip("git can't clone this checkout")
    return directory


@pytest.mark.evidence
def test_a_release_is_identical_each_time_and_works(clone: Path, tmp_path: Path) -> None:
    sums = run(clone / "tools/build_release")
    assert run("git", "status", "--porcelain", cwd=clone) == ""
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=clone / "dist").count(": OK") == 2
    (clone / "fileserver/uncommitted.py").touch()
    again = ("sh", "-c", 'umask 077; TZ=XXX-9 exec "$@"', "sh", clone / "tools/build_release", tmp_path / "again")
    assert run(*again) == sums

    with tarfile.open(next(clone.glob("dist/*.tar.gz"))) as archive:
        files = {name.partition("/")[2] for name in archive.getnames()}
    assert {"README.md", "LICENSE", "bin/start_cluster", "deploy/prometheus/quintet.rules.yml"} <= files
    assert {str(page.relative_to(clone)) for page in clone.glob("docs/*.md")} <= files
    assert {".dockerignore", "deploy/container/Containerfile"} <= files

    environment = tmp_path / "environment"
    run(sys.executable, "-m", "venv", "--without-pip", environment)
    pip(environment, "install", *clone.glob("dist/*.whl"), THE_OTHER)
    check_use(environment, tmp_path / "data")


def test_an_index_can_show_the_readme_with_its_links_and_images(tmp_path: Path) -> None:
    repository = "https://example.org/anna/quintet"
    build = sys.executable, "-m", "pip", "--quiet", "wheel", "--no-deps", "--wheel-dir", tmp_path, ROOT
    run("env", f"QUINTET_REPOSITORY_URL={repository}.git", *build)
    metadata = distribution_in(next(tmp_path.glob("*.whl"))).metadata
    assert metadata["Description-Content-Type"] == "text/markdown"
    assert f"Source, {repository}" in metadata.get_all("Project-URL")

    def expected(path: str) -> str:
        return f"{repository}/{'raw' if path.endswith('.png') else 'blob'}/v{metadata['Version']}/{path}"

    target = re.compile(r"]\((.*?)\)")
    links = target.findall((ROOT / "README.md").read_text())
    assert target.findall(metadata["Description"]) == [each if "://" in each else expected(each) for each in links]


@pytest.mark.evidence
def test_a_git_url_and_an_editable_installation(clone: Path, tmp_path: Path) -> None:
    environment = tmp_path / "environment"
    run(sys.executable, "-m", "venv", "--without-pip", environment)
    pip(environment, "install", f"git+file://{clone}", THE_OTHER)
    check_only_the_product(environment)
    check_first_screen(environment, tmp_path)
    check_use(environment, tmp_path / "pair")
    pip(environment, "uninstall", "--yes", THE_OTHER)
    pip(environment, "install", "--no-deps", "--editable", ROOT)
    assert run(environment / "bin" / "quintet-fs", "--version").startswith("quintet ")
    where = "import fileserver, raftnode.messenger; print(fileserver.__file__, raftnode.messenger.__file__)"
    assert run(environment / "bin" / "python", "-c", where).count(str(ROOT)) == 2


@pytest.fixture(scope="module")
def lowest(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An environment with the lowest versions that ``pyproject.toml`` allows."""
    tools = [each for each in SETTINGS["dependency-groups"]["dev"] if each.startswith(("hypothesis", "pytest"))]
    environment = tmp_path_factory.mktemp("lowest")
    run(sys.executable, "-m", "venv", "--without-pip", environment)
    wanted = SETTINGS["project"]["dependencies"] + tools
    pip(environment, "install", wheel, *(each.replace(">=", "==") for each in wanted))
    return environment


@pytest.mark.in_every_sample
def test_a_cluster_with_the_lowest_versions(lowest: Path, tmp_path: Path) -> None:
    pip(lowest, "install", THE_OTHER)
    check_use(lowest, tmp_path)


@pytest.mark.in_every_sample
def test_the_wheel_has_only_the_product_and_runs_the_readme(lowest: Path, tmp_path: Path) -> None:
    check_only_the_product(lowest)
    check_first_screen(lowest, tmp_path)


@pytest.mark.in_every_sample
def test_a_users_tests_have_correct_types_and_pass(lowest: Path, tmp_path: Path) -> None:
    """Outside the checkout, so the types and the pytest fixture come from the wheel."""
    shutil.copy(TYPED_PROGRAM, tmp_path)
    target = lowest / "bin" / "python"
    run(sys.executable, "-m", "mypy", "--strict", "--python-executable", target, TYPED_PROGRAM.name, cwd=tmp_path)
    assert "2 passed" in run(target, "-m", "pytest", "-q", "--strict-markers", TYPED_PROGRAM.name, cwd=tmp_path)


@pytest.mark.evidence
@pytest.mark.parametrize(
    "tests",
    [
        [f"tests/stage1_fileserver/store/test_{name}.py" for name in ("compression", "released_formats", "store_view")],
        ["tests/stage1_fileserver/cli/test_programs.py", "-k", "written"],
    ],
    ids=["the store", "the programs"],
)
def test_other_tests_with_the_lowest_versions(lowest: Path, tests: list[str]) -> None:
    """Those that depend most on libraries."""
    run(lowest / "bin" / "python", "-m", "pytest", "-q", "-x", "-p", "no:cacheprovider", *tests, cwd=ROOT)
