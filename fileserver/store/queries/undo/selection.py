"""What an undo and a list of changes share: their period, their files, and the gaps in what the rows know of them."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Final

from fileserver.model.files import Name
from fileserver.model.keeping.kept import Gap
from fileserver.model.queries import PreviewUndo
from fileserver.store.queries.past import Past
from fileserver.store.queries.undo import from_rows
from fileserver.store.queries.undo.period import Period
from fileserver.store.state import State
from fileserver.store.tables.kept.leaf import Leaf

_LEAVES_AT_ONCE: Final = 50


class Selection:
    """The changes that one query is about. Its generators yield None to let the caller pause."""

    def __init__(self, state: State, query: PreviewUndo, prefixes: tuple[Name, ...], *, is_prefix: bool) -> None:
        """``prefixes`` are the part of the query's files that the client may read."""
        self._state: Final = state
        self._query: Final = query
        self._prefixes: Final = prefixes
        self._is_prefix: Final = is_prefix
        self.index: Final = state.kept.index.copy()
        self.period = Period(query, 0, state.version)
        """Valid once `find_beginning` has finished."""

    def find_beginning(self) -> Iterator[None]:
        """Move the beginning of the period to that of its first transaction."""
        if not self._query.since_is_date:
            self.period = Period(self._query, (yield from self._first_version()), self.period.now)

    def _first_version(self) -> Generator[None, None, int]:
        history = self._state.history
        version = self._query.since
        if version <= 1:  # The default for a list, which pollers ask for often. Don't search all rows for it.
            return version
        if history.limit_bytes and history.transactions.end_of(version) >= history.first_version:
            return history.transactions.start_of(version)
        first = version
        for leaf in self.leaves():
            if leaf is None:
                yield None
            else:
                first = min(first, from_rows.start_of_transaction(leaf, version))
        return first

    def leaves(self) -> Iterator[Leaf | None]:
        """Yield the rows of the files, as they were when the query arrived."""
        find = self.index.leaves_with if self._is_prefix else self.index.leaves_of
        leaves = (leaf for prefix in self._prefixes for leaf in find(prefix))
        for count, leaf in enumerate(leaves, 1):
            yield leaf
            if not count % _LEAVES_AT_ONCE:
                yield None

    def gaps(self) -> tuple[list[tuple[Name, Gap]], list[tuple[Name, Gap]]]:
        """Return what the rows lack for the period: the gaps of single files, and those of whole prefixes."""
        named, nameless = Past(self._state).all_gaps(self._prefixes)
        if not self._is_prefix:
            name = self._query.name
            named = [(each, gap) for each, gap in (*named, *nameless) if each == name]
            nameless = []
        is_relevant = self.period.is_obscured_by
        return [each for each in named if is_relevant(each[1])], [each for each in nameless if is_relevant(each[1])]
