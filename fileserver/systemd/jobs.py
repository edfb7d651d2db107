"""Backups, mounts, copies and webhooks as services. Each job has logins of its own, where it remembers the members."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

import attrs

from fileserver.backup.series import belongs_to_series
from fileserver.host.durable_file import write_durably
from fileserver.local_cluster.registry import BACKUP_JOB_DIRECTORY, login_path
from fileserver.mount.fuse.mounting import checked_directory
from fileserver.platforms import probes
from fileserver.systemd import requirements, service
from fileserver.systemd.ownership import belongs_to
from fileserver.systemd.requirements import ServiceError
from fileserver.systemd.unit import adapted, command_in, mounts_for, quoted, shipped, this_program

_BACKUP: Final = "quintet-backup"
_BACKUP_HOME: Final = f"{BACKUP_JOB_DIRECTORY}/home"
"""For the settings and caches of the programs in ``--then``."""
_BACKUP_FOLLOWER: Final = f"{_BACKUP}-members.service"
_MOUNT: Final = "quintet-mount"
_COPY: Final = "quintet-copy"
_NOTIFY: Final = "quintet-notify"
_LOGIN: Final = "quintet-login"
_THEN: Final = "--then="
_NEEDRESTART: Final = Path("/etc/needrestart/conf.d/quintet.conf")


@attrs.frozen
class JobLogin:
    """Where a job keeps its login for one cluster."""

    home: str
    """The value of ``XDG_CONFIG_HOME``."""
    watcher: str
    """The name of the two units that update the login, without a suffix."""

    @property
    def path(self) -> Path:
        """The job owns this file's directory, but not the parent, so it can't redirect what root writes there."""
        return login_path(self.home)


@attrs.frozen
class NotifyFiles:
    """The position of a webhook's job, and its copies of the receiver's settings."""

    state: Path
    url: Path
    authorization: Path
    ca: Path


@attrs.frozen
class Job:
    """A job that this machine can run. Its methods, and the functions that plan it, raise ServiceError and OSError."""

    name: str
    system_user: str
    units: Mapping[str, str]
    """The text of each unit. The first one starts at boot."""
    directories: Sequence[Path]
    """What the system user has to write to."""

    @property
    def short_name(self) -> str:
        """The job's part in the names of its users and watchers."""
        return self.name.removeprefix("quintet-").replace("@", "-")

    @property
    def logins(self) -> list[JobLogin]:
        """The login for the job's cluster, followed for a copy by that for the standby."""
        logins = [JobLogin(f"/var/lib/{self.name}", f"{_LOGIN}@{self.short_name}")]
        if self.system_user == _COPY:
            logins.append(JobLogin(f"/var/lib/{self.name}/standby", f"{_LOGIN}@standby-{self.short_name}"))
        return logins

    @property
    def _unfinished(self) -> Path:
        """Exists from the first change of an installation until that has succeeded."""
        return Path(self.logins[0].home, "installing")

    def is_in_place(self) -> bool:
        """Return whether the job is completely installed with exactly these units, and is running or scheduled."""
        if self._unfinished.exists() or not service.is_installed(self.units):
            return False
        for directory in self.directories:
            if requirements.run_as(self.system_user, "test", "-w", str(directory)).returncode != 0:
                return False
        first, *others = self.units
        helpers = [each for each in others if each.endswith((".path", "-members.service"))]
        return all(map(service.is_active, (first, *helpers)))

    def prepare(self) -> None:
        """Create the system user and the directories. The job of an earlier run may still be running."""
        os.umask(0o022)  # Root's own umask may close new parents.
        service.add_user(self.system_user, "Quintet job", _BACKUP_HOME if self.system_user == _BACKUP else "/")
        for login in self.logins:
            self._provide(login.path.parent)
        for directory in self.directories:
            self._provide(directory)
        write_durably(self._unfinished, "")

    def update_home(self) -> str | None:
        """Give a home to a backup user from 0.13.0 or earlier, since ssh and Java ignore ``HOME``. Return a warning."""
        if self.system_user != _BACKUP or os.path.expanduser(f"~{_BACKUP}") != "/":
            return None
        is_following = service.is_active(_BACKUP_FOLLOWER)
        try:
            self._provide(Path(_BACKUP_HOME))
            service.stop(_BACKUP_FOLLOWER)  # usermod refuses a user who has processes.
            service.run("usermod", "--home", _BACKUP_HOME, _BACKUP)
        except (ServiceError, OSError) as error:
            return f"warning: ssh in --then won't find {_BACKUP_HOME}/.ssh yet, perhaps because a backup runs: {error}"
        finally:
            if is_following:
                service.run("systemctl", "start", _BACKUP_FOLLOWER)
        return None

    def _provide(self, directory: Path) -> None:
        """Create a directory that the job can write to, also on a share that squashes root or has fixed owners."""
        user = self.system_user
        if requirements.run_as(user, "mkdir", "-p", "-m", "700", str(directory)).returncode != 0:
            directory.mkdir(0o700, parents=True, exist_ok=True)
        if belongs_to(directory, user):
            return
        try:
            # Backups share their files. Take only the owner's, since a hard link may lead to anybody else's file.
            service.run("chown", "-hR", f"--from={directory.stat().st_uid}", f"{user}:", str(directory))
        except ServiceError as error:
            if requirements.run_as(user, "test", "-w", str(directory)).returncode != 0:
                raise ServiceError(f"the user {user} can't write to {directory}, and {error}") from None

    def watching(self, login: JobLogin, sources: Sequence[Path], arguments: Sequence[str]) -> Job:
        """Return the job with units that run ``bin/fs`` with these arguments whenever one of the files changes."""
        first = next(iter(self.units))
        services = [each for each in self.units if each.endswith(".service")]
        files = [*sources, *filter(None, map(config_beside, sources))]
        watched = "\n".join(f"PathChanged={each}" for each in dict.fromkeys(files))
        path_lines = {"PartOf": f"PartOf={first}", "PathChanged": watched}
        service_lines = _lines(self.name, [*arguments, *services])
        service_lines["Environment"] = f"Environment=XDG_CONFIG_HOME={login.home}"
        service_lines["Before"] = f"Before={self.name}.service"
        units = dict(self.units)
        units[first] = units[first].replace("\nWants=", f"\nWants={login.watcher}.path ", 1)
        units[f"{login.watcher}.path"] = adapted(f"{_LOGIN}@.path", path_lines)
        units[f"{login.watcher}.service"] = adapted(f"{_LOGIN}@.service", service_lines)
        return attrs.evolve(self, units=units)

    @contextmanager
    def starting(self, *, runs_now: bool) -> Iterator[None]:
        """Replace the previous job, run the block once it has exited, and wait for the mount or the first backup."""
        for login in self.logins:
            if f"{login.watcher}.path" not in self.units:
                service.remove(f"{login.watcher}.path", f"{login.watcher}.service")
        for directory in self.directories:
            with suppress(ServiceError):  # A share may shut root out.
                service.run("sync", "-f", str(directory))
        service.enable(self.units, *(each.path for each in self.logins))
        if f"{self.name}.timer" in self.units:
            service.run("systemctl", "restart", f"{self.name}.timer")
        with service.restarting(f"{self.name}.service") if runs_now else nullcontext():
            yield
        self._unfinished.unlink(missing_ok=True)

    def last_line(self) -> str:
        """Return what the job has logged last, apart from warnings."""
        unit = f"{self.name}.service"
        if lines := service.logged(unit, "info"):
            return lines[-1]
        return service.last_words(service.state(unit).invocation, unit)


