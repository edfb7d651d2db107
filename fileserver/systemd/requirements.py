"""Check that a service will be able to run, before anything is changed."""

from __future__ import annotations

import os
import pwd
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from fileserver.local_cluster.registry import SERVICE_DIRECTORY
from fileserver.platforms import support
from fileserver.systemd.ownership import USER
from fileserver.systemd.unit import PACKAGE_PARENT

HIDDEN: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp", "/dev")
"""What ``ProtectHome=``, ``PrivateTmp=`` and ``PrivateDevices=`` hide from the service."""
_NOBODY: Final = 65534
_INSTALL: Final = "install Quintet with `sudo bin/install` in its checkout, and run the installed program"


class ServiceError(Exception):
    """The service can't be installed, or doesn't work. The text is one line with the cause and the fix."""


def check_machine() -> None:
    """Check that this process can install a service."""
    if support.needs_linux("systemd") or not Path("/run/systemd/system").is_dir():
        raise ServiceError("systemd doesn't run on this machine; leave out --service, and run the program yourself")
    if os.geteuid() != 0:
        raise ServiceError("only root can install a service; run this with sudo")
    for program in ("systemctl", "journalctl", "systemd-sysusers"):
        if shutil.which(program) is None:
            raise ServiceError(f"{program} isn't in PATH; install it, or leave out --service")


def check_directory(
    directory: Path, user: str = USER, example: str = f"--dir, such as {SERVICE_DIRECTORY}", *, has_sandbox: bool = True
) -> None:
    """Check that the service will reach a directory, which needn't exist yet. Its path has no symbolic links."""
    instead = f"choose another {example}"
    if has_sandbox and (why := _why_unusable(directory)):
        raise ServiceError(f"{why}; {instead}")
    if directory.is_relative_to("/run") or directory.is_relative_to("/tmp"):
        raise ServiceError(f"{directory} would be lost at the next boot; {instead}")
    for parent in reversed(directory.parents):
        if parent.exists() and run_as(user, "test", "-x", str(parent)).returncode != 0:
            command = shlex.join(["chmod", "o+x", str(parent)])
            raise ServiceError(f"the user {user} may not enter {parent}; run `{command}`, or {instead}")


def check_program(program: Sequence[str], user: str = USER) -> None:
    """Check that the service will be able to run this installation."""
    for path in (Path(program[0]), PACKAGE_PARENT, Path(sys.prefix), Path(sys.base_prefix)):
        if why := _why_unusable(path) or _why_unusable(path.resolve()):
            raise ServiceError(f"{why}; {_INSTALL}")
    try:
        done = run_as(user, *program, "--version")
    except OSError as error:
        raise ServiceError(f"the user {user} can't run {program[0]}: {error.strerror}; {_INSTALL}") from None
    if done.returncode != 0:
        why = done.stderr.strip().rpartition("\n")[2]
        raise ServiceError(f"the user {user} can't run {program[0]}: {why}; {_INSTALL}")


def hidden_parent(path: Path) -> str | None:
    """Return the directory above a path that the sandbox hides, if any."""
    return next((each for each in HIDDEN if path.is_relative_to(each)), None)


def _why_unusable(path: Path) -> str | None:
    if hidden := hidden_parent(path):
        return f"the service can't use {path}, because its sandbox hides {hidden}"
    if found := re.search(r"""[\s"'\\$:]""", str(path)):
        return f"the service can't use {str(path)!r}, because {found[0]!r} has a meaning in its unit"
    return None


def run_as(name: str, *command: str) -> subprocess.CompletedProcess[str]:
    """Run a command with the rights of the service's user, or with those that this user will have."""
    user = group = _NOBODY
    groups = []
    with suppress(KeyError):
        account = pwd.getpwnam(name)
        user = account.pw_uid
        group = account.pw_gid
        groups = os.getgrouplist(name, account.pw_gid)
    return captured(command, user=user, group=group, extra_groups=groups, cwd="/", env={"PATH": os.defpath})


def captured(command: Sequence[str], **options: Any) -> subprocess.CompletedProcess[str]:
    """Run a command without input, and return its exit status and output. The options are for `subprocess.run`."""
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False, **options
    )
