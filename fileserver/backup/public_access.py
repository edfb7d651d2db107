"""What users and bucket policies allow without signing in."""

from __future__ import annotations

from typing import Final

from fileserver.model.access.users import (
    ADMIN,
    ANYONE,
    BACKUP,
    BACKUP_KEYS,
    GET,
    LEVELS,
    LIST,
    PUBLIC_LEVELS,
    READ,
    WRITE,
    Permission,
    Rights,
    is_within,
)
from fileserver.model.s3.buckets import BucketSettings, bucket_of
from fileserver.model.settings import ClusterSettings

_PRIVATE: Final = BucketSettings()


def public_permissions(settings: ClusterSettings) -> list[Permission]:
    """Return the permissions of ``anyone``, followed by those that bucket policies give to everybody."""
    public = _of_anyone(settings)
    for bucket in settings.rule_set.buckets.values():
        public += bucket.shown_permissions
    return public


def newly_public(present: ClusterSettings, restored: ClusterSettings) -> list[Permission]:
    """Return the public permissions of a backup that exceed those of the present cluster."""
    if not present.users:  # Then everybody may do everything.
        return []
    rights = Rights.of(_of_anyone(present))

    def is_allowed(level: bytes, prefix: bytes) -> bool:
        if level in (BACKUP, BACKUP_KEYS):
            return rights.may_back_up_keys if level == BACKUP_KEYS else rights.may_back_up
        if level in LEVELS:
            return is_within(prefix, {READ: rights.read, WRITE: rights.write, ADMIN: rights.admin}[level])
        bucket = present.rule_set.buckets.get(bucket_of(prefix), _PRIVATE)
        if level in PUBLIC_LEVELS:  # A single public file doesn't open the names that begin like it.
            bucket = BucketSettings(public=bucket.public)
        return is_within(prefix, rights.read) or bucket.allows(LIST if level == LIST else GET, prefix)

    return [permission for permission in public_permissions(restored) if not is_allowed(*permission)]


def _of_anyone(settings: ClusterSettings) -> list[Permission]:
    return [permission for user in settings.users if user.name == ANYONE for permission in user.permissions]
