"""The dates of secrets, and revoking secrets."""

from io import BytesIO

import pytest

from fileserver.model.access.revocations import HASHES_MAX
from fileserver.model.access.users import ANONYMOUS, BY_CERTIFICATE, NO_RIGHTS, Author
from fileserver.model.commands import (
    BeginImport,
    EndImport,
    Proposal,
    RemoveUser,
    ReplaceSecret,
    RevokeSecrets,
    SetKey,
    SetUser,
)
from fileserver.model.errors import DENIED, Invalid, Reason
from fileserver.model.formats.settings import parse_settings
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.tables import revocation_table
from tests.support.store.commands import SECOND_US, WITH_ORIGINS, restored, saved_settings
from tests.support.store.users import AS_OPERATOR, hashed


def run(store, command, date=1, author=AS_OPERATOR):
    batch = encode_batch([Proposal((command,), author=author)], store.cluster_version, date_us=date)
    (result,) = store.apply(0, 1, BytesIO(batch))
    return result


def new_store(version):
    store = Store()
    store.upgrade(version)
    return store


def dates(store, name=b"anna"):
    user = store.users.by_name[name]
    return [user.dates.get(each) for each in user.credentials]


@pytest.fixture
def store():
    """Anna and Ben each have a token from before the upgrade, a newer one, and two keys."""
    store = new_store(4)
    for name, permission in ((b"root", b"admin "), (b"anna", b"admin a/"), (b"ben", b"write b/")):
        assert run(store, SetUser(name, b"%b\ntoken %b" % (permission, hashed(b"old")), exists=False)) == 0
    store.upgrade(5)
    for date, secret, is_key in ((10, hashed(b"new"), False), (20, b"a" * 16, True), (30, b"b" * 16, True)):
        for name in (b"anna", b"ben"):
            assert run(store, ReplaceSecret(name, secret, is_key, 60), date) == 0
    return store


def test_each_secret_keeps_the_date_at_which_it_was_set(store):
    assert dates(store) == [10, 30, None, 20]
    run(store, SetUser(b"anna", b"read a/", exists=True), 40)
    run(store, ReplaceSecret(b"anna", hashed(b"old"), False, 60), 50)
    assert dates(store) == dates(restored(store.snapshot())) == [None, 30, 20, 10]
    assert restored(store.snapshot(), store.cluster_version).users.digest == store.users.digest
    store.advance(100 * SECOND_US)
    assert [*store.users.by_name[b"anna"].dates.values()] == [30]


@pytest.mark.parametrize(
    ("version", "with_keys", "expected"),
    [(5, True, [10, 30, None, 20]), (5, False, [10, None, None]), (4, True, [None] * 4)],
)
def test_a_restore_keeps_the_dates(store, version, with_keys, expected):
    text, new = saved_settings(store, with_keys=with_keys, dump_format=WITH_ORIGINS), new_store(version)
    assert len(text) <= store.users.size_bytes
    run(new, BeginImport(b"backup", 0), 99)
    assert run(new, EndImport(b"backup", text), 99) == 0
    assert dates(new) == expected


def test_a_restore_ignores_the_dates_of_a_user_who_is_missing(store):
    text, new = saved_settings(store, with_keys=True, dump_format=WITH_ORIGINS), new_store(5)
    assert b"dates ben" in text
    run(new, BeginImport(b"backup", 0), 99)
    assert run(new, EndImport(b"backup", text.replace(b"dates ben", b"dates bob")), 99) == 0
    assert (b"bob" in new.users.by_name, dates(new, b"ben")) == (False, [None] * 4)


@pytest.mark.parametrize("rest", [b"dates anna x", b"dates anna -1", b"dates anna " + b"9" * 30, b"dates"])
def test_malformed_dates_are_ignored_as_by_the_previous_release(rest):
    assert parse_settings(b"rows 3 %b\n" % rest) == parse_settings(b"rows 3\n")


@pytest.mark.parametrize(("name", "bens_working"), [(b"anna", 4), (b"", 1)])
def test_only_the_present_token_outlasts_a_revocation(store, name, bens_working):
    authors = {it: [Author(it, each) for each in store.users.by_name[it].credentials] for it in (b"anna", b"ben")}
    assert run(store, RevokeSecrets(name), 40) == 0
    for each in (store, restored(store.snapshot())):
        working = {it: [one for one in own if each.users.rights(one) is not NO_RIGHTS] for it, own in authors.items()}
        assert working == {b"anna": authors[b"anna"][:1], b"ben": authors[b"ben"][:bens_working]}
        assert each.admissions.revoked_us == (0 if name else 40)
    (anna,) = (user for user in parse_settings(saved_settings(store, with_keys=True)).users if user.name == b"anna")
    assert not anna.key
    assert not anna.old_secrets
    run(store, SetKey(b"anna", b"b" * 16), 50)
    assert store.users.rights(authors[b"anna"][1]) is NO_RIGHTS, "the same key must not revive old connections"


def test_an_admin_of_a_folder_revokes_only_its_users(store):
    anna = Author(b"anna", store.users.sign_in(b"anna", b"new"))
    for name in (b"", b"ben", b"root"):
        assert run(store, RevokeSecrets(name), author=anna) == DENIED
    assert run(store, RevokeSecrets(b"nobody"), author=anna) == Invalid(Reason.NO_USER)
    assert run(store, RevokeSecrets(b"anna"), author=anna) == 0


@pytest.mark.parametrize("author", [Author(b"carl", BY_CERTIFICATE), ANONYMOUS])
@pytest.mark.parametrize("ending", ["revoke", "demote", "remove"])
def test_what_a_join_token_was_signed_for_never_comes_back(store, author, ending):
    name = author.name or b"anyone"
    run(store, SetUser(name, b"admin ", exists=not author.name), 40)
    signed_for = author, dict(store.users.full_admins())[author]
    run(store, SetUser(name, b"admin \nread x/", exists=True), 50)
    assert signed_for in restored(store.snapshot()).users.full_admins()
    endings = {"revoke": RevokeSecrets(name), "demote": SetUser(name, b"read ", True), "remove": RemoveUser(name)}
    assert run(store, endings[ending], 60) == 0
    assert run(store, SetUser(name, b"admin ", exists=ending != "remove"), 60) == 0
    assert signed_for not in store.users.full_admins()


@pytest.mark.covered
@pytest.mark.parametrize("version", [8, 9])
def test_revocations_are_recorded_from_version_9(store, version):
    store.upgrade(version)
    run(store, RevokeSecrets(b""))
    record = restored(store.snapshot()).users.revoked.of(b"ben")
    assert [*map(record.include, (b"old", b"a" * 16, b"b" * 16))] == [version == 9] * 3
    assert not record.include(b"new")
    assert (run(store, SetUser(b"ben", b"no-permissions", exists=True)) == 0) == (version == 9)


@pytest.mark.covered
def test_the_oldest_revocations_are_forgotten_and_so_are_reinstated_keys(store, monkeypatch):
    monkeypatch.setattr(revocation_table, "NAMES_MAX", 1)
    store.upgrade(9)
    revoked = store.users.revoked
    keys = [b"%020d" % number for number in range(HASHES_MAX + 2)]
    for key in keys:
        run(store, SetKey(b"ben", key))
    assert [*filter(revoked.of(b"ben").include, keys)] == keys[1:-1]
    for key, names in ((keys[0], [b"ben"]), (b"", [b"root"]), (keys[0], [])):
        run(store, SetKey(b"root", key))
        assert [*revoked.by_name] == names
    assert revoked.digest == 0
