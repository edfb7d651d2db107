"""What a mount with ``--cached`` remembers besides its nodes: which names are missing, and what directories contain.

The kernel and the nodes already know the files that exist. A lookup that finds a file is never answered from here,
because the kernel repeats it precisely when it has to be sure: for ``O_EXCL``, ``mkdir``, ``rename`` and after ESTALE.

Invariants
    An answer is forgotten as soon as the mount hears of a change that may concern it: by an event, by a reply that has
    overtaken the event, or by making the change. A question gets its entry before it is sent, so that such a change
    also discards an answer that is still on its way.

    After this mount has changed a name, no cache is used until the watch has come that far. The name may be a lock
    file, whose holder has to see all that the last one did.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, TypeAlias

import attrs

from fileserver.model.commands import Rename, RenameAll, TransactionCommand
from fileserver.model.files import File, Name
from fileserver.model.names import up_to_slash

CACHE_SECONDS: Final = 60
"""The watch invalidates an entry much sooner if the file changes, but it can miss a change of permissions."""
BYTES_MAX: Final = 32 << 20
_OVERHEAD_BYTES: Final = 500
"""An upper estimate for the objects of an entry, or of a file in it."""
_ATTRIBUTE_OVERHEAD_BYTES: Final = 200

Listed: TypeAlias = Sequence[tuple[Name, File]]


@attrs.define(eq=False, weakref_slot=False)
class _Entry:
    directory: int
    """The node that was asked about. Another directory may have taken its name before the events say so."""
    asked_at: float
    files: dict[Name, File] | None = None
    """None while the answer is on its way."""
    size_bytes: int = 0


class Answers:
    """Answers by name: a directory's name has the first page of its listing, and a missing name has no files."""

    def __init__(self, now: Callable[[], float], bytes_max: int) -> None:
        """``now`` reads the clock of leases. With ``bytes_max`` 0, nothing is ever answered from a cache."""
        self.trusted_until = math.inf
        """Until when the watch vouches for the caches. The past has no watch, and needs none."""
        self.noticed_version = 0
        """The nodes and the answers have had all events up to this version."""
        self.needed_version = 0
        """The version of this mount's last change of a name."""
        self.size_bytes = 0
        self._now: Final = now
        self._bytes_max: Final = bytes_max
        self._entries: Final[OrderedDict[Name, _Entry]] = OrderedDict()
        """The oldest first."""

    @property
    def are_usable(self) -> bool:
        """Whether a call may do without the cluster. This reads the clock, since the machine may just have woken up."""
        return self._bytes_max > 0 and self.noticed_version >= self.needed_version and self._now() < self.trusted_until

    def get(self, name: Name, directory: int) -> Listed | None:
        """Return the answer about a name in a directory, or about the directory itself; None if there is none."""
        entry = self._entries.get(name)
        if entry is None or entry.files is None or not self.are_usable or not self._fits(entry, directory):
            return None
        return [*entry.files.items()]

    @contextmanager
    def asking(self, name: Name, directory: int) -> Iterator[Callable[[Listed], None]]:
        """Yield a function that keeps the answer to a question, which the block has to send."""
        entry = self._entries.get(name)
        # Questions in flight share an entry. Otherwise two programs that poll a name would displace each other forever.
        if entry is None or entry.files is not None or not self._fits(entry, directory):
            self._drop(name)
            entry = self._entries[name] = _Entry(directory, self._now())
        try:
            yield lambda listed: self._keep(name, entry, listed)
        finally:
            if entry.files is None and self._entries.get(name) is entry:
                self._drop(name)

    def forget(self, name: Name, *, exists: bool = False) -> None:
        """Forget what a change of a file may have outdated. Its folders may have appeared or vanished with it.

        If the file still ``exists``, a listing that already shows its folder stays valid.
        """
        self._drop(name)
        while name and self._entries:
            stem = name.removesuffix(b"/")
            parent = up_to_slash(stem)
            self._drop(stem)
            entry = self._entries.get(parent)
            listed = None if entry is None else entry.files
            is_listed_folder = name != stem and listed is not None and name in listed
            if not (exists and is_listed_folder):
                self._drop(parent)
            name = parent

    def forget_changed_by(self, commands: Iterable[TransactionCommand]) -> None:
        """Forget what a transaction may have changed. If it has failed, that may be because an answer was outdated."""
        for command in commands:
            if isinstance(command, RenameAll):
                self.clear()
            elif isinstance(command, Rename):
                self.forget(command.target)
            if name := getattr(command, "name", b""):
                self.forget(name)

    def clear(self) -> None:
        """Forget all answers, including those on their way."""
        self._entries.clear()
        self.size_bytes = 0

    def _fits(self, entry: _Entry, directory: int) -> bool:
        return entry.directory == directory and self._now() < entry.asked_at + CACHE_SECONDS

    def _keep(self, name: Name, entry: _Entry, listed: Listed) -> None:
        if self._bytes_max and self._entries.get(name) is entry and entry.files is None:
            entry.files = dict(listed)
            entry.size_bytes = _OVERHEAD_BYTES + len(name) + sum(_size_of(*each) for each in listed)
            self.size_bytes += entry.size_bytes
            while self.size_bytes > self._bytes_max:
                self._drop(next(iter(self._entries)))

    def _drop(self, name: Name) -> None:
        if (entry := self._entries.pop(name, None)) is not None:
            self.size_bytes -= entry.size_bytes


def _size_of(name: Name, file: File) -> int:
    attributes = sum(_ATTRIBUTE_OVERHEAD_BYTES + len(key) + len(value) for key, value in file.attributes)
    return _OVERHEAD_BYTES + len(name) + attributes
