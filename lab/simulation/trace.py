"""A run as lines of text: the simulated milliseconds, who, and what happened.

A message has one line, at the time of its arrival or loss, with the time that it took.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Collection
from functools import singledispatch
from typing import Any

from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME
from fileserver.model.queries import ListFiles, Log, ReadEntry
from fileserver.server.backend.differences import REPORT_KIND
from fileserver.server.blobs.messages import BlobAhead, BlobBundle, BlobList, decode
from fileserver.server.resources.headroom import HEADROOM_KIND
from fileserver.server.resources.net_budget import NET_BUDGET_KIND
from lab.simulation.checks.requests import Request, bytes_in
from lab.simulation.clients.line_protocol import encode
from lab.simulation.watcher import Watcher
from lab.torture.network.shapes import Links
from raftnode.attachments import ApplicationMessage
from raftnode.network import codec
from raftnode.network.codec import BadMessage
from raftnode.network.date_report import DateReport
from raftnode.network.proposals import ProposalQuery, Proposals, ProposalStatus
from statemachine.interface.messages import (
    AppendEntries,
    AppendEntriesResult,
    Committed,
    InstallSnapshot,
    InstallSnapshotResult,
    ReadIndex,
    ReadIndexResult,
    RequestVote,
    RequestVoteResult,
    TimeoutNow,
)
from statemachine.roles.role import Role


class Topic(enum.Enum):
    """What lines can be about."""

    FAULTS = "faults"
    """Including starts and ends of servers, and their logs."""
    LEADERS = "leaders"
    CLIENTS = "clients"
    MESSAGES = "messages"


class Trace(Watcher):
    """See the module's docstring."""

    def __init__(
        self,
        tell: Callable[[str], None],
        topics: Collection[Topic] = tuple(Topic),
        from_us: int = 0,
        to_us: int | None = None,
    ) -> None:
        """Pass each line about these topics and from this period to ``tell``."""
        self._tell = tell
        self._topics = frozenset(topics)
        self._from_us = from_us
        self._to_us = to_us

    def _line(self, topic: Topic, now_us: int, who: str, what: str) -> None:
        if topic in self._topics and self._from_us <= now_us and (self._to_us is None or now_us <= self._to_us):
            self._tell(f"{now_us / 1_000:12.3f} ms  {who:14}  {what}")

    def told(self, now_us: int, kind: str, who: str, what: str) -> None:
        """See Watcher."""
        if kind == "leader":
            return  # told with its parts in follows
        if kind in ("fault", "phase"):
            self._line(Topic.FAULTS, now_us, "* fault" if kind == "fault" else "* healed", f"{who} {what}".strip())
        elif kind == "log":
            self._line(Topic.FAULTS, now_us, who, f"says: {what}")
        else:
            self._line(Topic.FAULTS, now_us, who, f"{kind}: {what}")

    def follows(self, now_us: int, server_id: int, role: Role, term: int, leader_id: int | None) -> None:
        """See Watcher."""
        if role is Role.LEADER:
            what = f"LEADS term {term}"
        elif leader_id is None:
            what = f"{role.value} in term {term}, without a leader"
        else:
            what = f"follows server {leader_id} in term {term}"
        self._line(Topic.LEADERS, now_us, f"server {server_id}", what)

    def paused(self, now_us: int, server_id: int, until_us: int) -> None:
        """See Watcher."""
        what = f"is paused until {until_us / 1_000:.3f} ms" if until_us > now_us else "resumes"
        self._line(Topic.FAULTS, now_us, f"server {server_id}", what)

    def cut(self, now_us: int, links: Links) -> None:
        """See Watcher."""
        broken = ", ".join(f"{sender} to {receiver}" for sender, receiver in sorted(links))
        self._line(Topic.FAULTS, now_us, "network", f"cut: {broken}" if links else "no link is cut")

    def arrived(self, left_us: int, now_us: int, sender: int, receiver: int, message: bytes) -> None:
        """See Watcher."""
        self._carried(f"{sender} -> {receiver}", left_us, now_us, message)

    def lost(self, left_us: int, now_us: int, sender: int, receiver: int, message: bytes) -> None:
        """See Watcher."""
        self._carried(f"{sender} -x {receiver}", left_us, now_us, message)

    def _carried(self, who: str, left_us: int, now_us: int, message: bytes) -> None:
        if Topic.MESSAGES in self._topics:
            # A message may be lost before it has left a server that waits for its disk.
            took_ms = max(now_us - left_us, 0) / 1_000
            self._line(Topic.MESSAGES, now_us, f"  {who}", f"{describe(message)} ({took_ms:.1f} ms)")

    def asked(self, now_us: int, server_id: int, request: Request) -> None:
        """See Watcher."""
        self._line(Topic.CLIENTS, now_us, _client(request), f"asks server {server_id}: {describe_request(request)}")

    def answered(self, now_us: int, request: Request, line: bytes) -> None:
        """See Watcher."""
        took_ms = (now_us - request.called_us) / 1_000
        told = f"{line.decode()} <- {describe_request(request)} ({took_ms:.1f} ms)"
        self._line(Topic.CLIENTS, now_us, _client(request), told)

    def unanswered(self, now_us: int, request: Request) -> None:
        """See Watcher."""
        self._line(Topic.CLIENTS, now_us, _client(request), f"gives up: {describe_request(request)}")


def _client(request: Request) -> str:
    return f"client {request.client}"


