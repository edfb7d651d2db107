"""Move events from the cluster to the receiver.

One thread reads and another sends, so changes are collected before the history drops them, however slow the receiver
is. The caller's thread saves the position.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, TypeVar

from fileserver.client import NotAppliedError, OutcomeUnknownError
from fileserver.webhooks.backlog import Backlog, Event
from fileserver.webhooks.payloads import payload
from fileserver.webhooks.receiver import DeliveryError, Receiver
from fileserver.webhooks.source import Source, WrongCluster, now_us

T = TypeVar("T")

_DESCRIBED_AT_ONCE: Final = 100
_FIRST_PAUSE_SECONDS: Final = 0.25
_PAUSE_SECONDS_MAX: Final = 15.0
"""Together with the time for a reply, this keeps attempts less than a minute apart."""
_CLUSTER_PAUSE_SECONDS: Final = 0.5
_REMINDER_SECONDS: Final = 60.0
_STOP_SECONDS: Final = 2.0
"""How long a stop waits for the reply to a POST, so that the next start needn't repeat it."""


class DeliveryStatus(NamedTuple):
    """What the notifier is doing."""

    position: int
    waiting: int
    delivered: int
    has_watched: bool
    receiver_problem: str
    cluster_problem: str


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

    def __init__(self, source: Source, backlog: Backlog, receiver: Receiver, warn: Callable[[str], None]) -> None:
        self._source: Final = source
        self._backlog: Final = backlog
        self._receiver: Final = receiver
        self._warn: Final = warn
        self._changed: Final = threading.Condition()
        """Guards the backlog."""
        self._stopped: Final = threading.Event()
        self._posting: Final = threading.Lock()
        self._failure: Exception | None = None
        self._delivered = 0
        self._has_watched = False
        self._receiver_problem: Final = _Problem(warn)
        self._cluster_problem: Final = _Problem(warn)

    def start(self) -> None:
        """Start both threads. Nothing joins them, because an unreachable peer would delay the exit."""
        for step in (self._read, self._send):
            threading.Thread(target=self._repeat, args=(step,), name=step.__name__, daemon=True).start()

    def wait(self, seconds: float) -> None:
        """Let the threads work for a while. Raises what has stopped them: ClientError or WrongCluster."""
        self._stopped.wait(seconds)
        if self._failure is not None:
            raise self._failure

    def stop(self) -> None:
        """Begin no further POST, and wait briefly for the current one."""
        self._stopped.set()
        with self._changed:
            self._changed.notify_all()
        if self._posting.acquire(timeout=_STOP_SECONDS):
            self._posting.release()

    def progress(self) -> DeliveryStatus:
        """Return the position, and what holds it back."""
        problems = (self._receiver_problem.text, self._cluster_problem.text)
        with self._changed:
            return DeliveryStatus(
                self._backlog.position, len(self._backlog), self._delivered, self._has_watched, *problems
            )

    def _repeat(self, step: Callable[[], None]) -> None:
        try:
            while True:
                step()
        except _Stopped:
            pass
        except Exception as error:  # noqa: BLE001 - `wait` raises it in the caller's thread
            self._failure = self._failure or error
            self._stopped.set()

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

    def _read(self) -> None:
        backlog = self._backlog
        self._wait_until(lambda: not backlog.is_full)
        if not self._source.is_connected:
            self._ask(self._source.connect)
        changes, until = self._source.receive()
        if until < backlog.received:
            raise WrongCluster(f"the position is {backlog.received}, but the cluster is only at version {until}")
        self._has_watched = True
        if any(each.what == "reset" for each in changes):
            self._warn(
                f"warning: versions {backlog.received + 1} to {until} have left the history, so only the files that "
                "still exist are reported, and no deletions or replaced versions"
            )
            events = self._ask(lambda: backlog.events_in_gap(self._source.files(), until, now_us()))
        else:
            events = backlog.events_in(changes, now_us())
        with self._changed:
            backlog.add(events, until)
            self._changed.notify_all()

    def _send(self) -> None:
        self._wait_until(lambda: len(self._backlog))
        with self._changed:
            events = self._backlog.oldest(_DESCRIBED_AT_ONCE)
        descriptions = self._ask(partial(self._source.describe, events))
        for event, description in zip(events, descriptions, strict=True):
            self._deliver(event, payload(event, description))
        with self._changed:
            self._changed.notify_all()

    def _deliver(self, event: Event, body: bytes) -> None:
        problem = self._receiver_problem
        receiver = self._receiver.url.authority
        subject = f"{event.name.decode(errors='replace')} (version {event.version})"
        pause_seconds = _FIRST_PAUSE_SECONDS
        while True:
            try:
                self._post(body)
                break
            except DeliveryError as error:
                problem.note(f"{subject} is waiting for {receiver}: {error}")
            self._pause(pause_seconds)
            pause_seconds = min(2 * pause_seconds, _PAUSE_SECONDS_MAX)
        if problem.text:
            problem.text = ""
            self._warn(f"{receiver} has accepted {subject}")

    def _post(self, body: bytes) -> None:
        with self._posting:
            self._pause(0)
            self._receiver.post(body)
            with self._changed:
                self._backlog.remove_oldest()
                self._delivered += 1
