"""Make or repair the environment: ``python3 bin/_make_environment.py runtime|dev [<module> <argument>...]``.

``bin/_bootstrap`` calls this when the environment is missing or out of date. It needs only Python 3.11 and the standard
library. Afterwards it replaces itself with the module, if one is named. The environment consists of

* ``quintet-made``, which is written first and removed last. It proves that the directory may be changed or deleted;
* the packages in ``requirements.lock`` or ``requirements-dev.lock``, installed by pip, which checks their hashes;
* a ``.pth`` file that puts this checkout on the import path, so that its code needs no installation;
* ``quintet-place`` and ``quintet-<kind>.lock``, by which ``bin/_bootstrap`` recognises a complete environment. They are
  written last, so the next run repairs an environment that was interrupted halfway.

The checkout's source is compiled too, since later commands may be unable to write bytecode.

The environment is ``.venv``. If that belongs to somebody else, it stays untouched, and ``.venv-quintet`` is used.

A lock on ``.venv.lock`` makes simultaneous first runs wait for the first one, which does the work for all. If it
was a first run of ``bin/fs``, that also waits for a cluster, which may have been started together with it.

If something fails, one line says what, and the next run repairs it. pip's own output is only shown if the cause isn't a
known one. SIGINT, SIGTERM and SIGHUP also stop the processes that were started here.

A new environment needs CPython with venv and pip. It uses the Python that runs this file, unless that is unsuitable, or
was built without optimisation and one in `NAMES` was built with it. To find out, each of these runs this file with the
argument ``describe``.
"""

from __future__ import annotations

import signal

if __name__ == "__main__" and signal.getsignal(signal.SIGINT) is signal.default_int_handler:
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # ^C during the imports below needs no traceback

import dataclasses
import fcntl
import importlib.util
import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path
from types import FrameType
from typing import IO, Any

ROOT = Path(__file__).resolve().parent.parent
LOCK_FILES = {"runtime": ROOT / "requirements.lock", "dev": ROOT / "requirements-dev.lock"}
PACKAGES = ("fileserver", "raftnode", "statemachine")

OLDEST = [3, 11]
NAMES = (
    "/usr/bin/python3",
    "/usr/local/bin/python3",
    "python3.15",
    "python3.14",
    "python3.13",
    "python3.12",
    "python3.11",
)
SPARE_BYTES = 4 * 1024 * 1024
"""With less free space, a disk is full: it had no room for the next file of a package."""
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
PIP_DESTINATIONS = ("PIP_PREFIX", "PIP_PYTHON", "PIP_ROOT", "PIP_TARGET", "PIP_USER")
"""With these variables, pip would install into another environment."""


class BootstrapError(Exception):
    """The environment can't be made. The text is one line for the user."""


