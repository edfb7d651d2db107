"""The latest amendments, for watches. They aren't replicated state: no snapshot has them, and no command reads them."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Final

from fileserver.model.events import Amendment

AMENDMENTS_MAX: Final = 20_000


class Amendments:
    """Numbers the amendments of one store, so that a watch gets each once, or learns that it has missed some."""

    def __init__(self) -> None:
        self.count = 0
        self._latest: Final = deque[Amendment](maxlen=AMENDMENTS_MAX)

    def add(self, amendment: Amendment) -> None:
        """Record the next amendment."""
        self._latest.append(amendment)
        self.count += 1

    def forget(self, version: int) -> None:
        """Note that a snapshot has replaced the store, so that the amendments up to this version are unknown."""
        self._latest.clear()
        self.count += 1
        self.add(Amendment(version, 0, 0, b""))  # No watch gets this one, since the one before it is missing.

    def count_before(self, version: int) -> int:
        """Return where a watch begins that needs the amendments from a version on; 0 if some may be forgotten."""
        later = sum(each.after >= version for each in self._latest)
        return self.count - later if later < len(self._latest) else 0

    def since(self, count: int) -> list[Amendment] | None:
        """Return the amendments after the first ``count``; None if some are forgotten."""
        missing = self.count - count
        if missing > len(self._latest):
            return None
        newest_first = list(islice(reversed(self._latest), missing))
        return newest_first[::-1]
