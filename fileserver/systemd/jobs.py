"""The nightly backup and the mounts as services. Each job has a login of its own, where it remembers the members."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Final

import attrs

from fileserver.backup.series import belongs_to_series
from fileserver.local_cluster.registry import login_path
from fileserver.mount.fuse.mounting import checked_directory
from fileserver.systemd import requirements, service
from fileserver.systemd.ownership import belongs_to
from fileserver.systemd.requirements import ServiceError
from fileserver.systemd.unit import adapted, quoted, shipped, this_program

_BACKUP: Final = "quintet-backup"
_MOUNT: Final = "quintet-mount"


@attrs.frozen
class Job:
    """A job that this machine can run. Its methods, and the functions that plan it, raise ServiceError and OSError."""

    name: str
    system_user: str
    units: Mapping[str, str]
    """The text of each unit. The first one starts at boot."""
    directories: Sequence[Path]
    """What the system user has to own."""

    @property
    def login_path(self) -> Path:
        """The job owns this file's directory, but not the parent, so it can't redirect what root writes there."""
        return login_path(f"/var/lib/{self.name}")

    def prepare(self) -> None:
        """Make the system user and the directories. The job of an earlier run may still be running."""
        os.umask(0o022)  # Root's own umask may close new parents.
        service.add_user(self.system_user, "Quintet job")
        for directory in (self.login_path.parent, *self.directories):
            directory.mkdir(0o700, parents=True, exist_ok=True)
            if not belongs_to(directory, self.system_user):
                # Backups share their files. Take only the owner's, since a hard link may lead to anybody else's file.
                service.run("chown", "-hR", f"--from={directory.stat().st_uid}", f"{self.system_user}:", str(directory))

    def start(self) -> str:
        """Install the units, wait until the mount or the first backup has worked, and return the job's last line."""
        service.enable(self.units, self.login_path, *self.directories)
        unit = f"{self.name}.service"
        try:
            service.run("systemctl", "start", next(iter(self.units)), unit)
        except ServiceError:
            raise service.stopped(service.state(unit).invocation, unit) from None
        return service.last_words(service.state(unit).invocation, unit)


def plan_backup(directory: Path, arguments: Sequence[str]) -> Job:
    """Return the job that runs ``bin/fs`` with these arguments every night. Change nothing."""
    timer = f"{_BACKUP}.timer"
    unit = f"{_BACKUP}.service"
    follower = f"{_BACKUP}-members.service"
    service.check_installable(this_program("fs"), _BACKUP, timer, unit, follower)
    example = "directory, such as /backups/quintet"
    requirements.check_directory(directory, _BACKUP, example)
    if directory.exists() and not belongs_to(directory, _BACKUP):
        for name in os.listdir(directory):
            if not belongs_to_series(name) and name != "lost+found":
                raise ServiceError(
                    f"the job would get all of {directory}, which also has {name}; choose another {example}"
                )
    lines = {key: f"{key}={directory}" for key in ("RequiresMountsFor", "ReadWritePaths")}
    units = {timer: shipped(timer), unit: adapted(unit, lines | _lines(_BACKUP, arguments))}
    return Job(_BACKUP, _BACKUP, units | {follower: adapted(follower, _lines(_BACKUP, ["follow"]))}, [directory])


def plan_mount(directory: Path, spool: Path | None, arguments: Sequence[str]) -> Job:
    """Return the job that runs ``bin/fs`` with these arguments from boot on. Change nothing. Also raises MountError."""
    name = mount_name(directory)
    directories = [spool.resolve()] if spool and not spool.exists() else []
    unit = f"{name}.service"
    service.check_installable(this_program("fs"), _MOUNT, unit)
    example = "directory, such as /mnt/shop"
    for each in (directory, *directories):
        requirements.check_directory(each, _MOUNT, example, has_sandbox=False)
    is_running = service.state(unit).is_running
    if is_running and not (service.UNITS / unit).exists():
        raise ServiceError(f"{unit} was installed by hand; run `systemctl disable --now {unit}` first")
    if not is_running and os.path.lexists(directory):
        checked_directory(str(directory))
    if not is_running and not belongs_to(directory, _MOUNT):  # Otherwise chown might reach the cluster's files.
        if directory.exists() and os.listdir(directory):
            raise ServiceError(f"the mount would hide the files in {directory}; choose an empty {example}")
        directories.append(directory)
    unmount = {"ExecStopPost": f"ExecStopPost=-/bin/fusermount3 -u -z -q {quoted(str(directory))}"}
    return Job(name, _MOUNT, {unit: adapted(f"{_MOUNT}@.service", _lines(name, arguments) | unmount)}, directories)


def mount_name(directory: Path) -> str:
    """Return the name of the job for a mount point. A hash tells paths apart that have the same words."""
    words = re.findall(r"[\w.]+", str(directory)[:100], re.ASCII)
    digest = [] if words == [*directory.parts[1:]] else [sha256(bytes(directory)).hexdigest()[:6]]
    return f"{_MOUNT}@{'-'.join(words + digest)}"


def _lines(name: str, arguments: Sequence[str]) -> dict[str, str]:
    return {
        "Environment": f"Environment=XDG_CONFIG_HOME=/var/lib/{name}",
        "EnvironmentFile": f"StateDirectory={name}/quintet\nStateDirectoryMode=0700",
        "ExecStart": f"ExecStart={' '.join((*this_program('fs'), *map(quoted, arguments)))}",
    }


def allow_others() -> None:
    """Let users other than root make mounts that others can enter."""
    with open("/etc/fuse.conf", "a+b") as file:
        file.seek(0)
        if not re.search(rb"(?m)^\s*user_allow_other\s", file.read()):
            file.write(b"\nuser_allow_other\n")
