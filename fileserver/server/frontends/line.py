"""The line protocol's front end: turns requests into calls of the service, and its results into replies."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from functools import partial
from itertools import islice, repeat
from typing import Final

import attrs

from fileserver.model.access.users import Author
from fileserver.model.admin import NOT_RELAYED, AdminRequest, Join, Stop
from fileserver.model.answers import Answer, Contents, Details, Done, EventPage, Excerpt, RulePage, StreamItem, Watching
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.commands import Aborted, AddToCounter, Check, Command, Proposal, Result
from fileserver.model.content.contents import PIECE_BYTES, is_small, size_of
from fileserver.model.errors import DENIED, IMPORTING, NOT_FOUND, Busy, Denied, Error, Reason, WatchTooSlow, invalid
from fileserver.model.queries import (
    FindVersion,
    GetBucket,
    GetKey,
    GetProgress,
    GetStatus,
    Info,
    ListAllVersions,
    ListFiles,
    ListVersions,
    Locate,
    Log,
    Query,
    Read,
    ReadEntry,
    ReadRange,
    SignIn,
    Stat,
    StreamQuery,
    Watch,
)
from fileserver.protocol.help import HELP_REPLY
from fileserver.protocol.parser import RequestParser
from fileserver.protocol.replies import (
    OK,
    QUEUED,
    encode_answer,
    encode_contents,
    encode_error,
    encode_events,
    encode_results,
    encode_stream,
)
from fileserver.protocol.requests import (
    MOUNT_MARK,
    Abort,
    ActAs,
    BadRequest,
    Begin,
    Commit,
    Help,
    Introduce,
    More,
    Quit,
    Relay,
    ReportSignature,
    Request,
    Trailer,
    Unwatch,
)
from fileserver.server.frontends.checksums import ChecksumCheck
from fileserver.server.frontends.conversation import Conversation, LongReply, discard
from fileserver.server.frontends.input import Sink
from fileserver.server.frontends.located import LocatedRange
from fileserver.server.frontends.output import Reply, as_whole
from fileserver.server.frontends.transactions import Transaction
from fileserver.server.service.accounting.activity import subject_of
from fileserver.server.service.accounting.tally import MOUNT
from fileserver.server.service.queries.watches import Subscription
from fileserver.server.service.scheduler import QUERY_COST
from fileserver.server.service.screening import needs_writer
from fileserver.server.service.service import Service
from fileserver.server.service.uploads.staging import NO_ROOM
from fileserver.store.tables.files.attributes import FEW_ATTRIBUTES

_READS: Final = frozenset(
    {Read, Stat, Info, ReadRange, ReadEntry, ListFiles, Log, FindVersion, ListVersions, ListAllVersions}
)
"""The queries that share a group. The others are rare, or change how later requests are treated."""
_UNSCREENED_BYTES_MAX: Final = PIECE_BYTES // 2
"""How much of a transaction to queue for a client that may write nothing. As much again may be unparsed."""
_WATCHING: Final = invalid("this connection is watching; send unwatch first", Reason.MISPLACED_REQUEST)
_NOT_WATCHING: Final = invalid("this connection isn't watching", Reason.MISPLACED_REQUEST)
_WATCH_NEEDS_INPUT: Final = invalid(
    "the end of the input ends a watch; keep the sending side open", Reason.MISPLACED_REQUEST
)
_NO_TRANSACTION: Final = invalid("there is no transaction; start one with begin", Reason.MISPLACED_REQUEST)
_NO_MEMORY_FOR_LISTING: Final = Busy(Reason.LISTING_MEMORY_FULL, retry_seconds=5)


def _is_allowed_during(watch: Subscription, request: Request) -> bool:
    is_status = watch.with_commits and isinstance(request, GetStatus)
    return is_status or isinstance(request, (Unwatch, GetProgress, Quit, BadRequest))


def _with_denial(result: Result, denial: Denied) -> Result:
    """Give a denial its cause. The store can't, since its results have to be the same in every release."""
    if isinstance(result, Aborted) and result.error == DENIED:
        return Aborted(denial, result.position)
    return denial if result == DENIED else result


