"""The result of a check, as values and as lines for people."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import attrs

from lab.linearizability.history import (
    ABSENT,
    Action,
    Append,
    Cas,
    ConditionFailed,
    Delete,
    Deleted,
    Done,
    Found,
    Got,
    Operation,
    Outcome,
    PutObject,
    Refused,
    S3Action,
    Touch,
    VersionMismatch,
    Write,
    Written,
)
from lab.linearizability.model import NEVER_US, FileState
from lab.linearizability.prepare import FileHistory
from lab.linearizability.search import DeadEnd, Verdict

_SHOWN_BEFORE: Final = 10
"""How much of a long order is shown. Its end is what matters."""
_SHOWN_BYTES: Final = 24


@attrs.frozen(slots=True)
class Placed:
    """An operation in an order."""

    operation: Operation
    version: int
    """The file's version after it; 0 if there is no file."""


@attrs.frozen(slots=True)
class Violation:
    """A file for which there is no valid order."""

    file: str
    prefix: tuple[Placed, ...]
    """The longest valid beginning of an order that the search has found."""
    state: FileState
    """The file after it."""
    stuck: tuple[Operation, ...]
    """The operations with known outcomes of which one must come next, but none can."""
    overdue: tuple[Operation, ...]
    """Later operations that show the current version or an older one, so they must come before the next change."""

    def lines(self) -> Iterator[str]:
        """Explain the violation."""
        yield f"file {self.file!r}: only {len(self.prefix)} operations can be put in order"
        skipped = max(0, len(self.prefix) - _SHOWN_BEFORE)
        if skipped:
            yield f"  ... {skipped} operations ..."
        for placed in self.prefix[skipped:]:
            version = f"version {placed.version}" if placed.version else "no file"
            yield f"  {describe(placed.operation)}, leaving {version}"
        yield f"  then {_describe_state(self.state)}, and none of these can come next:"
        for operation in self.stuck:
            yield f"    {describe(operation)}"
        if self.overdue:
            yield "  These were called later, but show a version that no longer exists after the next change:"
        for operation in self.overdue[:_SHOWN_BEFORE]:
            yield f"    {describe(operation)}"


@attrs.frozen(slots=True)
class Report:
    """The result of a check."""

    verdict: Verdict
    operations: int
    files: int
    configurations: int
    """The number of configurations that the searches have entered, which measures the work."""
    violations: tuple[Violation, ...] = ()
    """At most one for each file."""
    broken_rules: tuple[str, ...] = ()
    """The broken rules for all files together (:mod:`lab.linearizability.cross_file`)."""
    undecided: tuple[str, ...] = ()
    """The files at which the work limit was reached."""

    @property
    def is_good(self) -> bool:
        """Whether the history is linearizable. An undecided one isn't good."""
        return self.verdict is Verdict.LINEARIZABLE

    def lines(self) -> Iterator[str]:
        """Return the whole report."""
        yield (
            f"{self.verdict.value}: {self.operations} operations on {self.files} files, "
            f"{self.configurations} configurations"
        )
        yield from self.broken_rules
        for violation in self.violations:
            yield from violation.lines()
        for file in self.undecided:
            yield f"file {file!r}: the work limit was reached"


def violation_of(file: str, history: FileHistory, dead_end: DeadEnd) -> Violation:
    """Return the violation that a search has found."""
    told = {id(choice.entry) for choice in dead_end.placed} | {id(entry) for entry in dead_end.stuck}
    overdue = (
        entry.operation
        for entry in history.known
        if 0 < entry.observes <= dead_end.state.last_version and id(entry) not in told
    )
    return Violation(
        file,
        tuple(Placed(choice.entry.operation, choice.state.version) for choice in dead_end.placed),
        dead_end.state,
        tuple(entry.operation for entry in dead_end.stuck),
        tuple(overdue),
    )


def describe(operation: Operation) -> str:
    """Describe an operation in one line: time, client, action and outcome."""
    returned = "?" if operation.returned_us is None else f"{operation.returned_us / 1e6:.6f}"
    return (
        f"[{operation.called_us / 1e6:.6f} .. {returned}] client {operation.client}: "
        f"{_describe_action(operation.action)} -> {_describe_outcome(operation.outcome)}"
    )


def _describe_action(action: Action) -> str:
    """Describe what was asked for."""
    word = type(action).__name__.lower()
    if isinstance(action, Cas) or (isinstance(action, Delete) and action.expected is not None):
        word += f" version {action.expected}"
    if isinstance(action, S3Action) and action.expected is not None:
        word += " if absent" if action.expected == ABSENT else f" if digest {action.expected[:8]}"
    if isinstance(action, Write | Cas | Append | PutObject):
        shown = action.contents[:_SHOWN_BYTES]
        word += f" {shown!r}" + (f"... ({len(action.contents)} bytes)" if shown != action.contents else "")
    if isinstance(action, Append) and action.keep_expiry:
        return word
    if isinstance(action, Touch) or (isinstance(action, Write | Cas | Append) and action.expires_us is not None):
        word += " forever" if action.expires_us is None else f" for {action.expires_us / 1e6:g} s"
    return word


def _describe_outcome(outcome: Outcome | None) -> str:
    """Describe the reply."""
    match outcome:
        case None:
            return "unknown"
        case Written(version):
            return f"version {version}"
        case Found(version, size_bytes, digest, seconds_left):
            contents = "" if digest is None else f" of digest {digest[:8]}"
            left = f", {seconds_left} s left" if seconds_left else ""
            return f"version {version}, {size_bytes} bytes{contents}{left}"
        case VersionMismatch(version):
            return f"not done: the version is {version}"
        case Got(digest):
            return f"digest {digest[:8]}"
        case ConditionFailed():
            return "not done: the condition is false"
        case Deleted() | Done():
            return "done"
        case Refused():
            return "refused"
    return "no such file"


def _describe_state(state: FileState) -> str:
    """Describe the state of a file."""
    if not state.version:
        return f"there is no file (last version {state.last_version})"
    text = f"the file has version {state.version}, {state.size_bytes} bytes of digest {state.digest[:8]}"
    if state.gone_from_us != NEVER_US:
        text += f", and expires between {state.gone_from_us / 1e6:.6f} and {state.alive_until_us / 1e6:.6f}"
    return text
