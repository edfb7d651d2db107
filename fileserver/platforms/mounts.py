"""The types of the mounted file systems."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache


def file_system_types() -> Callable[[int], bytes | None]:
    """Return a function that maps a file's device number to the type of its file system, if that is known."""
    if sys.platform == "win32":
        return lambda _: b"windows"
    elif sys.platform == "darwin":
        return cache(_type_on_macos)
    else:
        types = {}
        with suppress(OSError), open("/proc/self/mountinfo", "rb") as mounts:
            for fields in map(bytes.split, mounts):
                major, minor = map(int, fields[2].split(b":"))
                types[os.makedev(major, minor)] = fields[fields.index(b"-") + 1]
        return types.get


def _type_on_macos(device: int) -> bytes | None:
    import subprocess  # noqa: PLC0415 - only macOS needs it

    with suppress(OSError):
        if device == os.stat("/private").st_dev:  # The startup disk is the usual case, and needs no process.
            return b"apfs"
        listing = subprocess.run(["/sbin/mount"], capture_output=True, check=False).stdout
        # A line reads: /dev/disk4s1 on /Volumes/NO NAME (msdos, local, noowners)
        for line in re.finditer(rb" on (?P<path>/.*) \((?P<type>\w+)", listing):
            with suppress(OSError):
                if os.stat(line["path"]).st_dev == device:
                    return line["type"]
    return None
