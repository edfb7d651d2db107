"""Runs the kernel's requests, and replies to each exactly once.

Most calls finish without waiting, so a call begins at once, and gets a task only if it suspends.

Once we have read a request, not even SIGKILL ends its caller before we reply. But calls of the file system can't be
cancelled. So a slow call whose caller has a fatal signal is *abandoned*: the caller gets EIO, and the call goes on.

A signal with a handler ends only the wait for a lock, as on NFS. Programs don't expect EINTR from a disk, and the
kernel wouldn't restart their calls, not even with SA_RESTART.
"""

from __future__ import annotations

import asyncio
import errno
import logging
from collections.abc import Callable, Coroutine, Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

import attrs

from fileserver.mount.fuse import wire
from fileserver.mount.fuse.operations import FuseRequest, Handler, Operations
from fileserver.mount.fuse.signals import is_dying
from fileserver.mount.fuse.wire import Opcode
from fileserver.mount.interface import KernelCache

PATIENCE_SECONDS: Final = 0.7
"""How long a call runs before it can be abandoned."""
_CHECK_SECONDS: Final = 0.1
_PROBES_MAX: Final = 32
_ERROR_NUMBER_END: Final = 512
"""The kernel rejects a reply with a higher number, and would leave its caller waiting."""
_CLOSES: Final = frozenset({Opcode.FLUSH, Opcode.RELEASE, Opcode.RELEASEDIR})
_FORGETS: Final = frozenset({Opcode.FORGET, Opcode.BATCH_FORGET})
_log: Final = logging.getLogger(__name__)


@attrs.define
class _Call:
    request: FuseRequest
    began_at: float
    task: asyncio.Task[None]
    probe: asyncio.Task[None] | None = None
    """Finds out whether the caller is dying."""


