"""The settings of buckets, and what these let everybody see.

Settings belong to a prefix, as rules and quotas do. So they outlast the files, and a site stays public while a
deployment deletes and uploads it.
"""

from __future__ import annotations

import attrs

from fileserver.model.access.users import GET
from fileserver.model.commands import ANY_VERSION
from fileserver.model.errors import Invalid, Reason, WrongVersion
from fileserver.model.files import ETAG_ATTRIBUTE, File, Name, with_tags
from fileserver.model.locks.lock_marks import as_data
from fileserver.model.s3.buckets import ALL_BUCKET_SETTINGS_BYTES_MAX, NO_SETTINGS, BucketSettings, bucket_of
from fileserver.store.refused import Refused


@attrs.define(eq=False, repr=False)
class BucketTable:
    """The attributes are for reading only."""

    by_prefix: dict[Name, BucketSettings] = attrs.field(factory=dict, init=False)
    tls_only: set[Name] = attrs.field(factory=set, init=False)
    """The buckets whose policies deny requests without TLS."""
    digest: int = attrs.field(default=0, init=False)
    _size_bytes: int = attrs.field(default=0, init=False)

    def settings_of(self, name: Name) -> BucketSettings:
        """Return the settings of a bucket, or of a file's bucket."""
        return self.by_prefix.get(bucket_of(name), NO_SETTINGS)

    def is_public(self, level: bytes, name: Name) -> bool:
        """Return whether everybody may get a file, or list all files with a prefix."""
        return self.settings_of(name).allows(level, name)

    def public_view(self, name: Name, file: File) -> File:
        """Return a file with only the attributes that S3 shows to everybody: no tags, and in listings only the ETag."""
        if self.is_public(GET, name):
            return file._replace(attributes=with_tags("", file.attributes))
        etag = tuple(pair for pair in file.attributes if pair[0] == ETAG_ATTRIBUTE)
        return as_data(file)._replace(attributes=etag)

    def replace(self, bucket: Name, new: BucketSettings, if_checksum: int) -> None:
        """Replace the settings of a bucket. Raises Refused."""
        old = self.settings_of(bucket)
        if not new.belong_to(bucket):
            raise Refused(Invalid(Reason.BAD_BUCKET_SETTINGS))
        if if_checksum not in (ANY_VERSION, old.checksum):
            raise Refused(WrongVersion(old.checksum))
        growth = _size_of(bucket, new) - _size_of(bucket, old)
        if growth > 0 and self._size_bytes + growth > ALL_BUCKET_SETTINGS_BYTES_MAX:
            raise Refused(Invalid(Reason.TOO_MANY_BUCKET_SETTINGS, (ALL_BUCKET_SETTINGS_BYTES_MAX,)))
        self.put(bucket, new)

    def put(self, bucket: Name, new: BucketSettings) -> None:
        """Replace the settings of a bucket by valid ones."""
        old = self.by_prefix.pop(bucket, NO_SETTINGS)
        self._size_bytes += _size_of(bucket, new) - _size_of(bucket, old)
        self.digest += new.checksum - old.checksum
        self.tls_only.discard(bucket)
        if new.requires_tls:
            self.tls_only.add(bucket)
        if new:
            self.by_prefix[bucket] = new


def _size_of(bucket: Name, settings: BucketSettings) -> int:
    """Return what a bucket counts against the limit for all settings."""
    return len(b"bucket  \n") + len(bucket) + len(settings.encoded) if settings else 0
