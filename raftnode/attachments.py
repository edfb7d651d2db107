"""Attachments: data that belongs to the application's state, and that its snapshots and entries only refer to.

The application saves it, and gets it from other servers with messages of its own. The node makes sure that no snapshot
and no entry counts before its attachments are on disk.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

from statemachine.interface.immutable import immutable

NEEDS_ATTACHMENTS: Final = b"\4"
"""A batch that begins with this byte needs attachments (:mod:`raftnode.node.entry_gate`)."""


@immutable
class ApplicationMessage:
    """A message from one server's application to another's. It may be lost or repeated."""

    kind: int
    strings: tuple[bytes, ...]


class Survey(Protocol):
    """Finds the attachments of a snapshot without loading it, and keeps them from being removed while it exists."""

    def feed(self, chunk: bytes) -> None:
        """Take the machine's next chunk. Raises ValueError if that is damaged."""


class Attachments(Protocol):
    """What a node needs from an application that has attachments."""

    @property
    def created_bytes(self) -> int:
        """The size of all attachments that have been made from the content of entries since the start."""

    @property
    def is_behind(self) -> bool:
        """Whether applied entries create attachments faster than they are saved."""

    @property
    def disk_wait_us(self) -> int:
        """How long the current write or removal of an attachment has been pending; otherwise 0."""

    async def throttle(self) -> None:
        """Wait until some are saved. While it `is_behind`, the node does this before each save of its log."""

    async def flush(self) -> None:
        """Wait until all that exist now are durable. Raises DiskFull, DiskFailed."""

    def begin_survey(self, cluster_version: int) -> Survey:
        """Begin to look through a received snapshot."""

    async def fetch(self, survey: Any) -> bool:
        """Get what a received snapshot refers to. Return False to have the leader send its snapshot again.

        ``survey`` is from `begin_survey`, and has been fed all chunks.
        """

    def obtain(self, payload: bytes, sender: int, done: Callable[[bool], None]) -> None:
        """Try to get what a batch of another server needs, and call back now or later: with True once it is durable."""

    def receive(self, sender: int, message: ApplicationMessage) -> None:
        """Handle a message."""
