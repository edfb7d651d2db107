"""Saves the times of the directories whose entries this mount has changed.

Dating the marker in every transaction would double the versions and events of a busy directory, and make it stale on
all other mounts each time. So the time is saved like a write: after a pause, and when the mount ends.
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final, TypeAlias

from fileserver.client.errors import ClientError
from fileserver.client.session import Reply, expect
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.commands import Check, Proposal, SetAttributes
from fileserver.model.files import merged_attributes
from fileserver.mount.attributes import for_write
from fileserver.mount.coherence import Coherence
from fileserver.mount.contents import UNSAVED_SECONDS_MAX
from fileserver.mount.exclusion import SharedMutex
from fileserver.mount.lease import LeaseHolder
from fileserver.mount.nodes import Node, NodeTable
from fileserver.mount.remote import CONDITION_FAILED, Remote, RequestError

_PAUSE_SECONDS: Final = 0.1
_ATTEMPT_SECONDS: Final = 2.0
_Call: TypeAlias = Callable[[Proposal], Awaitable[Reply]]


class DirectoryTimes:
    """The unsaved times of one mount. No program waits for them, so a failure is never reported."""

    def __init__(
        self, remote: Remote, nodes: NodeTable, coherence: Coherence, lease: LeaseHolder, names: SharedMutex
    ) -> None:
        self._remote: Final = remote
        self._driver: Final = remote.driver
        self._nodes: Final = nodes
        self._coherence: Final = coherence
        self._lease: Final = lease
        self._names: Final = names
        self._unsaved: Final[dict[Node, tuple[float, float]]] = {}
        """When each directory was first and last changed."""
        self._noted = remote.driver.event()

    def note(self, directory: Node) -> None:
        """Save a directory's time soon. Without a marker, it has no stored time that could be outdated."""
        if directory.identity or directory.is_stale:
            now = self._driver.now()
            first_at, _ = self._unsaved.get(directory, (now, now))
            self._unsaved[directory] = first_at, now
            self._noted.set()

    @contextmanager
    def saved_by_caller(self, directory: Node) -> Iterator[None]:
        """Cancel a directory's pending save if the block succeeds. It could store the time of somebody else's edit."""
        noted = self._unsaved.get(directory)
        yield
        self._forget(directory, noted)

    async def save_after_pauses(self) -> None:
        """Save the times that are due, until cancelled."""
        while True:
            if not self._unsaved:
                self._noted = self._driver.event()
                await self._noted.wait()
            await self._driver.sleep(_PAUSE_SECONDS / 2)
            now = self._driver.now()
            for directory, (first_at, last_at) in [*self._unsaved.items()]:
                is_due = now >= min(last_at + _PAUSE_SECONDS, first_at + UNSAVED_SECONDS_MAX)
                if not is_due:
                    continue
                # Calls may wait for this save, so they have to share its timeout instead of adding their own.
                if not await self._settle(directory, self._remote.call):
                    await self._driver.sleep(_ATTEMPT_SECONDS)
                    break

    async def save_all(self) -> None:
        """Save all times, unless the cluster is unreachable."""
        briefly = partial(self._remote.session.call, timeout_seconds=_ATTEMPT_SECONDS)
        for directory in [*self._unsaved] * 2:  # The first attempt may find that the marker has changed.
            if directory in self._unsaved and not await self._settle(directory, briefly):
                return

    async def _settle(self, directory: Node, call: _Call) -> bool:
        """Try once to save a time. Return False if the cluster is unreachable, or the mount is fenced."""
        if not self._nodes.is_trusted:
            return False
        noted = self._unsaved.get(directory)
        try:
            async with self._names, directory.mutex:
                if directory in self._unsaved:  # A caller may have saved it while this waited for its turn.
                    await self._save(directory, call)
        except CONDITION_FAILED:
            self._nodes.doubt(directory)
            return True
        except (ClientError, OSError) as error:  # After a refusal, such as for a quota, the time is given up.
            translated = error if isinstance(error, OSError) else RequestError(error)
            if translated.errno == errno.EIO:
                return False
        self._forget(directory, noted)
        return True

    def _forget(self, directory: Node, noted: tuple[float, float] | None) -> None:
        if self._unsaved.get(directory) is noted:  # Otherwise it has changed again during the save.
            self._unsaved.pop(directory, None)

    async def _save(self, directory: Node, call: _Call) -> None:
        nodes = self._nodes
        if directory.is_stale:
            await self._coherence.refresh(directory)
        name = directory.name
        marker = directory.file
        mtime_ns = nodes.stat(directory).mtime_ns
        if directory.is_gone or not marker.version or mtime_ns == nodes.metadata(directory).mtime_ns:
            return
        self._lease.check_writable()
        # This bypasses the lease, so that an unknown outcome costs no locks. The check keeps a late arrival harmless.
        changes = tuple(sorted(for_write(mtime_ns).items()))
        proposal = Proposal((Check(name, marker.version), SetAttributes(name, changes)), is_transaction=True)
        attributes = merged_attributes(marker.attributes, changes)
        origin = Origin(directory.identity).packed
        with nodes.change_in_flight(directory):
            version = expect(int, await call(proposal))
            nodes.edited(directory, marker._replace(version=version, attributes=attributes, origin=origin))
