"""Install and start services, above all the server of a prepared directory. Every step can be repeated."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import attrs

from fileserver.host.durable_file import write_durably
from fileserver.server.directory import pidfile
from fileserver.systemd import requirements
from fileserver.systemd.ownership import USER, hand_over
from fileserver.systemd.requirements import ServiceError
from fileserver.systemd.unit import NAME, Unit, this_program

UNITS: Final = Path("/etc/systemd/system")
UNIT_FILE: Final = UNITS / NAME
_POLL_SECONDS: Final = 0.1


class ServiceFailedError(ServiceError):
    """The service is installed, but has stopped."""


@attrs.frozen
class UnitState:
    """What systemd knows about the service."""

    is_starting: bool
    is_running: bool
    status: str
    """The line of :func:`fileserver.systemd.notify.status`."""
    invocation: str
    """Differs for each start."""


@attrs.frozen
class SystemService:
    """A service that this machine can run. All methods raise ServiceError and OSError."""

    unit: Unit
    _new_parents: tuple[Path, ...]

    @classmethod
    def plan(cls, directory: Path, listen: str | None) -> SystemService:
        """Check all that can be known before the directory is prepared, and change nothing."""
        check_installable(this_program(), USER, NAME)
        directory = directory.resolve()
        requirements.check_directory(directory)
        installed = _installed_unit(directory)
        if installed is not None and not listen:
            listen = installed.listen
        unit = Unit(this_program(), directory, listen)
        now = state()
        if not (now.is_running or now.is_starting):
            for path in directory.glob("server-*/pid"):
                if running := pidfile.held_by(path):
                    raise ServiceError(
                        f"the server is already running, but not as this service: {running}; stop it first"
                    )
        return cls(unit, tuple(parent for parent in directory.parents if not parent.exists()))

    def install(self) -> bool:
        """Make the user and the unit, and enable it. Return whether a running server has an outdated unit."""
        add_user(USER, "Quintet file server")
        for parent in self._new_parents:  # Root's umask may have closed them.
            parent.chmod(0o755)
        hand_over(self.unit.directory)
        text = self.unit.text()
        is_changed = not UNIT_FILE.exists() or UNIT_FILE.read_text("utf-8") != text
        if not (is_installed({NAME: text}) and state().is_running):
            enable({NAME: text}, self.unit.directory)
        return is_changed and state().is_running


def add_user(name: str, description: str, home: str = "/") -> None:
    """Make a user of the system, unless it exists."""
    run("systemd-sysusers", "--inline", f'u {name} - "{description}" {home}')


def check_installable(program: Sequence[str], user: str, *units: str) -> None:
    """Check that this process can install units in which the user runs a program."""
    requirements.check_machine()
    requirements.check_program(program, user)
    if masked := next((each for each in units if (UNITS / each).resolve() == Path("/dev/null")), None):
        raise ServiceError(f"{masked} is masked; run `systemctl unmask {masked}` first")


def write(units: Mapping[str, str]) -> None:
    """Create or replace the files of units."""
    for name, text in reversed([*units.items()]):  # The first one refers to the others.
        write_durably(UNITS / name, text)
        (UNITS / name).chmod(0o644)


def enable(units: Mapping[str, str], *directories: Path) -> None:
    """Write units, and start the first one at each boot. They and the directories then survive a power cut."""
    write(units)
    run("systemctl", "enable", next(iter(units)))  # This reloads the units too.
    run("sync", "-f", str(UNITS), *map(str, directories))


def is_installed(units: Mapping[str, str]) -> bool:
    """Return whether `enable` would change nothing."""
    for name, text in units.items():
        if not (UNITS / name).is_file() or (UNITS / name).read_bytes() != os.fsencode(text):
            return False
    values = run("systemctl", "show", "--property=UnitFileState,NeedDaemonReload", next(iter(units))).split()
    return {*values} == {"UnitFileState=enabled", "NeedDaemonReload=no"}


def is_active(name: str) -> bool:
    """Return whether a service runs, or a timer or a path unit is waiting."""
    return requirements.captured(["systemctl", "is-active", name]).returncode == 0


def has_failed(name: str) -> bool:
    """Return whether a service's last run has failed, even if systemd is going to retry it."""
    return run("systemctl", "show", "--value", "--property=Result", name).strip() != "success"


def exit_status(name: str) -> int:
    """Return the exit status of a service's last run."""
    return int(run("systemctl", "show", "--value", "--property=ExecMainStatus", name))


