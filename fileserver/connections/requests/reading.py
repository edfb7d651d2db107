"""Answers requests that look at files, or passes them on if the reply may be long."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from fileserver.connections.access import AccessControl, may_read, readable, rights_of, signed_in_user
from fileserver.connections.backend import Backend, Failure, Flush, Requester, guarded
from fileserver.connections.long_replies.long_replies import LongReplies
from fileserver.connections.long_replies.watches import Watcher
from fileserver.protocol.history import entry_reply, gone_reply
from fileserver.protocol.replies import (
    FILE_NOT_FOUND,
    IMPORTING,
    OK,
    contents_reply,
    part_reply,
    quotas_reply,
    stat_reply,
    users_reply,
)
from fileserver.protocol.requests import (
    AUTH,
    DUMP,
    ENTRY,
    LIST,
    LOG,
    PROGRESS,
    QUOTAS,
    READ,
    STAT,
    USERS,
    WATCH,
    Request,
)
from fileserver.store.commands import Name
from fileserver.store.records import FlaggedRecord, Record
from fileserver.store.store import Store


class StoreReader:
    """Answers requests that look at files. The caller knows that the store is recent enough."""

    __slots__ = ("_backend", "_flush", "_long_replies", "access", "store")

    def __init__(
        self, backend: Backend, flush: Flush, long_replies: LongReplies, access: AccessControl | None = None
    ) -> None:
        self.access: Final = access or AccessControl()
        self.store: Final[Store] = backend.store
        """For reading only."""
        self._backend: Final = backend
        self._flush: Final = flush
        self._long_replies: Final = long_replies

    @property
    def clock_us(self) -> int:
        """The cluster clock as this server extrapolates it."""
        return self._backend.clock_us()

    def answer(self, requester: Watcher, request: Request) -> None:
        """Answer a request: right away if possible."""
        store = self.store
        if request.operation == AUTH:
            name, _, token = request.name.partition(b" ")
            self.access.sign_in(store, requester, name, token, OK)
            return
        if store.unfinished_import is not None:
            requester.answer(IMPORTING)  # Clients would take the files for missing that haven't been loaded yet.
            return
        if request.operation not in (READ, STAT):
            self._pass_on(requester, request)
        elif store.users.by_name and not may_read(store, requester, request.name):
            self.access.deny(requester, request)
        elif request.argument:
            self._answer_from_history(requester, request)
        else:
            self._answer_from_files(requester, request)

    def _pass_on(self, requester: Watcher, request: Request) -> None:
        replies = self._long_replies
        if request.operation == PROGRESS:
            replies.watches.report(requester)
        elif request.operation == ENTRY:
            self._answer_from_history(requester, request)
        elif request.operation == USERS:
            self._list_users(requester, request)
        elif request.operation == QUOTAS:
            requester.answer(quotas_reply([q for q in self.store.quotas if readable(self.store, requester, q.prefix)]))
        elif not (prefixes := readable(self.store, requester, request.name)) or (
            request.operation == DUMP and request.argument and not rights_of(self.store, requester).has_all
        ):
            self.access.deny(requester, request)
        elif request.operation == LIST:
            replies.lists.add(requester, request, prefixes)
        elif request.operation == DUMP:
            replies.dumps.add(requester, prefixes, with_settings=bool(request.argument))
        elif request.operation == LOG:
            replies.logs.add(requester, request, prefixes)
        else:
            assert request.operation == WATCH, "there are no others"
            replies.watches.add(requester, request)

    def _list_users(self, requester: Watcher, request: Request) -> None:
        """Show those whose permissions the client could change, and itself."""
        rights = rights_of(self.store, requester)
        users = [user for _, user in sorted(self.store.users.by_name.items())]
        own_name = signed_in_user(self.store, requester)
        visible = [user for user in users if user.name == own_name or rights.cover(user.permissions)]
        if users and not visible:
            self.access.deny(requester, request)
        else:
            requester.answer(users_reply(visible))

    def _answer_from_history(self, requester: Watcher, request: Request) -> None:
        """Answer an `entry`, or a `read` of an earlier version."""
        store = self.store
        history, version = store.history, request.argument
        current = store.lookup(request.name)
        if request.operation == READ and current is not None and current.version == version:
            self._answer_from_files(requester, request)
        elif not 0 < version <= store.version:
            requester.answer(FILE_NOT_FOUND)
        elif version < history.first_with_content:
            requester.answer(gone_reply(history.first_with_content))
        else:
            ((change, content),) = history.changes(version, version + 1)
            assert content is not None, "the history has it"
            if request.operation == ENTRY:
                if store.users.by_name and not may_read(store, requester, change.name):
                    self.access.deny(requester, request._replace(name=change.name))
                else:
                    requester.answer(entry_reply(change, content))
                return
            record = history.file(version) if change.name == request.name else None
            requester.answer(FILE_NOT_FOUND if record is None else _read_reply(request, record, change.clock_us))

    def _answer_from_files(self, requester: Watcher, request: Request) -> None:
        record = self.store.lookup(request.name)
        if record is None:
            requester.answer(FILE_NOT_FOUND)
            return
        clock_us = 0
        deadline_us = record.deadline_us
        if deadline_us:
            clock_us = self._backend.clock_us()
            if deadline_us <= clock_us:
                self._wait_for_expiry(requester, deadline_us, partial(self.answer, requester, request))
                return
        if request.operation == READ:
            requester.answer(_read_reply(request, record, clock_us))
        else:
            requester.answer(stat_reply(record, clock_us))

    def look_up(
        self, requester: Requester, names: Sequence[Name], use: Callable[[Sequence[FlaggedRecord | None], int], None]
    ) -> None:
        """Pass files to ``use``, with None for those that don't exist, and the clock. This is for other protocols."""
        if self.store.unfinished_import is not None:
            requester.answer(IMPORTING)
            return
        if self.store.users.by_name:
            for name in names:
                if not may_read(self.store, requester, name):
                    self.access.deny(requester, Request(READ, name, 0, 0, b""))
                    return
        files, clock_us = [*map(self.store.lookup_with_flags, names)], self.clock_us
        deadlines = [file.record.deadline_us for file in files if file is not None]
        if any(deadlines) and (due := [each for each in deadlines if 0 < each <= clock_us]):
            self._wait_for_expiry(requester, max(due), partial(self.look_up, requester, names, use))
        else:
            use(files, clock_us)

    def _wait_for_expiry(self, requester: Requester, deadline_us: int, look_again: Callable[[], None]) -> None:
        """Go on once the store has removed a file. Only the log decides when it is gone, not this server's clock."""

        def clock_came(failure: Failure | None) -> None:
            if failure is None:
                guarded(requester, look_again)
            else:
                requester.failed(failure)
            self._flush()

        self._backend.wait_for_clock(deadline_us, clock_came)


def _read_reply(request: Request, record: Record, clock_us: int) -> bytes | Sequence[bytes]:
    return contents_reply(record, clock_us) if request.part is None else part_reply(record, clock_us, request.part)