class Dispatcher:
    """The calls of one mount."""

    def __init__(self, operations: Operations, kernel: KernelCache, send: Callable[[bytes], object]) -> None:
        """``send`` writes a reply, and raises OSError if the kernel doesn't take it."""
        self._operations: Final = operations
        self._handlers = operations.handlers
        self._kernel: Final = kernel
        self._send: Final = send
        self._loop: Final = asyncio.get_running_loop()
        self._waiting: Final[dict[int, _Call]] = {}
        """The suspended calls that need a reply, by the number of the request."""
        self._abandoned: Final[dict[int, _Call]] = {}
        self._forgets: Final[list[FuseRequest]] = []
        """These wait until no call is abandoned, since the kernel no longer keeps the nodes of such a call alive."""
        self._check: asyncio.TimerHandle | None = None
        self._probes: Final = ThreadPoolExecutor(_PROBES_MAX)
        """A probe can block until its call ends, so probes mustn't use up the threads that calls need."""
        self._default_error = errno.ENOSYS

    def receive(self, message: bytes) -> None:
        """Begin to handle a request."""
        if len(message) < wire.REQUEST.size:
            _log.error("the kernel has sent a request of only %d bytes", len(message))
            return
        request = FuseRequest(message)
        if (handler := self._handlers.get(request.opcode)) is None:
            self._handle_other(request)
            return
        call = self._run(handler, request)
        try:
            awaited = call.send(None)
        except StopIteration:
            return
        task = self._loop.create_task(_Begun(call, awaited).finish())
        self._waiting[request.number] = _Call(request, self._loop.time(), task)
        if self._check is None:
            self._check = self._loop.call_later(_CHECK_SECONDS, self._check_callers)

    async def restrict(self, handlers: dict[int, Handler]) -> None:
        """Refuse all other requests from now on, and wait for the running calls. Waits for locks are interrupted."""
        self._handlers = handlers
        self._default_error = errno.ENOTCONN
        calls = [*self._waiting.values(), *self._abandoned.values()]
        for call in calls:
            call.request.is_interrupted = True
        if calls:
            await asyncio.wait([call.task for call in calls])

    def _handle_other(self, request: FuseRequest) -> None:
        if request.opcode == Opcode.INTERRUPT:
            padded = request.body[: wire.NUMBER.size].ljust(wire.NUMBER.size)
            (number,) = wire.NUMBER.unpack(padded)
            if call := self._waiting.get(number):  # Otherwise the reply is on its way.
                call.request.is_interrupted = True
                if call.request.opcode == Opcode.SETLKW:  # Give the call time to end by itself, with EINTR.
                    call.began_at = self._loop.time()
        elif request.opcode in _FORGETS:
            self._forgets.append(request)
            self._forget()
        else:
            self._reply(request, self._default_error)

    def _forget(self) -> None:
        while self._forgets and not self._abandoned:
            try:
                self._operations.forget(self._forgets.pop())
            except Exception:  # noqa: BLE001 - a bug mustn't end the mount
                _log.exception("can't forget a node")

    async def _run(self, handler: Handler, request: FuseRequest) -> None:
        try:
            if self._operations.appends.heads:
                await self._operations.appends.precede(request.opcode, request.node, request.pid, request.body)
            if self._abandoned and request.opcode in _CLOSES:
                # An abandoned call may still use the handle, or get a lock that closing has to release.
                earlier = [each.task for each in self._abandoned.values() if each.request.node == request.node]
                if earlier:
                    await asyncio.wait(earlier)
            body = await handler(request) or b""
            error = 0
        except Exception as problem:  # noqa: BLE001 - a bug costs only this request
            error = _number_of(problem, request)
            body = b""
            if error == errno.EINTR and request.opcode not in self._handlers:
                error = errno.ENOTCONN  # Without a signal, the caller would see ERESTARTSYS.
        self._waiting.pop(request.number, None)
        if request.number not in self._abandoned and self._reply(request, error, body):
            return
        # The kernel never got this result, so it won't release the handle or forget the lookups in it.
        try:
            if not error:
                await self._operations.undo(request, body)
            if request.opcode in {Opcode.WRITE, Opcode.SETATTR, Opcode.OPEN}:
                self._kernel.drop_content(request.node)  # The kernel believes that nothing has changed.
        except Exception as problem:  # noqa: BLE001 - a bug costs only this request
            _number_of(problem, request)
        self._waiting.pop(request.number, None)
        self._abandoned.pop(request.number, None)
        self._forget()

    def _reply(self, request: FuseRequest, error: int, body: bytes = b"") -> bool:
        """Reply, and return whether the kernel has taken the reply."""
        try:
            self._send(wire.REPLY.pack(wire.REPLY.size + len(body), -error, request.number) + body)
        except OSError as problem:
            if problem.errno not in {errno.ENOENT, errno.ENODEV}:  # These mean that the mount has ended.
                _log.error("the kernel has rejected the reply to opcode %d: %s", request.opcode, problem.strerror)
            return False
        return True

    def _check_callers(self) -> None:
        """Abandon calls. This polls, because the kernel reports only the first signal of a call, and none at exit."""
        self._check = None
        if self._waiting:
            self._check = self._loop.call_later(_CHECK_SECONDS, self._check_callers)
        slow_before = self._loop.time() - PATIENCE_SECONDS
        # A dying program closes its files next, and mustn't have to wait anew for each of them.
        dying = {call.request.pid for call in self._abandoned.values()}
        for call in self._waiting.values():
            request = call.request
            may_have_signal = request.is_interrupted or request.opcode == Opcode.FLUSH
            is_overdue = call.began_at < slow_before or request.pid in dying
            if may_have_signal and is_overdue and call.probe is None:
                call.probe = self._loop.create_task(self._abandon_if_dying(call))

    async def _abandon_if_dying(self, call: _Call) -> None:
        request = call.request
        is_caller_dying = await self._loop.run_in_executor(self._probes, is_dying, request.pid)
        if is_caller_dying and request.number in self._waiting:  # The call may have finished during the probe.
            self._abandoned[request.number] = self._waiting.pop(request.number)
            self._reply(request, errno.EIO)
        call.probe = None


def _number_of(problem: Exception, request: FuseRequest) -> int:
    """Return the error number for the caller, and log the exception if it is unexpected."""
    if isinstance(problem, OSError) and problem.errno is not None and 0 < problem.errno < _ERROR_NUMBER_END:
        return problem.errno
    _log.error("%s has failed", Opcode(request.opcode).name, exc_info=problem)
    return errno.EIO


@attrs.frozen
class _Begun:
    """A coroutine that has suspended once, outside any task. Python 3.12 has eager tasks for this."""

    coroutine: Coroutine[Any, Any, None]
    awaited: object

    async def finish(self) -> None:
        await self

    def __await__(self) -> Generator[object, None, None]:
        awaited = self.awaited
        try:
            while True:
                try:
                    yield awaited
                except BaseException as error:  # noqa: BLE001 - it is passed on
                    awaited = self.coroutine.throw(error)
                else:
                    awaited = self.coroutine.send(None)
        except StopIteration:
            return
