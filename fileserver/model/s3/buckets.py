"""The settings of a bucket, which is a folder at the top level.

Only the gateway understands S3's documents, such as CORS rules or a policy. The store keeps them as text, and enforces
the public permissions that the gateway has derived from the policy.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Mapping
from typing import Annotated, Final

import attrs

from fileserver.model.access.users import GET, PUBLIC_LEVELS, Permission, Rights, is_within, without_repetitions
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import NAME_BYTES_MAX, Name
from fileserver.model.schema import Since, from_json, to_json
from fileserver.model.values import frozen
from fileserver.model.versions import PUBLIC_FILES_SINCE, SUPPORTED_VERSION

BUCKET_SETTINGS_BYTES_MAX: Final = PIECE_BYTES
ALL_BUCKET_SETTINGS_BYTES_MAX: Final = 8 << 20
POLICY: Final = "policy"
"""The name of the document from which the public permissions and `TLS_ONLY` are derived."""
TLS_ONLY: Final = "tlsOnly"
"""An empty document, which a bucket has while its policy denies requests without TLS."""
_GET_FILE: Final = b"get-file"
"""The level under which a single public file is shown."""
_FILES_DOCUMENT: Final = "publicFiles"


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
    public_files: Annotated[tuple[Name, ...], Since(PUBLIC_FILES_SINCE)] = ()
    """Further files that everybody may get. These are whole names, so ``a.png`` doesn't open ``a.png.original``."""
    encoded: bytes = attrs.field(init=False, eq=False, repr=False)
    """One line of JSON without its end; empty if nothing is set."""
    _prefixes: Mapping[bytes, tuple[Name, ...]] = attrs.field(init=False, eq=False, repr=False)
    """By level. A listing asks about each of its files."""
    _files: frozenset[Name] = attrs.field(init=False, eq=False, repr=False)

    @_files.default
    def _index_files(self) -> frozenset[Name]:
        return frozenset(self.public_files)

    @_prefixes.default
    def _index(self) -> Mapping[bytes, tuple[Name, ...]]:
        return {
            level: without_repetitions(prefix for own_level, prefix in self.public if own_level == level)
            for level in PUBLIC_LEVELS
        }

    @encoded.default
    def _encode(self) -> bytes:
        # Every client creates `NO_SETTINGS`, and shouldn't have to build the schema for it.
        is_set = self.documents or self.public or self.public_files
        return to_json(self) if is_set else b""

    def __bool__(self) -> bool:
        return bool(self.encoded)

    @property
    def checksum(self) -> int:
        """What a change has to name, so that it doesn't undo a concurrent one; 0 if nothing is set."""
        return zlib.crc32(self.encoded)

    @property
    def requires_tls(self) -> bool:
        """Whether the bucket's policy relies on all client ports using TLS."""
        return TLS_ONLY in self.documents

    @property
    def shown_permissions(self) -> tuple[Permission, ...]:
        """All that everybody may do, for reports."""
        return *self.public, *((_GET_FILE, name) for name in self.public_files)

    def visible_with(self, rights: Rights) -> BucketSettings:
        """Return only the public permissions that affect files which a client may read anyway.

        A public file that can't be listed is protected by its name, so the other permissions would give it away.
        """
        public = tuple((level, prefix) for level, prefix in self.public if rights.readable(prefix))
        files = tuple(name for name in self.public_files if is_within(name, rights.read))
        return BucketSettings(public=public, public_files=files)

    def summary(self) -> BucketSettings:
        """Return only what is public, as the reply to ``rules`` has it.

        Released clients reject that whole reply if it has an unknown field or level, but they accept any document. So
        the single files travel as one.
        """
        documents = {}
        if self.public_files:
            documents[_FILES_DOCUMENT] = b" ".join(self.public_files).decode()
        return BucketSettings(documents, self.public)

    @classmethod
    def from_summary(cls, summary: BucketSettings) -> BucketSettings:
        """Return the public permissions in a `summary`."""
        names = summary.documents.get(_FILES_DOCUMENT, "").encode().split()
        return cls(public=summary.public, public_files=tuple(names))

    def allows(self, level: bytes, name: Name) -> bool:
        """Return whether everybody may get a file, or list all files with a prefix."""
        if level == GET and name in self._files:
            return True
        return is_within(name, self._prefixes[level])

    def belong_to(self, bucket: Name) -> bool:
        """Return whether a prefix is that of a bucket, and the settings open nothing outside it."""
        return is_bucket(bucket) and all(prefix.startswith(bucket) for _, prefix in self.shown_permissions)

    def check(self) -> None:
        """Raise ValueError if a permission is invalid, or the settings are too large."""
        for_files = [(GET, name) for name in self.public_files]
        for level, prefix in (*self.public, *for_files):
            if level not in PUBLIC_LEVELS or not _is_name(prefix):
                raise ValueError("the settings of a bucket have a wrong value")
            prefix.decode()  # Raises ValueError unless it is UTF-8.
        size_bytes = len(self.encoded)
        if self.public_files:
            size_bytes = max(size_bytes, len(self.summary().encoded))  # Clients apply the same limit to that.
        if size_bytes > BUCKET_SETTINGS_BYTES_MAX:
            raise ValueError("the settings of a bucket are too large")

    @classmethod
    def parse(cls, encoded: bytes, cluster_version: int = SUPPORTED_VERSION) -> BucketSettings:
        """Read `encoded`, with the fields that a cluster version has. Raises ValueError."""
        settings = from_json(cls, encoded or b"{}", cluster_version)
        settings.check()
        return settings


NO_SETTINGS: Final = BucketSettings()
