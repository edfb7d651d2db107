"""What a change of a retention rule would do: whether protection forbids it, and which versions it would remove."""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy
from typing import Final

from fileserver.model.commands import SAME_LIMIT, SetRule
from fileserver.model.errors import NOT_FOUND, Invalid, Reason
from fileserver.model.files import Name
from fileserver.model.keeping.kept import (
    AGE_US_MAX,
    NO_RULE_PROTECTION,
    SUSPENDED_WITH_NET,
    KeepRule,
    RuleState,
    abbreviated,
    requested_state,
)
from fileserver.model.names import path_ranges
from fileserver.model.versions import SUSPENSIONS_RECORDED_SINCE
from fileserver.store.queries.due import Due
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.kept.former_names import FormerNames
from fileserver.store.tables.kept.row import KEPT, Row
from fileserver.store.tables.kept.rule_table import RuleTable

_STATES: Final = frozenset(map(int, RuleState))


def quoted(prefix: Name) -> str:
    """Return a prefix for an error message, in which an empty one has to be visible too."""
    return f"'{abbreviated(prefix)}'"


def _has_white_space(prefix: Name) -> bool:
    """Return whether a prefix would break the lines in which rules are saved. No name has white space anyway."""
    return b"".join(prefix.split()) != prefix


def rule_after(command: SetRule, state: State) -> KeepRule:
    """Return the rule that a command asks for, without its knowledge of the past. Raises Refused."""
    prefix = command.name
    limits = (command.age_us, command.versions)
    has_net = command.state == SUSPENDED_WITH_NET and state.cluster_version >= SUSPENSIONS_RECORDED_SINCE
    is_in_range = (has_net or command.state in _STATES) and all(SAME_LIMIT <= limit <= AGE_US_MAX for limit in limits)
    if not is_in_range or _has_white_space(prefix):
        raise Refused(Invalid(Reason.BAD_RULE))
    old = state.kept.rules.by_prefix.get(prefix) or KeepRule(prefix, RuleState.ENDED)
    if old.state is RuleState.ENDED:
        if command.state == RuleState.ENDED:
            raise Refused(NOT_FOUND)
        old = KeepRule(prefix, old.state)  # Nobody expects the limits of an ended rule to come back.
    age_us = old.age_us if command.age_us == SAME_LIMIT else command.age_us
    versions = old.versions if command.versions == SAME_LIMIT else command.versions
    new = KeepRule(prefix, requested_state(command.state), age_us, versions, protection=old.protection)
    for protecting in state.kept.rules.protecting(prefix):
        _refuse_weakening(protecting, new, state)
    if new.state is RuleState.ENDED:
        return new._replace(ended=state.version, protection=NO_RULE_PROTECTION)
    return new._replace(ended=max(state.version, 1)) if has_net else new


def _refuse_weakening(protecting: KeepRule, new: KeepRule, state: State) -> None:
    prefix = protecting.prefix
    ends = new.state is RuleState.ENDED
    if ends and new.prefix != prefix:
        return  # This rule's files fall back to the protecting rule.
    is_shorter = 0 < new.age_us < (protecting.age_us or AGE_US_MAX)
    if protecting.protection.is_locked_for(new.prefix) and (is_shorter or not new.keeps_every_version):
        raise Refused(Invalid(Reason.RULE_LOCKED, (quoted(prefix),)))
    if new.keeps_every_version:
        return
    kept_versions, _ = state.kept.usage(prefix)
    is_bucket_deleted = ends and not kept_versions and not state.table.has_prefix(prefix)
    if not is_bucket_deleted:
        raise Refused(Invalid(Reason.LOCK_NEEDS_RULE, (quoted(new.prefix),)))


def removed_by(rule: KeepRule, state: State, clock_us: int) -> Iterator[Row | None]:
    """Yield the kept versions that only a new rule makes due, and None for other steps. The store may change."""
    trial = _with_rule(state, rule)
    date_us = state.dates.passed_us(clock_us)
    before = Due(state, clock_us, date_us)
    after = Due(trial, clock_us, date_us)
    for low, high in path_ranges(rule.prefix):
        for row in state.kept.index.scan(low, high, KEPT, ()):
            if row is None or not after.removes(row, is_first=False) or before.removes(row, is_first=False):
                yield None
                continue
            yield row
            if limiting := after.exceeded_limit(row):
                for rows in trial.kept.temporary_files(row, limiting, after.guarded_time()):
                    yield from (each for each in rows if not after.removes(each, is_first=False))


def _with_rule(state: State, rule: KeepRule) -> State:
    """Return a state for reading, which shares everything but the rules."""
    kept = state.kept
    rules = RuleTable()
    for each in (*kept.rules.covering(rule.prefix), *kept.rules.within(rule.prefix), rule):
        rules.put(each)
    trial = copy(state)
    trial.kept = copy(kept)
    trial.kept.rules = rules
    trial.kept.former_names = FormerNames(kept.index, rules, kept.former_names.renamed)
    return trial
