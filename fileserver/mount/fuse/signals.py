"""Finds out whether a caller is being killed. The kernel's request doesn't name the signal, but ``/proc`` does."""

from __future__ import annotations

import re
from pathlib import Path
from signal import Signals
from typing import Final

_NEVER_FATAL: Final = sum(
    1 << Signals[f"SIG{name}"] - 1 for name in ("CHLD", "URG", "WINCH", "CONT", "STOP", "TSTP", "TTIN", "TTOU")
)
_MASK: Final = re.compile(rb"^(SigPnd|ShdPnd|SigBlk|SigIgn|SigCgt):\t(\w+)$", re.MULTILINE)
_PF_SIGNALED: Final = 0x400
"""The flag of a thread that is exiting because of a signal. The signal is no longer pending while it closes files."""


def is_dying(thread: int) -> bool:
    """Return whether a thread is known to have a fatal signal. The id is 0 outside our namespace of processes.

    Don't call this in the event loop: ``/proc`` can block during an ``execve``, which waits for our reply to FLUSH.
    """
    try:
        masks = {name: int(mask, 16) for name, mask in _MASK.findall(Path(f"/proc/{thread}/status").read_bytes())}
        harmless = masks[b"SigBlk"] | masks[b"SigIgn"] | masks[b"SigCgt"] | _NEVER_FATAL
        if (masks[b"SigPnd"] | masks[b"ShdPnd"]) & ~harmless:
            return True
        flags = int(Path(f"/proc/{thread}/stat").read_bytes().rpartition(b")")[2].split()[6])
    except (OSError, LookupError, ValueError):
        return False
    return bool(flags & _PF_SIGNALED)
