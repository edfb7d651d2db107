"""Seals small files and kept versions while memory is short (:mod:`fileserver.server.resources.headroom`).

An index of small content would slow down every write. So the leader *sweeps* through the kept versions and the unpacked
files, which include all that are worth sealing. A sweep spares the files that have changed during the pause before it.
That pause is long, unless new content is filling the memory. A large store may have nothing to seal for months, for
example if its files have a TTL. So a sweep that finds nothing is followed by a pause in proportion to its cost.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import dropwhile, islice
from typing import Final

import attrs

from fileserver.model.files import NO_FILE, Name
from fileserver.model.names import end_of_prefix
from fileserver.server.resources.headroom import Headroom
from fileserver.server.resources.sealing import IDLE_POLL_US, POLL_US, POLLS_UNCHANGED, SealingJob, Version
from fileserver.store.commands.sealing import holder_of
from fileserver.store.content.medium import is_sealable_small
from fileserver.store.store import Store
from fileserver.store.tables.kept.leaf import ID, WIDTH
from fileserver.store.tables.kept.row import HAS_CONTENT, KEPT

_GROWTH_BYTES_MAX: Final = 4 << 20
_SEALED_AT_ONCE: Final = 128
_FILES_AT_ONCE: Final = 1000
_LEAVES_AT_ONCE: Final = 32
"""Looking at this many takes about a millisecond."""
_VERSIONS_PER_PAUSE: Final = 10_000
"""Sweeping through this many takes a thousandth of a pause."""
_DISK_WAIT_US: Final = 50_000
_DISK_WAITS_MAX: Final = 50
_WHOLE: Final = KEPT | HAS_CONTENT


@attrs.define(eq=False)
class SmallSealing:
    """Runs on every server."""

    _store: Store
    _job: SealingJob
    _headroom: Headroom
    _sleep: Callable[[int], Awaitable[None]]
    _memory_bytes: int
    """What content may take."""
    _idle_polls: int = POLLS_UNCHANGED

    @property
    def _is_wanted(self) -> bool:
        return self._headroom.is_memory_low and self._job.may_propose()

    async def run(self) -> None:
        """Sweep whenever that is wanted, until cancelled."""
        store = self._store
        clean_state = None
        while True:
            await self._headroom.until_memory_low()
            last_version = store.version
            state = last_version, store.loose_bytes
            await self._pause(1 if clean_state is None else self._pauses_after_clean_sweep())
            if self._is_wanted and state != clean_state:  # An idle store needs only one sweep that finds nothing.
                is_clean = await self._sweep(last_version)
                clean_state = state if is_clean else None

    def _pauses_after_clean_sweep(self) -> int:
        store = self._store
        return 1 + (len(store.table.files.unpacked.names) + store.kept.rows) // _VERSIONS_PER_PAUSE

    async def _pause(self, count: int) -> None:
        """Wait for several pauses, but only for one once a server is about to refuse changes."""
        for _ in range(count):
            await self._pause_once()
            if self._headroom.is_memory_critical:
                return

    async def _pause_once(self) -> None:
        store = self._store
        growth_bytes_max = min(_GROWTH_BYTES_MAX, self._memory_bytes // 16)
        least_bytes = store.loose_bytes
        for _ in range(self._idle_polls):
            await self._sleep(POLL_US)
            least_bytes = min(least_bytes, store.loose_bytes)  # Medium files are leaving meanwhile.
            if store.loose_bytes > least_bytes + growth_bytes_max:
                return

    async def _sweep(self, last_version: int) -> bool:
        """Seal what hasn't changed since a version. Return whether there was nothing to seal."""
        due: list[Version] = []
        try:
            for found in _cold_versions(self._store, last_version):
                due += found
                if len(due) >= _SEALED_AT_ONCE:
                    await self._seal(due)
                    due = []
                await self._sleep(0)
                if not self._is_wanted:
                    return False
            await self._seal(due)
            return not self._headroom.has_cold_files
        finally:
            self._headroom.has_cold_files = False

    async def _seal(self, due: Sequence[Version]) -> None:
        waits = 0
        while due and self._is_wanted:
            self._headroom.has_cold_files = True
            count = self._headroom.allowed_blobs(min(len(due), _SEALED_AT_ONCE))
            if count:
                await self._job.seal(due[:count])
                due = due[count:]
                waits = 0
            elif waits < _DISK_WAITS_MAX:
                waits += 1
                await self._sleep(_DISK_WAIT_US)
            else:  # A disk may have no space for a long time.
                await self._sleep(IDLE_POLL_US)
                due = [*dropwhile(lambda version: holder_of(self._store, *version) is None, due)]


def _cold_versions(store: Store, last_version: int) -> Iterator[list[Version]]:
    """Yield the small versions that are worth a blob, a few at a time. The store may change in between."""
    yield from _kept_versions(store)
    start: Name = b""
    while True:
        found, start = _files_from(store, start, last_version)
        if not start:
            return
        yield found


def _files_from(store: Store, start: Name, last_version: int) -> tuple[list[Version], Name]:
    """Return the cold ones among the next files, and where to continue; empty at the end."""
    unpacked = store.table.files.unpacked
    names = [*islice(unpacked.names_between(start, end_of_prefix(b"")), _FILES_AT_ONCE)]
    files = zip(names, unpacked.get_all(names, NO_FILE), strict=True)
    found = [
        (name, version)
        for name, (version, deadline_us, _, content, _, _, _) in files
        if version <= last_version and not deadline_us and is_sealable_small(content)
    ]
    return found, names[-1] + b"\0" if names else b""


def _kept_versions(store: Store) -> Iterator[list[Version]]:
    after: Version | None = b"", 0
    while after is not None:
        found, after = _kept_after(store, after)
        yield found


def _kept_after(store: Store, after: Version) -> tuple[list[Version], Version | None]:
    """Return the sealable ones among the next rows, and the last row; None at the end."""
    found = []
    last = None
    for leaf, start, end in islice(store.kept.index.ranges_after(*after), _LEAVES_AT_ONCE):
        last = leaf.names[end - 1], leaf.numbers[(end - 1) * WIDTH + ID]
        if leaf.kept:
            contents = leaf.contents
            found += [
                (leaf.names[at], leaf.numbers[at * WIDTH + ID])
                for at in range(start, end)
                if leaf.flags[at] & _WHOLE == _WHOLE and is_sealable_small(contents[at])
            ]
    return found, last
