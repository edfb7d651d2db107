"""Finds out why a caller was interrupted. The kernel's request doesn't name the signal, but ``/proc`` does."""

from __future__ import annotations

import re
from enum import IntEnum
from pathlib import Path
from signal import Signals
from typing import Final


class Urgency(IntEnum):
    """How much a thread's signals need it to return from its call."""

    NONE = 0
    """The process has no signals, or only routine ones such as SIGCHLD and the SIGURG of Go's scheduler."""
    HANDLER = 1
    """A handler waits to run, and the program will probably go on. Threads that we can't see count as this, too."""
    ENDING = 2
    """The program was killed or asked to end."""


def _mask(names: str) -> int:
    return sum(1 << Signals[f"SIG{name}"] - 1 for name in names.split())


_NEVER_FATAL: Final = _mask("CHLD URG WINCH CONT STOP TSTP TTIN TTOU")
_ROUTINE: Final = _NEVER_FATAL | _mask("PROF VTALRM")
_ASKS_TO_END: Final = _mask("INT TERM QUIT")
_PF_SIGNALED: Final = 0x400
"""The flag of a thread that is exiting because of a signal. The signal is no longer pending while it closes files."""


def urgency_of(thread: int) -> Urgency:
    """Return the urgency of a thread's signals. The id is 0 for a thread outside our namespace of processes."""
    try:
        status, stat = (Path(f"/proc/{thread}/{name}").read_bytes() for name in ("status", "stat"))
        masks = {
            name: int(mask, 16) for name, mask in re.findall(rb"^(S..Pnd|SigBlk|SigCgt):\t(\w+)$", status, re.MULTILINE)
        }
        pending = (masks[b"SigPnd"] | masks[b"ShdPnd"]) & ~masks[b"SigBlk"]
        fatal = pending & ~masks[b"SigCgt"] & ~_NEVER_FATAL
        flags = int(stat.rpartition(b")")[2].split()[6])
    except (OSError, LookupError, ValueError):
        return Urgency.HANDLER
    if fatal or pending & _ASKS_TO_END or flags & _PF_SIGNALED:
        return Urgency.ENDING
    return Urgency.HANDLER if pending & ~_ROUTINE else Urgency.NONE
