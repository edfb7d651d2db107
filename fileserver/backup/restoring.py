"""Load a backup into a new cluster.

The file is read twice: first to check all of it, then to send its contents. Each request can be sent again, so a server
may fail at any time, and an interrupted restore can be repeated with the same file
(:mod:`fileserver.store.imports`). What comes through a pipe is kept in a temporary file in between: the cluster can't
undo an import, so nothing is sent until the backup is known to be complete.
"""

from __future__ import annotations

import io
import shutil
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final, cast

import attrs

from fileserver.backup.archive import ArchiveReader, BadBackup
from fileserver.backup.batches import send_all
from fileserver.backup.progress import Progress
from fileserver.client.bulk import BulkClient, Change
from fileserver.client.dumps import Dump
from fileserver.client.errors import DeniedError, ProtocolError
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import RECENT_IMPORTS_SINCE
from fileserver.store.imports import SKIPPED_VERSIONS, last_skipped_version

_BUFFER_BYTES: Final = 1024 * 1024
_WHAT: Final = b"restore"
"""What errors name for requests that aren't about a file."""


class NotEmpty(Exception):
    """Something was changed in the cluster before or during the restore."""


@attrs.frozen
class Backup:
    """What a backup file has."""

    version: int
    """The last version that its cluster had given out."""
    files: int
    settings: ClusterSettings
    """None of them in backups that earlier versions made."""
    checksum: str


def check(file: BinaryIO) -> Backup:
    """Read the whole file. Raises BadBackup if it is damaged or isn't a backup."""
    archive = ArchiveReader(file)
    source = cast("BinaryIO", io.BufferedReader(archive, _BUFFER_BYTES))
    try:
        dump = Dump(source)
    except ProtocolError as error:
        raise BadBackup("it has no files") from error
    try:
        settings = ClusterSettings.parse(dump.settings)
    except ValueError as error:
        raise BadBackup("its users or quotas are malformed") from error
    while source.read(_BUFFER_BYTES):
        pass
    return Backup(dump.version, dump.files, settings, archive.checksum.hex())


def restore(
    client: BulkClient, file: BinaryIO, progress: Progress, cluster_version: Callable[[], int] = lambda: 1
) -> Backup:
    """Load a backup. Nothing is changed if the file is damaged or the cluster isn't new.

    ``cluster_version`` asks the cluster for that, which only matters for a backup of a recently restored cluster.

    Raises:
        BadBackup: it is damaged or isn't a backup.
        NotEmpty: the cluster isn't new, or was changed in the meantime.
    """
    if not file.seekable():
        with _spooled(file) as copy:
            return restore(client, copy, progress, cluster_version)
    start = file.tell()
    backup = check(file)
    file.seek(start)
    name = backup.checksum.encode()
    base = last_skipped_version(backup.version, time.time_ns() // 1000) - SKIPPED_VERSIONS
    if base < backup.version and cluster_version() < RECENT_IMPORTS_SINCE:
        base = backup.version
    _require_ok(client.change([Change(_WHAT, [b"import %b %d\r\n" % (name, base)])]))
    dump = Dump(cast("BinaryIO", io.BufferedReader(ArchiveReader(file), _BUFFER_BYTES)))
    progress.start(dump.files)
    _require_ok(send_all(client, _imports(dump), progress))
    settings = backup.settings.encode()  # In today's form, whichever release has made the backup.
    end = Change(_WHAT, [b"import-end %b %d\r\n" % (name, len(settings)), settings, b"\r\n"])
    try:
        _require_ok(client.change([end]))
    except DeniedError:
        # Everything else was allowed. So the users took effect, but the reply was lost, and the request was sent again.
        if not backup.settings.users:
            raise
    return backup


@contextmanager
def _spooled(pipe: BinaryIO) -> Iterator[BinaryIO]:
    """Yield a copy of the stream in a temporary file, which has no name and so can't be left behind."""
    with tempfile.TemporaryFile() as copy:
        try:
            shutil.copyfileobj(pipe, copy, _BUFFER_BYTES)
            copy.seek(0)
        except OSError as error:
            with suppress(OSError):  # Closing would try again to write the buffer, and hide this error.
                copy.close()
            why = f"can't keep a copy in {tempfile.gettempdir()} ({error.strerror}): set TMPDIR to another directory"
            raise OSError(error.errno, why) from error
        yield copy


def _require_ok(replies: Iterable[bytes]) -> None:
    for line in replies:
        if not line.startswith(b"OK"):
            raise NotEmpty


def _imports(dump: Dump) -> Iterator[Change]:
    for file in dump:
        line = b"import-file %b %d %d %d\r\n" % (file.name, file.version, file.size_bytes, file.expires_in_seconds)
        yield Change(file.name, [file.prefix + line, *dump.pieces(file), b"\r\n"])
