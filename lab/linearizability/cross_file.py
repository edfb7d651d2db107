"""Rules for the versions and contents of all files together. Checking them is fast and needs no search.

* A version belongs to one change, one file and one content.
* Versions respect real time: a change that was called after a reply had shown a version has a higher version. The reply
  to a deletion doesn't show its version, but that is also higher than all versions shown before.
* Whatever was read had been sent to that file before.

Each rule follows from linearizability, so breaking one is a violation. The rules aren't sufficient: each file must be
searched, too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lab.linearizability.history import (
    Append,
    Cas,
    Deleted,
    Found,
    Got,
    Operation,
    PutObject,
    Touch,
    VersionMismatch,
    Write,
    Written,
    digest_of,
)
from lab.linearizability.report import describe


def contradictions(operations: Sequence[Operation]) -> Iterator[str]:
    """Return a line for each broken rule."""
    yield from _versions_with_two_meanings(operations)
    yield from _versions_against_real_time(operations)
    yield from _phantoms(operations)


def shown_version(operation: Operation) -> int | None:
    """Return the version of the file that a reply shows, if any."""
    outcome = operation.outcome
    return outcome.version if isinstance(outcome, Written | Found | VersionMismatch) else None


def _made_version(operation: Operation) -> int | None:
    """Return the version that an operation has made according to its reply."""
    made = isinstance(operation.outcome, Written) and not isinstance(operation.action, Touch)
    return shown_version(operation) if made else None


def _versions_with_two_meanings(operations: Sequence[Operation]) -> Iterator[str]:
    """Find versions below 1, and versions of two changes, two files or two contents."""
    makers: dict[int, Operation] = {}
    files: dict[int, Operation] = {}
    contents: dict[int, tuple[str, Operation]] = {}
    for operation in operations:
        version = shown_version(operation)
        if version is None:
            continue
        if version < 1:
            yield f"there is no version {version}: {_tell(operation)}"
        if _made_version(operation) is not None and makers.setdefault(version, operation) is not operation:
            yield f"version {version} was given twice: {_tell(makers[version])}; {_tell(operation)}"
        if files.setdefault(version, operation).file != operation.file:
            yield f"version {version} belongs to two files: {_tell(files[version])}; {_tell(operation)}"
        digest = _shown_digest(operation)
        if digest is not None and contents.setdefault(version, (digest, operation))[0] != digest:
            yield f"version {version} has two contents: {_tell(contents[version][1])}; {_tell(operation)}"


def _shown_digest(operation: Operation) -> str | None:
    """Return the digest of the content that belongs to the version in the reply, if the operation shows it."""
    if isinstance(operation.outcome, Found):
        return operation.outcome.digest
    if isinstance(operation.action, Write | Cas) and isinstance(operation.outcome, Written):
        return digest_of(operation.action.contents)
    return None


def _versions_against_real_time(operations: Sequence[Operation]) -> Iterator[str]:
    """Find changes whose version isn't higher than one that was shown before they were called."""
    floor = 0
    witness: Operation | None = None
    floor_at_call: dict[int, int] = {}
    # At equal times, calls come before returns, because such operations may take effect in either order.
    events = [(operation.called_us, 0, number) for number, operation in enumerate(operations)]
    events += [(one.returned_us, 1, number) for number, one in enumerate(operations) if one.returned_us is not None]
    for _, is_return, number in sorted(events):
        operation = operations[number]
        if not is_return:
            floor_at_call[number] = floor
            version = _made_version(operation)
            if version is not None and witness is not None and version <= floor:
                yield f"version {version} is not above {floor}: {_tell(operation)}, called after {_tell(witness)}"
            continue
        shown = shown_version(operation)
        if isinstance(operation.outcome, Deleted):
            shown = floor_at_call[number] + 1
        if shown is not None and shown > floor:
            floor = shown
            witness = operation


def _phantoms(operations: Sequence[Operation]) -> Iterator[str]:
    """Find contents that were read but not written before. Files with appends are left out."""
    appended = {operation.file for operation in operations if isinstance(operation.action, Append)}
    sent_us: dict[tuple[str, str], int] = {}
    for operation in operations:
        if isinstance(operation.action, Write | Cas | PutObject) and operation.file not in appended:
            key = operation.file, digest_of(operation.action.contents)
            sent_us[key] = min(sent_us.get(key, operation.called_us), operation.called_us)
    for operation in operations:
        outcome = operation.outcome
        if not isinstance(outcome, Found | Got) or outcome.digest is None or operation.file in appended:
            continue
        called_us = sent_us.get((operation.file, outcome.digest))
        if called_us is None:
            yield f"read but never written: {_tell(operation)}"
        elif called_us > (operation.returned_us or 0):
            yield f"read before it was written: {_tell(operation)}"


def _tell(operation: Operation) -> str:
    """Describe an operation with its file."""
    return f"{operation.file!r} {describe(operation)}"
