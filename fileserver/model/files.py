"""Files and their limits."""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

from fileserver.model.contents import Content

Name: TypeAlias = bytes
"""The name of a file in UTF-8, or a prefix of names. The store accepts any bytes; the protocols are stricter."""
Exptime: TypeAlias = int
"""The seconds until a file expires; 0 means never."""
Attributes: TypeAlias = tuple[tuple[str, str], ...]
"""Keys and values that describe a file's content, sorted by key.

Unlike a dict, a tuple lets the garbage collector ignore the file.
"""

NAME_BYTES_MAX: Final = 250
"""The longest name that clients can use."""
STORED_NAME_BYTES_MAX: Final = 255
"""The longest name or prefix that the log can hold."""
ATTRIBUTES_BYTES_MAX: Final = 8 * 1024
"""The most that a command can set, counting keys and values in UTF-8."""
MAX_FILE_BYTES_DEFAULT: Final = 64 * 1024 * 1024
MAX_EXPTIME_SECONDS: Final = 10**12
"""The highest exptime. Deadlines in microseconds fit into 63 bits with it."""
VERSION_MAX: Final = 2**63 - 1
"""Replaces higher versions in requests. No file has it."""
MICROSECONDS: Final = 1_000_000

FLAGS_ATTRIBUTE: Final = "memcached-flags"
"""The attribute with memcached's flags as a decimal number. It is absent if they are 0."""
FLAGS_MAX: Final = (1 << 34) - 1
"""All flags: the 32 bits that clients set, and two marks of the meta commands."""


class File(NamedTuple):
    """A file at one moment. Later changes don't affect it."""

    version: int
    """The change that wrote this content; 1 or more."""
    deadline_us: int
    """When the file expires, in microseconds of the cluster clock; 0 if never."""
    size: int
    content: Content
    attributes: Attributes = ()

    def exptime(self, clock_us: int) -> Exptime:
        """Return the seconds that the file has left."""
        return remaining_seconds(self.deadline_us, clock_us)


def deadline_after(exptime: Exptime, clock_us: int) -> int:
    """Return the deadline of a file that expires ``exptime`` seconds after ``clock_us``; 0 if it never does."""
    return clock_us + exptime * MICROSECONDS if exptime > 0 else 0


def remaining_seconds(deadline_us: int, clock_us: int) -> Exptime:
    """Return the whole seconds until a deadline, rounded up; 0 only if there is no deadline."""
    return max(1, -((clock_us - deadline_us) // MICROSECONDS)) if deadline_us else 0


def flags_of(attributes: Attributes) -> int:
    """Return memcached's flags."""
    return int(dict(attributes).get(FLAGS_ATTRIBUTE, 0)) if attributes else 0


def with_flags(flags: int, attributes: Attributes = ()) -> Attributes:
    """Return the attributes with memcached's flags replaced."""
    others = [pair for pair in attributes if pair[0] != FLAGS_ATTRIBUTE]
    return tuple(sorted([*others, (FLAGS_ATTRIBUTE, str(flags))]) if flags else others)
