"""Encodes requests and decodes replies, for clients that record a history. Pure.

This shares no code with the product's own parser and client, so that it doesn't share their bugs.
"""

from __future__ import annotations

from typing import Final

from lab.linearizability.history import (
    Action,
    Append,
    Cas,
    Delete,
    Deleted,
    LineAction,
    NotFound,
    Outcome,
    Read,
    Refused,
    Stat,
    Touch,
    VersionMismatch,
    Write,
    Written,
    found,
    found_by_stat,
)
from lab.replies import BadReply, Reply

_SECOND_US: Final = 1_000_000


def encode(file: str, action: LineAction) -> bytes:
    """Return the bytes of a request."""
    name = file.encode()
    match action:
        case Read():
            return b"read %b\r\n" % name
        case Stat():
            return b"stat %b\r\n" % name
        case Delete(expected=version):
            return b"delete %b\r\n" % name if version is None else b"delete %b %d\r\n" % (name, version)
        case Touch(expires_us=expires_us):
            return b"touch %b %d\r\n" % (name, (expires_us or 0) // _SECOND_US)
        case Write(contents=contents, expires_us=expires_us):
            return _with_contents(b"write " + name, contents, expires_us)
        case Cas(expected=version, contents=contents, expires_us=expires_us):
            return _with_contents(b"cas %b %d" % (name, version), contents, expires_us)
        case Append(contents=contents, keep_expiry=True):
            return b"append %b %d\r\n%b\r\n" % (name, len(contents), contents)
        case _:  # An append with an expiry.
            return _with_contents(b"append " + name, action.contents, action.expires_us)


def _with_contents(head: bytes, contents: bytes, expires_us: int | None) -> bytes:
    return b"%b %d %d\r\n%b\r\n" % (head, len(contents), (expires_us or 0) // _SECOND_US, contents)


def outcome_of(action: Action, reply: Reply) -> Outcome | None:
    """Return the outcome of a request according to the reply; None if it is unknown.

    Raises:
        BadReply: the reply doesn't fit the request.
    """
    words = reply.line.split(b" ")
    fits: Outcome | None = None
    try:
        match words[0]:
            case b"ERR_BUSY" | b"ERR_REDIRECT":
                return Refused()
            case b"ERR_INTERNAL":
                return Refused() if b"not applied" in reply.line and b"unknown" not in reply.line else None
            case b"ERR_FILE_NOT_FOUND" if not isinstance(action, Write | Append):
                fits = NotFound()
            case b"ERR_VERSION" if isinstance(action, Cas | Delete):
                fits = VersionMismatch(int(words[1]))
            case b"OK" if isinstance(action, Delete) and len(words) == 1:
                fits = Deleted()
            case b"OK" if isinstance(action, Write | Cas | Append | Touch):
                fits = Written(int(words[1]))
            case b"CONTENTS" if isinstance(action, Read):
                version, size, seconds_left = map(int, words[1:])
                fits = found(version, reply.content, seconds_left) if size == len(reply.content) else None
            case b"STAT" if isinstance(action, Stat):
                fits = found_by_stat(*map(int, words[1:]))
    except (ValueError, TypeError, IndexError) as error:
        raise BadReply(repr(reply.line)) from error
    if fits is None:
        raise BadReply(f"{reply.line[:200]!r} in reply to a {type(action).__name__.lower()}")
    return fits
