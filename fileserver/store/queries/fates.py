"""Computes the `Fate` of versions, with the functions that enforce protection and run lifecycle rules."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from os.path import commonprefix
from typing import Final

from fileserver.model.files import DATE_US_MAX, File, Name, date_of
from fileserver.model.keeping.kept import NO_FATE, UNPROTECTED, Fate, KeepRule, Protection, Version, VersionKind
from fileserver.model.s3.buckets import bucket_of
from fileserver.store.queries.due import lifecycle_expiry_us
from fileserver.store.state import State
from fileserver.store.tables.kept.locks import is_unkept_lock
from fileserver.store.tables.kept.protection import NO_END, ProtectionEnd, protection_end
from fileserver.store.tables.kept.row import CURRENT, Row
from fileserver.store.tables.kept.rule_table import RuleTable


def has_fates(state: State) -> bool:
    """Return whether any rule can give a version a fate."""
    rules = state.kept.rules
    return bool(rules.protected or rules.lifecycles)


class Fates:
    """The fates of some files and their versions, for as long as the store doesn't change.

    What these files have in common is looked up once, so pass all names of a page.
    """

    def __init__(self, state: State, clock_us: int, date_us: int, names: Sequence[Name]) -> None:
        self._state: Final = state
        self._rules: Final = state.kept.rules
        self._now: Final = state.guarded_time_at(clock_us)
        self._date_us: Final = date_us
        prefix = commonprefix(names) or b""  # noqa: RUF071 - a prefix needn't end with a slash
        self._shared_rules: Final = (
            self._rules.protecting(prefix) if len(names) == 1 else _protecting_all(self._rules, prefix)
        )
        bucket = bucket_of(prefix)
        self._may_expire: Final = bucket in self._rules.lifecycles if bucket else bool(self._rules.lifecycles)
        self._shared_end: ProtectionEnd | None = None
        """The end for the current files without a retention or a hold, if there are `_shared_rules`."""

    def of_current_files(self, files: Sequence[tuple[Name, File]]) -> dict[Name, Fate]:
        """Return the fates of the files in a listing, without those that have none."""
        if self._shared_rules == [] and not self._may_expire:
            return {}
        fates = {name: self._of_current(name, file) for name, file in files if file.version}
        return {name: fate for name, fate in fates.items() if fate is not NO_FATE}

    def of(self, name: Name, version: int) -> Fate:
        """Return the fate of a version, which may be current, kept, or neither."""
        current = self._state.table.get(name)
        if current is not None and current.version == version:
            return self._of_current(name, current)
        return self._of_kept(name, version)

    def of_listed(self, version: Version) -> Fate:
        """Return the fate of an entry in a list of versions."""
        if version.kind is VersionKind.CURRENT:
            return self._of_current(version.name, version.file, version.protection)
        return self._of_kept(version.name, version.id) if version.kind is VersionKind.KEPT else NO_FATE

    def _protecting(self, name: Name) -> list[KeepRule]:
        return self._rules.protecting(name) if self._shared_rules is None else self._shared_rules

    def _of_kept(self, name: Name, version: int) -> Fate:
        rules = self._protecting(name)
        row = self._state.kept.find(name, version) if rules else None
        return NO_FATE if row is None else _fate(protection_end(rules, row, self._now, self._date_us), 0)

    def _of_current(self, name: Name, file: File, protection: Protection | None = None) -> Fate:
        end = NO_END if self._shared_rules == [] else self._end_of_current(name, file, protection)
        return _fate(end, lifecycle_expiry_us(self._state, name, file) if self._may_expire else 0)

    def _end_of_current(self, name: Name, file: File, protection: Protection | None) -> ProtectionEnd:
        index = self._state.kept.index
        rules = self._protecting(name)
        if not rules or ((file.origin or file.deadline_us) and is_unkept_lock(index, name, file)):
            return NO_END
        if protection is None:
            protection = index.protection_of(name, file.version)
        is_shared = protection == UNPROTECTED and rules is self._shared_rules
        if is_shared and self._shared_end is not None:
            return self._shared_end
        row = Row(name, CURRENT, 0, 0, 0, 0, protection=protection)
        end = protection_end(rules, row, self._now, self._date_us)
        if is_shared:
            self._shared_end = end
        return end


def _protecting_all(rules: RuleTable, prefix: Name) -> list[KeepRule] | None:
    """Return the rules that protect each name with a prefix; None if those may differ between the names."""
    if not rules.protected:
        return []
    protecting = rules.protecting(prefix)
    has_exemptions = any(rule.protection.unlocked for rule in protecting)
    return (
        None if has_exemptions or any(rule.prefix in rules.protected for rule in rules.within(prefix)) else protecting
    )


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
