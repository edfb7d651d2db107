"""Checks what is said about earlier changes: logs, entries, events, and files as a change has left them.

The model knows all changes. Servers forget old ones, all of them at the same log index: contents only if the later ones
take more than the limit, and never that one of the last changes was made. Once servers have had different limits, each
may have forgotten any amount, but what it says must still be true.

What a change has replaced is kept as long as that change's content. It has a limit of its own, for which changes may
be forgotten once they are a few seconds old. What a file was before an append may be kept, too.

Only small content can make a server forget changes, and that of a copy or a rename only once it is replaced. A change
may lack its content if that is too large for the limit. Large content may also go once no file has it any more,
if it exceeds the limit together with the large content that files have lost since.
What a patch has replaced may go at any time, but never makes a server forget anything else.
A purge may take the versions with it that share their content with a purged one.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable

import attrs

from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.events import EventKind
from fileserver.model.files import with_flags
from fileserver.model.locks.lock_marks import shown_attributes
from fileserver.model.queries import Log, Read, ReadEntry
from fileserver.store.tables.history import search
from fileserver.store.tables.history.history import CHANGES_MIN, GRACE_US, HISTORY_BYTES_DEFAULT, History
from fileserver.store.tables.history.slots import CHANGE_BYTES
from lab.replies import Reply
from lab.simulation.checks.blobs import BlobBytes
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.requests import Request, Violation

WORDS = {kind: kind.name.lower().encode() for kind in EventKind}


@attrs.frozen(slots=True)
class HistoryLimits:
    """How much servers remember."""

    content_bytes: int = HISTORY_BYTES_DEFAULT
    """0 to remember nothing."""
    changes: int = CHANGES_MIN


@attrs.frozen(slots=True)
class Kept:
    """What every server remembers after an entry of the log."""

    index: int
    version: int
    first_version: int
    first_with_content: int
    used_bytes: tuple[int, int] | None = (0, 0)
    """Of the budgets for small and for large content. None during a purge, in which servers take different steps."""


class HistoryChecker:
    """See the module's docstring. Methods raise :class:`Violation`."""

    def __init__(self, model: FilesModel, clock_bound_us: Callable[[], int], limits: HistoryLimits) -> None:
        """``clock_bound_us`` returns the time since the start by the fastest clock."""
        self._model = model
        self._clock_bound_us = clock_bound_us
        self._limits = limits
        self.limits_vary = False
        """Whether a server has had another limit than the others, or than before."""
        self._last_without_details = 0
        """The last change before servers recorded dates and attributes."""
        self._kept = [Kept(0, 0, 1, 1)]
        """By index."""

    @property
    def has_history(self) -> bool:
        """Whether all servers are known to keep one, of the same size."""
        return bool(self._limits.content_bytes) and not self.limits_vary

    def restart(self, index: int) -> None:
        """Begin a new history at this index: nothing is kept of the earlier one."""
        first = self._model.first_version
        self._kept = [Kept(index, first - 1, first, first)]

    # Called as servers apply entries

    def applied(self, index: int, history: History, *, is_purging: bool = False) -> None:
        """Check how far back a server remembers after an entry."""
        versions = history.next_version - 1, history.first_version, history.first_with_content
        kept = Kept(index, *versions, None if is_purging else (history.small_bytes, history.lineages.large_bytes))
        if index > self._kept[-1].index:
            if not history.replaced.records_details:
                self._last_without_details = kept.version
            if self.has_history:
                self._check_forgotten(kept)
                if history.remembers_whole_transactions and kept.first_version != self._kept[-1].first_version:
                    self._check_recent_transactions(kept)
            self._kept.append(kept)
            return
        expected = self._kept[bisect_left(self._kept, index, key=_index_of)]
        if is_purging or expected.used_bytes is None:
            kept = attrs.evolve(kept, used_bytes=expected.used_bytes)
        if kept != expected and not (self.limits_vary and kept.version == expected.version):
            raise Violation(f"a server remembers {kept}, and another one {expected}")

    def _check_recent_transactions(self, kept: Kept) -> None:
        needed = kept.version + 1 - self._limits.changes
        start = next((each[0] for each in reversed(self._model.transactions) if needed in each), needed)
        if kept.first_version > max(start, self._model.first_version):
            raise Violation(f"a part of the transaction that begins at version {start} was forgotten too early: {kept}")

    def _check_forgotten(self, kept: Kept) -> None:
        if kept.first_version < self._model.first_version:
            raise Violation(f"changes of an earlier cluster are remembered: {kept}")
        changes = kept.version + 1 - kept.first_version
        if changes < min(self._limits.changes, kept.version + 1 - self._model.first_version):
            raise Violation(f"changes were forgotten too early: {kept}")
        if kept.first_with_content == self._kept[-1].first_with_content:
            return
        # The writes of an entry may be forgotten together.
        last_forgotten = self._model.changes[kept.first_with_content - 1]
        needed_bytes = 0
        oldest = kept.version
        for version in range(kept.version, self._model.first_version - 1, -1):
            change = self._model.changes[version]
            if change.left.index < last_forgotten.left.index:
                break
            oldest = version
            needed_bytes += CHANGE_BYTES + max(len(change.name) - 250, 0)
            if version not in self._model.links or self._loss_of(version, kept):
                content = change.left.content if change.what is EventKind.APPEND else change.written
                # A small file that doesn't fit as a whole still costs what was appended.
                own_bytes = self._charge_for(change.written) if len(content) <= PIECE_BYTES else 0
                needed_bytes += max(self._charge_for(content), own_bytes)
        if needed_bytes > self._limits.content_bytes:
            return
        replaced_bytes = sum(
            self._charge_for(content)
            for version, (by, content) in self._model.replaced.items()
            if version < kept.first_with_content and oldest <= by <= kept.version and version not in self._model.moved
        )
        is_recent = self._model.clock_us - last_forgotten.left.clock_us < GRACE_US
        if is_recent or replaced_bytes <= self._limits.content_bytes:
            raise Violation(f"contents were forgotten too early, as they take {needed_bytes} bytes: {kept}")

    def _charge_for(self, content: bytes) -> int:
        """Return the most that content can take of the budget for small content."""
        return 0 if len(content) > PIECE_BYTES or self._is_too_large(content) else len(content)

    def _is_too_large(self, content: bytes) -> bool:
        return len(content) + CHANGE_BYTES > self._limits.content_bytes

    def _may_be_large(self, content: bytes) -> bool:
        return len(content) > PIECE_BYTES or content.startswith(tuple(self._model.assembled))

    def _loss_of(self, version: int, kept: Kept) -> tuple[int, bytes] | None:
        """Follow a version through appends and renames. Return the change that has ended that, and what it replaced."""
        model = self._model
        while version in model.replaced and (loss := model.replaced[version])[0] <= kept.version:
            if version not in model.moved and model.changes[loss[0]].what is not EventKind.APPEND:
                return loss
            version = model.moved.get(version, loss[0])
        return None

    def _shares_purged(self, version: int) -> bool:
        """Return whether appends, renames or patches connect a version that isn't current with a purged one."""
        model = self._model

        def last_of(each: int) -> int:
            while each in model.replaced:
                by = model.replaced[each][0]
                if not (each in model.moved or by in model.edits or model.changes[by].what is EventKind.APPEND):
                    break
                each = model.moved.get(each, by)
            return each

        purged = model.kept.purged | model.perhaps_purged
        return version in purged or (version in model.replaced and last_of(version) in map(last_of, purged))

    def _may_lack(self, version: int, kept: Kept) -> bool:
        """Return whether a version may be gone although its change, or the one that replaced it, isn't."""
        model = self._model
        if version not in model.changes:
            return False
        if self.limits_vary or self._shares_purged(version):
            return True
        change = model.changes[version]
        if self._is_too_large(change.written) and version not in model.links:
            return True
        if any(
            each > version and self._may_be_large(model.changes[each].written)
            for each in model.equal_copies
            if each <= kept.version
        ):
            return True
        if (loss := self._loss_of(version, kept)) is None:
            return False
        by, content = loss
        if self._is_too_large(content) or by in model.forgotten_deletes or by in model.edits:
            return True
        lost_since = sum(
            len(other)
            for old, (later, other) in model.replaced.items()
            if by <= later <= kept.version and self._loss_of(old, kept) == (later, other) and self._may_be_large(other)
        )
        return self._may_be_large(content) and (by <= model.last_forgotten or lost_since > self._limits.content_bytes)

    def check_contents(self, server_id: int, history: History, blob_bytes: BlobBytes) -> None:
        """Compare everything that a server remembers with the model."""
        for change in history.changes(history.first_version, history.next_version):
            expected = self._model.changes[change.version]
            what, name, written, client, left = expected
            if change[1:-1] != (what, name, len(written), left.deadline_us, left.clock_us, client):
                raise Violation(f"server {server_id} remembers {change}, and it was {expected}")
            if change.content is not None and blob_bytes.of(change.content) != written:
                raise Violation(f"server {server_id} remembers another content of version {change.version}")
            is_lacking = change.content is None and change.version >= history.first_with_content
            if is_lacking and not self._may_lack(change.version, self._kept[-1]):
                raise Violation(f"server {server_id} has forgotten the content of version {change.version} too early")
        self._check_details(server_id, history)

    def _check_details(self, server_id: int, history: History) -> None:
        """Check the date and attributes of each earlier version that can be read."""
        model = self._model
        for version, (by, _) in model.replaced.items():
            if by <= self._last_without_details or version not in model.changes or version in model.kept.purged:
                continue
            name = model.changes[version].name
            last = model.last_states[version]
            if by < history.next_version and (
                file := history.file(version) or search.replaced_file(history, name, version)
            ):
                file = search.with_details(history, name, file)
                shown = shown_attributes(file.attributes, file.origin)
                if (file.modified_us, shown) != (last.modified_us, with_flags(last.flags, last.attributes)):
                    raise Violation(f"server {server_id} remembers other attributes or dates of version {version}")

    # Called as clients get replies

    def check(self, request: Request, reply: Reply) -> int:
        """Check the reply to a request about the past, and return the first log index at which it was true."""
        listed = self._listed_versions(reply.content) if reply.word == b"LOG" else []
        place = bisect_right(self._kept, request.known_index, key=_index_of) - 1
        query = request.operation
        assert isinstance(query, (Log, Read, ReadEntry)), "it is about the past"
        for known in self._kept[place:]:
            kept = self._claimed(known, request, reply, listed) if self.limits_vary else known
            if isinstance(query, Log):
                is_true = self._is_log(query, reply, listed, kept)
            else:
                is_true = self._is_change(query, reply, kept)
            if is_true:
                return kept.index
        raise Violation(f"not true at any index since {request.known_index}: {reply.line!r} for {request}")

    def _claimed(self, kept: Kept, request: Request, reply: Reply, listed: list[int]) -> Kept:
        """Return how much a server remembers if its reply is true."""
        first = self._model.first_version
        if reply.word == b"ERR_GONE":
            first = min(int(reply.fields[0]), kept.version + 1)
        elif isinstance(request.operation, Log) and not request.operation.first:
            first = listed[0] if listed else kept.version + 1
        return attrs.evolve(kept, first_version=first, first_with_content=first)

    def _listed_versions(self, content: bytes) -> list[int]:
        """Check the lines of a log, and return their versions."""
        lines = [line.split(b" ") for line in content.splitlines()]
        versions = [int(line[0]) for line in lines]
        if not versions:
            return versions
        changes = self._model.changes
        if versions[-1] not in changes:
            raise Violation(f"a log has version {versions[-1]}, which doesn't exist")
        clocks_us = changes[versions[-1]].left.clock_us, self._clock_bound_us()
        for version, line in zip(versions, lines, strict=True):
            what, name, written, client, left = changes[version]
            youngest, oldest = ((clock_us - left.clock_us) // 1_000_000 for clock_us in clocks_us)
            expected = [b"%d" % version, WORDS[what], name, b"%d" % len(written), line[4], client or b"-"]
            if line != expected or not youngest <= int(line[4]) <= oldest:
                raise Violation(f"a log has the line {line}, and it was {expected}, {youngest} to {oldest} s ago")
        return versions

    def _is_log(self, query: Log, reply: Reply, listed: list[int], kept: Kept) -> bool:
        """Return whether a log was complete at that index."""
        first = query.first or kept.first_version
        if first < kept.first_version:
            return reply.line == b"ERR_GONE %d" % kept.first_version
        last = min(query.last or kept.version, kept.version)
        changes = self._model.changes
        return reply.word == b"LOG" and listed == [
            version for version in range(first, last + 1) if changes[version].name.startswith(query.prefix)
        ]

    def _is_change(self, query: Read | ReadEntry, reply: Reply, kept: Kept) -> bool:
        """Return whether the reply to an entry, or to the read of a version, was true at that index."""
        version = query.version
        lasting = self._model.moment_at(kept.index).kept
        assert isinstance(version, int), "only the keeping client asks for instants"
        if isinstance(query, Read):
            current = self._model.state_at(query.name, kept.index)
            if file := lasting.version_of(query.name, version, current):
                line, _, exptime = reply.line.rpartition(b" ")
                head = b"CONTENTS %d %d" % (file.version, len(file.content))
                is_file = (line, reply.content) == (head, file.content)
                return is_file and (file.may_have_left(int(exptime)) if file is current else exptime == b"0")
            if self._model.has_net and self._is_replaced_version(query.name, version, reply, kept):
                return True
        if version in lasting.purged:
            return reply.line in (b"ERR_GONE %d" % (version + 1), b"ERR_GONE %d" % kept.first_with_content)
        return self._is_remembered(query, version, reply, kept)

    def _is_replaced_version(self, name: bytes, version: int, reply: Reply, kept: Kept) -> bool:
        """Return whether a reply has the right content, whenever that was replaced. The safety net may have any."""
        model = self._model
        by, content = model.replaced.get(version, (0, b""))
        if not 0 < by <= kept.version or model.changes[by].name != name or not reply.line.startswith(b"CONTENTS "):
            return False
        shown = int(reply.fields[0])  # New times give a kept version a later number.
        is_own = shown >= version and shown in model.changes and model.changes[shown].name == name
        return is_own and reply == Reply(b"CONTENTS %d %d 0" % (shown, len(content)), content)

    def _is_remembered(self, query: Read | ReadEntry, version: int, reply: Reply, kept: Kept) -> bool:
        """Return whether a reply about a version that is neither current nor kept was true at that index."""
        if version > kept.version:
            return reply.line == b"ERR_FILE_NOT_FOUND"
        by, content = self._model.replaced.get(version, (0, b""))
        if isinstance(query, Read) and kept.first_with_content <= by <= kept.version:
            is_forgotten = version < kept.first_with_content
            is_same_file = self._model.changes[by].name == query.name
            is_promised = self._model.changes[by].what is not EventKind.APPEND
            if reply == Reply(b"CONTENTS %d %d 0" % (version, len(content)), content):
                if is_same_file and (is_forgotten or self.limits_vary or self._may_lack(version, kept)):
                    return True
            elif is_same_file and is_forgotten and is_promised and not self._may_lack(version, kept):
                return False
        if version < kept.first_with_content:
            return reply.line == b"ERR_GONE %d" % kept.first_with_content
        if reply.line == b"ERR_GONE %d" % (version + 1):
            return self._may_lack(version, kept)
        change = self._model.changes[version]
        if isinstance(query, ReadEntry):
            expected = b"ENTRY %d %b %d %b" % (version, WORDS[change.what], len(change.written), change.name)
            return (reply.line, reply.content) == (expected, change.written)
        if change.name != query.name or change.what in (EventKind.DELETE, EventKind.EXPIRE):
            return reply.line == b"ERR_FILE_NOT_FOUND"
        left = change.left
        expected = b"CONTENTS %d %d %d" % (version, len(left.content), left.seconds_left)
        return (reply.line, reply.content) == (expected, left.content)

    # Watches

    def next_change(self, after: int, prefix: bytes) -> int | None:
        """Return the version of the next change of one of these files; None if there is none yet."""
        changes = self._model.changes
        following = range(max(after + 1, self._model.first_version), self._model.version + 1)
        return next((version for version in following if changes[version].name.startswith(prefix)), None)

    def check_event(self, after: int, prefix: bytes, event: Reply) -> int:
        """Check the event that follows a version, and return its version."""
        version = self.next_change(after, prefix)
        if version is None or event != self._event_of(version):
            raise Violation(f"a client that watches sees {event.line!r} after {after}, and version {version} is next")
        return version

    def _event_of(self, version: int) -> Reply:
        what, name, written, client, left = self._model.changes[version]
        fields = version, WORDS[what], len(written), left.seconds_left, client or b"-", name
        return Reply(b"EVENT %d %b %d %d %b %b" % fields, written)

    def check_end(self, after: int, oldest: int) -> None:
        """Check that what follows a version was forgotten, so that a watch can't continue."""
        latest = self._kept[-1].version + 1 if self.limits_vary else self._kept[-1].first_with_content
        is_lacking = after < oldest - 1 <= self._kept[-1].version and self._may_lack(oldest - 1, self._kept[-1])
        is_purged = after < oldest - 1 and oldest - 1 in self._model.moment_at(self._kept[-1].index).kept.purged
        if not (after + 1 < oldest <= latest or is_lacking or is_purged):
            raise Violation(f"a watch after {after} can't continue before {oldest}, though {self._kept[-1]}")


def _index_of(kept: Kept) -> int:
    return kept.index
