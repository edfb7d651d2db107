"""What a tombstone records about the expiry of the file that it removed, since cluster version 7.

The record consists of attributes, so snapshots, backups and lists of versions carry it without a format of its own. It
holds a duration, because a deadline on the cluster clock would mean nothing after a restore into another cluster.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.files import MAX_EXPTIME_SECONDS, MICROSECONDS, Attributes, File

EXPIRED_MARK: Final = ("quintet-expired", "1")
_TTL_KEY: Final = "quintet-ttl"
_TTL_DIGITS_MAX: Final = len(str(MAX_EXPTIME_SECONDS))


def after_deletion(file: File, clock_us: int) -> Attributes:
    """Return the attributes for the tombstone of a deleted file: the time that it had left, if any."""
    if not file.deadline_us:
        return ()
    return (_ttl_attribute(file.deadline_us - clock_us),)


def after_expiry(file: File, date_us: int) -> Attributes:
    """Return the attributes for the tombstone of an expired file. Its TTL is the lifetime of its last content."""
    return EXPIRED_MARK, _ttl_attribute(date_us - file.modified_us)


def _ttl_attribute(duration_us: int) -> tuple[str, str]:
    seconds = (duration_us + MICROSECONDS - 1) // MICROSECONDS
    return _TTL_KEY, str(max(seconds, 1))


def recorded_ttl(attributes: Attributes) -> int:
    """Return the TTL with which a tombstone's file comes back; 0 for none."""
    text = dict(attributes).get(_TTL_KEY, "")
    if not text.isascii() or not text.isdigit() or len(text) > _TTL_DIGITS_MAX:  # An import can contain anything.
        return 0
    return min(int(text), MAX_EXPTIME_SECONDS)
