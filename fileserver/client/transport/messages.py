"""Requests and replies of the line protocol, as a client sees them."""

from __future__ import annotations

from collections.abc import Sequence

import attrs

from fileserver.client.errors import (
    BadRequestError,
    DeniedError,
    GoneError,
    NoSuchFileError,
    ProtocolError,
    VersionError,
)
from fileserver.client.transport.failures import AttemptError
from fileserver.config import Address

_LONG_BYTES = 1 << 20
_JOINED_BYTES_MAX = 256 * 1024
"""Contents up to this size are copied, so that one call sends the request."""


@attrs.define(slots=True)
class Request:
    """A request."""

    fields: Sequence[bytes]
    """The words of the request line."""
    content: bytes | None = None
    changes: bool = False
    """Whether it can change files."""
    identity: bytes = b""
    """The client and the number of a change once it has been sent; see ``identities``."""
    author: bytes = b""
    """The name under which a change is recorded, if any."""

    @property
    def earlier_replies(self) -> int:
        """How many replies come before the one that counts."""
        return 1 if self.author else 0

    @property
    def needs_memory(self) -> bool:
        """Whether a server refuses it when memory is nearly full."""
        return self.changes and self.fields[0] not in {b"delete", b"touch"}

    @property
    def is_long(self) -> bool:
        """Whether it can take the servers seconds, and would be expensive to repeat."""
        return self.fields[0] == b"list" or len(self.content or b"") > _LONG_BYTES

    @property
    def introduction(self) -> bytes:
        """What to send first."""
        return b"client %b\r\n" % self.author if self.author else b""

    def encode(self) -> list[bytes]:
        """Return what to send, without copying large content."""
        prefix = [b"once", self.identity] if self.identity else []
        line = self.introduction + b" ".join([*prefix, *self.fields]) + b"\r\n"
        if self.content is None:
            return [line]
        if len(self.content) > _JOINED_BYTES_MAX:
            return [line, self.content, b"\r\n"]
        return [line + self.content + b"\r\n"]


@attrs.frozen(slots=True)
class Reply:
    """A successful reply."""

    fields: tuple[bytes, ...]
    """The words of its line, without the first."""
    content: bytes = b""

    def numbers(self, count: int) -> list[int]:
        """Return the fields, which must be ``count`` numbers."""
        if len(self.fields) != count or not all(field.isdigit() for field in self.fields):
            raise ProtocolError(f"the reply should have {count} numbers: {self.fields!r}")
        return [int(field) for field in self.fields]


def content_size(word: bytes, fields: Sequence[bytes]) -> int | None:
    """Return the size of the content that follows the line of a successful reply; None if there is none."""
    if word in {b"OK", b"QUEUED", b"STAT"}:
        return None
    if word not in {b"CONTENTS", b"LIST", b"LOG", b"QUOTAS", b"STATUS", b"USERS"}:
        raise ProtocolError(f"not a reply: {word[:80]!r}")
    size = b"".join(fields[1:2] if word == b"CONTENTS" else fields[:1])
    if not (size.isdigit() and len(size) <= 12):
        raise ProtocolError(f"a {word.decode()} reply without a valid size: {size[:80]!r}")
    return int(size)


def error_of(word: bytes, fields: Sequence[bytes], server: Address) -> Exception:
    """Return the exception for an error reply: an AttemptError if another server may do better."""
    text = b" ".join(fields).decode("utf-8", "replace")
    if word == b"ERR_FILE_NOT_FOUND":
        return NoSuchFileError(": ".join(["there is no such file", *([text] if text else [])]))
    if word == b"ERR_VERSION" and len(fields) in (1, 2) and fields[0].isdigit():
        return VersionError(int(fields[0]), *(name.decode("utf-8", "replace") for name in fields[1:]))
    if word == b"ERR_GONE" and len(fields) == 1 and fields[0].isdigit():
        return GoneError(int(fields[0]))
    if word == b"ERR_CMD_ERR":
        return BadRequestError(text)
    if word == b"ERR_DENIED":
        return DeniedError(text)
    if word == b"ERR_BUSY" and fields and fields[0].isdigit():
        return AttemptError(f"{server}: busy: {text}", pause_seconds=float(fields[0]))
    if word == b"ERR_REDIRECT" and fields:
        try:
            return AttemptError(f"{server}: redirected to {text}", redirect=Address.parse(text))
        except ValueError as error:
            return AttemptError(f"{server}: invalid redirect: {error}")
    if word == b"ERR_INTERNAL":
        is_certain = "not applied" in text and "outcome unknown" not in text
        return AttemptError(f"{server}: {text}", maybe_applied=not is_certain)
    return ProtocolError(f"not a reply: {word[:80]!r} {text[:200]!r}")
