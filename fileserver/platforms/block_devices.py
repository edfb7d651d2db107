"""Find out whether a directory is on dm-crypt, which LUKS uses. Other kinds of encryption are invisible here."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

_DEVICES: Final = Path("/sys/dev/block")
_ENCRYPTING: Final = ("CRYPT-LUKS", "CRYPT-PLAIN", "CRYPT-TCRYPT", "CRYPT-BITLK", "CRYPT-LOOPAES")
"""How cryptsetup's device ids begin. Those of dm-verity and dm-integrity also have the prefix ``CRYPT-``."""


def is_on_dm_crypt(directory: Path, devices: Path = _DEVICES) -> bool | None:
    """Return None if that is unknown: on other systems, or if the file system names no device, as Btrfs and ZFS."""
    if sys.platform == "linux":
        try:
            number = directory.stat().st_dev
            device = devices / f"{os.major(number)}:{os.minor(number)}"
            return _is_encrypted(device.resolve(strict=True))
        except OSError:
            return None
    else:
        return None


def _is_encrypted(device: Path) -> bool:
    """Follow a stack such as LVM on LUKS. A volume that spans several devices needs all of them encrypted."""
    if (device / "partition").exists():
        device = device.resolve().parent
    id_file = device / "dm" / "uuid"
    if id_file.exists() and id_file.read_text(errors="replace").startswith(_ENCRYPTING):
        return True
    below = list(device.glob("slaves/*"))
    return bool(below) and all(map(_is_encrypted, below))
