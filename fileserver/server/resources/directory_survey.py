"""Finds out what takes the space in a server's directory, in parts that add up to what ``du`` reports.

Counters can't tell: copies, versions and the history share blobs, and a range of a blob keeps all of it on disk. So a
survey goes through the store in small steps, gives each blob to the first part that uses it, and then measures the
files in a thread. That takes a while on a large server, so it happens only when somebody asks, and not too often.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from operator import itemgetter
from pathlib import Path
from typing import Final

import attrs
import trio

from fileserver.host.blob_format import id_in
from fileserver.model.content.blobs import BlobId
from fileserver.model.content.contents import Content, extents_of
from fileserver.model.files import File
from fileserver.platforms.block_devices import is_on_dm_crypt
from fileserver.store.content.blob_counts import BlobCounts
from fileserver.store.store import Store
from fileserver.store.tables.sharded_dict import SHARDS
from raftnode.eventloop.threads import run_in_thread
from raftnode.storage import reserve

PARTS: Final = ("files", "kept", "history", "uploads", "log", "snapshots", "reserve", "other")
_PIECES_PER_STEP: Final = 2000
_BLOCK_BYTES: Final = 512
"""The unit of ``st_blocks``."""
_content_in: Final = itemgetter(File._fields.index("content"))


@attrs.define(eq=False)
class DirectorySurvey:
    """Surveys on request, as long as `run` runs."""

    _is_wanted: trio.Event = attrs.field(factory=trio.Event, init=False)
    _sizes: Mapping[str, int] | None = attrs.field(default=None, init=False)
    _is_on_dm_crypt: bool | None = attrs.field(default=None, init=False)
    _began_at: float = attrs.field(default=0.0, init=False)
    _took_seconds: float = attrs.field(default=0.0, init=False)

    def ask(self, share_of_time: float) -> Mapping[str, object] | None:
        """Return the last result, if any, and begin a new survey unless surveys would exceed this share of the time."""
        if self._sizes is None:
            self._is_wanted.set()
            return None
        age_seconds = trio.current_time() - self._began_at
        if self._took_seconds <= share_of_time * age_seconds:
            self._is_wanted.set()
        return {"age_seconds": round(age_seconds, 3), "bytes": self._sizes, "dm_crypt": self._is_on_dm_crypt}

    async def run(self, store: Store, directory: Path) -> None:
        """Wait for requests until cancelled."""
        while True:
            await self._is_wanted.wait()
            began_at = trio.current_time()
            self._is_on_dm_crypt = await run_in_thread(is_on_dm_crypt, directory, abandon_on_cancel=True)
            if (sizes := await survey(store, directory)) is not None:
                self._sizes = sizes
                self._began_at = began_at
                self._took_seconds = trio.current_time() - began_at
            self._is_wanted = trio.Event()


async def survey(store: Store, directory: Path) -> dict[str, int] | None:
    """Return the bytes on disk for each of the `PARTS`; None if a snapshot is replacing the store."""
    owners = _BlobOwners(store.sealer.next_number, store.table.files.pins.counts)
    for part, contents in _contents(store):
        for _ in owners.claim(part, contents):
            await trio.lowlevel.checkpoint()
            if store.is_unloaded:  # What a survey still refers to can't be freed in steps.
                return None
    if store.is_unloaded:
        return None
    return await run_in_thread(_measure, directory, owners, abandon_on_cancel=True)


def _contents(store: Store) -> Iterator[tuple[str, Sequence[Content]]]:
    """Yield all content outside the history and the packed files, in groups that later changes don't affect."""
    for number in range(SHARDS):  # An iterator would keep all shards alive.
        yield "files", [*map(_content_in, store.table.files.shards[number].values())]
    for table in store.version_tables:
        for leaf in table.index.copy().leaves_with(b""):
            yield "kept", leaf.contents
    for upload in store.multipart.copy_unsorted():
        yield "uploads", [part.content for part in upload.parts.values()]
    yield "uploads", [staged.pieces for staged in store.stagings.staged()]


@attrs.define(eq=False)
class _BlobOwners:
    """The part that each blob counts for."""

    _next_number: int
    _in_packed_files: BlobCounts
    """The store's live pins. A copy would take memory for every blob, and a lookup is safe in any thread."""
    _claimed: dict[str, BlobCounts] = attrs.field(factory=lambda: defaultdict(BlobCounts), init=False)
    _pieces: int = attrs.field(default=0, init=False)

    def claim(self, part: str, contents: Sequence[Content]) -> Iterator[None]:
        """Note the blobs that a part uses. Yield when it is time for a pause."""
        for content in contents or (b"",):  # An upload without parts takes time too.
            self._pieces += 1
            if not isinstance(content, bytes):
                for extent in extents_of(content):
                    self._claimed[part].add(extent.blob.id)
                    self._pieces += 1
            if self._pieces >= _PIECES_PER_STEP:
                self._pieces = 0
                yield

    def part_of(self, blob_id: BlobId) -> str:
        """Return the part of a blob. One that nothing has claimed is either still arriving, or on its way out."""
        if blob_id in self._in_packed_files:
            return "files"
        for part, ids in self._claimed.items():
            if blob_id in ids:
                return part
        return "uploads" if blob_id.number >= self._next_number else "history"


def _measure(directory: Path, owners: _BlobOwners) -> dict[str, int]:
    """Add up the space of all files. Those that vanish meanwhile or can't be read are left out."""
    sizes = dict.fromkeys(PARTS, 0)
    folders = [str(directory)]
    with suppress(OSError):
        sizes["other"] = directory.stat().st_blocks * _BLOCK_BYTES
    while folders:
        with suppress(OSError), os.scandir(folders.pop()) as entries:
            for entry in entries:
                with suppress(OSError):
                    sizes[_part_of(entry.name, owners)] += entry.stat(follow_symlinks=False).st_blocks * _BLOCK_BYTES
                    if entry.is_dir(follow_symlinks=False):
                        folders.append(entry.path)
    return sizes


def _part_of(name: str, owners: _BlobOwners) -> str:
    if (blob_id := id_in(name)) is not None:
        return owners.part_of(blob_id)
    if name.startswith("log-"):
        return "log"
    if name.startswith("snapshot-"):
        return "snapshots"
    return "reserve" if name.startswith(reserve.RESERVE_NAME) else "other"
