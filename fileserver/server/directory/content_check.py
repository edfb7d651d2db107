"""Check the blobs of a server that doesn't run, one at a time."""

from __future__ import annotations

from collections.abc import Container, Iterator
from pathlib import Path

import attrs

from fileserver.host.blob_format import BlobDamaged
from fileserver.model.content.blobs import Blob, BlobId
from fileserver.model.content.contents import Content, extents_of
from fileserver.model.names import path_of, text_of
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.store.content.blob_counts import BlobCounts
from fileserver.store.store import Store
from fileserver.store.tables.kept.row import KEPT

_FILES_AT_ONCE = 1000


@attrs.define
class Damage:
    """A blob's file that is damaged or missing."""

    file: Path
    why: str
    is_in_log: bool
    """Whether the log still has the content, so that nothing is lost."""
    paths: dict[str, None] = attrs.field(factory=dict)
    """The files and multipart uploads that have content in it."""


def find_damage(directory: BlobDirectory, store: Store, in_log: Container[BlobId]) -> list[Damage]:
    """Read every blob that the files, kept versions and uploads of a replayed store need. Raises OSError, DiskFailed.

    Those that only the history has are left out: a server with a shorter history has rightly removed them.
    """
    directory.upgrade(store.cluster_version)
    existing = directory.ids()
    checked = BlobCounts()
    found: dict[BlobId, Damage] = {}
    for name, suffix, content in _contents(store):
        for extent in extents_of(content):
            blob = extent.blob
            needs_file = blob.id not in in_log or blob.id in existing
            if needs_file and blob.id not in checked:
                checked.add(blob.id)
                if damage := _check(directory, blob, is_in_log=blob.id in in_log):
                    found[blob.id] = damage
            if damage := found.get(blob.id):
                damage.paths[text_of(path_of(name)) + suffix] = None
    return [*found.values()]


def _contents(store: Store) -> Iterator[tuple[bytes, str, Content]]:
    """Yield each name, what to say after it, and its content."""
    view = store.view()
    while files := view.next_slice(_FILES_AT_ONCE):
        for name, file in files:
            yield name, "", file.content
    for table in store.version_tables:
        for row in table.index.rows_with(b"", KEPT):
            yield row.name, f" (kept version {row.version})", row.content
    for upload in store.multipart.copy():
        for part in upload.parts.values():
            yield upload.name, " (unfinished upload)", part.content


def _check(directory: BlobDirectory, blob: Blob, *, is_in_log: bool) -> Damage | None:
    try:
        directory.read(blob.id, blob.id.block_numbers)
    except BlobDamaged as error:
        return Damage(directory.find(blob.id), str(error), is_in_log)
    return None
