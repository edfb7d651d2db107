"""What the source records about its standbys."""

from io import BytesIO
from random import Random

import pytest

from fileserver.model.access.users import ANONYMOUS, BY_SERVER, OPERATOR, Author
from fileserver.model.commands import NoteStandby, Proposal, RemoveUser, RetireStandby, SetUser
from fileserver.model.copies.standbys import STANDBYS_MAX, STANDBYS_PER_USER_MAX
from fileserver.model.errors import DENIED, NOT_FOUND, Reason
from fileserver.store.formats.batches import encode_batch
from tests.support.store.commands import new_store, restored

SECOND_US = 1_000_000
START_US = 1_800_000_000 * SECOND_US


def run(store, command, second=100, author=None):
    proposal = Proposal((command,), author=author or Author(OPERATOR, BY_SERVER))
    batch = encode_batch([proposal], store.cluster_version, date_us=START_US + second * SECOND_US)
    (result,) = store.apply(second * SECOND_US, 1, BytesIO(batch))
    return result


def note(second=0, *, prefix=b"", address=b"host:1", cluster_id=b"a", version=0):
    date_us = START_US + second * SECOND_US if second else 0
    return NoteStandby(prefix, address, cluster_id, version, second * SECOND_US, date_us)


def lags(store, second, outage_seconds=0):
    date_us = START_US + (second + outage_seconds) * SECOND_US
    statuses = [each.status(second * SECOND_US, date_us) for each in store.standbys]
    return [(each.address, each.behind_seconds) for each in statuses]


def test_the_lag_grows_through_silence_restarts_and_outages():
    store = new_store()
    run(store, note(90))
    assert lags(store, 100) == [("host:1", 10)]
    run(store, note(), second=400)
    copy = restored(store.snapshot())
    assert copy.state_hash() == store.state_hash()
    assert lags(copy, 400) == [("host:1", 310)]
    assert lags(copy, 400, outage_seconds=1000) == [("host:1", 1310)]


def test_a_report_from_the_future_does_not_silence_the_alert():
    store = new_store()
    run(store, note(10**6))
    assert lags(store, 500) == [("host:1", 400)]


def test_a_standby_can_move_or_be_replaced():
    store = new_store()
    run(store, note(90))
    run(store, note(address=b"host:2"))
    assert lags(store, 100) == [("host:2", 10)]
    run(store, note(address=b"host:2", cluster_id=b"new"))
    assert lags(store, 100) == [("host:2", None)]


def test_retiring_affects_only_one_address_and_prefix():
    store = new_store()
    for command in (note(prefix=b"a/"), note(prefix=b"b/"), note(address=b"host:2", cluster_id=b"b")):
        run(store, command)
    assert run(store, RetireStandby(b"a/", b"host:1")) == 0
    assert run(store, RetireStandby(b"a/", b"host:1")) == NOT_FOUND
    assert run(store, RetireStandby(b"", b"host:1")) == 0
    assert lags(store, 100) == [("host:2", None)]


@pytest.mark.parametrize("command", [note(version=1), note(prefix=b"x" * 2000), note(-1)])
def test_invalid_reports(command):
    assert run(new_store(), command).reason is Reason.BAD_STANDBY


@pytest.mark.parametrize("address", [b"$(x):1", b"3", b"--x:1"])
def test_an_address_cannot_change_the_meaning_of_the_advice(address):
    assert run(new_store(), note(address=address)).reason is Reason.BAD_STANDBY


def with_users(*permissions):
    """Return a store, and a signed-in user for each permission."""
    store = new_store()
    run(store, SetUser(b"root", b"admin \ntoken a b", exists=False))
    run(store, RemoveUser(b"anyone"))
    authors = []
    for number, permission in enumerate(permissions):
        name = b"user%d" % number
        run(store, SetUser(name, permission + b"\ntoken a b", exists=False))
        authors.append(Author(name, store.users.by_name[name].credential))
    return store, authors


def test_the_readers_of_a_folder_report_only_on_that_and_leave_space():
    store, readers = with_users(*[b"read a/"] * 3)
    anna = readers[0]
    assert run(store, note(), author=anna) == DENIED
    counts = []
    for reader in readers:
        results = [run(store, note(prefix=b"a/%d" % number), author=reader) for number in range(STANDBYS_MAX)]
        assert results[-1].reason is Reason.TOO_MANY_STANDBYS
        counts.append(results.count(0))
    assert max(counts) == STANDBYS_PER_USER_MAX
    assert sum(counts) == STANDBYS_MAX // 2
    assert run(store, note(90, prefix=b"a/0"), author=anna) == 0
    assert run(store, RetireStandby(b"a/", b"host:1"), author=anna) == DENIED
    assert run(store, note()) == 0


@pytest.mark.parametrize("guess", [b"sec", b"wrong"])
def test_retiring_does_not_reveal_the_prefixes_of_other_standbys(guess):
    store, (admin,) = with_users(b"admin a/")
    run(store, note(prefix=b"secret/"))
    assert run(store, RetireStandby(guess, b"host:1"), author=admin) == DENIED


def test_the_admin_of_a_folder_retires_only_its_standbys():
    store, (admin,) = with_users(b"admin a/")
    run(store, note())
    run(store, note(prefix=b"a/"))
    assert run(store, RetireStandby(b"", b"host:1"), author=admin) == 0
    assert run(store, RetireStandby(b"", b"host:1"), author=admin) == DENIED
    assert [each.prefix for each in store.standbys] == [b""]


def test_strangers_cannot_report_on_public_files():
    store, _ = with_users()
    assert run(store, SetUser(b"anyone", b"read ", exists=False)) == 0
    assert run(store, note(), author=ANONYMOUS) == DENIED


def test_only_an_admin_can_hide_another_users_stopped_copy():
    store, (job, *others) = with_users(b"read ", b"read ", b"write ", b"admin a/")
    run(store, SetUser(b"anyone", b"write ", exists=False))
    others.append(Author(job.name))  # This client merely calls itself so.
    run(store, note(10), author=job)
    (stopped,) = store.standbys
    choose = Random(0).choice
    for _ in range(300):
        prefix = choose([b"", b"a/"])
        address = choose([b"host:1", b"host:2"])
        report = note(choose([0, 100]), prefix=prefix, address=address, cluster_id=choose([b"a", b"b"]))
        run(store, choose([report, RetireStandby(prefix, address)]), author=choose(others))
        assert stopped in store.standbys
    run(store, note(100))
    assert stopped not in store.standbys
