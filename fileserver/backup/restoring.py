"""Load a backup into a new cluster.

The file is read twice: first to check all of it, then to send its contents. Each request can be sent again, so a server
may fail at any time, and an interrupted restore can be repeated with the same file
(:mod:`fileserver.store.imports`). What comes through a pipe is kept in a temporary file in between: the cluster can't
undo an import, so nothing is sent until the backup is known to be complete.
"""

from __future__ import annotations

import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial
from itertools import islice, starmap
from typing import BinaryIO, Final

import attrs

from fileserver.backup.archive import ArchiveReader, BadBackup
from fileserver.backup.batches import Change, Sender, cluster_version_of, naming
from fileserver.backup.dumps import Dump, Interrupted, dump_in
from fileserver.backup.progress import Progress
from fileserver.client import Client, DeniedError, NoSuchFileError, OutcomeUnknownError, ProtocolError, VersionError
from fileserver.client.session import run
from fileserver.model.commands import BeginImport, EndImport, ImportFile, ImportVersion, Proposal, SetRule
from fileserver.model.files import File, Name
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import KEPT_VERSIONS_SINCE, REAL_FILES_SINCE, RECENT_IMPORTS_SINCE
from fileserver.store.imports import SKIPPED_VERSIONS, last_skipped_version
from fileserver.store.kept.dump_view import SEPARATOR, gap_without

_BUFFER_BYTES: Final = 1024 * 1024
_ATTEMPTS: Final = 3
"""How often to send a file that is too large to be held in memory."""


class NotEmpty(Exception):
    """Something was changed in the cluster before or during the restore."""


class ClusterTooOld(Exception):
    """The cluster can't store the attributes, long names or rules in the backup."""

    def __init__(self, *, has_rules: bool = False) -> None:
        super().__init__()
        self.has_rules: Final = has_rules


@attrs.frozen
class Backup:
    """The description of a backup file."""

    version: int
    """The last version that its cluster had given out."""
    files: int
    settings: ClusterSettings
    """Empty in the backups of earlier releases."""
    checksum: str
    has_details: bool
    """Whether its files have dates and attributes."""
    lost: tuple[Name, ...] = ()
    """The files that it lacks, because their content was lost when it was made. They aren't counted in `files`."""
    lost_versions: tuple[Name, ...] = ()
    """The names of the kept versions that it lacks for the same reason."""
    has_lost_dates: bool = False
    """Whether it was restored into a cluster whose version has no dates."""


def check(file: BinaryIO) -> Backup:
    """Read the whole file. Raises BadBackup if it is damaged or isn't a backup."""
    archive = ArchiveReader(file)
    try:
        dump = dump_in(archive)
    except ProtocolError as error:
        raise BadBackup("it has no files") from error
    try:
        settings = ClusterSettings.parse(dump.head.settings)
    except ValueError as error:
        raise BadBackup("its users or quotas are malformed") from error
    try:
        for _ in dump.pages():
            pass
    except ProtocolError as error:
        raise BadBackup("its files are malformed") from error
    while archive.read(_BUFFER_BYTES):
        pass
    try:
        gaps = [*map(gap_without, dump.lost_versions)]
    except ValueError as error:
        raise BadBackup("its kept versions are malformed") from error
    settings = attrs.evolve(settings, rule_set=attrs.evolve(settings.rule_set, gaps=[*settings.rule_set.gaps, *gaps]))
    files, checksum = dump.head.files - settings.rows - len(dump.lost), archive.checksum.hex()
    lost = tuple(dump.lost), tuple(name for name, _ in gaps)
    return Backup(dump.head.version, files, settings, checksum, archive.has_details, *lost)


def restore(client: Client, file: BinaryIO, progress: Progress) -> Backup:
    """Load a backup. Nothing is changed if the file is damaged or the cluster isn't new.

    Raises:
        BadBackup: it is damaged or isn't a backup.
        ClusterTooOld: the backup needs a higher cluster version.
        NotEmpty: the cluster isn't new, or was changed in the meantime.
    """
    if not file.seekable():
        with _spooled(file) as copy:
            return restore(client, copy, progress)
    start = file.tell()
    backup = check(file)
    file.seek(start)
    cluster_version = cache(partial(cluster_version_of, client))
    if backup.settings.rule_set and cluster_version() < KEPT_VERSIONS_SINCE:
        raise ClusterTooOld(has_rules=True)
    if backup.has_details and cluster_version() < REAL_FILES_SINCE:
        # A new cluster keeps version 1 while a server is missing. After a disaster, dates aren't worth waiting for.
        imports = _imports(dump_in(ArchiveReader(file)), with_dates=False)
        if any(Proposal((each,)).needed_version > cluster_version() for each, _ in imports):
            raise ClusterTooOld
        file.seek(start)
        backup = attrs.evolve(backup, has_lost_dates=True)
    name = backup.checksum.encode()
    base = last_skipped_version(backup.version, time.time_ns() // 1000) - SKIPPED_VERSIONS
    if base < backup.version and cluster_version() < RECENT_IMPORTS_SINCE:
        base = backup.version
    try:
        with naming("restore"):
            run(client.session.call_idempotent([BeginImport(name, base)]))
            # Files may expire during the restore. The limits come at the end, with the other settings.
            if rules := [SetRule(it.prefix, int(it.state)) for it in backup.settings.rule_set.rules if it.state]:
                run(client.session.call_idempotent(rules))
        progress.start(backup.files + backup.settings.rows)
        _send_files(Sender(client, progress), file, with_dates=not backup.has_lost_dates)
        _end(client, name, backup.settings)
    except (NoSuchFileError, VersionError) as error:
        raise NotEmpty from error
    return backup


def _end(client: Client, name: bytes, settings: ClusterSettings) -> None:
    """End the import, with the settings in today's form, whichever release has made the backup."""
    try:
        with naming("restore"):
            run(client.session.call_idempotent([EndImport(name, settings.encode())]))
    except (DeniedError, OutcomeUnknownError) as error:
        # Everything else was allowed. So the users took effect, but the reply was lost, and the request was sent again.
        if not (settings.users and isinstance(error.__cause__ or error, DeniedError)):
            raise


def _send_files(sender: Sender, file: BinaryIO, *, with_dates: bool) -> None:
    """Send all files. Read a large one again if its server fails."""
    start, failures = file.tell(), Counter[int]()
    while True:
        dump = dump_in(ArchiveReader(file))
        try:
            return sender.send_all(islice(_imports(dump, with_dates=with_dates), sender.count, None), dump.pieces)
        except Interrupted:
            failures[sender.count] += 1
            if failures[sender.count] == _ATTEMPTS:
                raise
            file.seek(start)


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


def _imports(dump: Dump, *, with_dates: bool) -> Iterator[Change]:
    def command(name: Name, file: File) -> Change:
        modified_us = file.modified_us if with_dates else 0
        name, _, details = name.partition(SEPARATOR)
        if details:
            return ImportVersion(name, file.content, file.version, details, file.attributes, modified_us), file.size
        return ImportFile(name, file.content, file.version, file.exptime(0), file.attributes, modified_us), file.size

    return starmap(command, dump)
