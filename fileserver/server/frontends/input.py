"""What a client has sent, until its requests begin.

Bytes are parsed only when all earlier requests have begun, since one of those may sign the client in, and only a client
that may write can send large content. Such content goes into a staging (``service.uploads.staging``)
as it arrives. If it can't, the parser collects it, and it counts against the memory for stagings.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Generic, TypeAlias, TypeVar

from fileserver.protocol.input_buffer import InputBuffer
from fileserver.server.service.uploads.staging import Staging
from fileserver.server.service.uploads.staging_memory import StagingMemory

INPUT_BYTES_MAX: Final = 128 * 1024
PARSED_AT_ONCE: Final = 512

Sink: TypeAlias = Callable[[bytes], None]
"""Takes content as it arrives."""
RequestT = TypeVar("RequestT")


class Input(Generic[RequestT]):
    """The conversation feeds the `parser`, and takes the `requests`."""

    def __init__(self, parser: InputBuffer, memory: StagingMemory) -> None:
        self.parser: Final = parser
        self._memory: Final = memory
        self._collected_bytes = 0
        self.is_unparsed = False
        """Whether something has been received that the parser hasn't looked at."""
        self.requests: list[RequestT] = []
        """Parsed, but not begun."""
        self.follows_timeout = False
        """Whether the requests received so far are refused, since one before them has timed out."""
        self.staging: Staging | None = None
        """Has the large content of the current request or transaction."""
        self.is_paused = False
        """Whether large content waits until it is known whether its sender may write."""
        self.has_ended = False
        """Whether the client sends nothing more."""

    @property
    def is_full(self) -> bool:
        """Whether nothing more should be received for now."""
        if self.is_paused or (self.staging is not None and self.staging.is_full):
            return True
        return self.is_unparsed and self.parser.unparsed_bytes >= INPUT_BYTES_MAX

    def parse(self) -> bool:
        """Parse what has arrived; return whether it contains a complete request."""
        self.requests = self.parser.next_requests(PARSED_AT_ONCE)
        if not self.requests:
            self.is_unparsed = False
            return False
        self.is_unparsed = self.has_ended or self.parser.in_request
        if self._collected_bytes:
            self._count_collected(0)
        return True

    def collect(self, size_bytes: int) -> bool:
        """Let the parser hold this much large content. Return False if there is no memory for it."""
        if has_room := self._memory.has_room(self._collected_bytes):
            self._count_collected(size_bytes)
        return has_room

    def _count_collected(self, size_bytes: int) -> None:
        self._memory.take(size_bytes - self._collected_bytes)
        self._collected_bytes = size_bytes

    def close_staging(self) -> None:
        """Drop the staging, if there is one."""
        staging, self.staging = self.staging, None
        if staging is not None:
            staging.close()

    def drop(self) -> None:
        """Drop everything, and ignore what follows."""
        self.parser.close()
        self.requests = []
        self.is_unparsed = False
        self.is_paused = False
        self._count_collected(0)
        self.close_staging()
