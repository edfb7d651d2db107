"""Nothing that stores, moves or sends a file loses a field. The tests follow the declarations of the fields."""

from __future__ import annotations

import pytest

from fileserver.backup.restoring import restore
from fileserver.backup.sources import opened
from fileserver.client import Client
from fileserver.client.core.driver import run as run_call
from fileserver.model.attributes import metadata_table
from fileserver.model.attributes.metadata_table import COPY, EDIT, FIELDS, OVERWRITE, RENAME, TABLE, Attribute, Origin
from fileserver.model.commands import (
    ANY_VERSION,
    Checkpoint,
    Delete,
    DeleteVersion,
    ImportFileWithOrigin,
    ImportVersion,
    ImportVersionWithOrigin,
    Patch,
    SetAttributes,
    SetRule,
)
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import File
from fileserver.model.formats.dumped_origins import encode_origin
from fileserver.model.formats.released.origins import fold_origin
from fileserver.model.locks.lock_marks import LOCK_MARK, is_lock
from fileserver.model.schema import Schema, schema_of
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.protocol.details import encode_entry, parse_entry
from fileserver.store.commands import shortcut
from fileserver.store.formats.dumped_rows import dumped_row, has_reverse_delta, row_from
from fileserver.store.queries.past import Past
from fileserver.store.store import Store
from fileserver.store.tables.kept.dump_view import SEPARATOR
from fileserver.store.tables.kept.row import HAS_CONTENT, KEPT, Row
from tests.support.backups.progress import Count
from tests.support.filled_records import filled, variants_of
from tests.support.programs import invoke
from tests.support.standalone import standalone_server
from tests.support.store.commands import (
    SECOND_US,
    append,
    begin_import,
    copy,
    end_import,
    new_store,
    propose,
    rename,
    restored,
    run,
    touch,
    write,
)

pytestmark = [pytest.mark.full, pytest.mark.covered]

ORIGIN = filled(Origin(identity=3, renamed_us=4))._replace(is_lock=False)
"""No rule keeps a lock, so that field has tests of its own."""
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
    [(touch(b"a", 5), {"deadline_us"}), (propose(SetAttributes(b"a", (("k", "v"),))), {"version", "attributes"})],
)
def test_a_change_of_the_expiry_or_the_attributes_keeps_all_other_fields(change, expected):
    store = store_with(FILE)
    run(store, change, date_us=200)
    for each in (store, restored(store.snapshot())):
        assert changed_in(each.lookup(b"a")) == expected


CHANGES = [
    (EDIT, propose(Patch(b"a", 0, b"new", 9))),
    (EDIT, append(b"a", b"er")),
    (RENAME, rename(b"a", b"b")),
    (COPY, copy(b"a", b"b")),
    (OVERWRITE, write(b"a", b"new")),
]


@pytest.mark.parametrize(("kind", "change"), CHANGES)
def test_a_change_keeps_the_metadata_that_the_table_says(kind, change):
    rows = {row.key.replace("*", "md5"): row for row in TABLE if isinstance(row, Attribute)}
    rows["other"] = Attribute("other", EDIT | RENAME | COPY)
    attributes = tuple(sorted((key, "0600" if key == "mode" else "7") for key in rows))
    store = store_with(FILE._replace(attributes=attributes))
    run(store, change, clock_us=SECOND_US, date_us=200)
    for each in (store, restored(store.snapshot())):
        file = each.lookup(b"b") or each.lookup(b"a")
        assert dict(file.attributes).keys() == {key for key, row in rows.items() if kind in row.survives}
        still_set = {name for name, value in Origin(*file.origin)._asdict().items() if value}
        newly_set = {"renamed_us"} if kind is RENAME else set()
        assert still_set - newly_set == {name for name, row in FIELDS.items() if kind in row.survives}


def test_a_field_can_survive_plain_writes(monkeypatch):
    monkeypatch.setattr(metadata_table, "_kept_by", lambda _change: {"renamed_us"})
    monkeypatch.setattr(shortcut, "HAS_LASTING_FIELDS", True)
    store = store_with(FILE)
    run(store, write(b"a"), write(b"a"))
    run(store, write(b"b"))
    assert store.lookup(b"a").origin == Origin(renamed_us=ORIGIN.renamed_us).packed
    assert store.lookup(b"b").origin == ()


def test_the_defaults_are_false_and_clocks_are_hidden():
    assert not any(Origin())
    assert all(FIELDS[name].is_hidden for name, field in schema_of(Origin).fields.items() if field.is_clock)


def test_a_kept_version_loses_only_its_deadline():
    store = store_with(FILE)
    (version,) = run(store, write(b"a"), date_us=200)
    for each in (store, restored(store.snapshot())):
        assert changed_in(Past(each).version(b"a", FILE.version)) == {"deadline_us"}
    run(store, propose(DeleteVersion(b"a", version)), date_us=300)
    assert changed_in(store.lookup(b"a")) == {"deadline_us", "version", "identity", "renamed_us"}


def verified(store: Store) -> list:
    """Return what goes into the digest that verify compares."""
    run(store, propose(Checkpoint(b"now")))
    checkpoint = store.checkpoint
    hashed = []
    while (files := checkpoint.next_slice(9, 999)) is not None:
        hashed += [(name, checkpoint.details_of(file)) for name, file in files]
    return hashed


