"""What a broader retention rule removes doesn't hide the past of a narrower one."""

from random import Random

import pytest

from fileserver.model.commands import BeginImport, Purge
from fileserver.model.errors import Gone
from fileserver.model.formats.settings import settings_lines
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import OWN_GAPS_SINCE
from fileserver.store.queries.past import Past
from fileserver.store.tables.kept import rule_table
from tests.support.store import commands as c
from tests.support.store.retention import ENDED, KEEPING, keep

BEFORE = OWN_GAPS_SINCE - 1


@pytest.fixture(autouse=True)
def no_named_gaps(monkeypatch):
    monkeypatch.setattr(rule_table, "NAMES_WITH_GAPS_MAX", 0)


def lose_version(store, name):
    """Return an instant whose version of a file the rule for everything has removed."""
    return c.run(store, *[c.write(name)] * 3)[0]


def is_known(store, at):
    return Past(store).unknown([b"shop/"], at) is None


def with_imported_rules(source, *earlier_rules, cluster_version=OWN_GAPS_SINCE):
    text = b"".join(settings_lines(ClusterSettings([], [], source.rule_set()), source.cluster_version))
    target = c.new_store(cluster_version=cluster_version)
    c.run(target, *earlier_rules, c.propose(BeginImport(b"backup", source.version)))
    assert c.run(target, c.end_import(b"backup", text)) == [0]
    return target


@pytest.mark.parametrize("first_version", [BEFORE, OWN_GAPS_SINCE])
def test_a_rule_has_the_gaps_from_before_it_but_not_later_ones(first_version):
    store = c.new_store(cluster_version=first_version)
    c.run(store, keep(b"", versions=1))
    earlier = lose_version(store, b"shop/a")
    c.run(store, keep(b"shop/"))
    store.upgrade(OWN_GAPS_SINCE)
    later = lose_version(store, b"log")
    c.run(store, keep(b"shop/", seconds=9))
    for each in store, c.restored(store.snapshot()), with_imported_rules(store):
        assert (is_known(each, earlier), is_known(each, later)) == (False, True)


def test_cluster_version_11_inherits_later_gaps_and_its_backups_keep_them():
    store = c.new_store(cluster_version=BEFORE)
    c.run(store, keep(b"", versions=1), keep(b"shop/"))
    lost = lose_version(store, b"log")
    assert not is_known(store, lost)
    for version in BEFORE, OWN_GAPS_SINCE:
        assert not is_known(with_imported_rules(store, cluster_version=version), lost)


def test_a_rule_that_awaits_a_restore_gets_the_gaps_of_the_backup():
    store = c.new_store()
    c.run(store, keep(b"", versions=1))
    lost = lose_version(store, b"shop/a")
    assert not is_known(with_imported_rules(store, keep(b"shop/")), lost)


@pytest.mark.parametrize("seed", range(10))
def test_no_order_of_rules_passes_off_a_lost_version_as_a_missing_file(seed):
    random = Random(seed)
    names = b"a/b/1", b"a/2", b"c/3", b"4"
    store = c.new_store(cluster_version=BEFORE)
    c.run(store, keep(b"", versions=1))
    restarted = c.restored(store.snapshot(), BEFORE)
    upgrade_step = random.randrange(40)
    states = {0: {}}
    for step in range(80):
        name = random.choice(names)
        state = random.choice((KEEPING, KEEPING, ENDED))
        rule = keep(random.choice((b"a", b"a/", b"a/b/", b"c/")), versions=random.randrange(3), state=state)
        proposal = random.choice((*[c.write(name)] * 4, rule, rule, c.propose(Purge(name))))
        for each in store, restarted:
            if step == upgrade_step:
                each.upgrade(OWN_GAPS_SINCE)
            c.run(each, proposal)
        restarted = c.restored(restarted.snapshot(), store.cluster_version)
        assert restarted.rule_set() == store.rule_set()
        states[store.version] = {name: file.version for name in names if (file := store.lookup(name))}
    for at, versions in states.items():
        for name in names:
            file = Past(store).file(name, at)
            assert isinstance(file, Gone) or (file and file.version) == versions.get(name)
