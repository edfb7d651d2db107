"""Signs clients in, tells what they may read, and keeps a record of it.

What clients may change is decided where changes are applied (:mod:`fileserver.store.users`). Reads are checked here,
against the users of this server's store, once it is recent enough.
"""

from __future__ import annotations

import hmac
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

from fileserver.connections.backend import Failure, FailureKind, Requester
from fileserver.protocol.replies import DENIED, WRONG_TOKEN, refused_name
from fileserver.protocol.requests import (
    COMPARE,
    DUMP,
    ENTRY,
    LEADER,
    LIST,
    LOG,
    MEMBERS,
    READ,
    STAT,
    STOP,
    USERS,
    WATCH,
    Request,
)
from fileserver.store.commands import (
    APPEND,
    CAS,
    CHECKPOINT,
    DELETE,
    FETCH,
    FLUSH,
    IMPORT,
    IMPORT_END,
    IMPORT_FILE,
    REMOVE_USER,
    SET_QUOTA,
    SET_USER,
    TOUCH,
    WRITE,
    Name,
    Refusal,
    Result,
)
from fileserver.store.records import FlaggedRecord
from fileserver.store.store import Store
from fileserver.store.users import ANYONE, BY_SERVER, NO_RIGHTS, NOT_SIGNED_IN, OPERATOR, Rights

_WORDS: Final = {
    READ: "read",
    STAT: "stat",
    LIST: "list",
    DUMP: "dump",
    LOG: "log",
    ENTRY: "entry",
    WATCH: "watch",
    USERS: "users",
    STOP: "stop",
    MEMBERS: "members",
    LEADER: "leader",
    COMPARE: "compare",
    WRITE: "write",
    CAS: "cas",
    APPEND: "append",
    DELETE: "delete",
    TOUCH: "touch",
    FETCH: "gat",
    FLUSH: "flush_all",
    IMPORT: "import",
    IMPORT_FILE: "import",
    IMPORT_END: "import",
    SET_USER: "set user",
    SET_QUOTA: "set quota",
    CHECKPOINT: "checkpoint",
    REMOVE_USER: "remove user",
}
"""How requests are called in the record. The others are called changes."""

Record: TypeAlias = Callable[[str, dict[str, str]], None]
"""Writes down an event and its details, which never include tokens or contents."""


def rights_of(store: Store, client: Requester) -> Rights:
    """Return what a client may do now."""
    return store.users.rights(client.user, client.credential if client.user else NOT_SIGNED_IN)


def is_stranger(store: Store, client: Requester) -> bool:
    """Return whether a client has to sign in before it may do anything."""
    return bool(store.users.by_name) and rights_of(store, client) == NO_RIGHTS


def signed_in_user(store: Store, client: Requester) -> Name:
    """Return the user that a client is signed in as; empty if there is none, or its token has been revoked since."""
    if client.credential > 0:
        user = store.users.by_name.get(client.user)
        if user is None or user.credential != client.credential:
            return b""
    return client.user


def strangers_may_nothing(store: Store) -> bool:
    """Return whether clients have to sign in before they may do anything."""
    return bool(store.users.by_name) and store.users.rights(b"", NOT_SIGNED_IN) == NO_RIGHTS


def may_read(store: Store, client: Requester, name: Name) -> bool:
    """Return whether a client may read this file."""
    return name.startswith(rights_of(store, client).read)


def readable(store: Store, client: Requester, prefix: Name) -> tuple[Name, ...]:
    """Return the prefixes of all names that begin with ``prefix`` and that a client may read."""
    return rights_of(store, client).readable(prefix) if store.users.by_name else (prefix,)


class AccessControl:
    """What the clients of one server have in common. Those with a wrong token wait for their reply."""

    __slots__ = ("_asked", "_failed", "_longer_failed", "_operator_token", "_record", "_second")

    def __init__(self, operator_token: bytes = b"", record: Record | None = None) -> None:
        """``operator_token`` is what only those know who can read this server's files."""
        self._operator_token: Final = operator_token
        self._record: Final = record
        self._failed: list[Requester] = []
        self._longer_failed: list[Requester] = []
        self._second = 0
        self._asked: Counter[Name] = Counter()  # How many requests each user has sent in this second.

    def is_operator_token(self, token: bytes) -> bool:
        """Return whether this is the operator's token at this server."""
        return hmac.compare_digest(token, self._operator_token) and bool(token)

    def sign_in(self, store: Store, client: Requester, name: Name, token: bytes, reply: bytes) -> None:
        """Give a client the permissions of a user, and this reply. A wrong token leaves the client as it was."""
        if name == OPERATOR:
            credential = BY_SERVER if self.is_operator_token(token) else 0
        elif not store.users.by_name:
            client.answer(reply)  # Everything is allowed, also to programs that still have a token.
            return
        else:
            credential = store.users.sign_in(name, token)
        if credential:
            client.user, client.credential = name, credential
            self._note("signed in", client)
            client.answer(reply)
        else:
            self._note("sign-in failed", client, user=name.decode("utf-8", "replace"))
            self._failed.append(client)

    def answer_failures(self) -> None:
        """Reply to clients that have waited since the call before the last one. Call this about once a second."""
        late, self._longer_failed, self._failed = self._longer_failed, self._failed, []
        for client in late:
            client.answer(WRONG_TOKEN)

    def refusal(self, store: Store, client: Requester, clock_us: int) -> Failure | None:
        """Return why a client has to wait before its next request, if so. Otherwise count that request."""
        users = store.users.by_name
        user = users.get(signed_in_user(store, client)) or users.get(ANYONE)
        if user is None or not user.requests_per_second or client.credential == BY_SERVER:
            return None
        second = clock_us // 1_000_000
        if second != self._second:
            self._second = second
            self._asked.clear()
        if self._asked[user.name] >= user.requests_per_second:
            name = user.name.decode("ascii", "replace")
            why = f"{name} may send {user.requests_per_second} requests per second to each server"
            return Failure(FailureKind.BUSY, why)
        self._asked[user.name] += 1
        return None

    def deny(self, client: Requester, request: Request) -> None:
        """Refuse a request that changes nothing."""
        self.note_denied(client, request.operation, request.name)
        client.answer(DENIED)

    def note_denied(self, client: Requester, operation: int, name: Name) -> None:
        """Record a refused request."""
        self._note("denied", client, request=_WORDS.get(operation, "change"), name=name.decode("utf-8", "replace"))

    def note_results(self, client: Requester, changes: Sequence[Request], results: Sequence[Result]) -> None:
        """Record refused changes, and changes to users."""
        if self._record is None:
            return
        for change, result in zip(changes, results, strict=True):
            if not isinstance(result, int | FlaggedRecord):
                if result[0] == Refusal.DENIED:
                    name = refused_name(result, change.names_of_commands) or change.name
                    self.note_denied(client, change.operation, name)
            elif change.operation in (SET_USER, REMOVE_USER):
                what = "user removed" if change.operation == REMOVE_USER else "user set"
                self._note(what, client, name=change.name.decode("utf-8", "replace") or "*")
            elif change.operation == IMPORT_END and change.content:
                self._note("users restored", client)

    def _note(self, event: str, client: Requester, **details: str) -> None:
        if self._record is not None:
            user = client.user.decode("utf-8", "replace")
            self._record(event, {"user": user, "address": client.address, **details})
