"""No admin can hide or distort the past of a locked folder, which recovery with ``--at`` relies on."""

from __future__ import annotations

from random import Random

import pytest

from fileserver.model import commands as c
from fileserver.model.errors import Gone
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.locks.lock_marks import ANNOUNCER_KEY, LOCK_MARK, is_lock
from fileserver.model.versions import HELD_LOCKS_GUARDED_SINCE
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries.past import Past
from fileserver.store.tables.kept import rule_table
from tests.support.store.commands import new_store, restored
from tests.support.store.protection import (
    COMPLIANCE,
    KEEP,
    KEEPING,
    LOCK_FILE,
    LOCK_RULE,
    NAME,
    OBJECT_LOCK,
    TOMORROW_US,
    WRITE,
    Vault,
    many_writes,
)

pytestmark = pytest.mark.covered

INSIDE = (NAME, b"b/g", b"b/%20")
NAMES = (*INSIDE, b"out", b"other")
PREFIXES = (b"", b"b", b"b/", b"b/%", b"b/%2", NAME, b"o")
SECOND_US = 1_000_000
LIMIT_ON_ALL = c.SetRule(b"", KEEPING, 0, 1)


@pytest.fixture(autouse=True)
def few_named_gaps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rule_table, "NAMES_WITH_GAPS_MAX", 1)


def version_on(vault: Vault, date_us: int) -> int:
    return max((it.version for it in Past(vault.store).changes_up_to([b"b/"], date_us, is_date=True)), default=0)


def test_removing_a_delete_marker_leaves_the_past_intact() -> None:
    vault = Vault(LOCK_RULE, WRITE, c.Delete(NAME), c.DeleteVersion(NAME, 2), c.Delete(NAME), c.DeleteVersion(NAME, 4))
    files = [Past(vault.store).file(NAME, at) for at in range(1, 6)]
    assert [file and file.content for file in files] == [b"data", None, b"data", None, b"data"]


@pytest.mark.parametrize("seed", range(5))
def test_under_object_lock_undeleting_forgets_only_the_deletions(seed: int) -> None:
    rng = Random(seed)
    vault = Vault(*OBJECT_LOCK, WRITE)
    contents = {}
    for number in range(rule_table.GAPS_MAX):
        if rng.random() < 0.3:
            vault.do(c.Write(NAME, b"%d" % number))
        contents[vault.store.version] = vault.store.lookup(NAME).content
        vault.do(c.Delete(NAME))
        vault.do(c.DeleteVersion(NAME, vault.store.version))
    past = Past(restored(vault.store.snapshot()))
    for at, content in contents.items():
        assert past.unknown([b"b/"], at) is None
        assert past.file(NAME, at).content == content
        assert isinstance(past.file(NAME, at + 1), Gone)


def test_in_cluster_version_7_a_second_undelete_forgets_the_whole_version() -> None:
    vault = Vault()
    vault.store = new_store(cluster_version=7)
    vault.do(KEEP, WRITE)
    written_at = vault.store.version
    for is_known in True, False:
        vault.do(c.Delete(NAME))
        vault.do(c.DeleteVersion(NAME, vault.store.version))
        assert (Past(vault.store).unknown([b"b/"], written_at) is None) == is_known


@pytest.mark.parametrize("earlier", [(), (WRITE,)])
def test_removing_a_lock_file_by_its_id_leaves_the_past_intact(earlier) -> None:
    vault = Vault(LOCK_RULE, *earlier, LOCK_FILE, cluster_version=HELD_LOCKS_GUARDED_SINCE - 1)
    at = vault.store.version
    vault.do(c.DeleteVersion(NAME, at))
    assert bool(vault.store.lookup(NAME)) == bool(earlier)
    assert Past(vault.store).unknown([b"b/"], at) is None


@pytest.mark.parametrize("locking", [(LOCK_RULE,), OBJECT_LOCK])
def test_losses_under_a_wider_rule_do_not_hide_a_locked_folder(locking) -> None:
    vault = Vault(*locking, WRITE, LIMIT_ON_ALL, *many_writes(3, b"out/") * 3, c.Delete(NAME))
    vault.do(c.RevertAll(b"b/", 4))
    assert vault.store.lookup(NAME).content == b"data"


