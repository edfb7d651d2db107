"""Reads the reply to ``dump``, from a connection or from a file that it was saved to."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import BinaryIO, Final, NamedTuple

from fileserver.client.errors import ProtocolError

_PIECE_BYTES: Final = 1024 * 1024
_LINE_BYTES_MAX: Final = 8192
_SETTINGS: Final = b"SETTINGS"
END: Final = b"END\r\n"


class DumpedFile(NamedTuple):
    """What the line before a file's content says."""

    version: int
    size_bytes: int
    expires_in_seconds: int
    """The time that was left when the dump began, rounded up; 0 if the file never expires."""
    name: bytes
    flags: int = 0
    """Those that one of memcached's clients gave to the file."""

    @property
    def prefix(self) -> bytes:
        """What a request that creates the file has to begin with, so that it gets its flags."""
        return b"flags %d " % self.flags if self.flags else b""


def _not_a_dump(line: bytes) -> ProtocolError:
    return ProtocolError(f"not a dump: {line[:80]!r}")


class Dump:
    """The files of a cluster as they were at one version.

    Iterate over the files, and call `content` or `pieces` once for each of them.
    """

    def __init__(self, source: BinaryIO, error_of: Callable[[bytes], Exception] = _not_a_dump) -> None:
        """Read the first line.

        Args:
            source: what to read from. All methods pass on its errors.
            error_of: makes the exception for a line that doesn't belong to a dump.
        """
        self._source: Final = source
        self._error_of = error_of
        self.settings = b""
        """The users and quotas, if this is a backup that has some (:mod:`fileserver.model.settings`)."""
        line = source.readline(_LINE_BYTES_MAX)
        words = line.split()
        if len(words) == 2 and words[0] == _SETTINGS and words[1].isdigit():
            self.settings = source.read(int(words[1]))
            self._end_content()
            line = source.readline(_LINE_BYTES_MAX)
            words = line.split()
        if len(words) != 3 or words[0] != b"DUMP" or not (words[1] + words[2]).isdigit():
            raise self._error_of(line)
        self.version: Final = int(words[1])
        """The last version that the cluster had given out."""
        self.files: Final = int(words[2])
        """How many files there are."""

    def __iter__(self) -> Iterator[DumpedFile]:
        """Yield the files in order of name."""
        readline = self._source.readline
        for _ in range(self.files):
            line = readline(_LINE_BYTES_MAX)
            try:
                word, version, size_bytes, expires_in_seconds, name, *flags = line.split()
                file = DumpedFile(int(version), int(size_bytes), int(expires_in_seconds), name, *map(int, flags))
            except (ValueError, TypeError):  # It has other fields.
                raise self._error_of(line) from None
            if word != b"FILE":
                raise self._error_of(line)
            yield file
        line = readline(_LINE_BYTES_MAX)
        if line != END:
            raise self._error_of(line)

    def content(self, file: DumpedFile) -> bytes:
        """Return the content of the file that was yielded last."""
        content = self._source.read(file.size_bytes)
        self._end_content()
        return content

    def pieces(self, file: DumpedFile) -> Iterator[bytes]:
        """Yield the content in pieces of up to 1 MiB."""
        left_bytes = file.size_bytes
        while left_bytes:
            piece = self._source.read(min(left_bytes, _PIECE_BYTES))
            left_bytes -= len(piece)
            yield piece
        self._end_content()

    def _end_content(self) -> None:
        if (line_end := self._source.read(2)) != b"\r\n":
            raise ProtocolError(f"a content is followed by {line_end!r}")
