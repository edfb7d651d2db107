"""Everything that the model knows, and the few steps by which commands change its files.

It has every earlier state of every file, so that a reply can be compared with everything that was true while its
request was in flight.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple, TypeAlias

import attrs

from fileserver.model.access.users import BY_SERVER
from fileserver.model.commands import Aborted, Command, Proposal, SetTags
from fileserver.model.errors import Error
from fileserver.model.events import EventKind
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.model.locks.lock_marks import lock_held
from fileserver.model.versions import PREVIOUS_VERSION
from lab.simulation.checks import marks
from lab.simulation.checks.file_state import NEVER_WAS, FileState
from lab.simulation.checks.kept import Effect, KeptModel
from lab.simulation.checks.leases import LeasesModel
from lab.simulation.checks.protecting import Protecting
from lab.simulation.checks.users import UsersModel
from lab.simulation.checks.webhooks import WebhooksModel

Outcome: TypeAlias = int | Error | Aborted
"""A result, with a version in place of a file."""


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


@attrs.define
class Draft:
    """The proposal that is being executed, and what it has done so far."""

    first_version: int = 0
    client: bytes = b""
    credential: int = 0
    command: Command | None = None
    """The one that is being executed; None while files expire."""
    commands: Sequence[Command] = ()
    position: int = 0
    """The index of `command` in `commands`."""
    reported: object = None
    """The server's result, from which only the safety net's part is taken; see :mod:`lab.simulation.checks.net`."""
    broken_lock: Error | None = None
    """The refusal for the first held lock that it has changed without being allowed to."""
    effects: list[Effect] = attrs.Factory(list)
    """The changes that rules apply to."""
    exempt: list[Effect] = attrs.Factory(list)
    """The reverts, which only an exceeded quota refuses."""
    former_locks: dict[bytes, FileState] = attrs.Factory(dict)
    """The older locks that it has turned into data."""
    unmarked: set[int] = attrs.Factory(set)
    """The versions that it has taken the mark from."""
    undo: dict[bytes, tuple[int, FileState]] = attrs.Factory(dict)
    """How many states each file had before the proposal changed it, and the last of them."""


class ModelState:
    """The model's files and settings, with the basic operations on them."""

    def __init__(self) -> None:  # noqa: PLR0915 - half are docstrings
        """Begin with no files at version 0."""
        self.version = 0
        self.first_version = 1
        """Earlier ones belong to an earlier cluster."""
        self.last_forgotten = 0
        """The history may drop content up to this version, because disks were full."""
        self.forgotten_deletes: set[int] = set()
        """For the same reason, it may drop what these changes have deleted."""
        self.perhaps_purged: set[int] = set()
        """What unfinished purges have named. The history loses those versions that they have taken from the net."""
        self.cluster_version = PREVIOUS_VERSION
        self.is_net_on = False
        self.is_net_paused = False
        self.index = 0
        """The entry that is being applied."""
        self.draft = Draft()
        self.expired_elsewhere: set[int] = set()
        """The deletions by which files were renamed that have expired since."""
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
        self.webhooks = WebhooksModel()
        self.uploads: Uploads = {}
        self._past_uploads: list[tuple[int, Uploads]] = [(0, self.uploads)]
        """What they were from each index on."""
        self.changes: dict[int, PastChange] = {}
        """By version."""
        self.replaced: dict[int, tuple[int, bytes]] = {}
        """By version: the next change of its file, and its content."""
        self.last_states: dict[int, FileState] = {}
        """How each of these versions was at its end. Tags and flags can change without a new version."""
        self.last_ttls: dict[int, int] = {}
        """The seconds that each of these versions gets if it comes back, 0 for ever."""
        self.retimed: dict[int, int] = {}
        """By version: the next one, if that has changed only its times. The two are kept as one."""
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
        self.has_new_tags = False
        self._moments = [Moment(0, 0, KeptModel())]
        self.quotas: dict[bytes, tuple[int, int]] = {}
        """The most bytes and files for each prefix, 0 for any number."""
        self.date_us = 0
        self.date_offset_us: int | None = None
        """How far the last proposed date was ahead of the clock; None before the first."""
        self.lifecycles: dict[bytes, tuple[LifecycleRule, ...]] = {}
        self.expiring: set[bytes] = set()

    @property
    def has_net(self) -> bool:
        """Whether the safety net keeps versions now."""
        return self.is_net_on and not self.is_net_paused

    @property
    def protecting(self) -> Protecting:
        """What the current client may do to protected versions."""
        is_admin = self.users.may_administer(self.draft.credential)
        return Protecting(self.kept, self.present, self.version, is_admin, self.draft.credential == BY_SERVER)

    def moments_since(self, index: int) -> list[Moment]:
        """Return the moment after an entry, and all later ones."""
        return self._moments[bisect_right(self._moments, index, key=lambda moment: moment.index) - 1 :]

    def moment_at(self, index: int) -> Moment:
        """Return the moment after an entry."""
        return self._moments[bisect_right(self._moments, index, key=lambda moment: moment.index) - 1]

    def files_at(self, prefix: bytes, at: int, kept: KeptModel | None = None) -> dict[bytes, FileState]:
        """Return the files with a prefix after the transaction that has a version, whether or not they were kept."""
        last = next((versions[-1] for versions in reversed(self.transactions) if at in versions), at)
        if kept is None:
            kept = self.kept

        def left_by(version: int) -> FileState:
            left = self.changes[version].left
            return left.unmarked() if version in kept.unmarked else left

        versions = {change.name: version for version, change in self.changes.items() if version <= last}
        files = {name: left_by(version) for name, version in versions.items() if name.startswith(prefix)}
        return {
            name: kept.shown(name, file, at, left_by)
            for name, file in files.items()
            if file.version and not kept.hides(name, file, at)
        }

    def uploads_since(self, index: int) -> list[tuple[int, Uploads]]:
        """Return the multipart uploads after an entry and after each later one that changed them, with its index."""
        return self._past_uploads[bisect_right(self._past_uploads, index, key=lambda past: past[0]) - 1 :]

    def state_at(self, name: bytes, index: int) -> FileState:
        """Return the state of a file after an entry."""
        past = self.past.get(name, [NEVER_WAS])
        return past[bisect_right(past, index, key=lambda state: state.index) - 1]

    def present(self) -> dict[bytes, FileState]:
        """Return all files that exist now."""
        return {name: past[-1] for name, past in self.past.items() if past[-1].version}

    def names_with(self, prefix: bytes) -> list[bytes]:
        """Return the names of the files with a prefix, in order."""
        return sorted(name for name, past in self.past.items() if name.startswith(prefix) and past[-1].version)

    def held_lock_error(self, name: bytes) -> Error | None:
        """Return the refusal for changing a file, if that is a lock which was held before the current proposal."""
        file = self.past[name][-1]
        is_guarded = file.version < self.draft.first_version
        return lock_held(name, file.version) if is_guarded and marks.is_held(name, file) else None

    def deadline(self, exptime: int) -> int:
        """Return the deadline for a TTL that begins now; 0 for none."""
        return self.clock_us + exptime * 1_000_000 if exptime > 0 else 0

    def record(self, what: EventKind, name: bytes, new: FileState, written: bytes) -> int:
        """Make the change that has the next version, and return that."""
        old = self.past[name][-1]
        self.version += 1
        self.replaced.pop(self.version, None)  # An undone change may have had this version.
        self.links.discard(self.version)
        self.edits.discard(self.version)
        self.equal_copies.discard(self.version)
        if old.version:
            self.replaced[old.version] = self.version, old.content
            self.last_states[old.version] = old
        if new is NEVER_WAS:
            left = self.become(name, NEVER_WAS, 0)
        else:
            left = self.become(name, marks.new_version(self.draft.command, new), self.version)
        if what is EventKind.EXPIRE:
            left = attrs.evolve(left, clock_us=old.deadline_us)
        self.changes[self.version] = PastChange(what, name, written, self.draft.client, left)
        ttl = whole_seconds(old.deadline_us - self.clock_us) if old.deadline_us else 0
        effect = Effect(name, old, left, self.version, self.draft.client, what is EventKind.APPEND, ttl=ttl)
        if what is EventKind.DELETE and old.renamed_us:
            effect = effect._replace(is_discarded=True)
        self.draft.effects.append(effect)
        return self.version

    def link(self, name: bytes, new: FileState, *, is_moved: bool) -> int:
        """Make a change that shares the content of the version that ``new`` has."""
        version = self.record(EventKind.WRITE, name, new, new.content)
        self.links.add(version)
        if is_moved:
            self.moved[new.version] = version
        return version

    def become(self, name: bytes, like: FileState, version: int) -> FileState:
        """Give a file a new state, with everything but its version taken from ``like``."""
        past = self.past[name]
        self._note_broken_lock(name, like)
        self.draft.undo.setdefault(name, (len(past), past[-1]))
        if past[-1].index == self.index:
            past.pop()  # States within an entry are invisible.
        past.append(attrs.evolve(like, index=self.index, version=version, clock_us=self.clock_us))
        if like.deadline_us:
            self.expiring.add(name)
        else:
            self.expiring.discard(name)
        return past[-1]

    def _note_broken_lock(self, name: bytes, new: FileState) -> None:
        draft = self.draft
        old = self.past[name][-1]
        if draft.command is None or (isinstance(draft.command, SetTags) and new == old):
            return
        if not marks.is_on_purpose(draft.command, draft.commands, old.version):
            draft.broken_lock = draft.broken_lock or self.held_lock_error(name)

    def _note_moment(self) -> None:
        last = self._moments[-1]
        now = Moment(last.index, self.version, self.kept, self.buckets, bool(self.users.credentials))
        if now != last or self.has_new_tags:
            if last.index == self.index:
                self._moments.pop()  # States within an entry are invisible.
            kept = self.kept.copy() if last.kept != self.kept else last.kept
            self._moments.append(attrs.evolve(now, index=self.index, kept=kept))
            self.has_new_tags = False


def whole_seconds(duration_us: int) -> int:
    """Round up to at least one second."""
    return max(-(-duration_us // 1_000_000), 1)
