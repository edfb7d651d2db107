"""Lets many tasks share a few connections.

Requests wait in a queue. A background task takes those that have gathered, sends them together on one connection, and
hands out the replies. The tasks that made the requests never touch a connection, so cancelling one can't disturb
another: its request leaves the queue, or its reply is dropped. A batch that nobody waits for any more is cancelled.

Queries, changes and long requests have separate queues. A server runs the requests of a connection in order, so they
would wait for each other; and a batch with large requests and large replies could fill the buffers in both directions.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Awaitable
from functools import cached_property, partial
from operator import attrgetter
from typing import ClassVar, Final, NamedTuple

from fileserver.client.core.call import Call
from fileserver.client.core.driver import Flag, Task
from fileserver.client.core.failures import AttemptError, NoReplyError, QueuedTooLongError
from fileserver.client.core.messages import listing_bytes
from fileserver.client.core.session import Session
from fileserver.model.commands import Proposal
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.queries import Dump

CONNECTIONS: Final = 3
"""How many batches of one queue are in flight at a time."""
BATCH_COMMANDS_MAX: Final = 64
BATCH_BYTES_MAX: Final = 1 << 20
"""For the content that a batch sends, and for the listings that it receives."""
_SMALL_BYTES_MAX: Final = 16 * 1024
_FLOW_SECONDS_MIN: Final = 1.0
"""A batch that fails after transferring content for this long still counts as progress for those behind it."""
_deadline_of: Final = attrgetter("retries.deadline")
_QUEUED_TOO_LONG: Final = "earlier requests have waited for the servers all this time"


class PipeliningSession(Session):
    """A session for tasks. Each event loop has its own queues; only idle connections pass from one to another."""

    upload_connections: ClassVar[int] = 0
    """If set, this many uploads run at once. In a batch, the server would replicate one blob after the other."""
    medium_connections: ClassVar[int] = 0
    """If set, changes with content of medium size have a queue of their own, with this many batches in flight."""

    @cached_property
    def _of_thread(self) -> threading.local:
        return threading.local()

    def submit(self, call: Call) -> Awaitable[None]:
        """Make the next attempt at a request, together with others if possible."""
        if call.transfer is not None or not call.needs_leader:
            if type(call.request) is Dump and not call.keeps_connection:  # This is `read_all`.
                return self._queues().dumps.submit(call)
            return super().submit(call)  # The caller's file may be slow, and must not be used after a cancellation.
        queues = self._queues()
        if call.is_urgent:
            queue = queues.urgent_changes if call.is_change else queues.urgent_queries
        elif call.is_long:
            queue = queues.long
        elif call.content_bytes > PIECE_BYTES and self.upload_connections:
            queue = queues.uploads
        elif call.content_bytes > _SMALL_BYTES_MAX and self.medium_connections:
            queue = queues.medium_changes
        else:
            queue = queues.changes if call.is_change else queues.queries
        return queue.submit(call)

    async def close(self) -> None:
        """Close the idle connections, and those of this event loop's requests that were cancelled."""
        try:
            with self.driver.shield():
                for queue in self._queues():
                    await queue.join_abandoned()
        finally:
            await super().close()

    def _queues(self) -> _Queues:
        """Return the queues of the running event loop. A request in those of another loop might never be sent."""
        home = self.driver.home()
        local = self._of_thread
        if getattr(local, "home", None) != home:
            local.queues = _Queues(
                long=_Queue(self, commands_max=1),
                uploads=_Queue(self, commands_max=1, connections=self.upload_connections),
                medium_changes=_Queue(self, BATCH_COMMANDS_MAX, connections=self.medium_connections),
                dumps=_Queue(self, commands_max=1),
                queries=_Queue(self, BATCH_COMMANDS_MAX),
                changes=_Queue(self, BATCH_COMMANDS_MAX),
                urgent_queries=_Queue(self, BATCH_COMMANDS_MAX),
                urgent_changes=_Queue(self, BATCH_COMMANDS_MAX),
            )
            local.home = home
        queues: _Queues = local.queues
        return queues


class EagerSession(PipeliningSession):
    """A session for one event loop whose requests mostly come one by one.

    A request that is alone needs no queue and no task, which saves a mount a tenth of its time. The price is that the
    first of a burst travels by itself.
    """

    _requests = 0

    async def submit(self, call: Call) -> None:
        """Make the next attempt at a request, at once if no other is in flight."""
        self._requests += 1
        try:
            if self._requests > 1:
                await super().submit(call)
            else:
                await self.attempt((call,), call.retries)
        finally:
            self._requests -= 1


