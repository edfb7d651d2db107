"""What the commands for locked rules and Object Lock do."""

from __future__ import annotations

from typing import Final

from fileserver.model import commands
from fileserver.model.access.users import BY_SERVER
from fileserver.model.errors import NOT_FOUND, Denied, Invalid, Reason
from fileserver.model.files import DATE_US_MAX, Name
from fileserver.model.health.skew import TOLERANCE_US
from fileserver.model.keeping.kept import (
    NO_RULE_PROTECTION,
    RETENTION_DAYS_MAX,
    Protection,
    RetentionMode,
    RuleProtection,
    RuleState,
)
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.s3.buckets import bucket_of, is_bucket
from fileserver.store.commands.changes import Changes, Role
from fileserver.store.commands.kept_handlers import set_rule
from fileserver.store.meter import Work
from fileserver.store.queries.rule_changes import quoted
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.kept.protection import GuardedTime, default_left_us, retained_until_us, retention_left_us
from fileserver.store.tables.kept.row import TOMBSTONE, Row

_MODES: Final = frozenset(map(int, RetentionMode))
_STEPS_PER_VERSION: Final = 250

# Rules


def lock_rule(command: commands.LockRule, changes: Changes) -> None:
    """Add or replace a rule, and lock it."""
    prefix = command.name
    state = changes.state_as(Role.ADMIN, prefix)
    if command.age_us <= 0:
        raise Refused(Invalid(Reason.LOCK_NEEDS_DAYS))
    _require_narrower_rules_to_keep(prefix, state)
    set_rule(commands.SetRule(prefix, int(RuleState.KEEPING), command.age_us, 0), changes)
    protection = state.kept.rules.by_prefix[prefix].protection
    _set_protection(prefix, protection._replace(is_locked=True, unlocked=()), state)


def set_object_lock(command: commands.SetObjectLock, changes: Changes) -> None:
    """Enable Object Lock for a bucket, and replace its default retention."""
    bucket = command.name
    state = changes.state_as(Role.ADMIN, bucket)
    mode = _mode_of(command.mode, command.days, RETENTION_DAYS_MAX)
    if not is_bucket(bucket):
        raise Refused(Invalid(Reason.BAD_BUCKET_SETTINGS))
    rule = state.kept.rules.by_prefix.get(bucket)
    if rule is None or not rule.keeps_every_version:
        raise Refused(Invalid(Reason.LOCK_NEEDS_RULE, (quoted(bucket),)))
    _require_narrower_rules_to_keep(bucket, state)
    protection = rule.protection._replace(
        has_object_lock=True, default_mode=mode, default_days=command.days, is_in_years=command.is_in_years
    )
    _set_protection(bucket, protection, state)


def unlock(command: commands.Unlock, changes: Changes) -> Work[int]:
    """Lift all protection under a prefix."""
    prefix = command.name
    if changes.credential != BY_SERVER:
        raise Refused(Denied(Reason.OPERATOR_ONLY))
    state = changes.state_as(Role.ADMIN, prefix)
    rules = state.kept.rules
    protecting = rules.protecting(prefix) + rules.protecting_within(prefix)
    if not protecting:
        raise Refused(NOT_FOUND)
    for rule in protecting:
        protection = rule.protection
        if rule.prefix.startswith(prefix):
            protection = NO_RULE_PROTECTION
        elif protection.is_locked_for(prefix):
            protection = protection._replace(unlocked=(*protection.unlocked, prefix))
        _set_protection(rule.prefix, protection, state)
    if any(rule.protection.has_object_lock for rule in protecting):
        yield from state.kept.index.clear_protections(prefix)
    return 0


def _require_narrower_rules_to_keep(prefix: Name, state: State) -> None:
    for rule in state.kept.rules.within(prefix):
        if rule.state is not RuleState.ENDED and not rule.keeps_every_version:
            raise Refused(Invalid(Reason.LOCK_NEEDS_RULE, (quoted(rule.prefix),)))


def _set_protection(prefix: Name, protection: RuleProtection, state: State) -> None:
    state.kept.rules.set_protection(prefix, protection)
    state.on_rules_changed()


# Versions