def config_beside(source: Path) -> Path | None:
    """If a job's CA comes from a server's directory, return the file that has that server's address."""
    config = source.with_name("cluster.json")
    if source.name == "ca.pem" and probes.is_file(config):
        return config
    return None


def plan_backup(directory: Path, arguments: Sequence[str]) -> Job:
    """Return the job that runs ``bin/fs`` with these arguments every night. Change nothing."""
    job = backup_job(directory, arguments)
    _refuse_dropped_command(arguments)
    service.check_installable(this_program("fs"), _BACKUP, *job.units)
    example = "directory, such as /backups/quintet"
    requirements.check_directory(directory, _BACKUP, example)
    if probes.exists(directory) and not belongs_to(directory, _BACKUP):
        for name in os.listdir(directory):
            if not belongs_to_series(name) and name != "lost+found":
                raise ServiceError(
                    f"the job would get all of {directory}, which also has {name}; choose another {example}"
                )
    return job


def _refuse_dropped_command(arguments: Sequence[str]) -> None:
    """Keep an outdated script from ending the off-site copies, which ``health`` would never notice."""
    unit = service.UNITS / f"{_BACKUP}.service"
    if not probes.is_file(unit) or any(each.startswith(_THEN) for each in arguments):
        return
    installed = command_in(unit.read_text("utf-8", errors="replace"))
    if any(each.startswith(_THEN) and each != f"{_THEN}true" for each in installed):
        raise ServiceError(
            f"nothing was changed: the job in {unit} has a --then command, which this would remove; "
            "repeat that option, or pass `--then true` to stop running the command"
        )


