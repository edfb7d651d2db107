"""Move events from the cluster to the receiver.

One thread reads, so changes are collected before the history drops them, however slow the receiver is. Another runs
Trio, with a task for each concurrent POST. The caller saves the position.
"""

from __future__ import annotations

import math
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

import trio

from fileserver.client import NotAppliedError, OutcomeUnknownError
from fileserver.model.names import text_of
from fileserver.webhooks.backlog import Backlog, DeliveryStatus, Event
from fileserver.webhooks.payloads import payload
from fileserver.webhooks.receiver import DeliveryError, OverloadError, Receiver
from fileserver.webhooks.source import Source, WrongCluster, now_us
from fileserver.webhooks.throttle import Throttle

T = TypeVar("T")

_DESCRIBED_AT_ONCE: Final = 100
_BODIES_MAX: Final = 1000
"""A body may be 10 KiB long, so further ones are dropped, and built again when they are needed."""
_CLUSTER_PAUSE_SECONDS: Final = 0.5
_REMINDER_SECONDS: Final = 60.0
_LOGGED_EVENTS_MAX: Final = 100
"""How many waiting events are logged at a time, besides the oldest."""
_STOP_SECONDS: Final = 2.0
"""How long a stop waits for the replies to POSTs, so that the next start needn't repeat them."""


class _Stopped(Exception):
    """Ends a thread."""


