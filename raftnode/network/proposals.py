"""Batches of changes that a server asks the leader to append to the log.

These messages travel beside those of Raft. A batch may be sent any number of times, to any leader: the replicas tell by
its session and sequence number whether they have applied it (thesis 6.3).
"""

from __future__ import annotations

from typing import Final, TypeAlias

from statemachine.interface.immutable import immutable

OPENS_SESSION: Final = 0
"""The session number of a request for a new session.

Its `sequence` is the nonce of the server's run, and its `acknowledged` the session that it replaces.
"""


@immutable
class Propose:
    """One batch of changes."""

    session: int
    """The sender's session: one per run of a server, never reused."""
    sequence: int
    """Counts the batches of the session from 1."""
    acknowledged: int
    """The sender has all results up to this sequence number; nobody needs to keep them."""
    payload: bytes
    """The changes, as the application encodes them."""


@immutable
class Proposals:
    """Several proposals in one message."""

    items: tuple[Propose, ...]


@immutable
class ProposalQuery:
    """Ask the leader, in order after a batch, whether it has that batch."""

    session: int
    sequence: int
    attempt: int
    """How often the sender has sent its batches again. An answer about an earlier attempt is outdated."""


@immutable
class ProposalStatus:
    """The answer to a ProposalQuery."""

    attempt: int
    is_missing: bool


ProposalMessage: TypeAlias = Proposals | ProposalQuery | ProposalStatus
