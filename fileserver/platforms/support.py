"""What this platform lacks, as one-line refusals that say what to use instead."""

from __future__ import annotations

import sys


def needs_linux(what: str) -> str | None:
    """Return why something that only Linux supports can't run here; None if it can."""
    system: str = sys.platform
    if system == "linux":
        return None
    return needs_unix(what) or f"{what} needs Linux: run it in a Linux virtual machine"


def needs_unix(what: str) -> str | None:
    """Return why something that Linux and macOS support can't run here; None if it can."""
    system: str = sys.platform
    if system == "win32":
        return f"{what} isn't available on Windows: run it under WSL"
    return None
