"""Save all files of a running cluster, with its users, quotas, rules and kept versions."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final

from fileserver.backup.archive import ArchiveWriter, BadBackup
from fileserver.backup.dumps import DumpedFiles, Interrupted, dump_of
from fileserver.backup.progress import Progress
from fileserver.backup.record_index import IndexWriter
from fileserver.backup.restoring import check
from fileserver.backup.sources import opened
from fileserver.client import Client, DeniedError, ProtocolError
from fileserver.client.session import run
from fileserver.host.durable_file import new_file
from fileserver.model import queries
from fileserver.model.answers import FilePage
from fileserver.model.commands import NoteBackup
from fileserver.model.content.contents import loaded_pieces
from fileserver.model.formats.dump_formats import NEWEST_REQUEST
from fileserver.protocol.replies import END, encode_dump_head, encode_dumped_files, encode_lost_file
from raftnode import portable

EVERYTHING: Final = queries.Dump(with_settings=True, with_details=True, skips_lost=True, dump_format=NEWEST_REQUEST)
ATTEMPTS: Final = 10
"""How often to begin. If a server stops in the middle, the backup starts again with another one.

A rolling restart can interrupt it once for each server, so this exceeds the size of a cluster.
"""


def save(
    client: Client, file: BinaryIO, progress: Progress, query: queries.Dump = EVERYTHING, *, is_stream: bool = False
) -> DumpedFiles:
    """Write the backup to an empty file or a stream, and return its dump, which has been read.

    A stream can't be rewound, so it gets one attempt. If that fails, the backup lacks its end and can't be restored.
    """
    attempts_left = 1 if is_stream else ATTEMPTS
    while True:
        try:
            with dump_of(client, query) as dump:
                progress.start(dump.head.files)
                _write(dump, file, progress)
        except (Interrupted, DeniedError) as error:
            attempts_left -= 1
            if not attempts_left or not may_start_over(client, error):
                raise
            file.seek(0)
            file.truncate()
        else:
            return dump


def may_start_over(client: Client, error: Interrupted | DeniedError) -> bool:
    """Return whether another dump may succeed. A server aborts a dump when its token is rotated."""
    return isinstance(error, Interrupted) or client.session.servers.renew_token_after(error)


def save_to_stream(
    client: Client, stream: BinaryIO, progress: Progress, query: queries.Dump
) -> tuple[DumpedFiles, bool]:
    """Like `save`, but also return whether the backup is on a disk, because the stream leads to a file."""
    dump = save(client, stream, progress, query, is_stream=True)
    stream.flush()
    is_file = stat.S_ISREG(os.fstat(stream.fileno()).st_mode)
    if is_file:
        portable.flush(stream.fileno())
    return dump, is_file


def save_to_file(
    client: Client, path: Path, progress: Progress, query: queries.Dump, warn: Callable[[str], None], *, replace: bool
) -> DumpedFiles:
    """Like `save`, but the file appears only when it is complete. An earlier backup that is needed gets renamed."""
    with new_file(path, replace=replace) as file:
        dump = save(client, file, progress, query)
        if _is_ahead(path, dump) or _may_have_more(path, dump):
            kept = path.rename(_unused_path(f"{path}.before-{dump.head.version}"))
            warn(f"the earlier backup may have files that this one lacks, so it is kept as {kept}")
    return dump


def _unused_path(wanted: str) -> str:
    """Return the path, with a number appended if it is taken. New and rolled-back clusters repeat versions."""
    path = wanted
    number = 1
    while os.path.lexists(path):
        number += 1
        path = f"{wanted}.{number}"
    return path


def _is_ahead(earlier: Path, dump: DumpedFiles) -> bool:
    """Return whether an earlier backup has a higher version, which means that the cluster is new or was rolled back."""
    try:
        with opened(earlier, is_read_once=True) as source:
            return source.outline().head.version > dump.head.version
    except (OSError, BadBackup, ProtocolError):
        return False


def _may_have_more(earlier: Path, dump: DumpedFiles) -> bool:
    """Return whether an earlier backup may have the last usable copy of some files.

    It may if files have been lost since, if the new backup can't be restored, or if the cluster is empty, as a new one
    is before its restore.
    """
    if dump.is_restorable_in_full and dump.head.files:
        return False
    try:
        with earlier.open("rb") as file:
            old = check(file)
    except FileNotFoundError:
        return False
    except BadBackup:
        return True  # A newer release may be able to read it.
    has_lost_more = not {*old.lost}.issuperset(dump.lost) or len(old.lost_versions) < len(dump.lost_versions)
    return has_lost_more or bool(dump.refusal or (old.files and not dump.head.files))


def note_backup(client: Client, dump: DumpedFiles) -> None:
    """Tell the cluster that a backup is flushed, unless it lacks content or can't be restored. Raises ClientError."""
    if dump.is_restorable_in_full:
        run(client.session.call_idempotent([NoteBackup()]))


def _write(dump: DumpedFiles, output: BinaryIO, progress: Progress) -> None:
    archive = ArchiveWriter(output)
    writer = IndexWriter(archive, b"".join(encode_dump_head(dump.head)))
    for page in dump.checked_pages():
        for name, file in page.files:
            alone = FilePage([(name, file)], page.clock_us)
            encoded = encode_dumped_files(alone, with_details=True, dump_format=dump.head.dump_format)
            *pieces, last_piece = loaded_pieces(tuple(encoded))
            # The content of a large file belongs in front of the last line end.
            writer.write_record(chain(pieces, dump.pieces(), [last_piece]))
            progress.add(file.size)
    for name in (*dump.lost, *dump.lost_versions):
        writer.write_record([encode_lost_file(name)])
    archive.write(END)
    writer.write_index()
    archive.finish()
