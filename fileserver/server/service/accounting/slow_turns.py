"""Logs and counts the turns of the event loop that take too long, with the request that took the largest share.

Only processor time counts, so a slow disk or a busy machine doesn't put the blame on a request.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import Final

from fileserver.model.access.users import Author
from fileserver.model.commands import Proposal, Write
from fileserver.model.names import text_of

SLOW_TURN_US: Final = 100_000
SUSPECT_US: Final = 20_000
"""A request that took less doesn't explain a slow turn."""

_log: Final = logging.getLogger(__name__)


class SlowTurns:
    """The owner of the event loop calls `check` between turns."""

    def __init__(self, work_us: Callable[[], int]) -> None:
        self.count = 0
        self._work_us: Final = work_us
        self._began_us = self._applied_us = work_us()
        self._suspect: dict[str, str] = {}
        self._suspect_us = SUSPECT_US

    def note(self, request: object, author: Author | None, spent_us: int) -> None:
        """Note that a request has taken some of this turn. Its content and its secrets stay out of the log."""
        self._applied_us += spent_us  # The next batch isn't to blame for this time.
        if spent_us >= self._suspect_us:
            self._suspect_us = spent_us
            self._suspect = {
                "request": type(request).__name__,
                "path": getattr(request, "name", getattr(request, "prefix", b"")).decode(errors="replace"),
                "user": "" if author is None else text_of(author.name),
            }

    def note_applied(self, proposals: Sequence[Proposal]) -> None:
        """Blame a batch for the time since the previous one, and name the proposal that looks most expensive."""
        now_us = self._work_us()
        spent_us = now_us - self._applied_us
        if spent_us >= self._suspect_us:
            candidates = [proposal for proposal in proposals if proposal.commands]
            if candidates:
                worst = max(candidates, key=lambda each: (len(each.commands), type(each.commands[-1]) is not Write))
                self.note(worst.commands[-1], worst.author, spent_us)
        self._applied_us = now_us

    def check(self) -> None:
        """Report the time since the last call if it is too long."""
        now_us = self._work_us()
        if (spent_us := now_us - self._began_us) > SLOW_TURN_US:
            self.count += 1
            _log.warning("slow turn", extra={"seconds": round(spent_us / 1e6, 3), **self._suspect})
        self._began_us = self._applied_us = now_us
        self._suspect = {}
        self._suspect_us = SUSPECT_US
