"""The attribute that tells the files of locks, elections and their queues from data.

Such a file stands for a running process, so retention rules don't keep it, and undoing changes to data must neither
bring it back nor take it away. Its expiry can't tell it apart, because an expiry may be part of the damage.

Only the store uses these functions directly. Commands get their files from :mod:`fileserver.client.selection`.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.files import Attributes, File
from fileserver.model.keeping.kept import UNRECORDED
from fileserver.model.keeping.ttls import began_permanent
from fileserver.model.metadata_table import Origin

LOCK_MARK: Final = ("quintet-lock", "1")
ANNOUNCER_KEY: Final = "quintet-announcer"
"""The attribute that an announcement has besides the mark."""
QUEUE_INFIX: Final = b".waiting-"
"""Follows the lock's name in a waiter's, so that a permission for the lock covers its queue."""
QUEUE_TOKEN_BYTES: Final = 8
"""A waiter's name ends with this many random bytes, in hexadecimal."""


def is_live_lock(file: File) -> bool:
    """Return whether a current file is a lock or a place in its queue. A copy has the mark too, but never expires."""
    return bool(file.deadline_us) and LOCK_MARK in file.attributes


def was_written_as_lock(file: File) -> bool:
    """Return whether a version has been a lock from its start. Rules keep all others, also if a touch made them one."""
    return is_live_lock(file) and not Origin(*file.origin).deadline_since


def was_lock(file: File, ttl_seconds: int = UNRECORDED) -> bool:
    """Return whether a version of the past was a lock, given the TTL that it has recorded.

    A version that was written without a deadline is data. Without a record, the mark alone counts.
    """
    return LOCK_MARK in file.attributes and not began_permanent(file, ttl_seconds)


def as_data(attributes: Attributes, deadline_us: int) -> Attributes:
    """Return the attributes of data that comes back. With a deadline, the mark would make it a held lock."""
    if not deadline_us:
        return attributes
    return tuple(pair for pair in attributes if pair != LOCK_MARK)


def after_revert(then: File | None, now: File | None, ttl_seconds: int) -> File | None:
    """Return what a name has once its folder is reverted: ``then``, ``now``, or None for no file.

    The store applies this rule, so any change to the result needs a cluster version.
    """
    if then is not None and not was_lock(then, ttl_seconds):
        return then
    return now if now is not None and is_live_lock(now) else None
