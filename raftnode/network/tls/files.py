"""The certificate files of a server or client. This module doesn't import :mod:`ssl`, which takes time."""

from __future__ import annotations

import codecs
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs


def _to_path(path: str | os.PathLike[str] | None) -> Path | None:
    return None if path is None else Path(path)


class CertificateError(ValueError):
    """A certificate file can't be used."""

    def __init__(self, key: str, why: str) -> None:
        super().__init__(why)
        self.key: Final = key
        """Which of the files: ``cert``, ``key`` or ``ca``."""
        self.why: Final = why
        """The reason, with the name of the file."""


@attrs.frozen(slots=True)
class TlsFiles:
    """The PEM files that a program identifies itself with, and those that it recognises others by."""

    cert: Path | None = attrs.field(default=None, converter=_to_path)
    """The certificate, followed by those of intermediate authorities."""
    key: Path | None = attrs.field(default=None, converter=_to_path)
    """Its private key; None if it is in the same file."""
    ca: Path | None = attrs.field(default=None, converter=_to_path)
    """The authorities to trust; None means those of the system."""

    def read(self) -> TlsContents:
        """Read the files. Raises CertificateError."""
        return TlsContents(self, _read("cert", self.cert), _read("key", self.key), _read("ca", self.ca))

    def stamp(self) -> tuple[object, ...]:
        """Return a value that changes with the files."""
        return tuple(_stamp(each) for each in (self.cert, self.key, self.ca) if each is not None)


@attrs.frozen(slots=True)
class TlsContents:
    """What the files contained at one moment, so that the certificates in use are those that were checked."""

    files: TlsFiles
    cert: str = attrs.field(repr=False)
    key: str = attrs.field(repr=False)
    ca: str = attrs.field(repr=False)


def _read(key: str, path: Path | None) -> str:
    """Return the text of a PEM file without what editors add: byte order marks, CR, and UTF-16 on Windows."""
    if path is None:
        return ""
    try:
        data = path.read_bytes()
    except OSError as error:
        raise CertificateError(key, f"{path}: {error.strerror or error}") from error
    encoding = "utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8"
    text = data.decode(encoding, "ignore").encode("ascii", "ignore").decode()
    # Concatenating files that lack a final newline puts two markers on one line.
    return "\n".join(text.splitlines()).replace("----------BEGIN", "-----\n-----BEGIN") + "\n"


def _stamp(path: Path) -> tuple[int, ...]:
    with suppress(OSError):
        found = path.stat()
        return found.st_mtime_ns, found.st_size, found.st_ino
    return ()
