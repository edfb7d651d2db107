"""The domains as replicated state."""

from __future__ import annotations

import attrs
import pytest

from fileserver.model.access.domain import DOMAINS_MAX, Domain, domain_for, encode_domains, parse_domains
from fileserver.model.access.users import ADMIN, BY_SERVER, OPERATOR, Author, User
from fileserver.model.commands import BeginImport, EndImport, RemoveDomain, SetDomain
from fileserver.model.errors import DENIED, Invalid, Reason
from fileserver.model.formats.settings import parse_settings, settings_lines
from fileserver.model.schema import to_json
from fileserver.model.settings import ClusterSettings
from tests.support.store.commands import by, new_store, propose, restored, run

pytestmark = pytest.mark.covered
DOMAIN = Domain("a.test", ("a.test",), 1, "sha256:1", "the chain", "the secret")
SET = SetDomain(to_json(DOMAIN))


def domain_named(name, *hosts, **fields):
    return attrs.evolve(DOMAIN, name=name, hosts=hosts or (name,), **fields)


def set_all(store, *domains):
    return run(store, *(propose(SetDomain(to_json(each))) for each in domains))


def restore(store, *domains):
    text = b"".join(settings_lines(ClusterSettings(domains=domains), 10))
    steps = BeginImport(b"backup", 1), EndImport(b"backup", text)
    return run(store, *(by(Author(OPERATOR, BY_SERVER), propose(each)) for each in steps))[-1]


A, B, C = map(domain_named, ("a.test", "b.test", "c.test"))
RENEWED_A = domain_named("a.test", expires_us=2)


def test_a_snapshot_and_the_hash_have_the_domain_but_no_repr_has_its_key():
    store = new_store()
    assert run(store, propose(SET), propose(SET)) == [1, 0]
    copy = restored(store.snapshot())
    assert (copy.domains, copy.state_hash()) == ((DOMAIN,), store.state_hash())
    copy.domains = ()
    assert copy.state_hash() != store.state_hash()
    assert DOMAIN.key not in repr((store, store.domains, SET))


def test_a_folder_admin_can_neither_change_the_domain_nor_confirm_a_guess():
    store = new_store()
    run(store, propose(SET))
    store.users.last_credential = 1
    store.users.put(User(b"anna", 1, b"salt hash", ((ADMIN, b"shop/"),)))
    for command in (SET, SetDomain(b""), RemoveDomain(b"a.test"), BeginImport(b"backup", 1), EndImport(b"backup", b"")):
        assert run(store, by(Author(b"anna", 1), propose(command))) == [DENIED]
    assert store.domains == (DOMAIN,)


@pytest.mark.parametrize("fields", [{"name": "a b"}, {"name": ""}, {"key": "é"}, {"expires_us": 2**62}])
def test_an_invalid_record_enters_neither_directly_nor_through_a_backup(fields):
    domain = attrs.evolve(DOMAIN, **fields)
    assert run(new_store(), propose(SetDomain(to_json(domain)))) == [Invalid(Reason.BAD_DOMAIN)]
    with pytest.raises(ValueError, match="Domain"):
        parse_settings(b"".join(settings_lines(ClusterSettings(domains=[domain]), 9)))


def test_cluster_version_8_refuses_a_backup_with_a_domain():
    settings = ClusterSettings(domains=[DOMAIN])
    with pytest.raises(ValueError, match="unknown field"):
        parse_settings(b"".join(settings_lines(settings, 9)), 8)


def test_names_keep_the_order_in_which_they_were_added():
    store = new_store()
    assert set_all(store, B, A, C, RENEWED_A, B) == [1, 1, 1, 1, 0]
    assert store.domains == restored(store.snapshot()).domains == (B, RENEWED_A, C)
    assert parse_domains(encode_domains(store.domains)) == store.domains
    assert run(store, *[propose(RemoveDomain(b"b.test"))] * 2) == [1, 0]
    set_all(store, B)
    assert store.domains == (RENEWED_A, C, B)
    assert run(store, *[propose(SetDomain(b""))] * 2) == [1, 0]
    assert store.domains == parse_domains(encode_domains(())) == ()


def test_a_full_list_still_accepts_renewals():
    store = new_store()
    others = [domain_named(f"n{number}.test") for number in range(DOMAINS_MAX - 1)]
    assert set_all(store, A, *others) == [1] * DOMAINS_MAX
    assert set_all(store, B, RENEWED_A) == [Invalid(Reason.TOO_MANY_DOMAINS, (DOMAINS_MAX,)), 1]


def test_cluster_version_9_has_one_name():
    store = new_store()
    store.cluster_version = 9
    set_all(store, A, B)
    assert restore(store, C) == 0
    assert store.domains == (B,)


def test_a_restore_adds_the_backups_names_and_keeps_newer_certificates():
    store = new_store()
    set_all(store, C, RENEWED_A)
    assert restore(store, A, B) == 0
    assert store.domains == (RENEWED_A, B, C)


def test_a_restore_drops_the_backups_oldest_names_if_there_are_too_many():
    saved = [domain_named(f"n{number}.test") for number in range(DOMAINS_MAX)]
    store = new_store()
    set_all(store, A, saved[0])
    assert restore(store, *saved) == 0
    assert store.domains == (saved[0], *saved[2:], A)
    for invalid in ((A, A), (A, *saved)):
        assert isinstance(restore(new_store(), *invalid), Invalid)


def test_the_most_specific_valid_certificate_is_chosen():
    own = domain_named("a.test", "*.test", expires_us=10)
    listing = domain_named("b.test", "b.test", "a.test", expires_us=20)
    later_wildcard = domain_named("c.test", "*.test", expires_us=40)
    wildcard = domain_named("d.test", "*.test", expires_us=30)
    domains = [wildcard, later_wildcard, listing, own]
    chosen = [domain_for("A.test.", domains, now_us) for now_us in (0, 10, 20, 40)]
    assert chosen == [own, listing, later_wildcard, own]
    assert domain_for("a.a.test", domains, 0) is None
