"""Files and their limits."""

from __future__ import annotations

import zlib
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import lru_cache, partial
from itertools import chain
from operator import itemgetter
from typing import Any, Final, NamedTuple, TypeAlias

from fileserver.model.content.contents import Content

Name: TypeAlias = bytes
"""The escaped path of a file, or a prefix of names. The store accepts any bytes; the protocols are stricter."""
Exptime: TypeAlias = int
"""The seconds until a file expires; 0 means never."""
Attributes: TypeAlias = tuple[tuple[str, str], ...]
"""Keys and values that describe a file's content, sorted by key.

Unlike a dict, a tuple lets the garbage collector ignore the file.
"""

PATH_BYTES_MAX: Final = 1024
NAME_BYTES_MAX: Final = 3 * PATH_BYTES_MAX
"""The length of a name whose path is all escapes (:mod:`fileserver.model.names`)."""
SHORT_NAME_BYTES_MAX: Final = 250
"""The longest name in cluster version 1, and the longest key of memcached."""
QUOTA_PREFIX_BYTES_MAX: Final = 255
ATTRIBUTES_BYTES_MAX: Final = 8 * 1024
"""The most that a command can set, counting keys and values in UTF-8, without those that servers set."""
MAX_FILE_BYTES_DEFAULT: Final = 1 << 30
_YEAR_SECONDS: Final = 365 * 24 * 3600
MAX_EXPTIME_SECONDS: Final = 10**12
"""The highest exptime. Deadlines in microseconds fit into 63 bits with it."""
VERSION_MAX: Final = 2**63 - 1
"""Replaces higher versions in requests. No file has it."""
COUNTER_MIN: Final = -(1 << 63)
COUNTER_MAX: Final = (1 << 63) - 1
"""A counter is a file that contains a signed 64-bit decimal integer. memcached has its own, unsigned rules."""
COUNTER_BYTES_MAX: Final = 4096
"""The limit includes white space. Larger content may be on disk, where applying the log can't read it."""
MICROSECONDS: Final = 1_000_000
DATE_US_MAX: Final = 253_402_300_799 * MICROSECONDS
"""The end of the year 9999."""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND: Final = timedelta(microseconds=1)

FLAGS_ATTRIBUTE: Final = "memcached-flags"
"""The attribute with memcached's flags as a decimal number. It is absent if they are 0."""
FLAGS_MAX: Final = (1 << 34) - 1
"""All flags: the 32 bits that clients set, and two marks of the meta commands."""
CHECKSUM_PREFIX: Final = "checksum-"
"""Attributes whose keys begin like this describe the content."""
ETAG_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}etag"
"""S3's ETag, without its quotation marks."""
TAGS_ATTRIBUTE: Final = "x-amz-tagging"
"""S3's tags, written like the query of a URL."""
MTIME_ATTRIBUTE: Final = "mtime"
"""When the local file that was uploaded had been modified, in seconds since 1970."""
SOURCE_ATTRIBUTE: Final = "quintet-source"
"""The stamp of ``copy``, which begins with the source cluster's id. Servers show it only together with digests."""
MODE_ATTRIBUTE: Final = "mode"
UID_ATTRIBUTE: Final = "uid"
GID_ATTRIBUTE: Final = "gid"
TIME_ATTRIBUTES: Final = ("atime", "ctime", MTIME_ATTRIBUTE)

PackedOrigin: TypeAlias = tuple[Any, ...]
"""An :class:`~fileserver.model.attributes.metadata_table.Origin` as a plain tuple, to spare the garbage collector."""


class File(NamedTuple):
    """A file at one moment. Later changes don't affect it."""

    version: int
    """The change that wrote this content; 1 or more."""
    deadline_us: int
    """When the file expires, in microseconds of the cluster clock; 0 if never."""
    size: int
    content: Content
    attributes: Attributes = ()
    modified_us: int = 0
    """When the content was last changed, in microseconds since 1970; 0 if that isn't known."""
    origin: PackedOrigin = ()

    @property
    def identity(self) -> int:
        """The version that made the file. Renames and edits keep this number, and no other file ever has it."""
        if not self.origin:
            return self.version
        return self.origin[0] or self.version

    @property
    def renamed_us(self) -> int:
        """When the file was renamed; 0 if it hasn't been since its content was last changed."""
        return self.origin[1] if self.origin else 0

    def exptime(self, clock_us: int) -> Exptime:
        """Return the seconds that the file has left."""
        return remaining_seconds(self.deadline_us, clock_us)


FOLDER: Final = File(0, 0, 0, b"")
"""Stands for a folder in a listing."""

StoredFile: TypeAlias = tuple[int, int, int, Content, Attributes, int, PackedOrigin]
"""The fields of a `File` as a plain tuple.

Python's garbage collector soon ignores plain tuples of numbers and strings. It would visit every `File` each time,
which takes 0.4 s for a million files: longer than an election timeout. An eighth field would cost each file 16 bytes,
so new fields belong in `Origin`.
"""