class Stopped(BaseException):
    """A signal has asked the process to stop."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


def main() -> int:
    """Make the environment unless another process has done so meanwhile; return the exit status."""
    if sys.argv[1:] == ["describe"]:
        print(json.dumps(dataclasses.asdict(this_python())))
        return 0
    if len(sys.argv) < 2 or sys.argv[1] not in LOCK_FILES:
        print("usage: _make_environment.py runtime|dev [<module> <argument>...]", file=sys.stderr)
        return 2
    _, kind, *module = sys.argv
    try:
        with stoppable(), (ROOT / ".venv.lock").open("a") as lock:
            wait_for_turn(lock)
            environment = own_environment()
            if not environment.is_ready(kind):
                make(environment, kind)
        if module:
            just_installed = {"QUINTET_JUST_INSTALLED": "1"} if "fs" in module[:2] else {}
            python = str(environment.python)
            os.execve(python, [python, "-P", "-m", *module], clean_environment() | just_installed)
    except PermissionError as error:
        first = f"the owner of {ROOT} must create its .venv first, for example with {ROOT}/bin/fs --help"
        tell(f"{error.filename}: {error.strerror}; {first}")
        return 2
    except BootstrapError as error:
        tell(str(error))
        return 2
    except OSError as error:
        tell(f"{error.filename or ROOT}: {error.strerror}; the next start tries again")
        return 2
    return 0


def tell(message: str) -> None:
    """Print a line to standard error."""
    print(f"quintet: {message}", file=sys.stderr, flush=True)


def wait_for_turn(lock: IO[str]) -> None:
    """Lock the file, and say so if another process has locked it."""
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        tell("waiting for another program of this checkout, which is installing the dependencies ...")
        fcntl.flock(lock, fcntl.LOCK_EX)


class Environment:
    """A directory for an environment, which may be missing or in any state."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.python = path / "bin" / "python"
        self.mark = path / "quintet-made"
        self.place = path / "quintet-place"

    def is_foreign(self) -> bool:
        """Whether something is there that belongs to somebody else. ``bin/_bootstrap`` applies the same rule.

        uv leaves ``.lock`` in each environment that it manages. Such an environment is given up, because uv replaces
        and removes packages, and would undo each repair.
        """
        if self.path.is_symlink() or os.path.exists(self.path / ".lock"):
            return True
        return self.path.exists() and not os.path.exists(self.mark)

    def is_ready(self, kind: str) -> bool:
        """Whether the environment is complete and up to date."""
        return self.place_is_right() and same_contents(LOCK_FILES[kind], self.stamp(kind))

    def stamp(self, kind: str) -> Path:
        """Return the path of the environment's copy of the lock file that it was made from."""
        return self.path / f"quintet-{kind}.lock"

    def place_is_right(self) -> bool:
        """Whether the environment was made for this very directory, and still has the Python that it was made with."""
        try:
            return os.access(self.python, os.X_OK) and self.place.read_text() == self.place_text()
        except FileNotFoundError:
            return False

    def place_text(self) -> str:
        """Return the text of ``quintet-place``: the paths of the checkout and of the environment's Python."""
        return f"{ROOT}\n{self.python.resolve()}\n"

    def remove(self) -> None:
        """Remove the environment if it is ours. The mark goes last, so that the next run can finish the removal."""
        if self.is_foreign() or not self.path.exists():
            return
        self.mark.touch()
        for path in {*self.path.iterdir()} - {self.mark}:
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()
        self.mark.unlink()
        self.path.rmdir()


USUAL = Environment(ROOT / ".venv")
ALTERNATIVE = Environment(ROOT / ".venv-quintet")


def own_environment() -> Environment:
    """Return the first environment that is ours, or doesn't exist yet."""
    for environment in (USUAL, ALTERNATIVE):
        if not environment.is_foreign():
            return environment
    raise BootstrapError(f"{USUAL.path} and {ALTERNATIVE.path} both belong to other tools; move one of them away")


def same_contents(one: Path, other: Path) -> bool:
    """Whether both files exist and are equal."""
    try:
        return one.read_bytes() == other.read_bytes()
    except (FileNotFoundError, NotADirectoryError):
        return False


def make(environment: Environment, kind: str) -> None:
    """Make the environment, or update it, whatever its state."""
    started_at = time.monotonic()
    is_new = not environment.place_is_right()
    python = choose(this_python(), others()) if is_new else this_python()
    name = environment.path.name
    tell(f"installing the dependencies into {name}, which takes about half a minute ({reason(environment)}) ...")
    try:
        if is_new:
            create_empty(environment, python)
        for each in LOCK_FILES:
            environment.stamp(each).unlink(missing_ok=True)
        # If pip is killed, it later mistakes half-installed packages for complete ones. So the next run starts afresh.
        environment.place.unlink(missing_ok=True)
        install(environment, LOCK_FILES[kind], python)
        compile_checkout(environment)
    except BootstrapError:
        if is_new:
            with suppress(OSError):
                environment.remove()
        else:
            environment.place.write_text(environment.place_text())  # pip wasn't killed, and has kept the old packages
        raise
    except Stopped:
        tell("stopped; the next start installs the dependencies again")
        raise
    site_packages = next(environment.path.glob("lib/python3*/site-packages"))
    (site_packages / "quintet-checkout.pth").write_text(f"{ROOT}\n")
    environment.place.write_text(environment.place_text())
    for each in ("runtime", "dev") if kind == "dev" else ("runtime",):  # The dev lock file includes the other.
        shutil.copyfile(LOCK_FILES[each], environment.stamp(each))
    tell(f"the dependencies are installed, after {time.monotonic() - started_at:.0f} s")


