"""Delivers events to clients that watch, in order, as this server's replica applies them.

A watch is a position in the history. Its connection fetches the events from there on whenever it has room, so a client
that reads slowly holds up nobody. If the history lacks what comes next, or its content, the watch ends.

All watches of one prefix share a :class:`_Topic`, which knows its latest events. Each new event is looked up in an
index of the topics. So the work grows with the events that are sent: thousands of watches that wait for other files
cost nothing. For the same reason watches are never throttled: the clients that make the changes have been charged.

A watch ``with_commits`` is told when it has all events of a transaction that it can see. The others may be for other
files, so it keeps taking turns until the index has got that far. It does the same to catch up before it reports its
progress.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final

import attrs

from fileserver.model.answers import EventPage, WatchProgress
from fileserver.model.errors import IMPORTING, Error, Gone, Invalid, NotApplied, Reason, WatchTooSlow
from fileserver.model.events import Amendment, Event
from fileserver.model.files import Name
from fileserver.model.queries import Watch
from fileserver.server.service.access import AccessControl
from fileserver.server.service.backend import Backend
from fileserver.server.service.caller import Caller, guarded
from fileserver.server.service.queries.streams import PAGE_BYTES, PAGE_ITEMS
from fileserver.server.service.scheduler import CHANGE_COST, ITEM_COST, SENT_BYTES_PER_COST, Account, Scheduler
from fileserver.store.queries.undo.from_history import instant_of

INDEXED_AT_ONCE: Final = 1000
_LOOKUPS_AT_ONCE: Final = 10_000
"""Each event is looked up once for each length that a watched prefix has."""
RECENT_MAX: Final = 128
"""How many events a topic knows. A watch that is further behind goes through the history."""


@attrs.define(eq=False)
class _Topic:
    """The files whose names start with a prefix that somebody watches."""

    prefix: Name
    since: int
    """It knows all events of these files from this version on."""
    versions: list[int] = attrs.field(factory=list)
    """The versions of these events, in order."""
    waiting: dict[Subscription, None] = attrs.field(factory=dict)
    """The watches that have fetched everything."""
    watches: int = 0


@attrs.define(eq=False)
class Subscription:
    """One client's watch."""

    caller: Caller
    deliver: Callable[[], None]
    """Called in a turn of its own when there may be events to fetch."""
    with_content: bool
    topic: _Topic
    next_version: int
    """Everything before this was fetched, or is of no interest."""
    last_sent: int
    with_commits: bool
    readable: tuple[Name, ...]
    """The prefixes that the client was allowed to read when the watch began."""
    began_at: int = 0
    """The store's version when the watch began."""
    open_commit: int = 0
    """The last version of the transaction that it is in the middle of; 0 if there is none."""
    awaited: int | None = None
    """The version that it has to reach before `Watches.progress` answers."""
    amendments: int | None = None
    """How many of the store's amendments it has fetched or skipped; None if it wants none."""
    awaited_amendments: int = 0
    with_dates: bool = False

    @property
    def has_everything(self) -> bool:
        """Whether its topic knows no event that it hasn't fetched."""
        topic = self.topic
        return self.next_version >= topic.since and not (topic.versions and topic.versions[-1] >= self.next_version)

    def take_turn(self) -> None:
        """Let the connection fetch events."""
        guarded(self.caller, self.deliver)


