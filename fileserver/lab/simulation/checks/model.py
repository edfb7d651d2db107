"""A second, simpler store, which computes what the files must be after each entry of the log.

It follows the documentation and ignores speed. It keeps every earlier state of every file, so that a reply can be
compared with everything that was true while its request was in flight.

It shares only the model's types and the decoding of batches with the product. Simulated servers check that each batch
decodes to what they have put into it, and the consistency checker compares that with what clients have sent.
"""

from __future__ import annotations

import re
import stat
import zlib
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Mapping
from io import BytesIO
from typing import NamedTuple, TypeAlias

import attrs

from fileserver.lab.simulation.checks.file_state import COUNTER_RANGE, FileState
from fileserver.lab.simulation.checks.kept import Effect, Entry, KeptModel
from fileserver.lab.simulation.checks.leases import LeasesModel
from fileserver.lab.simulation.checks.protecting import Protecting
from fileserver.lab.simulation.checks.requests import (
    KeptCommand,
    ProtectingCommand,
    UploadCommand,
    Violation,
    attributes_in,
    bytes_in,
    unescaped,
)
from fileserver.lab.simulation.checks.users import UsersModel
from fileserver.model import commands as c
from fileserver.model.commands import ANY_VERSION, KEEP_EXPTIME, Aborted, Command, Proposal, name_in
from fileserver.model.contents import PIECE_BYTES
from fileserver.model.errors import (
    DENIED,
    NO_UPLOAD,
    NOT_FOUND,
    OVER_QUOTA,
    OVER_QUOTA_KEPT,
    STAGING_LOST,
    TOO_LARGE,
    Error,
    Gone,
    Invalid,
    OutcomeUnknown,
    Reason,
    WrongVersion,
)
from fileserver.model.events import EventKind
from fileserver.model.file_locks import Mode, in_use, machine_of, parse_spans
from fileserver.model.files import Attributes, flags_of
from fileserver.model.keeping.kept import PURGED_AT_ONCE, RuleState, VersionKind
from fileserver.model.keeping.lifecycle import LifecycleRule, parse_lifecycle
from fileserver.model.lock_marks import LOCK_MARK
from fileserver.model.users import ANONYMOUS, BY_SERVER
from fileserver.model.values import replace
from fileserver.model.versions import (
    KEPT_DEADLINES_SINCE,
    LOCKS_NOT_KEPT_SINCE,
    MARKERS_GUARDED_SINCE,
    PREVIOUS_VERSION,
    RENAMES_FOLLOWED_SINCE,
    SUPPORTED_VERSION,
)
from fileserver.store.commands.changes import LOOSE_ZEROS_MAX
from fileserver.store.formats.batches import decode_batch

Outcome: TypeAlias = int | Error | Aborted
"""A result, with a version in place of a file."""
_Change: TypeAlias = c.Write | c.Cas | c.Delete | c.Append | c.Touch | c.Extend | c.Prepend | c.Increment | c.Fetch
_Locking: TypeAlias = c.SetLease | c.ResumeLease | c.CheckLease | c.SetLocks | c.CheckUnlocked
_Housekeeping: TypeAlias = (
    c.Checkpoint | c.ReportDigest | c.Compact | c.Seal | c.Unseal | c.NoteErased | c.ConfirmMemory | c.KeepReceipt
)
TAGS = "x-amz-tagging"
FILE_ONTO_FOLDER = Invalid(Reason.FILE_ONTO_FOLDER)
PATH_TOO_LONG = Invalid(Reason.PATH_TOO_LONG, (1024,))


class PastChange(NamedTuple):
    """What a version did."""

    what: EventKind
    name: bytes
    written: bytes
    client: bytes
    left: FileState
    """The file as the change left it."""


class Step(NamedTuple):
    """What one proposal has done to a file."""

    index: int  # type: ignore[assignment]  # hides the method of tuples
    clock_us: int
    before: FileState
    after: FileState
    proposal: Proposal
    outcome: Outcome


class Part(NamedTuple):
    """A part of a multipart upload."""

    revision: int
    content: bytes


@attrs.frozen(slots=True)
class UploadState:
    """An unfinished multipart upload."""

    deadline_us: int = 0
    revision: int = 0
    parts: Mapping[int, Part] = attrs.Factory(dict)
    """By number."""

    @property
    def size(self) -> int:
        """The bytes of all parts."""
        return sum(len(content) for _, content in self.parts.values())

    def listed(self) -> list[tuple[int, int, int]]:
        """Return the number, revision and size of each part."""
        return [(number, revision, len(content)) for number, (revision, content) in sorted(self.parts.items())]


Uploads: TypeAlias = Mapping[tuple[bytes, bytes], UploadState]
"""By name and id. It is replaced, never changed."""
ABANDONED_SECONDS = 4
"""When simulated servers let a multipart upload expire. Real ones wait for longer than a run lasts."""
IDLE_SECONDS = 20
"""The same for a staging that gets no further piece."""
RENAMES_FOLLOWED = 16
CLIENT_REMEMBERED_US = 3_600_000_000
NEVER_WAS = FileState(0, 0, b"", 0, 0)


@attrs.frozen(slots=True)
class Applied:
    """A proposal and its outcome."""

    index: int
    proposal: Proposal
    """With the content of its upload, if that was complete."""
    outcome: Outcome
    client: bytes
    """The name under which it is recorded."""
    is_repetition: bool
    """Whether a change was sent again, and changed nothing."""
    receipt: bytes | None = None
    """What the store returns instead of the outcome, if the idempotency key was used before."""

    @property
    def result(self) -> int | Error:
        """The outcome, without the position in a transaction."""
        return self.outcome.error if isinstance(self.outcome, Aborted) else self.outcome


@attrs.frozen(slots=True)
class Moment:
    """The last version, the kept versions and what is public, from one log index until the next moment."""

    index: int
    version: int
    kept: KeptModel
    buckets: Mapping[bytes, bytes] = attrs.Factory(dict)
    has_users: bool = False

    def oldest(self, name: bytes, at: int, *, is_prefix: bool) -> int:
        """Return 0 if a file or a prefix has to be readable at a version, and else from which one on it has to be."""
        gaps = self.kept.unknown(name, is_prefix=is_prefix) or [range(self.version)]
        return max(gap.stop for gap in gaps) if any(at in gap for gap in gaps) else 0


