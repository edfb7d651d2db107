"""Mounts and unmounts with ``fusermount3``, which lets ordinary users do that, and explains what prevents it."""

from __future__ import annotations

import errno
import os
import re
import shlex
import shutil
import socket
import stat
import subprocess
import sys
import threading
from collections.abc import Iterable
from concurrent.futures import Future
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.mount.fuse.immutable import mutable
from fileserver.platforms import support

DEVICE: Final = "/dev/fuse"
PROGRAM: Final = "fusermount3"
_SUBTYPE: Final = "quintet"
_PROBE_SECONDS: Final = 3
_NAMES_SHOWN: Final = 3
_IN_CONTAINERS: Final = "a container needs --device /dev/fuse --cap-add SYS_ADMIN"


class MountError(Exception):
    """A directory can't be mounted or served. The text is one line with the cause and the fix."""


class MountBrokeError(MountError):
    """A mount that was working has failed, so mounting again may help."""


class LostWritesError(MountError):
    """The mount has ended without saving all the writes that it had accepted."""


class _Listed(NamedTuple):
    """A mount in the kernel's table."""

    device_number: bytes
    kind: str


def check_system() -> None:
    """Check that this machine has FUSE, and that we may use it. Raises MountError."""
    if support.needs_linux("mounting"):
        raise MountError("mounting needs Linux: use put and get instead")
    if shutil.which(PROGRAM) is None:
        raise MountError(f"{PROGRAM} isn't installed: install the package fuse3")
    try:
        os.close(os.open(DEVICE, os.O_RDWR))
    except PermissionError:
        raise MountError(f"no permission to open {DEVICE}: as root, run chmod 666 {DEVICE}; {_IN_CONTAINERS}") from None
    except OSError:
        raise MountError(f"{DEVICE} is missing: as root, run modprobe fuse; {_IN_CONTAINERS}") from None


def checked_directory(typed: str, needed: Iterable[str] = ()) -> Path:
    """Return the real path of a mount point. It mustn't hide what this process has ``needed``. Raises MountError."""
    unmount = f"{PROGRAM} -u {shlex.quote(typed)}"
    in_use = MountError(f"{typed} is already mounted: choose another directory, or unmount it with {unmount}")
    try:
        directory, mode = _probe(typed)
    except FileNotFoundError:
        raise MountError(f"{typed} doesn't exist: create it with mkdir -p {shlex.quote(typed)}") from None
    except TimeoutError:
        raise MountError(f"{typed} is already mounted, and doesn't answer: unmount it with {unmount} -z") from None
    except OSError as error:
        if error.errno in {errno.ENOTCONN, errno.ECONNABORTED}:
            raise MountError(f"{typed} is a mount whose process has ended: remove it with {unmount}") from None
        if _is_ours(Path(os.path.abspath(typed))):
            raise in_use from None
        raise MountError(f"{typed}: {error.strerror}: choose a directory of your own") from None
    if not stat.S_ISDIR(mode):
        raise MountError(f"{typed} isn't a directory: name an empty directory")
    if _is_ours(directory):
        raise in_use
    for path in (sys.prefix, sys.base_prefix, __file__, *needed):
        if Path(path).resolve().is_relative_to(directory):
            raise MountError(f"a mount on {typed} would hide {path}, which it needs: choose another directory")
    return directory


def hidden_files_warning(directory: Path) -> str | None:
    """Name the local files that a mount would hide. A program may have written them while the mount was down."""
    try:
        names = sorted(set(os.listdir(directory)) - {"lost+found"})
    except OSError as error:
        return f"warning: can't check whether the mount hides local files in {directory}: {error.strerror}"
    if not names:
        return None
    shown = ", ".join(names[:_NAMES_SHOWN])
    if len(names) > _NAMES_SHOWN:
        shown += f" and {len(names) - _NAMES_SHOWN:,} more"
    return (
        f"warning: local files in {directory} are hidden by the mount, and aren't in the cluster: {shown}; "
        "unmount, and move them elsewhere"
    )


