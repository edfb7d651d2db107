"""What servers agree on in order to admit new ones: join tokens, ids, and who may change the members."""

import pytest

from fileserver.model.access.admissions import Admissions
from fileserver.model.access.users import ADMIN, BY_SERVER, OPERATOR, Author, User
from fileserver.model.commands import (
    BeginImport,
    EndImport,
    Proposal,
    RemoveUser,
    ReserveServerId,
    RestrictMembers,
    RevokeInvitations,
)
from fileserver.model.errors import DENIED, Denied, Reason
from fileserver.model.formats.settings import parse_settings, settings_lines
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import MEMBERS_RESTRICTED_SINCE
from tests.support.store.commands import by, new_store, propose, restored, run

pytestmark = pytest.mark.covered
RESTRICT = propose(RestrictMembers(is_restricted=True))
LIFT = propose(RestrictMembers(is_restricted=False))
ROOT = Author(b"root", 1)
FOLDER_ADMIN = Author(b"anna", 2)
THE_OPERATOR = Author(OPERATOR, BY_SERVER)
RESTRICTED = Denied(Reason.MEMBERS_RESTRICTED)


def store_with_admins():
    store = new_store()
    store.users.put(User(b"root", 1, b"salt hash", ((ADMIN, b""),)))
    store.users.put(User(b"anna", 2, b"salt hash", ((ADMIN, b"anna/"),)))
    return store


def test_no_id_is_used_twice_and_snapshots_keep_the_numbers():
    store = new_store()
    hashes = {store.state_hash()}
    for command, result in (
        (ReserveServerId(2), 2),
        (ReserveServerId(2), 3),
        (ReserveServerId(7), 7),
        (RevokeInvitations(), 0),
    ):
        assert [*run(store, Proposal((command,)))] == [result]
        hashes.add(store.state_hash())
    assert len(hashes) == 5
    assert restored(store.snapshot()).admissions == Admissions(revocations=1, last_server_id=7)


def test_an_admin_of_all_files_restricts_and_only_the_operator_lifts():
    store = store_with_admins()
    assert run(store, by(FOLDER_ADMIN, RESTRICT), by(ROOT, LIFT), by(ROOT, RESTRICT)) == [DENIED, 0, 1]
    store = restored(store.snapshot())
    assert run(store, by(ROOT, LIFT), by(THE_OPERATOR, LIFT), by(THE_OPERATOR, LIFT)) == [RESTRICTED, 1, 0]


def test_only_the_first_restriction_revokes_join_tokens():
    store = store_with_admins()
    assert run(store, by(ROOT, RESTRICT), by(ROOT, RESTRICT), by(THE_OPERATOR, RESTRICT)) == [1, 0, 0]
    assert store.admissions.revocations == 1


@pytest.mark.parametrize("author", [None, ROOT, Author(OPERATOR, 0), Author(OPERATOR, 1)])
def test_removing_all_users_promotes_nobody_to_operator(author):
    store = store_with_admins()
    assert run(store, by(ROOT, RESTRICT), by(ROOT, propose(RemoveUser(b"")))) == [1, 0]
    assert run(store, by(author, LIFT)) == [RESTRICTED]


@pytest.mark.parametrize(("before", "in_backup"), [(False, True), (True, False), (True, True)])
def test_a_restore_sets_the_restriction_but_never_lifts_it(before, in_backup):
    store = new_store()
    run(store, propose(RestrictMembers(before)))
    text = b"".join(settings_lines(ClusterSettings(members_restricted=in_backup), MEMBERS_RESTRICTED_SINCE))
    run(store, propose(BeginImport(b"backup", 1)), propose(EndImport(b"backup", text)))
    assert store.unfinished_import is None
    assert (store.admissions.members_restricted, store.admissions.revocations) == (True, 1)


def test_a_backup_cannot_set_the_number_of_revocations():
    with pytest.raises(ValueError, match="a value that no backup has"):
        parse_settings(b'records 0\nadmissions {"revocations":1,"members_restricted":true}\n')
