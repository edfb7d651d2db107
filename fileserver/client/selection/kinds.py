"""The kinds of files that aren't data. Commands for many files neither take, replace nor delete them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import UNRECORDED
from fileserver.model.locks.lock_marks import is_lock


class Kind(NamedTuple):
    """A kind of file that isn't data."""

    noun: str
    """Completes the message "skipped, because it is ..."."""
    matches: Callable[[Name, File, bool], bool]
    """Takes a name, a file without its content, and whether that is a version of the past."""
    is_copied: bool = False
    """Whether ``copy`` takes such files to another cluster nevertheless."""


LOCK: Final = Kind(
    "a lock", lambda _name, file, is_past: is_lock(file, UNRECORDED if is_past else None), is_copied=True
)
KINDS: Final[tuple[Kind, ...]] = (LOCK,)


def kind_of(name: Name, file: File, *, is_past: bool = False) -> Kind | None:
    """Return what a file is; None for data."""
    for kind in KINDS:
        if kind.matches(name, file, is_past):
            return kind
    return None
