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
_FLAGS_FIELD: Final = 6
"""The position of the flags in ``/proc/PID/stat``, counted from the field after the program's name."""
_PF_SIGNALED: Final = 0x400
"""The flag of a thread that is exiting because of a signal. The signal is no longer pending while it closes files."""


def is_dying(thread: int) -> bool:
    """Return whether a thread is known to have a fatal signal. The id is 0 outside our PID namespace.

    Don't call this in the event loop: ``/proc`` can block during an ``execve``, which waits for our reply to FLUSH.
    """
    try:
        status = Path(f"/proc/{thread}/status").read_bytes()
        masks = {name: int(mask, 16) for name, mask in _MASK.findall(status)}
        harmless = masks[b"SigBlk"] | masks[b"SigIgn"] | masks[b"SigCgt"] | _NEVER_FATAL
        pending = masks[b"SigPnd"] | masks[b"ShdPnd"]
        if pending & ~harmless:
            return True
        _, _, after_name = Path(f"/proc/{thread}/stat").read_bytes().rpartition(b")")
        flags = int(after_name.split()[_FLAGS_FIELD])
    except (OSError, LookupError, ValueError):
        return False
    return bool(flags & _PF_SIGNALED)
