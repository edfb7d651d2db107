"""Users and permissions as part of the replicated state."""

from __future__ import annotations

import pytest

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.access.users import ALL_RIGHTS, BY_CERTIFICATE, BY_SERVER, NO_RIGHTS, Author, Rights
from fileserver.model.commands import (
    ANY_VERSION,
    Aborted,
    AddKey,
    BeginImport,
    Checkpoint,
    Extend,
    Fetch,
    Flush,
    Increment,
    Prepend,
    Proposal,
    Result,
    SetKey,
    SetUser,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import (
    DENIED,
    STAGING_LOST,
    Invalid,
    Reason,
)
from fileserver.store.formats.snapshot_chunks import USERS, decode_chunk
from fileserver.store.store import Store
from tests.support.store.commands import (
    append,
    by,
    cas,
    check,
    content_of_file,
    delete,
    new_store,
    once,
    part,
    propose,
    quota,
    restored,
    run,
    together,
    touch,
    write,
)
from tests.support.store.users import add, change, remove, run_by, signed_in, token


@pytest.fixture
def store() -> Store:
    """A store with an admin and without permissions for everybody."""
    store = new_store()
    run(store, add(b"root", b"admin"))
    assert run_by(store, b"root", remove(b"anyone")) == [0]
    return store


def test_without_users_everything_is_allowed() -> None:
    store = new_store()
    assert store.users.rights(None) == ALL_RIGHTS
    assert run(store, by(Author(b"anna", 7), write(b"x"))) == [1]


def test_the_first_user_has_to_be_an_admin_and_shuts_out_everybody_else() -> None:
    store = new_store()
    assert run(store, add(b"anna", b"write conf/")) == [Invalid(Reason.NO_ADMIN)]
    assert run(store, add(b"anna", b"admin conf/")) == [Invalid(Reason.NO_ADMIN)]
    assert run(store, add(b"root", b"admin")) == [0]
    assert run(store, write(b"x")) == [DENIED]
    assert run_by(store, b"root", change(b"anyone", b"write")) == [0]
    assert run(store, write(b"x")) == [1]
    assert run(store, add(b"eve", b"admin")) == [DENIED]
    assert run(store, remove(b"anyone")) == [DENIED]
    assert run_by(store, b"root", remove(b"anyone")) == [0]
    assert run(store, write(b"x")) == [DENIED]


@pytest.mark.parametrize(
    ("prefix", "allowed", "denied"),
    [
        (b"conf/", b"conf/ conf/app conf/app/x", b"conf conf2 con cond/ Conf/x /conf/"),
        (b"conf", b"conf conf/ conf/app conf2 config", b"con cof Conf"),
        (b"", b"conf x /", b""),
        ("é/".encode(), "é/x".encode(), "e/x è/x É/x".encode()),
    ],
)
def test_prefixes(store: Store, prefix: bytes, allowed: bytes, denied: bytes) -> None:
    run_by(store, b"root", add(b"anna", b"write " + prefix))
    for name in allowed.split():
        assert isinstance(run_by(store, b"anna", write(name))[0], int)
    for name in denied.split():
        assert run_by(store, b"anna", write(name)) == [DENIED]
        assert store.lookup(name) is None


@pytest.mark.parametrize(
    "command",
    [
        write(b"x"),
        cas(b"x", 1),
        cas(b"y", 0),
        delete(b"x"),
        append(b"x", b"more"),
        append(b"y", b"more"),
        touch(b"x", 5),
        propose(Fetch(b"x", 5)),
        propose(Flush(0)),
        propose(BeginImport(b"backup", 7)),
        quota(b"", 1),
        propose(Checkpoint(b"name")),
        propose(Increment(b"x", b"+1")),
        propose(Extend(b"x", b"", ANY_VERSION, 9)),
        propose(Prepend(b"x", b"", ANY_VERSION, 9)),
        write(b"x", 7),
        remove(b"root"),
        remove(b""),
        add(b"friend", b"read x"),
        change(b"reader", b"write"),
        change(b"root", b"token "),
    ],
)
def test_readers_change_nothing(store: Store, command: Proposal) -> None:
    run_by(store, b"root", write(b"x", b"1"))
    run_by(store, b"root", add(b"reader", b"read"))
    before = store.state_hash()
    assert run_by(store, b"reader", command) == [DENIED]
    assert run(store, command) == run(store, once(b"client", 1, command)) == [DENIED]
    assert store.state_hash() == before


def test_a_transaction_is_denied_as_a_whole(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"write mine/", b"read ours/"))
    run_by(store, b"root", write(b"ours/x"))
    theirs = together(write(b"mine/a", b"1"), write(b"ours/x", b"2"))
    assert run_by(store, b"anna", theirs) == [Aborted(DENIED, 1)]
    assert run_by(store, b"anna", together(write(b"mine/a", b"1"), check(b"secret", 0))) == [Aborted(DENIED, 1)]
    assert store.lookup(b"mine/a") is None
    assert run_by(store, b"anna", together(write(b"mine/a", b"1"), check(b"ours/x", 1))) == [2]


