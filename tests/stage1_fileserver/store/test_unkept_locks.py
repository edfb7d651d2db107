"""Rules don't keep locks. That must give no writer a way to destroy data."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.commands import (
    Append,
    Copy,
    CopyVersion,
    DeleteVersion,
    Patch,
    Revert,
    RevertAll,
    SetAttributes,
    SetQuota,
    SetRule,
    Touch,
    Write,
    WriteKeepingExpiry,
)
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import VERSION_MAX
from fileserver.model.keeping.kept import RuleState
from fileserver.model.locks.lock_marks import LOCK_MARK, is_lock
from fileserver.model.versions import LOCK_FIELD_SINCE, LOCKS_NOT_KEPT_SINCE
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries.listings import readable_versions
from fileserver.store.queries.past import Past
from tests.support.store.commands import (
    SECOND_US,
    delete,
    new_store,
    propose,
    rename,
    restored,
    run,
    together,
    write,
)

pytestmark = pytest.mark.covered
NAME = b"d/a"
OTHER = b"d/b"
REFUSED = Invalid(Reason.REVERT_OF_LOCK)


@pytest.fixture(scope="module", params=[LOCKS_NOT_KEPT_SINCE, LOCK_FIELD_SINCE], ids=["mark", "field"])
def keeping(request):
    """Return a function that creates a store with a rule, for each way to record a lock."""

    def create(versions=0, cluster_version=request.param, state=RuleState.KEEPING):
        store = new_store(cluster_version=cluster_version)
        run(store, propose(SetRule(b"d/", state.value, 0, versions)))
        return store

    return create


def lock(name=NAME):
    return propose(Write(name, b"holder", 10, (LOCK_MARK,)))


def touch(seconds, name=NAME):
    return propose(Touch(name, seconds))


def mark(name=NAME):
    return propose(SetAttributes(name, (LOCK_MARK,)))


@pytest.mark.parametrize("state", [RuleState.KEEPING, RuleState.SUSPENDED])
@pytest.mark.parametrize("ending", [[], [delete(NAME)], [lock(), delete(NAME)]])
def test_a_lock_leaves_no_row_and_no_gap(keeping, ending, state):
    store = keeping(state=state)
    run(store, lock(), touch(10), *ending)
    run(store, write(b"elsewhere"), clock_us=20 * SECOND_US)
    assert store.kept.rows == 0
    assert Past(store).unknown([b"d/"], 1) is None


@pytest.mark.parametrize("state", [RuleState.KEEPING, RuleState.SUSPENDED])
def test_a_renamed_lock_stayed_one_in_version_8(keeping, state):
    store = keeping(cluster_version=8, state=state)
    run(store, lock(), touch(10), rename(NAME, OTHER))
    run(store, write(b"elsewhere"), clock_us=20 * SECOND_US)
    assert store.kept.rows == 0
    assert Past(store).unknown([b"d/"], 1) is None


@pytest.mark.parametrize("state", [RuleState.KEEPING, RuleState.SUSPENDED, RuleState.ENDED])
def test_a_lock_that_becomes_permanent_supersedes_the_last_deletion(keeping, state):
    store = keeping()
    *_, locked_at = run(store, write(NAME), delete(NAME), lock())
    run(store, lock(OTHER), propose(SetRule(b"d/", state.value, 0, 0)), touch(0), touch(0, OTHER))
    check_invariants(store)
    run(store, propose(SetRule(b"d/", RuleState.KEEPING.value, 0, 0)), write(NAME))
    check_invariants(store)
    ends = [row.until for row in store.kept.index.all_rows() if row.name == NAME]
    assert ends == [locked_at - 1, locked_at, store.version, 0]
    assert Past(store).file(NAME, locked_at).content == b"holder"


def test_locks_work_when_kept_versions_have_used_up_the_quota(keeping):
    store = keeping()
    run(store, write(NAME), write(NAME), propose(SetQuota(b"d/", 0, 3)))
    for _ in range(3):
        assert all(isinstance(result, int) for result in run(store, lock(OTHER), lock(OTHER), delete(OTHER)))


def test_locks_push_no_version_over_the_limit(keeping):
    store = keeping(versions=1)
    run(store, write(NAME, b"data"))
    for _ in range(5):
        run(store, lock(), delete(NAME))
    assert Past(store).version(NAME, 1).content == b"data"
    assert store.kept.rows == 2
    assert store.kept.charges(b"d/") == (1, 4)


def test_a_name_has_one_latest_version_while_a_lock_follows_a_deletion(keeping):
    store = keeping()
    run(store, write(NAME), delete(NAME), lock())
    listed = filter(None, readable_versions(store, NAME, VERSION_MAX))
    assert [each.id for each in listed if each.is_latest] == [3]


@pytest.mark.parametrize(
    ("cluster_version", "state", "stays_lock"),
    [(8, RuleState.KEEPING, False), (8, RuleState.SUSPENDED, True), (7, RuleState.KEEPING, True)],
)
def test_an_edit_turns_a_lock_into_data_only_if_that_makes_a_rule_keep_it(keeping, cluster_version, state, stays_lock):
    store = keeping(cluster_version=cluster_version, state=state)
    run(store, lock(), propose(Patch(NAME, 0, b"f", 100)))
    assert (LOCK_MARK in store.table.get(NAME).attributes) == stays_lock


def changes_of(name, other):
    return [
        write(name, b"permanent"),
        write(name, b"expiring", 10),
        lock(name),
        mark(name),
        propose(SetAttributes(name, ((LOCK_MARK[0], ""),))),
        propose(SetAttributes(name, (("mtime", "5"),))),
        touch(10, name),
        touch(0, name),
        propose(Append(name, b"+", 10, 100)),
        propose(Patch(name, 1, b"x", 100)),
        propose(Patch(name, 2, b"y", 100, (LOCK_MARK,))),
        rename(name, other),
        propose(Copy(name, other)),
        delete(name),
    ]


CHANGES = st.sampled_from(changes_of(NAME, OTHER) + changes_of(OTHER, NAME))


@pytest.mark.no_cover
@given(st.lists(st.lists(CHANGES, min_size=1, max_size=3), max_size=12))
def test_every_version_without_the_mark_stays_readable(keeping, transactions):
    store = keeping()
    data = []
    for changes in [[write(NAME, b"expiring", 10)], [lock(OTHER)], *transactions]:
        run(store, together(*changes))
        for name in (NAME, OTHER):
            file = store.table.get(name)
            if file is not None and LOCK_MARK not in file.attributes and not is_lock(file):
                data.append((name, store.version, file.content))
        check_invariants(store)
    run(store, write(b"elsewhere"), clock_us=20 * SECOND_US)
    past = Past(restored(store.snapshot()))
    for name, at, content in data:
        assert past.file(name, at).content == content


@pytest.mark.parametrize(
    "save",
    [
        pytest.param(propose(Append(NAME, b"entry", 100)), id="append"),
        pytest.param(propose(WriteKeepingExpiry(NAME, b"entry", attributes=(LOCK_MARK,))), id="update"),
        pytest.param(rename(b"inbox/a", NAME), id="rename-from-no-rule"),
        pytest.param(rename(b"d/inbox/a", NAME), id="rename-from-another-rule"),
    ],
)
@given(before=st.lists(CHANGES, max_size=6), after=st.lists(CHANGES, max_size=6))
def test_no_writer_can_destroy_what_another_saves(keeping, save, before, after):
    store = keeping()
    run(store, propose(SetRule(b"d/inbox/", RuleState.KEEPING.value, 0, 1)))
    for name in (b"inbox/a", b"d/inbox/a"):
        run(store, write(name, b"entry", 10), mark(name))
    run(store, lock(), *before)
    (version,) = run(store, save)
    run(store, *after, delete(NAME))
    check_invariants(store)
    assert Past(store).file(NAME, version).content.endswith(b"entry")


@pytest.mark.parametrize(
    "changes",
    [
        [mark()],
        [lock()],
        [lock(OTHER), rename(OTHER, NAME)],
        [lock(OTHER), propose(Copy(OTHER, NAME)), touch(10)],
        [propose(Patch(NAME, 1, b"x", 100, (LOCK_MARK,)))],
        [together(mark(), propose(Patch(NAME, 1, b"x", 100)))],
        [lock(OTHER), rename(NAME, OTHER), mark(OTHER), delete(OTHER), write(NAME)],
    ],
)
def test_data_that_was_turned_into_a_lock_can_be_reverted(keeping, changes):
    store = keeping(versions=3)
    run(store, write(NAME, b"data", 100), *changes, delete(NAME), propose(RevertAll(b"d/", 1)))
    assert store.table.get(NAME).content == b"data"
    check_invariants(store)


@pytest.mark.parametrize("changes", [[lock(), touch(0)], [together(lock(), touch(0))]])
def test_a_folder_revert_deletes_a_lock_that_was_made_permanent(keeping, changes):
    store = keeping()
    run(store, write(NAME), delete(NAME), *changes, propose(RevertAll(b"d/", 2)))
    assert store.table.get(NAME) is None
    assert Past(store).version(NAME, 3).content == b"holder"


def test_a_lock_outside_the_rules_can_be_made_permanent(keeping):
    store = keeping()
    run(store, lock(b"outside"), touch(0, b"outside"))
    assert store.kept.rows == 0


def test_a_lock_from_before_the_upgrade_still_holds_the_content_of_earlier_data(keeping):
    store = keeping(cluster_version=7)
    run(store, write(NAME, b"data", 10), mark())
    store.upgrade(keeping().cluster_version)
    run(store, propose(SetAttributes(NAME, (("mtime", "5"),))), rename(NAME, OTHER), delete(OTHER))
    assert Past(store).version(NAME, 1).content == b"data"
    became_data = store.cluster_version >= LOCK_FIELD_SINCE
    assert store.kept.usage(b"d/") == (4 if became_data else 2, 4)


@pytest.mark.parametrize("command", [Revert(NAME, 1), CopyVersion(NAME, 1, NAME)])
def test_a_kept_lock_does_not_come_back_in_place_of_data(keeping, command):
    store = keeping(cluster_version=7)
    run(store, lock(), write(NAME, b"data", 50))
    store.upgrade(keeping().cluster_version)
    assert run(store, propose(command)) == [REFUSED]


def test_a_copy_onto_the_own_name_does_not_replace_a_held_lock(keeping):
    store = keeping()
    assert run(store, write(NAME), lock(), propose(CopyVersion(NAME, 1, NAME)))[-1] == REFUSED


@pytest.mark.parametrize("ttl", [0, 50])
@pytest.mark.parametrize(
    "changes",
    [
        [lock(), together(delete(NAME), propose(Revert(NAME, 1)))],
        [together(lock(), delete(NAME), propose(Revert(NAME, 1)))],
        [lock(), propose(DeleteVersion(NAME, 2))],
    ],
)
def test_data_never_inherits_the_deadline_of_a_lock(keeping, changes, ttl):
    store = keeping()
    run(store, write(NAME, b"data", ttl), *changes)
    file = store.table.get(NAME)
    assert file.content == b"data"
    assert file.exptime(0) == ttl


@pytest.mark.parametrize("command", [Revert(NAME, 2), CopyVersion(NAME, 2, NAME), RevertAll(b"d/", 2)])
@pytest.mark.parametrize(
    "changes",
    [
        [delete(NAME)],
        [propose(Append(NAME, b" bad", 0, 100))],
        [touch(10), delete(NAME)],
        [write(NAME, b"expiring", 10)],
    ],
)
def test_a_permanent_file_with_the_mark_comes_back_as_data(keeping, changes, command):
    store = keeping()
    run(store, write(NAME, b"data"), mark(), *changes, propose(command))
    file = store.table.get(NAME)
    assert file.content == b"data"
    assert not is_lock(file)
    assert (LOCK_MARK in file.attributes) is (file.deadline_us == 0 and store.cluster_version < LOCK_FIELD_SINCE)


def test_uncovered_data_does_not_become_a_lock(keeping):
    store = keeping()
    run(store, write(NAME, b"data"), mark(), write(NAME, b"expiring", 10), propose(DeleteVersion(NAME, 3)))
    assert store.table.get(NAME).attributes == ()
