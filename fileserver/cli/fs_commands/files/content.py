"""The content of single files: where ``write``, ``cas`` and ``append`` get it, and what ``read`` shows a terminal."""

from __future__ import annotations

import codecs
import os
import re
import shlex
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import wraps
from io import BytesIO
from pathlib import Path, PurePath, PurePosixPath
from typing import Any, BinaryIO, Final

import click

from fileserver.cli.common import PathOption, fail, warn
from fileserver.cli.terminal import is_terminal
from fileserver.client.streaming.local_file import COLLECTED_BYTES_MAX, ChangeGuard, Readable
from fileserver.config import LARGEST_CONTENT_BYTES
from fileserver.host.process.exit_status import Exit
from fileserver.model.names import path_of
from fileserver.platforms.console import END_OF_INPUT

_READ_BYTES: Final = 1024 * 1024
_STANDARD_INPUT: Final = "-"
_HELD_BYTES_MAX: Final = 16 << 20
_has_control_character: Final = re.compile(r"[\x00-\x08\x0e-\x1f\x7f-\x9f]").search
"""Any except white space."""


def takes_content(command: Callable[..., None], *, replaces: bool = True) -> Callable[..., None]:
    """Add the argument CONTENT and its options to a command, which gets ``content`` as bytes or as a file."""

    @click.argument("content", required=False)
    @click.option("--file", type=PathOption(path_type=Path), help="Read the content from this file.")
    @click.option("--empty", is_flag=True, hidden=not replaces, help="Allow empty input from a pipe or a device.")
    @wraps(command)
    def with_content(*arguments: Any, content: str | None, file: Path | None, empty: bool, **options: Any) -> None:
        with ExitStack() as files:
            if file is not None and content is not None:
                raise click.UsageError("CONTENT and --file can't be combined")
            found: bytes | Readable
            if content is not None and content != _STANDARD_INPUT:
                found = _encode(content, options["name"], replaces=replaces)
            elif file is not None and str(file) != _STANDARD_INPUT:
                found = _read_file(file, files, may_be_empty=empty or not replaces)
            elif empty and (sys.stdin is None or is_terminal(sys.stdin)):
                found = b""
            else:
                found = _read_input(may_be_empty=empty or not replaces)
            command(*arguments, content=found, **options)

    return with_content


def _encode(content: str, name: bytes, *, replaces: bool) -> bytes:
    if os.path.isfile(content):
        quoted = shlex.quote(content)
        local = PurePath(content)
        remote = PurePosixPath(os.fsdecode(path_of(name)))
        if local.name == remote.name or (replaces and local.suffix and local.suffix == remote.suffix):
            fail(f"{quoted} is a local file: store it with --file {quoted}, or pass the text on standard input")
        if is_terminal(sys.stderr):  # Scripts often store the name of a file, as a pointer to a release.
            warn(f'storing the text "{content}"; to store the file of that name, use --file {quoted}')
    return os.fsencode(content)


def _read_file(path: Path, files: ExitStack, *, may_be_empty: bool) -> bytes | Readable:
    try:
        source = _Input(files.enter_context(path.open("rb")), str(path))
    except OSError as error:
        status = Exit.NO_SUCH_FILE if isinstance(error, FileNotFoundError) else Exit.UNUSABLE
        fail(f"{path}: {error.strerror}", status)
    return source.checked(source.content(), may_be_empty=may_be_empty)


def _read_input(*, may_be_empty: bool) -> bytes | Readable:
    is_typed = is_terminal(sys.stdin)
    if sys.stdin is None:
        fail("standard input is closed, and no CONTENT is given")
    if is_typed:
        click.echo(f"Type the content, then press {END_OF_INPUT}.", err=True)
    source = _Input(sys.stdin.buffer, "standard input")
    return source.checked(source.typed() if is_typed else source.content(), may_be_empty=may_be_empty)