def test_a_denial_in_a_transaction_wins_over_an_earlier_refusal(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"write mine/"))
    assert run_by(store, b"anna", together(delete(b"mine/none"), touch(b"theirs", 1))) == [Aborted(DENIED, 1)]


def test_a_denial_wins_over_an_import(store: Store) -> None:
    run_by(store, b"root", propose(BeginImport(b"backup", 7)))
    assert run(store, write(b"x"), together(write(b"x"))) == [DENIED, Aborted(DENIED, 0)]


def test_credentials_end_with_the_token_or_the_user(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"write"))
    old = signed_in(store, b"anna")
    run_by(store, b"root", change(b"anna", b"write x"))
    assert run(store, by(old, write(b"x"))) == [1]
    assert run(store, by(old, write(b"y"))) == [DENIED]
    run_by(store, b"root", change(b"anna", b"token salt " + hash_token(b"salt", b"new")))
    assert run(store, by(old, write(b"x"))) == [DENIED]
    assert store.users.sign_in(b"anna", b"token of anna") == 0
    new = Author(b"anna", store.users.sign_in(b"anna", b"new"))
    assert run(store, by(new, write(b"x"))) == [2]
    run_by(store, b"root", remove(b"anna"))
    assert run(store, by(new, write(b"x"))) == [DENIED]
    run_by(store, b"root", add(b"anna", b"write"))
    assert run(store, by(new, write(b"x"))) == run(store, by(old, write(b"x"))) == [DENIED]


def test_credentials_stay_different_when_all_users_are_removed(store: Store) -> None:
    old = signed_in(store, b"root")
    assert run(store, by(old, remove(b""))) == [0]
    assert run(store, write(b"x")) == [1]
    run(store, add(b"root", b"admin"))
    assert run(store, by(old, remove(b"anyone"))) == [DENIED]


def test_certificates_and_the_operator(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"write a"))
    certified = Author(b"anna", BY_CERTIFICATE)
    assert run(store, by(certified, write(b"a"))) == [1]
    assert run(store, by(certified, write(b"b"))) == [DENIED]
    assert run(store, by(Author(b"unknown", BY_CERTIFICATE), write(b"a"))) == [DENIED]
    assert run(store, by(Author(b"operator", BY_SERVER), change(b"root", token(b"root")))) == [0]


def test_someone_always_has_all_permissions(store: Store) -> None:
    assert run_by(store, b"root", remove(b"root")) == [Invalid(Reason.NO_ADMIN)]
    assert run_by(store, b"root", change(b"root", b"write")) == [Invalid(Reason.NO_ADMIN)]
    assert run_by(store, b"root", add(b"anna", b"admin")) == [0]
    assert run_by(store, b"anna", remove(b"root")) == [0]


