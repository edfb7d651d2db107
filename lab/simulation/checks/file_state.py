"""A file as the model has it."""

from __future__ import annotations

import re

import attrs

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.files import Attributes, PackedOrigin, with_flags
from fileserver.model.locks.lock_marks import LOCK_MARK

COUNTER_RANGE = range(-(2**63), 2**63)


@attrs.frozen(slots=True)
class FileState:
    """A file from one log index until the next state; version 0 if there is no file."""

    index: int
    version: int
    content: bytes
    deadline_us: int
    clock_us: int
    """The cluster time at which it began."""
    flags: int = 0
    attributes: Attributes = ()
    """As replies show them: without the flags, and with the mark of a lock."""
    modified_us: int = 0
    """0 if no batch has had a date until then."""
    renamed_us: int = 0
    made_by: int = 0
    """The version that made the file, if it has been renamed or edited since."""
    touched: tuple[int, int] = (0, 0)
    """If a touch under a rule has given the file its deadline: the first instant after that, and the date."""
    persisted: tuple[int, int] = (0, 0)
    """The same for the last touch under a rule that has removed the deadline of this version."""
    is_undated: bool = False
    """Whether it was kept with a deadline of which nothing says when it was set."""
    former_identity: int = 0
    """The identity of a renamed file whose deadline a write has taken over."""
    is_recorded_lock: bool = False
    """Whether the store has recorded it as a lock, instead of storing the mark."""

    @property
    def identity(self) -> int:
        """What tells the file from all others."""
        return self.made_by or self.version

    @property
    def details(self) -> tuple[Attributes, PackedOrigin]:
        """The attributes and the origin, as the store has them."""
        since, date_us = self.touched
        origin = Origin(self.made_by, self.renamed_us, deadline_since=since, deadline_set_us=date_us)
        since, date_us = self.persisted
        origin = origin._replace(permanent_since=since, permanent_set_us=date_us, deadline_undated=self.is_undated)
        origin = origin._replace(former_identity=self.former_identity, is_lock=self.is_recorded_lock)
        stored = self.unmarked() if self.is_recorded_lock else self
        return with_flags(self.flags, stored.attributes), origin.packed

    @property
    def seconds_left(self) -> int:
        """How many seconds the file had left when this state began, rounded up; 0 if it never expires."""
        return -((self.clock_us - self.deadline_us) // 1_000_000) if self.deadline_us else 0

    @property
    def is_lock(self) -> bool:
        """Whether it is a lock. A version that stores the mark is one unless it began without a deadline."""
        began_expiring = bool(self.deadline_us) and self.touched == (0, 0)
        return self.is_recorded_lock or (LOCK_MARK in self.attributes and began_expiring)

    @property
    def is_number(self) -> bool:
        """Whether memcached's clients can add to it."""
        return self.content.isdigit() and len(self.content) <= 20 and int(self.content) < 1 << 64

    @property
    def counter(self) -> int | None:
        """The number that ``incr`` adds to; None if the file contains anything else."""
        if not self.version:
            return 0
        is_integer = len(self.content) <= 4096 and re.fullmatch(rb"\s*[-+]?\d+\s*", self.content)
        if is_integer and int(self.content) in COUNTER_RANGE:
            return int(self.content)
        return None

    def unmarked(self) -> FileState:
        """Return the same version as ordinary data."""
        if LOCK_MARK not in self.attributes and not self.is_recorded_lock:
            return self
        attributes = tuple(pair for pair in self.attributes if pair != LOCK_MARK)
        return attrs.evolve(self, attributes=attributes, is_recorded_lock=False)

    def is_like(self, other: FileState) -> bool:
        """Return whether two files have the same content, flags and attributes."""
        return (self.content, self.flags, self.attributes) == (other.content, other.flags, other.attributes)

    def may_have_left(self, seconds: int) -> bool:
        """Return whether the file could have that many seconds left at some time of this state."""
        return (1 if self.deadline_us else 0) <= seconds <= self.seconds_left


NEVER_WAS = FileState(0, 0, b"", 0, 0)
