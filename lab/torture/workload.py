"""Draws random requests for a few files at a time, and replaces the files as time goes on. Pure.

All clients share the files, so requests for one file overlap. Each file is used for only some hundred requests, and for
fewer if outcomes are unknown, because the checker's work grows with the number of concurrent operations. Every content
is written only once, so a read shows which change it has seen.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TypeAlias

import attrs

from lab.linearizability.history import (
    ABSENT,
    Action,
    Append,
    Cas,
    Delete,
    DeleteObject,
    Done,
    Found,
    GetObject,
    Got,
    NotFound,
    Operation,
    PutObject,
    Read,
    Stat,
    Touch,
    VersionMismatch,
    Write,
    Written,
    digest_of,
)

_SECOND_US = 1_000_000
BUCKET = "torture"
OPERATIONS_MAX = 250
"""The number of requests for which a file is used."""
UNKNOWN_MAX = 4
"""After this many changes with an unknown outcome, a file is no longer used."""
FILES_IN_USE = 12
_PADDING_BYTES_MAX = 120
_LARGE_EVERY = 150
_LARGE_BYTES = (132_000, 300_000)
"""Enough for servers to keep it in a file of its own."""
# The share of requests for the file whose ETag was seen last. Otherwise conditions would rarely hold, or race.
_CONTESTED_S3 = 0.7
_CONTESTED_LINE = 0.1


@attrs.define(slots=True)
class _File:
    """A file in use."""

    name: str
    operations: int = 0
    unknown: int = 0
    version: int = 0
    """The last version seen; 0 if the file didn't exist."""
    digest: str | None = None
    """Of the last content whose ETag was seen."""


_Makers: TypeAlias = dict[Callable[[_File], Action], int]
"""Functions that draw a request, with their weights."""


class Workload:
    """Draws requests, which depend on the seed and on earlier outcomes."""

    def __init__(self, seed: int, prefix: str = BUCKET) -> None:
        self._random = Random(f"workload {seed}")
        self._prefix = prefix
        self._files_made = 0
        self._contents_made = 0
        self._in_use: dict[str, _File] = {}
        self._contested = ""
        self.names: list[str] = []
        """All files used so far, the oldest first."""
        self._line_makers: _Makers = {
            self._read: 34,
            self._stat: 5,
            self._write: 16,
            self._expiring_write: 6,
            self._cas: 15,
            self._append: 12,
            self._delete: 7,
            self._touch: 5,
        }
        self._s3_makers: _Makers = {self._get_object: 40, self._put_object: 45, self._delete_object: 15}

    def draw(self, *, for_s3: bool = False) -> tuple[str, Action]:
        """Return a file name and what to do with the file."""
        while len(self._in_use) < FILES_IN_USE:
            self._files_made += 1
            name = f"{self._prefix}/{self._files_made}"
            self._in_use[name] = _File(name)
            self.names.append(name)
        file = self._in_use.get(self._contested)
        if file is None or self._random.random() >= (_CONTESTED_S3 if for_s3 else _CONTESTED_LINE):
            file = self._random.choice(list(self._in_use.values()))
        file.operations += 1
        if file.operations >= OPERATIONS_MAX:
            del self._in_use[file.name]
        makers = self._s3_makers if for_s3 else self._line_makers
        (maker,) = self._random.choices(list(makers), list(makers.values()))
        return file.name, maker(file)

    def note(self, operation: Operation) -> None:
        """Take the outcome of a request into account."""
        file = self._in_use.get(operation.file)
        if file is None:
            return
        outcome = operation.outcome
        if isinstance(outcome, Written | VersionMismatch | Found):
            file.version = outcome.version
        elif isinstance(outcome, NotFound):
            file.version = 0
        elif isinstance(outcome, Got):
            file.digest = outcome.digest
            self._contested = file.name
        elif isinstance(outcome, Done) and isinstance(operation.action, PutObject):
            file.digest = digest_of(operation.action.contents)
            self._contested = file.name
        elif outcome is None and not isinstance(operation.action, Read | Stat | GetObject):
            file.unknown += 1
            if file.unknown >= UNKNOWN_MAX:
                del self._in_use[file.name]

    def _contents(self) -> bytes:
        """Return new content. It may be large, and contain line ends and words of the protocol."""
        self._contents_made += 1
        is_large = self._contents_made % _LARGE_EVERY == 0
        size = self._random.randrange(*_LARGE_BYTES) if is_large else self._random.randrange(_PADDING_BYTES_MAX)
        padding = self._random.randbytes(size)
        return b"<%d:%b>" % (self._contents_made, padding)

    def _read(self, _file: _File) -> Action:
        return Read()

    def _stat(self, _file: _File) -> Action:
        return Stat()

    def _write(self, _file: _File) -> Action:
        return Write(self._contents())

    def _expiring_write(self, _file: _File) -> Action:
        return Write(self._contents(), self._random.randint(1, 5) * _SECOND_US)

    def _cas(self, file: _File) -> Action:
        return Cas(file.version, self._contents(), self._random.choice((None, None, None, 2 * _SECOND_US)))

    def _append(self, _file: _File) -> Action:
        if self._random.random() < 0.2:
            return Append(self._contents(), self._random.choice((None, 2 * _SECOND_US)), keep_expiry=False)
        return Append(self._contents())

    def _delete(self, file: _File) -> Action:
        return Delete(self._random.choice((None, file.version or None)))

    def _touch(self, _file: _File) -> Action:
        return Touch(self._random.choice((None, _SECOND_US, 3 * _SECOND_US, 60 * _SECOND_US)))

    def _get_object(self, file: _File) -> Action:
        return GetObject(self._random.choice((None, None, None, file.digest)))

    def _put_object(self, file: _File) -> Action:
        return PutObject(self._contents(), self._random.choice((None, ABSENT, ABSENT, *[file.digest] * 4)))

    def _delete_object(self, file: _File) -> Action:
        return DeleteObject(self._random.choice((None, *[file.digest] * 3)))