def test_admins_of_a_prefix_manage_only_that(store: Store) -> None:
    run_by(store, b"root", add(b"lead", b"admin conf/", b"read logs/"))
    run_by(store, b"root", add(b"bob", b"write conf/app/", b"read logs/"))
    assert run_by(store, b"lead", add(b"anna", b"write conf/app/")) == [0]
    assert run_by(store, b"lead", change(b"anna", b"admin conf/")) == [0]
    for command in (
        add(b"eve", b"read conf"),
        add(b"eve", b"read logs/"),
        add(b"eve"),
        change(b"anna", b"read"),
        change(b"bob", b"read conf/"),
        change(b"bob", token(b"eve")),
        change(b"root", token(b"eve")),
        change(b"lead", b"admin"),
        remove(b"root"),
        remove(b"bob"),
    ):
        assert run_by(store, b"lead", command) == [DENIED]
    assert run_by(store, b"lead", remove(b"anna")) == [0]


@pytest.mark.parametrize(
    "command",
    [
        add(b"operator", b"admin"),
        add(b"anyone2", b"owner x"),
        add(b"anna", b"read a b"),
        add(b"anna", b"requests many"),
        add(b"", b"read"),
        add(b"a" * 65, b"read"),
        change(b"root", b"\xff"),
    ],
)
def test_wrong_settings(store: Store, command: Proposal) -> None:
    assert run_by(store, b"root", command) == [Invalid(Reason.BAD_USER)]


def test_users_that_exist_or_not(store: Store) -> None:
    assert run_by(store, b"root", add(b"root", b"read")) == [Invalid(Reason.USER_EXISTS)]
    assert run_by(store, b"root", change(b"anna", b"read")) == [Invalid(Reason.NO_USER)]
    assert run_by(store, b"root", remove(b"anna")) == [Invalid(Reason.NO_USER)]


def test_the_history_has_the_user_and_no_other_name(store: Store) -> None:
    run_by(store, b"root", propose(SetUser(b"anyone", b"write", exists=False)))
    run_by(store, b"root", write(b"x"))
    run(store, by(Author(b"root", 0), write(b"x")))
    assert [event.client for event in store.history.changes(1, 3)] == [b"root", b""]


def test_clients_of_different_users_have_different_numbers(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"write"))
    assert run_by(store, b"root", once(b"job", 1, write(b"x", b"1"))) == [1]
    assert run_by(store, b"anna", once(b"job", 1, write(b"x", b"2"))) == [2]
    assert run_by(store, b"root", once(b"job", 1, write(b"x", b"1"))) == [1]
    assert content_of_file(store, b"x") == b"2"


def test_a_late_copy_of_a_denied_change_is_not_made(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"read"))
    assert run_by(store, b"anna", once(b"job", 1, write(b"x"))) == [DENIED]
    run_by(store, b"root", change(b"anna", b"write"))
    assert run_by(store, b"anna", once(b"job", 1, write(b"x"))) == [DENIED]
    assert run_by(store, b"anna", once(b"job", 2, write(b"x"))) == [1]


def test_a_denied_upload_is_dropped(store: Store) -> None:
    run(store, part(1, b"x" * PIECE_BYTES), part(1, b"y"))
    assert run(store, write(b"x", 1)) == [DENIED]
    assert run_by(store, b"root", write(b"x", 1)) == [STAGING_LOST]


def test_snapshots_have_the_users(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"write a", b"read b", b"requests 50"))
    for number in range(2000):
        run_by(store, b"root", add(b"u%d" % number, b"read " + b"x" * 200))
    chunks = [*store.snapshot()]
    copy = restored(chunks)
    assert max(map(len, chunks)) < 2 * PIECE_BYTES
    assert copy.state_hash() == store.state_hash()
    assert copy.users.by_name == store.users.by_name
    assert copy.users.last_credential == store.users.last_credential


def test_snapshots_have_users_without_tokens() -> None:
    store = new_store()
    run(store, propose(SetUser(b"root", b"admin", exists=False)))
    copy = restored(store.snapshot())
    assert copy.users.by_name == store.users.by_name
    assert copy.state_hash() == store.state_hash() != new_store().state_hash()


