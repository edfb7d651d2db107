"""The conversation with one client in the line protocol: how each kind of request is carried out.

Most requests go to the backend. A few are answered here, such as those that begin and end transactions and watches.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from enum import Enum, auto, unique
from typing import Any, Final

from fileserver.connections.access import is_stranger, rights_of
from fileserver.connections.backend import Failure
from fileserver.connections.long_replies.watches import NOT_WATCHING
from fileserver.connections.requests.conversation import OUTPUT_BYTES_MAX, Answer, Conversation
from fileserver.connections.requests.open_batches import OpenBatches
from fileserver.connections.requests.reading import StoreReader
from fileserver.connections.requests.transactions import Transaction
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.replies import (
    DENIED,
    HELP_REPLY,
    OK,
    SIGN_IN_FIRST,
    bad_request_reply,
    change_replies,
    commit_reply,
)
from fileserver.protocol.requests import (
    ABORT,
    AUTH,
    BEGIN,
    CLIENT,
    COMMIT,
    COMPARE,
    DUMP,
    ENTRY,
    HELP,
    LAST_CHANGE,
    LEADER,
    LIST,
    LOG,
    MAX_FILE_BYTES_DEFAULT,
    MEMBERS,
    OPERATOR_AUTH,
    PROGRESS,
    QUIT,
    QUOTAS,
    READ,
    STAT,
    STATUS,
    STOP,
    UNWATCH,
    USERS,
    WATCH,
    BadRequest,
    Request,
)
from fileserver.store.commands import CHECK, CHECKPOINT, REMOVE_USER, SET_QUOTA, SET_USER, Result
from fileserver.store.contents import PART_BYTES
from fileserver.store.users import BY_SERVER

_WATCHING_REPLY: Final = bad_request_reply("this connection is watching; send unwatch first")
_NO_TRANSACTION_REPLY: Final = bad_request_reply("there is no transaction; start one with begin")
_WHILE_WATCHING: Final = frozenset({UNWATCH, PROGRESS, QUIT})
_ENDING_GROUP: Final = (WATCH, AUTH)
"""They change how the requests after them are treated."""
_OF_ADMINS: Final = frozenset({STOP, MEMBERS, LEADER, COMPARE})
_MAY_NOT_STOP_REPLY: Final = bad_request_reply(
    'this server can\'t be stopped by clients: set "allow_stop": true in its configuration, or send it SIGTERM'
)


@unique
class _Kind(Enum):
    """How a request is carried out."""

    CHANGE = auto()
    READ = auto()
    STATUS = auto()
    UPLOAD = auto()
    HERE = auto()
    """Without the backend."""


_CHANGE, _READ, _STATUS, _UPLOAD, _HERE = _Kind  # Python 3.11 is slow to look up members, and each request needs many.
_KINDS: Final = {
    READ: _READ,
    STAT: _READ,
    LIST: _READ,
    DUMP: _READ,
    STATUS: _STATUS,
    LOG: _READ,
    ENTRY: _READ,
    WATCH: _READ,
    PROGRESS: _READ,
    AUTH: _READ,
    USERS: _READ,
    QUOTAS: _READ,
    SET_QUOTA: _CHANGE,
    CHECKPOINT: _CHANGE,
    SET_USER: _CHANGE,
    REMOVE_USER: _CHANGE,
    UNWATCH: _HERE,
    BEGIN: _HERE,
    COMMIT: _HERE,
    ABORT: _HERE,
    CLIENT: _HERE,
    HELP: _HERE,
    QUIT: _HERE,
    STOP: _HERE,
    MEMBERS: _HERE,
    LEADER: _HERE,
    COMPARE: _HERE,
    OPERATOR_AUTH: _HERE,
}


def _kind(request: Request | BadRequest | Answer) -> _Kind:
    if not isinstance(request, Request):
        return _HERE
    if request[0] == CHECK:
        return _HERE
    if request[0] <= LAST_CHANGE:
        return _CHANGE if type(request[4]) is bytes else _UPLOAD
    return _KINDS[request[0]]


class Connection(Conversation[Request | BadRequest]):
    """One client's conversation. It has no slots, so that it can be combined with a socket."""

    def __init__(
        self,
        batches: OpenBatches,
        reader: StoreReader,
        updated: deque[Any],
        max_file_bytes: int = MAX_FILE_BYTES_DEFAULT,
        *,
        may_stop: bool = False,
    ) -> None:
        """``may_stop`` says whether clients can stop the server."""
        super().__init__(batches, reader, updated, max_file_bytes)
        self._max_file_bytes = max_file_bytes
        self._may_stop = may_stop
        self._asked: Sequence[Request] = ()  # The changes that are under way.
        self._was_list = False  # The last read was a list.
        self._transaction: Transaction | None = None  # Set between begin and commit.
        self._transaction_names: Sequence[bytes] = ()  # The files of the transaction that is under way.
        self._end_watch: Callable[[], bytes] | None = None  # Set while the client watches.
        self._is_counted = False  # The present HTTP request has been counted against the user's limit.

    def _new_parser(self, max_file_bytes: int) -> RequestParser:
        return RequestParser(max_file_bytes)

    # Requests

    def _begin_group(self) -> None:
        """Begin the next request, together with those after it that can be carried out at the same time."""
        batches, requests = self._batches, self._requests
        transaction = self._transaction
        self._transaction_names = () if transaction is None else self._continue_transaction(transaction)
        request = requests[0]
        kind = _kind(request)
        count = 1
        if self._end_watch is not None and isinstance(request, Request) and request[0] not in _WHILE_WATCHING:
            self._send(_WATCHING_REPLY)
        elif kind is _HERE or not isinstance(request, Request):
            self._answer_here(request)
        elif (self._refuses_input or batches.refusal is not None or self._reader.store.users.by_name) and (
            failure := self._refusal(request)
        ) is not None:
            batches.upload_memory.leave(self)
            batches.failures[failure.kind] += 1
            self._send(failure.reply())
        elif kind is _CHANGE or kind is _READ:
            if len(requests) > 1:
                count = self._count_group(kind)
            self._under_way = count
            group: Sequence[Request] = requests[:count]  # type: ignore[assignment]  # as their kind tells
            if kind is _CHANGE:
                self._asked = group
                batches.add_changes(self, group)
            elif request.operation == AUTH:  # It ends its group.
                batches.add_sign_in(self, request)
            else:
                batches.add_reads(self, group)
        else:
            self._under_way = 1
            if kind is _UPLOAD:
                self._asked = (request,)
                batches.add_upload(self, request)
            else:
                batches.add_status(self, request)
        batches.requests += count
        batches.groups += 1
        del requests[:count]

    def _count_group(self, kind: _Kind) -> int:
        """Count the next requests that can be carried out together. The first is a change or a read of this kind."""
        batches, requests = self._batches, self._requests
        if self._transaction_names or self._end_watch is not None or (kind is _CHANGE and batches.refusal is not None):
            return 1
        count, count_max = 1, min(len(requests), batches.share)
        has_limit = bool(self._reader.store.users.by_name)
        while count < count_max and _kind(requests[count]) is kind and requests[count - 1][0] not in _ENDING_GROUP:
            if has_limit and requests[count][0] != AUTH and self._over_limit() is not None:
                break  # The next group begins with a refusal.
            count += 1
        return count

    def _over_limit(self) -> Failure | None:
        """Count an HTTP request once, however many requests it takes. The web process begins each with `client`."""
        if not self.is_relayed:
            return super()._over_limit()
        if self._is_counted or self._requests[0][0] == STATUS:  # The web process asks for the status on its own behalf.
            return None
        failure = super()._over_limit()
        self._is_counted = failure is None
        return failure

    def _answer_here(self, request: Request | BadRequest | Answer) -> None:
        """Answer a request that needs no backend."""
        if isinstance(request, BadRequest):
            self._send(bad_request_reply(request.why))
            self.closing = request.close
        elif isinstance(request, Answer):
            self._send(request.reply)
            self.closing = request.is_last
        elif request.operation == HELP:
            self._send(HELP_REPLY)
        elif request.operation == CLIENT:
            self.client = request.name
            self._is_counted = False
            self._send(OK)
        elif request.operation == OPERATOR_AUTH:  # Even without a leader, so that the server can be stopped.
            self._under_way = 1
            name, _, token = request.name.partition(b" ")
            self._reader.access.sign_in(self._reader.store, self, name, token, OK)
        elif request.operation == BEGIN:
            self._transaction = Transaction(self._batches.upload_memory, self._max_file_bytes)
            self._send(OK)
        elif request.operation == ABORT:
            self._send(_NO_TRANSACTION_REPLY if self._transaction is None else OK)
            self._abort()
        elif request.operation in (COMMIT, CHECK):
            self._send(_NO_TRANSACTION_REPLY)
        elif request.operation == UNWATCH:
            self._send(NOT_WATCHING if self._end_watch is None else OK)
            self._stop_watching()
        elif request.operation == QUIT:
            self._send(OK)
            self.closing = True
        else:
            self._begin_to_administer(request)
        if self.closing:
            self._drop_input()

    def _begin_to_administer(self, request: Request) -> None:
        """Execute an admin's request once the users are up to date. The operator needs no cluster to stop a server."""
        if request.operation == STOP and not self._may_stop:
            self._send(_MAY_NOT_STOP_REPLY)
        elif request.operation != COMPARE and self.credential == BY_SERVER:
            self._administer(request)
        else:
            self._under_way = 1
            self._batches.add_admin(self, request)

    def _administer(self, request: Request) -> None:
        """Execute a request about this server or the cluster."""
        if not rights_of(self._reader.store, self).has_all:
            self._reader.access.note_denied(self, request.operation, b"")
            self._send(DENIED)
        elif request.operation == MEMBERS:
            self._send(self._batches.change_members(request))
        elif request.operation == LEADER:
            self._send(self._batches.move_leader(request))
        elif request.operation == COMPARE:
            self._send(self._batches.compare(request))
        else:
            self._send(OK)
            self.closing = self.stops_server = True
            self._drop_input()

    def lose(self) -> None:
        """Drop everything: the client is no longer connected."""
        super().lose()
        self._stop_watching()

    def begin_watch(self, reply: bytes, stop: Callable[[], bytes]) -> None:
        """Tell the client that changes follow, until it ends the watch or the connection."""
        self._end_watch = stop
        self.answer(reply)

    def _continue_transaction(self, transaction: Transaction) -> Sequence[bytes]:
        """Replace the next request by what it means within a transaction. At the end, return the names of its files."""
        request = self._requests[0]
        if isinstance(request, Answer) or request[0] in (ABORT, QUIT):
            return ()
        if isinstance(request, Request) and request.operation == COMMIT:
            self._requests[0] = whole = transaction.commit(request.once)
            self._abort()
            return whole.names_of_commands if isinstance(whole, Request) else ()
        self._batches.upload_memory.leave(self)
        close = isinstance(request, BadRequest) and request.close
        self._requests[0] = Answer(transaction.add(request), close)
        if transaction.size_bytes > PART_BYTES and is_stranger(self._reader.store, self):
            self._requests[0] = Answer(SIGN_IN_FIRST)
        return ()

    def _abort(self) -> None:
        """Forget the transaction that has been begun."""
        if self._transaction is not None:
            self._transaction.close()
            self._transaction = None

    def end_slow_watch(self) -> bool:
        """End the conversation with a client that watches and doesn't read. Return False if it isn't watching."""
        if self._end_watch is None:
            return False
        end_watch, self._end_watch = self._end_watch, None
        self.end_with(end_watch())
        return True

    def _stop_watching(self) -> None:
        if self._end_watch is not None:
            end_watch, self._end_watch = self._end_watch, None
            end_watch()

    def _drop_input(self) -> None:
        self._stop_watching()
        self._abort()
        super()._drop_input()

    # Outcomes; see `Requester`

    def applied(self, results: Sequence[Result]) -> None:
        """Reply to changes."""
        if type(results) is not range:  # Otherwise all were carried out.
            self._reader.access.note_results(self, self._asked, results)
        self._asked = ()
        if self._transaction_names:
            self.answer(commit_reply(results[0], self._transaction_names))
        else:
            self.answer(change_replies(results))

    def failed(self, failure: Failure) -> None:
        """Reply to requests that got no result."""
        self._asked = ()
        super().failed(failure)

    def _answer_reads(self) -> None:
        while self._reads and not self._under_way and self.unsent_bytes <= OUTPUT_BYTES_MAX:
            request = self._reads.popleft()
            if request.operation in _OF_ADMINS:
                self._administer(request)
                continue
            self._was_list = request.operation == LIST
            self._under_way = 1
            self._reader.answer(self, request)

    # What the owner needs to know

    @property
    def is_idle(self) -> bool:
        """Whether neither side owes the other anything."""
        return super().is_idle and self._end_watch is None

    @property
    def unread_list_bytes(self) -> int:
        """How much memory a list takes that the client has not read yet."""
        return self.unsent_bytes if self._was_list else 0
