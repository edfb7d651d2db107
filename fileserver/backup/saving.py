"""Save all files of a running cluster, with its users and quotas."""

from __future__ import annotations

from typing import BinaryIO, Final

from fileserver.backup.archive import ArchiveWriter
from fileserver.backup.progress import Progress
from fileserver.client.bulk import BulkClient, Dump, Interrupted
from fileserver.client.core.messages import expect
from fileserver.model.answers import FilePage
from fileserver.model.contents import loaded_pieces
from fileserver.protocol.replies import END, encode_dump_head, encode_dumped_files, encode_lost_file
from fileserver.protocol.reply_parser import End, Item, Streamed

ATTEMPTS: Final = 3
"""How often to begin. If a server stops in the middle, the backup starts again with another one."""


def save(client: BulkClient, file: BinaryIO, progress: Progress, *, is_stream: bool = False) -> Dump:
    """Write the backup to an empty file or a stream, and return its dump, which has been read.

    A stream can't be rewound, so it gets one attempt. If that fails, the backup lacks its end and can't be restored.
    """
    attempts_left = 1 if is_stream else ATTEMPTS
    while True:
        dump = client.backup()
        progress.start(dump.head.files)
        try:
            _write(dump, file, progress)
        except Interrupted:
            client.close()
            attempts_left -= 1
            if not attempts_left:
                raise
            file.seek(0)
            file.truncate()
        else:
            return dump


def _write(dump: Dump, output: BinaryIO, progress: Progress) -> None:
    # From cluster version 2 on, all files have dates. Until then, the previous release has to be able to restore them.
    item = dump.receive()
    has_details = not isinstance(item, End) and any(file.modified_us for _, file in _page_in(item).files)
    archive = ArchiveWriter(output, has_details=has_details)
    write = archive.write
    for piece in encode_dump_head(dump.head):
        write(piece)
    while not isinstance(item, End):
        page = _page_in(item)
        *pieces, last_piece = loaded_pieces(tuple(encode_dumped_files(page, with_details=has_details)))
        for piece in pieces:
            write(piece)
        left_bytes = item.size_bytes if isinstance(item, Streamed) else 0
        while left_bytes:  # The content of a large file belongs in front of the last line end.
            piece = expect(bytes, dump.receive())
            write(piece)
            left_bytes -= len(piece)
        write(last_piece)
        for _, file in page.files:
            progress.add(file.size)
        item = dump.receive()
    for name in dump.lost:
        write(encode_lost_file(name))
    write(END)
    archive.finish()


def _page_in(item: Item) -> FilePage:
    return expect(FilePage, item.item if isinstance(item, Streamed) else item)