def test_losses_from_before_the_rule_was_locked_stay_unknown() -> None:
    vault = Vault(LIMIT_ON_ALL, *[WRITE] * 3, *many_writes(3, b"out/") * 3, LOCK_RULE)
    assert isinstance(Past(restored(vault.store.snapshot())).file(NAME, 1), Gone)


@pytest.mark.parametrize("cluster_version", [8, 9])
def test_a_former_lock_cannot_backdate_later_changes(cluster_version: int) -> None:
    vault = Vault()
    vault.store = new_store(cluster_version=cluster_version)
    vault.do(LOCK_RULE, LOCK_FILE, c.Write(b"b/g", b"good"))
    date_us = vault.store.date_us
    vault.clock_us += SECOND_US
    vault.do(c.Write(b"b/g", b"bad"), c.SetAttributes(NAME, (("a", "b"),)), c.Touch(NAME, 0))
    assert version_on(vault, date_us) == 2


@pytest.mark.parametrize("edit", [c.Append(NAME, b"2", 99), c.Patch(NAME, 1, b"2", 99), c.AddToCounter(NAME, 11)])
def test_disguising_a_file_as_a_lock_does_not_expose_later_edits(edit) -> None:
    announcement = c.Write(NAME, b"1", 60, ((ANNOUNCER_KEY, "1"), LOCK_MARK))
    vault = Vault(LOCK_RULE, announcement, [edit], c.Delete(NAME))
    assert Past(vault.store).file(NAME, 2).content == b"12"


def random_change(rng: Random, version: int):
    name = rng.choice(NAMES)
    content = b"%d" % rng.randrange(10_000)
    exptime = rng.choice((0, 2, 60))
    changes = [
        c.Write(name, content, exptime),
        c.Write(name, content, exptime, (LOCK_MARK,)),
        c.Append(name, content, 999, rng.choice((exptime, c.KEEP_EXPTIME))),
        c.Patch(name, 1, content, 999),
        c.Truncate(name, 2, 999),
        c.Touch(name, exptime),
        c.SetAttributes(name, (rng.choice((LOCK_MARK, ("mtime", content.decode()))),)),
        c.Delete(name),
        c.MarkDeleted(name),
        c.Rename(name, rng.choice(NAMES)),
        c.Copy(name, rng.choice(NAMES)),
        c.Revert(name, version),
        c.ProtectNew(name, COMPLIANCE, TOMORROW_US, is_held=False),
    ]
    return rng.choice(changes)


def random_request(rng: Random, last_version: int):
    name = rng.choice(NAMES)
    prefix = rng.choice(PREFIXES)
    version = max(last_version - rng.randrange(4), 1)
    if rng.random() < 0.6:
        return [random_change(rng, version) for _ in range(rng.choice((1, 1, 2, 4)))]
    requests = [
        c.DeleteVersion(name, version),
        c.DeleteGovernedVersion(name, last_version),
        c.Purge(name, version),
        c.Purge(prefix, is_prefix=True),
        c.SetRule(prefix, rng.randrange(3), rng.choice((1, DAY_US)), rng.randrange(2)),
        c.SetTags(name, version, b"a=b"),
        c.SetObjectLock(b"b/"),
        c.SetLegalHold(name, version, is_held=True),
        c.RevertAll(prefix, version),
    ]
    return rng.choice(requests)


def described(file):
    return file and (file.content, file.attributes)


@pytest.mark.parametrize("seed", range(10))
def test_random_requests_leave_every_instant_recoverable(seed: int) -> None:
    """The simulator can't check this, since its servers never join gaps."""
    rng = Random(seed)
    vault = Vault(WRITE, LOCK_RULE)
    instants = []
    for _ in range(200):
        store = vault.store
        files = {name: store.lookup(name) for name in INSIDE}
        data = {name: file for name, file in files.items() if not (file and is_lock(file))}
        instants.append((store.version, store.date_us, data))
        vault.clock_us += SECOND_US
        vault.results(random_request(rng, store.version))
    vault.prune()
    check_invariants(vault.store)
    past = Past(restored(vault.store.snapshot()))
    for at, date_us, data in instants:
        assert past.unknown([b"b/"], at) is None
        dated = max(version_on(vault, date_us), 1)
        for name, file in data.items():
            assert described(past.file(name, at)) == described(file)
            assert described(past.file(name, dated)) == described(file)
