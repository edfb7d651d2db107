"""The invariants hold for a store that uses every table, and catch bugs that are planted in its bookkeeping."""

from __future__ import annotations

import inspect
import textwrap

import pytest

from fileserver.model.access.users import ALL_RIGHTS
from fileserver.model.commands import Patch, Seal
from fileserver.model.content.blobs import Blob
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.formats.released.users import user_from
from fileserver.model.keeping.kept import BEGINNING, KeepRule, RuleState
from fileserver.model.locks.file_locks import Mode, Span
from fileserver.model.multipart import MultipartUpload, UploadedPart
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.content.blob_table import BlobTable
from fileserver.store.invariants.check import check_invariants
from fileserver.store.invariants.violation import BrokenInvariant
from fileserver.store.store import Store
from fileserver.store.tables.clients import ClientTable
from fileserver.store.tables.files.file_table import FileTable
from fileserver.store.tables.files.unpacked_files import UnpackedFiles
from fileserver.store.tables.history import search
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.lineages import LineageTable
from fileserver.store.tables.kept.version_table import VersionTable
from fileserver.store.tables.lock_table import Held, Lease, LockTable
from fileserver.store.tables.multipart_table import MultipartTable
from fileserver.store.tables.quota_table import QuotaTable
from fileserver.store.tables.staging_table import StagingTable
from fileserver.store.tables.users import Stamp, UserTable
from tests.support.store.commands import (
    MAX_FILE_BYTES,
    SECOND_US,
    append,
    delete,
    drop,
    new_store,
    once,
    part,
    propose,
    quota,
    rename,
    restored,
    run,
    touch,
    write,
)

LARGE = bytes(2 * PIECE_BYTES)


def patch(name, offset):
    return propose(Patch(name=name, content=b"x", offset=offset, size_max=MAX_FILE_BYTES))


def busy_store():
    store = Store()
    store.upgrade(SUPPORTED_VERSION)
    for prefix in (b"d/", b"d/e/"):
        store.kept.set_rule(KeepRule(prefix, RuleState.KEEPING, 0, 10), BEGINNING)
    run(store, quota(b"d/", files=100), write(b"d/a", b"one"), write(b"d/a", b"three"), write(b"d/%20", b"escaped"))
    run(store, write(b"timed", b"x", 10), touch(b"timed", 20), once(b"job", 1, append(b"log", b"line")))
    run(store, write(b"d/large", LARGE), write(b"gone", LARGE), delete(b"gone"), rename(b"d/a", b"d/b"))
    run(store, patch(b"d/large", 10), patch(b"d/large", 100), part(1, b"staged"), part(2, b"dropped"), drop(2))
    (version,) = run(store, write(b"medium", bytes(10_000)))
    run(store, propose(Seal(b"medium", version)))

    upload = MultipartUpload(b"d/upload", b"id", revision=0, size=0, began_us=0, deadline_us=SECOND_US)
    store.change_upload((None, upload))
    store.change_upload((upload, upload.with_part(1, UploadedPart(1, 4, 0, (), b"part"))))
    store.locks.put_lease(b"mount", Lease(b"", SECOND_US))
    store.locks.put_claim(1, b"mount", Held(b"d/b", (Span(0, 1, Mode.SHARED),), is_orphan=False))
    store.locks.put_lease(b"mount", Lease(b"", 2 * SECOND_US))
    store.users.put(user_from(b"root", 0, b"admin \n"))
    for key in (b"a" * 20, b"b" * 20):
        store.users.replace_secret(ALL_RIGHTS, b"root", key, SECOND_US, Stamp(), is_key=True)
    store.users.rights(None)
    return store


def test_they_hold_before_and_after_a_snapshot_and_change_nothing(monkeypatch):
    monkeypatch.setattr("fileserver.store.tables.history.name_index.CHUNK_CHANGES", 4)
    store = busy_store()
    assert search.extend_index(store.history)
    chunks = [*store.snapshot()]
    steps = store.meter.steps
    check_invariants(store)
    assert store.meter.steps == steps
    assert [*store.snapshot()] == chunks
    check_invariants(restored(chunks))


def test_they_hold_in_the_first_cluster_version():
    store = new_store(cluster_version=1)
    run(store, quota(b"", files=10), write(b"a", b"x"), part(1, b"staged"))
    check_invariants(store)


def omit(monkeypatch, owner, method, statement):
    """Plant a bug: remove the line of a method that starts with ``statement``."""
    function = getattr(owner, method)
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(statement) == 1
    compiled = {}
    exec(source.replace(statement, "pass  # "), function.__globals__, compiled)
    monkeypatch.setattr(owner, method, compiled[method])


@pytest.mark.parametrize(
    ("owner", "method", "statement", "complaint"),
    [
        (FileTable, "put", "self.deadlines.remove", "the files' deadlines"),
        (FileTable, "put_all", "self.content_bytes +=", "the bytes of all files"),
        (UnpackedFiles, "pop", "self.by_path.remove", "the path index"),
        (QuotaTable, "add", "quota.used_files +=", "the files of the quota b'd/'"),
        (History, "add_writes", "self.slots_bytes +=", "the bytes of the history's slots"),
        (LineageTable, "_count", "self.edited_bytes +=", "the bytes of edited lineages"),
        (VersionTable, "_count_kept", "self.charged_bytes +=", "the charged bytes of kept versions"),
        (MultipartTable, "apply", "self.deadlines.remove", "the uploads' deadlines"),
        (StagingTable, "take", "self.deadlines.pop", "the stagings with deadlines"),
        (LockTable, "put_lease", "self._count(lease, -1)", "the leases' deadlines"),
        (ClientTable, "record", "self._queue.append", "the queue of clients"),
        (UserTable, "put", "self.next_deadline_us =", "would expire late"),
    ],
)
def test_a_forgotten_update_is_caught(monkeypatch, owner, method, statement, complaint):
    omit(monkeypatch, owner, method, statement)
    store = busy_store()
    with pytest.raises(BrokenInvariant, match=complaint):
        check_invariants(store)


def test_a_blob_that_bypasses_the_table_is_caught(monkeypatch):
    monkeypatch.setattr(BlobTable, "open", lambda _table, blob_id: Blob(blob_id))
    store = busy_store()
    with pytest.raises(BrokenInvariant, match="isn't counted"):
        check_invariants(store)
