"""What a kept version records about its deadline, since cluster version 8.

The record is the time that was left when the version ended, because a revert resumes that countdown. A touch changes
the deadline without creating a version, so the file's `Origin` also says from which instant on there was one.
"""

from __future__ import annotations

from typing import NamedTuple

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import MAX_EXPTIME_SECONDS, File, remaining_seconds
from fileserver.model.keeping.kept import FOREVER


class Chosen(NamedTuple):
    """The instant that a revert returns to."""

    version: int
    date_us: int = 0
    """Set if the user has given a date. A touch may lie between the last version and that date."""


def ttl_at_end(file: File, clock_us: int, date_us: int) -> int:
    """Return the TTL to record for an expiring file. One that has just expired gets the lifetime of its content."""
    if file.deadline_us > clock_us:
        return min(remaining_seconds(file.deadline_us, clock_us), MAX_EXPTIME_SECONDS)
    return lifetime_of(file, date_us)


def lifetime_of(file: File, expired_us: int) -> int:
    """Return the seconds from a file's last write to the date of its expiry."""
    return min(max(remaining_seconds(expired_us, file.modified_us), 1), MAX_EXPTIME_SECONDS)


def was_permanent(file: File, ttl_seconds: int, at: Chosen) -> bool:
    """Return whether a version with a recorded TTL is known to have had no deadline at an instant of its life."""
    if ttl_seconds >= FOREVER:
        return True
    origin = Origin(*file.origin)
    was_set_by_date = 0 < origin.deadline_set_us <= at.date_us
    return origin.deadline_since > at.version and not was_set_by_date


def began_permanent(file: File, ttl_seconds: int) -> bool:
    """Return whether a version with a recorded TTL has ended without a deadline, or got one only from a touch."""
    return was_permanent(file, ttl_seconds, Chosen(0))


def lost_deadline_after(file: File, at: Chosen) -> bool:
    """Return whether a touch has removed a version's deadline since an instant, so that it may have had one then."""
    origin = Origin(*file.origin)
    was_removed_by_date = 0 < origin.permanent_set_us <= at.date_us
    return origin.permanent_since > at.version and not was_removed_by_date


def with_undated_deadline(file: File) -> File:
    """Note that an expiring version isn't known to have begun with its deadline, unless a touch has dated that."""
    origin = Origin(*file.origin)
    if origin.deadline_since:
        return file
    return file._replace(origin=origin._replace(deadline_undated=True).packed)
