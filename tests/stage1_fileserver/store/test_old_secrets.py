"""Tokens and keys that go on working for a while after they were replaced."""

from __future__ import annotations

from io import BytesIO

import cbor2
import pytest

from fileserver.model.access.users import BY_CERTIFICATE, NO_RIGHTS, OLD_SECRETS_MAX, Author
from fileserver.model.commands import BeginImport, Command, EndImport, Proposal, ReplaceSecret, Result, SetKey, SetUser
from fileserver.model.errors import DENIED, Invalid, Reason
from fileserver.model.formats.settings import parse_settings, why_not_storable
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.batches import encode_batch
from fileserver.store.formats.snapshot_chunks import USERS, BadSnapshot
from fileserver.store.store import Store
from tests.support.store.commands import SECOND_US, WITH_ORIGINS, restored, saved_settings
from tests.support.store.users import AS_OPERATOR, hashed


def run(store: Store, command: Command, author: Author = AS_OPERATOR) -> Result:
    (result,) = store.apply(0, 1, BytesIO(encode_batch([Proposal((command,), author=author)], 4)))
    return result


def rotate(store: Store, letter: bytes, seconds: int) -> None:
    """Give anna a token and a key that consist of this letter."""
    assert run(store, ReplaceSecret(b"anna", hashed(letter), False, seconds)) == 0
    assert run(store, ReplaceSecret(b"anna", letter * 16, True, seconds)) == 0


def tokens(store: Store) -> str:
    return "".join(each for each in "abcdefgh" if store.users.sign_in(b"anna", each.encode()))


def keys(store: Store) -> str:
    anna = store.users.by_name[b"anna"]
    return b"".join(sorted([anna.key[:1], *(each.secret[:1] for each in anna.old_secrets if each.is_key)])).decode()


def new_store() -> Store:
    store = Store()
    store.upgrade(4)
    return store


@pytest.fixture
def store() -> Store:
    """A store in which anna has the token and the key "a"."""
    store = new_store()
    run(store, SetUser(b"root", b"admin ", exists=False))
    run(store, SetUser(b"anna", b"write a/", exists=False))
    rotate(store, b"a", 100)
    assert store.next_deadline_us() is None
    return store


def test_the_old_secrets_end_at_their_deadline_also_after_a_snapshot(store: Store) -> None:
    anna = store.users.by_name[b"anna"]
    authors = Author(b"anna", anna.credential), Author(b"anna", anna.key_credential)
    rotate(store, b"b", 10)
    run(store, SetUser(b"anna", b"write b/", exists=True))
    copy = restored(store.snapshot(), store.cluster_version)
    assert copy.state_hash() == store.state_hash()
    for each in store, copy:
        assert each.next_deadline_us() == 10 * SECOND_US
        each.advance(10 * SECOND_US - 1)
        assert tokens(each) == keys(each) == "ab"
        assert all(each.users.rights(author) is not NO_RIGHTS for author in authors)
        each.advance(10 * SECOND_US)
        assert tokens(each) == keys(each) == "b"
        assert all(each.users.rights(author) is NO_RIGHTS for author in authors)
        assert each.next_deadline_us() is None


def test_repeating_a_rotation_neither_signs_out_nor_prolongs(store: Store) -> None:
    rotate(store, b"b", 10)
    before = store.users.by_name[b"anna"]
    store.advance(5 * SECOND_US)
    rotate(store, b"b", 10)
    assert store.users.by_name[b"anna"] == before
    rotate(store, b"b", 0)
    assert tokens(store) == keys(store) == "b"
    assert store.users.sign_in(b"anna", b"b") == before.credential


def test_a_second_rotation_keeps_the_secret_that_is_still_deployed(store: Store) -> None:
    rotate(store, b"b", 10)
    rotate(store, b"c", 20)
    assert tokens(store) == keys(store) == "abc"
    store.advance(10 * SECOND_US)
    assert tokens(store) == keys(store) == "bc"
    for letter in b"defg":
        rotate(store, bytes([letter]), 20)
    assert tokens(store) == keys(store) == "abcdefg"[-1 - OLD_SECRETS_MAX :]


