"""The domain as replicated state."""

from __future__ import annotations

import attrs
import pytest

from fileserver.model.access.domain import Domain
from fileserver.model.access.users import ADMIN, Author, User
from fileserver.model.commands import BeginImport, EndImport, SetDomain
from fileserver.model.errors import DENIED, Invalid, Reason
from fileserver.model.formats.settings import parse_settings, settings_lines
from fileserver.model.schema import to_json
from fileserver.model.settings import ClusterSettings
from tests.support.store.commands import by, new_store, propose, restored, run

pytestmark = pytest.mark.covered
DOMAIN = Domain("a.test", ("a.test",), 1, "sha256:1", "the chain", "the secret")
SET = SetDomain(to_json(DOMAIN))


def test_a_snapshot_and_the_hash_have_the_domain_but_no_repr_has_its_key():
    store = new_store()
    assert run(store, propose(SET), propose(SET)) == [1, 0]
    copy = restored(store.snapshot())
    assert (copy.domain, copy.state_hash()) == (DOMAIN, store.state_hash())
    copy.domain = None
    assert copy.state_hash() != store.state_hash()
    assert DOMAIN.key not in repr((store, store.domain, SET))


def test_a_folder_admin_can_neither_change_the_domain_nor_confirm_a_guess():
    store = new_store()
    run(store, propose(SET))
    store.users.last_credential = 1
    store.users.put(User(b"anna", 1, b"salt hash", ((ADMIN, b"shop/"),)))
    for command in (SET, SetDomain(b""), BeginImport(b"backup", 1), EndImport(b"backup", b"")):
        assert run(store, by(Author(b"anna", 1), propose(command))) == [DENIED]
    assert store.domain == DOMAIN


@pytest.mark.parametrize("fields", [{"name": "a b"}, {"name": ""}, {"key": "é"}, {"expires_us": 2**62}])
def test_an_invalid_record_enters_neither_directly_nor_through_a_backup(fields):
    domain = attrs.evolve(DOMAIN, **fields)
    assert run(new_store(), propose(SetDomain(to_json(domain)))) == [Invalid(Reason.BAD_DOMAIN)]
    with pytest.raises(ValueError, match="Domain"):
        parse_settings(b"".join(settings_lines(ClusterSettings(domain=domain), 9)))


def test_the_previous_version_never_sees_a_domain():
    settings = ClusterSettings(domain=DOMAIN)
    assert b"domain" not in b"".join(settings_lines(settings, 8))
    with pytest.raises(ValueError, match="unknown field"):
        parse_settings(b"".join(settings_lines(settings, 9)), 8)
