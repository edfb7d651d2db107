"""The results of a batch, as snapshots keep them until the server that sent the batch has them.

They are a CBOR array. A version is a number, a refusal an array of numbers, and a file is
``[[version, deadline, size, content], flags]``. Content longer than a number is null: a `FETCH` returns a whole file,
and one request may name that file thousands of times.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import cbor2

from fileserver.store.commands import Refusal, Result
from fileserver.store.contents import content_of, size_of
from fileserver.store.records import FlaggedRecord, Record

CONTENT_BYTES_MAX: Final = 20
"""The length of the greatest result of an `ADD`."""


class RestoredResults(list[Result]):
    """Results from a snapshot. Their files may lack content until they have been passed through `completed`."""

    def completed(self, find: Callable[[int], Record | None]) -> list[Result]:
        """Return the results with all content. ``find`` returns the file that has or had a version, if it can."""
        return [_completed(result, find) for result in self]


def _completed(result: Result, find: Callable[[int], Record | None]) -> Result:
    if not isinstance(result, FlaggedRecord) or size_of(result.record.content) == result.record.size:
        return result
    found = find(result.record.version)
    if found is None:
        return Refusal.CONTENT_GONE, result.record.version
    return FlaggedRecord(result.record._replace(content=found.content), result.flags)


def pack_results(results: Iterable[Result]) -> bytes:
    """Encode results, each in at most 60 bytes."""
    return cbor2.dumps([_packed(result) if isinstance(result, FlaggedRecord) else result for result in results])


def _packed(file: FlaggedRecord) -> Sequence[object]:
    version, deadline_us, size, content = file.record
    is_kept = size <= CONTENT_BYTES_MAX and size_of(content) == size
    return (version, deadline_us, size, content if is_kept else None), file.flags


def unpack_results(packed: bytes) -> RestoredResults:
    """Decode results. Raises ValueError, TypeError or CBORDecodeError if ``packed`` holds something else."""
    results = cbor2.loads(packed)
    if not isinstance(results, list):
        raise ValueError(f"expected a list of results, got {results!r:.50}")
    return RestoredResults(map(_unpacked, results))


def _unpacked(result: Any) -> Result:
    if isinstance(result, int):
        return result
    first, *others = result
    if isinstance(first, int):
        return Refusal(first), *others
    version, deadline_us, size, content = first
    if isinstance(content, list):  # Release 0.2.0 kept all pieces.
        content = content_of(content)
    return FlaggedRecord(Record(version, deadline_us, size, content or b""), *others)
