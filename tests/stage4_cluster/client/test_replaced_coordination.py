"""A cluster that replaces another may give the same version to somebody else's file."""

from contextlib import closing, suppress

import pytest

from fileserver import testing
from fileserver.client import Address, Client, LockLostError
from tests.support.relay import Relay


def test_fences_and_announcements_distrust_the_versions_of_a_new_cluster():
    with (
        testing.cluster() as old,
        testing.cluster() as new,
        closing(Relay(Address.parse(old.servers[0]))) as relay,
        Client(relay.address) as client,
        Client(new.servers) as other,
    ):
        with (
            suppress(LockLostError),
            client.lock("x", lease_seconds=600) as held,
            client.announce("a", "ours", lease_seconds=600),
        ):
            assert other.write("x", "theirs", expires_in_seconds=600) == held.version
            assert other.write("a", "theirs") == client.stat("a").version
            relay.lead_to(Address.parse(new.servers[0]))
            old.kill(1)
            for writer in (other, client):
                with pytest.raises(LockLostError), writer.transaction(lock=held) as changes:
                    changes.write("data", "stale")
        assert [file.name for file in other.list()] == [b"a", b"x"]
