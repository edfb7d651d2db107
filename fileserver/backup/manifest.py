"""The manifest of a backup directory: a text file with everything but the content.

It is a dump in which each content is replaced by a `Record`, which says where that content is::

    quintet manifest 2
    DUMP 7 1 8 0.9.0
    FILE 7 128 0 conf/app @1798465345000000 {}
    sha256:CHECKSUM SIZE MTIME_NS FINGERPRINT files/conf/app
    END
    cluster ID restored SECONDS
    backup NUMBER files COUNT lost COUNT
    SHA-256 of all earlier lines

Folder markers and kept versions that have no content have an empty line instead of a record. The line ``cluster`` is
optional. Releases up to 0.12.0 don't write it, and skip it when they read.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from hashlib import sha256
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from fileserver.backup.archive import BadBackup
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.names import name_of, path_of

MANIFEST: Final = "manifest"
FILES: Final = b"files/"
OTHER: Final = b"other/"
"""The folder for kept versions, and for files whose paths can't be local paths."""
_FIRST_LINE: Final = b"quintet manifest 2\n"
_RELEASED_FIRST_LINE: Final = b"quintet manifest 1\n"
"""Begins a manifest without named fields, as releases up to 0.8.0 wrote it."""
_CHECKSUM_LINE_BYTES: Final = 65
_END_BYTES_MAX: Final = 300
_match_head: Final = re.compile(rb"DUMP (\d{1,20}) ").match
_NO_ID: Final = "-"
_find_end: Final = re.compile(
    rb"\n(?:cluster ([0-9a-f]+|-) restored (\d+)\n)?backup (\d+) files (\d+) lost (\d+)\n[0-9a-f]{64}\n\Z"
).search
_match_record: Final = re.compile(rb"sha256:(.{64}) (\d{1,19}) (-?\d{1,30}) ([^ ]+) ((?:files|other)/.+)").fullmatch


class Record(NamedTuple):
    """Describes the local file with one content."""

    checksum: bytes
    """The content's SHA-256, in hexadecimal."""
    size: int
    mtime_ns: int
    """A local file with another time has been edited, or found to be damaged."""
    fingerprint: bytes
    """What the server calls the content; a dash if its release has no fingerprints."""
    path: bytes
    """Relative to the backup."""

    def encode(self) -> bytes:
        """Return the line, without its end."""
        return b"sha256:%b %d %d %b %b" % (
            self.checksum,
            self.size,
            self.mtime_ns,
            self.fingerprint,
            name_of(self.path),
        )

    @classmethod
    def parse(cls, line: bytes) -> Record:
        """Return what `encode` was given. Raises BadBackup, also for a path that leads out of the backup."""
        if match := _match_record(line):
            checksum, size, mtime_ns, fingerprint, name = match.groups()
            path = path_of(name)
            if b"\0" not in path and b".." not in path.split(b"/"):
                return cls(checksum, int(size), int(mtime_ns), fingerprint, path)
        raise BadBackup("its manifest is malformed")


class SourceCluster(NamedTuple):
    """The cluster of which a backup was taken."""

    id: str = ""
    """Empty for an in-memory server, and in the backups of releases up to 0.12.0."""
    restored_seconds: int = 0
    """The Unix time at which a restore filled the cluster; 0 if none did."""


class Summary(NamedTuple):
    """What decides whether ``--keep`` removes a backup."""

    number: int
    """Counts the runs in one directory, even if the clock has been set back."""
    files: int
    lost: int
    version: int = 0
    """The cluster's. The manifest has it in the head of the dump."""
    cluster: SourceCluster = SourceCluster()

    def encode(self) -> bytes:
        """Return the lines that follow the dump."""
        cluster = f"cluster {self.cluster.id or _NO_ID} restored {self.cluster.restored_seconds}\n"
        return f"{cluster}backup {self.number} files {self.files} lost {self.lost}\n".encode()


def write_manifest(file: BinaryIO, pieces: Iterable[bytes | Summary]) -> None:
    """Write the pieces of a dump and the summary that follows them."""
    digest = sha256(_FIRST_LINE)
    file.write(_FIRST_LINE)
    for piece in pieces:
        data = piece.encode() if isinstance(piece, Summary) else piece
        digest.update(data)
        file.write(data)
    file.write(digest.hexdigest().encode() + b"\n")


def summary_of(backup: Path) -> Summary | None:
    """Read both ends of a backup's manifest, without verifying it. Return None if they are missing or malformed."""
    try:
        with open(backup / MANIFEST, "rb") as file:
            head = next(filter(None, map(_match_head, file)), None)
            file.seek(max(file.seek(0, os.SEEK_END) - _END_BYTES_MAX, 0))
            match = _find_end(file.read())
    except OSError:
        return None
    if match is None or head is None:
        return None
    cluster_id, restored_seconds, *counts = match.groups(b"")
    cluster = SourceCluster(cluster_id.decode().removeprefix(_NO_ID), int(restored_seconds or 0))
    number, files, lost = map(int, counts)
    return Summary(number, files, lost, int(head[1]), cluster)


class Manifest:
    """An open manifest whose checksum is right. Its methods share the file's position."""

    def __init__(self, file: BinaryIO) -> None:
        """Verify the file. Raises BadBackup."""
        self._file: Final = file
        digest = sha256()
        left_bytes = file.seek(0, os.SEEK_END) - _CHECKSUM_LINE_BYTES
        file.seek(0)
        while left_bytes > 0 and (data := file.read(min(left_bytes, PIECE_BYTES))):
            digest.update(data)
            left_bytes -= len(data)
        self.checksum: Final = digest.hexdigest()
        if file.read() != self.checksum.encode() + b"\n":
            raise BadBackup("its manifest is damaged or incomplete")
        file.seek(0)
        if file.read(len(_FIRST_LINE)) not in (_FIRST_LINE, _RELEASED_FIRST_LINE):
            raise BadBackup("it was made by a newer version of this program, which is needed to read it")

    def pieces(self) -> Iterator[bytes]:
        """Yield the dump, and what follows it."""
        self._file.seek(len(_FIRST_LINE))
        return iter(lambda: self._file.read(PIECE_BYTES), b"")

    def records(self) -> Iterator[tuple[int, Record]]:
        """Yield each record after its offset. No other line of a dump or its settings begins like a record."""
        offset = self._file.seek(len(_FIRST_LINE))
        for line in self._file:
            if line.startswith(b"sha256:"):
                yield offset, Record.parse(line[:-2])
            offset += len(line)

    def record_at(self, offset: int) -> Record:
        """Read a record again."""
        self._file.seek(offset)
        return Record.parse(self._file.readline()[:-2])
