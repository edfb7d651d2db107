"""Replays the model's changes of some files, to compare them with what a watch or a mirror shows."""

from __future__ import annotations

from collections import deque
from typing import Final

from lab.simulation.checks.consistency import ConsistencyChecker
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.model_state import PastChange


class Timeline:
    """The files with one prefix at a version that only rises, from one cluster to the next if a majority is lost."""

    def __init__(self, consistency: ConsistencyChecker, prefix: bytes) -> None:
        """Begin before the first change."""
        self.files: Final[dict[bytes, bytes]] = {}
        """The content by name."""
        self.is_between_transactions = True
        self._models: Final = consistency.models
        self._prefix: Final = prefix
        self._cluster = self._transactions = 0
        self._pending: Final[deque[int]] = deque()
        """The versions that are left of a transaction."""

    @property
    def _model(self) -> FilesModel:
        return self._models[self._cluster]

    @property
    def is_current(self) -> bool:
        """Whether no change follows."""
        return self._model is self._models[-1] and self.next_version() is None

    def next_version(self) -> int | None:
        """Return the version of the next change in the same cluster; None if there is none yet."""
        model = self._model
        while not self._pending and self._transactions < len(model.transactions):
            versions = model.transactions[self._transactions]
            self._pending.extend(each for each in versions if model.changes[each].name.startswith(self._prefix))
            self._transactions += 1
        return self._pending[0] if self._pending else None

    def step(self) -> PastChange:
        """Make the change that `next_version` has found, and return it."""
        change = self._model.changes[self._pending.popleft()]
        self.is_between_transactions = not self._pending
        if change.left.version:
            self.files[change.name] = change.left.content
        else:
            self.files.pop(change.name, None)  # A marker deletes a file that doesn't exist.
        return change

    def advance(self, version: int) -> None:
        """Make all changes up to a version."""
        while any(model.first_version - 1 <= version for model in self._models[self._cluster + 1 :]):
            self._enter_next_cluster()
        while (next_version := self.next_version()) is not None and next_version <= version:
            self.step()

    def find(self, files: dict[bytes, bytes]) -> bool:
        """Advance until there are exactly these files between two transactions. Return False if that never happens."""
        while not (self.is_between_transactions and self.files == files):
            if self.next_version() is not None:
                self.step()
            elif self.is_current:
                return False
            else:
                self.advance(self._models[self._cluster + 1].first_version - 1)
        return True

    def _enter_next_cluster(self) -> None:
        self._cluster = self._cluster + 1
        self._transactions = 0
        self.is_between_transactions = True
        self.files.clear()
        self._pending.clear()
