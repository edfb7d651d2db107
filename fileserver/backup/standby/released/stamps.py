"""The *stamp* on each copy, from which a later run can tell its own writes from the work of others.

A stamp is the value of the hidden attribute `SOURCE_ATTRIBUTE`, so it is committed atomically with its file, and needs
no state on the machine that runs the command. Overwriting a file removes its stamp. Edits, renames and local copies
keep it, but no longer match its `CopySeal`. Releases up to 0.7.0 stored only the source's id there.
"""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Final, NamedTuple

import attrs

from fileserver.backup.standby.reading import Inventory
from fileserver.model.files import (
    CHECKSUM_PREFIX,
    FLAGS_ATTRIBUTE,
    SOURCE_ATTRIBUTE,
    TAGS_ATTRIBUTE,
    Attributes,
    File,
    Name,
)

STAMP_BYTES_MAX: Final = 160
"""The space that a stamp may need among a file's attributes, including its key."""
_UNSEALED: Final = (CHECKSUM_PREFIX, FLAGS_ATTRIBUTE, SOURCE_ATTRIBUTE, TAGS_ATTRIBUTE)
_FORMAT: Final = re.compile(r"([^:]*):(\d{1,4}-\w+):(\d{1,19}):(\d{1,19}):(\d{1,19}):(\w+):(\w+):(\w*):(e?)", re.ASCII)


class CopySeal(NamedTuple):
    """Short hashes of a copy as it was written. They detect accidents, not forgery."""

    name: str
    body: str
    tags: str
    """Separate, because tags change without a new version."""
    expiry: str
    """``e`` if the file expires. The time itself is left out, so that a renewal needs no new stamp."""

    @classmethod
    def of(cls, name: Name, digests: bytes, attributes: Attributes, deadline_us: int) -> CopySeal:
        """Return the seal of a file, given the digests that an inventory lists for it."""
        sealed = sorted(pair for pair in attributes if not pair[0].startswith(_UNSEALED))
        tags = dict(attributes).get(TAGS_ATTRIBUTE, "")
        expiry = "e" if deadline_us else ""
        return cls(_hash(name), _hash(b"%a%b" % (sealed, digests)), tags and _hash(tags.encode()), expiry)


class CopyCheckpoint(NamedTuple):
    """How far copying had come for one prefix. Later checkpoints compare higher."""

    accepted: int = 0
    """Changes that others made up to this version of the target were harmless, or discarded on purpose."""
    complete: int = 0
    """The target has received every file up to this version of the source."""


class Stamp(NamedTuple):
    """Where a copy came from. Without a `seal`, only the `source_id` is known."""

    source_id: str
    scope: str = ""
    """Identifies the prefix to which the checkpoint applies."""
    checkpoint: CopyCheckpoint = CopyCheckpoint()
    original_version: int = 0
    seal: CopySeal | None = None

    @classmethod
    def parse(cls, text: str) -> Stamp:
        """Decode the attribute."""
        match = _FORMAT.fullmatch(text)
        if match is None:
            return cls(text)
        source_id, scope, accepted, complete, version, *seal = match.groups()
        return cls(source_id, scope, CopyCheckpoint(int(accepted), int(complete)), int(version), CopySeal(*seal))

    def encode(self) -> str:
        """Return the attribute."""
        assert self.seal is not None
        return ":".join(map(str, (self.source_id, self.scope, *self.checkpoint, self.original_version, *self.seal)))

    def prefix_in(self, name: Name) -> Name | None:
        """Return the checkpoint's prefix; None if there is none, or if the file was moved out of it."""
        length = int(self.scope.partition("-")[0] or 0)
        if scope_of(name[:length]) != self.scope:
            return None
        return name[:length]


@attrs.define
class Ledger:
    """The `CopyCheckpoint` of a running command, and how much of it the target's stamps record."""

    accepted: int = 0
    complete: int = 0
    needed: int = 0
    """The newest file of others that stays in the target. The next run has to know that it was accepted."""
    recorded: int = 0
    """The accepted version in the stamp of the `carrier`."""
    carrier: Name | None = None

    def reset(self, accepted: int = 0, complete: int = 0, recorded: int = 0) -> None:
        """Start over."""
        self.accepted = accepted
        self.complete = complete
        self.recorded = recorded
        self.needed = 0
        self.carrier = None


class StampedInventory(NamedTuple):
    """An `Inventory` with decoded stamps."""

    version: int
    files: dict[Name, File]
    stamps: dict[Name, Stamp]

    @classmethod
    def of(cls, inventory: Inventory) -> StampedInventory:
        """Decode the stamps."""
        stamps = {name: Stamp.parse(text) for name, text in inventory.stamps.items()}
        return cls(inventory.version, inventory.files, stamps)


def scope_of(prefix: Name) -> str:
    """Return a short stand-in for a prefix."""
    return f"{len(prefix)}-{_hash(prefix)}"


def _hash(data: bytes) -> str:
    return sha256(data).hexdigest()[:8]