NO_FILE: Final[StoredFile] = (*File(0, 0, 0, b""),)
"""Stands for a file that doesn't exist. Compare with ``is``."""

as_file: Final[Callable[[StoredFile], File]] = partial(tuple.__new__, File)
"""Convert a stored file, twice as fast as ``File(*stored)``."""
version_in: Final[Callable[[StoredFile], int]] = itemgetter(File._fields.index("version"))
size_in: Final[Callable[[StoredFile], int]] = itemgetter(File._fields.index("size"))


def deadline_after(exptime: Exptime, clock_us: int) -> int:
    """Return the deadline of a file that expires ``exptime`` seconds after ``clock_us``; 0 if it never does."""
    return clock_us + exptime * MICROSECONDS if exptime > 0 else 0


def remaining_seconds(deadline_us: int, clock_us: int) -> Exptime:
    """Return the whole seconds until a deadline, rounded up; 0 only if there is no deadline."""
    return max(1, -((clock_us - deadline_us) // MICROSECONDS)) if deadline_us else 0


def is_timestamp(number: int, clock: Callable[[], float]) -> bool:
    """Return whether a number is within a year of the Unix time, in seconds or milliseconds.

    As an expiry, such a number would keep a file for more than 50 years.
    """
    if number <= _YEAR_SECONDS:
        return False
    now = int(clock())
    return any(abs(seconds - now) <= _YEAR_SECONDS for seconds in (number, number // 1000))


def describe_timestamp(number: int) -> str:
    """Return the error message for such an expiry."""
    return f"the expiry {number} is a Unix timestamp: pass the seconds from now, such as 3600 for an hour"


@lru_cache(maxsize=256)  # The files of one transaction share their date.
def date_of(date_us: int) -> datetime | None:
    """Return a date in UTC; None for 0."""
    return EPOCH + min(date_us, DATE_US_MAX) * MICROSECOND if date_us > 0 else None


def flags_of(attributes: Attributes) -> int:
    """Return memcached's flags."""
    return int(dict(attributes).get(FLAGS_ATTRIBUTE, 0)) if attributes else 0


def with_flags(flags: int, attributes: Attributes = ()) -> Attributes:
    """Return the attributes with memcached's flags replaced."""
    pairs = [pair for pair in attributes if pair[0] != FLAGS_ATTRIBUTE]
    if flags:
        pairs = sorted([*pairs, (FLAGS_ATTRIBUTE, str(flags))])
    return tuple(pairs)


def with_tags(tags: str, attributes: Attributes) -> Attributes:
    """Return the attributes with the tags replaced; empty ones remove the attribute."""
    return merged_attributes(attributes, ((TAGS_ATTRIBUTE, tags),))


def tags_checksum(attributes: Attributes) -> int:
    """Return a number that changes with the tags among some attributes; 0 without tags."""
    return zlib.crc32(dict(attributes).get(TAGS_ATTRIBUTE, "").encode())


def without_times(attributes: Attributes) -> Attributes:
    """Return the attributes whose change is worth a kept version."""
    return tuple(pair for pair in attributes if pair[0] not in TIME_ATTRIBUTES)


def merged_attributes(old: Attributes, changes: Attributes) -> Attributes:
    """Return attributes with some keys set. An empty value among the changes removes its key."""
    merged = dict(old + changes)
    for key, text in changes:
        if not text:
            del merged[key]
    return tuple(sorted(merged.items()))


def is_changed_since(seconds: int, modified_us: int, renamed_us: int) -> bool:
    """Return whether a path may have had other content at a date, given in seconds since 1970.

    A rename brings old content to a path. A client that gives the date of that very content has it already.
    """
    return seconds != modified_us // MICROSECONDS and seconds < max(modified_us, renamed_us) // MICROSECONDS


def attributes_bytes(attributes: Attributes) -> int:
    """Return how much attributes count against `ATTRIBUTES_BYTES_MAX`. Raises UnicodeError for a lone surrogate."""
    flags = dict(attributes).get(FLAGS_ATTRIBUTE)
    size_bytes = len("".join(chain(*attributes)).encode())
    if flags is not None:
        size_bytes -= len(FLAGS_ATTRIBUTE + flags)
    return size_bytes


def parse_counter(text: bytes) -> int | None:
    """Return the number in a text, ignoring white space around it; None if there is none, or it is out of range."""
    text = text.strip()
    digits = text[1:] if text.startswith((b"+", b"-")) else text
    if not digits.isdigit() or len(text) > COUNTER_BYTES_MAX:
        return None
    number = int(text)
    if not COUNTER_MIN <= number <= COUNTER_MAX:
        return None
    return number
