"""Noticing that this server was suspended, so that old requests aren't taken for new ones.

A process can be stopped, its machine suspended, or a disk can block it. Meanwhile the kernel keeps accepting what
clients send. When the server continues, it finds these requests as if they had just arrived, although their clients
may have given up hours ago and written something newer. So it refuses changes for a moment, in which it reads
everything that had been waiting.

Pure: time is passed in. It has to include the time for which the machine's clock stood still, too.
"""

from __future__ import annotations

from typing import Final

import attrs

REFUSAL_US: Final = 1_000_000
"""How long changes are refused after a suspension."""


@attrs.define(slots=True, eq=False)
class Suspension:
    """See the module's docstring."""

    _longest_us: int
    """A server that runs looks at its clock more often than this."""
    _looked_us: int
    _missed_us: int = attrs.field(default=0, init=False)
    _refuses_until_us: int = attrs.field(default=0, init=False)

    def look(self, now_us: int, missed_us: int = 0) -> bool:
        """Return whether requests that arrive now may be old. ``missed_us`` is how long the clock has stood still."""
        if now_us > self._looked_us + self._longest_us or missed_us != self._missed_us:
            self._refuses_until_us = now_us + REFUSAL_US
        self._looked_us = now_us
        self._missed_us = missed_us
        return now_us < self._refuses_until_us
