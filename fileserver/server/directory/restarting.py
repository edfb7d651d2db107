"""Restart a server that needs damaged log entries which it hasn't applied yet.

Memory has no copy of such entries, so the server has lost them. A start already handles that: it keeps the rest of the
log, restricts the server's vote, and refuses if there are no peers. The process executes its program again instead of
reopening the directory, because the garbage collector would never free the frozen store. Its id stays the same, so this
needs no supervisor.
"""

from __future__ import annotations

import os
import sys
from typing import Final, NoReturn

_CAUSE_VARIABLE: Final = "_FILESERVER_RESTARTED_FOR"


def may_repair(damage: str) -> bool:
    """Return False if the last restart was for the same damage, so that the server doesn't restart forever."""
    return os.environ.get(_CAUSE_VARIABLE) != damage


def restart(damage: str) -> NoReturn:
    """Execute this process's command line again. Raises OSError."""
    os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ | {_CAUSE_VARIABLE: damage})
