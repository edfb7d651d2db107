"""The numbers with which servers agree on join tokens and new ids."""

from fileserver.model.access.admissions import Admissions
from fileserver.model.commands import Proposal, ReserveServerId, RevokeInvitations
from tests.support.store.commands import new_store, restored, run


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
