"""The conversation with one client, without I/O: what the line protocol and memcached have in common.

Bytes arrive through :meth:`Conversation.receive`. The requests in them are executed *one group at a time*: several
changes in a row, several reads in a row, or a single request of another kind. The next group begins when the last one
has been answered. So replies come in order, and a pipelined ``read x`` after ``write x`` sees what was written.

A conversation works in turns (:mod:`fileserver.server.service.scheduler`). It takes one when bytes arrive, and
schedules one whenever it can continue for another reason.

It is *open* at first. It is *ending* once its last reply is known: further input is dropped, but the group in flight is
still answered. It is *closed* when that reply is in the output (:mod:`fileserver.server.frontends.output`).

Memory stays bounded: nothing is executed while the output is long, and the owner of the socket receives nothing while
the input is full (:mod:`fileserver.server.frontends.input`).
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Generator, Iterable, Sequence
from functools import partial
from itertools import chain
from typing import ClassVar, Final, Generic, TypeAlias

from fileserver.host.process.programs import is_in_image
from fileserver.model.access.users import NOT_SIGNED_IN, WITHOUT_USERS, Author
from fileserver.model.commands import Aborted, Proposal, Result
from fileserver.model.errors import (
    DENIED,
    Busy,
    Denied,
    Error,
    Failure,
    Invalid,
    NotApplied,
    OutcomeUnknown,
    Reason,
    invalid,
)
from fileserver.model.names import text_of
from fileserver.protocol.input_buffer import InputBuffer
from fileserver.server.frontends.input import Input, RequestT, Sink
from fileserver.server.frontends.log_entries import entry_for, files_in
from fileserver.server.frontends.output import Output, Reply, as_whole
from fileserver.server.service.access import is_operator
from fileserver.server.service.accounting.tally import RELAYED, Tally
from fileserver.server.service.batches import PartlyFailed
from fileserver.server.service.counters import with_retries
from fileserver.server.service.protection_refusals import with_protection_date
from fileserver.server.service.scheduler import BUDGET_MAX, LIGHT_COST_MAX, QUERY_COST, Account
from fileserver.server.service.service import Service
from fileserver.server.service.uploads.staging import Staging
from fileserver.server.service.uploads.staging_memory import MEMORY_FULL
from fileserver.store.tables.files.packed.pages import CorruptPage

SIGN_IN_FIRST: Final = Denied(Reason.SIGN_IN_FIRST)
NO_USERS: Final = Denied(Reason.NO_USERS)
_REFUSALS: Final = (Denied, Busy, NotApplied, Invalid, OutcomeUnknown)
_UNREADABLE: Final = NotApplied(Reason.CONTENT_DAMAGED)
_EARLIER_TIMEOUT: Final = NotApplied(Reason.EARLIER_TIMEOUT)
_REQUEST_BYTES: Final = 300
"""Roughly what a parsed request takes besides its names and its content."""

LongReply: TypeAlias = Generator[Reply | None, None, None]
"""Produces a reply no faster than the client reads it. It yields None if it has to wait for ``resume``."""

_log: Final = logging.getLogger(__name__)


def discard(_data: bytes) -> None:
    """Ignore content that its request won't use."""


