"""Counts the lines that an operation executes, which doesn't depend on the machine's load."""

from __future__ import annotations

import sys


def lines_of(action) -> int:
    lines, previous = 0, sys.gettrace()

    def trace(*_):
        nonlocal lines
        lines += 1
        return trace

    sys.settrace(trace)
    try:
        action()
    finally:
        sys.settrace(previous)
    return lines
