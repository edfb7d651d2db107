"""The date of the last backup, and what backups add to the users."""

from __future__ import annotations

from io import BytesIO

import pytest

from fileserver.model.access.users import BY_SERVER, OPERATOR, Author
from fileserver.model.commands import BeginImport, Command, EndImport, NoteBackup, Proposal, Result, SetUser
from fileserver.model.errors import IMPORTING, Invalid, Reason
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from tests.support.store.commands import restored

DATE_US = 1_800_000_000_000_000
ROOT = b"user root admin \nuser root token a b\n"
KEY = b"0123456789abcdef"


def store_at(cluster_version: int) -> Store:
    store = Store()
    store.upgrade(cluster_version)
    return store


def run(store: Store, command: Command) -> Result:
    proposal = Proposal((command,), author=Author(OPERATOR, BY_SERVER))
    (result,) = store.apply(0, 1, BytesIO(encode_batch([proposal], store.cluster_version, date_us=DATE_US)))
    return result


def test_the_date_is_replicated_state_and_takes_no_version() -> None:
    store = store_at(4)
    before = store.state_hash()
    assert run(store, NoteBackup()) == 0
    assert (store.last_backup_us, store.version) == (DATE_US, 0)
    copy = restored(store.snapshot())
    assert copy.last_backup_us == DATE_US
    assert copy.state_hash() == store.state_hash() != before


def test_a_backup_of_the_empty_cluster_does_not_count_after_a_restore() -> None:
    store = store_at(4)
    run(store, NoteBackup())
    run(store, BeginImport(b"backup", 5))
    assert run(store, NoteBackup()) == IMPORTING
    assert run(store, EndImport(b"backup", b"")) == store.last_backup_us == 0


def test_restored_keys_get_new_credentials() -> None:
    store = store_at(4)
    run(store, SetUser(b"root", b"admin \ntoken c d", exists=False))
    run(store, BeginImport(b"backup", 5))
    assert run(store, EndImport(b"backup", ROOT + b"key root short\n")) == Invalid(Reason.BAD_KEY)
    assert run(store, EndImport(b"backup", ROOT + b"key root %b\n" % KEY)) == 0
    root = store.users.by_name[b"root"]
    assert (root.credential, root.key_credential, root.key) == (2, 3, KEY)


@pytest.mark.parametrize("line", [b"user job backup \n", b"key root %b\n" % KEY])
def test_until_the_upgrade_a_restore_is_refused_as_by_the_previous_release(line: bytes) -> None:
    store = store_at(3)
    run(store, BeginImport(b"backup", 5))
    assert run(store, EndImport(b"backup", ROOT + line)) == Invalid(Reason.BAD_USER)


def test_a_backup_user_is_refused_in_a_log_of_release_0_4() -> None:
    command = SetUser(b"root", b"admin \nbackup", exists=False)
    assert [run(store_at(version), command) for version in (3, 4)] == [Invalid(Reason.BAD_USER), 0]


def test_the_date_of_a_backup_users_token_survives_a_snapshot() -> None:
    store = store_at(5)
    run(store, SetUser(b"root", b"admin \ntoken c d", exists=False))
    assert (store.users.oldest_backup_token_us(), store.users.has_backup_user) == (0, False)
    run(store, SetUser(b"job", b"backup\ntoken e f", exists=False))
    assert store.users.has_backup_user
    assert restored(store.snapshot()).users.oldest_backup_token_us() == DATE_US
