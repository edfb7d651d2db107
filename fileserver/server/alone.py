"""A standalone server: a store in memory behind the line protocol, without Raft.

:class:`AloneBackend` applies each batch of changes at once. Two tasks delete files when they expire, and apply large
files piece by piece, so that no step takes long. All files are lost when the process ends.
"""

from __future__ import annotations

import logging
import socket
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from io import BytesIO
from itertools import count
from typing import Final

import trio

from fileserver.cluster.clock_waiters import ClockWaiters
from fileserver.cluster.memory_watch import MemoryWatch
from fileserver.cluster.status import versions_of
from fileserver.connections.backend import (
    AdminBatch,
    ChangeBatch,
    ClockCallback,
    Failure,
    ReadBatch,
    StatusBatch,
    Upload,
)
from fileserver.connections.limits import Limits, raise_open_files_limit
from fileserver.connections.sockets.client_loop import ClientLoop
from fileserver.protocol.replies import bad_request_reply
from fileserver.server.ports import listen
from fileserver.server.shutdown import ANSWER_SECONDS, stop_in_order
from fileserver.store.commands import PART, Field, Result
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.versions import SUPPORTED_VERSION
from raftnode.eventloop.loop import EventLoop
from raftnode.node.trio_runtime import monotonic_us

_SESSION: Final = 1
_MICROSECONDS: Final = 1_000_000
_NEVER_US: Final = 2**63

_log: Final = logging.getLogger(__name__)


