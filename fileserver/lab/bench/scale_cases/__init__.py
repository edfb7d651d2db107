"""The cases of ``bin/bench scale --case``, each of which compares a cost at a large size with its target.

Every module in this folder is a case, and is named like it. It has a function ``measure(run: Run) -> Iterable[Row]``.
"""

from __future__ import annotations

import pkgutil
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import NamedTuple

import attrs

from fileserver.lab.bench.results import TextTable


@attrs.frozen
class Run:
    """What the command line asks of a case."""

    directory: Path
    """An empty directory, which is removed afterwards."""
    servers: int
    fraction: float
    """The part of its full size at which the case runs."""
    tell: Callable[[str], None]
    """Shows progress."""

    def scaled(self, full_size: int) -> int:
        """Return the size to use in place of the full one."""
        return max(1, round(full_size * self.fraction))


class Row(NamedTuple):
    """One figure. `what` includes the size at which it was measured."""

    what: str
    value: str
    target: str
    is_met: bool


def case_names() -> list[str]:
    """Return the names of all cases."""
    return sorted(module.name.replace("_", "-") for module in pkgutil.iter_modules(__path__))


def measure_case(name: str, run: Run) -> TextTable:
    """Run a case. Raises NotReady, OSError."""
    case = import_module(f"{__name__}.{name.replace('-', '_')}")
    rows = tuple((row.what, row.value, row.target, "ok" if row.is_met else "NOT") for row in case.measure(run))
    return TextTable(name, ("what", "value", "target", "met"), rows, left=4)
