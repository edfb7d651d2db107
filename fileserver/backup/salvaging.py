"""Rebuild a dump from the usable records of a damaged backup file.

With an index (:mod:`~fileserver.backup.record_index`), each record is verified by itself. Without one, as in files of
release 0.7.0 and in truncated ones, only the first damaged block can be identified. Its records are left out, and the
later ones are restored but reported as unverified.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum, auto
from hashlib import sha256
from typing import BinaryIO, Final, NamedTuple
from zlib import crc32

from fileserver.backup.archive import FIRST_LINE_BYTES, ArchiveReader, BadBackup
from fileserver.backup.block_view import BlockView
from fileserver.backup.checks import why_file_is_refused
from fileserver.backup.dumps import DumpedFiles, items_in
from fileserver.backup.record_index import Index, read_index
from fileserver.client import ProtocolError
from fileserver.model.files import Name
from fileserver.model.schema import UnknownField
from fileserver.model.values import replace
from fileserver.protocol.replies import END, encode_dump_head, encode_lost_file
from fileserver.protocol.reply_buffer import LINE_BYTES_MAX
from fileserver.store.tables.kept.dump_view import SEPARATOR

UNNAMED: Final = b"(any further files)"
_CRLF: Final = b"\r\n"
_match_line: Final = re.compile(rb"(?:FILE \d+ (?P<size>\d{1,20}) \d+|LOST) (?P<name>[^ \r\n]+)[^\n]*\r\n").fullmatch


class _State(Enum):
    INTACT = auto()
    UNVERIFIED = auto()
    BAD_CONTENT = auto()
    BAD_LINE = auto()
    """Even the name may be wrong."""


class _Record(NamedTuple):
    name: Name
    state: _State
    start: int = 0
    end: int = 0
    is_lost: bool = False
    """Whether it is a line ``LOST``."""


_GAP: Final = _Record(UNNAMED, _State.BAD_LINE)


class Salvage:
    """What can be restored from a damaged file."""

    def __init__(self, file: BinaryIO, start: int, archive: ArchiveReader, why: str) -> None:
        """Examine a file that ``archive`` has read as far as it could. Raises BadBackup if nothing is usable."""
        self.damaged: Final[dict[Name, str]] = {}
        self.unverified: Final[set[Name]] = set()
        self.lacks_unknown_versions = False
        self.is_head_verified = True
        self._usable: Final[list[_Record]] = []
        self._lost: Final[list[Name]] = []
        self._why: Final = f"a part of the backup can't be verified: {why}"
        index = read_index(file, start)
        if index:
            self._view = index.dump
            head = index.head
            self._choose(_indexed_records(index))
        else:
            self._view = BlockView(file, start + FIRST_LINE_BYTES, archive.block_sizes)
            head = _head_of(self._view)
            scanner = _Scanner(self._view, archive.intact_blocks)
            self.is_head_verified = 0 < len(head) <= scanner.damage_start
            self._choose(scanner.records(len(head)))
        if not self.is_head_verified and not self._usable:
            raise BadBackup(f"{why}, and nothing in a backup file can be verified from there on")
        try:
            self._head: Final = DumpedFiles(items_in([head])).head
        except ProtocolError as error:
            raise BadBackup(f"{why}, and its header is unreadable") from error
        self.checksum: Final = sha256(archive.checksum + head + b"\n".join(self.damaged)).hexdigest()

    def pieces(self) -> Iterator[bytes]:
        """Yield a well-formed dump."""
        yield from encode_dump_head(replace(self._head, files=len(self._usable) + len(self._lost)))
        for record in self._usable:
            yield from self._view.pieces(record.start, record.end)
        yield from map(encode_lost_file, self._lost)
        yield END

    def _choose(self, records: Iterable[_Record]) -> None:
        """Decide which records to restore.

        A dump lists the files, then each file's kept versions from the newest down, and then what was lost. A version
        may need the content of a newer one. So the versions that directly follow an unidentified record are left out,
        and all versions are if that record may have been a line ``LOST``.
        """
        candidates = []
        broken_files: set[Name] = set()
        is_after_gap = False
        for record in records:
            if record.state is _State.BAD_LINE:
                self.damaged[record.name] = self._why
                is_after_gap = True
                continue
            candidates.append(record)
            if is_after_gap and not record.is_lost:
                is_after_gap = False
                if SEPARATOR in record.name:
                    broken_files.add(record.name.partition(SEPARATOR)[0])
        self.lacks_unknown_versions = is_after_gap or bool(broken_files)
        for record in candidates:
            name, is_version, _ = record.name.partition(SEPARATOR)
            is_orphan = is_version and (is_after_gap or name in broken_files)
            if is_orphan or record.state is _State.BAD_CONTENT:
                self.damaged[record.name] = self._why
                self._lost.append(record.name)
                continue
            self._usable.append(record)
            self.damaged.pop(record.name, None)  # A corrupt name can equal that of an intact file.
            if record.state is _State.UNVERIFIED:
                self.unverified.add(record.name)


def _line_at(view: BlockView, start: int) -> bytes:
    end = view.find(b"\n", start, start + LINE_BYTES_MAX)
    return b"" if end is None else view.read(start, end + 1)


def _head_of(view: BlockView) -> bytes:
    end = 0
    if settings := re.fullmatch(rb"SETTINGS (\d{1,8})\r\n", _line_at(view, 0)):
        end = settings.end() + int(settings[1]) + len(_CRLF)
    return view.read(0, end) + _line_at(view, end)


def _indexed_records(index: Index) -> Iterator[_Record]:
    end = len(index.head)
    for size_bytes, line_crc, expected_crc in index.entries:
        start = end
        end += size_bytes
        line = _line_at(index.dump, start)
        fields = _match_line(line)
        if fields is None or crc32(line) != line_crc:
            if fields:
                yield _Record(fields["name"], _State.BAD_LINE)
            yield _GAP
            continue
        crc = 0
        for piece in index.dump.pieces(start, end):
            crc = crc32(piece, crc)
        state = _State.INTACT if crc == expected_crc else _State.BAD_CONTENT
        yield _Record(fields["name"], state, start, end, is_lost=fields["size"] is None)


class _Scanner:
    """Finds the records of a file that has no index."""

    def __init__(self, view: BlockView, intact_blocks: int) -> None:
        self._view: Final = view
        damaged_block = view.boundaries[intact_blocks : intact_blocks + 2]
        self.damage_start: Final = damaged_block[0]
        self._damage_end: Final = damaged_block[-1]

    def records(self, start: int) -> Iterator[_Record]:
        """Yield the records, and search for the next one after a malformed one.

        The search can land in content that looks like records, such as a stored backup. So its result only counts
        if an unbroken run of records leads from there to the end of the dump.
        """
        run, end = self._run_from(start)
        yield from run
        if self._is_end(end):
            return
        if fields := _match_line(_line_at(self._view, end)):
            yield _Record(fields["name"], _State.BAD_LINE)
        yield _GAP
        while (found := self._view.find(_CRLF + b"FILE ", end, self._view.size_bytes)) is not None:
            run, end = self._run_from(found + len(_CRLF))
            if self._is_end(end):
                yield from run
                return

    def _is_end(self, at: int) -> bool:
        end = at + len(END)
        return self._view.read(at, end) == END and end in self._view.boundaries

    def _run_from(self, at: int) -> tuple[list[_Record], int]:
        """Return consecutive well-formed records, and the offset after them."""
        run = []
        while record := self._record_at(at):
            run.append(record)
            at = record.end
        return run, at

    def _record_at(self, start: int) -> _Record | None:
        fields = _match_line(_line_at(self._view, start))
        if fields is None:
            return None
        line_end = end = start + fields.end()
        is_lost = fields["size"] is None
        if not is_lost:
            end += int(fields["size"]) + len(_CRLF)
        if self._view.read(end - len(_CRLF), end) != _CRLF:
            return None
        if end <= self.damage_start:
            state = _State.INTACT
        elif line_end <= self.damage_start:
            state = _State.BAD_CONTENT
        elif start >= self._damage_end and (is_lost or _is_restorable(fields)):
            state = _State.UNVERIFIED
        else:
            state = _State.BAD_LINE
        return _Record(fields["name"], state, start, end, is_lost=is_lost)


def _is_restorable(fields: re.Match[bytes]) -> bool:
    """Return whether a restore would accept the line of a file, by parsing it as that of an empty one."""
    line = fields.string[: fields.start("size")] + b"0" + fields.string[fields.end("size") :]
    with suppress(ProtocolError, BadBackup, UnknownField):  # Damage can change the name of a field too.
        ((name, file),) = DumpedFiles(items_in([b"DUMP 0 1\r\n" + line + _CRLF + END]))
        return why_file_is_refused(name, file) is None
    return False
