"""What a cluster records about its standbys and webhooks."""

from io import BytesIO
from random import Random

import pytest

from fileserver.model.access.users import ANONYMOUS, BY_SERVER, OPERATOR, Author
from fileserver.model.commands import (
    NoteStandby,
    NoteWebhook,
    Proposal,
    RemoveUser,
    RetireStandby,
    RetireWebhook,
    SetUser,
    SetWebhook,
    Write,
)
from fileserver.model.copies.progress import RECORDS_MAX, RECORDS_PER_USER_MAX, standby_statuses, webhook_statuses
from fileserver.model.errors import DENIED, NOT_FOUND, Reason, WrongVersion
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
    statuses = standby_statuses(store.progress_records, second * SECOND_US, date_us)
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
        results = [run(store, note(prefix=b"a/%d" % number), author=reader) for number in range(RECORDS_MAX)]
        assert results[-1].reason is Reason.TOO_MANY_STANDBYS
        counts.append(results.count(0))
    assert max(counts) == RECORDS_PER_USER_MAX
    assert sum(counts) == RECORDS_MAX // 2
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
    assert [each.prefix for each in store.progress_records] == [b""]


def test_strangers_cannot_report_on_public_files():
    store, _ = with_users()
    assert run(store, SetUser(b"anyone", b"read ", exists=False)) == 0
    assert run(store, note(), author=ANONYMOUS) == DENIED


def test_only_an_admin_can_hide_another_users_stopped_copy():
    store, (job, *others) = with_users(b"read ", b"read ", b"write ", b"admin a/")
    run(store, SetUser(b"anyone", b"write ", exists=False))
    others.append(Author(job.name))  # This client merely calls itself so.
    run(store, note(10), author=job)
    (stopped,) = store.progress_records
    choose = Random(0).choice
    for _ in range(300):
        prefix = choose([b"", b"a/"])
        address = choose([b"host:1", b"host:2"])
        report = note(choose([0, 100]), prefix=prefix, address=address, cluster_id=choose([b"a", b"b"]))
        run(store, choose([report, RetireStandby(prefix, address)]), author=choose(others))
        assert stopped in store.progress_records
    run(store, note(100))
    assert stopped not in store.progress_records


# Webhooks

KEY = b"0123456789abcdef" * 2
OFF = RetireWebhook(b"a/", KEY[:12])


def set_to(version, epoch=1, *, key=KEY, only_if_missing=False):
    return SetWebhook(b"a/", key, epoch, version, only_if_missing)


def reached(version, lag_seconds=0, epoch=1):
    return NoteWebhook(b"a/", KEY, epoch, 7, version, lag_seconds * SECOND_US)


def webhooks(store, second=100):
    statuses = webhook_statuses(store.progress_records, second * SECOND_US, START_US + second * SECOND_US)
    return [(each.version, each.behind_seconds, each.user) for each in statuses]


def store_with_files():
    store = new_store()
    for _ in range(9):
        run(store, Write(b"a/x", b""))
    return store


def add_user(store, name, permission):
    assert run(store, SetUser(name, permission + b"\ntoken a b", exists=False)) == 0
    return Author(name, store.users.by_name[name].credential)


def store_with_users():
    store = store_with_files()
    add_user(store, b"root", b"admin ")
    run(store, RemoveUser(b"anyone"))
    return store, add_user(store, b"anna", b"read a/"), add_user(store, b"ben", b"write a/")


def test_a_webhooks_lag_grows_while_it_is_stuck_or_keeps_restarting():
    store = store_with_files()
    run(store, set_to(2))
    run(store, reached(4, lag_seconds=20), second=150)
    assert webhooks(store, 150)[0][:2] == (4, 20)
    run(store, reached(4), second=500)
    assert webhooks(restored(store.snapshot()), 500)[0][:2] == (4, 370)
    for second in (600, 700):
        run(store, reached(9), second=second)
        assert webhooks(store, second)[0][:2] == (9, 0)


def test_a_late_report_undoes_neither_a_new_position_nor_a_removal():
    store = store_with_files()
    run(store, set_to(5))
    run(store, set_to(0, epoch=2))
    assert run(store, reached(9)) == WrongVersion(0)
    assert run(store, set_to(9, epoch=3, only_if_missing=True)) == 0
    assert [(each.version, each.epoch) for each in store.progress_records] == [(0, 2)]
    assert run(store, OFF) == 0
    assert run(store, reached(9, epoch=2)) == run(store, OFF) == NOT_FOUND


