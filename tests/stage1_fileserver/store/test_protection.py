"""Locked rules and Object Lock: no command destroys a protected version."""

from __future__ import annotations

import pytest

from fileserver.model import commands as c
from fileserver.model.errors import NOT_FOUND, Reason, WrongVersion
from fileserver.model.keeping.kept import (
    DAY_US,
    PURGED_AT_ONCE,
    UNPROTECTED,
    KeepRule,
    Protection,
    RetentionMode,
    RuleProtection,
    RuleState,
)
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.versions import PROTECTION_SINCE, SUPPORTED_VERSION
from fileserver.store.queries.past import Past
from fileserver.store.queries.rule_changes import removed_by, rule_after
from fileserver.store.tables.date_table import PROBATION_US
from fileserver.store.tables.kept import row_index
from tests.stage6_speed.counting import lines_run
from tests.support.store.commands import restored
from tests.support.store.protection import (
    COMPLIANCE,
    ENDED,
    GOVERNANCE,
    KEEP,
    KEEPING,
    LOCK_FILE,
    LOCK_RULE,
    NAME,
    OBJECT_LOCK,
    START_US,
    SUSPENDED,
    TOMORROW_US,
    WITH_DEFAULT,
    WRITE,
    Vault,
    many_writes,
)

pytestmark = pytest.mark.covered

LIFECYCLE = c.SetLifecycle(b"b/", encode_lifecycle([LifecycleRule("old", noncurrent_days=1, expires_markers=True)]))


@pytest.fixture(params=[(LOCK_RULE,), WITH_DEFAULT], ids=["locked rule", "object lock"])
def vault(request: pytest.FixtureRequest) -> Vault:
    """A file with the kept version 1 and the current version 2, both protected for a day."""
    return Vault(*request.param, WRITE, WRITE)


@pytest.mark.parametrize(
    "command",
    [
        c.Purge(NAME),
        c.Purge(NAME, 1),
        c.Purge(b"", is_prefix=True),
        c.DeleteVersion(NAME, 1),
        c.DeleteGovernedVersion(NAME, 1),
    ],
)
def test_a_version_is_protected_until_its_time_is_over(vault: Vault, command) -> None:
    vault.store = restored(vault.store.snapshot())
    vault.clock_us += DAY_US - 1
    assert vault.refusal(command) is Reason.PROTECTED
    vault.clock_us += 1
    vault.do(command)


@pytest.mark.parametrize(
    "command",
    [
        WRITE,
        LOCK_FILE,
        c.Delete(NAME),
        c.Rename(NAME, b"out"),
        c.Touch(NAME, 1),
        c.Flush(),
        c.Append(NAME, b"x", 99),
        c.Patch(NAME, 1, b"x", 99),
        c.SetAttributes(NAME, (("mtime", "5"),)),
    ],
)
def test_changes_keep_the_current_version(vault: Vault, command) -> None:
    assert vault.refusal(c.DeleteVersion(NAME, 2)) is Reason.PROTECTED
    before = vault.store.lookup(NAME)
    vault.do(command)
    vault.clock_us += 60_000_000  # Until even a lock has expired.
    vault.do(WRITE)
    assert Past(vault.store).version(NAME, 2)._replace(origin=()) == before
    assert vault.refusal(c.Purge(NAME, 2)) is Reason.PROTECTED


def test_a_jump_of_the_clocks_ends_no_protection_within_an_hour(vault: Vault) -> None:
    vault.offset_us += 9 * DAY_US
    assert vault.refusal(c.Purge(NAME)) is Reason.PROTECTED
    vault.clock_us += PROBATION_US - 1
    assert vault.refusal(c.Purge(NAME)) is Reason.PROTECTED


@pytest.mark.parametrize("prefix", [b"b/", NAME])
def test_no_rule_weakens_protection(vault: Vault, prefix: bytes) -> None:
    for command in (c.SetRule(prefix, SUSPENDED), c.SetRule(prefix, KEEPING, 0, 5), c.SetRule(b"b/", ENDED)):
        assert vault.refusal(command) in (Reason.RULE_LOCKED, Reason.LOCK_NEEDS_RULE)
    vault.do(c.SetRule(NAME, KEEPING), c.SetRule(NAME, ENDED), c.SetRule(b"", KEEPING, 1, 1), WRITE)
    assert vault.prune(0.5) == 2