class FilesModel:
    """See the module's docstring."""

    def __init__(self, promised: Mapping[tuple[int, int], bytes] = {}) -> None:  # noqa: PLR0915 - half are docstrings
        """Begin with no files at version 0. ``promised`` has the bytes that uploads have sent, by size and checksum."""
        self._promised = promised
        self.version = 0
        self.first_version = 1
        """Earlier ones belong to an earlier cluster."""
        self.last_forgotten = 0
        """The history may drop content up to this version, because disks were full."""
        self.forgotten_deletes: set[int] = set()
        """For the same reason, it may drop what these changes have deleted."""
        self.cluster_version = PREVIOUS_VERSION
        self._ttls: dict[int, int] = {}
        """For each removal of an expiring file, by version: the seconds that the file gets if it comes back."""
        self._expired_elsewhere: set[int] = set()
        """The deletions by which files were renamed that have expired since."""
        self._former_locks: dict[bytes, FileState] = {}
        """The older locks that the current proposal makes permanent."""
        self._proposal_version = 0
        """The version with which the current proposal begins."""
        self.clock_us = 0
        self.last_backup_us = 0
        self.first_date_us = self.first_date_index = 0
        """The first batch with a date. Files without one are shown with that date."""
        self.past: defaultdict[bytes, list[FileState]] = defaultdict(lambda: [NEVER_WAS])
        """All states of each file, oldest first."""
        self.steps: defaultdict[bytes, list[Step]] = defaultdict(list)
        """All proposals that have named or changed each file, also the refused ones."""
        self.causes: dict[int, Step] = {}
        """The step that has made each version. An expiry has none."""
        self.over_quota: set[bytes] = set()
        """The names of the clients that a quota has refused."""
        self.users = UsersModel()
        self.leases = LeasesModel()
        self.uploads: Uploads = {}
        self._past_uploads: list[tuple[int, Uploads]] = [(0, self.uploads)]
        """What they were from each index on."""
        self.changes: dict[int, PastChange] = {}
        """By version."""
        self.replaced: dict[int, tuple[int, bytes]] = {}
        """By version: the next change of its file, and its content."""
        self.last_states: dict[int, FileState] = {}
        """How each of these versions was at its end. Tags and flags can change without a new version."""
        self.links: set[int] = set()
        """The changes that have copied or renamed a file."""
        self.moved: dict[int, int] = {}
        """By version: the change that has renamed it, or has copied equal content over it."""
        self.equal_copies: set[int] = set()
        """The copies from another file among these. Servers see no equality in large content of different blobs."""
        self.assembled: set[bytes] = set()
        """The content of completed multipart uploads and of edited large files. Even if short, it may be in blobs."""
        self.edits: set[int] = set()
        """The patches and truncations that have kept some of their file. What they replace has its own budget."""
        self.transactions: list[range] = []
        """The versions that were given out together. A single change or expiry is a transaction of its own."""
        self.kept = KeptModel()
        self.buckets: Mapping[bytes, bytes] = {}
        """The settings of each bucket that has any. The mapping is replaced, never changed."""
        self._has_new_tags = False
        self._moments = [Moment(0, 0, KeptModel())]
        self._effects: list[Effect] = []
        """The changes of the current proposal that rules apply to."""
        self._exempt: list[Effect] = []
        """The reverts of the current proposal, which only an exceeded quota refuses."""
        self._quotas: dict[bytes, tuple[int, int]] = {}
        """The most bytes and files for each prefix, 0 for any number."""
        self._keeps_access = False
        self._credential = 0
        self._client = b""
        """Who makes the current change."""
        self._date_us = 0
        self.date_offset_us: int | None = None
        """How far the last proposed date was ahead of the clock; None before the first."""
        self.lifecycles: dict[bytes, tuple[LifecycleRule, ...]] = {}
        self._undo: dict[bytes, tuple[int, FileState]] = {}
        """How many states each file had before the current proposal changed it, and the last of them."""
        self._expiring: set[bytes] = set()
        self._staged: dict[tuple[int, int], tuple[c.StagePiece | c.StageBlob, ...]] = {}
        self._staged_at_us: dict[tuple[int, int], int] = {}
        """When each staging got its last piece."""
        self.expired_stagings: set[tuple[int, int]] = set()
        self._clients: dict[tuple[bytes, bytes], tuple[int, Outcome, int]] = {}
        """The number, outcome and time of each client's last change, by its user and its own name."""
        self._receipts: dict[tuple[bytes, bytes], tuple[bytes, int]] = {}
        """The note and outcome of the first success, by user and idempotency key. No run outlasts a key."""

    def advance(self, index: int, clock_us: int) -> None:
        """Advance the time, and let files expire. Time never goes back."""
        self.clock_us = max(self.clock_us, clock_us)
        self.leases.advance(self.clock_us)
        self.users.advance(self.clock_us)
        for key in [*self._staged]:
            if self._staged_at_us[key] + IDLE_SECONDS * 1_000_000 <= self.clock_us:
                del self._staged[key]
                self.expired_stagings.add(key)
        if any(upload.deadline_us <= self.clock_us for upload in self.uploads.values()):
            self.uploads = {key: each for key, each in self.uploads.items() if each.deadline_us > self.clock_us}
            self._past_uploads.append((index, self.uploads))
        if not self._expiring:
            return
        due = [name for name in self._expiring if self.past[name][-1].deadline_us <= self.clock_us]
        for name in sorted(due, key=lambda name: (self.past[name][-1].deadline_us, self.past[name][-1].version)):
            self._record(index, EventKind.EXPIRE, name, NEVER_WAS, b"")
            self.transactions.append(range(self.version, self.version + 1))
            effect = self._effects.pop()
            self._move_date(effect.old.deadline_us)
            if effect.ttl is not None:
                effect = effect._replace(ttl=_whole_seconds(self._date_us - effect.old.modified_us))
            for former, entry in self.kept.sharing_deadline(effect.old)[:RENAMES_FOLLOWED]:
                if tombstone := self.kept.tombstone_of(former, entry):
                    self._expired_elsewhere.add(tombstone.id)
            self._keep(effect, self.version, effect.old.deadline_us)
            self._note_ttl(self._date_us - effect.old.modified_us)
        self._note_moment(index)

    def _seen_by_rules(self, effect: Effect) -> Effect | None:
        return self.kept.without_locks(effect) if self.cluster_version >= LOCKS_NOT_KEPT_SINCE else effect

    def _keep(self, effect: Effect, since: int, clock_us: int) -> None:
        if self.cluster_version >= LOCKS_NOT_KEPT_SINCE and self.kept.is_unkept_lock(effect.name, effect.old):
            self.kept.note_lock_gone(effect.name, effect.old.version)
        if seen := self._seen_by_rules(effect):
            self.kept.record(seen, since, clock_us)

    def apply(self, index: int, clock_us: int, session: int, payload: bytes, count: int | None = None) -> list[Applied]:
        """Execute a batch, and return the outcome of each proposal. Those after ``count`` are postponed."""
        self.advance(index, clock_us)
        proposals, date_us = batch_in(payload)
        if payload:  # A withdrawn batch only advances the clock.
            self._move_date(self.clock_us, date_us)
        if self._date_us and not self.first_date_us:
            self.first_date_us = self._date_us
            self.first_date_index = index
        applied = [self._execute(index, session, self._with_upload(session, each)) for each in proposals[:count]]
        if self.uploads is not self._past_uploads[-1][1]:
            self._past_uploads.append((index, self.uploads))
        self._note_moment(index)
        return applied

    def _move_date(self, clock_us: int, proposed_us: int = 0) -> None:
        """Date a change. A server that is behind, or has just started, may propose no date."""
        if self.date_offset_us is None:
            self._date_us = proposed_us or self._date_us
        else:
            self._date_us = max(self._date_us, proposed_us or clock_us + self.date_offset_us)
        if proposed_us:
            self.date_offset_us = proposed_us - clock_us
            self.kept.times.note_offset(self.date_offset_us)
        self.kept.times.clock_us = clock_us
        self.kept.times.date_us = self._date_us

    @property
    def _protecting(self) -> Protecting:
        is_admin = self.users.may_administer(self._credential)
        return Protecting(self.kept, self.present, self.version, is_admin, self._credential == BY_SERVER)

    def _ends_lifecycle(self, name: bytes) -> bool:
        """Return whether a rule's date has come for a file. No run lasts long enough for the days of a rule."""
        bucket, slash, key = name.partition(b"/")
        rules = self.lifecycles.get(bucket + slash, ()) if key else ()
        file = self.past[name][-1]
        written_us = file.modified_us or self.first_date_us
        if any(it.days and it.expiry_us(written_us) <= self._date_us for it in rules):
            raise Violation(f"a wrong clock has made {name!r} old enough for a lifecycle rule")
        return not file.is_held_lock and any(0 < it.date_us <= self._date_us for it in rules)

    def _note_moment(self, index: int) -> None:
        last = self._moments[-1]
        now = Moment(last.index, self.version, self.kept, self.buckets, bool(self.users.credentials))
        if now != last or self._has_new_tags:
            if last.index == index:
                self._moments.pop()  # States within an entry are invisible.
            kept = self.kept.copy() if last.kept != self.kept else last.kept
            self._moments.append(attrs.evolve(now, index=index, kept=kept))
            self._has_new_tags = False

    def moments_since(self, index: int) -> list[Moment]:
        """Return the moment after an entry, and all later ones."""
        return self._moments[bisect_right(self._moments, index, key=lambda moment: moment.index) - 1 :]

    def moment_at(self, index: int) -> Moment:
        """Return the moment after an entry."""
        return self._moments[bisect_right(self._moments, index, key=lambda moment: moment.index) - 1]

    def files_at(self, prefix: bytes, at: int, kept: KeptModel | None = None) -> dict[bytes, FileState]:
        """Return the files with a prefix after the transaction that has a version, whether or not they were kept."""
        last = next((versions[-1] for versions in reversed(self.transactions) if at in versions), at)
        files = {change.name: change.left for version, change in self.changes.items() if version <= last}
        if kept is None:
            kept = self.kept
        return {
            name: kept.shown(name, file, at, lambda version: self.changes[version].left)
            for name, file in files.items()
            if file.version and name.startswith(prefix) and not kept.hides(name, file, at)
        }

    def uploads_since(self, index: int) -> list[tuple[int, Uploads]]:
        """Return the multipart uploads after an entry and after each later one that changed them, with its index."""
        return self._past_uploads[bisect_right(self._past_uploads, index, key=lambda past: past[0]) - 1 :]

    def _with_upload(self, session: int, proposal: Proposal) -> Proposal:
        """Use up a proposal's staging, and replace it by its content if that is complete."""
        staged = proposal.staged
        if staged is None:
            return proposal
        steps = self._staged.pop((session, staged.number), None)
        if steps is None:
            return proposal
        sizes = staged.sizes or (_staged_bytes(steps),)
        if sum(sizes) != _staged_bytes(steps):
            return proposal
        pieces = [self._promised[it.size, it.checksum] if isinstance(it, c.StageBlob) else bytes_in(it) for it in steps]
        shares = zip(proposal.commands, sizes, strict=True)
        read = BytesIO(b"".join(pieces)).read
        commands = tuple(replace(command, content=read(size)) if size else command for command, size in shares)
        return attrs.evolve(proposal, commands=commands, staged=None)

    def _execute(self, index: int, session: int, proposal: Proposal) -> Applied:
        author = proposal.author or ANONYMOUS
        once = proposal.once
        self._keeps_access = proposal.keeps_access
        self._credential = author.credential
        self._client = client = author.name if author.credential or not self.users.credentials else b""
        user = author.name if author.credential else b""
        key = (user, once.client if once else b"")
        version = self.version
        self._undo = {}
        outcome: Outcome | None = None
        if isinstance(once, c.KeyedId):
            if key in self._receipts:
                note, first = self._receipts[key]
                self._client = b""
                return Applied(index, proposal, first, client, is_repetition=True, receipt=b"%b %d" % (note, first))
        elif once is not None:
            outcome = self._known_outcome(key, once.number)
        is_repetition = outcome is not None
        if outcome is None:
            outcome = self._denial(author.credential, proposal)
            if outcome is None:
                outcome = self._run_within_quotas(index, session, proposal)
            if isinstance(once, c.KeyedId):
                if isinstance(outcome, int):
                    self._receipts[key] = once.note, outcome
            elif once is not None and outcome != STAGING_LOST and self.users.is_known(client, author.credential):
                self._clients[key] = once.number, outcome, self.clock_us
        for name in {*map(name_in, proposal.commands), *self._undo}:
            after = self.past.get(name, [NEVER_WAS])[-1]
            _, before = self._undo.get(name, (0, after))
            self.steps[name].append(Step(index, self.clock_us, before, after, proposal, outcome))
        for new_version in range(version + 1, self.version + 1):
            self.causes[new_version] = self.steps[self.changes[new_version].name][-1]
        self._client = b""
        return Applied(index, proposal, outcome, client, is_repetition=is_repetition)

    def _denial(self, credential: int, proposal: Proposal) -> Outcome | None:
        """Return the outcome if the client lacks a permission. Valid clients may read; the operator administers."""
        for position, command in enumerate(proposal.commands):
            needs_admin = isinstance(command, c.SetRule | c.SetLifecycle | c.Purge | c.DeleteVersion | c.SetBucket)
            needs_admin |= isinstance(command, c.LockRule | c.SetObjectLock)
            if isinstance(command, c.SetTags):
                current = self.past[command.name][-1]
                tagged = self.kept.version_of(command.name, command.version, current)
                needs_admin = tagged is not None and tagged is not current
            may_write = all(self.users.may_write(self._client, credential, name) for name in _written_by(command))
            if isinstance(command, c.SetLocks) and self._locks_for_writing(command):
                may_write = self.users.may_write(self._client, credential, self._locked_file(command) or command.name)
            needs_user = isinstance(command, c.CheckPrefix | c.CheckIdentity | _Locking)
            lacks_user = needs_user and not self.users.is_known(self._client, credential)
            lacks_admin = needs_admin and not self.users.may_administer(credential)
            if not may_write or lacks_user or lacks_admin:
                return Aborted(DENIED, position) if proposal.is_transaction else DENIED
        return None

    def _run_within_quotas(self, index: int, session: int, proposal: Proposal) -> Outcome:
        """Run all commands. Undo them if one is refused, or if they add to what exceeds a quota afterwards."""
        if proposal.staged is not None:
            return STAGING_LOST
        version = self.version
        self._proposal_version = version + 1
        self._former_locks = {}
        expiring = {*self._expiring}
        uploads = self.uploads
        used = {prefix: self._used(prefix) for prefix in self._quotas}
        outcome: int | Error = 0
        position = 0
        for position, command in enumerate(proposal.commands):  # noqa: B007 - it is needed afterwards
            outcome = self._run(index, session, command)
            if not isinstance(outcome, int):
                break
        is_admin = self.users.may_administer(proposal.author.credential if proposal.author else 0)
        exceeded = [it for it in used if self._exceeds_quota(it, used[it], is_admin=is_admin)]
        if isinstance(outcome, int) and exceeded:
            outcome = OVER_QUOTA_KEPT if any(map(self.kept.overlaps, exceeded)) else OVER_QUOTA
            self.over_quota.add((proposal.author or ANONYMOUS).name)
        effects, self._effects = self._effects, []
        self._exempt = []
        if isinstance(outcome, int):
            for name, lock in self._former_locks.items():
                self.kept.adopt(name, lock, self.clock_us)
            for effect in effects:
                self._keep(effect, version + 1, self.clock_us)
            for command in proposal.commands:
                if isinstance(command, c.ProtectNew):
                    self._protecting.protect_new(command)
            if versions := range(version + 1, self.version + 1):
                self.transactions.append(versions)
            if not proposal.is_transaction:
                return outcome
            self._note_lease(proposal.commands)
            return self.version
        self.version = version
        self._expiring = expiring
        self.uploads = uploads
        for name, (states, last) in self._undo.items():
            self.past[name][states - 1 :] = [last]
            self.replaced.pop(last.version, None)
            self.moved.pop(last.version, None)
        return Aborted(outcome, position) if proposal.is_transaction else outcome

    def _exceeds_quota(self, prefix: bytes, earlier: tuple[int, int], *, is_admin: bool) -> bool:
        """Return whether the current proposal grows a prefix beyond its quota. ``earlier`` is its usage before."""
        seen = [self._seen_by_rules(it) for it in self._effects if it.name.startswith(prefix)]
        growth = self.kept.growth([it for it in seen if it is not None])
        columns = zip(earlier, self._used(prefix), growth, self.kept.charges(prefix), self._quotas[prefix], strict=True)
        was_exceeded = False
        grows_beyond = False
        for old, new, added, kept, limit in columns:  # First the bytes, then the files.
            if not limit:
                continue
            before = old + kept
            after = new + added + kept
            if before > limit:
                was_exceeded = True
            if after > max(before, limit):
                grows_beyond = True
        only_reverts = bool(self._exempt) and all(it in self._exempt for it in self._effects if it.new.version)
        if only_reverts and (is_admin or not was_exceeded):
            return False
        return grows_beyond

    def _used(self, prefix: bytes) -> tuple[int, int]:
        """Return the bytes and the number of the files and multipart uploads with a prefix."""
        sizes = [len(state.content) for name, state in self.present().items() if name.startswith(prefix)]
        sizes += [upload.size for (name, _), upload in self.uploads.items() if name.startswith(prefix)]
        return sum(sizes), len(sizes)

    def _record(self, index: int, what: EventKind, name: bytes, new: FileState, written: bytes) -> int:
        """Make the change that has the next version, and return that."""
        old = self.past[name][-1]
        self.version += 1
        self.replaced.pop(self.version, None)  # An undone change may have had this version.
        self.moved.pop(self.version, None)
        self.links.discard(self.version)
        self.edits.discard(self.version)
        self.equal_copies.discard(self.version)
        if old.version:
            self.replaced[old.version] = self.version, old.content
            self.last_states[old.version] = old
        self._ttls.pop(self.version, None)
        if what is EventKind.DELETE and old.deadline_us:
            self._note_ttl(old.deadline_us - self.clock_us)
        left = self._become(index, name, new, 0 if new is NEVER_WAS else self.version)
        if what is EventKind.EXPIRE:
            left = attrs.evolve(left, clock_us=old.deadline_us)
        self.changes[self.version] = PastChange(what, name, written, self._client, left)
        ttl = None
        if self.cluster_version >= KEPT_DEADLINES_SINCE:
            ttl = _whole_seconds(old.deadline_us - self.clock_us) if old.deadline_us else 0
        effect = Effect(name, old, left, self.version, self._client, what is EventKind.APPEND, ttl=ttl)
        if what is EventKind.DELETE and old.renamed_us and self.cluster_version >= RENAMES_FOLLOWED_SINCE:
            effect = effect._replace(is_discarded=True)
        self._effects.append(effect)
        return self.version

    def _link(self, index: int, name: bytes, new: FileState, *, is_moved: bool) -> int:
        """Make a change that shares the content of the version that ``new`` has."""
        version = self._record(index, EventKind.WRITE, name, new, new.content)
        self.links.add(version)
        if is_moved:
            self.moved[new.version] = version
        return version

    def _known_outcome(self, client: tuple[bytes, bytes], number: int) -> Outcome | None:
        """Return the outcome of a change that isn't made because of its number; None if it is made."""
        last, outcome, made_at_us = self._clients.get(client, (0, 0, 0))
        if not last or self.clock_us - made_at_us >= CLIENT_REMEMBERED_US:
            return None if number == 1 else OutcomeUnknown(Reason.CLIENT_UNKNOWN)
        if number < last:
            return Invalid(Reason.NUMBER_PASSED, (last,))
        return outcome if number == last else None

    @property
    def clients(self) -> int:
        """How many clients have numbered a change in the last hour. Each idempotency key counts as one."""
        ages_us = [self.clock_us - made_at_us for _, _, made_at_us in self._clients.values()]
        return sum(age_us < CLIENT_REMEMBERED_US for age_us in ages_us) + len(self._receipts)

    def skip_versions(self, index: int, last: int) -> None:
        """Begin a new history after this version."""
        self.changes = {version: it for version, it in self.changes.items() if version <= self.version}  # Not undone.
        if self.kept.rules:
            self.kept.skipped += (range(self.version + 1, last),)
        self.version = last
        self.first_version = last + 1
        self._note_moment(index)

    def end_session(self, session: int) -> list[int]:
        """Drop the uploads of a session, and return their sizes."""
        return [_staged_bytes(self._staged.pop(key)) for key in [*self._staged] if key[0] == session]

    def state_at(self, name: bytes, index: int) -> FileState:
        """Return the state of a file after an entry."""
        past = self.past.get(name, [NEVER_WAS])
        return past[bisect_right(past, index, key=lambda state: state.index) - 1]

    def present(self) -> dict[bytes, FileState]:
        """Return all files that exist now."""
        return {name: past[-1] for name, past in self.past.items() if past[-1].version}

    def _run(self, index: int, session: int, command: Command) -> int | Error:  # noqa: C901 - one case for each command
        if isinstance(command, _Change):
            if error := _refusal(command, self.past[command.name][-1]):
                return error
            return self._change_file(index, command)
        if isinstance(command, UploadCommand):
            return self._change_upload(index, command)
        if isinstance(command, KeptCommand | c.RemoveDue):
            return self._run_kept(index, command)
        if isinstance(command, ProtectingCommand):
            return self._protecting.run(command) or 0
        if isinstance(command, c.RemoveDueVersions):
            for name, version in map(bytes.split, command.versions.splitlines()):
                self._remove_if_due(name, int(version))
            return 0
        if isinstance(command, _Locking):
            return self._run_locking(command)
        match command:
            case c.CheckIdentity() | c.SetAttributes():
                return self._use_identity(index, command)
            case c.Patch() | c.Truncate():
                return self._edit(index, command)
            case c.AddToCounter():
                return self._add_to_counter(index, command)
            case c.CheckPrefix():
                return self._check_prefix(command)
            case c.Check():
                return _refusal(command, self.past[command.name][-1]) or 0
            case c.Copy() | c.Rename():
                return self._copy_or_rename(index, command)
            case c.RenameAll() | c.DeleteAll():
                return self._change_folder(index, command)
            case c.SetUser():
                return self.users.set(command.name, is_new=not command.exists, text=bytes_in(command))
            case c.ReplaceSecret():
                return self.users.replace_token(command.name, self.clock_us + command.keep_seconds * 1_000_000)
            case c.RevokeSecrets():
                return self.users.revoke(command.name)
            case c.RemoveUser():
                return self.users.remove(command.name)
            case c.NoteBackup():
                self.last_backup_us = self._date_us
            case c.SetBucket():
                return self._set_bucket(command)
            case c.SetTags():
                return self._set_tags(index, command)
            case c.SetQuota():
                self._quotas[command.name] = command.bytes_max, command.files_max
            case c.ForgetContent():
                self.last_forgotten = max(self.last_forgotten, min(command.last_version, self.version))
            case c.ForgetDeleted():
                self.forgotten_deletes.update(range(command.first_version, command.last_version + 1))
            case c.StagePiece() | c.StageBlob() | c.DropStaging() | c.CopyStaging():
                self._change_staging(session, command)
            case _ if not isinstance(command, _Housekeeping):
                raise Violation(f"the log has a command that no simulated client sends: {command}")
        return 0

    def _change_staging(
        self, session: int, command: c.StagePiece | c.StageBlob | c.DropStaging | c.CopyStaging
    ) -> None:
        key = session, command.staging
        match command:
            case c.StagePiece() | c.StageBlob():
                self._staged[key] = (*self._staged.get(key, ()), command)
                self._staged_at_us[key] = self.clock_us
            case c.DropStaging():
                self._staged.pop(key, None)
            case c.CopyStaging():
                target = session, command.target
                if key in self._staged:
                    self._staged[target] = self._staged[key]
                    self._staged_at_us[target] = self.clock_us
                if key in self.expired_stagings:
                    self.expired_stagings.add(target)

    def _overwriting(self, name: bytes, new: Attributes) -> Attributes:
        """Add the attributes that survive an overwrite."""
        old = self.past[name][-1].attributes if self._keeps_access else ()
        surviving = {key: text for key, text in old if text.isdecimal() and _is_lasting(key, text)}
        return tuple(sorted((surviving | dict(new)).items()))

    def _change_file(self, index: int, command: _Change) -> int:
        name = command.name
        content = bytes_in(command)
        old = self.past[command.name][-1]
        exptime = getattr(command, "exptime", KEEP_EXPTIME)
        deadline_us = old.deadline_us if exptime == KEEP_EXPTIME else self._deadline(exptime)
        flags = old.flags & getattr(command, "keep_flags", old.flags) | getattr(command, "add_flags", 0)
        kept = self._after_edit(name, deadline_us)
        match command:
            case c.Touch() | c.Fetch():
                touched = attrs.evolve(old, deadline_us=deadline_us, flags=flags)
                return self._touch(index, name, touched)
            case c.Delete():
                self._record(index, EventKind.DELETE, name, NEVER_WAS, b"")
                return 0
            case c.Write() | c.Cas():
                flags = flags_of(command.attributes)
                kept = self._overwriting(name, attributes_in(command))
                if exptime == KEEP_EXPTIME:
                    kept = self._as_kept_data(name, kept, deadline_us)
            case c.Prepend():
                content += old.content
            case c.Increment():
                content = b"%d" % (max(int(old.content) + int(command.amount), 0) % (1 << 64))
        appends = isinstance(command, (c.Append, c.Extend))
        new = FileState(0, 0, old.content + content if appends else content, deadline_us, 0, flags, kept, self._date_us)
        if not isinstance(command, c.Write | c.Cas):
            new = attrs.evolve(new, made_by=old.identity, touched=old.touched, former_identity=old.former_identity)
        elif deadline_us and exptime == KEEP_EXPTIME and self.cluster_version >= KEPT_DEADLINES_SINCE:
            was_renamed = old.renamed_us or self.kept.former_names(old)
            new = attrs.evolve(new, former_identity=old.identity if was_renamed else old.former_identity)
        return self._record(index, EventKind.APPEND if appends else EventKind.WRITE, name, new, content)

    def _after_edit(self, name: bytes, deadline_us: int) -> Attributes:
        attributes = self._as_kept_data(name, self.past[name][-1].attributes, deadline_us)
        return tuple((key, text) for key, text in attributes if key != "mtime" and not key.startswith("checksum-"))

    def _as_kept_data(self, name: bytes, attributes: Attributes, deadline_us: int) -> Attributes:
        is_kept = self.kept.state_for(name) is RuleState.KEEPING
        if deadline_us and is_kept and self.cluster_version >= LOCKS_NOT_KEPT_SINCE:
            return tuple(pair for pair in attributes if pair != LOCK_MARK)
        return attributes

    def _touch(self, index: int, name: bytes, new: FileState) -> int:
        old = self.past[name][-1]
        has_rule = self.kept.unknown(name, is_prefix=False) is not None
        if not new.deadline_us:
            new = attrs.evolve(new, touched=(0, 0))
            if old.deadline_us and has_rule and self.cluster_version >= KEPT_DEADLINES_SINCE:
                new = attrs.evolve(new, persisted=(self._proposal_version, self._date_us))
        elif not old.deadline_us and self.cluster_version >= KEPT_DEADLINES_SINCE:
            new = attrs.evolve(new, touched=(self._proposal_version, self._date_us) if has_rule else (0, 0))
        if old.began_as_lock and not new.deadline_us and self.cluster_version >= LOCKS_NOT_KEPT_SINCE:
            if old.version < self._proposal_version:
                self._former_locks[name] = old
            self._effects = [it._replace(new=new) if it.version == old.version else it for it in self._effects]
        return self._become(index, name, new, old.version).version

    def _add_to_counter(self, index: int, command: c.AddToCounter) -> int | Error:
        old = self.past[command.name][-1]
        if old.counter is None:
            return Invalid(Reason.NOT_A_COUNTER)
        total = old.counter + command.amount
        if total not in COUNTER_RANGE:
            return Invalid(Reason.COUNTER_OVERFLOW)
        content = b"%d" % total
        deadline_us = old.deadline_us if old.version else self._deadline(command.exptime)
        attributes = self._after_edit(command.name, deadline_us)
        new = FileState(0, 0, content, deadline_us, 0, old.flags, attributes, self._date_us, made_by=old.identity)
        new = attrs.evolve(new, touched=old.touched, former_identity=old.former_identity)
        return self._record(index, EventKind.WRITE, command.name, new, content)

    def _edit(self, index: int, command: c.Patch | c.Truncate) -> int | Error:
        old = self.past[command.name][-1]
        data = bytes_in(command)
        if not old.version:
            return NOT_FOUND
        offset = command.offset if isinstance(command, c.Patch) else command.size
        if offset + len(data) > max(command.size_max, len(old.content)):
            return TOO_LARGE
        rest = old.content[offset + len(data) :] if isinstance(command, c.Patch) else b""
        content = old.content[:offset].ljust(offset, b"\0") + data + rest
        attributes = _merged(self._after_edit(command.name, old.deadline_us), command.attributes)
        new = FileState(0, 0, content, old.deadline_us, 0, old.flags, attributes, self._date_us, made_by=old.identity)
        new = attrs.evolve(new, touched=old.touched, former_identity=old.former_identity)
        is_large = max(len(old.content), len(content)) > PIECE_BYTES
        leaves_large_gap = offset - len(old.content) > LOOSE_ZEROS_MAX
        if content and (is_large or leaves_large_gap or old.content.startswith(tuple(self.assembled))):
            self.assembled.add(content)
        if data and offset == len(old.content):
            self._record(index, EventKind.APPEND, command.name, new, data)
        else:
            self._record(index, EventKind.WRITE, command.name, new, content)
            if old.content and (offset or rest):
                self.edits.add(self.version)
        # Rules don't keep what a file was between two commands of a transaction if the second is a patch.
        if earlier := next((it for it in self._effects if it.version == old.version), None):
            self._effects.remove(earlier)
            last = self._effects.pop()
            is_append = earlier.is_append and last.is_append
            self._effects.append(
                earlier._replace(new=last.new, version=last.version, is_append=is_append, only_times=False)
            )
        return self.version

    def _use_identity(self, index: int, command: c.CheckIdentity | c.SetAttributes) -> int | Error:
        file = self.past[command.name][-1]
        if not file.version:
            return NOT_FOUND
        if isinstance(command, c.CheckIdentity):
            return 0 if file.identity == command.identity else WrongVersion(file.version)
        new = attrs.evolve(file, attributes=_merged(file.attributes, command.attributes), made_by=file.identity)
        version = self._link(index, command.name, new, is_moved=True)
        is_locked = self.kept.protections.applying_to(command.name)
        only_times = all(key in ("atime", "ctime", "mtime") for key, _ in {*file.attributes} ^ {*new.attributes})
        self._effects[-1] = self._effects[-1]._replace(is_append=True, only_times=only_times and not is_locked)
        return version

    def _run_locking(self, command: _Locking) -> int | Error:
        user = self._client if self.users.credentials else b""
        if isinstance(command, c.CheckUnlocked):
            is_held = self.past.get(command.name, [NEVER_WAS])[-1].is_held_lock
            if is_held:
                return in_use(command.name, "the holder of that lock")
            return self._in_use(command.name) or 0
        if isinstance(command, c.CheckLease):
            return self.leases.refusal(command.lease, user) or 0
        if isinstance(command, c.SetLease):
            return self.leases.set_lease(command, user, self.clock_us, self.version) or self.version
        if isinstance(command, c.ResumeLease):
            versions = {it.identity: it.version for it in self.present().values()}
            for name, file in self.present().items():
                wal = self.past.get(name + b"-wal", [file])[-1]
                versions[file.identity] = max(file.version, wal.version)
            return self.leases.resume(command, user, self.clock_us, self.version, versions) or self.version
        return self.leases.set_locks(command, user, exists=bool(self._locked_file(command))) or self.version

    def _note_lease(self, commands: tuple[c.Command, ...]) -> None:
        """Tell the leases about a transaction that has succeeded."""
        if commands and isinstance(commands[0], c.CheckLease):
            checked = {it.identity for it in commands if isinstance(it, c.CheckIdentity)}
            removed = checked - {it.identity for it in self.present().values()}
            self.leases.note_transaction(commands[0].lease, self.version, removed)

    def _locked_file(self, command: c.SetLocks) -> bytes:
        """Return the name of the file that a command leads to; empty if there is none."""
        files = (name for name, it in self.present().items() if it.made_by or name == command.name)
        return next((name for name in files if self.past[name][-1].identity == command.identity), b"")

    def _locks_for_writing(self, command: c.SetLocks) -> bool:
        is_shared = all(span.mode is Mode.SHARED for span in parse_spans(bytes_in(command)))
        return not is_shared and self.leases.adds_locks(command)

    def _set_bucket(self, command: c.SetBucket) -> int | Error:
        checksum = zlib.crc32(self.buckets.get(command.name, b""))
        if command.if_checksum not in (ANY_VERSION, checksum):
            return WrongVersion(checksum)
        self.buckets = {name: text for name, text in {**self.buckets, command.name: bytes_in(command)}.items() if text}
        return 0

    def _set_tags(self, index: int, command: c.SetTags) -> int | Error:
        """Change the tags of a version. They belong to the version, so its past has the new ones too."""
        name = command.name
        current = self.past[command.name][-1]
        tags = bytes_in(command).decode()
        wanted = current.version if command.version == ANY_VERSION else command.version
        file = self.kept.version_of(name, wanted, current)
        if file is None:
            return NOT_FOUND
        merged = dict(file.attributes) | {TAGS: tags}
        if not tags:
            del merged[TAGS]
        attributes = tuple(sorted(merged.items()))
        entry = self.kept.find(name, file.version)
        is_locked = self.kept.protections.locked_rules(name)
        if is_locked and file is current and not self.kept.is_unkept_lock(name, file):
            return self._use_identity(index, c.SetAttributes(name, ((TAGS, tags),)))
        if is_locked and file is not current and entry and (error := self._protecting.refusal([(name, entry)])):
            return error
        self._has_new_tags = True
        if file is current:
            self._become(index, name, attrs.evolve(file, attributes=attributes), file.version)
        else:
            tagged = attrs.evolve(file, attributes=attributes)
            self.kept.entries[name] = tuple(
                other._replace(file=tagged) if other is entry else other for other in self.kept.of(name)
            )
        for version in {file.version, entry.id if entry else file.version} & self.changes.keys():
            change = self.changes[version]
            self.changes[version] = change._replace(left=attrs.evolve(change.left, attributes=attributes))
        return file.version

    def _copy_or_rename(self, index: int, command: c.Copy | c.Rename) -> int | Error:
        file = self.past[command.name][-1]
        if not file.version:
            return NOT_FOUND
        if isinstance(command, c.Rename):
            self._move(index, {command.name: command.target})
            return self.past[command.target][-1].version
        if not command.keeps_attributes:
            file = attrs.evolve(file, flags=flags_of(command.attributes), attributes=attributes_in(command))
        file = attrs.evolve(file, attributes=self._overwriting(command.target, file.attributes))
        copy = self._rewritten(file, deadline_us=0)
        old = self.past[command.target][-1]
        if old.version and old.content == file.content:
            version = self._link(index, command.target, attrs.evolve(copy, version=old.version), is_moved=True)
            if command.target != command.name:
                self.equal_copies.add(version)
            return version
        return self._link(index, command.target, copy, is_moved=False)

    def _change_folder(self, index: int, command: c.RenameAll | c.DeleteAll) -> int | Error:
        """Rename or delete by prefix. No simulated client gets near the limits for files and prefixes."""
        names = self._names_with(command.name)
        moves = dict.fromkeys(names, b"")
        if isinstance(command, c.RenameAll):
            existing = self._names_with(command.target)
            if names and existing and not command.merges:
                return WrongVersion(self.past[existing[0]][-1].version)
            moves = {name: name.replace(command.name, command.target, 1) for name in names}
        if any(len(unescaped(target)) > 1024 for target in moves.values()):
            return PATH_TOO_LONG
        hides_file = any(new.endswith(b"/") and not old.endswith(b"/") for old, new in moves.items())
        if hides_file and self.cluster_version >= MARKERS_GUARDED_SINCE:
            return FILE_ONTO_FOLDER
        self._move(index, moves)
        return len(names)

    def _check_prefix(self, command: c.CheckPrefix) -> int | Error:
        names = self._names_with(command.name)
        if command.has_files:
            return 0 if names else NOT_FOUND
        if not names:
            return 0
        # The error has the version of the first file. Those that the transaction has created come last.
        created = [name for name, (_, before) in self._undo.items() if name in names and not before.version]
        older = [name for name in names if name not in created]
        first = (older + created)[0]
        return WrongVersion(self.past[first][-1].version)

    def _change_upload(self, index: int, command: UploadCommand) -> int | Error:
        """Execute a command for a multipart upload. Simulated clients send only valid numbers, and no attributes."""
        name = command.target if isinstance(command, c.CopyPart) else command.name
        key = name, command.upload
        old = self.uploads.get(key)
        others = {other: each for other, each in self.uploads.items() if other != key}
        if isinstance(command, c.BeginUpload):
            self.uploads = {**others, key: UploadState(self._deadline(ABANDONED_SECONDS))}
            return Invalid(Reason.UPLOAD_EXISTS) if old else 0
        if old is None:
            return NO_UPLOAD
        self.uploads = others
        content = bytes_in(command)
        match command:
            case c.AbortUpload():
                return 0
            case c.CompleteUpload():
                parts = [old.parts.get(int(number)) for number in content.split()]
                if not all(part and part.revision <= command.revision for part in parts):
                    return Invalid(Reason.PART_CHANGED)
                content = b"".join(part.content for part in parts if part)
                self.assembled.add(content)
                new = FileState(0, 0, content, 0, 0, 0, self._overwriting(command.name, ()), self._date_us)
                if len(content) > command.size_max:
                    return TOO_LARGE
                return self._record(index, EventKind.WRITE, command.name, new, content)
            case c.CopyPart():
                if error := _refusal(c.Check(command.name, command.if_version), self.past[command.name][-1]):
                    return error
                content = self.past[command.name][-1].content[command.start :][: command.length]
        revision = old.revision + 1
        new_parts = {**old.parts, command.number: Part(revision, content)}
        upload = UploadState(self._deadline(ABANDONED_SECONDS), revision, new_parts)
        self.uploads = {**others, key: upload}
        return TOO_LARGE if upload.size > 2 * command.size_max else revision

    def _run_kept(self, index: int, command: KeptCommand | c.RemoveDue) -> int | Error:
        kept = self.kept
        name = command.name
        match command:
            case c.SetRule():
                return self._protecting.set_rule(command) or 0
            case c.SetLifecycle():
                self.lifecycles[name] = parse_lifecycle(bytes_in(command))
                return 0
            case c.Revert() | c.CopyVersion():
                return self._copy_version(index, command)
            case c.RevertAll():
                return self._revert_all(index, command)
            case c.MarkDeleted():
                if version := self.past[name][-1].version:
                    return WrongVersion(version)
                if kept.state_for(name) is RuleState.ENDED:
                    return NOT_FOUND
                return self._record(index, EventKind.DELETE, name, NEVER_WAS, b"")
            case c.Purge():
                return self._purge(command)
            case c.DeleteVersion():
                entry = kept.find(name, command.id)
                outcome = self._protecting.clear_for_deletion(command) or self._delete_version(index, command)
                if outcome == 0 and not self._effects:
                    self._erase_one(name, entry, command.id)
                return outcome
        if not command.version:
            kept.drop_if_unused(name)
        elif command.version == self.past[name][-1].version:
            if self._ends_lifecycle(name):
                self._record(index, EventKind.DELETE, name, NEVER_WAS, b"")
        else:
            self._remove_if_due(name, command.version)
        return 0

    def _remove_if_due(self, name: bytes, version: int) -> None:
        entry = self.kept.find(name, version)
        if entry and self.kept.is_due(name, entry, self.clock_us) and not self.kept.is_protected(name, entry):
            self.kept.remove_temporary_files(name, entry)
            self.kept.remove(name, entry)

    def _copy_version(self, index: int, command: c.Revert | c.CopyVersion) -> int | Error:
        name = command.name
        current = self.past[command.name][-1]
        if current.version != command.version and name in self._undo:
            _, current = self._undo[name]  # What the transaction has replaced isn't kept yet, but can be used.
        file = self.kept.version_of(name, command.version, current)
        if file is None:
            return NOT_FOUND
        now = self.past[name][-1]
        is_revert = isinstance(command, c.Revert) or command.target == name
        is_past_lock = self._was_lock(name, file) and file.version != now.version
        if is_revert and (now.is_held_lock or is_past_lock) and self.cluster_version >= LOCKS_NOT_KEPT_SINCE:
            return Invalid(Reason.REVERT_OF_LOCK)
        if isinstance(command, c.Revert):
            revives_lock = not now.version and self._was_lock(name, file)
            if now.is_held_lock or revives_lock:
                return Invalid(Reason.REVERT_OF_LOCK)
            return self._revert(index, name, file, self._reverted_deadline(name, file))
        file = attrs.evolve(file, attributes=self._overwriting(command.target, file.attributes))
        copy = self._rewritten(file, deadline_us=0)
        if command.target == name:
            copy = self._rewritten(file, self._reverted_deadline(name, file))
        is_edit = is_revert and file.version == now.version and self.cluster_version >= KEPT_DEADLINES_SINCE
        return self._link(index, command.target, copy, is_moved=is_edit)

    def _rewritten(self, file: FileState, deadline_us: int) -> FileState:
        """Return a new file with the content and attributes of another."""
        attributes = file.attributes
        if deadline_us and self.cluster_version >= LOCKS_NOT_KEPT_SINCE:
            attributes = tuple(pair for pair in attributes if pair != LOCK_MARK)
        return FileState(0, file.version, file.content, deadline_us, 0, file.flags, attributes, self._date_us)

    def _was_lock(self, name: bytes, file: FileState) -> bool:
        """Return whether a version was written as a lock, or has the mark and no record."""
        if LOCK_MARK not in file.attributes or self.cluster_version < KEPT_DEADLINES_SINCE:
            return LOCK_MARK in file.attributes
        entry = self.kept.find(name, file.version)
        if entry is None or entry.file is None:
            return file.began_as_lock
        return not self.was_permanent(name, file, 0)

    def _note_ttl(self, duration_us: int) -> None:
        self._ttls[self.version] = _whole_seconds(duration_us)

    def _removal_of(self, name: bytes, file: FileState) -> int:
        """Return the first tombstone after a version; 0 if there is none."""
        removals = (entry.id for entry in self.kept.of(name) if entry.kind is VersionKind.TOMBSTONE)
        return next((version for version in removals if version > file.version), 0)

    def _has_expired(self, name: bytes, file: FileState) -> bool:
        removal = self._removal_of(name, file)
        is_expiry = removal in self._ttls and self.changes[removal].what is EventKind.EXPIRE
        return is_expiry or removal in self._expired_elsewhere

    def was_permanent(self, name: bytes, file: FileState, at: int) -> bool:
        """Return whether a kept version has recorded that it had no deadline at an instant."""
        entry = self.kept.find(name, file.version)
        if not (entry and entry.file):
            return False
        first_with_deadline, _ = entry.file.touched
        return entry.ttl == 0 or at < first_with_deadline

    def _own_ttl(self, name: bytes, entry: Entry) -> int:
        if entry.ttl is not None:
            return entry.ttl
        tombstone = self.kept.tombstone_of(name, entry)
        return self._ttls.get(tombstone.id, 0) if tombstone else 0

    def _reverted_deadline(self, name: bytes, file: FileState) -> int:
        current = self.past[name][-1]
        if not current.version:
            just_removed = (it.old for it in reversed(self._effects) if it.name == name and it.old.version)
            current = next(just_removed, current)
            if current.is_held_lock and self.cluster_version >= KEPT_DEADLINES_SINCE:
                current = NEVER_WAS
        if current.version:
            return current.deadline_us
        if self.cluster_version >= KEPT_DEADLINES_SINCE:
            entry = self.kept.find(name, file.version)
            return self._deadline(self._own_ttl(name, entry)) if entry and entry.file else file.deadline_us
        return self._deadline(self._ttls.get(self._removal_of(name, file), 0))

    def _revert(self, index: int, name: bytes, file: FileState, deadline_us: int) -> int:
        new = self._rewritten(file, deadline_us)
        version = self._link(index, name, new, is_moved=False)
        self._exempt.append(self._effects[-1])
        return version

    def _revert_all(self, index: int, command: c.RevertAll) -> int | Error:
        if command.at > self.version:
            return Invalid(Reason.FUTURE_VERSION, (self.version,))
        if self.kept.is_skipped(command.at):
            return Invalid(Reason.SKIPPED_VERSION, (command.at,))
        oldest = Moment(index, self.version, self.kept).oldest(command.name, command.at, is_prefix=True)
        if command.at < oldest:
            return Gone(oldest)
        files = self.files_at(command.name, command.at)
        before = self.version
        changed: dict[bytes, FileState | None] = {}
        for name in sorted({*files, *self._names_with(command.name)}, key=unescaped):
            then = files.get(name)
            now = self.past[name][-1]
            is_unchanged = now.version and then is not None and then.is_like(now)
            if is_unchanged or now.is_held_lock:
                continue
            if then is not None and not self._was_lock(name, then):
                if not self._has_expired(name, then) or self.was_permanent(name, then, command.at):
                    changed[name] = then
            elif now.version:
                changed[name] = None
        for name in changed:
            if error := self._in_use(name):
                return error
        for name, then in changed.items():
            if then is None:
                self._record(index, EventKind.DELETE, name, NEVER_WAS, b"")
            elif not self.past[name][-1].version and self.was_permanent(name, then, command.at):
                self._revert(index, name, then, 0)
            else:
                self._revert(index, name, then, self._reverted_deadline(name, then))
        return self.version - before

    def _in_use(self, name: bytes) -> Error | None:
        """Return the error if a mount has locked a file or its database. Clients that write may read all files."""
        for locked in (re.sub(rb"(?<=.)-(wal|shm|journal)$", b"", name), name):
            file = self.past[locked][-1]
            for (identity, lease), claim in sorted(self.leases.claims.items()):
                if file.version and identity == file.identity and not claim.is_orphan:
                    return in_use(locked, machine_of(lease))
        return None

    def _purge(self, command: c.Purge) -> int | Error:
        kept = self.kept
        name = command.name
        if command.version == ANY_VERSION:
            if command.is_prefix:
                names = [it for it in self.past if it.startswith(name)]
                found = kept.under(name)
            else:
                names = [name]
                found = [(name, entry) for entry in kept.of(name)]
            found = [(owner, entry) for owner, entry in found if entry.kind is not VersionKind.CURRENT]
            if error := self._protecting.refusal(found):
                return error
            del found[PURGED_AT_ONCE:]
            if len(found) < PURGED_AT_ONCE:
                self._erase(names, 1, self.version)
        else:
            entry = kept.find(name, command.version)
            version = entry.version if entry else command.version
            if version and version == self.past[name][-1].version:
                return Invalid(Reason.IS_CURRENT)
            if entry is None and not 0 < command.version < self.version:
                return NOT_FOUND
            found = [(name, entry)] if entry else []
            if error := self._protecting.refusal(found):
                return error
            self._erase_one(name, entry, command.version)
        for each in found:
            kept.purge(*each)
        return len(found)

    def _erase_one(self, name: bytes, entry: Entry | None, version: int) -> None:
        if entry is None:
            self._erase([name], version, version)
        elif entry.kind is not VersionKind.TOMBSTONE:
            self._erase([name], entry.since, entry.version)

    def _erase(self, names: list[bytes], first: int, last: int) -> None:
        """Purge the history of some files from one version to another, except for their current versions."""
        self.kept.purged |= {
            version
            for version, change in self.changes.items()
            if first <= version <= last and change.name in names
            if change.left.version not in (0, self.past[change.name][-1].version)
        }

    def _delete_version(self, index: int, command: c.DeleteVersion) -> int | Error:
        """Remove a version or a marker. If it was the latest, the entry before it takes its place."""
        kept = self.kept
        name = command.name
        file = self.past[command.name][-1]
        if entry := kept.find(name, command.id):
            kept.purge(name, entry)
            if entry.until or (file.version and entry.kind is VersionKind.TOMBSTONE):  # A lock ends no tombstone.
                return 0
        elif not file.version or file.version != command.id:
            return NOT_FOUND
        is_locked = kept.protections.locked_rules(name)
        if not is_locked:
            kept.charge_old_name(file)
        remaining = kept.of(name)
        previous = remaining[-1].file if remaining else None
        if previous:
            deadline_us = self._deadline(self._ttls.get(command.id, 0))
            has_records = self.cluster_version >= KEPT_DEADLINES_SINCE
            if remaining[-1].ttl is not None:
                deadline_us = self._deadline(remaining[-1].ttl)
            elif has_records and (entry is None or entry.since != remaining[-1].until):
                deadline_us = 0
            if file.version and not (has_records and file.is_held_lock):
                deadline_us = file.deadline_us
            if is_locked:
                self._revert(index, name, previous, deadline_us)
                return 0
            restored = attrs.evolve(previous, deadline_us=deadline_us, renamed_us=self._date_us, made_by=0)
            restored = attrs.evolve(restored, attributes=self._rewritten(previous, deadline_us).attributes)
            self._link(index, name, restored, is_moved=False)
        elif file.version:
            self._record(index, EventKind.DELETE, name, NEVER_WAS, b"")
            if is_locked:
                return 0
        self._exempt, self._effects = self._effects, []  # The point of this change is that nothing is kept of it.
        if kept.of(name):
            kept.uncover(name, self.version, self.cluster_version)
        kept.purged |= {file.version}
        if file.version and kept.unknown(name, is_prefix=False) is not None:
            kept.add_gap(name, entry.since if entry else file.version, self.version)
        return 0

    def _names_with(self, prefix: bytes) -> list[bytes]:
        return sorted(name for name, past in self.past.items() if name.startswith(prefix) and past[-1].version)

    def _move(self, index: int, moves: dict[bytes, bytes]) -> None:
        """Give files new names, or none, all at once. The writes come before the deletes."""
        arriving = {new: self.past[old][-1] for old, new in moves.items() if new not in (old, b"")}
        saving = {it.version for name, it in arriving.items() if self.past[name][-1].version or self.kept.of(name)}
        sources = {new: old for old, new in moves.items()}
        for name, file in arriving.items():
            moved = attrs.evolve(file, renamed_us=self._date_us, made_by=file.identity)
            moved = attrs.evolve(moved, persisted=(0, 0), is_undated=False)
            if not self.kept.share_rule(sources[name], name):
                moved = attrs.evolve(moved, attributes=self._as_kept_data(name, file.attributes, file.deadline_us))
            self._link(index, name, moved, is_moved=True)
        for old, new in moves.items():
            if old != new and old not in arriving:
                self._record(index, EventKind.DELETE, old, NEVER_WAS, b"")
        free = {
            arriving[new].version
            for old, new in moves.items()
            if new in arriving and self.kept.share_rule(old, new) and self._stays_under_quotas(old, new)
        }
        if self.cluster_version >= LOCKS_NOT_KEPT_SINCE:
            free -= {it.version for it in arriving.values() if it.began_as_lock}
        if self.cluster_version >= RENAMES_FOLLOWED_SINCE:
            moving = {it.version for it in arriving.values()}
            for place, effect in enumerate(self._effects):
                if effect.old.version in moving:
                    self._effects[place] = effect._replace(has_moved=True, has_saved=effect.old.version in saving)
        self._effects = [it._replace(is_renamed=True) if it.old.version in free else it for it in self._effects]

    def _stays_under_quotas(self, old: bytes, new: bytes) -> bool:
        """Return whether every quota that covers a file's old name also covers its new name."""
        prefixes = [prefix for prefix, limits in self._quotas.items() if any(limits) and old.startswith(prefix)]
        return all(new.startswith(prefix) for prefix in prefixes)

    def _deadline(self, exptime: int) -> int:
        return self.clock_us + exptime * 1_000_000 if exptime > 0 else 0

    def _become(self, index: int, name: bytes, like: FileState, version: int) -> FileState:
        past = self.past[name]
        self._undo.setdefault(name, (len(past), past[-1]))
        if past[-1].index == index:
            past.pop()  # States within an entry are invisible.
        details = like.flags, like.attributes, like.modified_us, like.renamed_us, like.made_by
        touches = like.touched, like.persisted, like.is_undated, like.former_identity
        past.append(FileState(index, version, like.content, like.deadline_us, self.clock_us, *details, *touches))
        if like.deadline_us:
            self._expiring.add(name)
        else:
            self._expiring.discard(name)
        return past[-1]


