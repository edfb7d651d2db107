"""Checks the client's undo by its effects, against the model's record of all changes.

The model judges single commands, and an undo can send valid ones that still destroy somebody's work. So these checks
ignore the commands. They work out which changes the manual selects, and compare that with what was committed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import groupby, takewhile
from typing import Final, NamedTuple

import attrs

from fileserver.model.attributes.metadata_table import COPY, LASTING_ATTRIBUTES, attributes_after
from fileserver.model.commands import DeleteVersion, Purge
from fileserver.model.events import EventKind
from fileserver.model.files import TAGS_ATTRIBUTE, without_times
from fileserver.model.keeping.kept import RuleState
from lab.simulation.checks.file_state import NEVER_WAS, FileState
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.requests import Violation


class Change(NamedTuple):
    """One change of one file, with both versions as they were at their end. A lock counts as no file."""

    version: int
    transaction: range
    author: bytes
    is_expiry: bool
    before: FileState
    after: FileState
    source: bytes | None
    """The former name, if it is a rename."""
    may_be_unrecorded: bool
    """A rule keeps neither a change of times alone, nor a version that is removed by its own transaction. And once
    the history has dropped the details of a lock, it no longer shows that the lock has removed a file."""
    is_transient: bool = False
    """Whether its transaction has changed the file again."""
    is_moved_away: bool = False

    @property
    def is_deletion(self) -> bool:
        """Whether a client has deleted the file, or has moved it away."""
        return not self.after.version and not self.is_expiry


@attrs.frozen(slots=True, kw_only=True)
class Selection:
    """The arguments of an undo."""

    path: bytes
    since: int
    until: int | None
    by: bytes | None
    only_deletes: bool
    skips_changed: bool

    def covers(self, name: bytes) -> bool:
        """Return whether a file is the chosen one, or lies in the chosen folder."""
        return name.startswith(self.path) if self.path.endswith(b"/") else name == self.path

    def includes(self, transaction: range, author: bytes, now: int) -> bool:
        """Return whether a transaction has the right time and author, if the undo arrives at version ``now``."""
        is_in_period = transaction[-1] >= self.since and transaction[0] <= min(self.until or now, now)
        return is_in_period and self.by in (None, author)

    def selects(self, change: Change, now: int) -> bool:
        """Return whether a change is to be taken back. An expiry has no author, and is no deletion."""
        is_lasting_deletion = change.is_deletion and not change.is_transient
        is_right_kind = is_lasting_deletion if self.only_deletes else not (change.is_expiry and self.by is not None)
        return is_right_kind and self.includes(change.transaction, change.author, now)


class Ending(NamedTuple):
    """What the caller of an undo was told."""

    count: int  # type: ignore[assignment]  # hides the method of tuples
    """How many files it has changed."""
    refused: Collection[bytes] = ()
    """The files in the way, if they have made it fail."""
    is_finished: bool = False
    unknown: Collection[bytes] = ()
    """The files that it has left alone, because it can't tell what their writes replaced."""


class UndoChecker:
    """Checks one undo, by a client that does nothing else meanwhile. Methods raise `Violation`."""

    def __init__(self, model: FilesModel, known_index: int, client: bytes, selection: Selection) -> None:
        """Begin before the call, which has to see all entries up to ``known_index``."""
        self._model: Final = model
        self._client: Final = client
        self._selection: Final = selection
        self._known_index: Final = known_index
        self._known_version: Final = model.moment_at(known_index).version
        self._called_at: Final = model.version

    def check(self, ending: Ending | None, *, knows_ttls: bool = False) -> None:
        """Check all that the undo has committed so far, and its ending unless that is unknown.

        ``knows_ttls`` says that no server has loaded a snapshot, which lacks the deadlines that the history has noted.
        """
        made = self._made()
        changes = _changes_in(self._model)
        # The period ends at the latest when a server gets the query, and nobody knows exactly when that was.
        planned_before = min(made.values(), default=self._model.version + 1)
        ends = [each[-1] for each in self._model.transactions if self._known_version < each[-1] < planned_before]
        complaints = []
        for now in (self._known_version, *ends):
            judge = _Judge(
                self._model, self._selection, changes, made, now, self._known_index, self._client, knows_ttls
            )
            complaints.append(next(judge.complaints(ending), None))
            if complaints[-1] is None:
                return
        raise Violation(f"the undo {complaints[-1]}: {self._selection} of {self._client!r}, told {ending}")

    def _made(self) -> dict[bytes, int]:
        """Return the version that the undo has given to each file."""
        made: dict[bytes, int] = {}
        for version in range(self._called_at + 1, self._model.version + 1):
            step = self._model.causes.get(version)
            if step and step.proposal.author and step.proposal.author.name == self._client:
                name = self._model.changes[version].name
                if made.setdefault(name, version) != version:
                    raise Violation(f"the undo changes {name!r} twice: {self._selection} of {self._client!r}")
        return made


