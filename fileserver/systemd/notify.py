"""Tell systemd how a service of ``Type=notify`` is doing. Without systemd, nothing here has any effect."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from typing import Final

CAUGHT_UP: Final = "at version"
RETRYING: Final = "trying again: "
"""How the status of a job that follows a cluster begins. ``--service`` waits for these."""
_SEND_SECONDS: Final = 5.0


def is_service() -> bool:
    """Return whether systemd has started this process, and waits for its messages."""
    own = str(os.getpid())
    # The children of a service inherit its variables.
    return bool(os.environ.get("NOTIFY_SOCKET")) and os.environ.get("SYSTEMD_EXEC_PID", own) == own


def ready() -> None:
    """Let ``systemctl start`` return, and the services that wait for this one start."""
    _send("READY=1")


def status(text: str) -> None:
    """Set the line that ``systemctl status`` shows."""
    _send(f"STATUS={text}")


def _send(message: str) -> None:
    # This doesn't ask `is_service`: with NotifyAccess=all, a script may start the program.
    if address := os.environ.get("NOTIFY_SOCKET"):
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.settimeout(_SEND_SECONDS)
            manager.sendto(message.encode(errors="replace"), f"\0{address[1:]}" if address[0] == "@" else address)
