"""Checks fenced transactions and announcements by their effects, whichever commands the client has sent."""

from __future__ import annotations

from typing import Final

from fileserver.model.commands import Write
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.requests import Violation

ELECTION: Final = b"cache-service-leader"
RESULT: Final = b"cache-service-result"
"""Leaders write their term's `signature` to this file, in fenced transactions."""
ADDRESSES: Final = (b"cache-service-a", b"cache-service-b")
"""Services announce their client's name in these files."""
_VERSION_MODULUS: Final = 999_983
"""Versions jump after a recovery, but a signature must fit the smallest simulated file size limit, 20 bytes."""


def signature(value: bytes, version: int) -> bytes:
    """Identify a term by the content and version of the election's file."""
    return b"%s@%d" % (value, version % _VERSION_MODULUS)


def check_fencing(model: FilesModel, refused: set[bytes]) -> None:
    """Check that each result was written during its term, and not by a transaction that raised LockLostError."""
    leader = None
    for version, change in model.changes.items():
        if change.name == ELECTION:
            leader = signature(change.written or b"", version)
        elif change.name == RESULT and change.written:
            if change.written != leader:
                raise Violation(f"{change.written!r} commits version {version} while the leader is {leader!r}")
            if change.written in refused:
                raise Violation(f"{change.written!r} commits version {version}, but was told that its lock is lost")


def check_announcements(model: FilesModel, client: bytes) -> None:
    """Check that a client's files are exact and expire, and that only its first write affects another's file."""
    for name in ADDRESSES:
        for step in model.steps.get(name, ()):
            author = step.proposal.author
            if author is None or author.name != client or step.after is step.before:
                continue
            is_foreign = step.before.version and step.before.content != client
            if is_foreign and type(step.proposal.commands[0]) is not Write:
                raise Violation(f"{client!r} changes the announcement of its successor: {step}")
            if step.after.version and (step.after.content != client or not step.after.deadline_us):
                raise Violation(f"{client!r} leaves a wrong or permanent announcement: {step}")
