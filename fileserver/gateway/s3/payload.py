"""Receives a request's body completely before anything is changed, so that it can be verified, and sent again.

Small content stays in memory. Large content is hashed in a thread and spooled to a temporary file that has no name.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from typing import IO, Any, Final
from urllib.parse import unquote_to_bytes

import attrs

from fileserver.client.core.call import Call
from fileserver.client.core.session import Session
from fileserver.client.errors import NoSuchFileError, VersionError
from fileserver.gateway.s3 import checksums
from fileserver.gateway.s3.authentication import Sender
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.integrity import BodyVerifier
from fileserver.gateway.s3.messages import Request
from fileserver.model.commands import Cas, Command, Proposal
from fileserver.model.names import name_of

_INLINE_BYTES_MAX: Final = 64 * 1024
"""Hashing this much takes about as long as handing it to a thread."""
_BLOCK_BYTES: Final = 1 << 20
"""How much of a body is in memory at a time."""
_UNREACHED_VERSION: Final = 10**17


@attrs.define
class _Budget:
    """How many bytes all bodies of this process take, and may take."""

    bytes_max: int
    used_bytes: int = 0


_MEMORY: Final = _Budget(128 << 20)
_DISK: Final = _Budget(4 << 30)


class Payload:
    """The content of a request. Entering it receives and verifies the content, and leaving it frees the space."""

    size: int
    md5: bytes
    checksum: tuple[str, str] | None
    """The algorithm in lower case and the value in Base64, if the client has sent a checksum."""

    def __init__(self, request: Request, sender: Sender, verifier: BodyVerifier) -> None:
        self._request: Final = request
        self._sender: Final = sender
        self._verifier: Final = verifier
        self._content = b""
        self._file: IO[bytes] | None = None
        self._memory_bytes = self._disk_bytes = 0
        self._is_permitted = False

    async def __aenter__(self) -> Payload:
        try:
            await self._receive()
        except BaseException:
            self._free()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self._free()

    def read_all(self) -> bytes:
        """Return the content. Use this only where ``size_max`` is small."""
        return self._content if self._file is None else _read(self._file, 0, self.size)

    async def compute(self, algorithm: str) -> str:
        """Return a checksum that the client hasn't sent, in Base64."""
        checksum = checksums.ALGORITHMS[algorithm]()
        for offset in range(0, self.size, _BLOCK_BYTES):
            if self._file is None:
                block = self._content[offset : offset + _BLOCK_BYTES]
            else:
                block = await asyncio.to_thread(_read, self._file, offset, _BLOCK_BYTES)
            await asyncio.to_thread(checksum.update, block)
        return checksums.encode(checksum.digest())

    async def send(self, session: Session, command: Command, before: Sequence[Command] = ()) -> int:
        """Execute a command with this content, in a transaction after ``before`` if there are any.

        Return the version in the reply, or 0. Raises ClientError.
        """
        with_content: Any = command
        commands = (*before, attrs.evolve(with_content, content=self._content))
        call = Call(Proposal(commands, is_transaction=bool(before)))
        if self._file is not None:
            call.source, call.is_long = _FileSource(self._file, self.size), True
        reply = await session.perform(call)
        return reply if isinstance(reply, int) else 0

    async def _receive(self) -> None:
        verifier = self._verifier
        if (verifier.stated_size or 0) > _BLOCK_BYTES:
            await self._require_permission()  # The client may be waiting for 100 Continue.
        block = bytearray()
        while piece := await self._request.receive():
            block += piece
            self._use_memory(len(block))
            if len(block) > _BLOCK_BYTES:
                await self._spool(block)
                block = bytearray()
        if self._file is not None:
            await self._spool(block)
        elif len(block) > _INLINE_BYTES_MAX:
            self._content = await asyncio.to_thread(verifier.feed, bytes(block))
        else:
            self._content = verifier.feed(bytes(block))
        self.md5, self.checksum = verifier.finish()
        self.size = verifier.size

    async def _require_permission(self) -> None:
        """Raise DeniedError unless the sender may write the object. The bodies of other methods are never large."""
        if not self._is_permitted and self._request.method == "PUT":
            name = name_of(unquote_to_bytes(self._request.raw_path[1:]))
            with suppress(NoSuchFileError, VersionError):
                await self._sender.session.call(Proposal((Cas(name, b"", _UNREACHED_VERSION),)))
        self._is_permitted = True

    def _use_memory(self, size_bytes: int) -> None:
        _MEMORY.used_bytes += size_bytes - self._memory_bytes
        self._memory_bytes = size_bytes
        if _MEMORY.used_bytes > _MEMORY.bytes_max and size_bytes > _INLINE_BYTES_MAX:
            raise _too_many_uploads()

    async def _spool(self, block: bytearray) -> None:
        await self._require_permission()
        if _DISK.used_bytes > max(_DISK.bytes_max, self._disk_bytes):  # One upload alone may be larger.
            raise _too_many_uploads()
        _DISK.used_bytes += len(block)
        self._disk_bytes += len(block)
        try:
            self._file = self._file or tempfile.TemporaryFile()  # noqa: SIM115 - `_free` closes it
            await asyncio.to_thread(self._write, self._file, block)
        except OSError as error:
            why = f"The server can't keep the upload in its temporary directory: {error.strerror}."
            raise S3Error("ServiceUnavailable", why) from error

    def _write(self, file: IO[bytes], block: bytearray) -> None:
        file.write(self._verifier.feed(bytes(block)))
        file.flush()

    def _free(self) -> None:
        _MEMORY.used_bytes -= self._memory_bytes
        _DISK.used_bytes -= self._disk_bytes
        if self._file is not None:
            with suppress(OSError):  # It tries again to write what didn't fit.
                self._file.close()


@attrs.define
class _FileSource:
    _file: IO[bytes]
    size_bytes: int

    async def read(self, offset: int) -> bytes:
        return await asyncio.to_thread(_read, self._file, offset, _BLOCK_BYTES)


def _read(file: IO[bytes], offset: int, size_bytes: int) -> bytes:
    file.seek(offset)
    return file.read(size_bytes)


def _too_many_uploads() -> S3Error:
    return S3Error("SlowDown", "This server is receiving too many uploads. Try again later.")


def received(request: Request, sender: Sender, size_max: int, *, with_checksum: bool = True) -> Payload:
    """Return a request's content, for ``async with``. Raises S3Error, and ClientError if the sender may not write.

    Without ``with_checksum``, a checksum in the headers isn't that of the body, as in CompleteMultipartUpload.
    """
    verifier = BodyVerifier(request.headers, sender.chunks, size_max, with_checksum=with_checksum)
    return Payload(request, sender, verifier)
