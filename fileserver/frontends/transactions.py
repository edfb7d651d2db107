"""Collects the requests between `begin` and `commit` into one proposal."""

from __future__ import annotations

from typing import Final

from fileserver.model.commands import (
    TRANSACTION_COMMANDS_MAX,
    Append,
    Cas,
    Command,
    Proposal,
    PutPart,
    RequestId,
    TransactionCommand,
    Write,
)
from fileserver.model.contents import bytes_of, join_contents, size_of
from fileserver.model.errors import Busy, Error, Reason, invalid
from fileserver.model.files import flags_of
from fileserver.model.queries import AdminQuery
from fileserver.model.values import replace
from fileserver.protocol.details import attributes_of, parse_attributes
from fileserver.protocol.requests import BadRequest, More, Request, Trailer
from fileserver.service.metadata import metadata_bytes_in
from fileserver.service.upload_memory import UploadMemory

METADATA_BYTES_MAX: Final = 16 << 20
"""Names and attributes can't be uploaded in pieces. This is enough for the longest ones in every request."""
_NOT_ALLOWED: Final = "only changes of files and checks can be part of a transaction; end it by commit or abort"
_TOO_MANY_ATTRIBUTES: Final = "the transaction has too many attributes; split it"
_MEMORY_FULL: Final = Busy(Reason.UPLOAD_MEMORY_FULL, retry_seconds=5)


class Transaction:
    """The changes and checks that one client has queued."""

    __slots__ = ("_commands", "_error", "_max_bytes", "_memory", "_metadata_bytes", "size_bytes")

    def __init__(self, memory: UploadMemory, max_bytes: int) -> None:
        """Count the content as upload memory until `close`. It may have ``max_bytes`` in total."""
        self._memory: Final = memory
        self._max_bytes: Final = max_bytes
        self._commands: list[Command] = []
        self._error: Error | None = None  # What `commit` returns instead of the proposal.
        self._metadata_bytes = 0
        self.size_bytes = 0
        """The size of the queued content, long names and attributes."""

    def add(self, request: Request) -> Error | None:
        """Queue a request, or return why it is refused.

        Requests that only read are refused without consequences. After any other refusal `commit` is refused, too:
        clients that don't wait for replies must not get half a transaction.
        """
        if isinstance(request, BadRequest):
            return self._refuse(request.why)
        if isinstance(request, More | Trailer):
            return self._add_content(request) if isinstance(request, More) else self._add_trailer(request)
        if not isinstance(request, Proposal):
            return self._refuse(_NOT_ALLOWED) if isinstance(request, AdminQuery) else invalid(_NOT_ALLOWED)
        (command,), size = request.commands, request.content_bytes
        if not isinstance(command, TransactionCommand):
            return self._refuse(_NOT_ALLOWED)
        if request.once is not None:
            return self._refuse("once belongs in front of commit, not in front of a change in a transaction")
        if isinstance(command, Write) and flags_of(command.attributes):
            return self._refuse("flags can't be set in a transaction")
        if len(self._commands) >= TRANSACTION_COMMANDS_MAX:
            return self._refuse(f"a transaction has at most {TRANSACTION_COMMANDS_MAX} requests")
        if self.size_bytes - self._metadata_bytes + size > self._max_bytes:
            return self._refuse(f"the contents of a transaction have at most {self._max_bytes} bytes")
        metadata_bytes = metadata_bytes_in(command)
        if self._metadata_bytes + metadata_bytes > METADATA_BYTES_MAX:
            return self._refuse(_TOO_MANY_ATTRIBUTES)
        size += metadata_bytes
        if size and not self._memory.has_room(self.size_bytes):
            self._error = self._error or _MEMORY_FULL
            return _MEMORY_FULL
        self._commands.append(command)
        self.size_bytes += size
        self._metadata_bytes += metadata_bytes
        self._memory.take(size)
        return None

    def _add_content(self, more: More) -> Error | None:
        command, size = self._commands[-1] if self._commands else None, size_of(more.content)
        if not isinstance(command, Write | Cas | Append | PutPart):
            return self._refuse("more must follow write, cas, append or upload-part")
        if self.size_bytes - self._metadata_bytes + size > self._max_bytes:
            return self._refuse(f"the contents of a transaction have at most {self._max_bytes} bytes")
        if not self._memory.has_room(self.size_bytes):
            self._error = self._error or _MEMORY_FULL
            return _MEMORY_FULL
        self._commands[-1] = replace(command, content=join_contents(command.content, more.content))
        self.size_bytes += size
        self._memory.take(size)
        return None

    def _add_trailer(self, trailer: Trailer) -> Error | None:
        for position in reversed(range(len(self._commands))):
            command = self._commands[position]
            if isinstance(command, Write | Cas | PutPart):
                try:
                    attributes = attributes_of(dict(command.attributes + parse_attributes(bytes_of(trailer.content))))
                except ValueError as error:
                    return self._refuse(str(error))
                self._commands[position] = amended = replace(command, attributes=attributes)
                size = metadata_bytes_in(amended) - metadata_bytes_in(command)
                self.size_bytes += size
                self._metadata_bytes += size
                self._memory.take(size)
                return self._refuse(_TOO_MANY_ATTRIBUTES) if self._metadata_bytes > METADATA_BYTES_MAX else None
        return self._refuse("trailer must follow write, cas or upload-part")

    def _refuse(self, why: str) -> Error:
        if self._error in (None, _MEMORY_FULL):  # Trying again wouldn't help.
            self._error = invalid(f"nothing was changed, because a request was refused: {why}")
        return invalid(why)

    def commit(self, once: RequestId | None) -> Proposal | Error:
        """Return the proposal that executes everything, or the error that prevents it."""
        return self._error or Proposal(tuple(self._commands), once, is_transaction=True)

    def close(self) -> None:
        """Stop counting the content."""
        self._memory.release(self.size_bytes)
        self.size_bytes = self._metadata_bytes = 0
