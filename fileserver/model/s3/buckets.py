"""The settings of a bucket, which is a folder at the top level.

Only the gateway understands S3's documents, such as CORS rules or a policy. The store keeps them as text, and enforces
the public permissions that the gateway has derived from the policy.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Mapping
from typing import Final

import attrs

from fileserver.model.contents import PIECE_BYTES
from fileserver.model.files import NAME_BYTES_MAX, Name
from fileserver.model.schema import from_json, to_json
from fileserver.model.users import PUBLIC_LEVELS, Permission, is_within, without_repetitions
from fileserver.model.values import frozen
from fileserver.model.versions import SUPPORTED_VERSION

BUCKET_SETTINGS_BYTES_MAX: Final = PIECE_BYTES
ALL_BUCKET_SETTINGS_BYTES_MAX: Final = 8 << 20


def is_bucket(prefix: Name) -> bool:
    """Return whether a prefix is that of a bucket: one part of a name, and a slash."""
    return prefix.find(b"/") == len(prefix) - 1 >= 0 and _is_name(prefix)


def is_valid_bucket_name(name: str) -> bool:
    """Return whether S3 allows this name for a new bucket."""
    return bool(re.fullmatch(r"(?!.*(\.\.|\.-|-\.))(?!(\d+\.){3}\d+$)[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]", name))


def bucket_of(name: Name) -> Name:
    """Return the prefix of a file's bucket; empty for a file at the top level."""
    return name[: name.find(b"/") + 1]


def _is_name(prefix: Name) -> bool:
    return prefix.split() == [prefix] and len(prefix) <= NAME_BYTES_MAX


@frozen
class BucketSettings:
    """All settings of one bucket. They are replaced together, since one may forbid what another says."""

    documents: Mapping[str, str] = attrs.field(factory=dict)
    """By the name of S3's subresource, such as ``cors``."""
    public: tuple[Permission, ...] = ()
    """What everybody may do. The levels are `PUBLIC_LEVELS`, and the prefixes begin with that of the bucket."""
    encoded: bytes = attrs.field(init=False, eq=False, repr=False)
    """One line of JSON without its end; empty if nothing is set."""
    _prefixes: Mapping[bytes, tuple[Name, ...]] = attrs.field(init=False, eq=False, repr=False)
    """By level. A listing asks about each of its files."""

    @_prefixes.default
    def _index(self) -> Mapping[bytes, tuple[Name, ...]]:
        return {
            level: without_repetitions(prefix for own_level, prefix in self.public if own_level == level)
            for level in PUBLIC_LEVELS
        }

    @encoded.default
    def _encode(self) -> bytes:
        encoded = to_json(self)
        return b"" if encoded == b"{}" else encoded

    def __bool__(self) -> bool:
        return bool(self.encoded)

    @property
    def checksum(self) -> int:
        """What a change has to name, so that it doesn't undo a concurrent one; 0 if nothing is set."""
        return zlib.crc32(self.encoded)

    def allows(self, level: bytes, name: Name) -> bool:
        """Return whether everybody has a permission for a file, or for all files with a prefix."""
        return is_within(name, self._prefixes[level])

    def belong_to(self, bucket: Name) -> bool:
        """Return whether a prefix is that of a bucket, and the settings open nothing outside it."""
        return is_bucket(bucket) and all(prefix.startswith(bucket) for _, prefix in self.public)

    def check(self) -> None:
        """Raise ValueError if a permission is invalid, or the settings are too large."""
        for level, prefix in self.public:
            if level not in PUBLIC_LEVELS or not _is_name(prefix):
                raise ValueError("the settings of a bucket have a wrong value")
            prefix.decode()  # Raises ValueError unless it is UTF-8.
        if len(self.encoded) > BUCKET_SETTINGS_BYTES_MAX:
            raise ValueError("the settings of a bucket are too large")

    @classmethod
    def parse(cls, encoded: bytes, cluster_version: int = SUPPORTED_VERSION) -> BucketSettings:
        """Read `encoded`, with the fields that a cluster version has. Raises ValueError."""
        settings = from_json(cls, encoded or b"{}", cluster_version)
        settings.check()
        return settings


NO_SETTINGS: Final = BucketSettings()
