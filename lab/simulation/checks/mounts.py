"""Checks the system calls on all mounts against a model of a file system.

Every call that may create something runs as an owner of its own, so the owner's *number* identifies a file or directory
without the product's identities. Content consists of unique *cells*. Each transaction of the store leads to a `State`:

* The names form a tree, and differ from the last state as one call in progress would change them.
* A cell is saved at most once, into the file that was opened: at its offset, or whole at the end for an append. It goes
  away only if it is overwritten or truncated.
* Nothing arrives that was done under a lock which another mount has got since.

A call that succeeds needs a transaction of its own, and one that fails with a certain error has none. What a call finds
was true while it ran. As on Linux, each directory of a path may be looked up at another moment. Nothing is promised
across the loss of a majority. With ``--cached``, listings, opens for reading and missing names may lag a little.

The transactions of other clients lead to states too, and the model of the store checks those. A file that they write,
copy or revert is a new one with a new number, so nothing that was meant for the file before it may arrive there.
The revert of a folder changes no file that a process has locked.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from functools import reduce
from itertools import count, product, zip_longest
from stat import S_IFDIR, S_IFREG
from typing import Final, Literal, NamedTuple, TypeAlias

import attrs

from fileserver.model.commands import RevertAll
from fileserver.mount.interface import FileLock, Stat
from lab.simulation.checks.consistency import ConsistencyChecker
from lab.simulation.checks.file_state import FileState
from lab.simulation.checks.names import Names
from lab.simulation.checks.requests import Violation
from lab.simulation.checks.timeline import Timeline

CELL_BYTES: Final = 8
ZEROS: Final = bytes(CELL_BYTES)
TOP: Final = 0
"""The number of the mounted folder."""
UNCERTAIN: Final = (errno.EIO, errno.ENOSPC, errno.EFBIG)
"""After these errors, a change may have been made, or may still be."""
_CHECKED: Final = (errno.ENOENT, errno.EEXIST, errno.ENOTEMPTY)
_FROM_CACHES: Final = (errno.ENOTDIR, errno.EISDIR, errno.EINVAL, errno.ELOOP, errno.ESTALE)
"""The kernel can draw these errors from names that are outdated."""

Tree: TypeAlias = Mapping[tuple[int, bytes], int]
"""Numbers by the number of their directory and their leaf."""
Verb: TypeAlias = Literal["open", "make", "unlink", "rmdir", "rename", "list", "truncate"]


class State(NamedTuple):
    """The file system between two transactions."""

    tree: Tree
    cells: Mapping[int, list[bytes]]
    """By the number of each file. One that has been deleted keeps its last content."""


@attrs.define(eq=False)
class Holder:
    """A process that wants or holds a lock."""

    mount: str
    file: int
    lock: FileLock
    asked: int
    losses: int
    """How often its mount had lost claims when it asked."""
    granted: int = 0
    """Like ``asked``, a position in the order of all events."""
    is_superseded: bool = False
    """Whether another mount has got the lock since."""

    def excludes(self, other: Holder) -> bool:
        """Return whether two locks can't be held at once."""
        one = self.lock
        two = other.lock
        is_alike = (self.file, one.is_flock) == (other.file, two.is_flock)
        return is_alike and one.start <= two.last and two.start <= one.last and (one.is_exclusive or two.is_exclusive)


@attrs.define(eq=False)
class Action:
    """What a process does."""

    mount: str
    holder: Holder | None
    """The process's own lock."""
    number: int
    """Unique, and rising with time."""
    since: int
    """The last state when it began."""
    until: int | None = attrs.field(default=None, init=False)
    """The state in which it was complete."""


@attrs.define(eq=False)
class Call(Action):
    """A call with paths, or a truncation. One with O_TRUNC is in progress until the file has been saved."""

    verb: Verb
    paths: Sequence[bytes]
    flags: int
    """Those of open(2). A rename with O_EXCL replaces nothing."""
    reached: list[list[set[int]]]
    """For each path, the numbers that each of its beginnings has stood for."""
    errors: set[int] = attrs.Factory(set)
    """Those that have been right at some moment."""
    may_change_names: bool = True