def test_a_locked_rule_can_only_be_lengthened() -> None:
    vault = Vault(LOCK_RULE, WRITE, WRITE, c.SetRule(b"b/", KEEPING, 2 * DAY_US))
    assert vault.refusal(LOCK_RULE) is Reason.RULE_LOCKED
    assert vault.refusal(c.SetRule(NAME, KEEPING, DAY_US)) is Reason.RULE_LOCKED
    assert vault.prune(1.5) == 1
    vault.do(c.SetRule(b"b/", KEEPING, 0))
    assert vault.prune(9) == 1
    assert vault.refusal(c.Purge(NAME)) is Reason.PROTECTED


def test_a_locked_rule_protects_older_files_and_their_tags() -> None:
    vault = Vault(WRITE, LOCK_RULE)
    assert vault.refusal(c.DeleteVersion(NAME, 1)) is Reason.PROTECTED
    assert vault.results(c.SetTags(NAME, 1, b"a=b")) == [2]
    assert vault.refusal(c.SetTags(NAME, 1, b"a=b")) is Reason.PROTECTED
    assert Past(vault.store).version(NAME, 1).attributes == ()


def test_removing_a_delete_marker_keeps_the_protection(vault: Vault) -> None:
    vault.do(c.Delete(NAME), c.DeleteVersion(NAME, 3))
    assert vault.refusal(c.DeleteVersion(NAME, 2)) is Reason.PROTECTED


@pytest.mark.parametrize("weak", [KeepRule(NAME, RuleState.SUSPENDED), KeepRule(NAME, RuleState.KEEPING, 1, 1)])
def test_contradictory_rules_of_an_import_destroy_nothing(weak: KeepRule) -> None:
    vault = Vault(KEEP)
    vault.store.load_rules(
        RuleSet([KeepRule(b"b/", RuleState.KEEPING, DAY_US, protection=RuleProtection(is_locked=True)), weak])
    )
    vault.do(*[WRITE] * 4)
    assert vault.prune(0.5) == 3


def test_a_restore_cannot_replace_a_locked_rule() -> None:
    assert Vault(LOCK_RULE).refusal(c.BeginImport(b"backup", 5)) == WrongVersion(0)


def test_a_held_temporary_file_outlasts_its_save() -> None:
    vault = Vault(c.SetRule(NAME, KEEPING), WRITE, c.Write(b"b/f~", b"x"), c.Rename(b"b/f~", NAME), WRITE, WRITE)
    limit = c.SetRule(NAME, ENDED, 0, 1)
    previewed = removed_by(rule_after(limit, vault.store), vault.store, vault.clock_us)
    assert sorted(row.id for row in previewed if row) == [1, 2, 3]
    vault.do(limit, *OBJECT_LOCK, c.SetLegalHold(b"b/f~", 2, is_held=True))
    assert vault.prune() == 2
    assert vault.protection_of(2, b"b/f~").is_held


def test_a_preview_leaves_out_protected_versions() -> None:
    vault = Vault(*OBJECT_LOCK, WRITE, WRITE, WRITE, c.SetLegalHold(NAME, 1, is_held=True))
    rule = rule_after(c.SetRule(b"b/", KEEPING, DAY_US), vault.store)
    assert [row.id for row in removed_by(rule, vault.store, 2 * DAY_US) if row] == [2]


def test_a_long_purge_is_refused_before_it_removes_anything() -> None:
    vault = Vault(*OBJECT_LOCK, *[WRITE] * (PURGED_AT_ONCE + 9), c.SetLegalHold(NAME, PURGED_AT_ONCE + 5, is_held=True))
    vault.store.meter.slice_files = 2
    (error,) = vault.results(c.Purge(NAME))
    assert error.details == (PURGED_AT_ONCE + 5, "b/f")
    assert vault.store.kept.versions == PURGED_AT_ONCE + 8


