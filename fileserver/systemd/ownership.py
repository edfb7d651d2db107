"""Keep a service's files its own. What root creates among them would stop the server at its next start."""

from __future__ import annotations

import os
import pwd
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from fileserver.platforms.owners import hand_tree_to

USER: Final = "quintet"
"""The user in the servers' units."""


def hand_over(directory: Path, user: str = USER) -> None:
    """Give a directory and all that is in it to the user. Raises OSError."""
    account = pwd.getpwnam(user)
    hand_tree_to(account.pw_uid, account.pw_gid, directory.resolve())


@contextmanager
def handed_back(directory: Path, user: str = USER) -> Iterator[None]:
    """If root uses a service's directory, or a server's directory in it, hand the files back after the block.

    Becoming the user instead wouldn't work where only root can read the program, such as in root's own checkout.
    """
    directory = directory.resolve()
    places = (directory.parent, directory) if directory.name.startswith("server-") else (directory,)
    owned = next((each for each in places if belongs_to(each, user)), None) if os.geteuid() == 0 else None
    try:
        yield
    finally:
        if owned is not None:
            with suppress(OSError):  # The disk may have failed, and the command has already said so.
                hand_over(owned, user)


def belongs_to(path: Path, user: str) -> bool:
    """Return whether a path exists and has this owner."""
    with suppress(OSError, KeyError):
        return path.owner() == user
    return False