class LineConversation(Conversation[Request]):
    """One client's conversation in the line protocol."""

    PROTOCOL = "line"
    guards_folders = True
    """See `RequestParser.guards_folders`. The gateway is exempt, because S3 allows any key as a copy's target."""

    def __init__(self, service: Service, notify: Callable[[], None], address: str, max_file_bytes: int) -> None:
        self._parser: Final = RequestParser(max_file_bytes)
        super().__init__(service, self._parser, notify, address)
        self._max_file_bytes: Final = max_file_bytes
        self._transaction: Transaction | None = None
        self._owed: Sequence[bytes] = ()  # For each transaction in flight, the replies before that to its commit.
        self._check: ChecksumCheck | None = None  # For the large content that is arriving outside a transaction.
        self._watch: Subscription | None = None
        self._located: LocatedRange | None = None
        self._ending: Error | None = None  # Ends the conversation once the located range is released.
        self._is_counted = True  # The gateway has connections for the further requests that an HTTP request takes.
        self.is_relayed = False
        """Whether the client is the gateway."""

    def _encode_error(self, error: Error) -> bytes:
        return encode_error(error, self._parser.wants_codes)

    def _bytes_in(self, request: Request) -> int:
        size = len(subject_of(request) or b"")
        if type(request) is Proposal:
            size += request.content_bytes
        return size

    def _is_for_everybody(self, request: Request) -> bool:
        """Allow the status, which is this protocol's probe, what clients send before it, and joining with a token."""
        if isinstance(request, Relay):
            return request.is_for_status
        return isinstance(request, GetStatus | Introduce | SignIn | Quit | Join)

    def receive(self, data: bytes) -> None:
        """Take bytes from the client.

        Most clients send one read, write or incr, and wait for its reply. Such a request is a whole turn and a whole
        group, so it begins at once. That saves a quarter of a busy server's work.
        """
        service = self._service
        is_busy = (
            self._in_flight
            or self.input.requests
            or self._queries
            or self._long_reply
            or self.output.unsent_bytes
            or self._transaction
            or self._watch
            or (self.needs_users and not service.store.users.by_name)
        )
        request = None
        if not is_busy and not service.is_restricted and service.scheduler.budget(self.account):
            request = self._parser.lone_request(data)
            if (
                type(request) is Proposal
                and type(request.commands[0]) is AddToCounter
                and service.refusal(self, request)
            ):
                request = None  # The general path sends the refusal.
        if request is None:
            self._parser.guards_folders = self.guards_folders and not self.is_relayed
            super().receive(data)
            return
        self._in_flight = 1
        try:
            if type(request) is Proposal:
                if request.is_transaction and not self.is_relayed:  # Only a put has attributes here.
                    request = self._verified(request)
                service.propose(self, (request,))
            else:
                self._queries.append(request)
                service.synchronize(self, 1)
        except Exception as error:  # noqa: BLE001 - the other clients must not suffer from a bug
            self.crashed(error)
        service.scheduler.end_turn(self.account)

    # Requests

    def _begin_group(self, budget: int) -> None:
        is_begin = self.is_relayed and type(self.input.requests[0]) is Begin
        may_group_transactions = is_begin and self._transaction is None and self._watch is None
        if may_group_transactions and self._begin_transactions(budget):
            return
        request = self.input.requests.pop(0)
        if self._transaction is not None:
            self._continue_transaction(self._transaction, request)
        elif self._watch is not None and not _is_allowed_during(self._watch, request):
            self._reply_at_once(self._encode_error(_WATCHING))
        elif self.input.staging is not None and type(request) is Proposal:
            if self._check is not None:
                request = self._check.corrected_request(request)
            self._propose_staging(self.input.staging, request)
        elif self._is_answered and type(request) is Proposal:
            self._is_answered = False
        elif type(request) is Proposal and type(request.commands[0]) is not Check:
            self._begin_changes(self._verified(request), budget)
        elif self._located and type(request) is ReadRange and (part := self._located.part(request)):
            self._reply_at_once(as_whole(encode_answer(part)))  # A download that has begun needs no majority.
        elif type(request) in _READS:
            self._begin_reads(request, budget)
        else:
            self._begin_other(request)

    def _sink_for(self, request: Request, size: int) -> Sink:
        if self._transaction is not None:
            return self._transaction.announce(request, size) or discard
        if self._watch is not None or not isinstance(request, Proposal):
            return discard
        staging = self._open_staging(request)
        staging.add_commands(request.commands, size)
        if staging.lacks_room:  # A client that reads while it sends can save itself the rest.
            self.input.close_staging()
            self._reply_at_once(self._refuse(request, NO_ROOM))
            self._is_answered = True
        if self.is_relayed:
            return staging.add
        self._check = self._new_check(request.commands[-1])
        return self._check.tee(staging.add)

    def _deny_in_advance(self, request: Request) -> None:
        if self._transaction is not None:
            self._deny_transaction(self._transaction, request)
        elif self._watch is None and isinstance(request, Proposal):
            self._is_answered = True
            self._deny(request)

    def _deny(self, proposal: Proposal) -> None:
        self._in_flight = 1
        self._service.screening.deny(self, (proposal,))

    def _new_check(self, command: Command) -> ChecksumCheck:
        return ChecksumCheck(command, is_from_put=self.keeps_access)

    def _verified(self, request: Proposal) -> Proposal:
        """Return a request that has all its content, without false checksums."""
        command = request.commands[-1]
        if self.is_relayed or not getattr(command, "attributes", ()):
            return request
        return self._new_check(command).corrected_request(request)

    def _begin_changes(self, first: Proposal, budget: int) -> None:
        service = self._service
        requests = self.input.requests
        is_restricted = service.is_restricted or self.input.follows_timeout
        if self._parser.has_seen_keys and service.may_refuse_keys():
            is_restricted = True
        recent_commands = service.recent_commands
        may_be_refused = is_restricted or not recent_commands.isdisjoint(map(type, first.commands))
        if may_be_refused and (error := self._refusal(first)):
            self._reply_at_once(self._refuse(first, error))
            return
        group = [first]
        if requests:
            budget -= service.cost_of(first)
            may_have_checksums = self._parser.has_seen_attributes and not self.is_relayed
            may_write = service.access.may_write(self)
            for each in requests:
                if type(each) is not Proposal or type(each.commands[0]) is Check:
                    break
                if not (may_write or needs_writer(each) == needs_writer(first)):
                    break
                budget -= service.cost_of(each)
                may_be_refused = is_restricted or type(each.commands[0]) in recent_commands
                if budget < 0 or (may_be_refused and self._refusal(each)):
                    break
                group.append(self._verified(each) if may_have_checksums else each)
            del requests[: len(group) - 1]
        self._in_flight = len(group)
        service.propose(self, group)

    def _begin_reads(self, first: Request, budget: int) -> None:
        service = self._service
        requests = self.input.requests
        queries = self._queries
        is_restricted = service.is_restricted or self.input.follows_timeout
        if is_restricted and (error := self._refusal(None)):
            self._reply_at_once(self._refuse(first, error))
            return
        queries.append(first)
        if requests:
            for each in islice(requests, budget // QUERY_COST):
                if type(each) not in _READS or (is_restricted and self._refusal(None)):
                    break
                queries.append(each)
            del requests[: len(queries) - 1]
        self._in_flight = len(queries)
        service.synchronize(self, self._in_flight)

    def _begin_other(self, request: Request) -> None:
        match request:
            case Introduce():
                if request.name == MOUNT_MARK and not self.is_relayed:
                    self.tally.protocol = MOUNT
                if self.author is None or not self.author.credential:
                    self.author = Author(request.name)
                self.keeps_access |= request.keeps_access
                self._reply_at_once(OK)
            case ActAs() | ReportSignature() | GetKey() | Locate() | GetBucket(is_for_gateway=True) if (
                not self.is_relayed
            ):
                self._reply_at_once(self._encode_error(self._service.access.deny(self, "key", request.name)))
            case ActAs():
                self._service.access.act_as(self, Author(request.name, request.credential))
                self._is_counted = request.is_counted
                self._parser.accepts_keys = True
                self.keeps_access = True  # For HTTP, S3 and the page.
                self._reply_at_once(OK)
            case ReportSignature():
                self._service.access.record_wrong_signature(self, request.name, request.address)
                self._reply_at_once(OK)
            case Locate(length=0):
                self._located = None
                self._reply_at_once(OK)
                if self._ending is not None:
                    self.end_with(self._ending)
            case Begin():
                self._transaction = self._new_transaction()
                self._reply_at_once(OK)
            case Commit() | Abort() | More() | Trailer() | Proposal():  # The proposal is a check.
                self._reply_at_once(self._encode_error(_NO_TRANSACTION))
            case Unwatch():
                self._reply_at_once(self._encode_error(_NOT_WATCHING) if self._watch is None else OK)
                self._end_watch()
            case Help():
                self.tally.others += 1
                self._reply_at_once(HELP_REPLY)
            case Quit():
                self._close_after(OK)
            case BadRequest():
                self._reject(request)
            case _:
                self._begin_query(request)

    def _reject(self, request: BadRequest) -> None:
        reply = self._note_refusal(request, self._encode_error(invalid(request.why, request.reason)))
        if request.close:
            self._close_after(reply)
        else:
            self._reply_at_once(reply)

    def _begin_query(self, query: Query | AdminRequest | Relay) -> None:
        if isinstance(query, Relay):
            self._in_flight = 1
            self.tally.others += 1
            self.account.cost += QUERY_COST
            if self._service.relay is None:
                self._complete(encode_answer(NOT_RELAYED))
            else:
                self._service.relay(self, query, self._parser.wants_codes, self._complete)
            return
        if isinstance(query, GetStatus):  # The status explains failures, and the gateway needs it for itself.
            error = None if self.is_relayed else self._service.count_request(self)
        elif isinstance(query, AdminRequest):
            error = None
        else:
            error = self._refusal(None, is_counted=not isinstance(query, SignIn | GetKey))
        if error is not None:
            self._reply_at_once(self._refuse(query, error))
            return
        self._queries.append(query)
        self._in_flight = 1
        self._service.synchronize_for(self, query)

    def _refusal(self, proposal: Proposal | None, *, is_counted: bool = True) -> Error | None:
        """Count an HTTP request once, however many requests it takes."""
        return super()._refusal(proposal, is_counted=is_counted and self._is_counted)

    # Transactions

    def _new_transaction(self) -> Transaction:
        new_check = None if self.is_relayed else self._new_check
        return Transaction(self._service.stagings.memory, self._max_file_bytes, self._open_staging, new_check)

    def _begin_transactions(self, budget: int) -> bool:
        """Begin the next transactions as one group, if they have arrived whole and are valid; return whether so.

        S3's deletions, copies and conditional puts are transactions. Alone, each would take a round of replication.
        """
        service = self._service
        requests = self.input.requests
        is_restricted = service.is_restricted or self.input.follows_timeout
        if self._parser.has_seen_keys and service.may_refuse_keys():
            is_restricted = True
        group: list[Proposal] = []
        owed: list[bytes] = []
        may_write = service.access.may_write(self)
        start = 0
        while start < len(requests):
            found = self._transaction_at(start)
            if found is None:
                break
            proposal, queued = found
            budget -= service.cost_of(proposal)
            may_be_refused = is_restricted or not service.recent_commands.isdisjoint(map(type, proposal.commands))
            if group and (budget < 0 or not (may_write or needs_writer(proposal) == needs_writer(group[0]))):
                break
            if may_be_refused and self._refusal(proposal):
                break
            group.append(proposal)
            owed.append(OK + QUEUED * queued)
            start += queued + 2  # Skip begin and commit too.
        if group:
            del requests[:start]
            self._owed = owed
            self._in_flight = len(group)
            service.propose(self, group)
        return bool(group)

    def _transaction_at(self, start: int) -> tuple[Proposal, int] | None:
        """Return the transaction that begins at this waiting request, and how many requests it queues.

        Return None if there is no complete and valid one, or if it may need a staging.
        """
        if type(self.input.requests[start]) is not Begin:
            return None
        with closing(self._new_transaction()) as transaction:
            for queued, request in enumerate(islice(self.input.requests, start + 1, None)):
                if type(request) is Commit:
                    proposal = transaction.commit(request.once)
                    return (proposal, queued) if isinstance(proposal, Proposal) else None
                is_large = type(request) is More or (type(request) is Proposal and request.content_bytes > PIECE_BYTES)
                if is_large or transaction.add(request) is not None:
                    break
        return None

    def _continue_transaction(self, transaction: Transaction, request: Request) -> None:
        if isinstance(request, Quit):
            self._close_after(OK)
        elif isinstance(request, Abort):
            self._end_transaction()
            self.input.close_staging()
            self._reply_at_once(OK)
        elif isinstance(request, Commit):
            self._end_transaction()
            proposal = transaction.commit(request.once)
            if not isinstance(proposal, Proposal):
                self.input.close_staging()
                self._reply_at_once(self._encode_error(proposal))
            elif transaction.is_denied:
                self._deny(proposal)
            elif self.input.staging is None:
                self._begin_changes(proposal, 0)
            else:
                self._propose_staging(self.input.staging, proposal)
        elif self._needs_screening(transaction, request):
            self.input.requests.insert(0, request)
            self._screen(partial(self._deny_transaction, transaction, request))
        else:
            error = transaction.add(request)
            reply = QUEUED if error is None else self._encode_error(error)
            if isinstance(request, BadRequest) and request.close:
                self._close_after(reply)
            else:
                self._reply_at_once(reply)

    def _needs_screening(self, transaction: Transaction, request: Request) -> bool:
        """Return whether a request would make the transaction of a client that may write nothing large."""
        access = self._service.access
        if transaction.is_denied or access.may_write(self):
            return False
        if isinstance(request, Proposal):
            added_bytes = request.content_bytes
            is_change = needs_writer(request)
        elif isinstance(request, More | Trailer):
            added_bytes = size_of(request.content)
            is_change = True
        else:
            return False
        is_large = transaction.size_bytes + added_bytes > _UNSCREENED_BYTES_MAX
        return is_large and (is_change or access.must_sign_in(self))

    def _deny_transaction(self, transaction: Transaction, request: Request) -> None:
        transaction.deny(request)
        self.input.close_staging()

    def _end_transaction(self) -> None:
        if self._transaction is not None:
            self._transaction.close()
            self._transaction = None

    # Outcomes

    def applied(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Reply to a group of changes."""
        are_plain_writes = type(results) is range  # They all succeeded, with consecutive versions.
        if not are_plain_writes or self.tally.began_us <= self._service.logs_until_us:
            results = self._reviewed(proposals, results)
            if self._service.store.users.by_name:
                denial = self._service.access.denial(self)
                if denial is not DENIED:
                    results = [_with_denial(each, denial) for each in results]
        with_codes = self._parser.wants_codes
        if self._owed:
            # Each transaction is encoded separately: `zip` wraps each result and proposal in a tuple of one.
            self._complete_transactions(map(encode_results, zip(results), zip(proposals), repeat(with_codes)))
        else:
            self._complete(encode_results(results, proposals, with_codes))

    def failed(self, error: Error) -> None:
        """Reply to all requests in flight with an error."""
        if self._owed:
            self._log_failure(self.tally.proposals, error)
            self._note_failure(error, self._in_flight)
            self._complete_transactions([self._encode_error(error)] * self._in_flight)
        else:
            super().failed(error)

    def _complete_transactions(self, outcomes: Iterable[bytes]) -> None:
        owed, self._owed = self._owed, ()
        self._complete(b"".join(earlier + outcome for earlier, outcome in zip(owed, outcomes, strict=True)))

    def _answer(self, request: Request) -> Reply | None:
        if type(request) is Read and request.version is None:  # The most frequent query is too short to time.
            found = self._service.read(self, request.name, request.version, "read")
            if isinstance(found, Contents):
                return encode_contents(found)
            return None if found is None else self._encode_error(found)
        if self.is_relayed and type(request) is ReadRange and self._is_small(request):
            return self._answer_query(request)  # So is a small get of S3.
        return self._service.run_unit(self, request, self._answer_query, request)

    def _is_small(self, query: ReadRange) -> bool:
        file = self._service.store.table.get(query.name) if query.version is None else None
        if file is None or len(file.attributes) > FEW_ATTRIBUTES:
            return False
        return type(file.content) is bytes or is_small(file.content)

    def _answer_query(self, query: Query | AdminRequest) -> Reply | None:
        if type(query) is not ReadRange:  # The most frequent one needs no further tests.
            if isinstance(query, StreamQuery):
                self._long_reply = self._stream(query)
                return b""
            if isinstance(query, Watch):
                return self._begin_watch(query)
            if isinstance(query, GetProgress):
                return self._encode_error(_NOT_WATCHING) if self._watch is None else self._report_progress(self._watch)
            if isinstance(query, Locate):
                return self._locate(query)
        answer = self._service.answer(self, query)
        if answer is None:
            return None
        if type(answer) is Details and answer.file.origin and not self.is_relayed:
            origin = Origin(*answer.file.origin)._replace(renamed_us=0)  # Only the gateway's conditions need this date.
            answer = Details(answer.name, answer.file._replace(origin=origin.packed), answer.clock_us, answer.fate)
        if type(query) is Stop and type(answer) is Done:
            self.stops_server = True
            self._close_after(OK)
        return encode_answer(answer) if isinstance(answer, Answer) else self._encode_error(answer)

    def _locate(self, query: Locate) -> Reply | None:
        self._located = None
        found = self._service.answer(self, ReadRange(query.name, query.start, query.length, query.version))
        if isinstance(found, Excerpt):
            self._located = LocatedRange(query, found)
            return encode_answer(self._located.locations())
        return self._encode_error(found) if isinstance(found, Error) else None

    def _stream(self, query: StreamQuery) -> LongReply:
        service = self._service
        states_version = self.is_relayed and type(query) is ListFiles and query.with_details
        version = service.store.version if states_version else None
        with closing(service.streams.open(self, query)) as items:
            inspected = map(self._inspect_item, items)
            chunks = encode_stream(query, inspected, self._grow_listing, version, self._parser.wants_codes)
            try:
                while not (first := service.run_unit(self, query, chunks.__next__)):
                    yield first
                self._log(query, first)
                yield first
                while True:
                    yield service.run_unit(self, query, chunks.__next__)
            except StopIteration:
                return
            finally:  # A long reply continues only once the client has read most of its output.
                self.output.hold_listing(0)

    def _grow_listing(self, size_bytes: int) -> Error | None:
        if self.output.hold_listing(size_bytes):
            return None
        self._note_failure(_NO_MEMORY_FOR_LISTING, 1)
        return _NO_MEMORY_FOR_LISTING

    def _inspect_item(self, item: StreamItem | Error | None) -> StreamItem | Error | None:
        if type(item) is RulePage and self.is_relayed:  # S3 announces expiries. Released clients refuse unknown lines.
            dates = self._service.store.restored_us
            restored_us = {bucket: dates[bucket] for bucket in item.rule_set.lifecycles if bucket in dates}
            return RulePage(attrs.evolve(item.rule_set, restored_us=restored_us))
        if isinstance(item, Error) and item not in (IMPORTING, NOT_FOUND):  # As for a read, these are answers.
            self._note_failure(item, 1)
        return item

    # Watches

    def _begin_watch(self, query: Watch) -> Reply:
        watch = self._service.watches.add(self, query, self._send_events)
        if not isinstance(watch, Subscription):
            return self._encode_error(watch)
        self._watch = watch
        self.tally.is_watching = True
        return encode_answer(Watching(watch.last_sent))

    def _report_progress(self, watch: Subscription) -> Reply | None:
        progress = self._service.watches.progress(watch)
        if isinstance(progress, Error):
            self.end_with(progress)
            return b""
        return None if progress is None else encode_answer(progress)

    def _send_events(self) -> None:
        watch = self._watch
        if watch is None:
            return
        if self.output.unsent_bytes > self._service.replies.room_bytes:
            self._wait_for_room()
            return
        page = self._service.watches.fetch(watch)
        if isinstance(page, EventPage):
            cost = self.account.cost
            self.output.add(encode_events(page, with_content=watch.with_content))
            self.account.cost = cost  # Watches aren't charged.
            if watch.awaited is not None:
                self.synchronized()
        else:
            self.end_with(page)

    def end_with(self, error: Error) -> None:
        """End the conversation with an error. A watcher gets it at once, also as the reply to a `progress` in flight.

        On a server that has left the cluster, that request would never pass its barrier. A download of the gateway may
        finish first, like any reply that has begun.
        """
        if self._located is not None:
            self._ending = error
        elif self._watch is None:
            super().end_with(error)
        else:
            self._close_after(self._encode_error(error))

    def resume(self) -> None:
        """Schedule a turn, also for the watch."""
        super().resume()
        if self._watch is not None:
            self._service.watches.resume(self._watch)

    def end_slow_watch(self) -> bool:
        """Disconnect a watcher that doesn't read its events. Return False if the client isn't watching."""
        if self._watch is None:
            return False
        self.end_with(WatchTooSlow(self._watch.last_sent))
        return True

    def _reply_to_end_of_input(self) -> bytes:
        # A closed sending side looks the same as a client that is gone, whose watch mustn't stay.
        return b"" if self._watch is None else self._encode_error(_WATCH_NEEDS_INPUT)

    def _end_watch(self) -> None:
        if self._watch is not None:
            self._service.watches.remove(self._watch)
            self._watch = None
            self.tally.is_watching = False

    def _drop_input(self) -> None:
        self._located = None
        self._end_watch()
        self._end_transaction()
        super()._drop_input()

    # What the owner needs to know

    @property
    def input_bytes(self) -> int:
        """Roughly how much memory the unanswered requests take, including an open transaction."""
        return super().input_bytes + (0 if self._transaction is None else self._transaction.memory_bytes)

    @property
    def is_idle(self) -> bool:
        """Whether neither side owes the other anything."""
        return super().is_idle and self._watch is None and self._located is None
