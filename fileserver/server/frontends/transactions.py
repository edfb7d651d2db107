"""Collects the requests between `begin` and `commit` into one proposal.

Content stays in the commands until one of them is large. From then on, all of it goes into a staging.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fileserver.model.admin import AdminRequest
from fileserver.model.commands import (
    TRANSACTION_ATTRIBUTES_MAX,
    TRANSACTION_COMMANDS_MAX,
    Append,
    Cas,
    CheckUnlocked,
    Command,
    CopyStep,
    Patch,
    Proposal,
    PutPart,
    RequestId,
    TransactionCommand,
    Write,
    content_in,
    name_in,
)
from fileserver.model.content.contents import PIECE_BYTES, bytes_of, join_contents, loaded_pieces, size_of
from fileserver.model.errors import Error, Reason, invalid
from fileserver.model.files import flags_of, with_flags
from fileserver.model.values import replace
from fileserver.protocol.details import attributes_of, parse_attributes
from fileserver.protocol.requests import BadRequest, More, Request, Trailer
from fileserver.server.frontends.checksums import ChecksumCheck
from fileserver.server.frontends.input import Sink
from fileserver.server.service.metadata import metadata_bytes_in
from fileserver.server.service.uploads.piece_queue import without_content
from fileserver.server.service.uploads.staging import Staging
from fileserver.server.service.uploads.staging_memory import MEMORY_FULL, StagingMemory

METADATA_BYTES_MAX: Final = 16 << 20
"""Names and attributes can't be staged in pieces. This is enough for the longest ones in every request."""
_COMMAND_BYTES: Final = 200
_NOT_ALLOWED: Final = "only changes of files and checks can be part of a transaction; end it by commit or abort"
_TOO_MANY_ATTRIBUTES: Final = "the transaction has too many attributes; split it"


