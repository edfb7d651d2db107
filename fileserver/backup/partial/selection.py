"""Find the files with a prefix in a backup, and give them their names in the cluster.

The backup is read twice. The first pass verifies a backup file, or the manifest of a directory, so that their damage
changes nothing. A directory's content is verified while it is read, so one corrupt file doesn't hold back the others.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from hashlib import sha256
from itertools import chain
from typing import Final, NamedTuple

from fileserver.backup.archive import BadBackup
from fileserver.backup.dumps import DumpedFiles
from fileserver.backup.manifest import Record
from fileserver.backup.salvaging import UNNAMED
from fileserver.backup.sources import DamagedContent, DirectorySource, OpenBackup, why_absent
from fileserver.client import ProtocolError
from fileserver.model.content.contents import bytes_of, loaded_pieces
from fileserver.model.files import File, Name
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.names import name_of, path_of
from fileserver.model.sqlite_files import JOURNAL_SUFFIXES, database_of, is_journal
from fileserver.store.tables.kept.dump_view import SEPARATOR

SMALL_BYTES: Final = 1024 * 1024
"""Larger content is compared by its checksum."""
HELD_BYTES: Final = 4 * SMALL_BYTES
"""Larger content is never held in memory."""


class Choice(NamedTuple):
    """Which files to restore, and where. Both prefixes are those of paths."""

    prefix: bytes
    into: bytes
    is_exact: bool = False
    """Whether the prefix is the whole path of one file."""

    def target_of(self, name: Name) -> Name:
        """Return the name that a file of the backup gets; an empty one if it isn't chosen."""
        path = path_of(name)
        is_chosen = path == self.prefix if self.is_exact else path.startswith(self.prefix)
        return name_of(self.into + path[len(self.prefix) :]) if is_chosen else b""


class Entry(NamedTuple):
    """A chosen file."""

    name: Name
    """Its name in the cluster."""
    file: File
    """Its size, attributes and time to live."""
    pieces: Callable[[], Iterable[bytes]]
    """Yields its content once, before the next entry is read. Raises BadBackup before the last piece."""
    checksum: bytes
    """The SHA-256 of large content, in hexadecimal."""


class ChosenFiles:
    """The chosen files of a backup."""

    def __init__(self, source: OpenBackup, choice: Choice) -> None:
        """Make the first pass. Raises BadBackup."""
        self.files = 0
        self.size_bytes = 0
        self.has_kept_versions = False
        self.namesakes: Final[set[Name]] = set()
        """The names that are both a file and a folder in the backup, and so may be both again."""
        self.omitted_journals: Final[dict[Name, Name]] = {}
        """The SQLite journals whose databases are chosen without them: their targets by their names in the backup."""
        self._source: Final = source
        self._choice: Final = choice
        self._checksums: Final[dict[Name, bytes]] = {}
        try:
            dump = source.outline()
            self._survey(dump)
        except ProtocolError as error:
            raise BadBackup("its files are malformed") from error
        if not isinstance(source, DirectorySource):
            source.verify()
        self.unverified: Final = [
            name for name in source.unverified if SEPARATOR not in name and choice.target_of(name)
        ]
        self.lost: Final[dict[Name, str]] = {}
        """The chosen files that can't be restored, with the reasons."""
        for name, why in why_absent(dump.lost, source.damaged).items():
            if SEPARATOR in name:
                continue
            target = name if name == UNNAMED else choice.target_of(name)
            if target:
                self.lost[target] = why

    def __iter__(self) -> Iterator[Entry]:
        """Make the second pass. It ends with the last chosen file."""
        dump = self._source.outline()
        left = self.files
        for name, file in _files_in(dump):
            if not left:
                return
            if SEPARATOR in name or is_lock(file):
                continue
            if target := self._choice.target_of(name):
                left -= 1
                yield self._entry(target, file, dump)

    def _survey(self, dump: DumpedFiles) -> None:
        stems: list[Name] = []  # The earlier names with which the latest begins. A dump is sorted.
        for name, file in _files_in(dump):
            if SEPARATOR in name:
                self.has_kept_versions |= bool(self._choice.target_of(name.partition(SEPARATOR)[0]))
                continue
            if is_lock(file):  # A restored lock would name a holder that has gone, or displace the present one.
                continue
            while stems and not name.startswith(stems[-1]):
                stems.pop()
            for stem in stems:
                if name.startswith(b"/", len(stem)):
                    self.namesakes.add(self._choice.target_of(stem) or stem)
            stems.append(name)
            if target := self._choice.target_of(name):
                entry = self._entry(target, file, dump)
                self.files += 1
                self.size_bytes += entry.file.size
                if entry.file.size > SMALL_BYTES and not entry.checksum:
                    self._checksums[target] = checksum_of(entry.pieces())
            elif name.endswith(JOURNAL_SUFFIXES):
                self._note_omitted_journal(name, file, dump)

    def _note_omitted_journal(self, name: Name, file: File, dump: DumpedFiles) -> None:
        database = database_of(name)
        database_target = self._choice.target_of(database)
        if database_target and _may_be_journal(self._entry(name, file, dump)):
            self.omitted_journals[name] = database_target + name.removeprefix(database)

    def _entry(self, target: Name, file: File, dump: DumpedFiles) -> Entry:
        if isinstance(self._source, DirectorySource) and file.size:
            record = Record.parse(bytes_of(file.content))
            return Entry(target, file._replace(size=record.size), partial(self._source.pieces, record), record.checksum)
        pieces = partial(chain, filter(None, loaded_pieces(file.content)), dump.pieces())
        return Entry(target, file, pieces, self._checksums.get(target, b""))


def _may_be_journal(entry: Entry) -> bool:
    """Return whether SQLite would apply a file, or whether damage hides that."""
    try:
        return is_journal(entry.name, next(iter(entry.pieces()), b""))
    except DamagedContent:
        return True


def checksum_of(pieces: Iterable[bytes]) -> bytes:
    """Return the SHA-256 of some content, as a manifest has it."""
    digest = sha256()
    for piece in pieces:
        digest.update(piece)
    return digest.hexdigest().encode()


def _files_in(dump: DumpedFiles) -> Iterator[tuple[Name, File]]:
    return (each for page in dump.pages() for each in page.files)
