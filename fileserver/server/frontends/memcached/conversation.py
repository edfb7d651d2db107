"""The conversation with one of memcached's clients: how each kind of call is executed."""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final, assert_never, cast

from fileserver.model.answers import Files
from fileserver.model.commands import Flush, Proposal, Result, Write, name_in
from fileserver.model.content.contents import Piece
from fileserver.model.errors import Error, NotFound, WrongVersion
from fileserver.model.queries import ReadMany
from fileserver.model.values import replace
from fileserver.server.frontends import output
from fileserver.server.frontends.conversation import Conversation, LongReply, discard
from fileserver.server.frontends.input import Sink
from fileserver.server.frontends.memcached.calls import Call, ChangeCall, Immediate, Lookup, Outcome, Statistics
from fileserver.server.frontends.memcached.classic_commands import END, STORED, VERSION
from fileserver.server.frontends.memcached.parser import NO_BINARY_PROTOCOL, MemcachedParser
from fileserver.server.frontends.memcached.replies import Reply, client_error, encode_error, joined
from fileserver.server.frontends.memcached.sign_in import Verdict, classify, credentials_in, may_be_sign_in
from fileserver.server.frontends.output import SEND_BYTES, take_chunk
from fileserver.server.service.scheduler import ITEM_COST, QUERY_COST
from fileserver.server.service.service import Service
from fileserver.server.service.uploads.piece_queue import FileCommand
from fileserver.server.service.uploads.staging import Staging

_STEPS: Final = (ChangeCall, Lookup)
_PROPOSAL_BYTES: Final = 300
"""A gat has a proposal for each key."""
_END_OF_STEPS: Final = Immediate(b"")
"""Follows the steps of a request that keeps its staging."""
_FLUSH_REFUSED: Final = client_error('flush_all is not allowed; the configuration would need "allow_flush": true')
_TOKEN_REFUSED: Final = client_error(
    'not stored, because the value contains a token; sign in with a set of "<user> <token>"'
)

_log: Final = logging.getLogger(__name__)


