"""Bring the units of installed jobs up to this release. ``bin/install`` runs this module, and no job is restarted.

A unit's command line holds all of the job's settings, so this needs neither the cluster nor an admin.
"""

# ruff: noqa: T201 - the output is that of bin/install

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from fileserver.host.durable_file import write_durably
from fileserver.systemd import jobs, service
from fileserver.systemd.requirements import ServiceError
from fileserver.systemd.unit import command_in, this_program

_JOB_UNITS: Final = (
    "quintet-backup.service",
    "quintet-mount@?*.service",
    "quintet-copy*.service",
    "quintet-notify@?*.service",
)


def installed_jobs(units: Path) -> Iterator[jobs.Job]:
    """Yield the jobs that ``--service`` has installed for this installation, with the units that it would write now."""
    for path in sorted(each for pattern in _JOB_UNITS for each in units.glob(pattern)):
        arguments = _arguments_in(path)
        job = _job_for(path.stem, arguments)
        if job is None or job.name != path.stem:
            continue
        if arguments[1] in ("backup", "mount") and "\nExecStartPre=" not in _text_of(path):
            # Releases before 0.8.0 didn't record where the job's credentials came from.
            command = shlex.join(["sudo", "quintet-fs", *arguments[:2], "--service", *arguments[2:]])
            print(f"{path.name} won't follow a new token or CA until you run: {command}")
            continue
        for login in job.logins:
            refresh = _arguments_in(units / f"{login.watcher}.service")
            sources = [*filter(None, (_path_in(refresh, each) for each in ("--ca-from", "--token-from")))]
            if sources:
                options = [each for each in refresh if each.startswith("--")]
                job = job.watching(login, sources, ["refresh", *options])
        yield job


def _text_of(path: Path) -> str:
    return path.read_text("utf-8", errors="replace") if path.is_file() else ""


def _arguments_in(path: Path) -> list[str]:
    """Return the arguments in a unit; none if it was installed by hand, or for another installation."""
    text = _text_of(path)
    program = [*this_program("fs")]
    command = command_in(text)
    if command[: len(program)] != program or "\nEnvironment=XDG_CONFIG_HOME=/var/lib/quintet-" not in text:
        return []
    return command[len(program) :]


def _job_for(name: str, arguments: Sequence[str]) -> jobs.Job | None:
    match arguments:
        case [_, "backup", *options] if directory := _path_in(options, "--into"):
            return jobs.backup_job(directory, arguments)
        case [_, "mount", *options, "--", _, mount_point]:
            return jobs.mount_job(Path(mount_point), _path_in(options, "--spool"), arguments)
        case [_, "copy", *_, "--", prefix]:
            return jobs.copy_job(prefix, arguments)
        case [_, "notify", *_]:
            return jobs.notify_job(name, arguments)
    return None


def _path_in(options: Sequence[str], name: str) -> Path | None:
    for option in options:
        if option.startswith(f"{name}="):
            return Path(option.removeprefix(f"{name}="))
    return None


def _update(job: jobs.Job) -> None:
    """Write the units that differ. Whether the job is enabled stays as it is, since a copy may be off on purpose."""
    changed = {}
    for name, text in job.units.items():
        path = service.UNITS / name
        if not path.is_symlink() and _text_of(path) != text:  # A masked unit is a link.
            changed[name] = text
    if not changed:
        return
    previous = Path(job.logins[0].home, "previous-units")
    previous.mkdir(parents=True, exist_ok=True)
    for name in changed:
        write_durably(previous / name, _text_of(service.UNITS / name))
    service.write(changed)
    service.run("systemctl", "daemon-reload")
    print(f"updated the units of {job.name}; the old ones are in {previous}")


def main() -> None:
    """Update all jobs, or exit with the reason."""
    try:
        for job in installed_jobs(service.UNITS):
            _update(job)
            if warning := job.update_home():
                print(warning, file=sys.stderr)
    except (ServiceError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
