"""What the commands for locked retention do to the model, and which other commands they make it refuse."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

import attrs

from fileserver.model import commands as c
from fileserver.model.errors import DENIED, NOT_FOUND, Denied, Error, Invalid, Reason
from fileserver.model.keeping.kept import (
    NO_RULE_PROTECTION,
    UNPROTECTED,
    Protection,
    RetentionMode,
    RuleState,
    VersionKind,
    abbreviated,
)
from lab.simulation.checks.file_state import FileState
from lab.simulation.checks.kept import Entry, KeptModel
from lab.simulation.checks.requests import ProtectingCommand


def _about_rule(reason: Reason, prefix: bytes) -> Invalid:
    return Invalid(reason, (f"'{abbreviated(prefix)}'",))


@attrs.frozen
class Protecting:
    """Executes one command. Simulated clients send only valid modes and periods."""

    _kept: KeptModel
    _files: Callable[[], dict[bytes, FileState]]
    _version: int
    _is_admin: bool
    _is_operator: bool

    def run(self, command: ProtectingCommand) -> Error | None:
        """Change the protection of a rule or a version."""
        match command:
            case c.LockRule():
                return self._lock_rule(command)
            case c.SetObjectLock():
                return self._set_object_lock(command)
            case c.Unlock():
                return self._unlock(command.name)
        if self._kept.protections.bucket(command.name) is None:
            return Invalid(Reason.NO_OBJECT_LOCK)
        return None if isinstance(command, c.ProtectNew) else self._protect_version(command)

    def protect_new(self, command: c.ProtectNew) -> None:
        """Protect the version that a transaction has written."""
        entry = self._kept.of(command.name)[-1]
        retention = Protection(RetentionMode(command.mode), command.until_us) if command.mode else entry.protection
        self._put(command.name, entry, retention._replace(is_held=command.is_held))

    def set_rule(self, command: c.SetRule) -> Error | None:
        """Change a rule unless its protection forbids that."""
        kept = self._kept
        name = command.name
        old = kept.rules.get(name)
        age_us = command.age_us
        versions = command.versions
        if age_us == c.SAME_LIMIT:
            age_us = old.age_us if old and old.state else 0
        if versions == c.SAME_LIMIT:
            versions = old.versions if old and old.state else 0
        ends = command.state == RuleState.ENDED
        drops_versions = command.state != RuleState.KEEPING or versions
        for prefix in kept.protections.applying_to(name):
            if ends and prefix != name:
                continue
            is_shorter = (age_us or math.inf) < (kept.rules[prefix].age_us or math.inf)
            if prefix in kept.protections.locked_rules(name) and (drops_versions or is_shorter):
                return _about_rule(Reason.RULE_LOCKED, prefix)
            has_content = kept.usage(prefix)[1] or any(each.startswith(prefix) for each in self._files())
            if drops_versions and (has_content or not ends):
                return _about_rule(Reason.LOCK_NEEDS_RULE, name)
        if ends:
            kept.protections = kept.protections.replaced(name, NO_RULE_PROTECTION)
        return None if kept.set_rule(command, self._version) else NOT_FOUND

    def clear_for_deletion(self, command: c.DeleteVersion) -> Error | None:
        """Return why a version can't be deleted, or else lift the retention that the command bypasses."""
        kept = self._kept
        name = command.name
        entry = self.entry_of(name, command.id)
        if entry is None or not kept.is_protected(name, entry):
            return None
        if isinstance(command, c.DeleteGovernedVersion) and entry.protection.mode is RetentionMode.GOVERNANCE:
            entry = entry._replace(protection=UNPROTECTED._replace(is_held=entry.protection.is_held))
        if error := self.refusal([(name, entry)]):
            return error
        self._put(name, entry, entry.protection)
        return None

    def refusal(self, doomed: Iterable[tuple[bytes, Entry]]) -> Error | None:
        """Return the error for the first protected version, if any."""
        for name, entry in doomed:
            if self._kept.is_protected(name, entry):
                return Invalid(Reason.PROTECTED, (entry.version, abbreviated(name)))
        return None

    def entry_of(self, name: bytes, number: int) -> Entry | None:
        """Return the entry with an id or a version, also for a file that is older than its rule."""
        file = self._files().get(name)
        if file and file.version == number and not self._kept.is_unkept_lock(name, file):
            return self._kept.entry_for(name, file)
        return self._kept.find(name, number)

    def _lock_rule(self, command: c.LockRule) -> Error | None:
        kept = self._kept
        name = command.name
        if error := self._weak_rule_within(name) or self.set_rule(
            c.SetRule(name, RuleState.KEEPING, command.age_us, 0)
        ):
            return error
        kept.protections = kept.protections.replaced(
            name, kept.protections.of(name)._replace(is_locked=True, unlocked=())
        )
        return None

    def _set_object_lock(self, command: c.SetObjectLock) -> Error | None:
        kept = self._kept
        name = command.name
        rule = kept.rules.get(name)
        if rule is None or rule.state is not RuleState.KEEPING or rule.versions:
            return _about_rule(Reason.LOCK_NEEDS_RULE, name)
        if error := self._weak_rule_within(name):
            return error
        protection = kept.protections.of(name)._replace(
            default_mode=RetentionMode(command.mode), default_days=command.days
        )
        kept.protections = kept.protections.replaced(name, protection._replace(has_object_lock=True))
        return None

    def _weak_rule_within(self, outer: bytes) -> Error | None:
        for prefix, rule in sorted(self._kept.rules.items()):
            is_weak = rule.state is RuleState.SUSPENDED or (rule.state is RuleState.KEEPING and rule.versions)
            if is_weak and prefix.startswith(outer) and prefix != outer:
                return _about_rule(Reason.LOCK_NEEDS_RULE, prefix)
        return None

    def _unlock(self, name: bytes) -> Error | None:
        kept = self._kept
        if not self._is_operator:
            return Denied(Reason.OPERATOR_ONLY)
        within = [prefix for prefix in kept.protections.by_prefix if prefix.startswith(name)]
        if not within and not kept.protections.applying_to(name):
            return NOT_FOUND
        for prefix in within:
            kept.protections = kept.protections.replaced(prefix, NO_RULE_PROTECTION)
        for prefix in kept.protections.locked_rules(name):
            protection = kept.protections.of(prefix)
            kept.protections = kept.protections.replaced(
                prefix, protection._replace(unlocked=(*protection.unlocked, name))
            )
        for owner, entry in kept.under(name):
            if entry.protection != UNPROTECTED:
                self._put(owner, entry, UNPROTECTED)
        return None

    def _protect_version(self, command: c.SetRetention | c.SetLegalHold) -> Error | None:
        entry = self.entry_of(command.name, command.id)
        if entry is None or entry.kind is VersionKind.TOMBSTONE:
            return NOT_FOUND
        old = entry.protection
        if isinstance(command, c.SetLegalHold):
            new = old._replace(is_held=command.is_held)
            weakens = old.is_held and not new.is_held
        else:
            times = self._kept.times
            new = Protection(RetentionMode(command.mode), command.until_us, old.is_held)
            may_bypass = old.mode is RetentionMode.GOVERNANCE and command.bypasses
            is_running = times.is_retained(old)
            weakens = is_running and (new.mode != old.mode or times.shortens(old, new.until_us))
            weakens |= may_bypass and times.is_in_default(old)
            if weakens and not may_bypass:
                return Invalid(Reason.RETENTION_LOCKED)
            if is_running and not weakens:
                new = new._replace(until_clock_us=old.until_clock_us)
        if weakens and not self._is_admin:
            return DENIED
        self._put(command.name, entry, new)
        return None

    def _put(self, name: bytes, entry: Entry, protection: Protection) -> None:
        by_id = {it.id: it for it in self._kept.of(name)}
        by_id[entry.id] = entry._replace(protection=protection)
        self._kept.entries[name] = tuple(by_id.values())
