"""Sends changes to clients that watch, in order, as this server's replica applies them.

Every watch has a position in the history and gets the changes from there on, some at a time, whenever it has taken
most of the last ones. So a client that reads slowly holds up nobody. If it falls behind so far that the history no
longer has what comes next, the watch ends.

All watches of one prefix share a :class:`_Topic`, which knows the latest changes that are for them. Each new change is
looked up in an index of the topics. So the work grows with the events that are sent: thousands of watches that wait for
other files cost nothing, and none has to look for its changes among all others.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, deque
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from typing import Final, Protocol

import attrs

from fileserver.connections.access import readable
from fileserver.connections.backend import Backend, Flush, guarded
from fileserver.connections.long_replies.dumps import DumpRequester
from fileserver.protocol.history import change_line, event, gone_reply, progress_reply
from fileserver.protocol.replies import DENIED, bad_request_reply
from fileserver.protocol.requests import WITHOUT_CONTENTS, Request
from fileserver.store.contents import Content
from fileserver.store.history import Change

TURN_CHANGES: Final = 500
"""How many changes to look at in one turn."""
TURN_BYTES: Final = 256 * 1024
TURN_WATCHES: Final = 100
RECENT_MAX: Final = 128
"""How many changes a topic knows. A watch that is further behind goes through the history."""
RETRY_SECONDS: Final = 1
NOT_WATCHING: Final = bad_request_reply("this connection isn't watching")
NO_HISTORY: Final = bad_request_reply("this cluster keeps no history (history_bytes is 0), so it can't be watched")


class Watcher(DumpRequester, Protocol):
    """A client that watches."""

    def begin_watch(self, reply: bytes, stop: Callable[[], bytes]) -> None:
        """Take the reply to a `watch`.

        Call ``stop`` when the client doesn't want to watch any more, or is lost. It returns what to tell the client if
        that is because it is too slow.
        """

    def end_with(self, reply: bytes) -> None:
        """Take the last reply, after which the connection is closed."""


@attrs.define(eq=False)
class _Topic:
    """The files whose names begin with a prefix, as far as there are watches for them."""

    prefix: bytes
    since: int
    """It knows all changes of these files from this version on."""
    versions: list[int] = attrs.field(factory=list)
    """These changes, in order."""
    waiting: dict[_Watch, None] = attrs.field(factory=dict)
    """The watches that have everything."""
    watches: int = 0


@attrs.define(eq=False)
class _Watch:
    """One client's watch."""

    watcher: Watcher
    topic: _Topic
    next_version: int
    """Everything before this was sent, or isn't of interest."""
    last_sent: int
    with_contents: bool
    is_stopped: bool = False

    @property
    def has_everything(self) -> bool:
        """Whether its topic knows no change that it hasn't sent."""
        topic = self.topic
        if self.next_version < topic.since:
            return False
        return not topic.versions or topic.versions[-1] < self.next_version


def _too_slow(watch: _Watch) -> bytes:
    """Tell a client from where to continue."""
    return b"ERR_BUSY %d %d\r\n" % (RETRY_SECONDS, watch.last_sent)


