"""Save all files of a running cluster, with its users and quotas."""

from __future__ import annotations

from typing import BinaryIO, Final

from fileserver.backup.archive import ArchiveWriter
from fileserver.backup.progress import Progress
from fileserver.client.bulk import BulkClient, Interrupted
from fileserver.client.dumps import END, Dump
from fileserver.model.answers import DumpHead
from fileserver.protocol.replies import encode_dump_head

ATTEMPTS: Final = 3
"""How often to begin. If a server stops in the middle, the backup starts again with another one."""


def save(client: BulkClient, file: BinaryIO, progress: Progress, *, is_stream: bool = False) -> Dump:
    """Write the backup to an empty file or a stream, and return the dump that it was made from.

    A stream can't be rewound, so it gets one attempt. If that fails, the backup lacks its end and can't be restored.
    """
    attempts_left = 1 if is_stream else ATTEMPTS
    while True:
        dump = client.backup()
        progress.start(dump.files)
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
            return dump


def _write(dump: Dump, archive: ArchiveWriter, progress: Progress) -> None:
    write = archive.write
    for piece in encode_dump_head(DumpHead(dump.version, dump.files, dump.settings)):
        write(piece)
    for file in dump:
        write(b"FILE %d %d %d %b" % file[:4] + (b" %d\r\n" % file.flags if file.flags else b"\r\n"))
        for piece in dump.pieces(file):
            write(piece)
        write(b"\r\n")
        progress.add(file.size_bytes)
    write(END)
    archive.finish()
