"""The fate that the store announces for a version is what then happens to it."""

from __future__ import annotations

import pytest

from fileserver.model import commands as c
from fileserver.model.errors import Reason
from fileserver.model.files import DATE_US_MAX, date_of
from fileserver.model.keeping.kept import DAY_US, FATE_FIELDS, NO_FATE
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle
from fileserver.model.versions import PROTECTION_SINCE, SUPPORTED_VERSION
from fileserver.store.queries.fates import Fates
from fileserver.store.queries.listings import readable_versions
from fileserver.store.tables.date_table import PROBATION_US
from tests.support.store.protection import (
    COMPLIANCE,
    KEEP,
    KEEPING,
    LOCK_FILE,
    LOCK_RULE,
    NAME,
    OBJECT_LOCK,
    START_US,
    TOMORROW_US,
    WITH_DEFAULT,
    WRITE,
    Vault,
    many_writes,
)

pytestmark = pytest.mark.covered

RETAIN = c.SetRetention(NAME, 1, COMPLIANCE, TOMORROW_US)
MECHANISMS = {
    "locked rule": (LOCK_RULE, WRITE, WRITE),
    "default": (*WITH_DEFAULT, WRITE, WRITE),
    "retention": (*OBJECT_LOCK, WRITE, WRITE, RETAIN),
    "rule beyond retention": (*OBJECT_LOCK, LOCK_RULE, WRITE, WRITE, c.SetRetention(NAME, 1, COMPLIANCE, START_US + 9)),
    "retention beyond rule": (*OBJECT_LOCK, c.LockRule(b"b/", 9), WRITE, WRITE, RETAIN),
    "wider rule": (c.LockRule(b"", DAY_US), c.LockRule(b"b/", DAY_US), WRITE, WRITE),
}


def fates_in(vault, *names):
    return Fates(vault.store, vault.clock_us, vault.clock_us + vault.offset_us, names)


def set_fields(fate):
    return {field.name: value for field in FATE_FIELDS if (value := getattr(fate, field.name))}


def shown(vault, version, name=NAME):
    return set_fields(fates_in(vault, name).of(name, version))


def lifecycle(*rules):
    return c.SetLifecycle(b"b/", encode_lifecycle(rules))


@pytest.mark.parametrize("cluster_version", [PROTECTION_SINCE, SUPPORTED_VERSION])
@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_version_can_be_purged_from_the_announced_microsecond_on(mechanism, cluster_version):
    vault = Vault(*MECHANISMS[mechanism], cluster_version=cluster_version)
    assert shown(vault, 1) == {"protected_until": date_of(TOMORROW_US)}
    vault.clock_us += DAY_US - 1
    assert shown(vault, 1) == {"protected_until": date_of(TOMORROW_US)}
    assert vault.refusal(c.Purge(NAME, 1)) is Reason.PROTECTED
    vault.clock_us += 1
    assert shown(vault, 1) == {}
    vault.do(c.Purge(NAME, 1))
    assert shown(vault, 1) == {}


def test_the_days_of_a_current_version_have_not_started():
    vault = Vault(WRITE, LOCK_RULE)
    vault.clock_us += 5 * DAY_US
    until = date_of(START_US + 6 * DAY_US)
    assert shown(vault, 1) == {"protected_until": until, "protected_while_current": True}
    vault.do(c.Delete(NAME))
    vault.clock_us += DAY_US // 2
    assert shown(vault, 1) == {"protected_until": until}
    assert shown(vault, 2) == {}


def test_a_locked_rule_without_days_protects_until_the_last_date():
    vault = Vault(LOCK_RULE, c.SetRule(b"b/", KEEPING, 0, 0), WRITE, WRITE)
    assert shown(vault, 1) == {"protected_until": date_of(DATE_US_MAX)}


def test_a_hold_outlasts_its_retention_and_unlocking_ends_both():
    vault = Vault(*OBJECT_LOCK, WRITE, RETAIN, c.SetLegalHold(NAME, 1, True))
    assert shown(vault, 1) == {"protected_until": date_of(TOMORROW_US), "legal_hold": True}
    vault.clock_us += DAY_US
    assert shown(vault, 1) == {"legal_hold": True}
    vault.do(c.Unlock(b"b/"))
    assert shown(vault, 1) == {}


@pytest.mark.parametrize("outage_us", [60_000_000, 3 * DAY_US])
@pytest.mark.parametrize("mechanism", ["locked rule", "default"])
def test_an_outage_postpones_the_date(mechanism, outage_us):
    vault = Vault(*MECHANISMS[mechanism])
    vault.offset_us += outage_us
    vault.clock_us += DAY_US - 5
    assert vault.refusal(c.Purge(NAME, 1)) is Reason.PROTECTED
    assert shown(vault, 1) == {"protected_until": date_of(TOMORROW_US + outage_us)}


