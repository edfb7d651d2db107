"""The elements of a history: which client sent which request, when, and the reply.

A history has an :class:`Operation` for each request, as its client saw it: the time just before the first byte was
sent, the time just after the last byte of the reply arrived, and the reply. It contains nothing that servers say about
themselves, so real and simulated servers are judged alike. All times come from ONE clock that never goes back.

An operation without a reply (a lost connection, a timeout, ``ERR_INTERNAL ... outcome unknown``) has no return time. It
may take effect at any time after its call, or never; Herlihy & Wing (1990, section 2) call it pending. Its client
should go on under another number, because a client has only one request in flight.

Contents that were sent are kept. Of contents that were read, only the size and a digest are kept.

Invariants:

* ``returned_us`` is None if and only if ``outcome`` is None.
* An operation never returns before its call.
"""

from __future__ import annotations

from typing import Final, TypeAlias

import attrs

_PRIME: Final = 2**128 - 159
"""The largest prime below 2**128."""


def digest_of(contents: bytes) -> str:
    """Return a digest to compare contents by: 128 bits, in hexadecimal.

    The content with a leading byte 1 is read as a number, and the digest is the remainder modulo a prime. So the digest
    of a whole can be computed from those of its parts, and the other way round. Cryptographic digests don't allow that,
    but a history needs no protection against attackers.
    """
    return f"{int.from_bytes(b'%c%b' % (1, contents)) % _PRIME:032x}"


def digest_with(digest: str, piece: bytes) -> str:
    """Return the digest of a content after a piece was appended, given the digest before."""
    return f"{(int(digest, 16) * pow(256, len(piece), _PRIME) + int.from_bytes(piece)) % _PRIME:032x}"


def digest_without(digest: str, piece: bytes) -> str:
    """Return the digest of a content before a piece was appended, given the digest after."""
    return f"{(int(digest, 16) - int.from_bytes(piece)) * pow(256, -len(piece), _PRIME) % _PRIME:032x}"


# Requests. `expires_us` is the time until the file expires, from the change on; None if it never does.


@attrs.frozen(slots=True)
class Write:
    """Set the file's content, whether or not the file exists."""

    contents: bytes
    expires_us: int | None = None


@attrs.frozen(slots=True)
class Cas:
    """Write if the file has the version ``expected``; 0 means that there is no such file."""

    expected: int
    contents: bytes
    expires_us: int | None = None


@attrs.frozen(slots=True)
class Delete:
    """Delete the file if it has the version ``expected``, or any version if that is None."""

    expected: int | None = None


@attrs.frozen(slots=True)
class Append:
    """Add to the end of the file, or create it."""

    contents: bytes
    expires_us: int | None = None
    keep_expiry: bool = True
    """Whether the request leaves the expiry as it is (never, for a new file). Then ``expires_us`` is None."""


@attrs.frozen(slots=True)
class Touch:
    """Set the file's expiry. The version stays the same."""

    expires_us: int | None = None


@attrs.frozen(slots=True)
class Read:
    """Ask for the content."""


@attrs.frozen(slots=True)
class Stat:
    """Ask for everything but the content."""


# Requests through S3, whose replies show no versions. `expected` is the digest of the content whose ETag is sent in
# If-Match, or None if there is no condition.

ABSENT: Final = ""
"""Instead of a digest: there is no such file. As a condition, it stands for ``If-None-Match: *``."""


@attrs.frozen(slots=True)
class PutObject:
    """Set the file's content if the condition holds. The file never expires."""

    contents: bytes
    expected: str | None = None


@attrs.frozen(slots=True)
class DeleteObject:
    """Delete the file if the condition holds. Without a condition, it succeeds if there is no such file."""

    expected: str | None = None


@attrs.frozen(slots=True)
class GetObject:
    """Ask for the content if the condition holds."""

    expected: str | None = None


S3Action: TypeAlias = PutObject | DeleteObject | GetObject
LineAction: TypeAlias = Write | Cas | Delete | Append | Touch | Read | Stat
Action: TypeAlias = LineAction | S3Action


# Replies.


@attrs.frozen(slots=True)
class Written:
    """``OK <version>``: the new version after a write, cas or append; the current one after a touch."""

    version: int


@attrs.frozen(slots=True)
class Deleted:
    """``OK`` after a delete. The deletion has a version, too, but the reply doesn't show it."""


@attrs.frozen(slots=True)
class VersionMismatch:
    """``ERR_VERSION``: the file has this version and wasn't changed."""

    version: int


@attrs.frozen(slots=True)
class NotFound:
    """``ERR_FILE_NOT_FOUND``: there is no such file."""


@attrs.frozen(slots=True)
class Found:
    """``CONTENTS`` or ``STAT``: the current file."""

    version: int
    size_bytes: int
    digest: str | None
    """The content's :func:`digest_of`; None if the reply didn't include the content."""
    seconds_left: int = 0
    """The whole seconds until the file expires, rounded up; 0 only if it never does."""


@attrs.frozen(slots=True)
class Refused:
    """Certainly not executed: ``ERR_BUSY``, ``ERR_CMD_ERR``, ``ERR_REDIRECT``, ``ERR_INTERNAL not applied``."""


@attrs.frozen(slots=True)
class Done:
    """Status 200 or 204 after a change through S3."""


@attrs.frozen(slots=True)
class Got:
    """Status 200 with an object."""

    digest: str


@attrs.frozen(slots=True)
class ConditionFailed:
    """Status 412: the file wasn't changed."""


Outcome: TypeAlias = Written | Deleted | VersionMismatch | NotFound | Found | Refused | Done | Got | ConditionFailed


def found(version: int, contents: bytes, seconds_left: int = 0) -> Found:
    """Return the outcome of a read that shows this content."""
    return Found(version, len(contents), digest_of(contents), seconds_left)


def found_by_stat(version: int, size_bytes: int, seconds_left: int = 0) -> Found:
    """Return the outcome of a stat."""
    return Found(version, size_bytes, None, seconds_left)


@attrs.frozen(slots=True)
class Operation:
    """One request as its client saw it. All times are in microseconds of the observer's clock.

    Raises:
        ValueError: there is a return time without an outcome or the reverse, or it returned before its call.
    """

    client: int
    """For people to read; the checker ignores it."""
    file: str
    """The file's name."""
    action: Action
    called_us: int
    returned_us: int | None = None
    """None if the outcome is unknown."""
    outcome: Outcome | None = None
    """None if it is unknown."""

    def __attrs_post_init__(self) -> None:
        """Check the invariants."""
        if (self.returned_us is None) != (self.outcome is None):
            raise ValueError("returned_us and outcome must both be given, or neither")
        if self.returned_us is not None and self.returned_us < self.called_us:
            raise ValueError(f"returned_us, {self.returned_us}, is before called_us, {self.called_us}")
