"""Reads files from either cluster, many at a time or block by block."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import sha256
from typing import Final

from fileserver.client import Client, ClientError, GoneError, NoSuchFileError
from fileserver.client.session import expect, files_in, run
from fileserver.model.answers import Excerpt
from fileserver.model.contents import bytes_of
from fileserver.model.files import File, Name
from fileserver.model.queries import ListFiles, ReadRange

BLOCK_BYTES: Final = 64 * 1024
"""Larger files are compared and patched in blocks of this size. Others are sent whole."""
DIGEST_BYTES: Final = 16


def fetch(client: Client, versions: Iterable[tuple[Name, int | None]], length: int = 0) -> dict[Name, File]:
    """Return those of these versions that can be read, with their first bytes. None stands for the current version."""
    queries = [
        ReadRange(name, 0, length, version, with_details=True, with_flags=bool(version)) for name, version in versions
    ]
    replies = run(client.session.ask_all(queries))
    files = {}
    for query, reply in zip(queries, replies, strict=True):
        if isinstance(reply, NoSuchFileError | GoneError):
            continue
        if isinstance(reply, ClientError):
            raise reply
        excerpt = expect(Excerpt, reply)
        if excerpt.file.modified_us:  # The history of release 0.4.0 has neither dates nor attributes.
            files[query.name] = excerpt.file._replace(content=bytes_of(excerpt.content))
    return files


def current(client: Client, names: Iterable[Name], length: int = 0) -> dict[Name, File]:
    """Return those of these files that exist, with their first bytes."""
    files = fetch(client, ((name, None) for name in names), length)
    flagged = fetch(client, ((name, file.version) for name, file in files.items()))  # Flags come only with a version.
    return {name: file._replace(attributes=flagged.get(name, file).attributes) for name, file in files.items()}


def listed(client: Client, prefix: Name, start: Name, limit: int) -> dict[Name, File]:
    """Return files without their content, by path and from the name ``start`` on."""
    return dict(files_in(run(client.session.call(ListFiles(prefix, start, limit, with_details=True)))))


def blocks(client: Client, name: Name, file: File, start: int = 0) -> Iterator[bytes]:
    """Yield the content of a version from an offset on. Raises GoneError and NoSuchFileError if it was replaced."""
    with run(client.session.download(ReadRange(name, start, file.size - start, file.version))) as download:
        buffer = bytearray()
        while piece := run(download.read()):
            buffer += piece
            while len(buffer) >= BLOCK_BYTES:
                yield bytes(buffer[:BLOCK_BYTES])
                del buffer[:BLOCK_BYTES]
        if buffer:
            yield bytes(buffer)


def digest_of(block: bytes) -> bytes:
    """Return the hash by which blocks are compared."""
    return sha256(block).digest()[:DIGEST_BYTES]


def digests_of(client: Client, name: Name, file: File) -> bytes:
    """Read a version, and return the digests of its blocks."""
    return b"".join(map(digest_of, blocks(client, name, file)))
