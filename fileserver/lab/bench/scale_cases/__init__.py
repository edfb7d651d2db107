"""What the measurements of the manual's figures share."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import attrs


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
