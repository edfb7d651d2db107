"""Nothing that stores, moves or sends a file loses a field. The tests follow the declarations of the fields."""

from __future__ import annotations

import re
import socket
from io import BytesIO

import pytest

from fileserver.backup.restoring import restore
from fileserver.backup.saving import save
from fileserver.client import Client
from fileserver.client.core.driver import run as run_call
from fileserver.model.commands import DeleteVersion, ImportFileWithOrigin, Patch, SetAttributes, SetRule
from fileserver.model.files import File, Origin
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.protocol.details import encode_entry, parse_entry
from fileserver.store.formats.dumped_origins import encode_origin
from fileserver.store.formats.released.origins import fold_origin
from fileserver.store.queries.past import Past
from fileserver.store.store import Store
from tests.stage1_fileserver.backup.test_kept_versions import everything
from tests.stage1_fileserver.backup.test_saving import Count
from tests.stage1_fileserver.store.store_commands import (
    SECOND_US,
    append,
    begin_import,
    end_import,
    new_store,
    propose,
    rename,
    restored,
    run,
    touch,
    write,
)
from tests.support.standalone import standalone_server

pytestmark = [pytest.mark.full, pytest.mark.covered]

ORIGIN = Origin(*range(3, 3 + len(Origin._fields)))
FILE = File(50, 900 * SECOND_US, 3, b"old", (("mode", "0600"),), 77, ORIGIN.packed)
KEEP = propose(SetRule(b"", 1))


def import_of(file: File):
    origin = encode_origin(file.origin, 0, SUPPORTED_VERSION)
    fields = file.content, file.version, file.exptime(0), file.attributes, file.modified_us
    command = ImportFileWithOrigin(b"a", *fields, origin=origin)
    return begin_import(b"backup", file.version), propose(command), end_import(b"backup"), KEEP


def store_with(file: File) -> Store:
    store = new_store()
    run(store, *import_of(file), date_us=100)
    return store


def fields_of(file: File) -> dict[str, object]:
    return file._replace(origin=())._asdict() | Origin(*file.origin)._asdict()


def changed_in(file: File) -> set[str]:
    return {field for field, _ in fields_of(file).items() - fields_of(FILE).items()}


def test_the_example_has_every_field():
    assert all(FILE)
    assert store_with(FILE).lookup(b"a") == FILE


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (touch(b"a", 5), {"deadline_us"}),
        (rename(b"a", b"b"), {"version", "renamed_us"}),
        (propose(SetAttributes(b"a", (("k", "v"),))), {"version", "attributes"}),
        (propose(Patch(b"a", 0, b"new", 9)), {"version", "content", "modified_us", "renamed_us"}),
        (append(b"a", b"er"), {"version", "content", "size", "modified_us", "renamed_us"}),
    ],
)
def test_a_change_and_a_snapshot_keep_all_other_fields(change, expected):
    store = store_with(FILE)
    run(store, change, date_us=200)
    for each in (store, restored(store.snapshot())):
        assert changed_in(each.lookup(b"a") or each.lookup(b"b")) == expected


def test_a_kept_version_loses_only_its_deadline():
    store = store_with(FILE)
    (version,) = run(store, write(b"a"), date_us=200)
    for each in (store, restored(store.snapshot())):
        assert changed_in(Past(each).version(b"a", FILE.version)) == {"deadline_us"}
    run(store, propose(DeleteVersion(b"a", version)), date_us=300)
    assert changed_in(store.lookup(b"a")) == {"deadline_us", "version", "identity", "renamed_us"}


@pytest.mark.parametrize("field", Origin._fields)
def test_the_digest_covers_the_origin(field):
    other = FILE._replace(origin=ORIGIN._replace(**{field: 1}).packed)
    assert store_with(other).state_hash() != store_with(FILE).state_hash()


def test_a_description_lacks_only_the_content():
    assert changed_in(parse_entry(encode_entry(b"a", FILE, 0))[1]) == {"content"}


@pytest.mark.parametrize("later", [(), (write(b"a"),)], ids=["current", "kept"])
def test_a_backup_has_every_field(later):
    backup, file = BytesIO(), FILE._replace(deadline_us=0)
    with standalone_server() as address, Client([address]) as client:
        for proposal in (*import_of(file), *later):
            run_call(client.session.call_idempotent(proposal.commands))
        save(client, backup, Count())
    backup.seek(0)
    with standalone_server() as address, Client([address]) as client:
        restore(client, backup, Count())
        assert everything(client)[0][-1].file == file._replace(content=b"")


@pytest.mark.parametrize("cluster_version", range(3, SUPPORTED_VERSION))
def test_released_cluster_versions_have_no_later_fields(cluster_version):
    store = new_store(cluster_version=cluster_version)
    run(store, write(b"a"), rename(b"a", b"b"), date_us=17)
    assert fold_origin((), store.lookup(b"b").origin) == (("", "17 1"),)


def test_released_clients_get_no_later_fields():
    """Release 0.5.0 ends its backup at an origin with more than two numbers."""
    with standalone_server() as address, Client([address]) as client:
        for proposal in import_of(FILE):
            run_call(client.session.call_idempotent(proposal.commands))
        with socket.create_connection((address.host, address.port), 30) as connection:
            connection.sendall(b"salvage-all 1\r\nquit\r\n")
            with connection.makefile("rb") as replies:
                assert re.findall(rb" #(\S+)", replies.read()) == [b"3,4"], "see docs/development/extending.md"
