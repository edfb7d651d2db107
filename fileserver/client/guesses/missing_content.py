"""Warns if a program uses the content in a result of ``stat`` or ``read_into``, which is always empty."""

from __future__ import annotations

from typing import TYPE_CHECKING

from fileserver.client.arguments import warn
from fileserver.client.results import File


class FileWithoutContent(File):
    """Compares, prints and pickles like a `File` with empty content."""

    __slots__ = ()

    if not TYPE_CHECKING:  # Type checkers don't let a property replace a field.

        @property
        def content(self) -> bytes:
            """No bytes, whatever the file has."""
            if self.size_bytes:
                warn("stat() and read_into() return no content, although this file has some: use read()")
            return b""

        @content.setter
        def content(self, _: bytes) -> None:
            """Let the inherited constructor assign its default."""

    def __eq__(self, other: object) -> bool:
        return self._plain() == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(self._plain())

    def __repr__(self) -> str:
        return repr(self._plain())

    def __reduce__(self) -> tuple[object, ...]:
        return File, (self.version, self.size_bytes, self.expires_in_seconds)

    def _plain(self) -> File:
        return File(self.version, self.size_bytes, self.expires_in_seconds)
