"""The content that successive versions of a file share in the history.

A *run* has the latest content of a file, and each change knows which part of it is its own. Appends extend the run, a
rename passes it on, and a write or a removal ends it. So a log file that grows line by line is kept once, and what it
looked like after any of these changes is a prefix of it.

A run with small content costs what was appended. Once it has ended, the rest counts as replaced content. A run with
large content costs nothing until it has ended, and then counts separately.

A patch ends a run too, but the next run shares most of the content. So an *edited* run costs only what its successor
lacks, counts separately as well, and goes at the latest together with that successor.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import attrs
from sortedcontainers import SortedList

from fileserver.model.contents import Content, pieces_of, slice_from_end
from fileserver.model.files import Name

PIECE_BYTES_MIN: Final = 64
"""What a piece costs at least, so that tiny ones can't fill the memory and the snapshots."""


class Run(NamedTuple):
    """Successive versions of a file, whose content is a prefix of that of the last one."""

    content: Content
    start: int
    """Where the oldest append begins that is charged."""
    end: int
    last_version: int
    """The last change that refers to the run."""
    name: Name | None
    """The file that has this content; None if the run has ended."""
    successor: int = 0
    """The next run, if an edit has ended this one."""
    own_bytes: int = 0
    """What an edited run costs."""


@attrs.define(eq=False, repr=False)
class RunTable:
    """The runs of one history. The attributes are for reading only."""

    separates_large: bool = False
    """If not, all content counts as small, and that of an ended run as a whole."""
    last_number: int = 0
    """Changes may still have the numbers of runs that are gone, so none is used twice."""
    by_number: dict[int, Run] = attrs.field(factory=dict)
    current: dict[Name, int] = attrs.field(factory=dict)
    """The run of each file that has one."""
    small_bytes: int = 0
    large_bytes: int = 0
    _ended_large: SortedList = attrs.field(factory=SortedList)
    """The last version and the number of each ended run with large content."""
    edited_bytes: int = 0
    _edited: SortedList = attrs.field(factory=SortedList)
    """The same for edited runs, which are not among the former."""
    predecessors: dict[int, int] = attrs.field(factory=dict)
    """The edited runs by their successors."""

    def is_large(self, content: Content) -> bool:
        """Return whether content counts as large. A short extent does, because it keeps its whole blob."""
        return self.separates_large and type(content) is tuple

    def slice(self, number: int, start: int, end: int) -> Content | None:
        """Return some of a run's content; None if the run is gone."""
        run = self.by_number.get(number)
        if run is None:
            return None
        return run.content if end - start == run.end else slice_from_end(run.content, run.end, start, end)

    def add(self, run: Run, number: int = 0) -> int:
        """Add a run, and return its number. Only a snapshot chooses the number."""
        number = number or max(self.last_number + 1, run.last_version)
        self.last_number = max(self.last_number, number)
        if run.name is not None:
            self.current[run.name] = number
        self.by_number[number] = run
        self._count(number, run, 1)
        return number

    def of_file(self, name: Name, content: Content, size: int, version: int) -> int:
        """Return the run of a file, and begin one for the change with this version if it has none."""
        return self.current.get(name) or self.add(Run(content, size, size, version, name))

    def replace(self, number: int, run: Run) -> None:
        """Change a run."""
        self._count(number, self.by_number[number], -1)
        self.by_number[number] = run
        self._count(number, run, 1)

    def refer_to(self, number: int, version: int, name: Name | None = None) -> None:
        """Note that a change refers to a run that hasn't ended, and perhaps gives it to another file."""
        content, start, end, _, owner, _, _ = self.by_number[number]
        self.by_number[number] = Run(content, start, end, version, owner if name is None else name)
        if name is not None:
            self.current[name] = number

    def remove(self, number: int) -> None:
        """Drop a run, and the edited runs before it."""
        while number:
            run = self.by_number.pop(number)
            self._count(number, run, -1)
            if run.name is not None:
                del self.current[run.name]
            number = self.predecessors.get(number, 0)

    def release(self, number: int, version: int, end: int = 0) -> None:
        """Note that a change has left the history, which referred to a run and had its content up to ``end``."""
        run = self.by_number.get(number)
        if run is not None and run.last_version > version:
            self.replace(number, run._replace(start=max(run.start, end)))
        elif run is not None:
            self.remove(number)

    def trim_large(self, limit_bytes: int, last_version: int) -> None:
        """Drop the large content that has ended first, down to a limit and at least up to a version."""
        while self.large_bytes and (self.large_bytes > limit_bytes or self._ended_large[0][0] <= last_version):
            self.remove(self._ended_large[0][1])

    def trim_edited(self, limit_bytes: int) -> None:
        """Drop the edited runs that have ended first, down to a limit."""
        while self.edited_bytes > limit_bytes:
            self.remove(self._edited[0][1])

    def copy(self) -> RunTable:
        """Return a copy that shares the content."""
        return attrs.evolve(
            self,
            by_number=self.by_number.copy(),
            current=self.current.copy(),
            ended_large=self._ended_large.copy(),
            edited=self._edited.copy(),
            predecessors=self.predecessors.copy(),
        )

    def _count(self, number: int, run: Run, sign: int) -> None:
        if run.successor:
            self.edited_bytes += sign * run.own_bytes
            if sign > 0:
                self._edited.add((run.last_version, number))
                self.predecessors[run.successor] = number
            else:
                self._edited.remove((run.last_version, number))
                del self.predecessors[run.successor]
        elif not self.is_large(run.content):
            self.small_bytes += sign * (run.end - (run.start if run.name is not None or self.separates_large else 0))
        elif run.name is None:
            self.large_bytes += sign * max(run.end, PIECE_BYTES_MIN * len(pieces_of(run.content)))
            (self._ended_large.add if sign > 0 else self._ended_large.remove)((run.last_version, number))