@attrs.frozen
class _Judge:
    """Judges an undo on the assumption that its query has arrived at one particular version."""

    _model: FilesModel
    _selection: Selection
    _changes: dict[bytes, list[Change]]
    _made: dict[bytes, int]
    _now: int
    _known_index: int
    _client: bytes
    _knows_ttls: bool

    def complaints(self, ending: Ending | None) -> Iterator[str]:
        """Yield what is wrong, as the rest of a sentence."""
        for name, version in self._made.items():
            yield from (f"{text} {name!r} in version {version}" for text in self._faults_of(name, version))
        if ending is None:
            return
        faults = {f"has changed {len(self._made)} files": ending.count != len(self._made)}
        for name in ending.refused:
            faults[f"fails for {name!r}, which isn't in the way"] = not self._is_in_the_way(name)
        if ending.is_finished:
            names = [name for name in self._changes if self._selected(name) and name not in self._made]
            names = [name for name in names if not self._may_stay_for_net(name, ending.unknown)]
            faults |= {f"has missed {name!r}": not self._may_stay(name) for name in names}
        yield from (text for text, is_true in faults.items() if is_true)

    def _selected(self, name: bytes) -> list[Change]:
        changes = self._changes.get(name, []) if self._selection.covers(name) else []
        selected = [each for each in changes if self._selection.selects(each, self._now)]
        if not self._selection.only_deletes:
            return selected
        # A rename is no deletion, unless the history has dropped the half that shows that it was a rename.
        return [each._replace(may_be_unrecorded=True) if each.is_moved_away else each for each in selected]

    def _beginnings(self, name: bytes) -> list[Change]:
        """Return the first change to take back. If that may be unrecorded, add those that could take its place."""
        selected = self._selected(name)
        doubtful = [*takewhile(lambda each: each.may_be_unrecorded, selected)]
        transactions = {each.transaction for each in doubtful}
        first_certain = selected[len(doubtful) :][:1]
        return [each for each in self._changes.get(name, []) if each.transaction in transactions] + first_certain

    def _wanted_changes(self, name: bytes, first: Change, end: int) -> list[Change]:
        """Return the recorded `_later_changes` before a version, without those that have left nothing to keep."""
        changes = [each for each in self._changes[name] if first.version <= each.version < end and not each.is_expiry]
        recorded = [each for each in changes if not each.may_be_unrecorded]
        # The server sees all changes in the history, and only the recorded ones under a rule.
        in_history, in_rows = ({*self._without_detours(each, first)} for each in (changes, recorded))
        return [each for each in recorded if each.version in in_history & in_rows]

    def _without_detours(self, changes: Sequence[Change], first: Change) -> Iterator[int]:
        """Yield the versions that have to stay, except runs that end where they began, or where the undo does."""
        previous = first
        for is_selected, group in groupby(changes, lambda each: self._selection.selects(each, self._now)):
            run = [*group]
            last = run[-1]
            is_own = last.author == self._client and last.transaction != run[0].transaction
            is_harmless = _is_back_at(last.after, first.before) or (is_own and _is_back_at(last.after, previous.after))
            if not is_selected and not is_harmless:
                yield from (each.version for each in run if each is not first)
            previous = last

    def _later_changes(self, name: bytes, first: Change) -> list[Change]:
        """Return the changes that have to stay, although they came after the first one to take back."""
        later = (each for each in self._changes[name] if each.version > first.version)
        return [each for each in later if not each.is_expiry and not self._selection.selects(each, self._now)]

    def _faults_of(self, name: bytes, version: int) -> list[str]:
        selected = self._selected(name)
        step = self._model.causes[version]
        replaced = step.before
        left = step.after
        faults = {
            "has no selected change, but touches": not selected,
            "displaces the lock": replaced.is_lock,
            "changes the deadline of": replaced.version and left.version and replaced.deadline_us != left.deadline_us,
        }
        if selected and not self._is_rewritten(name):
            # A condition can only require that a file is missing, and not that it has been missing all along.
            last = version if replaced.version else self._now + 1
            beginnings = [each for each in self._beginnings(name) if _is_back_at(left, each.before)]
            wanted = (self._wanted_changes(name, each, last) for each in beginnings or selected[:1])
            lost = [each.version for each in min(wanted, key=len)]
            faults[f"overwrites the later changes {lost} of"] = bool(lost)
            faults[f"doesn't restore the state before change {selected[0].version} of"] = not beginnings
            had_ttl = all(each.is_deletion and each.before.deadline_us for each in beginnings)
            is_back_permanent = bool(left.version) and not replaced.version and not left.deadline_us
            faults["drops the TTL of the deleted file"] = self._knows_ttls and had_ttl and is_back_permanent
            faults["destroys the only copy of"] = self._is_only_copy(replaced, selected)
            is_final = bool(replaced.version) and not any(self._rule_keeps(name))
            is_half = is_final and any(map(self._must_be_skipped, self._deleted_and_left()))
            faults["skips a deleted file, but replaces or deletes for good"] = is_half
        return [text for text, is_true in faults.items() if is_true]

    def _is_rewritten(self, name: bytes) -> bool:
        """Return whether an admin has removed a version or a delete marker, and with it the record of its change."""
        steps = (each for each in self._model.steps[name] if isinstance(each.outcome, int))
        since = self._model.changes[self._selection.since].left.index
        return any(
            each.index >= since and isinstance(each.proposal.commands[-1], DeleteVersion | Purge) for each in steps
        )

    def _is_only_copy(self, file: FileState, selected: Sequence[Change]) -> bool:
        """Return whether the changes have moved an older file here, and the undo leaves its source as it is."""
        sources = [each.source for each in selected if each.source and each.after.identity == file.identity]
        if not sources:
            return False
        author = self._model.changes[file.identity].client
        creations = (each for each in self._model.transactions if file.identity in each)
        is_created = any(self._selection.includes(each, author, self._now) for each in creations)
        return not is_created and sources[-1] not in self._made and not self._had_earlier_state(sources[-1])

    def _rule_keeps(self, name: bytes) -> list[bool]:
        """Return whether a retention rule would keep a file's version, for each moment that the undo may have seen."""
        return [each.kept.state_for(name) is RuleState.KEEPING for each in self._model.moments_since(self._known_index)]

    def _deleted_and_left(self) -> list[bytes]:
        """Return the files that the selected changes have deleted, and that the undo hasn't changed."""
        names = (name for name in self._changes if name not in self._made)
        return [name for name in names if any(each.is_deletion for each in self._selected(name))]

    def _must_be_skipped(self, name: bytes) -> bool:
        """Return whether a file was certainly in the way when the undo began."""
        first = self._selected(name)[0]
        has_conflict = bool(self._wanted_changes(name, first, self._now + 1))
        is_recorded = not any(each.may_be_unrecorded for each in (*self._changes[name], first))
        return has_conflict and is_recorded and not self._needs_nothing(name)

    def _may_be_kept_as_copy(self, name: bytes) -> bool:
        """Return whether a file may stay because no rule keeps it, and the undo may have skipped a deleted one."""
        return self._is_unkept(name) and any(map(self._is_in_the_way, self._deleted_and_left()))

    def _is_unkept(self, name: bytes) -> bool:
        """Return whether the undo may have seen a file that no rule keeps."""
        return any(each.version for each in self._states_of(name)) and not all(self._rule_keeps(name))

    def _may_stay_for_net(self, name: bytes, unknown: Collection[bytes]) -> bool:
        """Return whether the safety net may have skipped a write to a file, or to a deleted one whose copy it may be.

        That only counts for the files that the undo has named. The net skips no deletion.
        """
        first = self._selected(name)[0].transaction[0]
        is_written = any(each.after.version >= first for each in self._changes[name])
        is_skipped = name in unknown and is_written
        may_be_only_copy = self._is_unkept(name) and any(each in unknown for each in self._deleted_and_left())
        return self._model.is_net_on and (is_skipped or may_be_only_copy)

    def _states_of(self, name: bytes) -> list[FileState]:
        """Return the states that the undo may have seen."""
        since = self._model.state_at(name, self._known_index).index
        return [each for each in self._model.past.get(name, [NEVER_WAS]) if each.index >= since]

    def _had_earlier_state(self, name: bytes) -> bool:
        """Return whether a file with a selected change needed nothing at some time during the undo."""
        states = [_as_data(each) for each in self._states_of(name)]
        return any(_is_back_at(state, first.before) for first in self._beginnings(name) for state in states)

    def _may_stay(self, name: bytes) -> bool:
        """Return whether a finished undo may have left a file alone, although it has a selected change."""
        if self._needs_nothing(name):
            return True
        return self._selection.skips_changed and (self._is_in_the_way(name) or self._may_be_kept_as_copy(name))

    def _needs_nothing(self, name: bytes) -> bool:
        """Return whether a file with a selected change may stay as it is without counting as skipped."""
        selected = self._selected(name)
        later = [each for each in self._changes[name] if each.version >= selected[0].version]
        has_expired = any(self._has_led_to_expiry(name, each) for each in later)
        return (
            self._had_earlier_state(name)
            or any(each.is_lock for each in self._states_of(name))
            or (has_expired and any(each.before.deadline_us for each in self._beginnings(name)))
            or all(each.may_be_unrecorded for each in selected)
            or self._is_rewritten(name)
        )

    def _has_led_to_expiry(self, name: bytes, change: Change) -> bool:
        """Return whether a change is an expiry, or a removal that counts as one for an undo or a folder revert."""
        model = self._model
        may_be_in_net = model.is_net_on and change.is_moved_away
        return (
            change.is_expiry
            or change.version in model.expired_elsewhere
            or (may_be_in_net and change.before.identity in self._expired_identities())
            or (change.is_deletion and self._next_removal(name, change.version) is EventKind.EXPIRE)
        )

    def _next_removal(self, name: bytes, version: int) -> EventKind | None:
        """Return how a name became free, from a version on. Data that a lock has displaced ends as the lock does."""
        later = (each for number, each in self._model.changes.items() if number >= version and each.name == name)
        return next((each.what for each in later if not each.left.version), None)

    def _expired_identities(self) -> Iterator[int]:
        """Yield the files that have expired, and the renamed ones whose deadlines they had taken over."""
        for file in (each.before for changes in self._changes.values() for each in changes if each.is_expiry):
            yield file.identity
            former = file.former_identity
            while former:
                yield former
                former = self._model.changes[former].left.former_identity

    def _is_in_the_way(self, name: bytes) -> bool:
        """Return whether there is a reason for which an undo may refuse a file."""
        selected = self._selected(name)
        namesakes = (each for each in self._model.past if each.startswith(name + b"/") or name.startswith(each + b"/"))
        # An edit that turns a lock into data looks like a rename: an older file appears where there was none.
        arrivals = (each for each in selected if not each.before.version and each.after.identity != each.version)
        return bool(selected) and (
            bool(self._later_changes(name, selected[0]))
            or any(each.source for each in selected)
            or any(arrivals)
            or len({each.version for each in self._states_of(name)}) > 1  # Even an expiry fails the undo's condition.
            or any(state.version for each in namesakes for state in self._states_of(each))
            or self._is_rewritten(name)
        )


