"""Waiters and observers don't download the files next to their lock, or a large file in its place."""

from itertools import islice

import pytest

from fileserver import testing
from fileserver.client import BadRequestError, Client, Leader
from tests.support.clients.locks import LONG, lined_up, taker
from tests.support.clients.locks import name as name  # noqa: PLC0414 - a fixture
from tests.support.relay import Relay

# The tests use the imported fixture.

LARGE = bytes(2 << 20)


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def plain(cluster):
    with Client(cluster.servers) as client:
        yield client


@pytest.fixture
def frugal(cluster):
    """A client that must receive much less than one large file."""
    relay = Relay(cluster.address())
    try:
        with Client(relay.address) as client:
            yield client
    finally:
        relay.close()
    assert relay.received_bytes < len(LARGE) / 4


def test_a_waiter_receives_no_content_of_longer_names(plain, frugal, name):
    with plain.lock(name), lined_up(plain, name, [taker(frugal, name)]) as (future,):
        versions = [plain.write(f"{name}s/{number}", LARGE) for number in range(3)]
    assert future.result(60) > max(versions)


def test_an_observer_receives_only_the_values_of_leaders(plain, frugal, name):
    with frugal.watch_leader(name) as leaders:
        plain.write(f"{name}s/large", LARGE)
        with plain.election(name, "anna") as term:
            pass
        assert [*islice(leaders, 3)] == [None, Leader(b"anna", term.version), None]


def test_a_large_file_is_not_downloaded_to_find_that_it_is_no_lock(plain, frugal, name):
    plain.write(name, LARGE)
    for use in taker(frugal, name), lambda: frugal.leader(name), lambda: frugal.watch_leader(name):
        with pytest.raises(BadRequestError, match="never expires"):
            use()


def test_a_long_value_is_returned_whole(plain, name):
    with plain.election(name, LARGE, lease_seconds=LONG) as term:
        assert plain.leader(name) == Leader(LARGE, term.version)
