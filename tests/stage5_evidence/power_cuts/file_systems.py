"""The file systems under test, and what each needs of this machine.

Programs use the ``strict`` one, the volatile disk itself, directly. For the others, that disk holds an image for each
machine, so it acts as a drive with a volatile cache under the kernel's real file system.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.mount.fuse.mounting import DEVICE
from lab.system_tools import run_tool
from lab.torture.network import namespaces


class _Options(NamedTuple):
    mkfs: str
    mount: str = "loop"  # Such a loop device is detached when it is unmounted.


STRICT: Final = "strict"
_REAL: Final = {
    "ext4": _Options("-q -F -E nodiscard,lazy_itable_init=1,lazy_journal_init=1", "loop,noinit_itable"),
    "xfs": _Options("-q -f -K"),
    "btrfs": _Options("-q -f -K"),
}
FILE_SYSTEMS: Final = (STRICT, *_REAL)
_IMAGE_BYTES: Final = 3 << 30


def obstacle(file_system: str) -> str | None:
    """Return why this machine can't cut the power of a file system, or None if it can."""
    is_real = file_system != STRICT
    if os.geteuid() != 0:
        return "power cuts need root"
    for program in ["ip", "mount", "unshare", *([f"mkfs.{file_system}"] if is_real else [])]:
        if shutil.which(program) is None:
            return f"{program} isn't installed"
    for device in [DEVICE, *(["/dev/loop-control"] if is_real else [])]:
        try:
            os.close(os.open(device, os.O_RDWR))
        except OSError as error:
            return f"power cuts need {device}: {error.strerror}"
    if not namespaces.can_isolate():
        return "power cuts need mount, network and process namespaces"
    if is_real and not _is_in_kernel(file_system):
        return f"the kernel hasn't loaded {file_system}; run modprobe {file_system}"
    return None


def _is_in_kernel(file_system: str) -> bool:
    return file_system in Path("/proc/filesystems").read_text().split()


def create_image(file_system: str, image: Path) -> None:
    """Create an empty file system in a sparse file."""
    with image.open("wb") as file:
        file.truncate(_IMAGE_BYTES)
    run_tool(f"mkfs.{file_system}", *_REAL[file_system].mkfs.split(), str(image))


def mount_image(file_system: str, image: Path, directory: Path) -> None:
    """Mount an image, which replays its journal."""
    run_tool("mount", "-t", file_system, "-o", _REAL[file_system].mount, str(image), str(directory))
