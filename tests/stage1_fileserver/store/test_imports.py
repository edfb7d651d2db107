"""Loading a backup into a new store."""

from __future__ import annotations

import pytest

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.commands import (
    Flush,
    Result,
    SetUser,
)
from fileserver.model.errors import (
    DENIED,
    IMPORTING,
    OVER_QUOTA,
    STAGING_LOST,
    Invalid,
    Reason,
    WrongVersion,
)
from fileserver.model.files import File, flags_of, with_flags
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.store import Store
from fileserver.store.tables.imports import IMPORTED_VERSION_MAX, SKIPPED_VERSIONS
from tests.support.store.commands import (
    SECOND_US,
    WITH_ORIGINS,
    append,
    begin_import,
    by,
    cas,
    content_of_file,
    delete,
    end_import,
    import_file,
    new_store,
    once,
    part,
    propose,
    quota,
    restored,
    run,
    saved_settings,
    together,
    touch,
    write,
)

BACKUP = b"monday"
FIRST_VERSION = 7 + SKIPPED_VERSIONS


@pytest.fixture
def store() -> Store:
    """A store that is loading a backup, whose last version is 7."""
    store = new_store()
    assert run(store, begin_import(BACKUP, 7), clock_us=100 * SECOND_US) == [FIRST_VERSION]
    return store


def test_files_keep_their_versions_and_no_version_is_used_again(store: Store) -> None:
    assert run(store, import_file(b"a", 3, b"x"), import_file(b"b", 7, b"y", 60), end_import(BACKUP)) == [3, 7, 0]
    assert content_of_file(store, b"a") == b"x"
    file = store.lookup(b"b")
    assert file is not None
    assert (file.version, file.deadline_us) == (7, 160 * SECOND_US)
    stale = run(store, cas(b"a", 4, b"stale"), cas(b"a", FIRST_VERSION, b"stale"))
    assert stale == [WrongVersion(3)] * 2
    assert run(store, cas(b"a", 3, b"z")) == [FIRST_VERSION + 1]


def test_only_a_new_store_takes_a_backup() -> None:
    store = new_store()
    run(store, write(b"a"), delete(b"a"))
    assert run(store, begin_import(BACKUP, 7), import_file(b"a", 1)) == [WrongVersion(2)] * 2
    assert store.files == 0


@pytest.mark.parametrize("version", [-1, IMPORTED_VERSION_MAX + 1])
def test_impossible_versions(version: int) -> None:
    assert run(new_store(), begin_import(BACKUP, version)) == [WrongVersion(0)]


def test_each_step_can_be_repeated(store: Store) -> None:
    for _ in range(2):
        assert run(store, begin_import(BACKUP, 7), import_file(b"a", 3, b"x")) == [FIRST_VERSION, 3]
    for _ in range(2):
        assert run(store, end_import(BACKUP)) == [0]


def test_a_late_repetition_changes_nothing(store: Store) -> None:
    run(store, import_file(b"a", 3), end_import(BACKUP), delete(b"a"))
    refused = WrongVersion(FIRST_VERSION + 1)
    assert run(store, begin_import(BACKUP, 7), import_file(b"a", 3)) == [refused] * 2
    assert store.files == 0


def test_two_backups_are_not_mixed(store: Store) -> None:
    run(store, import_file(b"a", 3))
    assert run(store, begin_import(b"tuesday", 7), end_import(b"tuesday")) == [IMPORTING] * 2
    assert run(store, import_file(b"a", 4)) == [WrongVersion(3)]
    assert run(store, import_file(b"b", FIRST_VERSION), import_file(b"b", 0)) == [WrongVersion(FIRST_VERSION)] * 2


@pytest.mark.parametrize(("cluster_version", "result"), [(1, WrongVersion(FIRST_VERSION)), (2, 8)])
def test_versions_after_the_last_one_of_the_backup(cluster_version: int, result: Result) -> None:
    store = new_store(cluster_version=cluster_version)
    assert run(store, begin_import(BACKUP, 7), import_file(b"a", 8)) == [FIRST_VERSION, result]


def test_files_keep_their_flags(store: Store) -> None:
    run(store, import_file(b"a", 3, flags=5), import_file(b"a", 3))
    assert store.lookup(b"a").attributes == with_flags(5)


def test_other_changes_wait_for_the_end(store: Store) -> None:
    run(store, import_file(b"a", 3), part(1, b"x"))
    changes = (write(b"a"), cas(b"a", 3), delete(b"a"), append(b"a", b"x"), touch(b"a", 1), write(b"b", 1))
    assert run(store, *changes) == [IMPORTING] * len(changes)
    assert run(store, write(b"a"), write(b"b")) == [IMPORTING] * 2, "plain writes are a case of their own"
    assert run(store, once(b"anna", 1, write(b"b"))) == [IMPORTING]
    assert run(store, once(b"anna", 1, together()), together(write(b"b")), propose(Flush())) == [IMPORTING] * 3
    assert run(store, end_import(BACKUP), once(b"anna", 1, write(b"b"))) == [0, FIRST_VERSION + 1]
    assert run(store, write(b"c", 1)) == [STAGING_LOST], "a refused change has used up its upload"