def test_refusals_stay_small_if_names_are_long() -> None:
    name = b"b/" + b"\xff" * 1000
    vault = Vault(c.LockRule(name, DAY_US), c.Write(name, b"x"), c.Delete(name))
    for error in vault.results(c.Purge(name), c.SetRule(name, ENDED)):
        assert len(error.details[-1].encode()) < 170


def test_a_purge_may_span_a_locked_rule_that_protects_none_of_its_versions() -> None:
    vault = Vault(KEEP, c.LockRule(b"b/locked/", DAY_US), WRITE, WRITE)
    assert vault.results(c.Purge(b"b/", is_prefix=True)) == [1]


# Object Lock


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (c.LockRule(b"b/", 0), Reason.LOCK_NEEDS_DAYS),
        (c.LockRule(b"", 5), Reason.LOCK_NEEDS_RULE),
        (c.SetObjectLock(b"limited/"), Reason.LOCK_NEEDS_RULE),
        (c.SetObjectLock(b"b"), Reason.BAD_BUCKET_SETTINGS),
        (c.SetObjectLock(b"b/", COMPLIANCE, 0), Reason.BAD_RETENTION),
        (c.SetRetention(NAME, 1, 7, TOMORROW_US), Reason.BAD_RETENTION),
        (c.SetRetention(NAME, 2, COMPLIANCE, TOMORROW_US), NOT_FOUND),
        (c.SetLegalHold(b"limited/f", 1, is_held=True), Reason.NO_OBJECT_LOCK),
        (c.ProtectNew(NAME, 0, 0, is_held=True), Reason.NOTHING_TO_PROTECT),
        ([LOCK_FILE, c.ProtectNew(NAME, 0, 0, is_held=True)], Reason.NOTHING_TO_PROTECT),
        (c.Unlock(b"limited/"), NOT_FOUND),
    ],
)
def test_bad_requests(command, reason) -> None:
    vault = Vault(*OBJECT_LOCK, c.SetRule(b"limited/", KEEPING, 0, 1), WRITE, c.Delete(NAME))
    assert vault.refusal(command) == reason


def test_each_version_has_its_own_retention_or_the_default_of_its_time() -> None:
    own = c.ProtectNew(NAME, GOVERNANCE, 5, is_held=False)
    held = c.ProtectNew(NAME, 0, 0, is_held=True)
    vault = Vault(WRITE, *WITH_DEFAULT, [own, WRITE], [WRITE, held], *OBJECT_LOCK, c.Append(NAME, b"x", 99))
    assert vault.protection_of(1) == UNPROTECTED
    assert vault.protection_of(2) == Protection(RetentionMode.GOVERNANCE, 5)
    assert vault.protection_of(3) == Protection(RetentionMode.COMPLIANCE, TOMORROW_US, is_held=True)
    assert vault.protection_of(4) == UNPROTECTED


def test_only_governance_can_be_bypassed() -> None:
    vault = Vault(WRITE, *OBJECT_LOCK, c.SetRetention(NAME, 1, GOVERNANCE, TOMORROW_US))
    assert vault.refusal(c.SetRetention(NAME, 1, GOVERNANCE, TOMORROW_US - 1)) is Reason.RETENTION_LOCKED
    vault.do(c.SetRetention(NAME, 1, COMPLIANCE, TOMORROW_US, bypasses=True))
    assert vault.refusal(c.SetRetention(NAME, 1, GOVERNANCE, TOMORROW_US, bypasses=True)) is Reason.RETENTION_LOCKED
    vault.do([WRITE, c.ProtectNew(NAME, GOVERNANCE, TOMORROW_US, is_held=True)])
    assert vault.refusal(c.DeleteGovernedVersion(NAME, 2)) is Reason.PROTECTED
    vault.do(c.SetLegalHold(NAME, 2, is_held=False))
    assert vault.refusal(c.DeleteVersion(NAME, 2)) is Reason.PROTECTED
    vault.do(c.DeleteGovernedVersion(NAME, 2))