def backup_job(directory: Path, arguments: Sequence[str]) -> Job:
    """Return the nightly backup, without checking the machine."""
    timer = f"{_BACKUP}.timer"
    unit = f"{_BACKUP}.service"
    retries = (f"{_BACKUP}-retry.service", f"{_BACKUP}-disk.service")
    lines = {key: f"{key}={directory}" for key in ("RequiresMountsFor", "ReadWritePaths")}
    lines["EnvironmentFile"] = ""
    # ssh runs its ProxyJump through SHELL, and the system user's shell is nologin.
    lines["Environment"] = f"Environment=XDG_CONFIG_HOME={BACKUP_JOB_DIRECTORY} HOME={_BACKUP_HOME} SHELL=/bin/sh"
    lines["StateDirectory"] = f"StateDirectory={_BACKUP}/quintet {_BACKUP}/home"
    units = {
        timer: shipped(timer),
        unit: adapted(unit, _lines(_BACKUP, arguments) | lines),
        _BACKUP_FOLLOWER: adapted(_BACKUP_FOLLOWER, _lines(_BACKUP, ["follow"])),
        **{each: shipped(each) for each in retries},
    }
    return Job(_BACKUP, _BACKUP, units, [directory])


def plan_mount(directory: Path, spool: Path | None, arguments: Sequence[str]) -> Job:
    """Return the job that runs ``bin/fs`` with these arguments from boot on. Change nothing. Also raises MountError."""
    name = mount_name(directory)
    directories = [spool.resolve()] if spool and not probes.exists(spool) else []
    unit = f"{name}.service"
    service.check_installable(this_program("fs"), _MOUNT, unit)
    example = "directory, such as /mnt/shop"
    for each in (directory, *directories):
        requirements.check_directory(each, _MOUNT, example, has_sandbox=False)
    is_running = service.state(unit).is_running
    if is_running and not probes.exists(service.UNITS / unit):
        raise ServiceError(f"{unit} was installed by hand; run `systemctl disable --now {unit}` first")
    if not is_running and os.path.lexists(directory):
        checked_directory(str(directory))
    if not is_running and not belongs_to(directory, _MOUNT):  # Otherwise chown might reach the cluster's files.
        if probes.exists(directory) and os.listdir(directory):
            raise ServiceError(f"the mount would hide the files in {directory}; choose an empty {example}")
        directories.append(directory)
    return attrs.evolve(mount_job(directory, spool, arguments), directories=directories)


def mount_job(directory: Path, spool: Path | None, arguments: Sequence[str]) -> Job:
    """Return a mount whose directories exist, without checking the machine."""
    name = mount_name(directory)
    lines = {
        "RequiresMountsFor": mounts_for(directory, (spool or Path("/var/tmp")).resolve()),
        "EnvironmentFile": f"StateDirectory={name}/quintet\nStateDirectoryMode=0700",
        "ExecStartPre": f"ExecStartPre=-chattr +i {quoted(str(directory))}",
        "ExecStopPost": f"ExecStopPost=-/bin/fusermount3 -u -z -q {quoted(str(directory))}",
    }
    text = adapted(f"{_MOUNT}@.service", _lines(name, arguments) | lines)
    return Job(name, _MOUNT, {f"{name}.service": text}, [])


def plan_copy(prefix: str, arguments: Sequence[str]) -> Job:
    """Return the job that copies this prefix to a standby from boot on. Change nothing."""
    job = copy_job(prefix, arguments)
    service.check_installable(this_program("fs"), _COPY, *job.units)
    return job


def has_copy(prefix: str) -> bool:
    """Return whether a copy of exactly this prefix is installed."""
    return has_job(_copy_name(prefix))


def has_job(name: str) -> bool:
    """Return whether a job is installed, even if it is stopped."""
    return (service.UNITS / f"{name}.service").exists()