@pytest.mark.parametrize("field", Origin._fields)
def test_the_digests_cover_the_origin(field):
    other = FILE._replace(origin=dict(variants_of(ORIGIN))[field].packed)
    stores = store_with(other), store_with(FILE)
    assert stores[0].state_hash() != stores[1].state_hash()
    assert verified(stores[0]) != verified(stores[1])
    for store in stores:
        run(store, propose(Delete(b"a", ANY_VERSION)))
    assert verified(stores[0]) != verified(stores[1])


def test_a_description_lacks_only_the_content_and_what_is_hidden():
    hidden = {name for name, row in FIELDS.items() if row.is_hidden}
    assert changed_in(parse_entry(encode_entry(b"a", FILE, 0)).file) == {"content", *hidden} - {"is_lock"}


def test_a_snapshot_and_a_dump_have_every_field_of_a_row():
    known = Row(b"a", KEPT | HAS_CONTENT, 5, 6, 4, 3, size=3, charged_bytes=3, content=b"old", client=b"anna")
    schema = Schema(Row, without=("content", "origin"))
    row = filled(known._replace(attributes=FILE.attributes, origin=ORIGIN.packed), schema)
    store = new_store()
    store.kept.put(row)
    assert [*restored(store.snapshot()).kept.index.all_rows()] == [row]
    dumped_name, file = dumped_row(row, 1000, SUPPORTED_VERSION)
    name, _, details = dumped_name.partition(SEPARATOR)
    assert row_from(name, details, file, 5000) == schema.shift_clock(row, 4000)


@pytest.mark.parametrize("options", [(), ("--into",)], ids=["file", "directory"])
@pytest.mark.parametrize("later", [(), (write(b"a"),)], ids=["current", "kept"])
def test_a_backup_has_every_field(later, options, tmp_path):
    def saved(address, *place):
        assert invoke("fs", "--servers", str(address), "backup", *place).returncode == 0

    file = FILE._replace(deadline_us=0)
    with standalone_server() as address, Client([address]) as client:
        for proposal in (*import_of(file), *later):
            run_call(client.session.call_idempotent(proposal.commands))
        saved(address, *options, tmp_path / "first")
    with standalone_server() as address, Client([address]) as client:
        restore(client, tmp_path / "first" / "latest" if options else tmp_path / "first", Count())
        saved(address, tmp_path / "second")
    with opened(tmp_path / "second") as backup:
        (found,) = (each for _, each in backup.dump() if each.content == file.content)
    clocks = {name for name, field in schema_of(Origin).fields.items() if field.is_clock}
    assert changed_in(found) == {"deadline_us", *clocks}
    assert all(Origin(*found.origin)._replace(is_lock=True))


def test_a_restored_lock_is_a_lock_and_does_not_store_the_mark(tmp_path):
    with standalone_server() as address, Client([address]) as client, client.lock("a", lease_seconds=600):
        assert invoke("fs", "--servers", str(address), "backup", tmp_path / "saved").returncode == 0
    with opened(tmp_path / "saved") as backup:
        ((_, dumped),) = backup.dump()
    assert dumped.attributes == (LOCK_MARK,)
    origin = encode_origin(dumped.origin, 0, SUPPORTED_VERSION)
    command = ImportFileWithOrigin(b"a", b"", dumped.version, 600, dumped.attributes, origin=origin)
    store = new_store()
    run(store, begin_import(b"backup", dumped.version), propose(command), end_import(b"backup"))
    assert is_lock(store.lookup(b"a"))
    assert store.lookup(b"a").attributes == ()


@pytest.mark.parametrize("origin", [b'{"identity":-1}', b'{"colour":1}', b"3,4"])
def test_an_import_with_a_bad_origin_is_refused(origin):
    commands = (
        ImportFileWithOrigin(b"a", b"", 5, origin=origin),
        ImportVersionWithOrigin(b"a", b"", 5, b"", origin=origin),
    )
    results = run(new_store(), begin_import(b"backup", 9), *map(propose, commands))
    assert results[1:] == [Invalid(Reason.BAD_VERSION)] * 2


@pytest.mark.parametrize(
    "details",
    [b"{", b'{"flags":4}', b'{"flags":4,"id":5,"since":5,"since_us":0,"client":"a\\u0020b"}', b'{"colour":1}'],
)
def test_an_import_with_bad_details_is_refused(details):
    assert not has_reverse_delta(details)
    results = run(new_store(), begin_import(b"backup", 9), propose(ImportVersion(b"a", b"", 5, details)))
    assert results[1] == Invalid(Reason.BAD_VERSION)


@pytest.mark.parametrize("cluster_version", range(3, SUPPORTED_VERSION))
def test_released_cluster_versions_have_no_later_fields(cluster_version):
    store = new_store(cluster_version=cluster_version)
    run(store, write(b"a"), rename(b"a", b"b"), date_us=17)
    assert fold_origin((), store.lookup(b"b").origin) == (("", "17 1"),)
    assert store.lookup(b"b").origin == (1, 17)