def _changes_in(model: FilesModel) -> dict[bytes, list[Change]]:
    """Return the changes of each file, oldest first, without those that concern only locks."""
    changes: defaultdict[bytes, list[Change]] = defaultdict(list)
    files: dict[bytes, FileState] = {}
    moved_from = {version: model.changes[old].name for old, version in model.moved.items()}
    for transaction in model.transactions:
        for version in transaction:
            what, name, _, client, left = model.changes[version]
            present = model.past[name][-1]
            before = files.get(name, NEVER_WAS)
            after = _as_data(present if present.version == version else model.last_states.get(left.version, left))
            files[name] = after
            source = None if moved_from.get(version) == name else moved_from.get(version)
            if before.version or after.version:
                is_expiry = what is EventKind.EXPIRE
                is_displaced = bool(left.version) and not after.version
                change = Change(version, transaction, client, is_expiry, before, after, source, is_displaced)
                is_moved_away = change.is_deletion and before.version in model.moved
                _add(changes[name], change._replace(is_moved_away=is_moved_away))
    return dict(changes)


def _add(changes: list[Change], change: Change) -> None:
    """Add a file's next change, and mark those that are transient, or that a rule may not have recorded."""
    if changes and changes[-1].transaction == change.transaction:
        changes[-1] = changes[-1]._replace(is_transient=True)
    changes.append(change)
    if not change.after.version and change.before.version in change.transaction:
        together = [each for each in changes if each.transaction == change.transaction]
        changes[-len(together) :] = [each._replace(may_be_unrecorded=True) for each in together]
    elif change.before.identity == change.after.identity and _is_like(change.before, change.after):
        changes[-1] = change._replace(may_be_unrecorded=True)


def _as_data(file: FileState) -> FileState:
    return NEVER_WAS if file.is_lock else file


def _is_back_at(file: FileState, earlier: FileState) -> bool:
    """Return whether a file has an earlier state. It may have kept a mode or an owner which that state lacks."""
    lacking = LASTING_ATTRIBUTES.difference(dict(earlier.attributes))
    attributes = tuple(pair for pair in file.attributes if pair[0] not in lacking)
    return _is_like(attrs.evolve(file, attributes=attributes), earlier)


def _is_like(file: FileState, other: FileState) -> bool:
    """Return whether two states agree in all that an undo restores. Times and tags can change in place."""

    def restored(state: FileState) -> tuple[object, ...]:
        attributes = without_times(attributes_after(COPY, state.attributes))
        return bool(state.version), state.content, state.flags, [it for it in attributes if it[0] != TAGS_ATTRIBUTE]

    return restored(file) == restored(other)
