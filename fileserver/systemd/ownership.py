"""Keep a service's files its own. What root creates among them would stop the server at its next start."""

from __future__ import annotations

import os
import pwd
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

USER: Final = "quintet"
"""The user in the servers' units."""


def hand_over(directory: Path, user: str = USER) -> None:
    """Give a directory and all that is in it to the user. Raises OSError.

    The user may have put links there, so this changes no file that also has a name elsewhere.
    """
    account = pwd.getpwnam(user)
    for _, _, names, folder in os.fwalk(directory.resolve()):
        os.fchown(folder, account.pw_uid, account.pw_gid)
        for name in names:
            with suppress(FileNotFoundError):  # A running server removes files.
                found = os.stat(name, dir_fd=folder, follow_symlinks=False)
                if found.st_uid != account.pw_uid and stat.S_ISREG(found.st_mode) and found.st_nlink == 1:
                    os.chown(name, account.pw_uid, account.pw_gid, dir_fd=folder, follow_symlinks=False)


@contextmanager
def handed_back(directory: Path, user: str = USER) -> Iterator[None]:
    """If root uses a service's directory, or a server's directory in it, hand the files back after the block.

    Becoming the user instead wouldn't work where only root can read the program, such as in root's own checkout.
    """
    directory = directory.resolve()
    places = (directory.parent, directory) if directory.name.startswith("server-") else (directory,)
    owned = next((each for each in places if _belongs_to(each, user)), None) if os.geteuid() == 0 else None
    try:
        yield
    finally:
        if owned is not None:
            with suppress(OSError):  # The disk may have failed, and the command has already said so.
                hand_over(owned, user)


def _belongs_to(path: Path, user: str) -> bool:
    with suppress(OSError, KeyError):
        return path.owner() == user
    return False