class _Queues(NamedTuple):
    long: _Queue
    uploads: _Queue
    medium_changes: _Queue
    dumps: _Queue
    queries: _Queue
    changes: _Queue
    urgent_queries: _Queue
    urgent_changes: _Queue


class _Batch:
    """Requests that are sent together."""

    task: Task

    def __init__(self) -> None:
        self.waiting: Final[dict[Call, Flag]] = {}


class _Queue:
    """Requests of one kind."""

    def __init__(self, session: Session, commands_max: int, connections: int = CONNECTIONS) -> None:
        self._session: Final = session
        self._driver: Final = session.driver
        self._commands_max: Final = commands_max
        self._connections: Final = connections
        self._queued: Final = OrderedDict[Call, tuple[Flag, float]]()
        """For each call, the flag that its task waits for, and when it was queued."""
        self._batches: Final[list[_Batch]] = []
        self._listings: Final[dict[Call, int]] = {}
        """The size of each listing that has been sent, until its task has the reply. A busy task may get to it late."""
        self._is_starting = False
        """Whether the last batch has yet to take its requests. Meanwhile other tasks can add theirs."""
        self._progress_at = self._driver.now()
        """When a batch last made progress."""

    async def submit(self, call: Call) -> None:
        """Wait until a request has a reply or an error."""
        done = self._driver.event()
        self._queued[call] = done, self._driver.now()
        self._start_batch()
        try:
            if call.is_urgent:
                is_done = await done.wait(call.retries.left_seconds)
                if not is_done and call in self._queued:  # Once it is in a batch, the attempt enforces the timeout.
                    del self._queued[call]
                    call.error = QueuedTooLongError(_QUEUED_TOO_LONG)
                    return
            await done.wait()
        except BaseException:
            self._abandon(call)
            raise
        finally:
            if self._listings.pop(call, 0):
                self._start_batch()

    async def join_abandoned(self) -> None:
        """Wait for the end of the batches that nobody waits for."""
        for batch in [*self._batches]:
            if not batch.waiting and not self._queued:
                await batch.task.join()

    def _abandon(self, call: Call) -> None:
        self._queued.pop(call, None)
        for batch in self._batches:
            if call in batch.waiting:
                del batch.waiting[call]
                if not batch.waiting:
                    batch.task.cancel()

    def _start_batch(self) -> None:
        if not self._is_starting and self._queued and len(self._batches) < self._connections:
            if sum(self._listings.values()) >= self._connections * BATCH_BYTES_MAX:
                return
            batch = _Batch()
            batch.task = self._driver.spawn(partial(self._run, batch), "requests")
            self._batches.append(batch)
            self._is_starting = True

    async def _run(self, batch: _Batch) -> None:
        self._is_starting = False
        self._fill(batch)
        calls = [*batch.waiting]
        try:
            self._start_batch()
            if calls:
                # No request may outlast its timeout. If that cuts the others short, they are sent again.
                retries = min(calls, key=_deadline_of).retries
                deadline = retries.deadline
                await self._session.attempt(calls, retries)
                has_flowed = retries.deadline > deadline + _FLOW_SECONDS_MIN
                if has_flowed or not isinstance(calls[0].error, AttemptError):
                    self._progress_at = self._driver.now()
        except Exception as error:  # noqa: BLE001 - the callers raise it; for example, signing in has failed
            for call in calls:
                call.error = error
        except BaseException:
            for call in calls:
                call.error = NoReplyError("the request was cancelled", maybe_applied=call.is_change)
            raise
        finally:
            self._batches.remove(batch)
            for done in batch.waiting.values():
                done.set()
            self._start_batch()

    def _fill(self, batch: _Batch) -> None:
        """Move the oldest requests into a batch."""
        commands = size_bytes = 0
        while self._queued and commands < self._commands_max and size_bytes < BATCH_BYTES_MAX:
            call, (done, queued_at) = self._queued.popitem(last=False)
            if not call.is_urgent:
                call.retries.extend(max(self._progress_at - queued_at, 0))  # The timeout is for time without progress.
            if call.retries.left_seconds <= 0:
                call.error = QueuedTooLongError(_QUEUED_TOO_LONG)
                done.set()
                continue
            batch.waiting[call] = done
            commands += len(call.request.commands) if type(call.request) is Proposal else 1
            size_bytes += call.content_bytes
            if not call.is_change and (reply_bytes := listing_bytes(call.request)):
                self._listings[call] = min(reply_bytes, BATCH_BYTES_MAX)
                size_bytes += reply_bytes
