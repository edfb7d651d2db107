"""Drops the checksums in a client's attributes unless they match the content that comes with them.

Programs pass on attributes that they have read from another file or an older version. S3 and ``put`` would then
mistake the new content for the old. The store can't check this, because applying the log never reads large content.
So the server that receives the content hashes it as it arrives, and only true checksums enter the log.

A command without the whole content, such as a patch, can't prove a checksum, so it can't set one. Three senders are
trusted instead. The gateway has hashed the content itself. Imports and ``bin/fs copy`` have to reproduce their source
exactly; the latter is recognized by `SOURCE_ATTRIBUTE`, which ``info`` hides, so that nobody passes it on.

A trailer names its algorithms only after the content, and large content has left this server's memory by then. So its
checksums are dropped, unless the command's own attributes had the same keys.
"""

from __future__ import annotations

import hashlib
import re
from base64 import b64encode
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

import attrs

from fileserver.model.attributes.checksums import ALGORITHMS, Hash
from fileserver.model.commands import Cas, Command, ImportFile, ImportVersion, Proposal, PutPart, Write, content_in
from fileserver.model.content.contents import Content, loaded_pieces
from fileserver.model.files import CHECKSUM_PREFIX, ETAG_ATTRIBUTE, SOURCE_ATTRIBUTE, Attributes
from fileserver.model.multipart import PART_BYTES_MIN, PARTS_ATTRIBUTE, parse_parts
from fileserver.model.values import replace

_md5: Final = partial(hashlib.md5, usedforsecurity=False)
_HASHES: Final[Mapping[str, Callable[[], Hash]]] = {
    ETAG_ATTRIBUTE: _md5,
    f"{CHECKSUM_PREFIX}md5chksum": _md5,
    **{CHECKSUM_PREFIX + algorithm: new_hash for algorithm, new_hash in ALGORITHMS.items()},
}
_FASTEST: Final = f"{CHECKSUM_PREFIX}crc32c"
_is_checksum: Final = re.compile(r"[A-Za-z0-9+/=]{8,44}(-[0-9]{1,5})?").fullmatch


def _claims_in(command: Command) -> dict[str, str]:
    """Return the checksums that need proof: those that S3 or a transfer would rely on."""
    attributes: Attributes = getattr(command, "attributes", ())
    if not attributes or isinstance(command, ImportFile | ImportVersion) or SOURCE_ATTRIBUTE in dict(attributes):
        return {}
    return {key: text for key, text in attributes if key in _HASHES and _is_checksum(text)}


class _HashOfParts:
    """The checksum of a multipart object: a hash of the hashes of its parts."""

    def __init__(self, new_hash: Callable[[], Hash], sizes: Sequence[int]) -> None:
        self._new_hash: Final = new_hash
        self._missing_bytes: Final = deque(sizes[:-1])  # The last part takes the rest.
        self._digests: Final[list[bytes]] = []
        self._part = new_hash()
        self.count: Final = len(sizes)

    def update(self, data: bytes | bytearray, /) -> None:
        while self._missing_bytes and len(data) >= self._missing_bytes[0]:
            end = self._missing_bytes.popleft()
            self._part.update(data[:end])
            self._digests.append(self._part.digest())
            self._part = self._new_hash()
            data = data[end:]
        if self._missing_bytes:
            self._missing_bytes[0] -= len(data)
        self._part.update(data)

    def digest(self) -> bytes:
        whole = self._new_hash()
        whole.update(b"".join(self._digests) + self._part.digest())
        return whole.digest()


class ChecksumCheck:
    """Hashes the content of one command."""

    def __init__(self, command: Command, *, is_from_put: bool) -> None:
        """Begin with the content that the command already has."""
        claims = _claims_in(command)
        # ``put`` computes all its checksums in one pass, so the CRC vouches for the MD5, which would slow it down.
        self._vouched_by_crc: dict[str, str] = {}
        if is_from_put and _FASTEST in claims:
            self._vouched_by_crc = claims
            claims = {_FASTEST: claims[_FASTEST]}
        self._hashes: Final[dict[str, Hash]] = {}
        if not claims or not isinstance(command, Write | Cas | PutPart):
            return
        sizes = parse_parts(dict(command.attributes).get(PARTS_ATTRIBUTE, ""))
        has_valid_parts = bool(sizes) and min(sizes[:-1], default=PART_BYTES_MIN) >= PART_BYTES_MIN
        for key, text in claims.items():
            if "-" not in text:
                self._hashes[key] = _HASHES[key]()
            elif has_valid_parts:
                self._hashes[key] = _HashOfParts(_HASHES[key], sizes)
        self.add(content_in(command))

    def add(self, content: Content) -> None:
        """Hash more content."""
        for each in self._hashes.values():
            for piece in loaded_pieces(content):
                each.update(piece)

    def tee(self, sink: Callable[[bytes], None]) -> Callable[[bytes], None]:
        """Return a sink that hashes content, and passes it on."""

        def add(data: bytes) -> None:
            self.add(data)
            sink(data)

        return add

    def corrected(self, command: Command) -> Command:
        """Return the command without false checksums. Those of unknown algorithms go with them."""
        claims = _claims_in(command)
        proven = {key for key in self._hashes if claims.get(key) == self._computed(key)}
        if proven == claims.keys() or (_FASTEST in proven and claims == self._vouched_by_crc):
            return command
        attributes: Attributes = getattr(command, "attributes", ())
        # An empty value asks for the removal of its key.
        kept = [
            (key, text) for key, text in attributes if key in proven or not text or not key.startswith(CHECKSUM_PREFIX)
        ]
        return replace(command, attributes=tuple(kept))

    def corrected_request(self, proposal: Proposal) -> Proposal:
        """Return a request whose last command is `corrected`."""
        *conditions, command = proposal.commands
        corrected = self.corrected(command)
        if corrected is command:
            return proposal
        return attrs.evolve(proposal, commands=(*conditions, corrected))

    def _computed(self, key: str) -> str:
        found = self._hashes[key]
        digest = found.digest()
        text = digest.hex() if key == ETAG_ATTRIBUTE else b64encode(digest).decode()
        if isinstance(found, _HashOfParts):
            return f"{text}-{found.count}"
        return text
