"""Checks that the client's operations do to contents and deadlines what they promise.

The model judges single commands. An operation such as ``update`` sends several, which can all be executed correctly
and still undo another client's ``touch``. So these checks ignore the commands, and compare each file just before and
just after the operation changed it.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final

import attrs

from fileserver.model.events import EventKind
from lab.simulation.checks.file_state import FileState
from lab.simulation.checks.model import FilesModel
from lab.simulation.checks.model_state import Step
from lab.simulation.checks.requests import Violation


class Verb(enum.Enum):
    """The operations of the client that are checked."""

    UPDATE = "update"
    UPDATE_EXISTING = "update with create=False"
    INCREMENT = "increment"
    WRITE = "write with keep_expiry"
    CAS = "cas with keep_expiry"
    TOUCH = "touch"
    TOUCH_VERSION = "conditional touch"
    REVERT = "revert"
    REVERT_FOLDER = "folder revert"


@attrs.frozen(slots=True, kw_only=True)
class Intent:
    """An operation and its arguments. Each verb ignores those that it doesn't take."""

    verb: Verb
    name: bytes
    """A file, or the prefix of a folder revert."""
    number: int
    """What to add or to write."""
    seconds: int
    version: int
    """The required version, or the one to revert to."""

    def updated(self, content: bytes) -> bytes:
        """Return the content after an update: a counter that depends on the old content, and may be shorter."""
        return b"%d" % (sum(content[:20]) * self.number)


class DeadlineChecker:
    """Checks concurrent calls with one intent, by a client that does nothing else. Methods raise `Violation`."""

    def __init__(self, model: FilesModel, since_index: int, client: bytes, intent: Intent) -> None:
        """Begin before the first call, when ``since_index`` is the last entry that was applied."""
        self._model: Final = model
        self._since_index: Final = since_index
        self._client: Final = client
        self._intent: Final = intent

    def check(self, results: Sequence[int], unknown: int) -> None:
        """Check all changes, given the results of the successful calls and the number of unknown outcomes."""
        changes = [*self._changes()]
        for name, step in changes:
            self._check_change(name, step)
        if self._intent.verb is Verb.REVERT_FOLDER:
            return
        if len(changes) > len(results) + unknown:
            raise Violation(f"{self._intent} was applied more often than its client was told: {changes}")
        unclaimed = [self._result_of(step.after) for _, step in changes]
        for result in results:
            if result not in unclaimed:
                raise Violation(f"{self._intent} returned {result}, which none of its changes explains: {changes}")
            unclaimed.remove(result)

    def _changes(self) -> Iterator[tuple[bytes, Step]]:
        for name in self._model.steps:
            for step in self._steps_of(name):
                author = step.proposal.author
                if author and author.name == self._client and step.after is not step.before:
                    yield name, step

    def _steps_of(self, name: bytes) -> Iterator[Step]:
        return takewhile(lambda step: step.index > self._since_index, reversed(self._model.steps[name]))

    def _result_of(self, file: FileState) -> int:
        return int(file.content) if self._intent.verb is Verb.INCREMENT else file.version

    def _check_change(self, name: bytes, step: Step) -> None:
        what = f"{self._intent.verb.value} of {name!r}"
        if not self._is_allowed(name, step):
            raise Violation(f"{what} should have left the file alone: {self._intent} led to {step}")
        if not self._has_right_content(name, step):
            raise Violation(f"{what} left the wrong content: {self._intent} led to {step}")
        if not self._has_right_deadline(step):
            raise Violation(f"{what} left the wrong deadline: {self._intent} led to {step}")

    def _is_allowed(self, name: bytes, step: Step) -> bool:
        match self._intent.verb:
            case Verb.CAS | Verb.TOUCH_VERSION:
                return step.before.version == self._intent.version
            case Verb.UPDATE_EXISTING:
                return bool(step.before.version)
            case Verb.REVERT_FOLDER:
                return not step.before.is_lock and not self._resurrects(name, step)
        return True

    def _resurrects(self, name: bytes, step: Step) -> bool:
        """Return whether a folder revert brings back a file whose only end since that instant was its expiry."""
        ends = [
            change.what
            for version, change in self._model.changes.items()
            if change.name == name and self._intent.version < version < step.after.version and not change.left.version
        ]
        return not step.before.version and ends == [EventKind.EXPIRE] and not self._was_permanent(name)

    def _was_permanent(self, name: bytes) -> bool:
        """Return whether a file had no deadline at some time while the store was at the chosen version."""
        then = self._model.files_at(name, self._intent.version).get(name)
        if then is None:
            return False
        last = self._model.last_states.get(then.version, then)
        first_with_deadline, _ = last.touched
        return not then.deadline_us or not last.deadline_us or self._intent.version < first_with_deadline

    def _has_right_content(self, name: bytes, step: Step) -> bool:
        intent = self._intent
        before = step.before
        after = step.after
        match intent.verb:
            case Verb.UPDATE | Verb.UPDATE_EXISTING:
                return after.content == intent.updated(before.content)
            case Verb.INCREMENT:
                return before.counter is not None and after.counter == before.counter + intent.number
            case Verb.WRITE | Verb.CAS:
                return after.counter == intent.number
            case Verb.TOUCH | Verb.TOUCH_VERSION:
                return after.version == before.version
            case Verb.REVERT | Verb.REVERT_FOLDER:
                return not after.version or any(
                    change.name == name and change.left.content == after.content
                    for version, change in self._model.changes.items()
                    if version < after.version
                )

    def _has_right_deadline(self, step: Step) -> bool:
        intent = self._intent
        deadline_us = step.after.deadline_us
        requested_us = step.clock_us + intent.seconds * 1_000_000 if intent.seconds else 0
        if intent.verb in (Verb.TOUCH, Verb.TOUCH_VERSION):
            return deadline_us == requested_us
        if step.before.version and step.after.version:
            return deadline_us == step.before.deadline_us
        if intent.verb in (Verb.UPDATE, Verb.INCREMENT):
            return deadline_us == requested_us
        if intent.verb in (Verb.WRITE, Verb.CAS):
            return not deadline_us
        return True  # A revert has deleted the file, or has brought back a deleted one.
