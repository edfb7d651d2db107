"""Divides a large folder into parts that can be deleted by prefix, in half the time that naming each file takes."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from os.path import commonprefix
from typing import Final

import attrs

from fileserver.model.commands import (
    BY_PREFIX_FILES_MAX,
    PREFIXES_MAX,
    TRANSACTION_COMMANDS_MAX,
    CheckUnchanged,
    Command,
    Delete,
    DeleteAll,
)
from fileserver.model.files import Name
from fileserver.model.names import AFTER_ALL_PATHS, name_of, path_of, stem_of

_FILES_MAX: Final = BY_PREFIX_FILES_MAX // 2
"""The files in one transaction. The servers apply nothing else meanwhile."""
_NAMED_MAX: Final = TRANSACTION_COMMANDS_MAX // 2
_BY_PREFIX_MIN: Final = _NAMED_MAX // PREFIXES_MAX
"""Smaller groups are named, because their prefixes would need more transactions than their names."""


@attrs.define
class Part:
    """A transaction that deletes ``count`` consecutive files of a listing, and no others."""

    commands: list[Command] = attrs.Factory(list)
    count: int = 0
    prefixes: int = 0

    def has_room_for(self, count: int) -> bool:
        """Return whether one more prefix or name with this many files fits."""
        return self.count + count <= _FILES_MAX and self.prefixes < PREFIXES_MAX and len(self.commands) < _NAMED_MAX


def deleting_parts(names: Sequence[Name], newest: int) -> Iterator[Part]:
    """Yield the parts for a whole listing, in its order. ``newest`` is the highest version in it.

    The cluster refuses a part if files with one of its prefixes have changed since the listing.
    """
    part = Part()
    paths = [*map(path_of, names)]
    for prefix, group in _groups(paths, range(len(paths))):
        if not part.has_room_for(len(group)):
            yield part
            part = Part()
        if prefix is None:
            part.commands.append(Delete(names[group.start]))
        else:
            part.commands += CheckUnchanged(prefix, newest, len(group)), DeleteAll(prefix)
            part.prefixes += 1
        part.count += len(group)
    yield part


def _groups(paths: Sequence[bytes], whole: range) -> Iterator[tuple[Name | None, range]]:
    """Yield the places of the files that share a prefix, or None with the place of a single file."""
    pending = [whole]  # Recursion could get as deep as a path is long.
    while pending:
        group = pending.pop()
        if len(group) < _BY_PREFIX_MIN:
            yield from ((None, range(at, at + 1)) for at in group)
            continue
        shared = commonprefix([paths[group[0]], paths[group[-1]]]) or b""  # noqa: RUF071 - it may end anywhere
        if len(group) <= _FILES_MAX and (prefix := _as_prefix(shared, paths, group)):
            yield prefix, group
        else:
            pending += reversed([*_divided(paths, group, len(shared))])


def _as_prefix(shared: bytes, paths: Sequence[bytes], group: range) -> Name | None:
    """Return a prefix of names that selects just a group, if the start that its paths share allows one."""
    whole = stem_of(shared.decode(errors="ignore").encode())  # A prefix can't split a character or an escape.
    neighbours = (*paths[max(group.start - 1, 0) : group.start], *paths[group.stop : group.stop + 1])
    return None if any(each.startswith(whole) for each in neighbours) else name_of(whole)


def _divided(paths: Sequence[bytes], group: range, shared_bytes: int) -> Iterator[range]:
    """Divide a group by the byte that follows the shared ones."""
    start = group.start
    while start < group.stop:
        path = paths[start]
        stop = start + 1
        if len(path) > shared_bytes:
            stop = bisect_left(paths, path[: shared_bytes + 1] + AFTER_ALL_PATHS, stop, group.stop)
        yield range(start, stop)
        start = stop
