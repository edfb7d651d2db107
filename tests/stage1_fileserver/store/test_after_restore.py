"""A restored store remembers what is left to do."""

import pytest

from fileserver.model.access.domain import Domain
from fileserver.model.access.revocations import RevokedSecrets, working_hashes
from fileserver.model.access.users import ADMIN, BY_SERVER, OPERATOR, Author, User
from fileserver.model.commands import (
    BeginImport,
    EndImport,
    RemoveUser,
    ReplaceSecret,
    RevokeSecrets,
    SetDomain,
    SetKey,
)
from fileserver.model.formats.settings import settings_lines
from fileserver.model.schema import to_json
from fileserver.model.settings import ClusterSettings
from tests.support.store.commands import by, new_store, propose, restored, run

DATE_US = 1_800_000_000 * 10**6
KEY = b"k" * 20


@pytest.mark.parametrize(
    "remedy",
    [
        SetKey(b"shop", KEY),
        ReplaceSecret(b"shop", KEY, True, 0),
        RevokeSecrets(b"shop"),
        *map(RemoveUser, (b"shop", b"")),
    ],
)
def test_the_date_and_the_missing_keys_survive_a_restart(remedy):
    users = [User(b"root", 1, b"salt hash", ((ADMIN, b""),)), User(b"shop", 0, b"", (), key_credential=2, key=KEY)]
    settings = ClusterSettings([user.for_backup(0, with_keys=False) for user in users])
    store = new_store()
    text = b"".join(settings_lines(settings, store.cluster_version))
    run(store, propose(BeginImport(b"backup", 5)), propose(EndImport(b"backup", text)), date_us=DATE_US)
    store = restored(store.snapshot())
    assert (store.last_restore_us, store.last_backup_us) == (DATE_US, 0)
    assert store.users.first_awaiting_keys() == ["shop"]
    run(store, by(Author(OPERATOR, BY_SERVER), propose(remedy)))
    assert store.users.first_awaiting_keys() == []


def load(store, settings):
    text = b"".join(settings_lines(settings, store.cluster_version))
    assert run(store, propose(BeginImport(b"backup", 5)), propose(EndImport(b"backup", text)))[-1] == 0


def test_a_backup_without_keys_does_not_replace_the_new_certificate():
    domain = Domain("a.test", ("a.test",), 1, "sha256:1", "the chain", "the secret")
    saved = domain.for_backup(with_keys=False)
    assert not saved.key
    store = new_store()
    run(store, propose(SetDomain(to_json(domain))))
    load(store, ClusterSettings(domains=[saved]))
    assert store.domains == (domain,)


def test_a_revoked_key_stays_revoked():
    hashes = working_hashes(User(b"shop", 0, b"", (), key_credential=2, key=KEY))
    store = new_store()
    load(store, ClusterSettings(revoked=[RevokedSecrets(b"shop", tuple(hashes))]))
    assert store.users.revoked.by_name[b"shop"].include(KEY)
