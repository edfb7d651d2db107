"""Write a dump into an empty directory, as plain files and a manifest.

Files are only ever created exclusively or linked. So nothing writes to content that an earlier backup shares, and the
file system itself says which paths it can't have, be it for their length, their case or their characters.
An earlier name can also take a path: the file ``a`` displaces ``a/b``. Such files are saved in ``other/``, as are locks
and paths with a component that is empty, ``.`` or ``..``.

Tools that compare only sizes and times must be able to update a copy of the previous backup. So a path in ``other/`` is
derived from its content, and any other file gets a time of its own (:mod:`fileserver.backup.file_times`).

A server closes the connection of a client that stops reading. So an unchanged file that isn't linked stays empty
until the dump has ended, and is copied then.
"""

from __future__ import annotations

import errno
import os
import secrets
from collections.abc import Iterable, Iterator
from contextlib import suppress
from hashlib import sha256
from itertools import chain
from typing import Final

from fileserver.backup.dumps import DumpedFiles, Interrupted
from fileserver.backup.file_times import EarlierTimes
from fileserver.backup.manifest import FILES, MANIFEST, OTHER, Manifest, Record, SourceCluster, Summary, write_manifest
from fileserver.backup.previous import Previous
from fileserver.backup.progress import Progress
from fileserver.backup.sources import DamagedContent
from fileserver.client.selection.paths import ancestors_of, is_plain, parent_of
from fileserver.client.transfer.file_systems import NEEDS_FSYNC_FIRST, FileSystems, flush_whole
from fileserver.host.durable_file import flush_directory
from fileserver.model.answers import FilePage
from fileserver.model.content.contents import loaded_pieces
from fileserver.model.files import File, Name
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.names import path_of
from fileserver.protocol.replies import END, encode_dump_head, encode_dumped_files, encode_lost_file
from fileserver.store.tables.kept.dump_view import SEPARATOR
from raftnode import portable

_BAD_PATH: Final = frozenset(
    (errno.EEXIST, errno.EISDIR, errno.ENOTDIR, errno.ENAMETOOLONG, errno.EINVAL, errno.EILSEQ, errno.ENOENT)
)
_FEW_FILES: Final = 100
"""So many are flushed one by one, because flushing a whole file system also waits for other programs' data."""
UNFLUSHED_BYTES_MAX: Final = 64 << 20
"""Flushing all of a large file at once could take a slow disk longer than the server waits."""
_REMEMBERED_BYTES_MIN: Final = 64 << 10
_REMEMBERED_FILES_MAX: Final = 50_000
"""Both limits bound the memory for recognizing content that a dump repeats."""
_NO_FINGERPRINT: Final = b"-"
_CHANGED: Final = "the previous backup was changed or removed while this one was made"