def logged(name: str, priority: str) -> list[str]:
    """Return the lines of exactly this priority from a service's last start."""
    run("journalctl", "--sync")
    match = f"_SYSTEMD_INVOCATION_ID={state(name).invocation}"
    return run(
        "journalctl", "--quiet", "--all", "--output=cat", f"--priority={priority}..{priority}", match
    ).splitlines()


def stop(*names: str) -> None:
    """Stop the units that are installed, and cancel restarts that are due, which the next start would wait for."""
    for name in (each for each in names if (UNITS / each).exists()):
        run("systemctl", "stop", name)
        with suppress(ServiceError):  # systemd forgets a unit that has stopped in good order.
            run("systemctl", "reset-failed", name)


def remove(*names: str) -> None:
    """Stop and delete the units that are installed."""
    stop(*names)
    for name in names:
        (UNITS / name).unlink(missing_ok=True)


@contextmanager
def restarting(name: str) -> Iterator[None]:
    """Restart a service. Run the block once the previous process has exited, and then wait for the start to succeed.

    Unlike a stop followed by a start, systemd completes a restart even if this process is killed.
    """
    with suppress(ServiceError):  # This resets the limit on starts, and fails for a unit that isn't loaded.
        run("systemctl", "reset-failed", name)
    previous = state(name).invocation
    with subprocess.Popen(["systemctl", "restart", name], stderr=subprocess.DEVNULL) as restart:
        while restart.poll() is None and state(name).invocation == previous:
            time.sleep(_POLL_SECONDS)
        yield
    if restart.returncode != 0:
        raise stopped(state(name).invocation, name)


def start_failed(*names: str) -> None:
    """Begin to start those of these units that have failed."""
    for name in names:
        if requirements.captured(["systemctl", "is-failed", name]).returncode == 0:
            run("systemctl", "start", "--no-block", name)


def stopped(invocation: str, name: str = NAME) -> ServiceFailedError:
    """Return the error for a start that has ended too early."""
    why = last_words(invocation, name)
    return ServiceFailedError(f"{name} has stopped: {why}; correct that, and run this command again")


def start() -> None:
    """Begin to start the service, unless it runs. `state` has the outcome from then on."""
    now = state()
    if now.is_running or now.is_starting:
        return
    stop(NAME)
    run("systemctl", "start", "--no-block", NAME)


def state(name: str = NAME) -> UnitState:
    """Ask systemd."""
    lines = run("systemctl", "show", "--property=SubState,Job,StatusText,InvocationID", name).splitlines()
    values = {key: value for key, _, value in (line.partition("=") for line in lines)}
    is_queued = values["SubState"] in {"dead", "failed"} and values["Job"] not in {"", "0"}
    return UnitState(
        is_starting=is_queued or values["SubState"] in {"condition", "start-pre", "start", "start-post"},
        is_running=values["SubState"] == "running",
        status=values["StatusText"],
        invocation=values["InvocationID"],
    )


def last_words(invocation: str, name: str) -> str:
    """Return why a start of the service has ended: its last line in the journal, or else that of systemd about it."""
    run("journalctl", "--sync")
    # The second is for a program that couldn't be started, and the third for a dependency that has failed.
    matches = [f"_SYSTEMD_INVOCATION_ID={invocation}", f"INVOCATION_ID={invocation}"] if invocation else []
    for match in (*matches, f"--unit={name}"):
        lines = run("journalctl", "--quiet", "--all", "--output=cat", "--lines=20", match).splitlines()
        if lines:
            if match.startswith("INVOCATION_ID="):  # Among systemd's own lines, prefer the one that gives a cause.
                return next((line for line in lines if ": " in line), lines[-1])
            return lines[-1]
    return "the journal doesn't say why"


def _installed_unit(directory: Path) -> Unit | None:
    """Return the unit that an earlier run has written. Refuse to replace one that is in use for something else."""
    if not UNIT_FILE.exists():
        return None
    unit = Unit.parse(UNIT_FILE.read_text("utf-8", errors="replace"))
    if unit is None or (unit.directory != directory and any(unit.directory.glob("server-*"))):
        runs = "another command" if unit is None else f"the server in {unit.directory}"
        remove = f"run `systemctl disable --now {NAME}` and remove that file"
        raise ServiceError(f"{UNIT_FILE} already runs {runs}; leave out --service, or {remove}")
    return unit if unit.directory == directory else None


def run(*command: str) -> str:
    """Run a command that has to succeed, and return its output."""
    done = requirements.captured(command)
    if done.returncode != 0:
        why = done.stderr.strip().rpartition("\n")[2] or f"exit status {done.returncode}"
        raise ServiceError(f"`{' '.join(command)}` has failed: {why}; correct that, and run this command again")
    return done.stdout