class _Problem:
    """A reason for retrying, which is logged when it changes and now and then while it lasts."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self.text = ""
        self._warn: Final = warn
        self._logged_at = -math.inf

    def note(self, text: str) -> None:
        if text != self.text or time.monotonic() >= self._logged_at + _REMINDER_SECONDS:
            self._logged_at = time.monotonic()
            self._warn(f"{text}; trying again")
        self.text = text


class Notifier:
    """Delivers events from `start` until `stop`, or until a failure that needs a person."""

    def __init__(
        self, source: Source, backlog: Backlog, receiver: Receiver, parallel: int, warn: Callable[[str], None]
    ) -> None:
        self._source: Final = source
        self._backlog: Final = backlog
        self._receiver: Final = receiver
        self._parallel: Final = parallel
        self._warn: Final = warn
        self._changed: Final = threading.Condition()
        """Guards the backlog, the throttle and the receiver's problems."""
        self._stopped: Final = threading.Event()
        self._has_work = trio.Event()
        self._sending: Final = trio.CancelScope()
        self._trio: trio.lowlevel.TrioToken | None = None
        self._bodies: Final = OrderedDict[int, bytes]()
        self._failure: BaseException | None = None
        self._throttle: Final = Throttle(parallel)
        self._delivered = 0
        self._has_watched = False
        self._receiver_problems: Final[dict[int, _Problem]] = {}
        """By the version of the event."""
        self._cluster_problem: Final = _Problem(warn)

    def start(self) -> None:
        """Start both threads. Nothing joins them, because an unreachable peer would delay the exit."""
        self.spawn(self._read_all, "read")
        self.spawn(partial(trio.run, self.send_all), "send")

    def spawn(self, work: Callable[[], None], name: str) -> threading.Thread:
        """Run a function in a new thread. If it fails, delivery stops, and `wait` raises the exception."""
        thread = threading.Thread(target=self._guard, args=(work,), name=name, daemon=True)
        thread.start()
        return thread

    def wait(self, seconds: float) -> None:
        """Let the threads work for a while. Raises what has stopped them, such as ClientError or WrongCluster."""
        self._stopped.wait(seconds)
        if self._failure is not None:
            raise self._failure

    def stop(self) -> None:
        """Begin no further POST, and wait briefly for the current ones."""
        self._stopped.set()
        self._wake_sender()
        with self._changed:
            self._changed.notify_all()
            self._changed.wait_for(lambda: not self._throttle, _STOP_SECONDS)
        self._call_in_trio(self._sending.cancel)

    def progress(self) -> DeliveryStatus:
        """Return the position, and what holds it back."""
        with self._changed:
            oldest = self._backlog.oldest
            problem = self._receiver_problems.get(oldest.version) if oldest else None
            return DeliveryStatus(
                position=self._backlog.position,
                lag_us=max(now_us() - oldest.seen_us, 0) if oldest else 0,
                waiting=len(self._backlog),
                delivered=self._delivered,
                has_watched=self._has_watched,
                receiver_problem=problem.text if problem else "",
                cluster_problem=self._cluster_problem.text,
            )

    def _guard(self, work: Callable[[], None]) -> None:
        try:
            work()
        except* _Stopped:
            pass
        except* Exception as group:  # noqa: BLE001 - `wait` raises it in the caller's thread
            self._failure = self._failure or group.exceptions[0]
            self._stopped.set()

    def _wake_sender(self) -> None:
        self._call_in_trio(lambda: self._has_work.set())  # noqa: PLW0108 - the event gets replaced

    def _call_in_trio(self, function: Callable[[], None]) -> None:
        if self._trio is not None:
            with suppress(trio.RunFinishedError):
                self._trio.run_sync_soon(function)

    def _wait_until(self, condition: Callable[[], object]) -> None:
        with self._changed:
            self._changed.wait_for(lambda: condition() or self._stopped.is_set())
        self._pause(0)

    def _pause(self, seconds: float) -> None:
        if self._stopped.wait(seconds):
            raise _Stopped

    def _ask(self, request: Callable[[], T]) -> T:
        """Repeat a request until the cluster is available."""
        while True:
            try:
                result = request()
            except (NotAppliedError, OutcomeUnknownError) as error:
                self._pause(_CLUSTER_PAUSE_SECONDS)
                self._cluster_problem.note(f"the cluster is unavailable: {error}")
            else:
                self._cluster_problem.text = ""
                return result

    def _read_all(self) -> None:
        try:
            while True:
                self._read()
        finally:
            self._source.close()

    def _read(self) -> None:
        backlog = self._backlog
        self._wait_until(lambda: not backlog.is_full)
        if not self._source.is_connected:
            self._ask(self._source.connect)
        changes, until = self._source.receive()
        if until < backlog.received:
            raise WrongCluster(f"the position is {backlog.received}, but the cluster is only at version {until}")
        self._has_watched = True
        resets = [place for place, change in enumerate(changes) if change.what == "reset"]
        if resets:
            changes = changes[resets[-1] + 1 :]
            self._fill_gap(changes[0].version - 1 if changes else until)
        self.add(backlog.events_in(changes, now_us()), until)

    def _fill_gap(self, until: int) -> None:
        backlog = self._backlog
        self._warn(
            f"warning: versions {backlog.received + 1} to {until} have left the history, so only the files that "
            "still exist are reported, and no deletions or replaced versions"
        )
        self.add(self._ask(lambda: backlog.events_in_gap(self._source.files(), until, now_us())), until)

    def add(self, events: list[Event], until: int) -> None:
        """Queue the events up to a version. The reading thread calls this."""
        with self._changed:
            self._backlog.add(events, until)
        if events:
            self._wake_sender()

    async def send_all(self) -> None:
        """Post the queued events until `stop`. The sending thread runs this."""
        self._trio = trio.lowlevel.current_trio_token()
        with self._sending:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._receiver.close_idle_connections)
                while not self._stopped.is_set():
                    if event := await self._next_event():
                        await self._start_post(event, nursery)

    async def _start_post(self, event: Event, nursery: trio.Nursery) -> None:
        body = await self._body_of(event)
        while trio.current_time() < self._throttle.resume_at:  # noqa: ASYNC110 - a pause has begun, and may grow
            await trio.sleep_until(self._throttle.resume_at)
        with self._changed:
            if self._stopped.is_set():
                return
            self._throttle.start(event.version, trio.current_time())
        if self._parallel == 1:  # A task would cost two more turns of the scheduler.
            await self._post(event, body)
        else:
            nursery.start_soon(self._post, event, body)

    async def _next_event(self) -> Event | None:
        """Return an event to post. Without one, or without a free connection, wait until that may have changed."""
        self._has_work = trio.Event()
        deadline = math.inf
        throttle = self._throttle
        now = trio.current_time()
        if now < throttle.resume_at:
            deadline = throttle.resume_at
        elif throttle.admits_new:
            with self._changed:
                if event := self._backlog.take(now, may_retry=throttle.admits_retry):
                    return event
                if throttle.admits_retry:
                    deadline = self._backlog.retry_at
        with trio.move_on_at(deadline):
            await self._has_work.wait()
        return None

    async def _body_of(self, event: Event) -> bytes:
        bodies = self._bodies
        if event.version not in bodies:
            with self._changed:
                upcoming = self._backlog.upcoming(event, _DESCRIBED_AT_ONCE)
            events = [each for each in upcoming if each.version not in bodies]
            describe = partial(self._source.describe, events)
            descriptions = await trio.to_thread.run_sync(self._ask, describe, abandon_on_cancel=True)
            for each, description in zip(events, descriptions, strict=True):
                bodies[each.version] = payload(each, description)
            while len(bodies) > _BODIES_MAX:
                bodies.popitem(last=False)
        return bodies[event.version]

    async def _post(self, event: Event, body: bytes) -> None:
        failure = None
        try:
            await self._receiver.post(body)
        except DeliveryError as error:
            failure = error
        with self._changed:
            if failure is None:
                self._note_success(event)
            else:
                self._note_failure(event, failure)
            self._changed.notify_all()
        self._has_work.set()

    def _note_success(self, event: Event) -> None:
        self._throttle.note_success(event.version, trio.current_time())
        self._backlog.accept(event)
        self._bodies.pop(event.version, None)
        self._delivered += 1
        if self._receiver_problems.pop(event.version, None):
            self._warn(f"{self._receiver.endpoint.url.authority} has accepted {_subject(event)}")

    def _note_failure(self, event: Event, error: DeliveryError) -> None:
        now = trio.current_time()
        if isinstance(error, OverloadError):
            self._throttle.note_overload(event.version, now, error.pause_seconds)
        else:
            self._throttle.note_failure(event.version)
        self._backlog.postpone(event, now)
        problems = self._receiver_problems
        if event.version not in problems and (len(problems) < _LOGGED_EVENTS_MAX or event == self._backlog.oldest):
            problems[event.version] = _Problem(self._warn)
        if problem := problems.get(event.version):
            problem.note(f"{_subject(event)} is waiting for {self._receiver.endpoint.url.authority}: {error}")


def _subject(event: Event) -> str:
    return f"{text_of(event.name)} (version {event.version})"