def test_files_that_expire_during_an_import_do_not_come_back(store: Store) -> None:
    """Their time runs from the first step, however often it is repeated."""
    files = import_file(b"a", 3, b"", 10), import_file(b"b", 4, b"", 11)
    run(store, *files, clock_us=105 * SECOND_US)
    assert store.files == 2
    assert run(store, begin_import(BACKUP, 7), *files, clock_us=110 * SECOND_US) == [FIRST_VERSION + 1, 3, 4]
    assert (store.files, store.next_deadline_us()) == (1, 111 * SECOND_US)


def test_large_files(store: Store) -> None:
    content = bytes(300_000)
    run(store, part(1, content), import_file(b"a", 3, 1))
    assert content_of_file(store, b"a") == content
    assert run(store, import_file(b"a", 3, 1)) == [STAGING_LOST]


def test_an_unfinished_import_is_in_snapshots(store: Store) -> None:
    run(store, import_file(b"a", 3))
    copy = restored(store.snapshot())
    assert copy.state_hash() == store.state_hash()
    for each in (store, copy):
        assert run(each, write(b"b")) == [IMPORTING]
        assert run(each, import_file(b"b", 4, b"", 10), end_import(BACKUP)) == [4, 0]
    assert copy.state_hash() == store.state_hash()


def test_a_new_cluster_skips_versions_that_the_old_one_may_have_given_out() -> None:
    store = new_store()
    run(store, write(b"a", b"x"))
    store.skip_versions()
    assert run(store, write(b"b", b"y")) == [2 + SKIPPED_VERSIONS]
    assert store.lookup(b"a") == File(1, 0, 1, b"x")
    assert store.history.first_version == 2 + SKIPPED_VERSIONS


def token(secret: bytes) -> bytes:
    return b"token salt " + hash_token(b"salt", secret)


@pytest.mark.parametrize("dump_format", [WITH_ORIGINS, SUPPORTED_VERSION])
def test_users_and_quotas_take_effect_with_the_end(store: Store, dump_format: int) -> None:
    """With the same command, so that nobody reads a file without permission."""
    old = new_store()
    run(old, propose(SetUser(b"root", token(b"secret") + b"\nadmin", exists=False)))
    run(old, by(Author(b"", BY_SERVER), propose(SetUser(b"certified", b"requests 7", exists=False))))
    run(old, by(Author(b"", BY_SERVER), propose(SetUser(b"anyone", b"write", exists=False))))
    run(old, by(Author(b"", BY_SERVER), quota(b"a", 5, 1)))
    text = saved_settings(old, dump_format=dump_format)
    assert run(store, import_file(b"a", 3, b"x")) == [3]
    assert not store.users.by_name
    assert run(store, end_import(BACKUP, text)) == [0]
    assert saved_settings(store, dump_format=dump_format) == text
    assert {*store.users.by_name} == {b"root", b"certified", b"anyone"}
    assert run(store, write(b"b")) == [FIRST_VERSION + 1], "anyone may write, as in the old cluster"
    root = Author(b"root", store.users.sign_in(b"root", b"secret"))
    assert run(store, by(root, write(b"a2"))) == [OVER_QUOTA]


def test_users_in_a_backup_replace_others_and_sign_them_out(store: Store) -> None:
    run(store, propose(SetUser(b"root", token(b"new") + b"\nadmin", exists=False)))
    root = Author(b"root", store.users.sign_in(b"root", b"new"))
    assert run(store, by(root, end_import(BACKUP, b"user root %b\nuser root admin \n" % token(b"old")))) == [0]
    assert run(store, by(root, write(b"a"))) == [DENIED]
    assert [*store.users.by_name] == [b"root"]
    assert not store.users.sign_in(b"root", b"new")
    assert store.users.sign_in(b"root", b"old")


def test_users_stay_if_the_backup_has_none(store: Store) -> None:
    run(store, propose(SetUser(b"root", b"admin", exists=False)))
    assert run(store, by(Author(b"", BY_SERVER), end_import(BACKUP))) == [0]
    assert {*store.users.by_name} == {b"root"}


@pytest.mark.parametrize(
    ("settings", "reason"),
    [(b"user anna read \n", Reason.NO_ADMIN), (b"user anna x\n", Reason.BAD_USER), (b"x\n", Reason.BAD_USER)],
)
def test_impossible_users(store: Store, settings: bytes, reason: Reason) -> None:
    """The cluster stays closed rather than open to all."""
    assert run(store, end_import(BACKUP, settings), write(b"a")) == [Invalid(reason), IMPORTING]


def test_many_users(store: Store) -> None:
    """Their settings travel like a large file."""
    settings = b"user root admin \n" + b"".join(b"user user-%d read \n" % number for number in range(10_000))
    run(store, part(1, settings))
    assert run(store, end_import(BACKUP, 1)) == [0]
    assert len(store.users.by_name) == 10_001
    operator = Author(b"", BY_SERVER)
    assert run(store, by(operator, end_import(BACKUP, 1))) == [STAGING_LOST]


def test_importing_a_file_again_updates_its_attributes() -> None:
    store = new_store()
    run(store, begin_import(b"b", 1), import_file(b"a", 1, flags=1), import_file(b"a", 1, flags=2))
    assert flags_of(store.lookup(b"a").attributes) == 2