class AloneBackend:
    """A backend that keeps everything in this process. Expiry and large files work as long as `run` does.

    Invariant: the store's clock is never ahead of `clock_us`.
    """

    def __init__(self, store: Store | None = None) -> None:
        """Use a store, by default a new one. Its clock continues from where it is."""
        self.store: Final = store or Store()
        self.store.upgrade(SUPPORTED_VERSION)
        self._started_us = self.store.clock_us - round(trio.current_time() * _MICROSECONDS)
        self._memory = MemoryWatch()
        self._changes = 0
        self._upload_numbers = count(1)
        self._uploads: deque[Upload] = deque()
        self._upload_wanted = trio.Event()
        self._waiting = ClockWaiters()
        self._told: list[Callable[[], None]] = []
        self._alarm_us = _NEVER_US  # when the expiry task wakes up
        self._alarm_changed = trio.Event()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Delete expired files and apply large ones until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._expire)
            nursery.start_soon(self._take_uploads)
            nursery.start_soon(self._memory.watch, self.store)
            task_status.started()

    # The methods of connections.backend.Backend

    def submit(self, batch: ChangeBatch) -> None:
        """Apply the changes at once."""
        results = self._apply(batch.fields)
        self._changes += 1
        self._check_alarm()
        batch.applied(results)

    def _apply(self, fields: Sequence[Field]) -> Sequence[Result]:
        results = self.store.apply(self.clock_us(), _SESSION, BytesIO(encode_batch(fields, compress=False)))
        self._tell()
        return results

    def _tell(self) -> None:
        for callback in self._told:
            callback()

    def submit_upload(self, upload: Upload) -> None:
        """Apply a change with large content in steps."""
        self._uploads.append(upload)
        self._upload_wanted.set()

    def read(self, batch: ReadBatch) -> None:
        """Evaluate the reads at once."""
        batch.ready()

    def look(self, batch: StatusBatch) -> None:
        """Send the status at once."""
        batch.ready()

    def confirm_users(self, batch: AdminBatch) -> None:
        """Go on at once."""
        batch.ready()

    def clock_us(self) -> int:
        """Return the time: that of the store at the start, plus the time since then."""
        return self._started_us + round(trio.current_time() * _MICROSECONDS)

    def wait_for_clock(self, deadline_us: int, callback: ClockCallback) -> None:
        """Call back once the store's clock has reached the deadline, which may be at once."""
        if deadline_us <= self.clock_us():
            self.store.advance(self.clock_us())
            callback(None)
            return
        self._waiting.add(deadline_us, callback)
        self._check_alarm()

    def tell_changes(self, callback: Callable[[], None]) -> None:
        """Call back after every change."""
        self._told.append(callback)

    def refusal(self) -> Failure | None:
        """Return why changes are refused while memory is short, else None."""
        return self._memory.refusal

    def change_members(self, _members_index: int, _document: bytes) -> bytes:
        """Refuse it."""
        return bad_request_reply("this server runs with --alone and can't have other members")

    def move_leader(self, _server_id: int) -> bytes:
        """Refuse it."""
        return bad_request_reply("this server runs with --alone: there is no other that could lead")

    def compare(self, _checkpoint: bytes, _digest: bytes) -> bytes:
        """Refuse it."""
        return bad_request_reply("this server runs with --alone: there is no other to compare it with")

    def status(self) -> Mapping[str, object]:
        """Return the `status` reply: that of a leader without followers and without a log."""
        store = self.store
        server = {"id": 1, "client": None, "peer": None, "http": None, "voter": True}
        return {
            "id": 1,
            "cluster": "alone",
            **versions_of(store, SUPPORTED_VERSION),
            "role": "leader",
            "leader": 1,
            "term": 0,
            "commit_index": self._changes,
            "applied_index": self._changes,
            "first_index": self._changes + 1,
            "last_index": self._changes,
            "version": store.version,
            "files": store.files,
            "bytes": store.bytes,
            "clock": self.clock_us() / _MICROSECONDS,
            "state_hash": store.state_hash(),
            "memory_full": self._memory.refusal is not None,
            "servers": [server | {"match_index": self._changes, "alive": True}],
        }

    # Tasks

    def _next_alarm_us(self) -> int:
        expiry_us = self.store.next_deadline_us()
        alarm_us = _NEVER_US if expiry_us is None else expiry_us
        waited_for_us = self._waiting.next_us
        return alarm_us if waited_for_us is None else min(alarm_us, waited_for_us)

    def _check_alarm(self) -> None:
        """Wake the expiry task if something is due before its alarm."""
        if self._next_alarm_us() < self._alarm_us:
            self._alarm_changed.set()

    async def _expire(self) -> None:
        while True:
            self._alarm_us = self._next_alarm_us()
            self._alarm_changed = trio.Event()
            with trio.move_on_at((self._alarm_us - self._started_us) / _MICROSECONDS):
                await self._alarm_changed.wait()
            now_us = self.clock_us()
            self.store.advance(now_us)
            self._tell()
            self._waiting.tell(now_us)

    async def _take_uploads(self) -> None:
        while True:
            await self._upload_wanted.wait()
            self._upload_wanted = trio.Event()
            while self._uploads:
                upload = self._uploads.popleft()
                number = next(self._upload_numbers)
                for piece in upload.pieces:
                    self._apply((PART, b"", number, 0, piece))
                    await trio.lowlevel.checkpoint()
                results = self._apply(upload.command(number))
                self._changes += 1
                self._check_alarm()
                upload.applied(results)
                upload.flush()


async def serve_alone(
    host: str = "127.0.0.1",
    port: int = 8080,
    *,
    limits: Limits | None = None,
    task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run a standalone server until cancelled.

    Args:
        host: the name or address to listen on.
        port: the client port; 0 picks a free one.
        limits: the limits for clients.
        task_status: started with the port once connections are accepted.

    Raises:
        OSError: the address can't be listened on.
    """
    raise_open_files_limit()
    listeners = await trio.to_thread.run_sync(listen, host, port)
    await stop_in_order(partial(_serve_alone, listeners, limits, task_status))


async def _serve_alone(
    listeners: Sequence[socket.socket],
    limits: Limits | None,
    task_status: trio.TaskStatus[int],
    stop_requested: trio.Event,
) -> None:
    backend = AloneBackend()
    loop = EventLoop(monotonic_us)
    clients = ClientLoop(backend, listeners, loop, limits)
    host, port = listeners[0].getsockname()[:2]
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(backend.run)
            await nursery.start(clients.run)
            nursery.start_soon(loop.run)
            _log.info("serving alone", extra={"host": host, "port": port})
            task_status.started(port)
            await stop_requested.wait()
            await clients.stop(ANSWER_SECONDS)
            nursery.cancel_scope.cancel()
    finally:
        loop.close()