def test_a_date_that_has_passed_during_an_outage_is_protected_for_the_probation():
    vault = Vault(*MECHANISMS["retention"])
    vault.offset_us += 3 * DAY_US
    assert vault.refusal(c.Purge(NAME, 1)) is Reason.PROTECTED
    assert shown(vault, 1) == {"protected_until": date_of(START_US + 3 * DAY_US + PROBATION_US)}
    vault.clock_us += PROBATION_US
    assert shown(vault, 1) == {}
    vault.do(c.Purge(NAME, 1))


@pytest.mark.parametrize("cluster_version", [PROTECTION_SINCE, SUPPORTED_VERSION])
def test_a_lock_file_is_neither_protected_nor_deleted(cluster_version):
    vault = Vault(LOCK_RULE, lifecycle(LifecycleRule("a", days=1)), LOCK_FILE, cluster_version=cluster_version)
    assert shown(vault, 1) == {}


def test_the_earliest_lifecycle_rule_that_applies_deletes_a_file_at_the_announced_midnight():
    rules = lifecycle(
        LifecycleRule("late", days=9),
        LifecycleRule("early", days=2),
        LifecycleRule("disabled", is_enabled=False, days=1),
        LifecycleRule("large", size_above=99, days=1),
        LifecycleRule("elsewhere", prefix="x", days=1),
        LifecycleRule("noncurrent", noncurrent_days=30),
    )
    vault = Vault(KEEP, rules, WRITE)
    vault.clock_us += 1
    vault.do(WRITE)
    assert shown(vault, 1) == {}
    assert shown(vault, 2) == {"lifecycle_deletes_at": date_of(START_US + 3 * DAY_US)}
    vault.clock_us += 3 * DAY_US - 2
    assert vault.search() == []
    vault.clock_us += 1
    vault.prune()
    assert vault.store.lookup(NAME) is None
    assert shown(vault, 2) == {}


def test_a_listing_without_protection_has_only_the_dates_of_lifecycle_rules():
    writes = many_writes(2)
    vault = Vault(lifecycle(LifecycleRule("a", prefix="0000001", days=1)), *writes)
    files = [(write.name, vault.store.lookup(write.name)) for write in writes]
    (fate,) = fates_in(vault, *dict(files)).of_current_files(files).values()
    assert set_fields(fate) == {"lifecycle_deletes_at": date_of(TOMORROW_US)}


def test_a_lifecycle_beyond_the_last_date_deletes_nothing():
    assert shown(Vault(lifecycle(LifecycleRule("a", days=2**31 - 1)), WRITE), 1) == {}


def test_a_listing_shows_what_each_file_shows_alone():
    vault = Vault(*many_writes(3, b"a/"), *WITH_DEFAULT, c.LockRule(b"c/", DAY_US), c.LockRule(b"d/0000001", DAY_US))
    vault.do(lifecycle(LifecycleRule("a", prefix="0000001", days=1)), c.Unlock(b"c/0000001"), c.LockRule(b"e/", DAY_US))
    for folder in (b"b/", b"c/", b"d/", b"e/"):
        vault.do(*many_writes(3, folder), *many_writes(3, folder))
    vault.do(c.SetLegalHold(b"b/0000002", vault.store.lookup(b"b/0000002").version, True), c.Delete(b"b/0000000"))
    files = [(name, vault.store.lookup(name)) for name in vault.store.table.files.names_between(b"", b"z")]
    counts = {}
    for prefix in (b"", b"a/", b"b/", b"c/", b"d/", b"e/"):
        page = [(name, file) for name, file in files if name.startswith(prefix)]
        fates = fates_in(vault, *dict(page))
        listed = fates.of_current_files(page)
        counts[prefix] = len(listed)
        for name, file in page:
            assert set_fields(listed.get(name, NO_FATE)) == shown(vault, file.version, name)
            for version in filter(None, readable_versions(vault.store, name, 999)):
                assert set_fields(fates.of_listed(version)) == shown(vault, version.file.version, name)
    assert counts == {b"": 8, b"a/": 0, b"b/": 2, b"c/": 2, b"d/": 1, b"e/": 3}


def test_a_file_that_is_replaced_during_a_listing_keeps_its_hold():
    vault = Vault(*OBJECT_LOCK, WRITE, c.SetLegalHold(NAME, 1, True))
    listed = [(NAME, vault.store.lookup(NAME))]
    vault.do(WRITE)
    assert fates_in(vault, NAME).of_current_files(listed)[NAME].legal_hold


def test_only_the_names_of_recent_refusals_are_remembered():
    writes = many_writes(1200)
    vault = Vault(LOCK_RULE, *writes)
    vault.results(*(c.DeleteVersion(write.name, version) for version, write in enumerate(writes, 1)))
    assert vault.store.refused_names[1200] == writes[-1].name
    assert 1 not in vault.store.refused_names