@attrs.define(eq=False)
class Write(Action):
    """One cell at a position, or several cells to append."""

    file: int
    position: int | None
    cells: list[bytes]


class MountChecker:
    """See the module's docstring. Methods raise :class:`Violation`."""

    def __init__(self, consistency: ConsistencyChecker, names: Names) -> None:
        """Check the mounts of the present cluster."""
        self.kinds: Final = {TOP: S_IFDIR}
        """The file type of each number."""
        self._consistency: Final = consistency
        self._model: Final = consistency.model
        self._timeline: Final = Timeline(consistency, names.mounted)
        self._names: Final = names
        self._files: Final[dict[bytes, FileState]] = {}
        self._by_identity: Final[dict[int, int]] = {}
        """The numbers of all but directories. Other clients copy and change owners, so these tell nothing later."""
        self._states: Final = [State({}, {})]
        self._numbers: Final = count(1)
        self._calls: Final[dict[Call, None]] = {}
        """Those in progress, and those whose outcome is unknown."""
        self._truncations: Final[list[Call]] = []
        self._unclaimed: Final[dict[int, list[Call]]] = {}
        """For each state that has changed names, the calls that may have led to it, until one of them succeeds."""
        self._writes: Final[dict[bytes, Write]] = {}
        """By cell."""
        self._holders: Final[dict[Holder, bool]] = {}
        """All that have got a lock, and whether they still hold it."""

    @property
    def is_promised(self) -> bool:
        """Whether this is still the first cluster."""
        return self._model is self._consistency.model

    def _demand(self, holds: object, what: str, *details: object) -> None:
        if not holds and self.is_promised:
            raise Violation(f"{what}: {', '.join(map(str, details))}; the files are {self.paths()}")

    def paths(self, directory: int = TOP, prefix: bytes = b"") -> dict[bytes, int]:
        """Return the numbers of all files and directories."""
        paths: dict[bytes, int] = {}
        for (parent, leaf), number in self._states[-1].tree.items():
            if parent == directory:
                paths |= {prefix + leaf: number} | self.paths(number, prefix + leaf + b"/")
        return paths

    def number_of(self, stat: Stat) -> int:
        """Return the number of a file that a process has opened."""
        self.now()
        return self._by_identity.get(stat.inode, stat.uid)

    # The store

    def now(self) -> int:
        """Check the transactions since the last call, and return the position of the present state."""
        while self.is_promised and (version := self._timeline.next_version()) is not None:
            change = self._timeline.step()
            self._files[change.name] = change.left
            if not change.left.version:
                del self._files[change.name]
            cause = self._model.causes.get(version)
            if cause and isinstance(cause.proposal.commands[0], RevertAll):
                self._check_unlocked(self._by_identity.get(cause.before.identity))
            if self._timeline.is_between_transactions:
                is_own = cause is not None and self._consistency.is_of_mount(cause.proposal)
                self._step(self._decode(is_own=is_own), is_own=is_own)
        return len(self._states) - 1

    def _check_unlocked(self, file: int | None) -> None:
        holders = [it for it, holds in self._holders.items() if holds and it.file == file]
        self._demand(all(map(self._may_have_lost, holders)), "a revert changes a locked file", holders)

    def _number(self, name: bytes, file: FileState, *, is_own: bool) -> int:
        if file.identity in self._by_identity:
            return self._by_identity[file.identity]
        owner = dict(file.attributes).get("uid", TOP)
        if name.endswith(b"/"):
            return int(owner)
        self._by_identity[file.identity] = number = int(owner) if is_own else next(self._numbers)
        if not is_own:
            self.kinds[number] = S_IFREG if name in self._names.mounted_files else self.kinds[int(owner)]
        return number

    def _decode(self, *, is_own: bool) -> State:
        top = self._names.mounted
        numbers = {name: self._number(name, file, is_own=is_own) for name, file in self._files.items()}
        tree = {}
        cells = {**self._states[-1].cells}
        for name, number in numbers.items():
            if name == top:
                continue
            parent, _, leaf = name.removesuffix(b"/").rpartition(b"/")
            directory = numbers.get(parent + b"/", TOP if parent + b"/" == top else None)
            self._demand(directory is not None, "a name has no directory", name)
            self._demand((directory, leaf) not in tree, "a name is both a file and a directory", name)
            tree[directory or TOP, leaf] = number
            if self.kinds.get(number) == S_IFREG:
                cells[number] = cells_in(self._files[name].content)
        return State(tree, cells)

    def _step(self, new: State, *, is_own: bool) -> None:
        old = self._states[-1]
        if is_own and new.tree != old.tree:
            calls = [it for it in self._calls if it.may_change_names and new.tree in self._effects(it, old.tree)]
            self._demand(calls, "no call in progress leads to these names", [*self._files], [*self._calls])
            self._unclaimed[len(self._states)] = calls = [call for call in calls if not self._is_fenced(call)]
            self._demand(calls, "a mount that has lost a lock changes names", [*self._files])
        self._states.append(new)
        for call in self._calls:
            self._observe(call)
        for file, cells in new.cells.items():
            if is_own and cells != old.cells.get(file, []):
                self._check_content(file, old.cells.get(file, []), cells)

    def _effects(self, call: Call, tree: Tree) -> Iterator[Tree]:
        """Yield the trees that a call can turn this one into."""
        places = [
            [(directory, path.rpartition(b"/")[2]) for directory in reached[-2] if directory in (TOP, *tree.values())]
            for path, reached in zip(call.paths, call.reached, strict=False)
        ]
        for names in product(*places) if places else ():
            number = tree.get(names[0])
            last = tree.get(names[-1])
            rest = {name: each for name, each in tree.items() if name != names[0]}
            if number is None:
                if call.verb == "make" or call.flags & os.O_CREAT:
                    yield rest | {names[0]: call.number}
            elif not _has_entries(tree, last):
                is_directory = self.kinds[number] == S_IFDIR
                if call.verb == ("rmdir" if is_directory else "unlink"):
                    yield rest
                fits = last is None or (not call.flags & os.O_EXCL and (self.kinds[last] == S_IFDIR) == is_directory)
                if call.verb == "rename" and fits:
                    yield rest | {names[1]: number}

    def _observe(self, call: Call, state: int = -1) -> None:
        """Note what a call could find in a state."""
        tree = self._states[state].tree
        for path, reached in zip(call.paths, call.reached, strict=False):
            leaves = path.split(b"/") if path else []
            is_optional = call.verb == "make" or call.flags & os.O_CREAT or reached is not call.reached[0]
            for depth, leaf in enumerate(leaves):
                found = {tree.get((directory, leaf)) for directory in reached[depth]}
                reached[depth + 1] |= {number for number in found if number is not None}
                if None in found and not (is_optional and depth + 1 == len(leaves)):
                    call.errors.add(errno.ENOENT)
            if set().union(*reached) - {TOP, *tree.values()}:
                call.errors.add(errno.ENOENT)
        if call.reached[-1][-1] and (call.verb == "make" or call.flags & os.O_EXCL):
            call.errors.add(errno.EEXIST)
        if call.verb in ("rmdir", "rename") and any(_has_entries(tree, each) for each in call.reached[-1][-1]):
            call.errors.add(errno.ENOTEMPTY)

    def _check_content(self, file: int, old: list[bytes], new: list[bytes]) -> None:
        is_cut = any(call.flags & os.O_TRUNC and file in call.reached[0][-1] for call in self._calls)
        self._demand(is_cut or len(new) >= len(old), "a file shrinks by itself", file, old, new)
        for position, (before, cell) in enumerate(zip_longest(old[: len(new)], new)):
            if cell == before or (cell == ZEROS and (is_cut or before is None)):
                continue
            self._demand(cell in self._writes, "a file has bytes that nobody wrote there", file, old, new)
            write = self._writes[cell]
            self._demand(write.file == file, "a write goes into another file", write, file)
            self._demand(not self._is_fenced(write), "a write arrives after another mount has got its lock", write)
            self._demand(new.count(cell) == 1, "a write is saved twice", write, new)
            if cell == write.cells[0]:
                self._demand(write.until is None, "a write is saved again", write, old, new)
                write.until = len(self._states) - 1
            if write.position is None:
                start = position - write.cells.index(cell)
                is_whole = new[start : start + len(write.cells)] == write.cells
                self._demand(is_cut or (is_whole and before is None), "an append is torn or overwrites", old, new)
            else:
                self._demand(write.position == position, "a write goes to another offset", write, new)

    def _is_fenced(self, action: Action) -> bool:
        return any(
            holder.is_superseded and holder.mount == action.mount and holder.granted < action.number
            for holder, holds in self._holders.items()
            if holds or holder is action.holder
        )

    # Calls with paths

    def begins(self, mount: str, holder: Holder | None, verb: Verb, paths: Sequence[bytes], flags: int = 0) -> Call:
        """Note a call. If it may create something, its number has to be the owner, and have an entry in `kinds`."""
        reached = [[{TOP}, *(set[int]() for _ in path.split(b"/") if path)] for path in paths]
        call = Call(mount, holder, next(self._numbers), self.now(), verb, paths, flags, reached)
        call.may_change_names = verb != "list"
        self._calls[call] = None
        for state in self._before_pending_renames(call):
            self._observe(call, state)
        self._observe(call)
        if self._waits_for_removal(call):
            call.errors.add(errno.ENOENT)
        if flags & os.O_TRUNC:
            self._truncations.append(call)
        return call

    def lags(self, call: Call, since: int) -> None:
        """Let a call that has just begun use a cache, which may be as old as a state."""
        only_reads = call.verb in ("open", "list") and call.flags == os.O_RDONLY
        lagging = call if only_reads else attrs.evolve(call, reached=deepcopy(call.reached), errors=set())
        for state in range(since, call.since + 1):
            self._observe(lagging, state)
        lagging.since = since
        call.errors |= lagging.errors & {errno.ENOENT}

    def _before_pending_renames(self, call: Call) -> list[int]:
        """Return the state before each rename of a directory on a call's path whose reply the same mount still awaits.

        Linux keeps the old name until then, so the call may find the directory as if it had come first.
        """
        return [
            state - 1
            for state, others in self._unclaimed.items()
            for other in others
            if other.verb == "rename" and other.mount == call.mount
            if any(path.startswith(other.paths[0] + b"/") for path in call.paths)
        ]

    def _waits_for_removal(self, call: Call) -> bool:
        """Return whether the same mount has removed a directory on a call's path, and hasn't got the reply yet.

        Linux then answers ENOENT without asking the mount, even if another machine has made the directory again.
        """
        return any(
            other.verb in ("rmdir", "rename") and other.mount == call.mount and path.startswith(other.paths[-1] + b"/")
            for others in self._unclaimed.values()
            for other in others
            for path in call.paths
        )

    def succeeds(self, call: Call, file: int | None = None) -> None:
        """Check a call that has returned. ``file`` is the number of what it has opened."""
        self.now()
        if file is None or file == call.number:
            state = next((state for state, calls in self._unclaimed.items() if call in calls), 0)
            self._demand(self._unclaimed.pop(state, None), "a call succeeds without its change", call)
        else:
            is_there = file in call.reached[0][-1] and not call.flags & os.O_EXCL
            self._demand(is_there, "a call opens a file that didn't have this name meanwhile", file, call)
        if file is not None:
            call.reached[0][-1] = {file}
            call.paths = ()
        self._ends(call, is_complete=not call.flags & os.O_TRUNC)

    def fails(self, call: Call, error: int | None) -> None:
        """Check a call that has failed."""
        self.now()
        if error == errno.EDQUOT:
            refusals = self._model.over_quota
            self._demand(call.mount.encode() in refusals, "a quota is blamed that has refused nothing", call)
            self._ends(call)
        elif error not in UNCERTAIN:
            self._demand(error in call.errors or error in _FROM_CACHES, os.strerror(error or 0), call)
            self._ends(call)
        elif call.verb == "list":
            self._ends(call)

    def lists(self, call: Call, opened: int, leaves: list[bytes]) -> None:
        """Check a listing. Names that have changed meanwhile may be missing.

        As for ``stat``, the path may be an earlier one of the ``opened`` directory. The entries may not be outdated.
        """
        states = self._states[call.since : self.now() + 1]
        directories = call.reached[0][-1]
        if opened not in directories and opened in states[0].tree.values():
            earlier = (_number_at(state.tree, call.paths[0]) for state in reversed(self._states[: call.since]))
            directories = directories | {opened} if opened in earlier else directories
        for directory in directories:
            contents = [{leaf for parent, leaf in state.tree if parent == directory} for state in states]
            if set.intersection(*contents) <= {*leaves} <= set.union(*contents) and len({*leaves}) == len(leaves):
                break
        else:
            self._demand(False, "a listing is wrong", leaves, call)
        self._ends(call)

    def _ends(self, call: Call, *, is_complete: bool = True) -> None:
        call.may_change_names = False
        if is_complete:
            call.until = self.now()
            del self._calls[call]
        for state, calls in self._unclaimed.items():
            calls[:] = [each for each in calls if each is not call]
            self._demand(calls, "a change was made for a call that has failed, or twice", state, call)

    # Calls with open files

    def truncates(self, mount: str, holder: Holder | None, file: int) -> Call:
        """Note that a truncation begins."""
        call = Call(mount, holder, next(self._numbers), self.now(), "truncate", (), os.O_TRUNC, [[{file}]])
        self._calls[call] = None
        self._truncations.append(call)
        return call

    def writes(self, mount: str, holder: Holder | None, file: int, position: int | None, length: int = 1) -> Write:
        """Note that a write begins, and give it its cells."""
        cells = [b"%07d;" % next(self._numbers) for _ in range(length)]
        write = Write(mount, holder, next(self._numbers), self.now(), file, position, cells)
        self._writes.update(dict.fromkeys(cells, write))
        return write

    def saved(self, file: int, actions: Sequence[Action]) -> None:
        """Check the writes and truncations of a descriptor whose close or fsync has succeeded."""
        tree = self._states[self.now()].tree
        for action in actions:
            if isinstance(action, Write) and action.until is None and file in tree.values():
                others = [it for it in self._writes.values() if (it.file, it.position) == (file, action.position)]
                is_hidden = self._is_cut(action.mount, file, action.since) or any(
                    it is not action and it.position is not None and _is_unsaved(it, action.mount, action.since)
                    for it in others
                )
                self._demand(is_hidden, "a write is acknowledged and isn't saved", action)
        for action in actions:
            if isinstance(action, Call):
                if action.verb == "open" and file in tree.values():
                    old = {*self._states[action.since].cells.get(file, ())} & {*self._states[-1].cells[file]}
                    self._demand(old <= {ZEROS}, "O_TRUNC is acknowledged and isn't saved", action, old)
                self._ends(action)

    def shows(self, mount: str, file: int, since: int, content: bytes) -> bool:
        """Return whether each cell has been in a file since a state, or is an unsaved write of this mount."""
        cells = cells_in(content)
        versions = [state.cells.get(file, []) for state in self._states[since : self.now() + 1]]
        for position, (cell, *right) in enumerate(zip_longest(cells, *versions, fillvalue=ZEROS)):
            write = self._writes.get(cell)
            if write is None:
                is_own = cell == ZEROS and self._is_cut(mount, file, since)
            else:
                is_own = write.file == file and write.position in (None, position) and _is_unsaved(write, mount, since)
            if not (cell in right or is_own):
                return not self.is_promised
        return True

    def reads(self, mount: str, file: int, since: int, content: bytes) -> None:
        """Check content that has to be at least as recent as a state."""
        is_right = self.shows(mount, file, since, content)
        then = self._states[since].cells.get(file)
        self._demand(is_right, "a read is outdated or wrong", mount, file, content, then)

    def is_gone(self, file: int) -> bool:
        """Return whether a file was deleted or replaced. Those who have it open then read what their mount saw last."""
        return file not in self._states[self.now()].tree.values()

    def _is_cut(self, mount: str, file: int, since: int) -> bool:
        return any(file in it.reached[0][-1] and _is_unsaved(it, mount, since) for it in self._truncations)

    # Locks

    def wants(self, mount: str, file: int, lock: FileLock) -> Holder:
        """Note that a process asks for a lock."""
        return Holder(mount, file, lock, next(self._numbers), self._consistency.losses_of(mount))

    def holds(self, holder: Holder) -> None:
        """Check a process that has got its lock."""
        self.now()
        for other, holds in self._holders.items():
            if other.excludes(holder):
                is_lost = other.mount != holder.mount and any(map(self._may_have_lost, (other, holder)))
                self._demand(is_lost or not holds, "two processes hold a lock", other, holder)
                other.is_superseded |= other.mount != holder.mount and other.granted < holder.asked
        holder.granted = next(self._numbers)
        self._holders[holder] = True

    def promised_state(self, holder: Holder, file: int) -> int:
        """Return the oldest state of a file that the new holder of a lock may read.

        A lock that stays on one mount needs no request. So that mount's saves of other files say nothing about this
        one, which another machine may have just changed without the lock.
        """
        last_save = max((it.until or 0 for it in self._writes_before(holder)), default=0)
        own_saves = [it.until or 0 for it in self._writes.values() if it.mount == holder.mount and it.file == file]
        last_own_save = max((state for state in own_saves if state <= last_save), default=0)
        return max(self.handed_over(holder), last_own_save)

    def handed_over(self, holder: Holder) -> int:
        """Return the state that other mounts have left to the holder of a lock. No cache may be older."""
        return max((it.until or 0 for it in self._writes_before(holder) if it.mount != holder.mount), default=0)

    def _writes_before(self, holder: Holder) -> list[Write]:
        earlier = [it for it in self._writes.values() if it.holder and it.holder.excludes(holder)]
        return [it for it in earlier if it.number < holder.asked]

    def _may_have_lost(self, holder: Holder) -> bool:
        consistency = self._consistency
        return holder.mount not in consistency.lessees() or consistency.losses_of(holder.mount) > holder.losses

    def releases(self, holder: Holder) -> None:
        """Note that a process begins to release its lock."""
        self.now()
        self._holders[holder] = False


def cells_in(content: bytes) -> list[bytes]:
    """Cut content into cells."""
    return [content[start : start + CELL_BYTES] for start in range(0, len(content), CELL_BYTES)]


def _number_at(tree: Tree, path: bytes) -> int:
    """Return the number of what has a path; -1 if nothing has it."""
    return reduce(lambda directory, leaf: tree.get((directory, leaf), -1), path.split(b"/"), TOP)


def _has_entries(tree: Tree, directory: int | None) -> bool:
    return any(parent == directory for parent, _ in tree)


def _is_unsaved(action: Action, mount: str, since: int) -> bool:
    """Return whether a mount may have had a change in memory at or after a state."""
    return action.mount == mount and (action.until is None or action.until >= since)
