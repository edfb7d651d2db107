"""Send changes in groups, because a cluster makes many small ones as fast as one."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, TypeAlias

from fileserver.backup.progress import Progress
from fileserver.client.bulk import BulkClient
from fileserver.model.commands import ImportFile, Write
from fileserver.model.contents import size_of
from fileserver.model.files import attributes_bytes

BATCH_FILES: Final = 2000
BATCH_BYTES: Final = 1024 * 1024

Change: TypeAlias = tuple[Write | ImportFile, int]
"""A command and the size of its content, which it may lack if that is very large."""


class Sender:
    """Sends the files of a dump to a cluster."""

    def __init__(self, client: BulkClient, progress: Progress) -> None:
        self.count = 0
        """How many files have arrived."""
        self._client: Final = client
        self._progress: Final = progress

    def send_all(self, changes: Iterable[Change], pieces: Callable[[], Iterable[bytes]]) -> bool:
        """Send changes of any number. Return False as soon as one finds another version than it requires.

        ``pieces`` yields the content that the latest change lacks. Raises Interrupted if a server fails during that.
        """
        batch: list[Write | ImportFile] = []
        batch_bytes = 0
        for command, size_bytes in changes:
            if size_of(command.content) < size_bytes:
                if not (self._flush(batch) and self._client.stream(command, size_bytes, pieces())):
                    return False
                self._add(size_bytes)
                continue
            batch.append(command)
            batch_bytes += len(command.name) + size_bytes + attributes_bytes(command.attributes)
            del command  # Large content is dropped before the next is read.
            if len(batch) == BATCH_FILES or batch_bytes >= BATCH_BYTES:
                if not self._flush(batch):
                    return False
                batch_bytes = 0
        return self._flush(batch)

    def _flush(self, batch: list[Write | ImportFile]) -> bool:
        if batch and not self._client.change(batch):
            return False
        for command in batch:
            self._add(size_of(command.content))
        batch.clear()
        return True

    def _add(self, size_bytes: int) -> None:
        self.count += 1
        self._progress.add(size_bytes)
