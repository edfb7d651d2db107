"""How a run fails, and how long it waits before it does."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

PATIENCE_SECONDS: Final = 90
"""Far more than any step needs, even on a busy machine."""
_POLL_SECONDS: Final = 0.02


class Violation(Exception):
    """Quintet has broken a promise."""


def wait_until(what: str, is_true: Callable[[], bool], error: type[Exception] = Violation) -> None:
    """Wait for a condition, which ``what`` describes. Raises ``error`` when the time is up."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_true():
        if time.monotonic() > deadline:
            raise error(f"not within {PATIENCE_SECONDS} s: {what}")
        time.sleep(_POLL_SECONDS)
