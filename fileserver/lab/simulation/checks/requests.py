"""What clients ask, and the exception for a wrong answer."""

from __future__ import annotations

from typing import NamedTuple

import attrs

from fileserver.protocol.requests import ENTRY, LOG, READ

LOCK = b"lock-1"
CACHED = b"cache-"
"""The lock, and the prefix of memcached's keys. Their clients have checks of their own, and make no `Request`."""


class Once(NamedTuple):
    """The identity of a change."""

    client: bytes
    number: int


class Violation(AssertionError):
    """A promise was broken."""


@attrs.define(slots=True, eq=False)
class Request:
    """A client's request, when it was sent, and what its client could know then.

    The fields have the same meaning as in :class:`fileserver.protocol.requests.Request`.
    """

    client: int
    operation: int
    name: bytes
    argument: int
    exptime: int
    content: bytes
    called_us: int
    known_index: int
    """The reply must be true at this index or later."""
    commands: tuple[Request, ...] = ()
    """The changes of a transaction."""
    once: Once | None = None
    """Set for a change that is sent again until its outcome is known."""
    by: bytes = b""
    """The name under which a change is recorded."""
    flags: int = 0
    """Memcached's flags, for a write."""

    @property
    def is_about_the_past(self) -> bool:
        """Whether it asks for earlier changes, or for an earlier version of a file."""
        return self.operation in (LOG, ENTRY) or (self.operation == READ and self.argument != 0)