def test_object_lock_ends_only_with_its_bucket() -> None:
    vault = Vault(*WITH_DEFAULT, c.Write(b"b/", b""))
    assert vault.refusal(c.SetRule(b"b/", ENDED)) is Reason.LOCK_NEEDS_RULE
    vault.do(c.Delete(b"b/"), c.Purge(b"b/"), c.SetRule(b"b/", ENDED))
    assert not vault.store.kept.rules.by_prefix


def test_unlocking_affects_only_its_prefix(vault: Vault, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row_index, "_LEAVES_AT_ONCE", 2)
    vault.do(*many_writes(100, b"b/a/") * 2, c.Unlock(b"b/a/"))
    assert vault.results(c.Purge(b"b/a/", is_prefix=True)) == [100]
    assert vault.refusal(c.Purge(NAME)) is Reason.PROTECTED
    vault.do(c.Unlock(b""), c.Purge(NAME), c.SetRule(b"b/", ENDED))


# Wrong clocks


def with_wrong_date(error_days: int, *commands, cluster_version: int = SUPPORTED_VERSION) -> Vault:
    """Return a store whose date was wrong for some commands, and has been correct for an hour since."""
    vault = Vault(*commands, cluster_version=cluster_version, error_days=error_days)
    vault.offset_us -= error_days * DAY_US
    vault.do(c.Write(b"other", b""))
    vault.clock_us += PROBATION_US
    return vault


@pytest.mark.parametrize("error_days", [-10, 10])
@pytest.mark.parametrize("rules", [(LOCK_RULE,), (*WITH_DEFAULT, c.SetRule(b"b/", KEEPING, 1))])
def test_a_wrong_date_neither_shortens_nor_prolongs_a_period(rules, error_days: int) -> None:
    vault = with_wrong_date(error_days, *rules, WRITE, WRITE, *many_writes(300) * 2)
    vault.clock_us = DAY_US
    assert vault.refusal(c.Purge(b"b/", is_prefix=True)) is Reason.PROTECTED
    assert vault.prune() == 301
    vault.clock_us += 1
    vault.do(c.DeleteVersion(NAME, 1))
    assert vault.prune(0.02) == 0


@pytest.mark.parametrize("error_days", [-10, 10])
def test_the_reported_end_of_a_default_follows_a_corrected_date(error_days: int) -> None:
    vault = with_wrong_date(error_days, *WITH_DEFAULT, WRITE)
    assert vault.protection_of(1) == Protection(RetentionMode.COMPLIANCE, TOMORROW_US)
    assert vault.refusal(c.SetRetention(NAME, 1, COMPLIANCE, TOMORROW_US - PROBATION_US)) is Reason.RETENTION_LOCKED
    vault.do(c.SetRetention(NAME, 1, COMPLIANCE, TOMORROW_US - 1000))  # As another server may have reported it.


def test_only_a_long_outage_changes_the_reported_end_of_a_default() -> None:
    vault = Vault(*WITH_DEFAULT, WRITE)
    vault.offset_us += 60_000_000
    assert vault.protection_of(1).until_us == TOMORROW_US
    vault.offset_us += DAY_US
    assert vault.protection_of(1).until_us == TOMORROW_US + DAY_US + 60_000_000


@pytest.mark.parametrize(("mode", "bypasses"), [(COMPLIANCE, False), (COMPLIANCE, True), (GOVERNANCE, False)])
def test_a_date_that_only_seems_later_does_not_shorten_a_default(mode: int, *, bypasses: bool) -> None:
    extension = c.SetRetention(NAME, 1, mode, START_US, bypasses)
    vault = with_wrong_date(-10, KEEP, c.SetObjectLock(b"b/", mode, 1), WRITE, WRITE, extension)
    assert vault.protection_of(1).until_us == TOMORROW_US
    assert vault.refusal(c.Purge(NAME)) is Reason.PROTECTED
    vault.clock_us = DAY_US + 1
    vault.do(c.Purge(NAME))


