"""Settings that hold for every test."""

import errno
import faulthandler
import fcntl
import gc
import os
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import lru_cache, partial
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import IO

import pytest
from hypothesis import HealthCheck, settings

from fileserver.config import local_cluster
from fileserver.local_cluster.certificates import make_certificates
from lab.environment import opt_in_by_default
from raftnode.storage import reserve
from tests.support import forks
from tests.support.client_kinds import every_kind, make_client  # noqa: F401 - fixtures
from tests.support.clusters import Mount
from tests.support.effort import examples
from tests.support.previous_version import hold_at_previous_version
from tests.support.running_clock import RunningClock

# Failed assertions in the helpers for each subject show their values, as those in tests do.
_SUBJECTS = {path.parent.name for path in Path(__file__).parent.glob("support/*/*.py")}
pytest.register_assert_rewrite(*(f"tests.support.{subject}" for subject in _SUBJECTS))

# The same examples in every run, so that a failure is a finding of the change under test and not of the dice. No
# deadline: the suite shares its cores with five-server clusters.
settings.register_profile(
    "suite",
    derandomize=True,
    deadline=None,
    database=None,
    max_examples=examples(100),
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("suite")
# Hypothesis also draws the constants of whichever modules are loaded, and has no setting against that. So the examples
# would depend on the tests that a worker has run before.
providers = sys.modules.get("hypothesis.internal.conjecture.providers")  # Old versions draw no such constants.
if hasattr(providers, "_get_local_constants"):
    providers._get_local_constants = providers.Constants  # noqa: SLF001


def pytest_configure() -> None:
    """Undo what the tests may have inherited from a shell, and enable the open cluster version."""
    # The tests start hundreds of processes with the same modules.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False
    # A command in the background ignores SIGINT, and so would the programs that it starts.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    _allow_open_files(4096)
    opt_in_by_default()
    forks.install()


def _allow_open_files(count: int) -> None:
    """Raise the limit on open files. Shells on macOS allow 256, and one test alone connects 500 clients."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < count:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(count, hard), hard))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Compile the modules only once, and keep the garbage collector from searching them again and again."""
    gc.disable()
    try:
        with Path(__file__).open() as lock:
            if "PYTEST_XDIST_WORKER" in os.environ:
                _wait_for_the_first_worker(lock)
            return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(10_000)  # Simulations make many objects that live for a short time.
        gc.enable()


def pytest_collection_finish() -> None:
    """Generate the model's methods now. Otherwise counts of lines and memory would depend on the order of the tests."""
    forks.generate_methods()


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Let a test's own time limit exceed ``faulthandler_timeout``, which ends the process and ignores markers."""
    seconds = marker.args[0] if (marker := item.get_closest_marker("timeout")) and marker.args else None
    if seconds is not None and not 0 < seconds < float(item.config.getini("faulthandler_timeout")):
        faulthandler.cancel_dump_traceback_later()


def _wait_for_the_first_worker(lock: IO[str]) -> None:
    """Let one worker go ahead until it closes the file. The others then find the modules compiled."""
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        fcntl.flock(lock, fcntl.LOCK_SH)


@pytest.fixture
def released_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start servers as users do, without the open cluster version. Request this before any server."""
    monkeypatch.delenv("QUINTET_UNRELEASED")


@pytest.fixture
def unfinished_upgrade(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Hold servers at the oldest cluster version in which they serve, as an older member would. Request this first."""
    hold_at_previous_version(monkeypatch, tmp_path_factory.mktemp("site"))


@pytest.fixture
def new_processes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start programs as users do, not as forks: see :mod:`tests.support.forks`."""
    for name, value in forks.NOT_FORKED.items():
        monkeypatch.setenv(name, value)


@pytest.fixture(scope="session", autouse=True)
def state_directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep the clusters of the tests out of the user's own state, where ``bin/fs`` would find them, and vice versa."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        patch.setenv(
            "XDG_CONFIG_HOME", str(tmp_path_factory.mktemp("config"))
        )  # The user's login is for a real cluster.
        patch.delenv("QUINTET_DIR", raising=False)
        patch.setenv("_QUINTET_DEFAULT_DIR", str(tmp_path_factory.mktemp("no-service")))
        yield


@pytest.fixture(scope="session", autouse=True)
def nested_temporary_files(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep a pytest that a test starts from deleting the files of earlier runs at its end, which can take minutes."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_DEBUG_TEMPROOT", str(tmp_path_factory.mktemp("nested")))
        yield


@pytest.fixture(scope="session", autouse=True)
def remembered_reserves() -> Iterator[None]:
    """Draw the random content of a disk's reserve once, as simulated servers start thousands of times."""
    content = lru_cache(maxsize=32)(lambda seed, size_bytes: Random(seed).randbytes(size_bytes))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reserve, "Random", lambda seed: SimpleNamespace(randbytes=partial(content, seed)))
        yield