def reason(environment: Environment) -> str:
    """Return why the environment has to be made or updated."""
    if not environment.path.exists():
        return "only once" if environment is USUAL else "only once, because .venv belongs to another tool"
    try:
        made_for, made_with = environment.place.read_text().splitlines()
    except (FileNotFoundError, ValueError):
        return "again, because it is incomplete"
    if made_for != str(ROOT):
        return f"again, because the checkout was moved from {made_for}"
    if not environment.place_is_right():
        return f"again, because {made_with} was removed or replaced"
    return "because the required versions have changed"


def create_empty(environment: Environment, python: Python) -> None:
    """Create an empty environment, replacing the old one. It gets pip if this Python has ensurepip."""
    if lack := python.lack():
        raise BootstrapError(lack)
    executable = Path(python.executable)
    if executable.parent.parent.resolve() == environment.path:  # The old environment is activated.
        executable = executable.resolve()
    environment.remove()
    environment.path.mkdir()  # This fails if another tool has made the directory meanwhile.
    environment.mark.touch()
    check([str(executable), "-m", "venv", *([] if python.has_ensurepip else ["--without-pip"]), str(environment.path)])


def install(environment: Environment, lock_file: Path, python: Python) -> None:
    """Install exactly the packages in the lock file, and check their hashes."""
    arguments = ["install", "--quiet", "--disable-pip-version-check", "--no-input", "--no-user"]
    arguments += ["--require-hashes", "--no-deps", "--requirement", str(lock_file)]
    target = str(environment.python)
    inside = next(environment.path.glob("lib/python3*/site-packages/pip"), None)
    # Without a pip inside, use that of this Python or of the one that the environment was made with.
    outside = python.executable if python.has_pip else str(environment.python.resolve())
    pip = [target, "-m", "pip"] if inside else [outside, "-m", "pip", "--python", target]
    check([*pip, *arguments])


def compile_checkout(environment: Environment) -> None:
    """Compile the source to bytecode, as pip does for the dependencies.

    Otherwise each command compiles its modules again if PYTHONDONTWRITEBYTECODE is set, or if its user can't write to
    the checkout. Failures are ignored, because the programs also run without bytecode.
    """
    command = [str(environment.python), "-P", "-m", "compileall", *(str(ROOT / name) for name in PACKAGES)]
    with started(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        process.wait()


def check(command: list[str]) -> None:
    """Run a command that makes a part of the environment; if it fails, raise an error that says why."""
    with started(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        output, _ = process.communicate()
    if process.returncode == 0:
        return
    if problem := known_problem(output):
        raise BootstrapError(f"could not install the dependencies: {problem}")
    sys.stderr.write(output)
    raise BootstrapError(
        f"could not make the environment: `{' '.join(command[:4])} ...` ended with {process.returncode}"
    )


def known_problem(output: str) -> str | None:
    """Return what was wrong, and what to do about it, if it is one of the usual problems."""
    for place in (ROOT, Path(tempfile.gettempdir())):
        if shutil.disk_usage(place).free < SPARE_BYTES:
            return f"the disk with {place} is full; make room, and start the program again"
    if "No space left on device" in output:
        return "no space left on device; make room, and start the program again"
    if "connection broken by" in output:  # in pip's warnings before it tries again
        cause = re.search(r"(\[Errno -?\d+\] [^')\"]+|timed out)", output)
        why = f" ({cause[1]})" if cause else ""
        return f"the package index can't be reached{why}; check the network, and start the program again"
    return None


@contextmanager
def started(command: list[str], **options: Any) -> Iterator[subprocess.Popen[str]]:
    """Run a process during the ``with`` block; then kill it with all of its children.

    It has a session of its own, so ^C at the terminal reaches only this process. It doesn't get our standard input,
    which belongs to the user's program.
    """
    # A signal between the start of the process and the assignment would leave it running.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            env={name: value for name, value in clean_environment().items() if name not in PIP_DESTINATIONS},
            text=True,
            errors="replace",
            start_new_session=True,
            preexec_fn=lambda: signal.pthread_sigmask(signal.SIG_SETMASK, before),  # noqa: PLW1509 - there are no threads
            **options,
        )
        try:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)
            yield process
        finally:
            if process.poll() is None:
                with suppress(PermissionError):  # macOS refuses if the whole group has just exited.
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@contextmanager
def stoppable() -> Iterator[None]:
    """Let a stop signal raise in the ``with`` block, so that it cleans up; then end the process by that signal."""

    def stop(number: int, _frame: FrameType | None) -> None:
        for each in caught:
            signal.signal(each, signal.SIG_IGN)  # cleaning up takes a moment, and must not be interrupted.
        raise Stopped(number)

    caught = [each for each in STOP_SIGNALS if signal.getsignal(each) is not signal.SIG_IGN]
    try:
        for each in caught:
            signal.signal(each, stop)
        yield
        for each in caught:
            signal.signal(each, signal.SIG_DFL)
    except Stopped as stopped:
        signal.signal(stopped.number, signal.SIG_DFL)
        signal.raise_signal(stopped.number)