_CONTENT_SHOWN_MAX = 20
REPORTS = {REPORT_KIND: "digests", HEADROOM_KIND: "memory and disk space", NET_BUDGET_KIND: "the safety net's limits"}
"""The application's messages that aren't about blobs."""


def describe(message: bytes) -> str:
    """Describe an encoded message in one line."""
    try:
        return describe_message(codec.decode(message).message)
    except BadMessage as error:
        return f"no message: {error}"


@singledispatch
def describe_message(message: object) -> str:
    """Describe a message in one line."""
    return str(message)


@describe_message.register
def _(message: RequestVote) -> str:
    what = "may I have your vote" if message.pre_vote else "vote for me"
    told = ", as the leader wishes" if message.leadership_transfer else ""
    return f"{what} in term {message.term}? my log ends at {message.last_log_index}/{message.last_log_term}{told}"


@describe_message.register
def _(message: RequestVoteResult) -> str:
    if message.pre_vote:
        return f"you would have my vote in term {message.term}" if message.vote_granted else f"no, term {message.term}"
    return f"my vote in term {message.term}" if message.vote_granted else f"no vote, term {message.term}"


@describe_message.register
def _(message: AppendEntries) -> str:
    after = f"behind {message.prev_log_index}/{message.prev_log_term}"
    state = f"term {message.term}, commit {message.leader_commit}, round {message.round_number}"
    if not message.entries:
        return f"heartbeat {after}; {state}"
    last = message.prev_log_index + len(message.entries)
    first = message.prev_log_index + 1
    which = f"{first}" if first == last else f"{first} to {last}"
    return f"append {which} of term {message.entries_term} {after}; {state}"


@describe_message.register
def _(message: AppendEntriesResult) -> str:
    state = f"term {message.term}, round {message.round_number}"
    if message.success:
        return f"have up to {message.match_index}; {state}"
    conflict = f"try {message.conflict_index}/{message.conflict_term}"
    return f"lack {message.match_index}, {conflict}; {state}"


@describe_message.register
def _(message: Committed) -> str:
    return f"committed up to {message.commit_index}; term {message.term}"


@describe_message.register
def _(message: InstallSnapshot) -> str:
    which = f"{message.last_included_index}/{message.last_included_term}"
    end = ", the last" if message.done else ""
    return f"snapshot {which}, {len(message.data)} bytes at {message.offset}{end}; term {message.term}"


@describe_message.register
def _(message: InstallSnapshotResult) -> str:
    if message.installed:
        return f"snapshot {message.last_included_index} is in; term {message.term}"
    return f"snapshot {message.last_included_index}: bytes from {message.offset} on, please; term {message.term}"


@describe_message.register
def _(message: TimeoutNow) -> str:
    return f"you lead from now on; term {message.term}"


@describe_message.register
def _(message: ReadIndex) -> str:
    return f"from where may I read? barrier {message.barrier}, term {message.term}"


@describe_message.register
def _(message: ReadIndexResult) -> str:
    answer = "can't tell" if message.read_index == 0 else f"read from {message.read_index}"
    return f"{answer}; barrier {message.barrier}, term {message.term}"


@describe_message.register
def _(message: Proposals) -> str:
    items = ", ".join(f"{item.session}.{item.sequence}" for item in message.items)
    return f"propose {items}"


@describe_message.register
def _(message: ProposalQuery) -> str:
    return f"has batch {message.sequence} of session {message.session} arrived?"


@describe_message.register
def _(message: ProposalStatus) -> str:
    return "the batch is missing" if message.is_missing else "the batch has arrived"


@describe_message.register
def _(message: ApplicationMessage) -> str:
    if message.kind in REPORTS:
        return REPORTS[message.kind]
    about = decode(message)
    if isinstance(about, BlobAhead):
        return f"the first blob of staging {about.staging.number} in session {about.staging.session}"
    if isinstance(about, BlobBundle):
        numbers = ", ".join(str(blob_id.number) for blob_id in about.ids)
        return f"blobs {numbers}: {'bundle' if about.contents else 'request for a bundle'}"
    if isinstance(about, BlobList):
        return f"blobs {', '.join(str(blob_id.number) for blob_id in about.ids)}: {about.step.name.lower()}"
    return f"blob {about.blob_id.number} from block {about.first}: {about.kind.name.lower()}"


@describe_message.register
def _(message: DateReport) -> str:
    return f"date {message.own_us // 1_000_000}"


def describe_request(request: Request) -> str:
    """Describe a request in one line."""
    if isinstance(request.operation, tuple):
        return f"together: {', '.join(map(_describe_operation, request.operation))}"
    if isinstance(request.operation, (ListFiles, Log, ReadEntry)):
        return encode(request).decode().strip()
    return _describe_operation(request.operation)


def _describe_operation(operation: Any) -> str:
    words = [type(operation).__name__.lower(), operation.name.decode()]
    if target := getattr(operation, "target", b""):
        words.append(f"to {target.decode()}")
    version = getattr(operation, "if_version", getattr(operation, "version", None))
    if version not in (None, ANY_VERSION):
        words.append(f"version {version}")
    if content := bytes_in(operation):
        words.append(shortened(content))
    if (exptime := getattr(operation, "exptime", KEEP_EXPTIME)) != KEEP_EXPTIME:
        words.append(f"for {exptime} s" if exptime else "for good")
    return " ".join(words)


def shortened(content: bytes) -> str:
    """Return the content, or its beginning and its size."""
    shown = ascii(content[:_CONTENT_SHOWN_MAX])[2:-1]
    return shown if len(content) <= _CONTENT_SHOWN_MAX else f"{shown}... ({len(content)} bytes)"
