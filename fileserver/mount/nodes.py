"""The files and directories that the kernel knows, and what this mount believes about them.

Theory of operation
    A node stands for an identity, so it stays with its file through renames. A directory has the identity of its
    marker, or none if it exists only because files have its prefix.

    A node's name and `File` are beliefs. Every change checks them in its transaction, so a wrong belief costs a retry
    and never changes the wrong file. A node is *stale* once the cluster is known to have something newer.

    Answers and events overtake each other. Versions put them in order: an event up to a node's version is no news, and
    an answer below a version that an event has brought leaves the node stale.

Invariants
    The kernel may cache a node's `Stat` only while the node isn't stale. Whenever the content may have changed
    elsewhere, the kernel is told to drop the pages that it has got since it was last told.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum, auto
from hashlib import blake2b
from typing import Final, NamedTuple

import attrs
from sortedcontainers import SortedDict

from fileserver.client.session import Driver
from fileserver.model.files import FOLDER, File, Name
from fileserver.model.names import AFTER_ALL_PATHS, path_of
from fileserver.mount.answers import BYTES_MAX, CACHE_SECONDS, Answers
from fileserver.mount.attributes import Metadata, metadata_in
from fileserver.mount.edits import Edits, PrivateCopy
from fileserver.mount.exclusion import Mutex
from fileserver.mount.former_names import LINGER_SECONDS, FormerNames
from fileserver.mount.interface import ROOT, KernelCache, Stat
from fileserver.mount.options import MountOptions

_RECENT_NAMES: Final = 5000
_REMEMBERED_GENERATIONS: Final = 2
"""Changed names are remembered for this many generations. Skipping as many outdates every query in flight."""


class Belief(Enum):
    """How far a node's name and `File` can be relied on."""

    CONFIRMED = auto()
    """The cluster has answered so. The answer holds until an event brings a higher version."""
    DOUBTED = auto()
    """The cluster may have something else. The next answer makes the node CONFIRMED or GONE."""
    GONE = auto()
    """The file was removed, or is where the node can't follow. This state is final."""


class Displacement(NamedTuple):
    """Another machine was found to have moved or removed a node, and the kernel may still use the former name."""

    since: float
    ticket: int
    """The ticket of `FormerNames` for the former name."""
    informed_pids: set[int]


class EntryChange(NamedTuple):
    """The last change in a directory that this mount has noticed."""

    version: int = 0
    date_ns: int = 0


@attrs.define(weakref_slot=False)
class Cached:
    """What the kernel may have cached of a node and hasn't been told to drop, and how far it lags behind."""

    has_stat: bool = False
    has_pages: bool = False
    drops: int = 0
    """How often the kernel has been told to drop the pages."""
    completed_drops: int = 0
    changes: int = 0
    """How often the content may have changed without the kernel's part."""
    shown_changes: int = 0
    """The value of `changes` when the kernel was last told the size (`Coherence.show_size`)."""


@attrs.define(eq=False, weakref_slot=False)
class Node:
    """A file or directory."""

    number: int
    inode: int
    name: Name
    """A directory's name ends in a slash, or is empty."""
    file: File
    """Without content; `FOLDER` for a directory without a marker."""
    mutex: Mutex
    """Held while the content is changed or saved."""
    belief: Belief = Belief.CONFIRMED
    heard: int = 0
    """The version of the last event for the node's name."""
    is_size_guessed: bool = False
    """Whether the size was predicted from this mount's edits, although other machines may have written too."""
    entries_changed: EntryChange = attrs.Factory(EntryChange)
    parsed: Metadata | None = None

    # The kernel's view
    lookups: int = 0
    cached: Cached = attrs.Factory(Cached)
    name_ticket: int = 0
    """The ticket of `FormerNames` for the current name, once an event has removed that name."""
    displaced: Displacement | None = None

    # The programs' use
    handles: int = 0
    """How often the file is open."""
    edits: Edits | None = None
    is_taken: bool = False
    """Whether no other machine can open the file."""
    failure: OSError | None = None
    """Why the file can't be used until all handles are closed."""

    @property
    def is_directory(self) -> bool:
        """Whether the node is a directory."""
        return not self.name or self.name.endswith(b"/")

    @property
    def identity(self) -> int:
        """0 for a directory without a marker."""
        return self.file.identity

    @property
    def is_stale(self) -> bool:
        """Whether the cluster has to be asked before the node is shown."""
        if self.belief is Belief.CONFIRMED:
            return self.heard > self.file.version
        return self.belief is Belief.DOUBTED

    @property
    def is_gone(self) -> bool:
        """Whether the node has no file any more."""
        return self.belief is Belief.GONE

    @property
    def is_private(self) -> bool:
        """Whether the edits are never saved: the file was removed while open, or this is the root of all files."""
        return isinstance(self.edits, PrivateCopy) or not self.name

    def doubt(self) -> None:
        """Make the node stale, without telling the kernel. The root of all files has no marker to ask about."""
        if self.name and not self.is_gone:
            self.belief = Belief.DOUBTED