def clean_environment() -> dict[str, str]:
    """Return the environment variables without those that could put other code on the import path."""
    return {name: value for name, value in os.environ.items() if name not in {"PYTHONPATH", "PYTHONHOME"}}


# --------------------------------------------------------------------------------------- choosing Python


@dataclasses.dataclass(frozen=True)
class Python:
    """A Python interpreter, and which of the modules for making an environment it has."""

    executable: str
    version: list[int]  # major, minor
    implementation: str
    has_venv: bool
    has_ensurepip: bool
    has_pip: bool
    is_optimised: bool
    """Whether it was built with profile-guided optimisation. pyenv builds without it, and servers are much slower."""

    def lack(self) -> str | None:
        """Return why this Python can't make an environment, or None if it can.

        On Debian, ensurepip is in a package of its own, python3-venv. A pip outside of the environment works as well.
        """
        if not self.has_venv:
            return f"{self.executable} has no venv module; on Debian: apt-get install python3-venv"
        if not self.has_ensurepip and not self.has_pip:
            return f"{self.executable} has neither ensurepip nor pip; on Debian: apt-get install python3-venv"
        return None

    def is_suitable(self) -> bool:
        """Whether it can make an environment for this project."""
        return self.version >= OLDEST and self.implementation == "cpython" and self.lack() is None


def choose(first: Python, others: Iterable[Python]) -> Python:
    """Return the first suitable Python, preferring optimised ones. Without any, return ``first``; see its `lack`."""
    fallback = None
    for python in filter(Python.is_suitable, chain([first], others)):
        if python.is_optimised:
            return python
        fallback = fallback or python
    return fallback or first


def others() -> Iterator[Python]:
    """Find the other Pythons of this machine, one at a time; none if the user has named one in ``PYTHON``."""
    if not os.environ.get("PYTHON"):
        yield from filter(None, map(described, NAMES))


def this_python() -> Python:
    """Describe the Python that runs this file."""
    has = {name: importlib.util.find_spec(name) is not None for name in ("venv", "ensurepip", "pip")}
    version = list(sys.version_info[:2])
    # Distributions optimise their own Python, but Debian does so without the option.
    is_optimised = sys.base_prefix == "/usr" or "--enable-optimizations" in str(sysconfig.get_config_var("CONFIG_ARGS"))
    name = sys.implementation.name
    return Python(sys.executable, version, name, has["venv"], has["ensurepip"], has["pip"], is_optimised)


def described(name: str) -> Python | None:
    """Ask the Python of this name or path about itself; None if there is none, or one too old to run this file."""
    command = [name, str(Path(__file__).resolve()), "describe"]
    try:
        with started(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            answer, _ = process.communicate(timeout=60)
        return Python(**json.loads(answer))
    except (OSError, subprocess.SubprocessError, ValueError, TypeError):
        return None


if __name__ == "__main__":
    sys.exit(main())