class Transaction:
    """The changes and checks that one client has queued."""

    def __init__(
        self,
        memory: StagingMemory,
        max_bytes: int,
        open_staging: Callable[[Proposal], Staging],
        new_check: Callable[[Command], ChecksumCheck] | None,
    ) -> None:
        """Count the queued content as staging memory until `close`. The content may have ``max_bytes`` in total.

        Without ``new_check``, the client's checksums are trusted.
        """
        self._memory: Final = memory
        self._max_bytes: Final = max_bytes
        self._open_staging: Final = open_staging
        self._new_check: Final = new_check
        self._checks: Final[dict[int, ChecksumCheck]] = {}  # By position, for the commands with attributes.
        self._commands: list[Command] = []
        self._staging: Staging | None = None
        self._announced: list[Error | None] = []  # The outcome of the request whose content is arriving, if any.
        self._error: Error | None = None  # What `commit` returns instead of the proposal.
        self.is_denied = False
        """Whether its sender may write nothing, so that its requests are discarded."""
        self._name_bytes = 0
        self._attributes = self._content_bytes = self._metadata_bytes = self._held_bytes = self._guards = 0

    @property
    def size_bytes(self) -> int:
        """Roughly the size of the queued content, names and attributes."""
        return self._content_bytes + self._metadata_bytes + self._name_bytes

    @property
    def memory_bytes(self) -> int:
        """Roughly how much memory the queued commands take."""
        return self._held_bytes + self._name_bytes + _COMMAND_BYTES * len(self._commands)

    def deny(self, request: Request) -> None:
        """Drop all content, and ignore the changes from this request on. The commands so far explain the denial."""
        if not self.is_denied:
            self.is_denied = True
            added = request.commands if isinstance(request, Proposal) else ()
            self._commands = [*map(without_content, (*self._commands, *added))]
            self._checks.clear()
            self.close()

    def announce(self, request: Request, size: int) -> Sink | None:
        """Queue a request whose large content is still to come. Return where that goes; None to discard it.

        Call `add` when the request is complete.
        """
        self._announced.append(self._add(request, size))
        if self._error or self.is_denied or self._staging is None:
            return None
        check = self._checks.get(len(self._commands) - 1)
        return self._staging.add if check is None else check.tee(self._staging.add)

    def add(self, request: Request) -> Error | None:
        """Queue a request, or return why it is refused.

        Requests that only read are refused without consequences. After any other refusal `commit` is refused, too:
        clients that don't wait for replies must not get half a transaction.
        """
        if self._announced:
            error = self._announced.pop()
            if not isinstance(request, BadRequest):
                return error
        return self._add(request, 0)

    def _add(self, request: Request, announced_bytes: int) -> Error | None:
        if self.is_denied and isinstance(request, Proposal | More | Trailer):
            return None
        if isinstance(request, Proposal):
            return self._add_change(request, announced_bytes)
        if isinstance(request, BadRequest):
            return self._refuse(request.why, request.reason)
        if isinstance(request, More):
            return self._add_content(request, announced_bytes)
        if isinstance(request, Trailer):
            return self._add_trailer(request)
        if isinstance(request, AdminRequest):
            return self._refuse(_NOT_ALLOWED)
        return invalid(_NOT_ALLOWED, Reason.MISPLACED_REQUEST)

    def _add_change(self, request: Proposal, announced_bytes: int) -> Error | None:
        if request.is_transaction:
            return self._refuse("put-object is a transaction itself; use check-some and write in this one")
        (command,) = request.commands
        size = request.content_bytes
        if not isinstance(command, TransactionCommand):
            return self._refuse(_NOT_ALLOWED)
        if request.once is not None:
            return self._refuse("once belongs in front of commit, not in front of a change in a transaction")
        # Checks of locks and copy steps have a limit of their own, so that adding them never splits a transaction.
        if type(command) in (CheckUnlocked, CopyStep):
            self._guards += 1
        other_commands = len(self._commands) + 1 - self._guards
        if max(self._guards, other_commands) > TRANSACTION_COMMANDS_MAX:
            return self._refuse(
                f"a transaction has at most {TRANSACTION_COMMANDS_MAX} requests", Reason.TRANSACTION_TOO_LONG
            )
        metadata_bytes = metadata_bytes_in(command)
        attributes = getattr(command, "attributes", ())
        self._attributes += len(attributes)
        if self._metadata_bytes + metadata_bytes > METADATA_BYTES_MAX or self._attributes > TRANSACTION_ATTRIBUTES_MAX:
            return self._refuse(_TOO_MANY_ATTRIBUTES, Reason.TRANSACTION_TOO_LONG)
        # With a staging, even an empty write may get small content by `more`, which stays in memory.
        needs_memory = bool(size or metadata_bytes or self._staging)
        if error := self._count_content(size + announced_bytes, needs_memory=needs_memory):
            return error
        if self._new_check is not None and attributes:
            self._checks[len(self._commands)] = self._new_check(command)
        self._commands.append(command)
        self._metadata_bytes += metadata_bytes
        self._name_bytes += len(name_in(command))
        self._hold(size + metadata_bytes)
        if self._staging is not None or size + announced_bytes > PIECE_BYTES:
            self._stream(announced_bytes)
        return None

    def _add_content(self, more: More, announced_bytes: int) -> Error | None:
        command = self._commands[-1] if self._commands else None
        size = size_of(more.content)
        if not isinstance(command, Write | Cas | Append | Patch | PutPart):
            return self._refuse("more must follow write, cas, append, patch or upload-part")
        is_held = self._staging is None and size_of(command.content) + size + announced_bytes <= PIECE_BYTES
        if error := self._count_content(
            size + announced_bytes, needs_memory=is_held, is_alone=len(self._commands) == 1
        ):
            return error
        if check := self._checks.get(len(self._commands) - 1):
            check.add(more.content)
        if is_held:
            self._commands[-1] = replace(command, content=join_contents(command.content, more.content))
            self._hold(size)
        elif staging := self._stream(size + announced_bytes):
            for piece in loaded_pieces(more.content):
                staging.add(piece)
        return None

    def _count_content(self, size: int, *, needs_memory: bool, is_alone: bool = False) -> Error | None:
        if self._content_bytes + size > self._max_bytes:
            # Clients use a transaction for one file of unknown size, too.
            reason = Reason.CONTENT_TOO_LARGE if is_alone else Reason.TRANSACTION_TOO_LARGE
            return self._refuse(reason.text(self._max_bytes), reason)
        own_bytes = self._held_bytes
        if self._staging is not None:
            own_bytes += self._staging.held_bytes
        if needs_memory and not self._memory.has_room(own_bytes):
            self._fail(self._error or MEMORY_FULL)
            return MEMORY_FULL
        self._content_bytes += size
        return None

    def _hold(self, size: int) -> None:
        self._held_bytes += size
        self._memory.take(size)

    def _stream(self, announced_bytes: int) -> Staging | None:
        """Move the content of the commands into the staging, and return that. It is discarded after an error."""
        commands = self._commands
        start = 0 if self._staging is None else len(commands) - 1
        if self._error is None:
            self._staging = self._staging or self._open_staging(Proposal(tuple(commands), is_transaction=True))
            self._staging.add_commands(commands, announced_bytes)
        self._hold(-sum(size_of(content_in(each)) for each in commands[start:]))
        commands[start:] = map(without_content, commands[start:])
        return self._staging

    def _check_trailer(self, position: int, original: Command) -> None:
        """Verify a trailer's checksums if the content is still in memory. Otherwise only earlier hashes prove any."""
        if self._new_check is None:
            return
        if self._staging is None:
            self._checks[position] = self._new_check(self._commands[position])
        elif position not in self._checks:
            self._checks[position] = self._new_check(original)

    def _add_trailer(self, trailer: Trailer) -> Error | None:
        for position in reversed(range(len(self._commands))):
            command = self._commands[position]
            if isinstance(command, Write | Cas | PutPart):
                try:
                    added = parse_attributes(bytes_of(trailer.content))
                    pairs = with_flags(0, command.attributes) + added
                    attributes = with_flags(flags_of(command.attributes), attributes_of(dict(pairs)))
                except ValueError as error:
                    return self._refuse(str(error), Reason.BAD_SYNTAX)
                self._commands[position] = amended = replace(command, attributes=attributes)
                self._check_trailer(position, command)
                size = metadata_bytes_in(amended) - metadata_bytes_in(command)
                self._metadata_bytes += size
                self._hold(size)
                self._attributes += len(attributes) - len(command.attributes)
                is_too_large = (
                    self._metadata_bytes > METADATA_BYTES_MAX or self._attributes > TRANSACTION_ATTRIBUTES_MAX
                )
                return self._refuse(_TOO_MANY_ATTRIBUTES, Reason.TRANSACTION_TOO_LONG) if is_too_large else None
        return self._refuse("trailer must follow write, cas or upload-part")

    def _refuse(self, why: str, reason: Reason = Reason.MISPLACED_REQUEST) -> Error:
        if self._error in (None, MEMORY_FULL):  # Trying again wouldn't help.
            self._fail(invalid(f"nothing was changed, because a request was refused: {why}", reason))
        return invalid(why, reason)

    def _fail(self, error: Error) -> None:
        self._error = error
        if self._staging is not None:
            self._staging.close()

    def commit(self, once: RequestId | None) -> Proposal | Error:
        """Return the proposal that executes everything, or the error that prevents it."""
        for position, check in self._checks.items():
            self._commands[position] = check.corrected(self._commands[position])
        return self._error or Proposal(tuple(self._commands), once, is_transaction=True)

    def close(self) -> None:
        """Stop counting the queued content. The conversation closes the staging."""
        self._hold(-self._held_bytes)