def test_only_its_user_and_the_prefixs_admins_change_a_webhook():
    store, anna, ben = store_with_users()
    outsider = add_user(store, b"cara", b"admin a/part/")
    boss = add_user(store, b"boss", b"admin a/")
    assert run(store, set_to(1), author=outsider) == DENIED
    assert run(store, set_to(1), author=anna) == 0
    for author in (ben, outsider, ANONYMOUS):
        assert [run(store, each, author=author) for each in (set_to(9), reached(9), OFF)] == [DENIED] * 3
    assert [run(store, each, author=boss) for each in (set_to(2), reached(3))] == [0, 0]
    assert webhooks(store) == [(3, 0, "anna")]
    assert run(store, OFF, author=anna) == 0


def test_a_position_from_an_admin_goes_to_the_user_who_runs_the_webhook():
    store, anna, ben = store_with_users()
    run(store, set_to(0))
    assert run(store, set_to(9), author=ben) == run(store, OFF, author=ben) == DENIED
    assert run(store, reached(1), author=anna) == 0
    assert run(store, reached(9), author=ben) == DENIED


@pytest.mark.parametrize("change", [RemoveUser(b"anna"), SetUser(b"anna", b"read a/part/", exists=True)])
def test_the_record_of_a_user_who_lost_access_goes_to_the_next_one_who_runs_the_webhook(change):
    store, anna, ben = store_with_users()
    run(store, set_to(1), author=anna)
    assert run(store, change) == 0
    assert run(store, set_to(9), author=ben) == run(store, OFF, author=ben) == DENIED
    assert run(store, reached(2), author=ben) == 0
    assert webhooks(store) == [(2, 0, "ben")]


def test_the_operator_keeps_its_record():
    store, anna, _ = store_with_users()
    assert run(store, set_to(1)) == run(store, reached(2)) == 0
    assert run(store, reached(9), author=anna) == DENIED


def test_an_admin_removes_a_webhook_without_knowing_its_whole_prefix():
    store, anna, _ = store_with_users()
    run(store, SetWebhook(b"a/hidden", KEY, 1, 0, only_if_missing=False), author=anna)
    assert run(store, RetireWebhook(b"b/", KEY[:12]), author=add_user(store, b"cara", b"admin b/")) == NOT_FOUND
    assert run(store, OFF, author=add_user(store, b"boss", b"admin a/")) == 0


def test_other_readers_can_neither_change_a_webhook_nor_copy_its_id():
    store, anna, ben = store_with_users()
    others = [ben, add_user(store, b"cara", b"admin a/part/"), add_user(store, b"dan", b"read "), Author(anna.name)]
    run(store, set_to(1), author=anna)
    (record,) = store.progress_records
    choose = Random(0).choice
    for _ in range(300):
        prefix = choose([b"", b"a/", b"a/part/"])
        key = choose([KEY, KEY[:12] + b"0" * 20, b"f" * 32])
        commands = [
            SetWebhook(prefix, key, 1, 9, only_if_missing=False),
            NoteWebhook(prefix, key, 1, 7, 9, 0),
            RetireWebhook(prefix, key[:12]),
            note(prefix=prefix, cluster_id=key),
            RetireStandby(prefix, b""),
        ]
        run(store, choose(commands), author=choose(others))
        assert [each for each in store.progress_records if each.is_webhook and each.key[:12] == KEY[:12]] == [record]


@pytest.mark.parametrize("command", [set_to(10), set_to(1, epoch=-1), set_to(1, key=b"\xff" * 32), reached(1, -1)])
def test_an_invalid_webhook_is_refused(command):
    assert run(store_with_files(), command).reason is Reason.BAD_WEBHOOK


def test_webhooks_are_limited_and_leave_standbys_alone():
    store, anna, _ = store_with_users()
    results = [
        run(store, set_to(0, key=b"%02x" % number * 16), author=anna) for number in range(RECORDS_PER_USER_MAX + 1)
    ]
    assert results[-1].reason is Reason.TOO_MANY_WEBHOOKS
    assert run(store, note(prefix=b"a/", cluster_id=b"0" * 32), author=anna) == 0
    assert run(store, RetireStandby(b"", b"")) == NOT_FOUND
    assert (len(webhooks(store)), len(lags(store, 100))) == (RECORDS_PER_USER_MAX, 1)