def split(name: Name) -> tuple[Name, bytes]:
    """Return the name of the directory that contains a file or directory, and the path within that."""
    stem = name.removesuffix(b"/")
    cut = stem.rfind(b"/") + 1
    return stem[:cut], path_of(stem[cut:])


class NodeTable:
    """The nodes of one mount. This keeps the kernel's caches in step with them, and never waits."""

    def __init__(self, folder: Name, driver: Driver, kernel: KernelCache, options: MountOptions) -> None:
        self.is_trusted = True
        """Whether changes are known to arrive. If not, every node stays stale."""
        self.changing: Final[dict[Node, None]] = {}
        """The nodes with a change in flight. Its events can't be told from those of other machines until it ends."""
        self.answers: Final = Answers(driver.lease_time, BYTES_MAX if options.is_cached else 0)
        self._driver: Final = driver
        self._kernel: Final = kernel
        self._options: Final = options
        self._mounted_ns: Final = options.date_ns()
        self._by_number: Final[dict[int, Node]] = {}
        self.former_names: Final = FormerNames(driver, kernel)
        self._by_alias: Final[dict[int, Node]] = {}
        self._by_identity: Final[dict[int, Node]] = {}
        self._by_name: Final = SortedDict()
        self._last_number = ROOT - 1
        self.generation = 0
        """Note this before a query, for `is_outdated`."""
        self._recent: dict[Name, int] = {}
        """The last version of each name that has changed in this generation."""
        self._less_recent: dict[Name, int] = {}
        self._directory_dates: Final[dict[Name, int]] = {}
        """When the most recently changed directories had their last event, whether or not they have a node."""
        self._markers: Final[dict[Name, int]] = {}
        """The markers that events have most recently shown to exist. An event can't tell an edit from a creation."""
        self.root: Final = self._add(folder, FOLDER)
        self.root.doubt()

    def __getitem__(self, number: int) -> Node:
        return self._by_number.get(number) or self._by_alias[number]

    def named(self, name: Name) -> Node | None:
        """Return the node that is believed to have a name."""
        node: Node | None = self._by_name.get(name)
        return node

    def forget(self, number: int, count: int) -> None:
        """Undo lookups, and remove the node after the last one."""
        node = self._by_alias.pop(number, None) or self._by_number[number]
        node.lookups -= count
        if node.lookups <= 0 and node is not self.root:
            self._unlist(node)
            del self._by_number[node.number]

    # What the kernel sees

    def metadata(self, node: Node) -> Metadata:
        """Return the mode, owner and times of a node, with its unsaved changes."""
        if node.edits is None and node.parsed is not None:
            return node.parsed
        attributes = dict(node.file.attributes)
        if node.edits is not None:
            attributes |= node.edits.attributes
        date_ns = node.file.modified_us * 1000 or self._mounted_ns
        metadata = metadata_in(attributes, date_ns, self._options, is_directory=node.is_directory)
        node.parsed = None if node.edits else metadata
        return metadata

    def size(self, node: Node) -> int:
        """Return the size of a node, with its unsaved changes."""
        return node.file.size if node.edits is None else node.edits.size(node.file.size)

    def stat(self, node: Node) -> Stat:
        """Return what is believed about a node."""
        mode, uid, gid, device, atime_ns, mtime_ns, ctime_ns = self.metadata(node)
        size = self.size(node)
        version, changed_ns = node.entries_changed
        # A newer marker takes the time back only if a program has set that time, which gives it another ctime.
        is_time_explicit = mtime_ns != ctime_ns
        is_change_later = changed_ns != 0 and changed_ns > mtime_ns
        if version > node.file.version or (is_change_later and not is_time_explicit):
            mtime_ns = ctime_ns = changed_ns
        links = 0 if node.is_gone else 1
        if node.is_stale or node.is_gone:
            seconds = 0
        else:
            seconds = CACHE_SECONDS
            node.cached.has_stat = True
        return Stat(node.number, node.inode, mode, size, links, uid, gid, device, atime_ns, mtime_ns, ctime_ns, seconds)

    def preview(self, name: Name, file: File) -> Stat:
        """Return the type and inode number of a file, without creating a node for it."""
        node = Node(0, _inode_of(name, file), name, file, self.root.mutex)
        return self.stat(node)._replace(cache_seconds=0)

    def looked_up(self, node: Node, pid: int = 0) -> Stat:
        """Count a lookup, and return its result."""
        node.lookups += 1
        node.name_ticket = 0
        if node.displaced is not None:
            node.displaced.informed_pids.add(pid)
        return self.stat(node)

    def is_news(self, node: Node, pid: int) -> bool:
        """Return whether a process may have reached a node by a name that it no longer has. That is true only once."""
        if node.displaced is None:
            return False
        is_recent = self._driver.now() <= node.displaced.since + LINGER_SECONDS
        if not (is_recent or self.former_names.may_be_in_use(node.displaced.ticket)):
            node.displaced = None
            return False
        is_informed = pid in node.displaced.informed_pids
        node.displaced.informed_pids.add(pid)
        return not is_informed

    # Aliases (:mod:`~fileserver.mount.former_names`)

    def has_former_name(self, node: Node) -> bool:
        """Return whether the kernel may still find a node under a name that it no longer has."""
        return node.displaced is not None and self.former_names.may_be_cached(node.displaced.ticket)

    def as_alias(self, found: Stat) -> Stat:
        """Return the result of a lookup with a new alias."""
        self._last_number += 1
        self._by_alias[self._last_number] = self._by_number[found.node]
        return found._replace(node=self._last_number, cache_seconds=0)

    def seen_through(self, number: int, found: Stat) -> Stat:
        """Return a result for a request about this number. Invalidations don't reach an alias or its entries."""
        return found._replace(cache_seconds=0) if number in self._by_alias else found

    def changed_through(self, number: int, leaf: bytes = b"") -> None:
        """Note that a request has changed a node or an entry. Through an alias, the kernel can't tell which."""
        if (node := self._by_alias.get(number)) is not None:
            self._drop_content(node)
            if leaf:
                self._kernel.drop_entry(node.number, leaf)
                self._kernel.drop_entry(number, leaf)

    # Answers

    def is_outdated(self, name: Name, file: File, generation: int) -> bool:
        """Return whether a file may have changed since it was read by a query that began in this generation."""
        version = self._recent.get(name) or self._less_recent.get(name, 0)
        has_newer_event = 0 < file.version < version
        are_events_forgotten = self.generation >= generation + _REMEMBERED_GENERATIONS
        return has_newer_event or are_events_forgotten or not self.is_trusted

    def install(self, name: Name, file: File, generation: int) -> Node | None:
        """Return the node for an answer, and update or add it. Return None if the file is known to have moved on."""
        node = self._by_identity.get(file.identity)
        if node is None or node.is_directory != name.endswith(b"/"):
            node = self.named(name)
            if node is None or node.file.version:
                node = self._add(name, file)
        elif node.name != name and node.file.version > file.version:
            return None
        self.update(node, name, file, generation)
        if node.displaced is not None and not (node.is_directory or node.handles or node.edits):
            # If the kernel found one node under both names, it would let the same rename succeed a second time.
            self.lose(node)
            return self.install(name, file, generation)
        return node

    def update(self, node: Node, name: Name, file: File, generation: int) -> None:
        """Take an answer about a node, unless a later one has come first."""
        if 0 < file.version < node.file.version or node.is_gone:
            return
        if file.version > max(node.file.version, node.heard):  # The answer has overtaken its event.
            self.answers.forget(name, exists=True)
        if node.name != name:
            self._displace(node)
            if node.is_directory:  # What it contains has moved too, and those events may not have arrived yet.
                for each in self._below(node.name):
                    if each is not node:
                        self.doubt(each)
        if file.version != node.file.version:
            self._drop_content(node)
        if file != node.file or name != node.name or self.named(name) is not node:  # Otherwise it stays parsed.
            self._relist(node, name, file)
        node.belief = Belief.CONFIRMED
        node.is_size_guessed = False
        if not file.version:
            node.heard = 0
        if self.is_outdated(name, file, generation):
            self.doubt(node)

    def correct_size(self, node: Node, file: File) -> None:
        """Replace the predicted size of a node that is gone with that of the same version in the history."""
        if file.version == node.file.version:
            node.is_size_guessed = False
            node.file = node.file._replace(size=file.size)

    def lose(self, node: Node) -> None:
        """Note that another machine has removed a node."""
        if not node.is_gone:
            self._displace(node)
            self._unlist(node)
            node.belief = Belief.GONE

    # Changes by this mount

    @contextmanager
    def change_in_flight(self, node: Node) -> Iterator[None]:
        """Keep a node in `changing` during the block. The caller holds the node's mutex."""
        self.changing[node] = None
        try:
            yield
        finally:
            del self.changing[node]
            if node.heard > node.file.version:
                self.invalidate(node)

    def edited(self, node: Node, file: File) -> None:
        """Take the result of a change, unless an answer has brought it already."""
        if file.version > node.file.version:
            self._relist(node, node.name, file)

    def removed(self, name: Name, version: int) -> None:
        """Note that a name was removed, or given to another file."""
        self._remember(name, version)
        node = self.named(name)
        if node is not None and node.file.version < version:
            self._unlist(node)
            # A file may have been renamed elsewhere, and another one removed. The kernel never revives a directory.
            node.belief = Belief.GONE if node.is_directory else Belief.DOUBTED

    def renamed(self, source: Name, target: Name, version: int) -> None:
        """Note that a file has another name, or a directory with all that it contains."""
        is_directory = source.endswith(b"/")
        moved = self._below(source) if is_directory else [self.named(source)]
        for node in moved:
            if node is not None and node.file.version < version:
                self._relist(node, target + node.name[len(source) :], node.file)
                node.doubt()  # The file has a new version.
                self._kernel.drop_stat(node.number)
        self._remember(source, version)
        if is_directory:  # The listings that are in progress have the old names.
            self.generation += _REMEMBERED_GENERATIONS

    def touch(self, directory: Node, version: int) -> None:
        """Note that the entries of a directory have changed."""
        if version > directory.entries_changed.version:
            # The last change may have been dated by a machine whose clock is ahead.
            last_ns = max(directory.entries_changed.date_ns, self.metadata(directory).ctime_ns)
            directory.entries_changed = EntryChange(version, max(self._options.date_ns(), last_ns + 1))

    # Changes anywhere

    def notice(self, name: Name, version: int, *, is_removal: bool) -> None:
        """Apply an event to the node with this name, and to the directories above it."""
        self.answers.forget(name, exists=not is_removal)
        self._remember(name, version)
        is_known_marker = bool(self._markers.pop(name, 0))
        if name.endswith(b"/") and not is_removal:
            _put_recent(self._markers, name, version)
        node = self.named(name)
        if node is not None:
            if node.is_directory and not node.is_stale and node.identity:
                is_known_marker = True
            if version <= max(node.file.version, node.heard):
                return
            node.heard = version
            if node in self.changing:  # This may be our own change, which `change_in_flight` finds out at its end.
                return
            self.invalidate(node)
            if is_removal and node.is_directory:
                self.drop_entry(node)
            if is_removal and (node.is_directory or node.handles):
                node.name_ticket = self.former_names.ticket()
        if is_known_marker and not is_removal:  # Editing a marker doesn't change the parent's entries.
            return
        parent_name, _ = split(name)
        _put_recent(self._directory_dates, parent_name, self._options.date_ns())
        for directory in self._ancestors(name):
            if version <= max(directory.entries_changed.version, directory.file.version):
                return
            self.touch(directory, version)
            self._kernel.drop_stat(directory.number)
            if directory.file.version or not is_removal or directory is self.root:
                return
            directory.doubt()  # Without a marker, a directory vanishes with its last file.
            self.drop_entry(directory, may_stay=True)

    def doubt(self, node: Node) -> None:
        """Make a node stale, because the cluster may have something else."""
        node.doubt()
        self.invalidate(node)

    def doubt_content(self, node: Node) -> None:
        """Make a node stale although its name is known to be right."""
        node.doubt()
        self._drop_content(node)

    def doubt_all(self) -> None:
        """Make all nodes stale, and all answers in flight, because events may have been missed."""
        self.generation += _REMEMBERED_GENERATIONS
        self._markers.clear()
        self.answers.clear()
        for node in self._by_number.values():
            if node.is_taken:  # Its pages are mapped, and fetching one in an outage would kill the program with SIGBUS.
                node.doubt()
            elif not node.is_gone:
                self.doubt(node)

    def start_over(self) -> None:
        """Forget all versions and identities, because the cluster was restored, recovered or replaced.

        Its files may be older than the nodes, or be others with the same identities. Directories go on by their names,
        so that programs keep their working directories. Open files fail, because no event would reach them any more.
        """
        self._recent = {}
        self._less_recent = {}
        self.answers.needed_version = 0
        for node in self._by_number.values():
            if node is self.root or (node.is_directory and self.named(node.name) is node):
                self._relist(node, node.name, FOLDER)
                node.heard = 0
                node.entries_changed = EntryChange(0, self._options.date_ns())
            else:
                if node.handles and not (node.is_private or node.is_taken):
                    node.failure = OSError(errno.ESTALE, "the cluster was restored or replaced")
                    self._drop_content(node)
                self.lose(node)

    def invalidate(self, node: Node) -> None:
        """Tell the kernel that a node has changed."""
        self._drop_content(node)
        self.drop_entry(node, may_stay=node.is_directory)

    def drop_entry(self, node: Node, *, may_stay: bool = False) -> None:
        """Make the kernel look up a node's name again. While it knows a directory, it answers EISDIR by itself."""
        if not node.lookups or node is self.root:
            return
        directory, leaf = split(node.name)
        parent = self.named(directory)
        if parent is None:
            return
        if may_stay:
            self._kernel.expire_entry(parent.number, leaf)
        else:
            self._kernel.drop_entry(parent.number, leaf)

    def _drop_content(self, node: Node) -> None:
        node.cached.changes += 1
        if node.cached.has_stat:  # A needless drop would make the kernel ignore the reply that it is waiting for.
            node.cached.has_stat = False
            self._kernel.drop_stat(node.number)
        if node.cached.has_pages:
            node.cached.has_pages = False
            node.cached.drops += 1
            self._kernel.drop_content(node.number)

    def _displace(self, node: Node) -> None:
        self.answers.forget(node.name)
        self.drop_entry(node)
        ticket = node.name_ticket
        if not ticket:
            ticket = self.former_names.ticket()
        node.displaced = Displacement(self._driver.now(), ticket, informed_pids=set())
        self._kernel.drop_stat(node.number)

    def _remember(self, name: Name, version: int) -> None:
        if len(self._recent) >= _RECENT_NAMES:
            self._less_recent = self._recent
            self._recent = {}
            self.generation += 1
        last_version = self._recent.get(name) or self._less_recent.get(name, 0)
        self._recent[name] = max(version, last_version)

    def _ancestors(self, name: Name) -> Iterator[Node]:
        while len(name) > len(self.root.name):
            name = name[: name.rfind(b"/", 0, -1) + 1]
            if (node := self.named(name)) is not None:
                yield node

    # The indexes

    def _below(self, directory: Name) -> list[Node]:
        return [self._by_name[name] for name in self._by_name.irange(directory, directory + AFTER_ALL_PATHS)]

    def _add(self, name: Name, file: File) -> Node:
        self._last_number += 1
        node = Node(self._last_number, _inode_of(name, file), name, file, Mutex(self._driver))
        if node.is_directory:  # Without a marker, only the present is sure to be no earlier than the last change.
            date_ns = self._directory_dates.get(name, 0) if file.version else self._options.date_ns()
            node.entries_changed = EntryChange(0, date_ns)
        self._by_number[node.number] = node
        self._relist(node, name, file)
        return node

    def _relist(self, node: Node, name: Name, file: File) -> None:
        node.parsed = None
        if node.is_gone or node.number not in self._by_number:  # It was lost or forgotten with a request in flight.
            node.name = name
            node.file = file
            return
        holder = self.named(name)
        if holder is not node or file.identity != node.identity:
            self._unlist(node)
            if holder is not None and holder is not node:  # Events for this name will no longer reach the holder.
                self._by_name.pop(name)
                self.doubt(holder)
            self._by_name[name] = node
        if name != node.name:
            node.heard = node.name_ticket = 0  # That event was about the old name.
        node.name = name
        node.file = file
        if file.version:
            self._by_identity[node.identity] = node

    def _unlist(self, node: Node) -> None:
        if self.named(node.name) is node:
            del self._by_name[node.name]
        if self._by_identity.get(node.identity) is node:
            del self._by_identity[node.identity]


def _put_recent(recent: dict[Name, int], name: Name, value: int) -> None:
    """Set the value of a name, and forget the oldest name if there are too many."""
    recent.pop(name, None)
    recent[name] = value
    if len(recent) > _RECENT_NAMES:
        del recent[next(iter(recent))]


def _inode_of(name: Name, file: File) -> int:
    """Return an inode number on which all machines agree."""
    if identity := file.identity:
        return identity
    # A directory without a marker has no identity. The high bit keeps the hash of its name apart from identities.
    return (1 << 62) | int.from_bytes(blake2b(name, digest_size=7).digest())
