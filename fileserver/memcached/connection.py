"""The conversation with one of memcached's clients.

It differs from one in the line protocol in what is parsed and replied. Requests are grouped in the same way.
"""

from __future__ import annotations

import logging
import os
import time
from collections import deque
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, cast

from fileserver.connections.backend import Failure
from fileserver.connections.requests.conversation import OUTPUT_BYTES_MAX, SEND_BYTES, Answer, Conversation
from fileserver.connections.requests.open_batches import OpenBatches
from fileserver.connections.requests.reading import StoreReader
from fileserver.connections.sockets.socket_connection import SocketConnection
from fileserver.memcached.calls import Call, Change, Lookup, Reply, Statistics, Step, client_error, joined, translated
from fileserver.memcached.classic_commands import VERSION
from fileserver.memcached.parser import NO_BINARY_PROTOCOL, MemcachedParser
from fileserver.memcached.sign_in import Verdict, classify, credentials_in, may_be_sign_in
from fileserver.protocol.requests import READ, Request
from fileserver.store.commands import FLUSH, Result
from fileserver.store.records import FlaggedRecord

_ANY_READ = Request(READ, b"", 0, 0, b"")
_FEW_KEYS = 10
_STEPS = (Change, Lookup)
_FLUSH_REFUSED = client_error('flush_all is not allowed; the configuration would need "allow_flush": true')
_TOKEN_REFUSED = client_error('not stored, because the value contains a token; sign in with a set of "<user> <token>"')

_log = logging.getLogger(__name__)


