"""The process behind the disk: it serves the mount, and stops answering when the power fails.

Since nothing is flushed after that instant, every reply that a client still receives counts as acknowledged.
"""

from __future__ import annotations

import errno
import os
import select
import stat
from contextlib import suppress
from multiprocessing.connection import Connection
from multiprocessing.reduction import recv_handle
from random import Random
from typing import Final, NamedTuple

import attrs

from fileserver.mount.fuse import wire
from fileserver.mount.fuse.operations import FuseRequest
from fileserver.mount.fuse.wire import Opcode
from tests.stage5_evidence.power_cuts.disk.file_system import FileSystem, Sabotage, new_inode
from tests.stage5_evidence.power_cuts.disk.inodes import EVERYTHING, Inode, Survival

_ORPHANED_SECONDS: Final = 120
"""A disk that is left without power for this long ends, so that nothing waits for it forever."""


@attrs.frozen
class Trigger:
    """Cuts the power just before the ``count``-th change that matches."""

    count: int
    opcode: Opcode | None = None
    name_part: bytes = b""
    then: Trigger | None = None
    """Takes over at that point, instead of the cut."""

    def after(self, request: FuseRequest) -> Trigger | None:
        """Return what remains to wait for after a change, or None if the power fails now."""
        if self.opcode not in (None, request.opcode) or self.name_part not in request.body:
            return self
        return attrs.evolve(self, count=self.count - 1) if self.count > 1 else self.then


class Status(NamedTuple):
    """The state of the disk."""

    has_power: bool
    changes: int
    """The number of changes and flushes since the disk was mounted or armed."""


class Daemon:
    """The contents of the disk across mounts. The other process calls the public methods."""

    def __init__(self, connection: Connection) -> None:
        self._connection: Final = connection
        self._device: int | None = None
        self._next_root = _empty_root()
        self._saved_root = _empty_root()
        self._files = FileSystem(self._next_root, None)
        self._trigger: Trigger | None = None
        self._changes = 0
        self._has_power = True
        self._unanswered: FuseRequest | None = None

    def run(self) -> None:
        """Serve the kernel and the other process, until that ends."""
        while True:
            sources = [self._connection.fileno()]
            if self._has_power and self._device is not None:
                sources.append(self._device)
            ready, _, _ = select.select(sources, [], [], None if self._has_power else _ORPHANED_SECONDS)
            if not ready:
                return
            if self._connection.fileno() in ready:
                method, arguments, keywords = self._connection.recv()
                self._connection.send(method(self, *arguments, **keywords))
            else:
                self._receive_request()

    def attach(self, sabotage: Sabotage | None) -> None:
        """Serve a new mount, whose descriptor follows on the connection."""
        self._detach()
        self._device = recv_handle(self._connection)
        self._files = FileSystem(self._next_root, sabotage)
        self.arm(None)

    def arm(self, trigger: Trigger | None) -> None:
        """Set when the power fails, and count the changes from now on."""
        self._trigger = trigger
        self._changes = 0

    def status(self) -> Status:
        """Return the state of the disk."""
        return Status(self._has_power, self._changes)

    def cut_power(self) -> None:
        """Stop answering the kernel."""
        self._has_power = False

    def decide_what_survives(self, survival: Survival, seed: int) -> None:
        """Fix the contents of the next mount. Then answer again, so that killed processes can exit."""
        self._next_root = self._files.root.after_power_cut(survival, Random(seed))
        self._trigger = None
        self._has_power = True
        if self._unanswered is not None:
            self._answer(self._unanswered)
            self._unanswered = None

    def flush_everything(self) -> None:
        """Make all changes durable."""
        self._files.flush_everything()

    def erase(self) -> None:
        """Let the next mount be empty."""
        self._next_root = _empty_root()

    def save(self) -> None:
        """Remember the contents of the next mount."""
        self._saved_root = self._next_root.after_power_cut(EVERYTHING, Random(0))

    def load(self) -> None:
        """Let the next mount have the saved contents."""
        self._next_root = self._saved_root.after_power_cut(EVERYTHING, Random(0))

    def _receive_request(self) -> None:
        assert self._device is not None
        try:
            request = FuseRequest(os.read(self._device, wire.REQUEST_BYTES_MAX))
        except BlockingIOError:  # The caller was killed, and has withdrawn its request.
            return
        except OSError as error:
            if error.errno not in (errno.ENODEV, errno.ECONNABORTED):
                raise
            self._detach()
            return
        if self._files.is_change(request):
            self._changes += 1
            if self._trigger is not None:
                self._trigger = self._trigger.after(request)
                self._has_power = self._trigger is not None
        if self._has_power:
            self._answer(request)
        else:
            self._unanswered = request

    def _answer(self, request: FuseRequest) -> None:
        assert self._device is not None
        if reply := self._files.answer(request):
            with suppress(FileNotFoundError):  # Unmounting cancels requests.
                os.write(self._device, reply)

    def _detach(self) -> None:
        if self._device is not None:
            os.close(self._device)
            self._device = None


def _empty_root() -> Inode:
    return new_inode(stat.S_IFDIR | 0o755)


def serve(descriptor: int) -> None:
    """Run the daemon on its end of the connection."""
    with suppress(EOFError, ConnectionError):
        Daemon(Connection(descriptor)).run()