def is_copy_job() -> bool:
    """Return whether this process is an installed copy, as the environment from its unit shows."""
    return os.environ.get("XDG_CONFIG_HOME", "").partition("@")[0] == f"/var/lib/{_COPY}"


def _copy_name(prefix: str) -> str:
    return f"{_COPY}@{_instance(prefix, '{}/')}" if prefix else _COPY


def copy_job(prefix: str, arguments: Sequence[str]) -> Job:
    """Return the copy to a standby, without checking the machine."""
    name = _copy_name(prefix)
    job = Job(name, _COPY, {}, [])
    _, standby = job.logins
    state = [str(each.path.parent.relative_to("/var/lib")) for each in job.logins]
    lines = _lines(name, arguments)
    lines["Environment"] += f" QUINTET_TO_LOGIN={standby.path}"
    lines["StateDirectory"] = f"StateDirectory={' '.join(state)}"
    return attrs.evolve(job, units={f"{name}.service": adapted(f"{_COPY}.service", lines)})


def plan_notify(name: str, arguments: Sequence[str]) -> Job:
    """Return the job that posts events from boot on. Change nothing."""
    job = notify_job(name, arguments)
    service.check_installable(this_program("fs"), _NOTIFY, *job.units)
    return job


def notify_job(name: str, arguments: Sequence[str]) -> Job:
    """Return a webhook, without checking the machine."""
    lines = _lines(name, arguments)
    lines["Environment"] += f" QUINTET_TO_URL_FILE={notify_files(name).url}"
    lines["StateDirectory"] = f"StateDirectory={name}/quintet"
    return Job(name, _NOTIFY, {f"{name}.service": adapted(f"{_NOTIFY}@.service", lines)}, [])


def notify_name(prefix: str, url: str) -> str:
    """Return the name of the job for a prefix and a URL, which may contain a secret."""
    return f"{_NOTIFY}@{_instance(prefix, '{}/')}-{sha256(os.fsencode(url)).hexdigest()[:8]}"


def webhooks_beside(name: str) -> list[str]:
    """Return the names of the installed jobs that post the same prefix to other URLs."""
    stem, _, digest = name.rpartition("-")
    units = service.UNITS.glob(f"{stem}-{'?' * len(digest)}.service")
    return sorted(each.stem for each in units if each.stem != name)


def notify_files(name: str) -> NotifyFiles:
    """Return where a webhook's job keeps its files, which only it can read."""
    directory = login_path(f"/var/lib/{name}").parent
    return NotifyFiles(*(directory / each for each in ("state.json", "url", "authorization", "receiver-ca.pem")))


def mount_name(directory: Path) -> str:
    """Return the name of the job for a mount point."""
    return f"{_MOUNT}@{_instance(str(directory), '/{}')}"


def _instance(path: str, usual_form: str) -> str:
    """Return a path as part of a unit's name. A hash tells paths apart that have the same words."""
    words = re.findall(r"[\w.]+", path[:100], re.ASCII)
    if not words or path != usual_form.format("/".join(words)):
        words.append(sha256(os.fsencode(path)).hexdigest()[:6])
    return "-".join(words)


def _lines(name: str, arguments: Sequence[str]) -> dict[str, str]:
    return {
        "Environment": f"Environment=XDG_CONFIG_HOME=/var/lib/{name}",
        "ExecStart": f"ExecStart={' '.join((*this_program('fs'), *map(quoted, arguments)))}",
    }


def prepare_for_mounts() -> None:
    """Make the settings that all mounts of the machine share."""
    os.umask(0o022)
    _allow_others()
    _exempt_from_needrestart()


def _exempt_from_needrestart() -> None:
    """Keep package upgrades from restarting mounts, even if needrestart is installed later."""
    _NEEDRESTART.parent.mkdir(parents=True, exist_ok=True)
    comment = "# Restarting a Quintet mount breaks the files that programs have open in it."
    write_durably(_NEEDRESTART, f"{comment}\n$nrconf{{override_rc}}{{qr(^{_MOUNT})}} = 0;\n1;\n")


def _allow_others() -> None:
    """Let users other than root make mounts that others can enter."""
    with open("/etc/fuse.conf", "a+b") as file:
        file.seek(0)
        if not re.search(rb"(?m)^\s*user_allow_other\s", file.read()):
            file.write(b"\nuser_allow_other\n")