def test_snapshots_without_users_are_as_before() -> None:
    store = new_store()
    run(store, write(b"x"))
    assert USERS not in {decode_chunk(chunk)[0] for chunk in store.snapshot()}


def test_the_prefixes_that_can_be_read() -> None:
    rights = Rights.of([(b"read", b"a/"), (b"write", b"a/b/"), (b"read", b"c"), (b"admin", b"ab")])
    assert rights.read == (b"a/", b"ab", b"c")
    assert rights.readable(b"") == (b"a/", b"ab", b"c")
    assert rights.readable(b"a") == (b"a/", b"ab")
    assert rights.readable(b"a/b") == (b"a/b",)
    assert rights.readable(b"b") == NO_RIGHTS.readable(b"") == ()


@pytest.mark.parametrize(("cluster_version", "results", "clients"), [(1, [0], 1), (2, [DENIED], 0)])
def test_empty_transactions_need_some_permission_from_cluster_version_2_on(
    cluster_version: int, results: list[Result], clients: int
) -> None:
    """Servers of release 0.2.0 accept them, and all servers have to agree."""
    store = new_store()
    store.upgrade(cluster_version)
    run(store, add(b"root", b"admin"), by(Author(b"operator", BY_SERVER), remove(b"anyone")))
    assert run(store, once(b"anybody", 1, together())) == results
    assert len(store.clients) == clients


KEY = b"0123456789abcdef"


def with_key(store: Store, name: bytes, key: bytes = KEY) -> Author:
    assert run_by(store, b"root", propose(SetKey(name, key))) == [0]
    return Author(name, store.users.by_name[name].key_credential)


def test_keys_and_tokens_are_replaced_separately(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"write"))
    by_token, old, new = signed_in(store, b"anna"), with_key(store, b"anna"), with_key(store, b"anna")
    assert run(store, *(by(each, write(b"x")) for each in (by_token, old, new))) == [1, DENIED, 2]
    run_by(store, b"root", change(b"anna", token(b"anna")))
    assert run(store, *(by(each, write(b"x")) for each in (by_token, new))) == [DENIED, 3]
    with_key(store, b"anna", b"")
    assert run(store, by(new, write(b"x"))) == [DENIED]


def test_a_key_is_set_by_an_admin_of_its_user(store: Store) -> None:
    run_by(store, b"root", add(b"anna", b"admin conf/"))
    run_by(store, b"root", propose(SetUser(b"anyone", b"read public/", exists=False)))
    assert run_by(store, b"anna", propose(SetKey(b"root", KEY))) == [DENIED]
    assert run(store, propose(SetKey(b"nobody", KEY))) == [DENIED]
    assert run_by(store, b"root", propose(SetKey(b"nobody", KEY))) == [Invalid(Reason.NO_USER)]
    for name, key in ((b"anyone", KEY), (b"anna", b"short"), (b"anna", KEY + b"\n")):
        assert run_by(store, b"root", propose(SetKey(name, key))) == [Invalid(Reason.BAD_KEY)]


def test_adding_a_key_never_replaces_one(store: Store) -> None:
    assert run_by(store, b"root", propose(AddKey(b"root", KEY))) == [0]
    before = store.users.by_name[b"root"]
    assert run_by(store, b"root", propose(AddKey(b"root", KEY[::-1]))) == [0]
    assert (before.key, store.users.by_name[b"root"]) == (KEY, before)


def test_snapshots_have_keys(store: Store) -> None:
    author = with_key(store, b"root")
    copy = restored(store.snapshot())
    assert copy.users.by_name[b"root"].key == KEY
    assert copy.users.rights(author) == ALL_RIGHTS
    assert copy.state_hash() == store.state_hash()
    assert KEY.decode() not in repr((copy.users.by_name, SetKey(b"root", KEY)))