class TreeWriter:
    """Writes one backup."""

    def __init__(
        self, descriptor: int, dump: DumpedFiles, previous: Previous | None, times: EarlierTimes, progress: Progress
    ) -> None:
        self.dump: Final = dump
        self.fetched_bytes = 0
        self.copied = 0
        """How many unchanged files couldn't be linked."""
        self.displaced = 0
        """How many current files aren't at their paths."""
        self._top: Final = descriptor
        self._previous: Final = previous
        self._times: Final = times
        self._progress: Final = progress
        device = os.fstat(descriptor).st_dev
        self._flushes_each: Final = dump.head.files <= _FEW_FILES or not FileSystems().can_flush_whole(device)
        self._last_folder = b""
        self._has_unfilled = False
        self._written: Final[dict[bytes, Record]] = {}
        """Large files that are new in this backup, by fingerprint."""

    def write(self, number: int, cluster: SourceCluster) -> None:
        """Write and flush everything. Raises OSError and ClientError."""
        self._make_folder(FILES)
        with open(self._create(MANIFEST.encode()), "wb") as file:
            write_manifest(file, self._manifest(number, cluster))
            file.flush()
            found = os.fstat(file.fileno())
            mtime_ns = self._times.distinct(MANIFEST.encode(), found.st_size, found.st_mtime_ns)
            if mtime_ns != found.st_mtime_ns:
                self._change_time(MANIFEST.encode(), mtime_ns)
            portable.flush(file.fileno())
        if self._has_unfilled and self._previous:
            self._copy_unlinked(self._previous)
        if self._flushes_each:
            for folder, *_ in os.fwalk(dir_fd=self._top):
                flush_directory(folder, self._top)
        else:
            if NEEDS_FSYNC_FIRST:
                for *_, descriptor in os.fwalk(dir_fd=self._top):
                    os.fsync(descriptor)
            flush_whole(self._top)

    def _flush_file(self, descriptor: int) -> None:
        """Do the part of a file's flush that can't be shared with the other files."""
        if self._flushes_each:
            portable.flush(descriptor)
        elif NEEDS_FSYNC_FIRST:
            os.fsync(descriptor)

    def _manifest(self, number: int, cluster: SourceCluster) -> Iterator[bytes | Summary]:
        dump = self.dump
        yield from encode_dump_head(dump.head)
        for page in dump.checked_pages():
            files = []
            for name, file in page.files:
                record = self._save(name, file)
                self._progress.add(record.size if record else 0)
                line = record.encode() if record else b""
                files.append((name, file._replace(size=len(line), content=line)))
            encoded = encode_dumped_files(FilePage(files, 0), with_details=True, dump_format=dump.head.dump_format)
            yield from loaded_pieces(tuple(encoded))
        lost = *dump.lost, *dump.lost_versions
        yield from map(encode_lost_file, lost)
        yield END
        yield Summary(number, dump.saved_files, len(lost), cluster=cluster)

    def _save(self, name: Name, file: File) -> Record | None:
        """Save a file's content at its path if possible, and otherwise in ``other/``."""
        fingerprint = self.dump.fingerprints.popleft() if self.dump.fingerprints else _NO_FINGERPRINT
        old = self._previous.find(fingerprint) if self._previous else None
        is_empty = not (old or file.size)
        # A lock among the plain files would lose its expiry when somebody puts them into a cluster.
        if SEPARATOR not in name and not is_lock(file):
            try:
                path = FILES + path_of(name)
                if is_plain(path):
                    if not path.endswith(b"/"):
                        return self._save_at(path, file, fingerprint, old)
                    if is_empty:
                        self._make_folder(path)
                        return None
            except OSError as error:
                if error.errno not in _BAD_PATH or not error.filename:  # Without a path, content has been read already.
                    raise
            self.displaced += 1
        if is_empty:
            return None
        return self._save_at(self._other_path(name, file, fingerprint), file, fingerprint, old)

    def _other_path(self, name: Name, file: File, fingerprint: bytes) -> bytes:
        """Return an unused path that is the same in each backup, and that no other content ever gets."""
        content = secrets.token_bytes() if fingerprint == _NO_FINGERPRINT else fingerprint
        own_name, _, _ = name.partition(SEPARATOR)  # The details of a kept version change as it ages.
        digest = sha256(b"%b %d %b" % (content, file.version, own_name))
        while True:
            digits = digest.hexdigest().encode()
            path = b"%b%b/%b" % (OTHER, digits[:2], digits[2:32])
            if not os.access(path, os.F_OK, dir_fd=self._top):
                return path
            digest.update(b"again")  # A file and its row can have the same version and content.

    def _save_at(self, path: bytes, file: File, fingerprint: bytes, old: Record | None) -> Record:
        if (folder := parent_of(path)) != self._last_folder:
            self._make_folder(folder)
        if old is None or self._previous is None:
            return self._save_new(path, file, fingerprint)
        source = self._previous.source
        if not source.is_intact(old):
            raise Interrupted(_CHANGED)
        record = old
        if path != old.path:
            record = old._replace(path=path)
            mtime_ns = self._time_for(record, os.lstat(old.path, dir_fd=source.descriptor))
            if mtime_ns != old.mtime_ns:  # Hard links share their time.
                return self._save_unfilled(record, mtime_ns)
        try:
            os.link(old.path, path, src_dir_fd=source.descriptor, dst_dir_fd=self._top, follow_symlinks=False)
        except OSError:  # File systems refuse links with many different errors. Any other problem stops the copy too.
            record = self._save_unfilled(record, old.mtime_ns)
            self.copied += 1
        return record

    def _save_unfilled(self, record: Record, mtime_ns: int) -> Record:
        """Create an empty file, which gets its content from the previous backup later."""
        _, found = self._write(self._create(record.path), (), mtime_ns, is_final=not record.size)
        self._has_unfilled = True
        return record._replace(mtime_ns=found.st_mtime_ns)

    def _time_for(self, record: Record, shared: os.stat_result | None = None) -> int:
        """Return the record's time, or a later one if its file would pass for other content at its path."""
        if record.path.startswith(OTHER) or (self._previous and self._previous.has(record)):
            return record.mtime_ns
        return self._times.distinct(record.path, record.size, record.mtime_ns, shared)

    def _change_time(self, path: bytes, mtime_ns: int) -> int:
        """Return the time for the file's record, since the file system may round it."""
        try:
            os.utime(path, ns=(mtime_ns, mtime_ns), dir_fd=self._top)
            return os.lstat(path, dir_fd=self._top).st_mtime_ns
        except OSError:  # Some network file systems have no times.
            return mtime_ns

    def _save_new(self, path: bytes, file: File, fingerprint: bytes) -> Record:
        """Save content that the previous backup lacks.

        A file that was edited under a retention rule arrives a second time, as the base of its kept versions.
        """
        first = self._written.get(fingerprint)
        if first and self._time_for(first._replace(path=path)) == first.mtime_ns:
            with suppress(OSError):
                os.link(first.path, path, src_dir_fd=self._top, dst_dir_fd=self._top, follow_symlinks=False)
                return first._replace(path=path)
        pieces = chain(loaded_pieces(file.content), self.dump.pieces())
        checksum, found = self._write(self._create(path), pieces, file.modified_us * 1000)
        self.fetched_bytes += found.st_size
        record = Record(checksum, found.st_size, found.st_mtime_ns, fingerprint, path)
        if (mtime_ns := self._time_for(record)) != record.mtime_ns:
            record = record._replace(mtime_ns=self._change_time(path, mtime_ns))
        is_worth_linking = fingerprint != _NO_FINGERPRINT and record.size >= _REMEMBERED_BYTES_MIN
        if is_worth_linking and len(self._written) < _REMEMBERED_FILES_MAX:
            self._written[fingerprint] = record
        return record

    def _copy_unlinked(self, previous: Previous) -> None:
        """Fill the files that are still empty."""
        with open(os.open(MANIFEST, os.O_RDONLY, dir_fd=self._top), "rb") as file:
            for _, record in Manifest(file).records():
                found = os.lstat(record.path, dir_fd=self._top)
                if found.st_size == record.size:
                    continue
                # A link is short if its file has been cut since. Writing to it would change the previous backup.
                old = previous.find(record.fingerprint)
                if found.st_nlink > 1 or old is None:
                    raise Interrupted(_CHANGED)
                try:
                    # Without a cache, rclone lets a program write to an existing file only after O_TRUNC.
                    descriptor = os.open(record.path, os.O_WRONLY | os.O_TRUNC, dir_fd=self._top)
                    self._write(descriptor, previous.source.pieces(old), record.mtime_ns)
                except DamagedContent as error:
                    with suppress(DamagedContent):
                        previous.source.verify()  # Mark all damage, so that one more attempt is enough.
                    raise Interrupted(f"in the previous backup, {error}") from error

    def _write(
        self, descriptor: int, pieces: Iterable[bytes], mtime_ns: int, *, is_final: bool = True
    ) -> tuple[bytes, os.stat_result]:
        """Fill and close a file. Return its checksum and its status, since the file system may round the time."""
        digest = sha256()
        unflushed_bytes = 0
        try:
            for piece in pieces:
                digest.update(piece)
                written = 0
                while written < len(piece):
                    written += os.write(descriptor, piece[written:])
                unflushed_bytes += written
                if unflushed_bytes >= UNFLUSHED_BYTES_MAX:
                    self._flush_file(descriptor)
                    unflushed_bytes = 0
            if mtime_ns:
                with suppress(OSError):  # Some network file systems have no times, or give all files to one owner.
                    os.utime(descriptor, ns=(mtime_ns, mtime_ns))
            if is_final:
                self._flush_file(descriptor)
            found = os.fstat(descriptor)
            if not found.st_size:
                os.close(os.dup(descriptor))  # Only a second close makes rclone upload an empty file before it returns.
            return digest.hexdigest().encode(), found
        finally:
            os.close(descriptor)

    def _create(self, path: bytes) -> int:
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=self._top)

    def _make_folder(self, folder: bytes) -> None:
        for each in reversed([folder, *ancestors_of(folder)]):
            if not self._last_folder.startswith(each):
                with suppress(FileExistsError):
                    os.mkdir(each, 0o700, dir_fd=self._top)
        self._last_folder = folder
