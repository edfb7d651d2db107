"""Checks that servers agree, and that every reply is linearizable, as soon as they act.

The first server to apply an entry fixes the order, and the
:class:`~lab.simulation.checks.model.FilesModel` computes what the entry must lead to. Every server must have
the same results and the same state at the same index.

A reply is correct if it was true at some index between *from* and *to*. *From* is the highest index that any client
could know when the request was sent, from a reply to a change or to a read. *To* is the last entry applied when the
reply arrives. This finds content that nobody wrote, acknowledged changes that are lost or made twice, refused changes
that were made, versions that are repeated or skipped, stale reads, and files that expire early or come back.

All content is unique, so a command in the log can be matched with a client's request. Deletes, touches, copies and
renames have no content; each reply to one needs an entry of its own that fits.

No file may expire early: since a change was requested, cluster time may not have advanced further than true time. It
may fall behind, for example while the whole cluster is down.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from copy import deepcopy
from itertools import takewhile

import attrs

from fileserver.model.commands import (
    AddToCounter,
    Append,
    Cas,
    Command,
    Delete,
    KeyedId,
    Patch,
    Proposal,
    RequestId,
    Result,
    ResumeLease,
    SetBucket,
    SetLease,
    SetTags,
    StageBlob,
    Touch,
    Truncate,
    Write,
    name_in,
)
from fileserver.model.errors import DENIED, STAGING_LOST, TOO_LARGE, Error
from fileserver.model.files import Attributes, File
from fileserver.model.queries import Info, ReadRange
from fileserver.model.values import replace
from fileserver.store.invariants.check import check_invariants
from fileserver.store.invariants.violation import BrokenInvariant
from fileserver.store.store import Store
from lab.replies import Reply
from lab.simulation.checks.blobs import BlobBytes, by_id, check_quotas
from lab.simulation.checks.file_state import NEVER_WAS, FileState
from lab.simulation.checks.history import HistoryChecker, HistoryLimits
from lab.simulation.checks.kept_rows import check_rows, check_rules
from lab.simulation.checks.leases import LeasesModel
from lab.simulation.checks.model import Applied, FilesModel, batch_in
from lab.simulation.checks.model_state import Outcome, Part, UploadState
from lab.simulation.checks.names import APART
from lab.simulation.checks.requests import (
    ANY_IDENTITY,
    FolderCommand,
    KeptCommand,
    ProtectingCommand,
    Request,
    UploadCommand,
    Violation,
    bytes_in,
    in_one_piece,
    unescaped,
)
from lab.simulation.checks.retention import RetentionChecker

INVARIANTS_CHECKED_EVERY = 200
"""A wrong total stays wrong, so rare checks find it too."""
ROWS_CHECKED_EVERY = 20
"""Comparing all kept versions after every entry would take most of a run's time."""


@attrs.frozen(slots=True)
class Listed:
    """A file as a list shows it. A folder has the version 0."""

    name: bytes
    version: int
    size: int
    exptime: int
    attributes: Attributes | None = None
    """None if the list has neither attributes nor dates."""
    modified_us: int = 0
    identity: int = attrs.field(default=0, eq=False)