@pytest.fixture(scope="session")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with certificates for three servers on 127.0.0.1 and for the client ``anna``.

    In ``expired`` are some that aren't valid any more, and in ``other`` those of an authority that nobody trusts.
    """
    directory = tmp_path_factory.mktemp("certificates")
    config = local_cluster(nodes=3, host="127.0.0.1", port=8080)
    make_certificates(directory, config, ["anna"])
    (directory / "expired").mkdir()
    for name in ("ca.pem", "ca.key"):
        (directory / "expired" / name).write_bytes((directory / name).read_bytes())
    make_certificates(directory / "expired", local_cluster(nodes=1, host="127.0.0.1", port=8080), ["anna"], days=-1)
    make_certificates(directory / "other", local_cluster(nodes=1, host="127.0.0.1", port=8080), ["anna"])
    return directory


@pytest.fixture
def flushes_with_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let flushes reach a test's own ``os.fsync`` on macOS too, by refusing F_FULLFSYNC as a network share does."""
    real_control = fcntl.fcntl

    def control(descriptor: int, command: int, argument: int | bytes = 0) -> int | bytes:
        if command == fcntl.F_FULLFSYNC:
            raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))
        return real_control(descriptor, command, argument)

    if sys.platform == "darwin":
        monkeypatch.setattr(fcntl, "fcntl", control)


@pytest.fixture
def running_clock() -> Iterator[None]:
    """Hide stalls of this process from ``time.monotonic`` and ``time.sleep``, and so from the client and asyncio."""
    with RunningClock() as clock, pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "monotonic", clock.monotonic)
        patch.setattr(time, "sleep", clock.sleep)
        yield


@pytest.fixture
def patient_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep clients in this process from repeating a request that a busy machine delays."""
    monkeypatch.setattr("fileserver.client.core.retries.PATIENCE_SECONDS", 60.0)


@pytest.fixture
def skipped_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let ``time.monotonic`` advance only by ``time.sleep``, which returns at once.

    The timeout of a blocking client then ends between two attempts, however slow the server is.
    """
    now = time.monotonic()

    def sleep(seconds: float) -> None:
        nonlocal now
        now += seconds

    monkeypatch.setattr(time, "monotonic", lambda: now)
    monkeypatch.setattr(time, "sleep", sleep)


@pytest.fixture
def mount() -> Iterator[Mount]:
    """Mount a small file system in memory, or resize one that was mounted this way.

    Request this before make_cluster, so that the servers end before their file systems are unmounted.
    """
    mounted: list[Path] = []

    def run(place: Path, size_bytes: int) -> None:
        options = f"size={size_bytes}" + (",remount" if place in mounted else "")
        command = ["mount", "-t", "tmpfs", "-o", options, "quintet-test", str(place)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            pytest.skip(f"needs to mount file systems: {done.stderr.strip()}")
        if place not in mounted:
            mounted.append(place)

    if sys.platform != "linux":
        pytest.skip("needs Linux for tmpfs")
    if os.geteuid() != 0:
        pytest.skip("needs to mount file systems, which takes root")
    yield run
    for place in mounted:
        subprocess.run(["umount", "--lazy", str(place)], check=True)
