"""Which voters and learners a cluster is asked for."""

import json

import pytest

from fileserver.client.access.members import MemberChange
from fileserver.config import Address, server_at
from fileserver.model.health.status import MemberStatus

VOTES, LEAVING, JOINING, LEARNS = (True, True), (True, False), (False, True), (False, False)
NEW = Address("new", 8080)


def change_of(*states):
    members = {}
    for number, (voter, wanted) in enumerate(states, 1):
        server = server_at(number, Address(f"host{number}", 8080), has_memcached=False)
        members[number] = MemberStatus(**server.to_document(), voter=voter, wanted=wanted)
    return MemberChange(members)


def asked_for(change):
    document = json.loads(change.document())
    return tuple(sorted(each["id"] for each in document[group]) for group in ("voters", "learners"))


def test_a_replacement_gets_a_new_id_and_the_old_vote():
    change = change_of(VOTES, VOTES, LEARNS)
    change.replace(1, NEW)
    change.replace(3, Address("other", 8080))
    assert asked_for(change) == ([2, 4], [5])


@pytest.mark.parametrize(("removed", "voters"), [([3, 4], [1, 2]), ([3], [1, 4]), ([2, 3, 4], [1])])
def test_only_removing_all_joining_servers_cancels_a_replacement(removed, voters):
    change = change_of(VOTES, LEAVING, JOINING, JOINING)
    change.remove(removed)
    assert asked_for(change) == (voters, [])


def test_wrong_ids():
    change = change_of(VOTES, LEARNS)
    with pytest.raises(ValueError, match="server 2 is a member already, at host2:8080"):
        change.add(2, NEW, votes=True)
    with pytest.raises(ValueError, match="server 3 isn't a member; these are: 1, 2"):
        change.remove([3])