def from_pieces(pieces: Iterator[bytes]) -> bytes | Readable:
    """Return content for the client. Unless it is very large, it is collected, so that it can be sent again."""
    beginning = BytesIO()
    for piece in pieces:
        beginning.write(piece)
        if beginning.tell() > COLLECTED_BYTES_MAX:
            beginning.seek(0)
            return _Pipe(beginning, pieces)
    return beginning.getvalue()


class _Pipe:
    """Content that can be read only once."""

    def __init__(self, beginning: BytesIO, rest: Iterator[bytes]) -> None:
        self._current = beginning
        self._rest: Final = rest

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes; none at the end."""
        if piece := self._current.read(size):
            return piece
        self._current = BytesIO(next(self._rest, b""))
        return self._current.read(size)


class _Input:
    """An open file. If it can't be read, or changes meanwhile, the program ends, and nothing is stored."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        self._file: Final = file
        self._name: Final = name
        self._guard: Final = ChangeGuard(file)
        self.seek = file.seek
        self.tell = file.tell
        self.seekable = file.seekable

    def content(self) -> bytes | Readable:
        """Return the content, or something that reads it."""
        size_bytes = self._regular_size()
        if size_bytes is not None and size_bytes - self.tell() > _READ_BYTES:
            return self
        return from_pieces(self._pieces())

    def checked(self, content: bytes | Readable, *, may_be_empty: bool) -> bytes | Readable:
        """Return what was read. A pipe is empty if its writer has failed, and a file would then lose its content."""
        if content == b"" and not may_be_empty and self._regular_size() != 0:
            fail(f"{self._name} is empty, so nothing was changed: use --empty if that is what you want")
        return content

    def _regular_size(self) -> int | None:
        with suppress(OSError):
            status = os.fstat(self._file.fileno())
            if stat.S_ISREG(status.st_mode):
                return status.st_size
        return None

    def typed(self) -> bytes:
        """Return what is typed. In the middle of a line, ^D only ends a read."""
        pieces = []
        for piece in self._pieces():
            pieces.append(piece)
            if not piece.endswith(b"\n"):
                break
        return b"".join(pieces)

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes; none at the end."""
        try:  # Unlike `read`, `read1` returns what has been typed so far, and doesn't ask for more after the end.
            piece: bytes = self._file.read1(size)  # type: ignore[attr-defined]  # all buffered files have it
            self._guard.check()
        except OSError as error:
            fail(f"{self._name}: {error.strerror}")
        return piece

    def _pieces(self) -> Iterator[bytes]:
        """Read up to the size that servers accept, because the file may be endless."""
        left_bytes = LARGEST_CONTENT_BYTES
        while piece := self.read(_READ_BYTES):
            left_bytes -= len(piece)
            if left_bytes < 0:
                fail(f"{self._name} has more than {LARGEST_CONTENT_BYTES} bytes, the most that a server accepts")
            yield piece


class NotText(Exception):
    """The content isn't UTF-8, or has control characters."""


class TextOutput:
    """Checks content before it is printed. Only a very large file can be refused after a part has been printed."""

    def __init__(self, terminal: BinaryIO) -> None:
        self._terminal: Final = terminal
        self._decoder: Final = codecs.getincrementaldecoder("utf-8")()
        self._held: Final = bytearray()

    def write(self, data: bytes, /) -> None:
        """Take the next piece. Raises NotText."""
        self._take(data, is_last=False)

    def finish(self) -> None:
        """Print the rest. Raises NotText."""
        self._take(b"", is_last=True)

    def _take(self, data: bytes, *, is_last: bool) -> None:
        try:
            text = self._decoder.decode(data, is_last)
        except UnicodeDecodeError:
            raise NotText from None
        if _has_control_character(text):
            raise NotText
        self._held.extend(text.encode())
        if is_last or len(self._held) > _HELD_BYTES_MAX:
            self._terminal.write(self._held)
            self._held.clear()
