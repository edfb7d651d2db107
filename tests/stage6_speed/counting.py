"""Count work in ways that don't depend on the machine or its load."""

from __future__ import annotations

import sys
import tracemalloc
from collections.abc import Callable
from types import FrameType
from typing import Any


def lines_run(function: Callable[[], object]) -> int:
    """Count the lines that a function runs, in everything that it calls."""
    count = 0

    def trace(_frame: FrameType, event: str, _argument: Any) -> Any:
        nonlocal count
        count += event == "line"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        function()
    finally:
        sys.settrace(before)
    return count


def peak_bytes(function: Callable[[], object]) -> int:
    """Return the most memory that a function has allocated at a time. This shows a copy that takes only one line."""
    before = sys.gettrace()
    sys.settrace(None)  # Measuring coverage fills sets, which take 32 KiB or more at once when they grow.
    tracemalloc.start()
    try:
        function()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
        sys.settrace(before)
