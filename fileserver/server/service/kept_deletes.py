"""Finds out whether the disks and the memory can take a delete that leaves kept versions, and so enlarges the store.

One request can delete thousands of files, so it isn't enough that some of the allowance is left.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Final

from fileserver.model.commands import BY_PREFIX_FILES_MAX, Command, Delete, DeleteAll
from fileserver.model.content.contents import PIECE_BYTES, is_loose, pieces_of
from fileserver.model.files import File, Name
from fileserver.store.store import Store
from fileserver.store.tables.kept.locks import is_unkept_lock

KEPT_BYTES_MAX: Final = BY_PREFIX_FILES_MAX * PIECE_BYTES
"""About the most that one request can keep. With this much space, its files needn't be looked at."""
_OVERHEAD_BYTES: Final = 256
"""For the kept version, the tombstone and the change in the history."""


def outgrows(store: Store, commands: Iterable[Command], limit_bytes: int) -> bool:
    """Return whether the deletes among some commands would keep more than this, apart from content in blobs."""
    if limit_bytes >= KEPT_BYTES_MAX:
        return False
    kept_bytes = 0
    for name, file in _kept_by(store, commands):
        kept_bytes += _size_of(name, file)
        if kept_bytes > limit_bytes:
            return True
    return False


def keeps_blobs(store: Store, commands: Iterable[Command]) -> bool:
    """Return whether the deletes among some commands would keep a file that is on disk.

    Such a file takes little memory while it is packed, and several times as much as a kept version.
    """
    return bool(store.kept.rules.by_prefix) and not all(is_loose(it.content) for _, it in _kept_by(store, commands))


def _kept_by(store: Store, commands: Iterable[Command]) -> Iterator[tuple[Name, File]]:
    for command in commands:
        for name, file in _deleted_by(store, command):
            rule = store.kept.rules.in_force(name)
            if rule is not None and rule.state and not is_unkept_lock(store.kept.index, name, file):
                yield name, file


def _deleted_by(store: Store, command: Command) -> Iterator[tuple[Name, File]]:
    if isinstance(command, Delete) and (file := store.lookup(command.name)):
        yield command.name, file
    elif isinstance(command, DeleteAll):
        with closing(store.view(command.name)) as view:
            files = view.next_slice(BY_PREFIX_FILES_MAX + 1)
        if len(files) <= BY_PREFIX_FILES_MAX:  # Otherwise the store refuses it, and clients split it.
            yield from files


def _size_of(name: Name, file: File) -> int:
    content_bytes = sum(len(piece) for piece in pieces_of(file.content) if isinstance(piece, bytes))
    attribute_bytes = sum(len(key) + len(value) for key, value in file.attributes)
    return _OVERHEAD_BYTES + 2 * len(name) + content_bytes + attribute_bytes