def test_going_back_to_the_old_secret_keeps_its_clients_signed_in(store: Store) -> None:
    credential = store.users.sign_in(b"anna", b"a")
    rotate(store, b"b", 10)
    rotate(store, b"a", 0)
    store.advance(20 * SECOND_US)
    assert (tokens(store), keys(store), store.users.sign_in(b"anna", b"a")) == ("a", "a", credential)


def test_a_plain_replacement_ends_all_secrets_of_its_kind(store: Store) -> None:
    rotate(store, b"b", 10)
    run(store, SetKey(b"anna", b""))
    assert (tokens(restored(store.snapshot())), keys(store)) == ("ab", "")
    rotate(store, b"c", 10)
    rotate(store, b"d", 10)
    run(store, SetUser(b"anna", b"token " + hashed(b"e"), exists=True))
    assert (tokens(store), keys(store)) == ("e", "cd")


def test_a_key_is_no_token(store: Store) -> None:
    rotate(store, b"b", 10)
    assert not store.users.sign_in(b"anna", b"a" * 16)


def test_refusals(store: Store) -> None:
    anna = Author(b"anna", store.users.sign_in(b"anna", b"a"))
    assert run(store, ReplaceSecret(b"anna", hashed(b"b"), False, 5), anna) == DENIED
    assert run(store, ReplaceSecret(b"nobody", hashed(b"b"), False, 5)) == Invalid(Reason.NO_USER)
    assert run(store, ReplaceSecret(b"anyone", hashed(b"b"), False, 5)) == Invalid(Reason.BAD_USER)
    assert run(store, ReplaceSecret(b"anna", hashed(b"b") + b"\nadmin", False, 5)) == Invalid(Reason.BAD_USER)
    assert run(store, ReplaceSecret(b"anna", b"short", True, 5)) == Invalid(Reason.BAD_KEY)
    assert tokens(store) == keys(store) == "a"


@pytest.mark.parametrize("with_keys", [False, True])
@pytest.mark.parametrize("dump_format", [WITH_ORIGINS, SUPPORTED_VERSION])
def test_a_restore_continues_the_overlap(store: Store, with_keys: bool, dump_format: int) -> None:
    rotate(store, b"b", 10)
    text = saved_settings(store, 4 * SECOND_US, with_keys=with_keys, dump_format=dump_format)
    assert why_not_storable(text) is None
    assert (b"a" * 16 in text) == with_keys
    new = new_store()
    new.upgrade(SUPPORTED_VERSION)
    new.advance(100 * SECOND_US)
    run(new, BeginImport(b"backup", 5))
    assert run(new, EndImport(b"backup", text)) == 0
    assert (tokens(new), keys(new), new.next_deadline_us()) == ("ab", "ab" * with_keys, 106 * SECOND_US)
    later = parse_settings(saved_settings(store, 10 * SECOND_US, dump_format=dump_format))
    assert not any(user.old_secrets for user in later.users)


def test_damaged_old_secrets_are_refused(store: Store) -> None:
    assert why_not_storable(b"old-key anna 5 secret\n" * 9)
    assert why_not_storable(b"old-key anna -5 secret\n")
    rotate(store, b"b", 10)
    chunks = [cbor2.loads(chunk) for chunk in store.snapshot()]
    next(chunk for chunk in chunks if chunk[0] == USERS)[2][-1][2] = "soon"
    with pytest.raises(BadSnapshot, match="old secret"):
        restored(map(cbor2.dumps, chunks))


def test_the_credentials_of_full_admins(store: Store) -> None:
    others = [AS_OPERATOR, Author(b"root", BY_CERTIFICATE)]
    assert [*dict(store.users.full_admins())] == others
    run(store, SetUser(b"anna", b"admin ", exists=True))
    rotate(store, b"b", 10)
    annas = [each for each, _ in store.users.full_admins() if each not in others]
    assert len({*annas}) == 5  # A certificate, two tokens and two keys.
    assert all(store.users.rights(each).has_all for each in annas)
