"""What an undo has to do to each file. A server works that out, and the client makes the changes."""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from functools import partial
from typing import Final, NamedTuple

from fileserver.model.events import EventKind
from fileserver.model.files import Attributes, Name
from fileserver.model.keeping.kept import BEGINNING, Instant

UNKNOWN_SOURCE: Final = b""
"""Stands for the other name of a renamed file, if that isn't known or the client may not read it."""
NAMED_AUTHORS_MAX: Final = 10


class UndoVerdict(IntEnum):
    """Whether a file can return to its earlier state. The line protocol contains the numbers."""

    READY = 0
    SAME = 1
    """The file already has that state."""
    CHANGED = 2
    """A later change isn't among those to take back."""
    UNKNOWN = 3
    """The file's past is no longer known."""
    EXPIRED = 4
    """The earlier version has expired through a deadline that it already had."""
    LOCKED = 5
    """A held lock has the file's name."""


class Reversal(NamedTuple):
    """How to take back the changes of one file."""

    name: Name
    verdict: UndoVerdict = UndoVerdict.READY
    since: int = 0
    """The first version of the transaction with the first change to take back."""
    changes: int = 0
    authors: tuple[bytes, ...] = ()
    """Who made these changes, up to `NAMED_AUTHORS_MAX`. An empty name is nobody in particular."""
    earlier: int = 0
    """The version to bring back; 0 to delete the file."""
    current: int = 0
    """The version to replace; 0 if the file doesn't exist. A revert may set it to `ANY_VERSION`."""
    uploaded_bytes: int = 0
    """The size of the earlier version, if `needs_upload`."""
    needs_upload: bool = False
    """Whether only the history has the earlier version, so that no command can refer to it."""
    may_be_same: bool = False
    """Whether the two versions differ at most in content that the server would have to read from disk."""
    changed_by: bytes = b""
    """For `UndoVerdict.CHANGED`: the author of the later change, if known."""
    drops_ttl: bool = False
    """Whether the file has expired, but only got its deadline in the period."""
    may_lose_expiry: bool = False
    may_gain_expiry: bool = False
    may_clash: bool = False
    """Whether the file comes back where a folder is now, or below a file."""
    sources: tuple[Name, ...] = ()
    """The names from which the changes have moved files to this one."""
    is_only_copy: bool = False
    """Whether the present content came from one of the `sources`, and is older than the changes."""
    is_interleaved: bool = False
    """Whether a change that has to stay lies between two to take back. A rename may have carried it elsewhere."""
    assumed_copies: tuple[tuple[int, ...], ...] = ()
    """The file is `UndoVerdict.CHANGED` unless, in each of these, the first version has the bytes of one of the others.

    The server would have to read them from disk. Strict queries never get any.
    """
    ttl_seconds: int = 0
    """If `needs_upload`: the TTL with which a missing file comes back. Strict queries never get one."""
    attribute_changes: Attributes = ()
    """If any: these take the place of an upload, which can't remove a mode or an owner. Strict queries get none."""


class UndoScope(NamedTuple):
    """What holds for all files of an undo."""

    first_version: int = 0
    """If the period was given by a version: the first one of that transaction."""
    known_since: int = 0
    """The first version of a period that would be completely known."""
    unknown_prefixes: tuple[Name, ...] = ()
    """Any file with such a prefix may have had changes that are no longer known."""
    authors: tuple[bytes, ...] = ()
    """Who made any changes in the period, up to `NAMED_AUTHORS_MAX`."""


class ListedChange(NamedTuple):
    """One change of one file, from the history or from a kept version."""

    version: int
    kind: EventKind
    name: Name
    size: int
    """How many bytes were written or appended."""
    age_seconds: int
    client: bytes
    date_us: int
    """The cluster's date, by which an undo selects the change."""
    other_name: Name | None = None
    """A rename is a write, which has the old name here, and a deletion, which has the new one; or `UNKNOWN_SOURCE`."""


as_listed_change: Final[Callable[[tuple[object, ...]], ListedChange]] = partial(tuple.__new__, ListedChange)
"""Make a `ListedChange` from all of its fields, in half the time that its constructor takes."""


class ListScope(NamedTuple):
    """What holds for one part of a list of changes."""

    next: int = 0
    """The `ListChanges.first` of the next part; 0 if this is the last."""
    last: int = 0
    """The value for `ListChanges.last`."""
    known_since: Instant = BEGINNING
    """Unless it is `BEGINNING`, the list may lack earlier changes."""
