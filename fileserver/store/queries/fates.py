"""Computes the `Fate` of versions, with the functions that enforce protection and run lifecycle rules."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache

import attrs

from fileserver.model.dates import date_of
from fileserver.model.files import DATE_US_MAX, File, Name
from fileserver.model.keeping.fate import NO_FATE, Fate
from fileserver.model.keeping.kept import Version
from fileserver.store.queries.due import lifecycle_expiry_us
from fileserver.store.state import State
from fileserver.store.tables.kept.protection import NO_END, ProtectionEnd, protection_end
from fileserver.store.tables.kept.row import Row


@attrs.frozen
class Fates:
    """The fates of a store's versions at one moment."""

    _state: State
    _clock_us: int
    _date_us: int

    def of_current_files(self, files: Iterable[tuple[Name, File]]) -> dict[Name, Fate]:
        """Return the fates of those files in a listing that have any."""
        fates = {}
        for name, file in files:
            if file.version and (fate := self._of_current(name, file)) is not NO_FATE:
                fates[name] = fate
        return fates

    def of(self, name: Name, version: int) -> Fate:
        """Return the fate of a version, which may be current, kept, or neither."""
        current = self._state.table.get(name)
        if current is not None and current.version == version:
            return self._of_current(name, current)
        return _fate(self._protection_end(self._state.kept.find(name, version)), 0)

    def add_to(self, version: Version) -> Version:
        """Return a version with its fate."""
        fate = self.of(version.name, version.file.version)
        return version if fate is NO_FATE else version._replace(fate=fate)

    def _of_current(self, name: Name, file: File) -> Fate:
        state = self._state
        rules = state.kept.rules
        end = NO_END
        if rules.protected:
            end = self._protection_end(state.row_with_id(name, file.version))
        expiry_us = lifecycle_expiry_us(state, name, file) if rules.lifecycles else 0
        return _fate(end, expiry_us)

    def _protection_end(self, row: Row | None) -> ProtectionEnd:
        if row is None:
            return NO_END
        now = self._state.guarded_time_at(self._clock_us)
        return protection_end(self._state.kept.rules.protecting(row.name), row, now, self._date_us)


def has_fates(state: State) -> bool:
    """Return whether any rule can give a version a fate."""
    rules = state.kept.rules
    return bool(rules.protected or rules.lifecycles)


@lru_cache(maxsize=64)
def _fate(end: ProtectionEnd, expiry_us: int) -> Fate:
    """Return the same object for the same values, so that a listing encodes it once."""
    if end == NO_END and not expiry_us:
        return NO_FATE
    return Fate(
        protected_until=date_of(end.date_us),
        protected_while_current=end.awaits_replacement,
        legal_hold=end.is_held,
        lifecycle_deletes_at=date_of(expiry_us) if expiry_us <= DATE_US_MAX else None,
    )