class Watches:
    """The watches of one server's clients."""

    def __init__(self, backend: Backend, access: AccessControl, scheduler: Scheduler) -> None:
        self.count = 0
        self._backend: Final = backend
        self._store: Final = backend.store
        self._access: Final = access
        self._scheduler: Final = scheduler
        self._account: Final = Account()  # It is never charged.
        self._topics: Final[dict[Name, _Topic]] = {}
        self._lengths: Final = Counter[int]()  # How many topics have a prefix of each length.
        self._indexed_version = 0  # The topics know every event up to here.

    def add(self, caller: Caller, query: Watch, deliver: Callable[[], None]) -> Subscription | Error:
        """Begin a watch whose barrier has passed. ``deliver`` should `fetch` events if the client has room for them."""
        store = self._store
        if store.is_unloaded:
            return NotApplied(Reason.CATCHING_UP)
        if store.unfinished_import is not None:
            return IMPORTING
        readable = self._access.rights(caller).readable(query.prefix)
        if not readable or (query.with_amendments and readable != (query.prefix,)):
            return self._access.deny(caller, "watch", query.prefix)
        if not store.history.limit_bytes:
            return Invalid(Reason.NO_HISTORY)
        after = store.version if query.after is None else query.after
        oldest = self._oldest(query.with_content)
        if after + 1 < oldest or (query.with_commits and after > store.version):
            return Gone(oldest)
        if query.with_content:
            events = store.history.changes(after + 1, after + 1 + PAGE_ITEMS)
            first = next((event for event in events if event.name.startswith(readable)), None)
            if first is not None and self._lacks_content(first):
                return Gone(first.version + 1)
        topic = self._join(query.prefix)
        watch = Subscription(caller, deliver, query.with_content, topic, after + 1, after, query.with_commits, readable)
        watch.began_at = store.version
        watch.with_dates = query.with_dates
        if query.with_amendments:
            watch.amendments = store.amendments.count if query.after is None else store.amendments.count_before(after)
        if query.with_commits and (end := self._store.history.transactions.end_of(after)) > after:
            watch.open_commit = end
        self.resume(watch)
        return watch

    def remove(self, watch: Subscription) -> None:
        """End a watch. Its ``deliver`` may be called once more."""
        topic = watch.topic
        topic.waiting.pop(watch, None)
        self.count -= 1
        if not self.count:
            self._backend.set_watching(is_watching=False)
        topic.watches -= 1
        if not topic.watches:
            del self._topics[topic.prefix]
            length = len(topic.prefix)
            self._lengths[length] -= 1
            if not self._lengths[length]:
                del self._lengths[length]

    def resume(self, watch: Subscription) -> None:
        """Have ``deliver`` called as soon as there are events."""
        if watch.has_everything and not watch.open_commit and watch.awaited is None:
            watch.topic.waiting[watch] = None
        else:
            self._scheduler.schedule(self._account, watch.take_turn)

    def progress(self, watch: Subscription) -> WatchProgress | Error | None:
        """Return up to which version a watch has fetched everything, once a barrier has passed.

        For a watch ``with_commits`` that is the store's version at the first call. None means that it isn't there yet:
        ask again after the next `fetch`. After an error, the watch can't continue.
        """
        if not watch.with_commits:
            return WatchProgress(
                max(watch.next_version - 1, self._indexed_version if watch in watch.topic.waiting else 0)
            )
        readable = self._readable(watch)
        if isinstance(readable, Error):
            return readable
        version = self._store.version if watch.awaited is None else watch.awaited
        if watch.awaited is None:
            watch.awaited_amendments = self._store.amendments.count
        has_amendments = watch.amendments is None or watch.amendments >= watch.awaited_amendments
        if self._position(watch) >= version and not 0 < watch.open_commit <= version and has_amendments:
            watch.awaited = None
            return WatchProgress(version)
        watch.awaited = version
        self.resume(watch)
        return None

    def fetch(self, watch: Subscription) -> EventPage | Error:
        """Return the next events, if any. After an error, the watch can't continue."""
        amendments = [] if watch.amendments is None else self._amendments(watch, watch.amendments)
        if not isinstance(amendments, list):
            return amendments
        events: list[Event] = []
        commits: list[int] = []
        size = 0
        purged = self._store.history.purged or self._store.purges.pending
        if not watch.has_everything:
            candidates = self._candidates(watch)
            if watch.next_version < self._oldest(watch.with_content):
                return WatchTooSlow(watch.last_sent)
            prefixes = self._readable(watch)
            if isinstance(prefixes, Error):
                return prefixes
            for event in candidates:
                may_lack = watch.with_content and (event.content is None or purged)  # This saves a call for most.
                if may_lack and self._lacks_content(event) and event.name.startswith(prefixes):
                    if events:
                        break
                    # A client that continues after the first error gets the second, and doesn't try for ever.
                    is_new = event.version > watch.began_at
                    return WatchTooSlow(watch.last_sent) if is_new else Gone(event.version + 1)
                watch.next_version = event.version + 1
                if event.name.startswith(prefixes):
                    if watch.with_commits and event.version > watch.open_commit:
                        if watch.open_commit:
                            commits.append(watch.open_commit)
                        watch.open_commit = self._store.history.transactions.end_of(event.version)
                    events.append(event)
                    watch.last_sent = event.version
                    if watch.with_content:
                        size += event.size
                    if size >= PAGE_BYTES:
                        break
        if watch.open_commit and watch.open_commit <= self._position(watch):
            commits.append(watch.open_commit)
            watch.open_commit = 0
        self._scheduler.spend(CHANGE_COST + ITEM_COST * len(events) + size // SENT_BYTES_PER_COST)
        self.resume(watch)
        dates_us = (
            [max(instant_of(self._store.history, each).date_us, 0) for each in events] if watch.with_dates else ()
        )
        return EventPage(events, 0 if watch.with_content else self._backend.clock_us(), commits, amendments, dates_us)

    def _amendments(self, watch: Subscription, count: int) -> list[Amendment] | Error:
        if (amendments := self._store.amendments.since(count)) is None:
            return Gone(self._store.version + 1)
        prefixes = self._readable(watch)
        if isinstance(prefixes, Error):
            return prefixes
        watch.amendments = self._store.amendments.count
        return [each for each in amendments if each.name.startswith(prefixes)]

    def _lacks_content(self, event: Event) -> bool:
        """Return whether the content of an event is gone."""
        return event.content is None or (event.size > 0 and self._store.is_purged(event.name, event.version))

    def _readable(self, watch: Subscription) -> tuple[Name, ...] | Error:
        """Return the prefixes whose events a watch gets. Permissions may have changed since it began."""
        prefixes = self._access.rights(watch.caller).readable(watch.topic.prefix)
        if not prefixes:
            return self._access.denial(watch.caller)
        if watch.with_commits and prefixes != watch.readable:  # Files have appeared or vanished without an event.
            return Gone(self._store.version + 1)
        return prefixes

    def _position(self, watch: Subscription) -> int:
        """Return up to which version a watch has fetched all events."""
        return max(watch.next_version - 1, self._indexed_version if watch.has_everything else 0)

    def _oldest(self, with_content: bool) -> int:
        history = self._store.history
        return history.first_with_content if with_content else history.first_version

    def _candidates(self, watch: Subscription) -> Iterator[Event]:
        """Move a watch to the next event that may be of interest, and return some events from there on."""
        changes = self._store.history.changes
        topic = watch.topic
        if watch.next_version < topic.since:
            self._scheduler.spend(PAGE_ITEMS)
            return changes(watch.next_version, min(watch.next_version + PAGE_ITEMS, topic.since))
        versions = topic.versions[bisect_left(topic.versions, watch.next_version) :]
        watch.next_version = versions[0]
        if versions[-1] - versions[0] < 2 * len(versions):
            return changes(versions[0], versions[-1] + 1)
        return chain.from_iterable(changes(version, version + 1) for version in versions)

    # Topics

    def _join(self, prefix: Name) -> _Topic:
        if not self._topics:
            self._indexed_version = self._store.version
            self._backend.set_watching(is_watching=True)
        topic = self._topics.get(prefix)
        if topic is None:
            topic = self._topics[prefix] = _Topic(prefix, self._indexed_version + 1)
            self._lengths[len(prefix)] += 1
        topic.watches += 1
        self.count += 1
        return topic

    def index_events(self) -> None:
        """Find the topics of new events, and wake the watches that wait for them. Call this after changes."""
        store = self._store
        if not self._topics:
            return
        if self._indexed_version + 1 < store.history.first_version:
            self._skip_to(store.history.first_version)
        count = min(INDEXED_AT_ONCE, _LOOKUPS_AT_ONCE // len(self._lengths) + 1)
        end = min(self._indexed_version + count, store.version) + 1
        for event in store.history.changes(self._indexed_version + 1, end):
            name = event.name
            version = event.version
            for length in self._lengths:
                topic = self._topics.get(name[:length]) if length <= len(name) else None
                if topic is not None:
                    topic.versions.append(version)
                    self._wake_waiting(topic, version)
                    if len(topic.versions) >= 2 * RECENT_MAX:
                        del topic.versions[:-RECENT_MAX]
                        topic.since = topic.versions[0]
        self._indexed_version = max(self._indexed_version, end - 1)
        if self._indexed_version < store.version:
            self._scheduler.schedule(self._account, self.index_events)

    def _skip_to(self, first_version: int) -> None:
        """Continue where the history begins now, for example after this server got a snapshot from another."""
        for topic in self._topics.values():
            self._wake_waiting(topic, self._indexed_version + 1)
            topic.since = first_version
            topic.versions.clear()
        self._indexed_version = first_version - 1

    def _wake_waiting(self, topic: _Topic, version: int) -> None:
        for watch in topic.waiting:
            watch.next_version = max(watch.next_version, version)
            self._scheduler.schedule(self._account, watch.take_turn)
        topic.waiting.clear()