class Conversation(Generic[RequestT]):
    """One client's conversation. It is a `Caller` of the service; each protocol has a subclass."""

    PROTOCOL: ClassVar[str]

    def __init__(self, service: Service, parser: InputBuffer, notify: Callable[[], None], address: str) -> None:
        """``notify`` tells the owner that there is output, or that the conversation waits for something else now."""
        self._service: Final = service
        self._notify: Final = notify
        self.account: Final = Account()
        self.address: Final = address
        self.needs_users = False
        """Whether the client is served only if the cluster has users, because it may be on another machine."""
        self.keeps_access = False
        self.author: Author | None = None
        self.denied_clients: dict[bytes, None] = {}
        self.screened_bytes = 0
        self.input: Final[Input[RequestT]] = Input(parser, service.stagings.memory)
        self.output: Final = Output(self, service.load, service.replies, notify)
        self._in_flight = 0  # How many requests wait for the service.
        self._queries: Final[deque[RequestT]] = deque()  # The unanswered rest of a group of queries.
        self._long_reply: LongReply | None = None
        self._is_answered = False  # The request whose content is arriving was refused in advance.
        self._last_reply: bytes | None = None  # Set while the conversation is ending.
        self.stops_server = False
        """Whether the server is to stop after the last reply."""
        self.tally: Final = Tally(self.PROTOCOL, self._queries)
        service.activity.add(self)

    # What each protocol defines

    def _begin_group(self, budget: int) -> None:
        """Remove the next request from the input and begin it, together with those that fit into its group."""
        raise NotImplementedError

    def _sink_for(self, request: RequestT, size: int) -> Sink | None:
        """Return where the large content of the next request goes, perhaps by `_open_staging`. None collects it."""
        raise NotImplementedError

    def _deny_in_advance(self, request: RequestT) -> None:
        """Deny the request whose large content is about to be discarded, because its sender may write nothing."""
        raise NotImplementedError

    def applied(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Reply to a group of changes, with `_complete`."""
        raise NotImplementedError

    def _answer(self, query: RequestT) -> Reply | None:
        """Return the reply to a query, and perhaps set `_long_reply`. None means that the service will call again."""
        raise NotImplementedError

    def _encode_error(self, error: Error) -> bytes:
        raise NotImplementedError

    def _bytes_in(self, request: RequestT) -> int:
        """Return roughly how much memory the names and the content of a request take."""
        raise NotImplementedError

    def _is_for_everybody(self, _request: RequestT) -> bool:
        """Return whether other machines may send a request even to a cluster without users."""
        return False

    # Turns

    def receive(self, data: bytes) -> None:
        """Take bytes from the client, or ``b""`` if it sends nothing more. Call this within a pass of the service."""
        if self.output.is_closed or self._last_reply is not None:
            if not data:
                self.input.has_ended = True
            return
        if self.input.follows_timeout and not (self.input.is_unparsed or self.input.requests):
            self.input.follows_timeout = False
        if data:
            self.input.parser.feed(data)
        else:
            self.input.has_ended = True
        self.input.is_unparsed = True
        self._take_turn()

    def _take_turn(self) -> None:
        """Work until it is necessary to wait, or the budget is used up."""
        scheduler = self._service.scheduler
        account = self.account
        budget = scheduler.budget(account)
        try:
            while not self._in_flight:
                if self.output.unsent_bytes > self._service.replies.room_bytes:
                    self._wait_for_room()
                    break
                if account.cost >= budget or scheduler.pass_budget <= 0 or self._service.store.is_halfway:
                    scheduler.end_turn(account)
                    self.resume()
                    return
                if self._long_reply is not None:
                    if not self._continue_reply(self._long_reply):
                        break
                elif self._queries:
                    self._answer_queries()
                elif self.input.requests:
                    if self.needs_users and self.is_shut_out and not self._is_for_everybody(self.input.requests[0]):
                        self._screen_machine()
                    else:
                        self._begin_group(budget - account.cost)
                elif self.input.is_unparsed:
                    if not self.input.parse():
                        self._handle_incomplete_request()
                else:
                    if self._last_reply is not None:
                        self._close_after(self._last_reply)
                    break
        except Exception as error:  # noqa: BLE001 - the other clients must not suffer from a bug
            self.crashed(error)
        scheduler.end_turn(account)

    def _wait_for_room(self) -> None:
        sizes = (_REQUEST_BYTES + self._bytes_in(each) for each in chain(self._queries, self.input.requests))
        self.output.wait_for_room(self.input.parser.unparsed_bytes + sum(sizes))

    def resume(self) -> None:
        """Schedule a turn."""
        if not self.output.is_closed:
            self._service.scheduler.schedule(self.account, self._take_scheduled_turn)

    def _take_scheduled_turn(self) -> None:
        if not self.output.is_closed:
            self._take_turn()
            self._notify()  # There may be room for more input.

    # Requests

    def _handle_incomplete_request(self) -> None:
        """End the conversation if nothing follows. Otherwise find a place for large content that is arriving."""
        parser = self.input.parser
        if self.input.has_ended:
            error = invalid(f"the last request is incomplete: {parser.why_incomplete}", Reason.INCOMPLETE_REQUEST)
            self._last_reply = self._encode_error(error) if parser.in_request else self._reply_to_end_of_input()
        elif (received_bytes := parser.large_content_bytes) is None:
            if parser.discards_large_content and self._service.access.must_sign_in(self):
                self._refuse_and_end(SIGN_IN_FIRST)
        elif self.is_shut_out:
            self._screen_machine()
        elif self._service.access.must_sign_in(self) or (
            not self._service.access.may_write(self) and parser.announced()
        ):
            self._screen(self._deny_content)
        elif parser.needs_all_permissions and not self._service.access.rights(self).has_all:
            self.end_with(self._service.access.deny(self, "import"))
        elif (announced := parser.announced()) and (sink := self._sink_for(*announced)):
            parser.divert(sink)
        elif not self.input.collect(received_bytes):
            self._refuse_and_end(MEMORY_FULL)

    @property
    def is_shut_out(self) -> bool:
        """Whether the client `needs_users`, and this server knows of none. The image also serves the operator."""
        if not self.needs_users or self._service.store.users.by_name:
            return False
        return not (is_operator(self) and is_in_image())

    def _screen_machine(self) -> None:
        """Pause the input, and end the conversation unless the client is on a member's machine or there are users.

        A server that has just started knows no users until it has caught up, so a refusal needs a read barrier.
        """
        service = self._service

        def note_machine(is_member: bool) -> None:
            if is_member:
                self.needs_users = False
                decide(None)
            else:
                service.scheduler.schedule(self.account, partial(service.after_barrier, self, decide))

        def decide(error: Error | None) -> None:
            if self._unpause() and self.is_shut_out:
                self._refuse_and_end(error or NO_USERS)
            self.resume()

        self._pause()
        service.is_member_machine(self.address, note_machine)

    def _pause(self) -> None:
        self._in_flight = 1
        self.input.is_paused = True
        self._notify()

    def _unpause(self) -> bool:
        """End a pause. Return False if the input has been dropped meanwhile."""
        self._in_flight = 0
        if not self.input.is_paused:
            return False
        self.input.is_paused = False
        self.input.is_unparsed = True
        return True

    def _screen(self, deny: Callable[[], None]) -> None:
        """Pause the input until a read barrier has passed. Then call ``deny`` if the sender still may write nothing."""
        self._pause()
        self._service.after_barrier(self, partial(self._end_screening, deny))

    def _end_screening(self, deny: Callable[[], None], error: Error | None) -> None:
        if self._unpause():
            if error is not None:
                self._refuse_and_end(error)
            elif self._service.access.must_sign_in(self):
                self._refuse_and_end(SIGN_IN_FIRST)
            elif not self._service.access.may_write(self):
                deny()
        self.resume()

    def _deny_content(self) -> None:
        parser = self.input.parser
        announced = parser.announced()
        if announced is not None:
            parser.divert(discard)
            self._deny_in_advance(announced[0])

    def _open_staging(self, proposal: Proposal, *, is_reusable: bool = False) -> Staging:
        """Begin the staging for a proposal. It is admitted now, so that overload can't refuse it after gigabytes."""
        service = self._service
        self.input.staging = staging = service.stagings.open(
            self,
            is_transaction=proposal.is_transaction,
            is_reusable=is_reusable,
            is_relayed=self.tally.protocol == RELAYED,
        )
        if error := self._refusal(proposal):
            staging.give_up(error)
        return staging

    def _propose_staging(self, staging: Staging, proposal: Proposal) -> None:
        """Execute the proposal that the staging was opened for, as a group of its own."""
        self.input.staging = staging if staging.is_reusable else None
        self._in_flight = 1
        self.tally.changes += 1
        self.tally.began_us = self._service.scheduler.pass_us
        self.tally.proposals = (proposal,)
        self._service.activity.add_upload(proposal)
        propose = partial(staging.propose, proposal)
        if not (self.denied_clients and self._service.screening.introduce(self, (proposal,), propose)):
            propose()

    def note_back_pressure(self) -> None:
        """Let the owner see whether the input is full."""
        self._notify()

    def _refusal(self, proposal: Proposal | None, *, is_counted: bool = True) -> Error | None:
        """Return why a proposal, or with None a query, isn't executed, if so. Otherwise count it against the limit.

        This is only necessary if the input's ``follows_timeout`` or the service's ``is_restricted`` is set, or for
        one of the service's ``recent_commands``.
        """
        if self.input.follows_timeout:
            return _EARLIER_TIMEOUT
        if proposal is not None and (refusal := self._service.refusal(self, proposal)):
            return refusal
        return self._service.count_request(self) if is_counted else None

    def _refuse(self, request: object, error: Error) -> bytes:
        """Count a refusal for monitoring, and return the reply."""
        self._service.failures[type(error)] += 1
        return self._note_refusal(request, self._encode_error(error))

    def _note_refusal(self, request: object, reply: bytes) -> bytes:
        """Count and log a request that isn't executed, and return its reply."""
        self.tally.others += 1
        self.tally.refusals += 1
        self.tally.began_us = self._service.scheduler.pass_us
        self._log(request, reply)
        return reply

    def _log(self, request: object, reply: Reply) -> None:
        """Pass a request of the group in flight to the logs, if they want it. The gateway logs its own clients."""
        service = self._service
        waited_us = service.scheduler.now_us() - self.tally.began_us
        if waited_us >= service.log.least_us and self.tally.protocol != RELAYED:
            files = files_in(request, reply) if service.log.names_files else None
            who = service.activity.who(self)
            author = self.author
            if author is not None and author.credential not in (NOT_SIGNED_IN, WITHOUT_USERS):
                who = who._replace(user=text_of(author.name), name="")  # The secret may have been revoked since.
            service.log.write(entry_for(who, request, reply, waited_us), files)

    def _reply_at_once(self, reply: Reply) -> None:
        """Reply to a request that needs no service."""
        self.account.cost += QUERY_COST
        self.output.add(reply)

    # Outcomes

    def _reviewed(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> Sequence[Result]:
        """Note results, and return them as the client gets them."""
        refusals = self.tally.refusals
        self._note_results(results)
        if self.tally.refusals == refusals:
            return results
        store = self._service.store
        results = with_retries(store, proposals, results)
        if store.refused_names:
            results = [with_protection_date(each, store, self._service.fates) for each in results]
        return results

    def _note_results(self, results: Sequence[Result]) -> None:
        """Count the changes that were refused, and log. This is needless for a range of results that came in time."""
        tally = self.tally
        is_logged = tally.began_us <= self._service.logs_until_us
        if type(results) is PartlyFailed:
            self._note_failure(results.error, results.failures)
            self._log_failure(tally.proposals[-results.failures :], results.error)
            results = results[: -results.failures]
        for proposal, result in zip(tally.proposals, results, strict=False):
            error = result.error if type(result) is Aborted else result
            if type(error) is not int and isinstance(error, _REFUSALS):
                tally.refusals += 1
            if is_logged:
                self._log(proposal, self._encode_error(error) if isinstance(error, Error) else b"")

    def _log_failure(self, requests: Iterable[object], error: Error) -> None:
        for request in requests:
            self._log(request, self._encode_error(error))

    def _complete(self, reply: Reply) -> None:
        """Send the replies to the group in flight, and go on to the next one."""
        self._in_flight = 0
        self.tally.proposals = ()
        self.output.add(reply)
        has_input = self.input.is_unparsed or self.input.requests
        if has_input or self._long_reply or self._last_reply is not None:
            self.resume()

    def synchronized(self) -> None:
        """Answer the queries in flight."""
        self._in_flight = 0
        self._answer_queries()
        if self.account.cost > LIGHT_COST_MAX:
            # Otherwise the client's next request would pay, however late it comes.
            self._service.scheduler.end_turn(self.account)
        elif self.account.cost:  # Thousands of light clients can share a barrier.
            self._service.scheduler.spend(self.account.cost)
        has_requests = self.input.is_unparsed or self.input.requests or self._queries
        if has_requests or self._long_reply or self._last_reply is not None:
            self.resume()

    def _answer_queries(self) -> None:
        """Answer while there is time. The rest stays linearizable, since the store only becomes more recent."""
        queries = self._queries
        scheduler = self._service.scheduler
        replies = self._service.replies
        while queries and self._long_reply is None and self.output.unsent_bytes <= replies.room_bytes:
            if scheduler.pass_budget <= 0 or self.account.cost >= BUDGET_MAX or self._service.store.is_halfway:
                return
            query = queries.popleft()
            reply = self._answer(query)
            if reply is None:
                queries.appendleft(query)
                self._in_flight = len(queries)
                return
            if self.tally.began_us <= self._service.logs_until_us and reply:  # Without a reply, the request goes on.
                self._log(query, reply)
            self.output.add(reply if type(reply) is bytes else as_whole(reply))

    def _continue_reply(self, long_reply: LongReply) -> bool:
        """Send the next chunk of a long reply; return False if that has to wait."""
        try:
            chunk = next(long_reply)
        except StopIteration:
            self._long_reply = None
            return True
        if chunk is not None:
            self.output.add(chunk)
        return chunk is not None

    def failed(self, error: Error) -> None:
        """Reply to all requests in flight with an error."""
        self._fail(error, self._in_flight)

    def _fail(self, error: Error, replies: int) -> None:
        self._log_failure(self.tally.proposals or self._queries, error)
        self._queries.clear()
        self._note_failure(error, self._in_flight)
        self._complete(self._encode_error(error) * replies)

    def _note_failure(self, error: Error, requests: int) -> None:
        """Count requests that got no result. After a timeout, refuse those that have been waiting behind them."""
        self._service.failures[type(error)] += requests
        if isinstance(error, _REFUSALS) and error is not DENIED:  # `AccessControl.deny` has counted that one.
            self.tally.refusals += requests
        if isinstance(error, Failure) and error.waited_seconds:
            self.input.requests[:0] = self._queries
            self._queries.clear()
            self.input.follows_timeout = bool(self.input.is_unparsed or self.input.requests)

    def crashed(self, error: Exception) -> None:
        """Log a bug, and close this connection. Nobody knows which of its requests have had an effect."""
        if isinstance(error, CorruptPage):
            _log.error("a request has found corrupt memory", extra={"why": str(error)})
            self._service.store.on_corrupt_page()
        else:
            _log.error("a request has failed because of a bug", exc_info=error, extra={"address": self.address})
        self.tally.refusals += 1
        self._close_after(self._encode_error(OutcomeUnknown(Reason.BUG)))

    # The end

    def end_with(self, error: Error) -> None:
        """End the conversation with an error, after the replies to the requests in flight. Drop all other requests."""
        if not self.output.is_closed:
            self._drop_input()
            self._last_reply = self._encode_error(error)
            self.resume()

    def _refuse_and_end(self, error: Error) -> None:
        """Count the next request as refused, and end the conversation with the error."""
        self.tally.others += 1
        self.tally.refusals += 1
        self.end_with(error)

    def end_stalled(self, seconds: float) -> None:
        """End the conversation because the client has sent nothing for ``seconds`` in the middle of a request."""
        why = f"the request is incomplete, and nothing came for {seconds:g} s: {self.input.parser.why_incomplete}"
        self.end_with(invalid(why, Reason.INCOMPLETE_REQUEST))

    def _reply_to_end_of_input(self) -> bytes:
        """Return the last reply for a client that has closed its side between requests."""
        return b""

    def end_slow_watch(self) -> bool:
        """End the conversation with a client that watches and doesn't read. Return False if it isn't watching."""
        return False

    def end_unreadable(self, *, is_between_replies: bool) -> None:
        """End the conversation because content is unreadable. In the middle of a reply, nothing can explain that."""
        self._service.failures[NotApplied] += 1
        self.tally.refusals += 1
        self._close_after(self._encode_error(_UNREADABLE) if is_between_replies else b"")

    def lose(self) -> None:
        """Drop everything: the client has disconnected, or has left too much unread."""
        self._service.activity.remove(self)
        self.output.lose()
        self._close_after(b"")

    def _close_after(self, reply: bytes) -> None:
        """Give the last reply now."""
        self.output.add(reply)
        self.output.is_closed = True
        self._drop_input()
        self._queries.clear()
        long_reply = self._long_reply
        self._long_reply = None
        self._last_reply = None
        if long_reply is not None:
            long_reply.close()
        self._notify()

    def _drop_input(self) -> None:
        self.input.drop()

    # What the owner needs to know

    @property
    def _is_busy(self) -> bool:
        return bool(
            self.input.is_unparsed or self.input.requests or self._in_flight or self._queries or self._long_reply
        )

    @property
    def input_bytes(self) -> int:
        """Roughly how much memory the unanswered requests take."""
        requests = chain(self._queries, self.input.requests)
        waiting_bytes = sum(_REQUEST_BYTES + self._bytes_in(each) for each in requests)
        overhead_bytes = _REQUEST_BYTES * (self._in_flight + len(self.denied_clients))
        return self.input.parser.held_bytes + waiting_bytes + self.screened_bytes + overhead_bytes

    @property
    def awaits_input(self) -> bool:
        """Whether the client has sent half a request, and nothing but the client holds it up."""
        return self.input.parser.in_request and not (self._is_busy or self.input.is_full)

    @property
    def is_idle(self) -> bool:
        """Whether neither side owes the other anything."""
        return not (self._is_busy or self.input.parser.in_request or self.output.unsent_bytes)