def test_a_bypass_shortens_a_default_while_the_date_is_wrong() -> None:
    bypass = c.SetRetention(NAME, 1, GOVERNANCE, START_US, bypasses=True)
    vault = with_wrong_date(-10, KEEP, c.SetObjectLock(b"b/", GOVERNANCE, 1), WRITE, bypass)
    vault.do(c.DeleteVersion(NAME, 1))


def test_an_extended_default_lasts_until_the_named_date() -> None:
    vault = Vault(*WITH_DEFAULT, WRITE, c.SetRetention(NAME, 1, COMPLIANCE, TOMORROW_US + DAY_US))
    vault.clock_us = 2 * DAY_US
    assert vault.protection_of(1).until_us == TOMORROW_US + DAY_US
    assert vault.refusal(c.DeleteVersion(NAME, 1)) is Reason.PROTECTED
    vault.clock_us += 1
    vault.do(c.DeleteVersion(NAME, 1))


def test_the_upgrade_ends_what_only_a_wrong_date_has_prolonged() -> None:
    vault = with_wrong_date(10, LOCK_RULE, WRITE, WRITE, cluster_version=PROTECTION_SINCE)
    assert vault.prune(2) == 1
    vault.store.upgrade(SUPPORTED_VERSION)
    assert vault.prune() == 0


def test_a_default_from_before_the_upgrade_ends_at_its_date() -> None:
    vault = Vault(*WITH_DEFAULT, c.Write(b"b/", b""), WRITE, cluster_version=PROTECTION_SINCE)
    vault.store.upgrade(SUPPORTED_VERSION)
    assert vault.refusal(c.DeleteVersion(NAME, 2)) is Reason.PROTECTED
    vault.offset_us += DAY_US
    assert vault.refusal(c.DeleteVersion(NAME, 2)) is Reason.PROTECTED
    vault.clock_us += PROBATION_US
    vault.do(c.DeleteVersion(NAME, 2))


# Pruning


@pytest.mark.parametrize("limit", [LIFECYCLE, c.SetRule(b"b/", KEEPING, DAY_US)])
def test_pruning_skips_protected_versions_until_their_end(limit) -> None:
    vault = Vault(*OBJECT_LOCK, limit, WRITE, WRITE, WRITE, c.SetLegalHold(NAME, 1, is_held=True))
    vault.do(
        c.SetObjectLock(b"b/", COMPLIANCE, 3), *many_writes(300), c.DeleteAll(b"b/0"), c.MarkDeleted(b"b/0000150x")
    )
    rows = vault.store.kept.rows
    assert vault.prune(2) == 301
    assert vault.store.kept.rows == rows - 2  # Version 2, and the marker without a version.
    vault.do(c.RemoveDue(NAME, 1))
    assert vault.prune(0.99) == 301
    assert vault.prune(0.05) == 1
    vault.do(c.SetLegalHold(NAME, 1, is_held=False))
    assert vault.prune() == 0


def lines_of_search(waiting: int, *rules) -> int:
    """Count the work of a search, an hour after the previous one."""
    vault = Vault(*rules)
    writes = many_writes(waiting) * 2
    for start in range(0, len(writes), 1000):
        vault.results(*writes[start : start + 1000])
    vault.clock_us += DAY_US // 2
    assert vault.search() == []
    vault.clock_us += DAY_US // 24
    return lines_run(vault.search)


@pytest.mark.no_cover
@pytest.mark.full
@pytest.mark.parametrize("rules", [(LOCK_RULE,), (*WITH_DEFAULT, c.SetRule(b"b/", KEEPING, 1))])
def test_a_search_does_not_look_at_waiting_versions(rules) -> None:
    assert lines_of_search(20_000, *rules) - lines_of_search(1000, *rules) < 19_000 / 2


def test_a_locked_rule_adds_no_work_to_a_write() -> None:
    def lines_of_writes(rule) -> int:
        vault = Vault(rule, *many_writes(100))
        return lines_run(lambda: vault.results(*many_writes(100), c.Append(NAME, b"x", 9)))

    ordinary = min(lines_of_writes(c.SetRule(b"b/", KEEPING, DAY_US)) for _ in range(2))
    assert lines_of_writes(LOCK_RULE) <= ordinary