def batch_in(payload: bytes) -> tuple[list[Proposal], int]:
    """Return the proposals and the date of a batch of any cluster version. One that was withdrawn is empty."""
    if not payload:
        return [], 0
    batch = decode_batch(BytesIO(payload), SUPPORTED_VERSION)
    proposals = []
    for item in batch:
        if isinstance(item, Proposal):
            proposals.append(item)
        else:
            proposals.extend(item.proposals())
    return proposals, batch.date_us


def _staged_bytes(steps: tuple[c.StagePiece | c.StageBlob, ...]) -> int:
    return sum(step.size if isinstance(step, c.StageBlob) else len(bytes_in(step)) for step in steps)


def _is_lasting(key: str, digits: str) -> bool:
    """Return whether an attribute is an owner, or the mode of a regular file or a directory."""
    is_plain_mode = key == "mode" and stat.S_IFMT(int(digits, 8)) in (0, stat.S_IFREG, stat.S_IFDIR)
    return is_plain_mode or key in ("uid", "gid")


def _whole_seconds(duration_us: int) -> int:
    return max(-(-duration_us // 1_000_000), 1)


def _merged(old: Attributes, changes: Attributes) -> Attributes:
    unchanged = [(key, text) for key, text in old if key not in dict(changes)]
    changed = [(key, text) for key, text in changes if text]
    return tuple(sorted(unchanged + changed))


def _written_by(command: Command) -> tuple[bytes, ...]:
    """Return the names and prefixes that a command needs permission to write."""
    if isinstance(command, (c.Rename, c.RenameAll)):
        return command.name, command.target
    if isinstance(command, c.SetAttributes | c.Patch | c.Truncate | c.AddToCounter):
        return (command.name,)
    if isinstance(command, c.ProtectNew | c.SetRetention | c.SetLegalHold):
        return (command.name,)
    if isinstance(command, c.Copy | c.CopyPart | c.CopyVersion):
        return (command.target,)
    if isinstance(command, _Change | c.DeleteAll | c.SetTags | UploadCommand | KeptCommand):
        return (command.name,)
    return ()


def _refusal(command: _Change | c.Check, old: FileState) -> Error | None:
    if_version = getattr(command, "if_version", ANY_VERSION)
    creates = isinstance(command, (c.Write, c.Append)) or (isinstance(command, (c.Cas, c.Check)) and if_version == 0)
    if not (old.version or creates):
        return NOT_FOUND
    if if_version not in (ANY_VERSION, old.version):
        return WrongVersion(old.version)
    if isinstance(command, (c.Append, c.Extend, c.Prepend)):
        return TOO_LARGE if len(old.content) + len(bytes_in(command)) > command.size_max else None
    if isinstance(command, c.Increment) and not old.is_number:
        return Invalid(Reason.NOT_A_NUMBER)
    return None
