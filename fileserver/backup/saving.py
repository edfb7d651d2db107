"""Save all files of a running cluster, with its users and quotas."""

from __future__ import annotations

from typing import BinaryIO, Final

from fileserver.backup.archive import ArchiveWriter
from fileserver.backup.progress import Progress
from fileserver.client.bulk import BulkClient, Dump, Interrupted
from fileserver.model.answers import DumpHead
from fileserver.protocol.replies import END, encode_dump_head, encode_dumped_files

ATTEMPTS: Final = 3
"""How often to begin. If a server stops in the middle, the backup starts again with another one."""


def save(client: BulkClient, file: BinaryIO, progress: Progress, *, is_stream: bool = False) -> DumpHead:
    """Write the backup to an empty file or a stream, and return the head of its dump.

    A stream can't be rewound, so it gets one attempt. If that fails, the backup lacks its end and can't be restored.
    """
    attempts_left = 1 if is_stream else ATTEMPTS
    while True:
        dump = client.backup()
        progress.start(dump.head.files)
        try:
            _write(dump, ArchiveWriter(file), progress)
        except Interrupted:
            client.close()
            attempts_left -= 1
            if not attempts_left:
                raise
            file.seek(0)
            file.truncate()
        else:
            return dump.head


def _write(dump: Dump, archive: ArchiveWriter, progress: Progress) -> None:
    write = archive.write
    for piece in encode_dump_head(dump.head):
        write(piece)
    for page in dump.pages:
        for piece in encode_dumped_files(page):
            write(piece)
        for size_bytes in [file.size for _, file in page.files]:
            progress.add(size_bytes)
        del page  # Large content is dropped before the next is received.
    write(END)
    archive.finish()
