"""What a lock is, and the attribute by which clients ask for one and recognize one.

Elections, places in a queue and announcements are locks too. A lock stands for a running process, so retention rules
don't keep it, and undoing changes to data must neither bring it back nor take it away.

Being a lock is a field of one version, `Origin.is_lock`. The store sets it for a whole write that has both the *mark*
and a TTL, and only a renewal preserves it. The mark itself is part of the protocol: the store removes it from every new
version, and replies add it to locks.

Commands for many files get their files from :mod:`fileserver.client.selection`, which leaves out locks.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.errors import Invalid
from fileserver.model.files import Attributes, File, Name, PackedOrigin
from fileserver.model.keeping.kept import FOREVER, UNRECORDED
from fileserver.model.keeping.ttls import began_permanent
from fileserver.model.locks.file_locks import in_use

LOCK_MARK: Final = ("quintet-lock", "1")
ANNOUNCER_KEY: Final = "quintet-announcer"
"""The attribute that an announcement has besides the mark."""
QUEUE_INFIX: Final = b".waiting-"
"""Follows the lock's name in a waiter's, so that a permission for the lock covers its queue."""
QUEUE_TOKEN_BYTES: Final = 8
"""A waiter's name ends with this many random bytes, in hexadecimal."""
LOCK_ORIGIN: Final = Origin(is_lock=True).packed
_IS_LOCK: Final = Origin._fields.index("is_lock")


def is_lock(file: File, recorded_ttl: int | None = None) -> bool:
    """Return whether a version is a lock. Past versions have no deadline, so pass the TTL that they have recorded."""
    if _has_lock_field(file.origin):
        return True
    return LOCK_MARK in file.attributes and _is_marked_lock(file, recorded_ttl)


def is_held_lock(name: Name, file: File) -> bool:
    """Return whether a current file is a lock or an election, which exclude others. Waiters and announcers don't."""
    return is_lock(file) and not is_waiter(name) and not is_announcement(file)


def is_waiter(name: Name) -> bool:
    """Return whether a name is that of a place in a queue."""
    return name[: -2 * QUEUE_TOKEN_BYTES].endswith(QUEUE_INFIX)


def lock_held(name: Name, version: int) -> Invalid:
    """Return the error for a change that would take a lock from its holder."""
    return in_use(name, f"the holder of version {version}")


def was_lock(file: File) -> bool:
    """Return whether a past version was a lock, if its recorded TTL isn't known."""
    return is_lock(file, UNRECORDED)


def _has_lock_field(origin: PackedOrigin) -> bool:
    return len(origin) > _IS_LOCK and origin[_IS_LOCK]


def _is_marked_lock(file: File, recorded_ttl: int | None) -> bool:
    """Judge a version that has the mark: one from before cluster version 9, or one that a client sees in a reply.

    It is data if it ended without a deadline, or got one only from a touch. Released logs depend on this rule.
    """
    if recorded_ttl is None:
        recorded_ttl = UNRECORDED if file.deadline_us else FOREVER
    return not began_permanent(file, recorded_ttl)


def is_announcement(file: File) -> bool:
    """Return whether `announce` has written a file. It is a lock, but its content is meant to be read."""
    return ANNOUNCER_KEY in dict(file.attributes)


def without_mark(attributes: Attributes) -> Attributes:
    """Return attributes without the mark."""
    if LOCK_MARK not in attributes:
        return attributes
    return tuple(pair for pair in attributes if pair != LOCK_MARK)


def as_data(file: File) -> File:
    """Return a version without anything that could identify it as a lock."""
    origin = file.origin
    if _has_lock_field(origin):
        origin = Origin(*origin)._replace(is_lock=False).packed
    return file._replace(attributes=without_mark(file.attributes), origin=origin)


def shown_attributes(attributes: Attributes, origin: PackedOrigin) -> Attributes:
    """Return the attributes that clients see, which include the mark of a lock."""
    if not _has_lock_field(origin):
        return attributes
    return tuple(sorted({*attributes, LOCK_MARK}))


def stored_attributes(shown: Attributes, origin: PackedOrigin) -> Attributes:
    """Return what `shown_attributes` was given."""
    return without_mark(shown) if _has_lock_field(origin) else shown