class MemcachedConversation(Conversation[Call]):
    """One client's conversation in memcached's text protocol."""

    PROTOCOL = "memcached"

    def __init__(
        self,
        service: Service,
        notify: Callable[[], None],
        address: str,
        max_file_bytes: int,
        *,
        allow_flush: bool = False,
        now: Callable[[], float] = time.time,
    ) -> None:
        """``allow_flush`` lets the client delete all files at once. ``now`` tells the time of day, for exptimes."""
        super().__init__(service, MemcachedParser(max_file_bytes, now), notify, address)
        self._now = now
        self._allow_flush: Final = allow_flush
        self._changes: Sequence[ChangeCall] = ()  # In flight.
        self._next_step: Call | None = None  # Continues a request that has been counted against the user's limit.

    def _encode_error(self, error: Error) -> bytes:
        # Only the logs ask for these, since the reply to a client depends on its command.
        if isinstance(error, NotFound | WrongVersion):
            return b"NOT_FOUND\r\n" if isinstance(error, NotFound) else b"EXISTS\r\n"
        return encode_error(error)

    def _bytes_in(self, call: Call) -> int:
        if isinstance(call, ChangeCall):
            return sum(_PROPOSAL_BYTES + each.content_bytes for each in call.proposals)
        return call.keys_bytes if isinstance(call, Lookup) else 0

    # Requests

    def _begin_group(self, budget: int) -> None:
        call = self.input.requests.pop(0)
        is_counted = call is not self._next_step
        self._next_step = None
        if isinstance(call, Immediate):
            if call is not _END_OF_STEPS:
                self.tally.others += 1
            self._reply_immediately(call)
        elif self._is_answered:
            self._is_answered = False
        elif self.input.staging is not None and isinstance(call, ChangeCall):
            self._begin_with_staging(self.input.staging, call, is_first=is_counted)
        elif isinstance(call, ChangeCall) and not may_be_sign_in(self._service, self, call):
            self._begin_changes(call, budget, is_counted=is_counted)
        else:
            self._begin_queries(call, budget, is_counted=is_counted)

    def _sink_for(self, call: Call, size: int) -> Sink | None:
        assert isinstance(call, ChangeCall), "only storage commands have values"
        (proposal,) = call.proposals
        if not isinstance(proposal.commands[0], FileCommand):  # The value has expired already.
            if not call.has_steps:
                return discard
            proposal = Proposal((Write(name_in(proposal.commands[0]), b""),))  # A later step may store it anyway.
        staging = self._open_staging(proposal, is_reusable=call.has_steps)
        staging.add_commands(proposal.commands, size)
        return staging.add

    def _deny_in_advance(self, call: Call) -> None:
        assert isinstance(call, ChangeCall), "only storage commands have values"
        self._is_answered = True
        self._changes = (call,)
        self._in_flight = 1
        self._service.screening.deny(self, call.proposals)

    def _begin_with_staging(self, staging: Staging, change: ChangeCall, *, is_first: bool) -> None:
        """Begin a step of a request whose value is in a staging."""
        (proposal,) = change.proposals
        if is_first and change.has_steps:
            self.input.requests.insert(0, _END_OF_STEPS)
        if isinstance(proposal.commands[0], FileCommand):
            self._changes = (change,)
            self._propose_staging(staging, proposal)
        else:
            self._begin_changes(change, 0, is_counted=False)

    def _reply_immediately(self, call: Immediate) -> None:
        if call is _END_OF_STEPS:
            self.input.close_staging()
        elif call is NO_BINARY_PROTOCOL:  # Such clients can't show the reply to anyone.
            _log.warning(
                "a memcached client tried the binary protocol; configure it to use the text protocol",
                extra={"address": self.address},
            )
        if call.is_last:
            self._close_after(call.reply)
        else:
            self._reply_at_once(call.reply)

    def _begin_changes(self, first: ChangeCall, budget: int, *, is_counted: bool) -> None:
        service = self._service
        calls = self.input.requests
        proposals = [*first.proposals]
        # The service's `recent_commands` need no check here, because no memcached command uses them.
        is_restricted = service.is_restricted or self.input.follows_timeout
        if type(proposals[0].commands[0]) is Flush and not self._allow_flush:
            self._reject(first, _FLUSH_REFUSED)
            return
        if is_restricted and (error := self._refusal(proposals[0], is_counted=is_counted)):
            self._reject(first, self._refuse(proposals[0], error))
            return
        group = [first]
        if calls and not first.has_steps:
            budget -= sum(map(service.cost_of, proposals))
            for each in calls:
                if type(each) is not ChangeCall or each.has_steps or may_be_sign_in(service, self, each):
                    break
                for proposal in each.proposals:
                    budget -= service.cost_of(proposal)
                if budget < 0 or (is_restricted and self._refusal(each.proposals[0])):
                    break
                group.append(each)
                proposals += each.proposals
            del calls[: len(group) - 1]
        self._changes = group
        self._in_flight = len(group)
        service.propose(self, proposals)

    def _begin_queries(self, first: Lookup | Statistics | ChangeCall, budget: int, *, is_counted: bool) -> None:
        """Wait for the read barrier. A change does so to find out whether it is a sign-in."""
        service = self._service
        calls = self.input.requests
        queries = self._queries
        is_restricted = service.is_restricted or self.input.follows_timeout
        if is_restricted and (error := self._refusal(None, is_counted=is_counted)):
            self._reject(first, self._refuse(first, error))
            return
        queries.append(first)
        if type(first) is Lookup:
            names = len(first.names)
            for each in islice(calls, 0 if first.rest else None):
                if type(each) is not Lookup or each.rest:
                    break
                cost = len(queries) * QUERY_COST + (names + len(each.names)) * ITEM_COST
                if cost > budget or (is_restricted and self._refusal(None)):
                    break
                queries.append(each)
                names += len(each.names)
            del calls[: len(queries) - 1]
            self.account.cost += names * ITEM_COST
        self._in_flight = len(queries)
        service.synchronize(self, len(queries))

    def _reject(self, call: Call, reply: bytes) -> None:
        self._reply_at_once(b"" if _is_silent(call) else reply)

    def _continue_with(self, step: Call) -> None:
        """Execute the next step of a request before any later request."""
        self._next_step = step
        self.input.requests[:0] = [step, *self._queries]
        self._queries.clear()

    # Outcomes

    def applied(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Reply to a group of changes."""
        if type(results) is not range or self.tally.began_us <= self._service.logs_until_us:
            results = self._reviewed(proposals, results)
        outcomes = cast("Sequence[Outcome]", results)  # There are no transactions in this protocol.
        changes, self._changes = self._changes, ()
        if self.output.is_closed:
            return
        if type(results) is range and all(each.is_set and not each.is_silent for each in changes):
            self._complete(STORED * len(changes))  # A range means that all have succeeded.
            return
        clock_us = self._service.clock_us()
        replies: list[Reply] = []
        start = 0
        for change in changes:
            end = start + len(change.proposals)
            reply = change.reply(outcomes[start:end], clock_us)
            start = end
            if isinstance(reply, _STEPS):
                self._continue_with(reply)
            elif not change.is_silent:
                replies.append(reply)
        self._complete(self._begin_reply(joined(replies)))

    def failed(self, error: Error) -> None:
        """Reply with an error to the requests in flight that expect a reply."""
        changes, self._changes = self._changes, ()
        self._fail(error, sum(not _is_silent(call) for call in changes or self._queries))

    def _answer(self, call: Call) -> output.Reply | None:
        if isinstance(call, Lookup):  # A class pattern would be slower.
            return self._look_up(call)
        match call:
            case ChangeCall():
                reply = self._sign_in_or_store(call)
                return b"" if reply and call.is_silent else reply
            case Statistics():
                return self._statistics()
            case Immediate():
                return call.reply
            case _:
                assert_never(call)

    def _look_up(self, lookup: Lookup) -> output.Reply | None:
        found = self._service.answer(self, ReadMany(lookup.names))
        if type(found) is not Files:
            return None if found is None else encode_error(cast("Error", found))
        reply = lookup.reply(found.files, found.clock_us)
        if isinstance(reply, _STEPS):
            self._continue_with(reply)
            return b""
        if lookup.rest is not None:
            self._continue_with(lookup.rest())
        return self._begin_reply(reply)

    def _sign_in_or_store(self, change: ChangeCall) -> bytes | None:
        """Sign in with the value of a storage command, or go on to store it."""
        service = self._service
        verdict = classify(service, self, change)
        match verdict:
            case Verdict.STORE:
                self._continue_with(replace(change, value=None))
                return b""
            case Verdict.SIGN_IN:
                return None if service.answer(self, credentials_in(service, change.value or b"")) is None else STORED
            case Verdict.REFUSE:
                return _TOKEN_REFUSED
            case _:
                assert_never(verdict)

    def _statistics(self) -> bytes:
        """Return those of memcached's statistics that a server knows."""
        store = self._service.store
        numbers = {
            "pid": os.getpid(),
            "time": int(self._now()),
            "version": VERSION.decode(),
            "pointer_size": 64,
            "curr_items": store.files,
            "bytes": store.bytes,
            "evictions": 0,
        }
        return "".join(f"STAT {name} {value}\r\n" for name, value in numbers.items()).encode() + END

    def _begin_reply(self, reply: Reply) -> output.Reply:
        """Return the start of a reply. If it is long, the rest follows as the client reads it."""
        if isinstance(reply, bytes):
            return reply
        pieces = iter(reply)
        chunk = take_chunk(pieces)
        if sum(map(len, chunk)) >= SEND_BYTES:
            self._long_reply = _chunks_of(pieces)
        return chunk


def _is_silent(call: Call) -> bool:
    return isinstance(call, ChangeCall) and call.is_silent


def _chunks_of(pieces: Iterator[Piece]) -> LongReply:
    while chunk := take_chunk(pieces):
        yield chunk
