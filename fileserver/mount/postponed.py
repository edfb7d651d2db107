"""Decides which edits outlast a failed save.

A program that holds a lock relies on its writes, so an outage mustn't discard them. They are *postponed*: the mount
saves them once it has resumed its lease. The failed save may have been made after all, and repeating it is harmless
only while no other machine has written to the file.

The mount can't know which files a lock protects, so losing any lock discards all postponed edits. The exception is a
database in WAL mode whose own locks are intact.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.files import MTIME_ATTRIBUTE, File
from fileserver.model.sqlite_files import SHARED_MEMORY_SUFFIX, WAL_SUFFIX
from fileserver.mount.edits import Edits
from fileserver.mount.lease import FencedError, LeaseHolder
from fileserver.mount.nodes import Node, NodeTable
from fileserver.mount.remote import RequestError


class Attempts:
    """The saves of one node since the last one that succeeded."""

    def __init__(self, before: File) -> None:
        self._before: Final = before
        self._mtimes: Final[set[str | None]] = set()

    def add(self, edits: Edits) -> None:
        """Note that edits are about to be sent."""
        self._mtimes.add(edits.attributes.get(MTIME_ATTRIBUTE))

    def is_only_writer_of(self, file: File) -> bool:
        """Return whether nobody else has written to a file. Every write replaces or removes the time in nanoseconds."""
        mtime = _mtime_of(file)
        is_own = mtime is not None and (mtime in self._mtimes or mtime == _mtime_of(self._before))
        return is_own or file.version == self._before.version


def may_postpone(node: Node, error: OSError, nodes: NodeTable, lease: LeaseHolder) -> bool:
    """Return whether the edits of a node should wait for another attempt after an error."""
    may_pass = isinstance(error, FencedError) or (isinstance(error, RequestError) and error.is_outage)
    is_protected = is_in_intact_database(node, nodes, lease) if lease.lost else bool(lease.held)
    return may_pass and is_protected and node.handles > 0 and not node.is_taken


def is_in_intact_database(node: Node, nodes: NodeTable, lease: LeaseHolder) -> bool:
    """Return whether a node belongs to a database in WAL mode that no other machine has opened or changed."""
    database = node.name.removesuffix(WAL_SUFFIX)
    memory = nodes.named(database + SHARED_MEMORY_SUFFIX)
    if memory is None or not memory.is_taken:
        return False
    lost_names = {name for identity, (name, _) in lease.held.items() if identity in lease.lost}
    return database not in lost_names and memory.name not in lost_names


def _mtime_of(file: File) -> str | None:
    return dict(file.attributes).get(MTIME_ATTRIBUTE)
