"""Prepares one file's part of a history for the search.

Linearizability is local (Herlihy & Wing 1990, theorem 1; Horn & Kroening 2015): a history is linearizable if and only
if its part for each file is. What can't matter is left out: refused operations, reads without a reply, and touches
without a reply if no file expires.

Versions in replies leave the search few choices. An acknowledged change *makes* its version. A reply that shows the
file's current version *observes* it, and so does a successful cas or delete that names a version. An *orphan* is a
version that is mentioned but that no acknowledged change has made. If it exists, an operation with an unknown outcome
has made it, or a put through S3, whose reply shows no version.

If an append made a version, and the version just before it was of the same file, then the content of one determines the
content of the other. So later reads show early what an append without a reply may have added.

Operations with unknown outcomes form a class if they differ only in client and call time. The first call can stand for
any other, so the search takes them only in that order.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Set

import attrs

from lab.linearizability.history import (
    Action,
    Append,
    Cas,
    Delete,
    Deleted,
    Found,
    GetObject,
    Operation,
    Outcome,
    PutObject,
    Read,
    Refused,
    S3Action,
    Stat,
    Touch,
    VersionMismatch,
    Write,
    Written,
    digest_of,
    digest_without,
)
from lab.linearizability.model import NEVER_US


@attrs.frozen(slots=True, eq=False)
class Entry:
    """An operation, with what the search needs to know about it."""

    operation: Operation
    action: Action
    outcome: Outcome | None
    index: int
    """The position among the operations with known outcomes, or among those with unknown ones, in order of call."""
    called_us: int
    returned_us: int
    """`NEVER_US` if the outcome is unknown."""
    makes: int
    """The version that it has made according to its reply; 0 if there is none."""
    observes: int
    """The version that the file had just before it; 0 if there was no file, or if the version isn't known."""
    digest: str
    """The digest of the file after it, if its outcome is unknown and the digest doesn't depend on the file before."""


@attrs.frozen(slots=True, eq=False)
class FileHistory:
    """Everything that is known about one file."""

    known: list[Entry]
    """The operations with known outcomes, in order of call."""
    unknown_classes: list[list[Entry]]
    """The operations with unknown outcomes, by class, each in order of call."""
    unknown_depend: bool
    """Whether the effect of any of these depends on the file: a cas, an append, or the deletion of a version."""
    made: list[int]
    """The versions of acknowledged changes in ascending order, which is the order of the changes."""
    observed: list[int]
    """The versions that known operations observe, in ascending order, each once."""
    observers: Counter[int]
    """The number of known operations that observe each version."""
    mentioned: frozenset[int]
    """All versions that occur."""
    elsewhere: Set[int]
    """The versions in all replies, for any file. Those that aren't in ``mentioned`` belong to other files."""
    orphans: list[int]
    """The mentioned versions that no acknowledged change has made, in ascending order."""
    orphan_digests: frozenset[str]
    """The digests of orphans, as far as they are known."""
    digests: dict[int, str]
    """The digest of each version, as reads have shown it."""
    expires: bool
    """Whether any action sets an expiry, so that time matters."""
    has_s3: bool
    """Whether any operation went through S3."""


def prepare(operations: Iterable[Operation], elsewhere: Set[int] = frozenset()) -> FileHistory:
    """Prepare one file's operations, given the versions in the replies for all files."""
    kept = sorted((one for one in operations if _matters(one)), key=lambda one: one.called_us)
    expires = any(_sets_expiry(one.action) for one in kept)
    known = [_entry(one, index) for index, one in enumerate(one for one in kept if one.outcome is not None)]
    classes: dict[Action, list[Entry]] = {}
    for index, one in enumerate(one for one in kept if one.outcome is None):
        if expires or not isinstance(one.action, Touch):
            classes.setdefault(one.action, []).append(_entry(one, index))
    made = sorted(entry.makes for entry in known if entry.makes)
    observers = Counter(entry.observes for entry in known if entry.observes)
    expected = {_expected(action) for action in classes}
    digests = {
        entry.outcome.version: entry.outcome.digest
        for entry in known
        if isinstance(entry.outcome, Found) and entry.outcome.digest is not None
    }
    _infer_digests(digests, known, {*made, *observers}, elsewhere)
    mentioned = frozenset({*made, *observers, *expected} - {0})
    orphans = sorted(mentioned.difference(made))
    return FileHistory(
        known=known,
        unknown_classes=list(classes.values()),
        unknown_depend=any(isinstance(action, Cas | Append) or _expected(action) for action in classes),
        made=made,
        observed=sorted(observers),
        observers=observers,
        mentioned=mentioned,
        elsewhere=elsewhere,
        orphans=orphans,
        orphan_digests=frozenset(digests[version] for version in orphans if version in digests),
        digests=digests,
        expires=expires,
        has_s3=any(isinstance(one.action, S3Action) for one in kept),
    )


def _infer_digests(digests: dict[int, str], known: Iterable[Entry], own: Set[int], elsewhere: Set[int]) -> None:
    """Infer what files contained before appends, from what they contained afterwards.

    Args:
        digests: what reads have shown; the result is added here.
        known: the file's operations.
        own: the versions that the file had.
        elsewhere: the versions of all files.
    """
    pieces = {entry.makes: entry.action.contents for entry in known if isinstance(entry.action, Append)}
    for version in sorted(pieces.keys() - {0}, reverse=True):
        before = version - 1
        while before in elsewhere and before not in own:
            before -= 1
        if version in digests and before in own:
            digests.setdefault(before, digest_without(digests[version], pieces[version]))


def _matters(operation: Operation) -> bool:
    """Return whether the operation may have changed something, or shows something."""
    if operation.outcome is None:
        return not isinstance(operation.action, Read | Stat | GetObject)
    return not isinstance(operation.outcome, Refused)


def _sets_expiry(action: Action) -> bool:
    """Return whether the action may make the file expire."""
    if isinstance(action, Append):
        return not action.keep_expiry and action.expires_us is not None
    return isinstance(action, Write | Cas | Touch) and action.expires_us is not None


def _expected(action: Action) -> int:
    """Return the version that the action requires; 0 if there is none."""
    return (action.expected or 0) if isinstance(action, Cas | Delete) else 0


def _entry(operation: Operation, index: int) -> Entry:
    """Return an operation with what it shows about versions."""
    action = operation.action
    outcome = operation.outcome
    makes = observes = 0
    match outcome:
        case Written(version) if isinstance(action, Touch):
            observes = version
        case Written(version):
            makes = version
            observes = _expected(action)
        case Deleted():
            observes = _expected(action)
        case Found(version) | VersionMismatch(version):
            observes = version
        case _:  # The outcome is unknown, or shows no version.
            pass
    returned_us = NEVER_US if operation.returned_us is None else operation.returned_us
    digest = digest_of(action.contents) if outcome is None and isinstance(action, Write | Cas | PutObject) else ""
    return Entry(operation, action, outcome, index, operation.called_us, returned_us, makes, observes, digest)