class MemcachedConnection(Conversation[Call]):
    """One client's conversation. It has no slots, so that it can be combined with a socket."""

    def __init__(
        self,
        batches: OpenBatches,
        reader: StoreReader,
        updated: deque[Any],
        max_file_bytes: int,
        *,
        allow_flush: bool = False,
    ) -> None:
        super().__init__(batches, reader, updated, max_file_bytes)
        self.allow_flush = allow_flush
        """Whether the client may delete all files at once."""
        self._changes: Sequence[Change] = ()  # Those that are under way.
        self._next_step: Call | None = None  # Continues a request that has already counted towards the user's limit.
        self._is_muted = False  # Set while a possible sign-in with noreply is in flight.

    def _new_parser(self, max_file_bytes: int) -> MemcachedParser:
        return MemcachedParser(max_file_bytes)

    def _parse(self) -> None:
        super()._parse()
        if self._parser.large_content_bytes is None:
            self._batches.upload_memory.leave(self)  # A value that is stored is counted again by `add_upload`.

    def _begin_group(self) -> None:
        """Begin the next request, together with those after it that can be carried out at the same time."""
        batches, calls = self._batches, self._requests
        call = calls[0]
        count = 1
        change = call if isinstance(call, Change) else None
        store = self._reader.store
        has_users = bool(store.users.by_name)
        needs_verdict = change is not None and may_be_sign_in(store, self, change)
        if isinstance(call, Answer):
            self._next_step = None
            self._send(call.reply)
            if call is NO_BINARY_PROTOCOL:  # Such clients can't show the reply to anyone.
                _log.warning(
                    "a memcached client tried the binary protocol; configure it to use the text protocol",
                    extra={"address": self.address},
                )
            if call.is_last:
                self.closing = True
                self._drop_input()
                return
        elif refusal := self._refusal_of(None if needs_verdict else change, has_users=has_users):
            self._send(b"" if change is not None and change.is_silent else refusal)
        elif change is not None and needs_verdict:
            self._under_way, self._is_muted = 1, change.is_silent
            batches.add_reads(self, [cast("Request", call)])
        elif change is not None and type(change.requests[0].content) is not bytes:
            self._changes, self._under_way = [change], 1
            batches.add_upload(self, change.requests[0])
        else:
            count_max = min(len(calls), batches.share)
            while count < count_max and _go_together(calls[count - 1], calls[count]) and batches.refusal is None:
                if change is not None and may_be_sign_in(store, self, cast("Change", calls[count])):
                    break
                if has_users and self._over_limit() is not None:
                    break
                count += 1
            self._under_way = count
            if change is not None:
                self._changes = cast("list[Change]", calls[:count])
                batches.add_changes(self, [request for each in self._changes for request in each.requests])
                batches.requests += len(change.requests) - 1
            else:
                batches.add_reads(self, cast("list[Request]", calls[:count]))
                if isinstance(call, Lookup):
                    batches.requests += len(call.names)
        batches.requests += count
        batches.groups += 1
        del calls[:count]

    def _refusal_of(self, change: Change | None, *, has_users: bool) -> bytes:
        """Return the reply if a call isn't executed, or else an empty one. Without ``change`` it counts as a read."""
        if change is not None and change.has_steps and change.requests[0].operation == FLUSH and not self.allow_flush:
            return _FLUSH_REFUSED
        failure = None
        if has_users or self._refuses_input or self._batches.refusal is not None:
            failure = self._refusal(_ANY_READ if change is None else change.requests[0])
        self._next_step = None
        if failure is None:
            return b""
        self._batches.failures[failure.kind] += 1
        return failure.reply()

    def _over_limit(self) -> Failure | None:
        return super()._over_limit() if self._next_step is None else None

    def _continue_with(self, step: Call) -> None:
        """Execute the next step of a request before any later request."""
        self._next_step = step
        self._requests[:0] = [step, *self._reads]
        self._reads.clear()

    def _sign_in_or_store(self, change: Change) -> None:
        """Sign in with the value of a storage command, or go on to store it."""
        store, access = self._reader.store, self._reader.access
        verdict = classify(store, access, self, change)
        if verdict is Verdict.STORE:
            self._continue_with(change._replace(value=None))
            self.answer(b"")
        elif verdict is Verdict.SIGN_IN:
            access.sign_in(store, self, *credentials_in(store, change.value or b""), b"STORED\r\n")
        else:
            self.answer(_TOKEN_REFUSED)

    # Outcomes

    def applied(self, results: Sequence[Result]) -> None:
        """Reply to changes."""
        clock_us = self._reader.clock_us
        are_versions = type(results) is range  # Then all were carried out.
        replies: list[Reply] = []
        start = 0
        for requests, make_reply, is_silent, _, _, _ in self._changes:
            own_results = results[start : start + len(requests)]
            start += len(requests)
            if not are_versions:
                self._reader.access.note_results(self, requests, own_results)
            reply = make_reply(own_results, clock_us)
            if isinstance(reply, _STEPS):
                self._continue_with(reply)
            elif not is_silent:
                replies.append(reply)
        self._changes = ()
        self._reply(joined(replies))

    def failed(self, failure: Failure) -> None:
        """Reply to requests that got no result."""
        self._batches.failures[failure.kind] += self._under_way
        if failure.timed_out:
            self._refuses_input = bool(self.has_input or self._requests)
        replies = self._under_way - sum(change.is_silent for change in self._changes)
        self._changes = ()
        self.answer([translated(failure.reply())] * replies)

    def _answer_reads(self) -> None:
        while self._reads and not self._under_way and self.unsent_bytes <= OUTPUT_BYTES_MAX:
            call = cast("Step | Statistics", self._reads.popleft())
            self._under_way = 1
            if isinstance(call, Lookup):
                self._reader.look_up(self, call.names, partial(self._found, call))
            elif isinstance(call, Change):
                self._sign_in_or_store(call)
            else:
                self.answer(self._statistics())

    def _found(self, lookup: Lookup, files: Sequence[FlaggedRecord | None], clock_us: int) -> None:
        """Reply to a lookup, or take the next step before anything else."""
        reply = lookup.reply(files, clock_us)
        if isinstance(reply, _STEPS):
            self._continue_with(reply)
            self.answer(b"")
        else:
            if lookup.rest is not None:
                self._continue_with(lookup.rest())
            self._reply(reply)

    def _reply(self, reply: Reply) -> None:
        if isinstance(reply, bytes):
            self.answer(reply)
        else:
            self._send_gradually(iter(reply))

    def _send_gradually(self, pieces: Iterator[bytes]) -> None:
        """Send a reply no faster than the client reads it."""
        if self.lost:
            return
        part: list[bytes] = []
        size_bytes = 0
        for piece in pieces:
            part.append(piece)
            size_bytes += len(piece)
            if size_bytes >= SEND_BYTES:
                self.add_part(part, partial(self._send_gradually, pieces))
                return
        self.answer(part)

    def _send(self, reply: bytes | Sequence[bytes]) -> None:
        if self._is_muted:
            reply, self._is_muted = b"", False
        super()._send(translated(reply) if isinstance(reply, bytes) else reply)

    def _statistics(self) -> bytes:
        """Return what a server knows of the numbers that memcached tells."""
        store = self._reader.store
        numbers = {
            "pid": os.getpid(),
            "time": int(time.time()),
            "version": VERSION.decode(),
            "pointer_size": 64,
            "curr_items": store.files,
            "bytes": store.bytes,
            "evictions": 0,
        }
        return "".join(f"STAT {name} {value}\r\n" for name, value in numbers.items()).encode() + b"END\r\n"


def _go_together(call: Call, following: Call) -> bool:
    """Return whether to execute two calls together: both look up few files, or change one in one step."""
    if isinstance(call, Change):
        if not isinstance(following, Change) or call.has_steps or following.has_steps:
            return False
        return len(call.requests) == len(following.requests) == 1 and type(following.requests[0].content) is bytes
    return all(isinstance(each, Lookup) and len(each.names) <= _FEW_KEYS for each in (call, following))


class MemcachedClient(SocketConnection, MemcachedConnection):
    """A connection with its socket."""