def _probe(typed: str) -> tuple[Path, int]:
    """Return the real path and the mode. This uses a thread, since a mount whose process is stopped never answers."""
    result = Future[tuple[Path, int]]()

    def probe() -> None:
        try:
            os.statvfs(typed)  # Unlike stat, this is never answered from the cache.
            result.set_result((Path(typed).resolve(), Path(typed).stat().st_mode))
        except OSError as error:
            result.set_exception(error)

    threading.Thread(target=probe, daemon=True).start()
    return result.result(_PROBE_SECONDS)


def _is_ours(directory: Path) -> bool:
    listed = _listed_at(directory)
    return listed is not None and listed.kind == f"fuse.{_SUBTYPE}"


def _listed_at(directory: Path) -> _Listed | None:
    """Return the topmost mount on a directory, without touching the directory."""
    escaped = re.sub(rb"[ \t\n\\]", lambda found: b"\\%03o" % ord(found[0]), bytes(directory))
    for line in reversed(Path("/proc/self/mountinfo").read_bytes().split(b"\n")[:-1]):
        _, _, device_number, _, mount_point, *rest = line.split(b" ")
        if mount_point == escaped:
            kind = rest[rest.index(b"-") + 1]  # A dash ends the optional fields.
            return _Listed(device_number, os.fsdecode(kind))
    return None


class MountPoint:
    """A mounted directory. Both mounting and unmounting block."""

    def __init__(self, directory: Path, source: str, *, is_read_only: bool, allows_others: bool) -> None:
        """Mount a directory, which ``df`` lists under the name ``source``. Raises MountError."""
        self._directory: Final = directory
        name = re.sub(r"[^\w./:@+-]", "_", source, flags=re.ASCII)[:200]
        options = ["nosuid", "nodev", "default_permissions", f"subtype={_SUBTYPE}", f"fsname={name}"]
        if is_read_only:
            options.append("ro")
        if allows_others:
            options.append("allow_other")
        ours, theirs = socket.socketpair()
        with ours:
            with theirs, mutable(directory):
                complaint = self._run("-o", ",".join(options), channel=theirs.fileno())
            _, descriptors, _, _ = socket.recv_fds(ours, 1, 1)
        if not descriptors:
            raise MountError(self._explained(complaint))
        self.device: Final = descriptors[0]
        """The descriptor on which the requests arrive. The caller closes it."""
        os.set_inheritable(self.device, False)
        self._listed: Final = _listed_at(directory)

    def unmount(self) -> None:
        """Detach the mount even if it is in use, unless it is gone or was replaced. Raises MountError."""
        if _listed_at(self._directory) != self._listed:
            return
        complaint = self._run("-u", "-z")
        if _listed_at(self._directory) == self._listed:
            raise MountError(f"can't unmount {self._directory}: {complaint}")

    def _run(self, *options: str, channel: int | None = None) -> str:
        """Run fusermount3, and return its messages in one line."""
        done = subprocess.run(
            [PROGRAM, *options, "--", self._directory],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env={**os.environ, "LC_ALL": "C", "_FUSE_COMMFD": str(channel)},
            pass_fds=() if channel is None else (channel,),
            start_new_session=True,  # A second ^C mustn't end it halfway.
            check=False,
        )
        return " ".join(os.fsdecode(done.stderr).replace(f"{PROGRAM}: ", "").split())

    def _explained(self, complaint: str) -> str:
        if "user_allow_other" in complaint:
            return "--allow-other isn't allowed for this user: as root, add the line user_allow_other to /etc/fuse.conf"
        if "no write access" in complaint:
            return f"no permission to mount on {self._directory}: choose a directory that you own and can write to"
        if "mount failed: Permission denied" in complaint:  # A missing privilege gives EPERM rather than EACCES.
            return (
                f"no permission to mount on {self._directory} ({complaint}): AppArmor or SELinux probably forbids it; "
                f"mount below /mnt or /media, or allow the directory in the host's /etc/apparmor.d/local/{PROGRAM}; "
                "a container also needs --security-opt apparmor=unconfined"
            )
        if "not permitted" in complaint or "Permission denied" in complaint:
            return f"no permission to mount ({complaint}): {PROGRAM} must be setuid root, and {_IN_CONTAINERS}"
        return f"can't mount on {self._directory}: {complaint}"
