"""The cores, the priority and the cluster version that the lab's processes get."""

from __future__ import annotations

import os
import sys

from fileserver.model.versions import UNRELEASED_VARIABLE


def usable_cores() -> int:
    """Return the number of cores on which this process may run."""
    if sys.platform == "linux":
        return len(os.sched_getaffinity(0))
    else:
        return os.cpu_count() or 1


def run_only_when_idle() -> None:
    """Let this process use only the CPU time that no other wants. Only Linux can do that."""
    if sys.platform == "linux" and hasattr(os, "SCHED_IDLE"):
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def opt_in_by_default() -> None:
    """Enable the open version for this process and its children, unless the environment already decides."""
    os.environ.setdefault(UNRELEASED_VARIABLE, "1")
