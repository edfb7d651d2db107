"""Finds the fullest quotas and the busiest users in bounded steps, since a server answers nobody meanwhile."""

from __future__ import annotations

from collections.abc import Callable
from heapq import nlargest
from typing import Final

import attrs
from sortedcontainers import SortedList

from fileserver.model.files import Name
from fileserver.store.store import Store

FOUND_MAX: Final = 100
"""Of each kind. This also bounds the time series of a metric."""
RANKED_MAX: Final = 10_000
"""Quotas or users, for one scrape. Ranking this many takes about 15 ms."""
QUOTAS_PER_STEP: Final = 500


@attrs.define
class Rankings:
    """Finds the largest of each kind. Among very many, each search compares the last result with the next of them."""

    _ranked_max: int = RANKED_MAX
    _searches: dict[str, tuple[int, list[Name]]] = attrs.field(factory=dict, init=False)

    def search(self, kind: str, names: SortedList, size: Callable[[Name], float]) -> list[Name]:
        """Continue the search, and return the names of the largest so far."""
        start, found = self._searches.get(kind, (0, []))
        if start >= len(names):
            start = 0
        candidates = dict.fromkeys((*names[start : start + self._ranked_max], *filter(names.__contains__, found)))
        found = nlargest(FOUND_MAX, sorted(candidates), key=size)
        self._searches[kind] = start + self._ranked_max, found
        return found


@attrs.define
class FullestQuotas:
    """Knows how full the fullest quota is. Writes pay nothing for that, and a status looks at `FOUND_MAX` quotas."""

    _store: Store
    _rankings: Rankings = attrs.field(factory=lambda: Rankings(QUOTAS_PER_STEP), init=False)
    _found: list[Name] = attrs.field(factory=list, init=False)

    def search(self) -> None:
        """Examine the next quotas, if there are too many for `ratio` to look at all of them."""
        quotas = self._store.table.quotas
        if len(quotas.by_prefix) > FOUND_MAX:
            self._found = self._rankings.search("quotas", quotas.prefixes, lambda it: quotas.by_prefix[it].fullness)

    def ratio(self) -> float:
        """Return the used share of the fullest known quota; 0 without quotas."""
        quotas = self._store.table.quotas.by_prefix
        prefixes = self._found if len(quotas) > FOUND_MAX else quotas
        return max((quotas[prefix].fullness for prefix in prefixes if prefix in quotas), default=0)
