"""The owners and modes of new files. On Windows, a file inherits its directory's access control list instead."""

from __future__ import annotations

import os
import stat
import sys
from contextlib import suppress
from pathlib import Path

from fileserver.platforms import probes

if sys.platform == "win32":

    def is_root() -> bool:
        """Return False: there is no such user."""
        return False

    def hand_to_parents_owner(directory: Path) -> None:
        """Keep the inherited permissions."""

    def inherit(descriptor: int, path: Path, mode: int, *, is_personal: bool) -> None:
        """Keep the inherited permissions."""

    def hand_tree_to(uid: int, gid: int, directory: Path | str, dir_fd: int | None = None) -> None:
        """Keep the inherited permissions."""

else:

    def is_root() -> bool:
        """Return whether this process runs as root."""
        return os.geteuid() == 0

    def hand_to_parents_owner(directory: Path) -> None:
        """Give a new directory to the owner of its parent, if that is permitted."""
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            _give_away(descriptor, directory.parent.stat())
        finally:
            os.close(descriptor)

    def inherit(descriptor: int, path: Path, mode: int, *, is_personal: bool) -> None:
        """Copy the owner, group and mode of the file that is being replaced, as far as that is permitted and safe."""
        directory = path.parent.stat()
        if not probes.is_file(path):
            if is_personal:
                _give_away(descriptor, directory)
            return
        old = path.lstat()
        is_shared = directory.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
        if stat.S_ISLNK(old.st_mode) or (is_shared and old.st_uid not in (directory.st_uid, os.geteuid())):
            return  # In a directory such as /tmp, somebody may have planted the file to get its successor.
        # A secret that everybody could read was a mistake, which isn't repeated.
        was_exposed = old.st_mode & stat.S_IRWXO and not mode & stat.S_IRWXO
        permissions = mode if was_exposed else old.st_mode & 0o777
        try:
            os.fchown(descriptor, -1, old.st_gid)
        except OSError:  # The group is another one now, so it gets no more than everybody else.
            permissions &= ~stat.S_IRWXG | permissions << 3
        with suppress(OSError):  # Some file systems have no modes.
            os.fchmod(descriptor, permissions)
        _give_away(descriptor, old)

    def _give_away(descriptor: int, model: os.stat_result) -> None:
        with suppress(OSError):  # Only root may do this.
            os.fchown(descriptor, model.st_uid, model.st_gid)

    def hand_tree_to(uid: int, gid: int, directory: Path | str, dir_fd: int | None = None) -> None:
        """Give a directory and all that is in it to a user. Raises OSError.

        The user may have put links there, so this changes no file that also has a name elsewhere.
        """
        for _, _, names, folder in os.fwalk(directory, topdown=False, dir_fd=dir_fd):
            for name in names:
                with suppress(FileNotFoundError):  # A running server removes files.
                    found = os.stat(name, dir_fd=folder, follow_symlinks=False)
                    if found.st_uid != uid and stat.S_ISREG(found.st_mode) and found.st_nlink == 1:
                        os.chown(name, uid, gid, dir_fd=folder, follow_symlinks=False)
            os.fchown(folder, uid, gid)
