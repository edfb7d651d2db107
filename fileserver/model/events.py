"""Events: the changes of files, as the history and watches show them. Each version is one event."""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from functools import partial
from typing import Final, NamedTuple

from fileserver.model.content.contents import Content
from fileserver.model.files import Name


class EventKind(IntEnum):
    """What happened to a file. Snapshots contain the numbers."""

    EXPIRE = 0
    WRITE = 1
    DELETE = 3
    APPEND = 4


class Event(NamedTuple):
    """One change of one file."""

    version: int
    kind: EventKind
    name: Name
    size: int
    """How many bytes were written or appended."""
    deadline_us: int
    """When the file was due to expire; 0 if never."""
    clock_us: int
    """When the change was made."""
    client: bytes
    """Who made it; empty if unknown."""
    content: Content | None
    """What was written or appended; None if the history no longer has it."""


as_event: Final[Callable[[tuple[object, ...]], Event]] = partial(tuple.__new__, Event)
"""Make an `Event` from all of its fields, in half the time that its constructor takes."""


class Amendment(NamedTuple):
    """A change of a file's expiry, tags or flags. It takes no version, so it is no event."""

    after: int
    """The store's version at the end of the transaction."""
    version: int
    """The file's version."""
    deadline_us: int
    name: Name