class Watches:
    """All watches of one server's clients; see the module's docstring."""

    __slots__ = ("_backend", "_flush", "_lengths", "_ready", "_seen_version", "_topics", "_wake", "_watches")

    def __init__(self, backend: Backend, flush: Flush, wake: Callable[[], None]) -> None:
        """``wake`` has to lead to calls of `turn`, until it returns False."""
        self._backend: Final = backend
        self._flush: Final = flush
        self._wake: Final = wake
        self._watches: Final[dict[Watcher, _Watch]] = {}
        self._ready: Final[deque[_Watch]] = deque()
        self._topics: Final[dict[bytes, _Topic]] = {}
        """By prefix."""
        self._lengths: Final = Counter[int]()
        """How many of these prefixes have each length."""
        self._seen_version = 0
        """The topics know of every change up to here."""
        backend.tell_changes(self._changed)

    def __len__(self) -> int:
        """Count the watches."""
        return len(self._watches)

    def add(self, watcher: Watcher, request: Request) -> None:
        """Begin to send changes of the files whose names begin with ``name``, after version ``argument`` (-1: now)."""
        store = self._backend.store
        history = store.history
        after = store.version if request.argument < 0 else request.argument
        with_contents = request.exptime != WITHOUT_CONTENTS
        if not history.limit_bytes:
            watcher.answer(NO_HISTORY)
        elif after + 1 < (first_version := self._first_version(with_contents)):
            watcher.answer(gone_reply(first_version))
        else:
            watch = _Watch(watcher, self._join(request.name), after + 1, after, with_contents)
            self._watches[watcher] = watch
            watcher.begin_watch(b"WATCH %d\r\n" % after, partial(self._stop, watch))
            self._go_on(watch)

    def _first_version(self, with_contents: bool) -> int:
        """Return the oldest change that can be sent."""
        history = self._backend.store.history
        return history.first_with_content if with_contents else history.first_version

    def _stop(self, watch: _Watch) -> bytes:
        watch.is_stopped = True
        watch.topic.waiting.pop(watch, None)
        self._leave(watch.topic)
        del self._watches[watch.watcher]
        return _too_slow(watch)

    def report(self, watcher: Watcher) -> None:
        """Tell a client up to which version it has been sent everything."""
        watch = self._watches.get(watcher)
        if watch is None:
            watcher.answer(NOT_WATCHING)
            return
        is_waiting = watch in watch.topic.waiting
        watcher.answer(progress_reply(max(watch.next_version - 1, self._seen_version if is_waiting else 0)))

    def _go_on(self, watch: _Watch) -> None:
        """Wait, or if there are changes already, send them in the next turn."""
        if watch.is_stopped:
            return
        if watch.has_everything:
            watch.topic.waiting[watch] = None
        else:
            self._ready.append(watch)
            self._wake()

    def _changed(self) -> None:
        """Send the first of the new changes at once. Waking a task takes longer than sending a few."""
        if self.turn():
            self._wake()
        if self._topics:
            self._flush()

    def turn(self) -> bool:
        """Send some changes. Return True if there is more to do."""
        self._look_at_new_changes()
        size_bytes = 0
        for _ in range(min(TURN_WATCHES, len(self._ready))):
            watch = self._ready.popleft()
            size_bytes += guarded(watch.watcher, self._send_slice, watch) or 0
            if size_bytes >= TURN_BYTES:
                break
        return self.are_behind

    @property
    def are_behind(self) -> bool:
        """Whether there are changes to send."""
        return bool(self._ready) or (bool(self._topics) and self._seen_version < self._backend.store.version)

    # Topics

    def _join(self, prefix: bytes) -> _Topic:
        """Return the topic for another watch of this prefix."""
        if not self._topics:
            self._seen_version = self._backend.store.version
        topic = self._topics.get(prefix)
        if topic is None:
            topic = self._topics[prefix] = _Topic(prefix, self._seen_version + 1)
            self._lengths[len(prefix)] += 1
        topic.watches += 1
        return topic

    def _leave(self, topic: _Topic) -> None:
        topic.watches -= 1
        if not topic.watches:
            del self._topics[topic.prefix]
            length = len(topic.prefix)
            self._lengths[length] -= 1
            if not self._lengths[length]:
                del self._lengths[length]

    def _look_at_new_changes(self) -> None:
        """Find the topics of the next changes, and wake the watches that wait for them."""
        store = self._backend.store
        if not self._topics:
            self._seen_version = store.version
            return
        if self._seen_version + 1 < store.history.first_version:
            self._skip_changes(store.history.first_version)
        end = min(self._seen_version + 1 + TURN_CHANGES, store.version + 1)
        for change, _ in store.history.changes(self._seen_version + 1, end):
            name, version = change.name, change.version
            for length in self._lengths:
                topic = self._topics.get(name[:length]) if length <= len(name) else None
                if topic is not None:
                    topic.versions.append(version)
                    self._wake_waiting(topic, version)
                    if len(topic.versions) >= 2 * RECENT_MAX:
                        del topic.versions[:-RECENT_MAX]
                        topic.since = topic.versions[0]
        self._seen_version = max(self._seen_version, end - 1)

    def _skip_changes(self, first_version: int) -> None:
        """Go on where the history begins now, as when this server gets a snapshot from another."""
        for topic in self._topics.values():
            self._wake_waiting(topic, self._seen_version + 1)
            topic.since = first_version
            topic.versions.clear()
        self._seen_version = first_version - 1

    def _wake_waiting(self, topic: _Topic, version: int) -> None:
        """Let the watches that wait go on from this version."""
        for watch in topic.waiting:
            watch.next_version = max(watch.next_version, version)
        self._ready.extend(topic.waiting)
        topic.waiting.clear()

    # Sending

    def _send_slice(self, watch: _Watch) -> int:
        """Send the next changes, or wait if there are none. Return the size of their contents."""
        store, topic = self._backend.store, watch.topic
        if watch.is_stopped or watch.has_everything:
            self._go_on(watch)
            return 0
        is_near = watch.next_version >= topic.since
        place = bisect_left(topic.versions, watch.next_version) if is_near else 0
        if is_near:
            watch.next_version = topic.versions[place]
        if watch.next_version < self._first_version(watch.with_contents):
            watch.watcher.end_with(_too_slow(watch))
            return 0
        clock_us = 0 if watch.with_contents else self._backend.clock_us()
        prefixes = readable(store, watch.watcher, topic.prefix)
        if not prefixes:  # The client has lost its permission since the watch began.
            watch.watcher.end_with(DENIED)
            return 0
        part: list[bytes] = []
        size_bytes = 0
        for change, content in self._recent(topic, place) if is_near else self._earlier(watch):
            watch.next_version = change.version + 1
            if change.name.startswith(prefixes):
                if watch.with_contents:
                    assert content is not None, "the history has it"
                    part += event(change, content)
                    size_bytes += change.size
                else:
                    part.append(change_line(change, clock_us))
                watch.last_sent = change.version
                if size_bytes >= TURN_BYTES:
                    break
        if part:
            watch.watcher.add_part(part, partial(self._go_on, watch))
        else:
            self._go_on(watch)
        return size_bytes

    def _recent(self, topic: _Topic, place: int) -> Iterator[tuple[Change, Content | None]]:
        """Return the changes that a topic knows, from this place on, and perhaps a few others."""
        changes = self._backend.store.history.changes
        versions = topic.versions[place:]
        if versions[-1] - versions[0] < 2 * len(versions):
            return changes(versions[0], versions[-1] + 1)
        return chain.from_iterable(changes(version, version + 1) for version in versions)

    def _earlier(self, watch: _Watch) -> Iterator[tuple[Change, Content | None]]:
        """Return some changes, of all files, that its topic doesn't know."""
        end = min(watch.next_version + TURN_CHANGES, watch.topic.since)
        return self._backend.store.history.changes(watch.next_version, end)
