"""The token with which a machine joins a cluster.

A token has the addresses of the servers, the beginning of the authority's fingerprint, and a *ticket*. The new machine
only shows the ticket to a server whose certificate is from that authority.

A ticket has its expiry, its maker and the number of revocations so far, signed with a secret that all servers derive
from the authority's key. So no server stores tickets, and any of them can check one. Revoking raises the replicated
number. A ticket gives access to all files, so it also ends when its maker's credential no longer does, or
when the maker's `User.invites_since_us` changes.
"""

from __future__ import annotations

import hmac
import struct
from base64 import b32decode, b32encode
from hashlib import sha256
from typing import Final, NamedTuple
from zlib import crc32

from fileserver.config.addresses import Address, parse_hosts
from fileserver.model.access.users import BY_SERVER, OPERATOR, Author

VALID_SECONDS: Final = 3600
VALID_SECONDS_MAX: Final = 7 * 86400
_PREFIX: Final = "quintet1"
_MAKER_BYTES: Final = 8
_TERMS: Final = struct.Struct(f"!QI{_MAKER_BYTES}s")
_SIGNATURE_BYTES: Final = 16
_PIN_BYTES: Final = 16
_CHECKSUM_BYTES: Final = 4


def maker_of(author: Author, invites_since_us: int = 0) -> bytes:
    """Return what a ticket says of the client that has made it. With 0, that is the same as in release 0.5.0."""
    since = b" %d" % invites_since_us if invites_since_us else b""
    return sha256(b"%d %b%b" % (author.credential, author.name, since)).digest()[:_MAKER_BYTES]


class Terms(NamedTuple):
    """How long a ticket is valid."""

    expires_at: int
    """In seconds since 1970."""
    revocations: int
    """How often the cluster's tickets had been revoked when this one was made."""
    maker: bytes = maker_of(Author(OPERATOR, BY_SERVER))

    def signed(self, secret: bytes) -> bytes:
        """Return the ticket."""
        packed = _TERMS.pack(*self)
        return packed + hmac.digest(secret, packed, "sha256")[:_SIGNATURE_BYTES]

    @classmethod
    def of(cls, ticket: bytes, secret: bytes) -> Terms | None:
        """Return the terms of a ticket; None unless it was signed with this secret."""
        terms = cls(*_TERMS.unpack(ticket[: _TERMS.size].ljust(_TERMS.size)))
        return terms if hmac.compare_digest(terms.signed(secret), ticket) else None


def pin_of(authority: bytes) -> bytes:
    """Return what a token says of an authority, given its certificate in DER."""
    return sha256(authority).digest()[:_PIN_BYTES]


class JoinToken(NamedTuple):
    """The parts of a token."""

    pin: bytes
    ticket: bytes
    servers: tuple[Address, ...]

    def text(self) -> str:
        """Return the token as one word of letters and digits, which a double click selects."""
        data = self.pin + self.ticket + ",".join(map(str, self.servers)).encode()
        return _PREFIX + b32encode(data + crc32(data).to_bytes(_CHECKSUM_BYTES)).decode().rstrip("=").lower()

    @classmethod
    def parse(cls, text: str) -> JoinToken:
        """Read a token, even if a terminal has broken it into lines. Raises ValueError, which never quotes it."""
        word = "".join(text.split()).lower()
        if not word.startswith(_PREFIX):
            raise ValueError(f"this isn't a join token, which begins with {_PREFIX}")
        word = word.removeprefix(_PREFIX)
        servers_at = _PIN_BYTES + _TERMS.size + _SIGNATURE_BYTES
        try:
            data = b32decode(word.upper() + "=" * (-len(word) % 8))[:-_CHECKSUM_BYTES]
            token = cls(data[:_PIN_BYTES], data[_PIN_BYTES:servers_at], parse_hosts(data[servers_at:].decode()))
        except ValueError:
            token = None
        if token is None or not token.servers or token.text() != _PREFIX + word:
            raise ValueError("the join token is mistyped or incomplete")
        return token