class ConsistencyChecker:
    """See the module's docstring; every method raises :class:`Violation`."""

    def __init__(self, clock_bound_us: Callable[[], int], history_limits: HistoryLimits | None = None) -> None:
        """``clock_bound_us`` returns the time since the start by the fastest clock."""
        self._clock_bound_us = clock_bound_us
        self._history_limits = history_limits or HistoryLimits()
        self.clocks_are_true = True
        self._ahead_us = math.inf
        """The smallest lead of cluster time over true time at any change so far. It may not grow."""
        self._ended_sessions: set[int] = set()
        """The session of a removed server has lost its uploads, and may still propose changes."""
        self._dropped_sizes: set[int] = set()
        """The sizes of the uploads that ended with their sessions. The next session may still propose them."""
        self.blob_bytes = BlobBytes()
        self.model = FilesModel(self.blob_bytes.promised)
        self.models = [self.model]
        """One for each cluster, if a majority was lost."""
        self.past = HistoryChecker(self.model, clock_bound_us, self._history_limits)
        self._retention = RetentionChecker(self.model)
        self.max_file_bytes: set[int] = set()
        """The limits that any server has had."""
        self.applied_index = 0
        self.known_index = 0
        """The highest index that a client can know."""
        self.replies = self.served = 0
        """The number of all replies, and of those that tell an outcome."""
        self.changes_acknowledged = 0
        self.scripted_changes: dict[RequestId | None, Applied] = {}
        """By identity: attempts with a key, and the commands for multipart uploads, kept versions, buckets and tags."""
        self.mounts: set[bytes] = set()
        self.lockers: set[bytes] = set()
        self.services: set[bytes] = set()
        self.updaters: set[bytes] = set()
        """The names that these programs give. They have checks of their own, and make no `Request`."""
        self.announced: set[tuple[bytes, bytes]] = set()
        """The names and contents that memcached's clients and the careless one have sent. They make none either."""
        self._results: dict[int, list[Outcome | bytes]] = {}
        self._state_hashes: dict[int, tuple[str, int]] = {}
        self._carried_out: dict[bytes, Applied] = {}
        """Commands by their unique content."""
        self._others: defaultdict[tuple[Command, bytes], list[Applied]] = defaultdict(list)
        """Commands without content, by command and client, that weren't matched with a request yet."""
        self._wanted: Counter[Command] = Counter()
        self._made: Counter[Command] = Counter()
        """How often each `FolderCommand` has succeeded outside a transaction. It must be wanted as often."""
        self._denied: set[bytes | tuple[bytes, int]] = set()
        """The content of changes that their clients had no permission for, or the name and size if it was lost."""
        self._refused: set[bytes] = set()
        """The content of refused changes."""
        self._token_of: dict[bytes, Request] = {}
        self._asked: list[Request] = []
        self._lessees: dict[bytes, str] = {}
        """The name of the mount that has asked for each lease."""

    # Called as servers apply entries

    def applied(self, index: int, clock_us: int, session: int, payload: bytes, results: Sequence[Result]) -> None:
        """Check a batch that a server has applied with these results."""
        found = [each.version if isinstance(each, File) else each for each in results]
        if len(found) == 1 and isinstance(found[0], int) and _promises_blob(payload):
            found = [0]  # The model knows no blobs. Their numbers have a checker of their own.
        if index <= self.applied_index:
            if self._results.get(index) != found:
                raise Violation(f"entry {index}: another server came to other results")
            return
        applied = self.replayed(index, clock_us, session, payload, found)
        for command, result in zip(applied, found, strict=True):
            if (command.receipt or command.outcome) != result:
                raise Violation(f"entry {index}: {command} led to {result!r}")

    def replayed(
        self, index: int, clock_us: int, session: int, payload: bytes, reported: Sequence[object]
    ) -> list[Applied]:
        """Compute what a batch leads to."""
        self._is_next(index, clock_us)
        applied = self.model.apply(index, clock_us, session, payload, reported)
        self._retention.note(applied)
        self._results[index] = [command.receipt or command.outcome for command in applied]
        for command in applied:
            staged = command.proposal.staged
            is_dropped = session in self._ended_sessions or (staged and sum(staged.sizes) in self._dropped_sizes)
            has_expired = staged and (session, staged.number) in self.model.expired_stagings
            if command.outcome != STAGING_LOST or not (is_dropped or has_expired):
                self._note(command)
        return applied

    def time_came(self, index: int, clock_us: int) -> None:
        """Check an entry that only advances the time."""
        if index > self.applied_index:
            self._is_next(index, clock_us)
            self.model.advance(index, clock_us)
            self._retention.note(())

    def session_ended(self, index: int, session: int) -> None:
        """Drop the uploads of a session that has ended."""
        if index >= self.applied_index:
            self._dropped_sizes.update(self.model.end_session(session))
            self._ended_sessions.add(session)

    def state_is(self, server_id: int, index: int, store: Store, history: int = 0) -> None:
        """Check a server's store after an entry; ``history`` is the replica's checksum of its log."""
        if index == self.applied_index and store.version != self.model.version:
            raise Violation(f"entry {index}: version {store.version}, and it should be {self.model.version}")
        if index == self.applied_index:
            self._retention.check(server_id, store)
            self._check_uploads(server_id, store)
            check_quotas(server_id, store)
        moment = self.model.moment_at(index)
        check_rules(server_id, store, moment.kept)
        if (buckets := {name: it.encoded for name, it in store.buckets.by_prefix.items()}) != moment.buckets:
            raise Violation(f"server {server_id} has the settings {buckets}, and they should be {moment.buckets}")
        if index % INVARIANTS_CHECKED_EVERY == 0:
            _check_bookkeeping(server_id, store)
        if index % ROWS_CHECKED_EVERY == 0:
            check_rows(server_id, store, moment.kept, self.blob_bytes)
        # The server's own hash doesn't cover every byte of every file.
        view = store.view()
        files = tuple(
            it if type(it[1].content) is bytes else (it[0], *it[1]._replace(content=b""), by_id(it[1].content))
            for it in view.next_slice(store.files + 1)
        )
        view.close()
        found = store.state_hash(history), hash((files, store.first_date_us, store.sealer.next_number))
        if self._state_hashes.setdefault(index, found) != found:
            raise Violation(f"entry {index}: server {server_id} is in another state than the others were")

    def _check_uploads(self, server_id: int, store: Store) -> None:
        found = {
            (upload.name, upload.id): UploadState(
                upload.deadline_us,
                upload.revision,
                {
                    number: Part(part.revision, self.blob_bytes.of(part.content))
                    for number, part in upload.parts.items()
                },
            )
            for upload in store.multipart.copy()
        }
        if found != self.model.uploads:
            raise Violation(f"server {server_id} has other multipart uploads than it should: {[*found]}")

    def fork(self) -> ConsistencyChecker:
        """Return a checker that goes on by itself. Nobody tells it of later faults, so it expects them at once."""
        common = self._clock_bound_us, self.blob_bytes, self.blob_bytes.promised, self.max_file_bytes, *self._asked
        fork = deepcopy(self, {id(each): each for each in (*common, *self.models[:-1])})
        fork.clocks_are_true = False
        fork.past.limits_vary = True
        return fork

    def forget_log(self) -> None:
        """Begin again without entries, since a majority has lost them. What clients have asked for stays known."""
        self.model = FilesModel(self.blob_bytes.promised)
        self.models.append(self.model)
        self._retention = RetentionChecker(self.model)
        earlier = self.past
        self.past = HistoryChecker(self.model, self._clock_bound_us, self._history_limits)
        self.past.limits_vary = earlier.limits_vary
        self._made.clear()
        self.scripted_changes.clear()
        self.applied_index = self.known_index = 0
        for known in (self._results, self._state_hashes, self._carried_out, self._others, self._denied, self._refused):
            known.clear()
        for request in self._asked:
            request.known_index = 0  # What clients knew may be lost.

    def skip_versions(self, index: int, last: int) -> None:
        """Go on at ``index`` after the version ``last``, with a new history."""
        self.applied_index = self.known_index = index
        self.model.skip_versions(index, last)
        self.model.leases = LeasesModel()
        self.past.restart(index)

    def lessees(self) -> set[str]:
        """Return the names of the mounts that have a living lease."""
        return {name for lease, name in self._lessees.items() if lease in self.model.leases.leases}

    def losses_of(self, mount: str) -> int:
        """Count how often a mount has resumed its lease without getting all claims back."""
        return sum(self._lessees.get(lease) == mount for lease in self.model.leases.incomplete)

    def is_of_mount(self, proposal: Proposal) -> bool:
        """Return whether a mount has made a proposal."""
        return bool(proposal.author and proposal.author.name in self.mounts)

    def is_of_locker(self, proposal: Proposal) -> bool:
        """Return whether a locker has made a proposal. Lockers give no name if the lock is theirs alone."""
        is_named = bool(proposal.author and proposal.author.name in self.lockers)
        return is_named or name_in(proposal.commands[0]).startswith(APART.lock)

    def distrust_clocks(self) -> None:
        """Allow files to expire early from now on: a server's clock is wrong."""
        self.clocks_are_true = False

    def _is_next(self, index: int, clock_us: int) -> None:
        bound_us = self._clock_bound_us()
        if clock_us > bound_us:
            raise Violation(f"entry {index}: cluster time {clock_us} us is ahead of every clock")
        early_us = clock_us - bound_us - self._ahead_us
        if early_us > 0 and self.clocks_are_true:
            raise Violation(f"entry {index}: files expire early, as cluster time has gained {early_us} us on true time")
        # Entries in between are empty: a new leader's first.
        self.applied_index = index

    def _note(self, applied: Applied) -> None:
        """Match a proposal with the request that has asked for it."""
        proposal = applied.proposal
        commands = applied.proposal.commands
        if applied.outcome == STAGING_LOST:
            raise Violation(f"a change was proposed without all pieces of its content: {applied}")
        if isinstance(commands[0], SetLease | ResumeLease) and proposal.author:
            self._lessees[commands[0].lease] = proposal.author.name.decode()
        if isinstance(proposal.once, KeyedId):
            self._note_scripted(applied)
            return
        if applied.is_repetition or self.is_of_mount(proposal) or self.is_of_locker(proposal):
            return
        if proposal.author and proposal.author.name in self.updaters | self.services:
            return
        if isinstance(commands[-1], UploadCommand | KeptCommand | ProtectingCommand | SetBucket | SetTags):
            self._note_scripted(applied)
            return
        if not proposal.is_transaction and not isinstance(commands[0], (Write, Cas, Append, Patch)):
            if isinstance(commands[0], Delete | Touch | FolderCommand):
                self._others[commands[0], applied.client].append(applied)
            if isinstance(commands[0], FolderCommand) and isinstance(applied.outcome, int):
                self._made[commands[0]] += 1
                self._check_wanted(commands[0])
            return
        if (name_in(commands[0]), bytes_in(*commands)) not in self.announced:
            self._note_content(applied)

    def _note_scripted(self, applied: Applied) -> None:
        if self.scripted_changes.setdefault(applied.proposal.once, applied) is not applied:
            raise Violation(f"a change was made twice: {applied}")

    def _note_content(self, applied: Applied) -> None:
        """Match a proposal with its request by its unique content."""
        proposal = applied.proposal
        commands = applied.proposal.commands
        content = bytes_in(*commands)
        if applied.result == DENIED:
            self._denied.add((name_in(commands[0]), sum(proposal.staged.sizes)) if proposal.staged else content)
            return
        if content in self._refused:
            raise Violation(f"a change was made that its client was told is not applied: {applied}")
        if self._carried_out.setdefault(content, applied) is not applied:
            raise Violation(f"a change was made twice: {self._carried_out[content]} and {applied}")
        request = self._token_of.get(content)
        if request is None:
            raise Violation(f"a change was made that nobody asked for: {applied}")
        if applied.index <= request.known_index:
            raise Violation(f"a change was made before it was asked for: {applied}")
        self._ahead_us = min(self._ahead_us, self.model.clock_us - request.called_us)
        sent = tuple(map(self._as_sent, commands))
        once = ANY_IDENTITY if request.once is ANY_IDENTITY else proposal.once
        made = sent if proposal.is_transaction else sent[0], once, applied.client
        if made != (request.operation, request.once, request.by):
            raise Violation(f"another change was made than was asked for: {applied} for {request}")

    def _check_wanted(self, command: Command) -> None:
        if self._made[command] > self._wanted[command]:
            raise Violation(f"a change was made twice, or although its client was told otherwise: {command}")

    def _as_sent(self, command: Command) -> Command:
        """Return a command with its content in one piece, and without the limit that a server has added."""
        has_limit = (
            isinstance(command, Append | Patch | Truncate | AddToCounter) and command.size_max in self.max_file_bytes
        )
        return in_one_piece(replace(command, size_max=0) if has_limit else command)

    # Called as clients send requests and get replies

    def asks(self, request: Request) -> None:
        """Note a request."""
        self._asked.append(request)
        if content := request.content:
            assert content not in self._token_of, "content is unique"
            self._token_of[content] = request
        elif isinstance(request.operation, FolderCommand):
            self._wanted[request.operation] += 1

    def refused(self, request: Request) -> None:
        """Check a reply that says that a request was not applied."""
        self.replies += 1
        if content := request.content:
            if content in self._carried_out:
                raise Violation(f"told as not applied, and it was: {request}")
            self._refused.add(content)
        elif isinstance(request.operation, FolderCommand):
            self._wanted[request.operation] -= 1
            self._check_wanted(request.operation)

    def denied(self, request: Request) -> None:
        """Check a reply that says that the client has no permission: the change was denied, and will never be made."""
        if not request.content:
            self.changed(request, DENIED)
        elif self._denied & {request.content, (name_in(request.commands[0]), len(request.content))}:
            self.refused(request)
        else:
            raise Violation(f"told as denied, and it wasn't: {request}")

    def too_large(self, request: Request) -> bool:
        """Check a reply that says that a file would be too large. Return False if the change isn't in the log."""
        applied = self._carried_out.get(request.content)
        if applied is not None and applied.result == TOO_LARGE:
            self.saw_index(applied.index)
            return True
        if len(request.content) <= min(self.max_file_bytes):
            raise Violation(f"refused as malformed or too large, and it isn't: {request}")
        return False

    def changed(self, request: Request, result: int | Error) -> None:
        """Check the reply to a change: a new version (0 for a delete), or why the store has refused it."""
        self.replies += 1
        applied = self._find(request, result)
        if applied is None:
            raise Violation(f"no entry after {request.known_index} is what the client was told ({result}): {request}")
        self.changes_acknowledged += isinstance(result, int)
        self._knows(applied.index)

    def _find(self, request: Request, result: int | Error) -> Applied | None:
        if not isinstance(request.operation, Delete | Touch | FolderCommand):
            applied = self._carried_out.get(request.content)
            return applied if applied is not None and applied.result == result else None
        candidates = self._others[request.operation, request.by]
        for place, candidate in enumerate(candidates):
            if candidate.index > request.known_index and candidate.result == result:
                return candidates.pop(place)
        return None

    def saw(self, request: Request, version: int, size: int, exptime: int, content: bytes | None) -> None:
        """Check a reply that shows a file."""
        self.replies += 1
        matching = [
            state
            for state, end in self._states_since(request)
            if state.version == version and len(state.content) == size and state.may_have_left(exptime)
        ]
        if not matching:
            raise Violation(f"not true at any index since {request.known_index}: version {version} for {request}")
        expected = matching[0].content
        asked = request.operation
        if isinstance(asked, ReadRange):
            expected = expected[asked.start : asked.start + asked.length]
        if content is not None and content != expected:
            raise Violation(f"another content than version {version} has, for {request}")
        first = matching[0].index
        # A touch makes a new state of the same version; which of them was seen can't be told.
        past = self.model.past[request.name]
        earlier = [state.index for state in past if state.version == version]
        self._knows(min(first, *earlier))

    def saw_none(self, request: Request) -> None:
        """Check a reply that says that there is no such file."""
        self.replies += 1
        absent = [state for state, end in self._states_since(request) if state.version == 0]
        if not absent:
            raise Violation(f"there was a file at every index since {request.known_index}, and none for {request}")
        self._knows(absent[0].index)

    def saw_list(self, request: Request, files: Sequence[Listed]) -> None:
        """Check a list of files, or the details of one: all of it must have been true at one index."""
        self.replies += 1
        names = [name for name in self.model.past if name.startswith(request.name)]
        if isinstance(request.operation, Info):
            names = [request.name]
        shown = {file.name: file for file in files}
        if [file.name for file in files] != sorted((it for it in shown if it.startswith(request.name)), key=unescaped):
            raise Violation(f"a list that isn't one of the files, by path: {files} for {request}")
        changes = {
            state.index
            for name in names
            for state in takewhile(lambda state: state.index > request.known_index, reversed(self.model.past[name]))
        }
        for index in sorted({request.known_index, *changes}):
            entries = self._entries(request, names, index)
            if entries.keys() == shown.keys() and all(self._shows(request, it, entries[it.name]) for it in files):
                self._knows(index)
                return
        raise Violation(f"not true at any index since {request.known_index}: {files} for {request}")

    def _entries(self, request: Request, names: list[bytes], index: int) -> dict[bytes, FileState]:
        """Return the files that a list must have at an index, with `NEVER_WAS` for each folder."""
        entries = {}
        with_folders = getattr(request.operation, "with_folders", False)
        for name in names:
            if (state := self.model.state_at(name, index)).version:
                if with_folders and b"/" in (rest := name.removeprefix(request.name)):
                    entries[request.name + rest.split(b"/")[0] + b"/"] = NEVER_WAS
                else:
                    entries[name] = state
        return entries

    def _shows(self, request: Request, listed: Listed, state: FileState) -> bool:
        """Return whether an entry of a list shows this state of the file."""
        if listed.attributes is not None:
            dates = {state.modified_us or self.model.first_date_us}
            if request.known_index < self.model.first_date_index:
                dates.add(state.modified_us)
            is_same_file = listed.identity == state.identity
            if not is_same_file or listed.attributes != state.attributes or listed.modified_us not in dates:
                return False
        return (state.version, len(state.content)) == (listed.version, listed.size) and state.may_have_left(
            listed.exptime
        )

    def saw_past(self, request: Request, reply: Reply) -> None:
        """Check the reply to a request for earlier changes, or for an earlier version."""
        self.saw_index(self.past.check(request, reply))

    def saw_index(self, index: int) -> None:
        """Note a reply that another checker has found to be true from this index on."""
        self.replies += 1
        self._knows(index)

    def _states_since(self, request: Request) -> list[tuple[FileState, float]]:
        """Return the states of the file since the index that the client knew, and where each ends."""
        past = self.model.past[request.name]
        since: list[tuple[FileState, float]] = []
        end = math.inf
        for state in reversed(past):
            if end <= request.known_index:
                break
            since.append((state, end))
            end = state.index
        since.reverse()
        return since

    def _knows(self, index: int) -> None:
        self.served += 1
        self.known_index = max(self.known_index, index)

    # The end

    def check_store(self, server_id: int, applied_index: int, store: Store) -> None:
        """Compare each file of a server that has applied everything with the model's."""
        if applied_index < self.applied_index:
            raise Violation(f"server {server_id} has applied {applied_index} of {self.applied_index} entries")
        present = self.model.present()
        if store.files != len(present) or store.version != self.model.version:
            raise Violation(f"server {server_id} has {store.files} files, version {store.version}")
        for name, state in present.items():
            record = store.lookup(name)
            if record is None or (record.version, record.deadline_us) != (state.version, state.deadline_us):
                raise Violation(f"server {server_id} has {record} for {name!r}, and it should be {state}")
            if (record.attributes, record.origin) != state.details:
                raise Violation(f"server {server_id} has other attributes or another origin for {name!r}: {record}")
            if store.dated(record).modified_us != (state.modified_us or self.model.first_date_us):
                raise Violation(f"server {server_id} has another date for {name!r}: {record.modified_us}")
            if self.blob_bytes.of(record.content) != state.content:
                raise Violation(f"server {server_id} has another content of {name!r}")
        self.model.leases.check_store(server_id, store)
        self.model.webhooks.check_store(server_id, store)
        check_rules(server_id, store, self.model.kept)
        check_rows(server_id, store, self.model.kept, self.blob_bytes)
        self.past.check_contents(server_id, store.history, self.blob_bytes)
        _check_bookkeeping(server_id, store)


def _promises_blob(payload: bytes) -> bool:
    return any(isinstance(command, StageBlob) for each in batch_in(payload)[0] for command in each.commands)


def _check_bookkeeping(server_id: int, store: Store) -> None:
    try:
        check_invariants(store)
    except BrokenInvariant as error:
        raise Violation(f"the store of server {server_id} contradicts itself: {error}") from error
