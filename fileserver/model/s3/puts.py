"""Puts: transactions that write one file if its bucket exists, as S3's PutObject does.

A put means exactly what its two commands mean. It is frequent enough to have short forms: one request in the line
protocol, and columns in the log (:mod:`fileserver.store.formats.writes`).
"""

from __future__ import annotations

from fileserver.model.commands import CheckPrefix, Proposal, RequestId, Write
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.s3.buckets import bucket_of


def put_of(write: Write, once: RequestId | None) -> Proposal:
    """Return the put of a file whose name has a slash."""
    has_files = is_transaction = True  # Keyword arguments would allocate dictionaries for each put.
    bucket_exists = CheckPrefix(bucket_of(write.name), has_files)
    return Proposal((bucket_exists, write), once, is_transaction)


def small_put_in(proposal: Proposal) -> Write | None:
    """Return the write of a proposal if that is a put of at most `PIECE_BYTES`."""
    if len(proposal.commands) != 2 or not proposal.is_transaction or proposal.staged is not None:
        return None
    check, write = proposal.commands
    if type(check) is not CheckPrefix or type(write) is not Write or type(write.content) is not bytes:
        return None
    is_put = check.has_files and check.name and check.name == bucket_of(write.name)
    return write if is_put and len(write.content) <= PIECE_BYTES else None
