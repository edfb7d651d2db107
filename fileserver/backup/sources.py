"""Read a backup of either kind, a file or a directory, as a dump."""

from __future__ import annotations

import errno
import os
import shutil
import stat
import tempfile
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import BinaryIO, Final, TypeAlias, cast

from fileserver.backup.archive import ArchiveReader, BadBackup
from fileserver.backup.dumps import DumpedFiles, items_in
from fileserver.backup.manifest import MANIFEST, Manifest, Record
from fileserver.backup.salvaging import Salvage
from fileserver.client.streaming.local_file import is_pipe
from fileserver.model.answers import FilePage
from fileserver.model.content.contents import PIECE_BYTES, bytes_of
from fileserver.model.files import File, Name
from fileserver.model.names import text_of
from fileserver.platforms.held_directory import HeldDirectory
from fileserver.protocol.reply_parser import Item, Streamed
from fileserver.store.tables.kept.dump_view import SEPARATOR


class DamagedContent(BadBackup):
    """Files in a backup directory are missing, or differ from its manifest."""

    def __init__(self, *problems: str) -> None:
        super().__init__(problems[0] if len(problems) == 1 else f"{len(problems):,} of its files are damaged")
        self.problems: Final = problems


class OpenBackup(ABC):
    """An open backup. Only the latest of its dumps can be read, and reading raises BadBackup or ProtocolError."""

    damaged: Mapping[Name, str] = {}
    """What `salvage` has left out, with the reasons."""
    is_cut = False
    """Whether kept versions of unknown files may be missing. If names may be missing, `damaged` has `UNNAMED`."""
    unverified: Collection[Name] = ()
    """What `salvage` has kept although no checksum vouches for it."""
    warnings: Sequence[str] = ()
    """What else the user has to know after `salvage`."""

    def size_of(self, file: File) -> int:
        """Return the real size of a file in the `outline`."""
        return file.size

    @abstractmethod
    def salvage(self) -> None:
        """Read everything, and leave out of later dumps what is damaged. Raises BadBackup if that leaves nothing."""

    @abstractmethod
    def dump(self) -> DumpedFiles:
        """Read the backup from its start."""

    def outline(self) -> DumpedFiles:
        """Return a dump whose contents and sizes may be wrong, if that saves work."""
        return self.dump()

    @abstractmethod
    def verify(self) -> str:
        """Check whatever the `outline` hasn't read, and return the checksum of the backup."""

    def has_only_empty_folders(self) -> bool:
        """Return whether the backup has no files, and no kept versions of any."""
        files = (each for page in self.outline().pages() for each in page.files)
        return all(name.partition(SEPARATOR)[0].endswith(b"/") and not file.size for name, file in files)


Place: TypeAlias = Path | BinaryIO
"""A backup file or directory, or a stream."""
Opening: TypeAlias = AbstractContextManager[OpenBackup]


@contextmanager
def opened(place: Place, *, is_read_once: bool = False, salvages: bool = False) -> Iterator[OpenBackup]:
    """Open a backup. A pipe is first copied to a temporary file, unless one dump is enough."""
    with ExitStack() as stack:
        if isinstance(place, Path) and place.is_dir():
            source: OpenBackup = stack.enter_context(closing(DirectorySource(place)))
        else:
            file = stack.enter_context(place.open("rb")) if isinstance(place, Path) else place
            needs_copy = not _can_rewind(file) and (salvages or not is_read_once)
            source = _FileSource(stack.enter_context(_spooled(file)) if needs_copy else file)
        if salvages:
            source.salvage()
        yield source


def why_absent(lost: Iterable[Name], damaged: Mapping[Name, str]) -> dict[Name, str]:
    """Return what to say about each file and kept version that a restore leaves out."""
    reasons = dict.fromkeys(lost, "not in this backup, because its content was lost when the backup was made")
    return reasons | {name: f"left out, because {why}" for name, why in damaged.items()}


class _FileSource(OpenBackup):
    _salvage: Salvage | None = None

    def __init__(self, file: BinaryIO) -> None:
        self._file: Final = file
        self._start: Final = file.tell() if _can_rewind(file) else None

    def _rewind(self, *, passes_damage: bool = False) -> None:
        if self._start is not None:
            self._file.seek(self._start)
        self._archive = ArchiveReader(self._file)
        self._pieces = self._archive.pieces(passes_damage=passes_damage)

    def dump(self) -> DumpedFiles:
        if self._salvage:
            return DumpedFiles(items_in(self._salvage.pieces()))
        self._rewind()
        return DumpedFiles(items_in(self._pieces))

    def verify(self) -> str:
        if self._salvage:
            return self._salvage.checksum
        deque(self._pieces, maxlen=0)
        return self._archive.checksum.hex()

    def salvage(self) -> None:
        self._rewind(passes_damage=True)
        try:
            self.verify()
            why = self._archive.damage
        except BadBackup as error:
            why = self._archive.damage or str(error)
        if not why:
            return
        salvage = self._salvage = Salvage(self._file, self._start or 0, self._archive, why)
        self.damaged = salvage.damaged
        self.unverified = salvage.unverified
        self.is_cut = salvage.lacks_unknown_versions
        self.warnings = []
        if not salvage.damaged:
            self.warnings.append(f"nothing is missing from the backup, although {why}")
        if not salvage.is_head_verified:
            self.warnings.append("the backup's users, quotas and rules are in its damaged block: review them")