def protect_new(command: commands.ProtectNew, changes: Changes) -> None:
    """Note the protection for the version that the transaction writes."""
    _state_with_object_lock(command.name, changes)
    mode = _mode_of(command.mode, command.until_us, DATE_US_MAX)
    changes.new_protections[command.name] = Protection(mode, command.until_us, command.is_held)


def check_new_protections(changes: Changes) -> None:
    """Refuse a proposal unless it writes each file that it protects."""
    written = {effect.name: effect.new for effect in changes.effects if effect.kind is not None}
    for name in changes.new_protections:
        file = written.get(name)
        if file is None or is_lock(file):
            raise Refused(Invalid(Reason.NOTHING_TO_PROTECT))


def set_new_protections(state: State, changes: Changes) -> Work[None]:
    """Protect the versions that a transaction has just committed."""

    def protect(name: Name) -> None:
        protection = changes.new_protections[name]
        row = state.kept.index.last_of(name)
        assert row is not None, "Object Lock gives each new version a row"
        if protection.mode is RetentionMode.NONE:
            protection = row.protection._replace(is_held=protection.is_held)
        state.kept.put(row._replace(protection=protection))

    return state.meter.for_each(changes.new_protections, protect)


def set_retention(command: commands.SetRetention, changes: Changes) -> None:
    """Replace or remove the retention of a version."""
    state = _state_with_object_lock(command.name, changes)
    mode = _mode_of(command.mode, command.until_us, DATE_US_MAX)
    row = _version_named(command, state)
    old = row.protection
    new = Protection(mode, command.until_us, old.is_held)
    now = state.guarded_time()
    may_bypass = old.mode is RetentionMode.GOVERNANCE and command.bypasses
    # While the date is wrong, a shorter retention can look like an extension. So only a bypass ends a default early.
    lifts_default = may_bypass and default_left_us(old, now) > 0
    if not retention_left_us(old, now):
        changes.is_routine = True
    elif _is_extension(old, new, now) and not lifts_default:
        changes.is_routine = True
        new = new._replace(until_clock_us=old.until_clock_us)
    elif may_bypass:
        changes.state_as(Role.ADMIN, command.name)
        state.kept.rules.revision += 1
    else:
        raise Refused(Invalid(Reason.RETENTION_LOCKED))
    state.kept.put(row._replace(protection=new))


def _is_extension(old: Protection, new: Protection, now: GuardedTime) -> bool:
    until_us = retained_until_us(old, now.clock_us, now.date_us)
    if until_us != old.until_us:
        until_us -= TOLERANCE_US  # The client may have got this date from a server with a slightly different clock.
    return new.mode is old.mode and new.until_us >= until_us


def set_legal_hold(command: commands.SetLegalHold, changes: Changes) -> None:
    """Place or release the legal hold of a version."""
    state = _state_with_object_lock(command.name, changes)
    row = _version_named(command, state)
    if row.protection.is_held and not command.is_held:
        changes.state_as(Role.ADMIN, command.name)
        state.kept.rules.revision += 1
    else:
        changes.is_routine = True
    state.kept.put(row._replace(protection=row.protection._replace(is_held=command.is_held)))


def _state_with_object_lock(name: Name, changes: Changes) -> State:
    """Return the state if the author may change a file, and its bucket has Object Lock."""
    changes.open(name)
    changes.meter.charge(_STEPS_PER_VERSION)
    state = changes.state_as(Role.USER)
    rule = state.kept.rules.by_prefix.get(bucket_of(name))
    if rule is None or not rule.protection.has_object_lock:
        raise Refused(Invalid(Reason.NO_OBJECT_LOCK))
    return state


def _mode_of(number: int, period: int, period_max: int) -> RetentionMode:
    """Return a mode if it comes with its days or its date. `RetentionMode.NONE` has neither."""
    if number not in _MODES or bool(number) != bool(period) or not 0 <= period <= period_max:
        raise Refused(Invalid(Reason.BAD_RETENTION))
    return RetentionMode(number)


def _version_named(command: commands.SetRetention | commands.SetLegalHold, state: State) -> Row:
    row = state.row_with_id(command.name, command.id)
    if row is None or row.flags & TOMBSTONE:
        raise Refused(NOT_FOUND)
    return row
