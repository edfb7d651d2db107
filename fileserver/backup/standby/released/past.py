"""Looks up what a cluster's history still knows. A short or disabled history yields less evidence, never an error."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from contextlib import closing, suppress
from datetime import datetime
from typing import Final

from fileserver.backup.standby.reading import OUTDATED, Side
from fileserver.backup.standby.released.stamps import Stamp
from fileserver.client import BadRequestError, NotAppliedError
from fileserver.client.session import expect
from fileserver.client.watches.watch import Watcher
from fileserver.model.answers import EventPage, VersionPage
from fileserver.model.events import Event
from fileserver.model.files import MICROSECONDS, VERSION_MAX, File, Name, deadline_after
from fileserver.model.queries import ListVersions, Log

_UNKNOWN: Final = (*OUTDATED, BadRequestError)
_VERSIONS_MAX: Final = 1000
_MISSES_MAX: Final = 2000
"""Each version costs a request. After this many without a stamp, only the newest one of each file is read."""


class HistoryReader:
    """The history of one side up to a version. It is read at most once, and only if needed."""

    def __init__(self, side: Side, version: int) -> None:
        self._side: Final = side
        self._version: Final = version
        self._events: dict[Name, list[Event]] | None = None
        self._versions: Final[list[int]] = []
        """The versions of these events, in ascending order."""
        self._misses = 0

    async def events_of(self, name: Name) -> list[Event]:
        """Return the known changes of a file, oldest first."""
        events = await self._all_events()
        return events.get(name, [])

    async def _all_events(self) -> dict[Name, list[Event]]:
        if self._events is None:
            self._events = {}
            with suppress(*_UNKNOWN):
                pages = await self._side.session.call(Log(last=self._version, prefix=self._side.prefix))
                for page in expect(list, pages):
                    for event in expect(EventPage, page).events:
                        self._events.setdefault(event.name, []).append(event)
                        self._versions.append(event.version)
        return self._events

    async def is_known_after(self, version: int) -> bool:
        """Return whether earlier calls of `events_of` included every change after a version."""
        try:
            await self._side.session.call(Log(version + 1, version + 1, self._side.prefix))
        except _UNKNOWN:
            return False
        return True

    async def has_few_changes_after(self, version: int, count_max: int) -> bool:
        """Return whether the history proves that at most ``count_max`` changes came after a version."""
        await self._all_events()
        count = len(self._versions) - bisect_right(self._versions, version)
        return count <= count_max and await self.is_known_after(version)

    async def initial_deadlines(self, files: Mapping[Name, File]) -> dict[Name, int]:
        """Return the deadlines with which versions were written, if known and still ahead. Only a watch shows them."""
        versions = {file.version for name, file in files.items() if await self.events_of(name)}
        if not versions:
            return {}
        session = self._side.session
        newest = max(versions)
        deadlines = {}
        with closing(Watcher(session, self._side.prefix, min(versions) - 1, with_content=False)) as watcher:
            await watcher.start()
            while watcher.version < newest:
                change = await watcher.wait(session.timeout_seconds)
                if change is None:
                    raise NotAppliedError("a cluster doesn't send its history")
                if change.what == "reset":
                    break
                is_ahead = change.expires_in_seconds > 1  # A past deadline is shown as one second.
                if change.version in versions and is_ahead:
                    deadlines[change.name] = deadline_after(change.expires_in_seconds, self._side.now_us())
        return deadlines

    async def downtimes_us(self, files: Mapping[Name, File]) -> dict[Name, int]:
        """Return at most how long the cluster was down since each version was written, if the history knows that.

        Ages in the history are cluster time, which stands still during an outage, whereas the date goes on.
        """
        ages_us = {}
        for name, file in files.items():
            for event in await self.events_of(name):
                if event.version == file.version:
                    ages_us[name] = -event.clock_us
        await self._side.refresh()
        date = self._side.status.date
        if date is None:
            return {}
        date_us = int(datetime.fromisoformat(date).timestamp() * MICROSECONDS)
        return {name: max(date_us - files[name].modified_us - age_us, 0) for name, age_us in ages_us.items()}

    async def contradicts(self, name: Name, version: int, copy: File) -> bool:
        """Return whether the history proves that a version of a file never existed, or differed from its copy."""
        with suppress(*_UNKNOWN):
            found = await self._side.inventory(name, version)
            return not found.lost and found.files[name].content != copy.content
        try:
            pages = await self._side.session.call(Log(version, version, self._side.prefix))
        except _UNKNOWN:
            return False
        return all(event.name != name for page in expect(list, pages) for event in expect(EventPage, page).events)

    async def versions_of(self, name: Name, before: int = VERSION_MAX) -> list[File]:
        """Return the readable versions of a file without their content, newest first."""
        try:
            pages = await self._side.session.call(ListVersions(name, _VERSIONS_MAX, before))
        except _UNKNOWN:
            return []
        versions = (version for page in expect(list, pages) for version in expect(VersionPage, page).versions)
        return [version.file for version in versions if not version.is_deletion]

    async def last_copy(
        self, name: Name, before: int = VERSION_MAX, *, is_thorough: bool = False
    ) -> tuple[File, Stamp] | None:
        """Return the newest readable version of a file that carries a stamp.

        A copy has at least an mtime, unless only its expiry was sent. Finding that one needs ``is_thorough``.
        """
        for file in await self.versions_of(name, before):
            if not (file.attributes or is_thorough):
                continue
            with suppress(*_UNKNOWN):
                found = await self._side.inventory(name, file.version)
                if name in found.stamps:
                    return found.files[name], Stamp.parse(found.stamps[name])
            self._misses += 1
            if self._misses > _MISSES_MAX:
                break
        return None