class DirectorySource(OpenBackup):
    """A backup directory. It is held open, so that it stays the same backup if ``latest`` moves on."""

    _is_salvaged = False

    def __init__(self, path: Path) -> None:
        with ExitStack() as stack:
            self._directory: Final = stack.enter_context(closing(HeldDirectory(path)))
            self.descriptor: Final = self._directory.descriptor
            try:
                self.manifest: Final = Manifest(stack.enter_context(self._open(MANIFEST.encode())))
            except FileNotFoundError:
                why = "it is a directory without a manifest: name one backup of backup --into DIR, such as DIR/latest"
                raise BadBackup(why) from None
            self._resources: Final = stack.pop_all()

    def close(self) -> None:
        """Close the directory and its manifest."""
        self._resources.close()

    def dump(self) -> DumpedFiles:
        """Read the manifest, and the content that it names."""
        return DumpedFiles(self._items())

    def outline(self) -> DumpedFiles:
        """Read only the manifest."""
        return DumpedFiles(items_in(self.manifest.pieces()), self.damaged)

    def size_of(self, file: File) -> int:
        """Return the size that the manifest records."""
        return Record.parse(bytes_of(file.content)).size if file.size else 0

    def verify(self) -> str:
        """Read all content, unless `salvage` has done so."""
        if not self._is_salvaged:
            problems = [why for _, why in self._problems()]
            if problems:
                raise DamagedContent(*problems)
        return self.manifest.checksum

    def salvage(self) -> None:
        """Find the damaged files."""
        self.damaged = dict(self._problems())
        self._is_salvaged = True

    def _problems(self) -> Iterator[tuple[Name, str]]:
        """Go on after the first damage, so that the next backup replaces every damaged file."""
        for page in self.outline().pages():
            for name, file in page.files:
                if not file.size:
                    continue
                try:
                    self.verify_file(Record.parse(bytes_of(file.content)))
                except DamagedContent as error:
                    yield name, str(error)

    def is_intact(self, record: Record) -> bool:
        """Return whether a file still has the type, size and time with which it was saved."""
        try:
            found = os.lstat(record.path, dir_fd=self.descriptor)
        except OSError:
            return False
        # Cloud storage rounds a time only when the file is closed, and tar drops fractions of seconds.
        now = found.st_mtime_ns
        then = record.mtime_ns
        has_time = now == then or now in (then - then % 10**6, then - then % 10**9)
        return has_time and stat.S_ISREG(found.st_mode) and found.st_size == record.size

    def has_file(self, record: Record) -> bool:
        """Open a file, and return whether it has its size. Raises OSError."""
        with self._open(record.path) as file:
            return os.fstat(file.fileno()).st_size == record.size

    def verify_file(self, record: Record) -> None:
        """Read one file. Raises DamagedContent."""
        deque(self.pieces(record), 0)

    def pieces(self, record: Record) -> Iterator[bytes]:
        """Yield a file's content. Raises DamagedContent before the last piece, so that its upload can't complete."""
        try:
            with self._open(record.path) as file:
                piece = file.read(PIECE_BYTES)
                digest = sha256(piece)
                while file.tell() < record.size and (following := file.read(PIECE_BYTES)):
                    yield piece
                    piece = following
                    digest.update(piece)
                has_size = file.tell() == record.size and not file.read(1)
        except OSError as error:
            raise self._damaged(record, f"can't be read ({error.strerror})") from error
        if not has_size or digest.hexdigest().encode() != record.checksum:
            raise self._damaged(record, "is damaged or was edited")
        yield piece

    def _damaged(self, record: Record, why: str) -> DamagedContent:
        """Set the file's time to 1970. All of its hard links share that, so no later backup links to it."""
        try:
            with suppress(FileNotFoundError, NotADirectoryError):
                # Root may check a backup of another user, whose symbolic links must not lead to root's files.
                self._directory.reset_times(record.path)
        except OSError:
            why += "; remove it from the latest backup, so that the next one fetches it again"
        return DamagedContent(f"{text_of(record.path)} {why}")

    def _open(self, path: bytes) -> BinaryIO:
        descriptor = self._directory.open(path)
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.close(descriptor)
            raise OSError(errno.EINVAL, "Not a regular file")
        return open(descriptor, "rb")

    def _items(self) -> Iterator[Item]:
        for item in items_in(self.manifest.pieces()):
            if not isinstance(item, FilePage):
                yield item
                continue
            for name, file in item.files:
                if name in self.damaged:
                    continue
                if not file.size:
                    yield FilePage([(name, file)], 0)
                    continue
                record = Record.parse(bytes_of(file.content))
                if record.size > PIECE_BYTES:
                    yield Streamed(FilePage([(name, file._replace(size=record.size, content=b""))], 0), record.size)
                    yield from self.pieces(record)
                else:
                    yield FilePage([(name, file._replace(size=record.size, content=b"".join(self.pieces(record))))], 0)


def _can_rewind(file: BinaryIO) -> bool:
    return file.seekable() and not is_pipe(file)


@contextmanager
def _spooled(pipe: BinaryIO) -> Iterator[BinaryIO]:
    """Yield a copy of the stream in a temporary file, which has no name and so can't be left behind."""
    with tempfile.TemporaryFile() as copy:
        try:
            shutil.copyfileobj(pipe, copy, PIECE_BYTES)
            copy.seek(0)
        except OSError as error:
            with suppress(OSError):  # Closing would try again to write the buffer, and hide this error.
                copy.close()
            why = f"can't keep a copy in {tempfile.gettempdir()} ({error.strerror}): set TMPDIR to another directory"
            raise OSError(error.errno, why) from error
        yield cast("BinaryIO", copy)  # On Windows it is a wrapper with the same methods.
