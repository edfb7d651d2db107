"""The requests between `begin` and `commit`, which are carried out together."""

from __future__ import annotations

from typing import Final

from fileserver.connections.backend import Failure, FailureKind
from fileserver.connections.requests.conversation import Answer
from fileserver.connections.upload_memory import UploadMemory
from fileserver.protocol.replies import bad_request_reply
from fileserver.protocol.requests import OPERATOR_AUTH, THAT_CHANGE_NOTHING, BadRequest, Request
from fileserver.store.commands import APPEND, CAS, CHECK, DELETE, TOGETHER, TOUCH, WRITE, Field, Identity
from fileserver.store.contents import Content, add_piece, content_of, pieces_of, size_of

REQUESTS_MAX: Final = 1000
QUEUED: Final = b"QUEUED\r\n"
_ALLOWED: Final = frozenset((WRITE, CAS, APPEND, DELETE, TOUCH, CHECK))
_HARMLESS: Final = THAT_CHANGE_NOTHING | {OPERATOR_AUTH}
_MEMORY_FULL: Final = Failure(FailureKind.BUSY, "other transactions and large files use all memory for uploads", 5)


class Transaction:
    """The changes and checks that one client has queued."""

    __slots__ = ("_commands", "_contents", "_failure", "_max_bytes", "_memory", "_size_bytes", "_why_refused")

    def __init__(self, memory: UploadMemory, max_bytes: int) -> None:
        """Count the contents as memory of uploads until `close`; together they may have ``max_bytes``."""
        self._memory: Final = memory
        self._max_bytes: Final = max_bytes
        self._commands: list[Field] = []
        self._contents: list[Content] = []
        self._size_bytes = 0
        self._why_refused = ""
        self._failure: Failure | None = None

    def add(self, request: Request | BadRequest) -> bytes:
        """Queue a request, and return the reply.

        Requests that only read are refused without consequences. After any other refusal `commit` is refused, too:
        clients that don't wait for replies must not get half a transaction.
        """
        if isinstance(request, BadRequest):
            return self._refuse(request.why)
        if request.operation not in _ALLOWED:
            why = "only changes of files and checks can be part of a transaction; end it by commit or abort"
            return bad_request_reply(why) if request.operation in _HARMLESS else self._refuse(why)
        if request.once is not None:
            return self._refuse("once belongs in front of commit, not in front of a change in a transaction")
        if request.commands:
            return self._refuse("flags can't be set in a transaction")
        size_bytes = size_of(request.content)
        if len(self._commands) >= REQUESTS_MAX * 5:
            return self._refuse(f"a transaction has at most {REQUESTS_MAX} requests")
        if self._size_bytes + size_bytes > self._max_bytes:
            return self._refuse(f"the contents of a transaction have at most {self._max_bytes} bytes")
        if size_bytes and not self._memory.has_room(self._size_bytes):
            self._failure = _MEMORY_FULL
            return _MEMORY_FULL.reply()
        self._commands += *request[:4], size_bytes or b""
        self._contents.append(request.content)
        self._size_bytes += size_bytes
        self._memory.take(size_bytes)
        return QUEUED

    def _refuse(self, why: str) -> bytes:
        self._why_refused = self._why_refused or why
        return bad_request_reply(why)

    @property
    def size_bytes(self) -> int:
        """The size of the queued content."""
        return self._size_bytes

    def commit(self, once: Identity | None) -> Request | BadRequest | Answer:
        """Return one request that executes everything, or the refusal."""
        if self._why_refused:
            return BadRequest(f"nothing was changed, because a request was refused: {self._why_refused}", close=False)
        if self._failure is not None:
            return Answer(self._failure.reply(), is_last=False)
        pieces: list[bytes] = []
        for content in self._contents:
            for piece in pieces_of(content):
                add_piece(pieces, piece)
        commands = tuple(self._commands)
        return Request(TOGETHER, b"", len(commands) // 5, 0, content_of(pieces), once, commands)

    def close(self) -> None:
        """Stop counting the contents."""
        self._memory.release(self._size_bytes)
        self._size_bytes = 0
