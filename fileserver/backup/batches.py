"""Send changes in groups, because a cluster makes many small ones as fast as one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from fileserver.backup.progress import Progress
from fileserver.client.bulk import BulkClient
from fileserver.model.commands import ImportFile, Write
from fileserver.model.contents import size_of
from fileserver.model.files import attributes_bytes

BATCH_FILES: Final = 2000
BATCH_BYTES: Final = 1024 * 1024


def send_all(client: BulkClient, changes: Iterable[Write | ImportFile], progress: Progress) -> int | None:
    """Send changes of any number and return that number; None as soon as one finds another version than it requires."""
    count = 0
    for batch in _batches(changes):
        if not client.change(batch):
            return None
        count += len(batch)
        for size_bytes in [size_of(each.content) for each in batch]:
            progress.add(size_bytes)
    return count


def _batches(changes: Iterable[Write | ImportFile]) -> Iterator[list[Write | ImportFile]]:
    """Put changes together. The same list is used again, so that a large content is dropped before the next is read."""
    batch: list[Write | ImportFile] = []
    batch_bytes = 0
    for change in changes:
        batch.append(change)
        batch_bytes += len(change.name) + size_of(change.content) + attributes_bytes(change.attributes)
        del change
        if len(batch) == BATCH_FILES or batch_bytes >= BATCH_BYTES:
            yield batch
            batch.clear()
            batch_bytes = 0
    if batch:
        yield batch
