"""The content that successive versions of a file share in the history.

A *lineage* has the latest content of a file, and each change knows which part of it is its own. Appends extend the
lineage, a rename passes it on, and a write or a removal ends it. So a log file that grows line by line is held once,
and what it looked like after any of these changes is a prefix of it.

A lineage with small content costs what was appended. Once it has ended, the rest counts as replaced content. A lineage
with large content costs nothing until it has ended, and then counts separately. Even a short extent counts as large,
because it holds its whole blob, unless that is a medium blob.

A patch ends a lineage too, but the next one shares most of the content. So an *edited* lineage costs only what its
successor lacks, counts separately as well, and goes at the latest together with that successor.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import attrs
from sortedcontainers import SortedList

from fileserver.model.content.contents import Content, is_small, pieces_of, slice_from_end
from fileserver.model.files import Name

PIECE_BYTES_MIN: Final = 64
"""What a piece costs at least, so that tiny ones can't fill the memory and the snapshots."""


class Lineage(NamedTuple):
    """Successive versions of a file, whose content is a prefix of that of the last one."""

    content: Content
    start: int
    """Where the oldest append begins that is charged."""
    end: int
    last_version: int
    """The last change that refers to the lineage."""
    name: Name | None
    """The file that has this content; None if the lineage has ended."""
    successor: int = 0
    """The next lineage, if an edit has ended this one."""
    own_bytes: int = 0
    """What an edited lineage costs."""


@attrs.define(eq=False, repr=False)
class LineageTable:
    """The lineages of one history. The attributes are for reading only."""

    last_number: int = 0
    """Changes may still have the numbers of lineages that are gone, so none is used twice."""
    by_number: dict[int, Lineage] = attrs.field(factory=dict)
    current: dict[Name, int] = attrs.field(factory=dict)
    """The lineage of each file that has one."""
    small_bytes: int = 0
    large_bytes: int = 0
    ended_large: SortedList = attrs.field(factory=SortedList)
    """The last version and the number of each ended lineage with large content, in the order of trimming."""
    edited_bytes: int = 0
    edited: SortedList = attrs.field(factory=SortedList)
    """The same for edited lineages, which are not among the former."""
    predecessors: dict[int, int] = attrs.field(factory=dict)
    """The edited lineages by their successors."""

    def slice(self, number: int, start: int, end: int) -> Content | None:
        """Return some of a lineage's content; None if the lineage is gone."""
        lineage = self.by_number.get(number)
        if lineage is None:
            return None
        content = lineage.content
        size = lineage.end
        return content if end - start == size else slice_from_end(content, size, start, end)

    def add(self, lineage: Lineage, number: int = 0) -> int:
        """Add a lineage, and return its number. Only a snapshot chooses the number."""
        if not number:
            number = max(self.last_number + 1, lineage.last_version)
        self.last_number = max(self.last_number, number)
        if lineage.name is not None:
            self.current[lineage.name] = number
        self.by_number[number] = lineage
        self._count(number, lineage, 1)
        return number

    def of_file(self, name: Name, content: Content, size: int, version: int) -> int:
        """Return the lineage of a file, and begin one for the change with this version if it has none."""
        if name in self.current:
            return self.current[name]
        return self.add(Lineage(content, size, size, version, name))

    def replace(self, number: int, lineage: Lineage) -> None:
        """Change a lineage."""
        self._count(number, self.by_number[number], -1)
        self.by_number[number] = lineage
        self._count(number, lineage, 1)

    def refer_to(self, number: int, version: int, name: Name | None = None) -> None:
        """Note that a change refers to a lineage that hasn't ended, and perhaps gives it to another file."""
        content, start, end, _, owner, _, _ = self.by_number[number]
        self.by_number[number] = Lineage(content, start, end, version, owner if name is None else name)
        if name is not None:
            self.current[name] = number

    def shared_tail_bytes(self, number: int) -> int:
        """Return the size of the loose piece that an edited lineage and its successor both end in, or 0."""
        edited = self.by_number[number]
        tail = pieces_of(edited.content)[-1]
        later_tail = pieces_of(self.by_number[edited.successor].content)[-1]
        return len(tail) if type(tail) is bytes and tail == later_tail else 0

    def remove(self, number: int) -> None:
        """Drop a lineage, and the edited lineages before it."""
        while number:
            lineage = self.by_number.pop(number)
            self._count(number, lineage, -1)
            if lineage.name is not None:
                del self.current[lineage.name]
            number = self.predecessors.get(number, 0)

    def release(self, number: int, version: int, end: int = 0) -> None:
        """Note that the history has dropped a change that had the content of a lineage up to ``end``."""
        lineage = self.by_number.get(number)
        if lineage is None:
            return
        if lineage.last_version > version:  # A later change still needs it.
            self.replace(number, lineage._replace(start=max(lineage.start, end)))
        else:
            self.remove(number)

    def copy(self) -> LineageTable:
        """Return a copy that shares the content."""
        return attrs.evolve(
            self,
            by_number=self.by_number.copy(),
            current=self.current.copy(),
            ended_large=self.ended_large.copy(),
            edited=self.edited.copy(),
            predecessors=self.predecessors.copy(),
        )

    def _count(self, number: int, lineage: Lineage, sign: int) -> None:
        """Add a lineage to the budget that it counts for (1), or take it out (-1)."""
        if lineage.successor:
            self.edited_bytes += sign * lineage.own_bytes
            if sign > 0:
                self.edited.add((lineage.last_version, number))
                self.predecessors[lineage.successor] = number
            else:
                self.edited.remove((lineage.last_version, number))
                del self.predecessors[lineage.successor]
        elif type(lineage.content) is bytes or is_small(lineage.content):
            self.small_bytes += sign * (lineage.end - lineage.start)
        elif lineage.name is None:
            self.large_bytes += sign * max(lineage.end, PIECE_BYTES_MIN * len(pieces_of(lineage.content)))
            if sign > 0:
                self.ended_large.add((lineage.last_version, number))
            else:
                self.ended_large.remove((lineage.last_version, number))
