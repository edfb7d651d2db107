"""Waits for a lock, and renews it from a thread. :mod:`~fileserver.client.lease` has the rules."""

from __future__ import annotations

import math
import os
import socket
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from types import TracebackType
from typing import Final, NamedTuple, TypeAlias

from fileserver.client.core.messages import Reply, expect
from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    LockHeldError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.client.lease import Lease
from fileserver.client.watch import Watch
from fileserver.model.answers import Contents
from fileserver.model.contents import bytes_of
from fileserver.model.queries import Read
from fileserver.protocol.requests import Request

_ATTEMPTS: Final = 3
"""How many renewals can time out in the time that a lease lasts."""
_RETRY_SECONDS: Final = 0.1
_REPLY_SECONDS: Final = 3.0
"""How long a request may take even if less time is left to wait. Otherwise ``wait_seconds=0`` could never succeed."""
_POLL_SECONDS: Final = 0.5
_CLOCK: Final = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""A clock that advances while the computer sleeps."""


class LockClient(NamedTuple):
    """What locks need of a :class:`~fileserver.client.Client`."""

    call: Callable[[Request], Reply]
    watch: Callable[[bytes], Watch]
    close: Callable[[], None]


Connect: TypeAlias = Callable[[float], LockClient]
"""Returns a client whose requests time out after at most this many seconds."""


class HeldLock:
    """A lock that this process holds until it is released or lost."""

    def __init__(self, client: LockClient, lease: Lease) -> None:
        """Begin to renew the lock. ``client`` must give up early enough for another attempt."""
        self.version = lease.version
        """A fencing token: higher than that of everybody who has held the lock before."""
        self._client = client
        self._lease = lease
        self._why_lost = "it couldn't be renewed in time"
        self._process_id = os.getpid()
        self._is_released = threading.Event()
        self._thread = threading.Thread(target=self._renew, name=f"lock {lease.name.decode()}", daemon=True)
        self._thread.start()

    @property
    def seconds_left(self) -> float:
        """For how long the lock is held even if it can't be renewed; 0 if it was lost."""
        return self._lease.seconds_left(_now())

    @property
    def is_held(self) -> bool:
        """Whether the lock is still held."""
        return self.seconds_left > 0

    def check(self) -> None:
        """Raise LockLostError if the lock was lost."""
        if not self.is_held:
            raise LockLostError(f"the lock {self._lease.name.decode()} was lost: {self._why_lost}")

    def release(self) -> None:
        """Let others have the lock. Raises LockLostError if it was lost before."""
        if self._process_id != os.getpid():  # A fork doesn't own it.
            return
        self._is_released.set()
        self._thread.join()
        try:
            self.check()
            self._client.call(self._lease.end())
        except (NoSuchFileError, VersionError) as error:
            self._lose(error)
            self.check()
        except (NotAppliedError, OutcomeUnknownError):
            pass  # It will expire.
        finally:
            self._client.close()

    def _renew(self) -> None:
        lease = self._lease
        while not self._is_released.wait(max(lease.seconds_until_renewal(_now()), _RETRY_SECONDS)) and self.is_held:
            try:
                result = expect(int, self._client.call(lease.request(_now())))
            except (NoSuchFileError, VersionError) as error:
                self._lose(error)
            except ClientError as error:
                self._why_lost = f"it couldn't be renewed in time: {error}"
            else:
                if self.is_held:  # A lock that was reported as lost stays lost.
                    lease.granted(result)

    def _lose(self, error: ClientError) -> None:
        self._why_lost = str(error)
        self._lease.end()


class Lock:
    """A lock to use in ``with`` statements, also of several threads."""

    def __init__(self, connect: Connect, name: bytes, lease_seconds: int, wait_seconds: float | None) -> None:
        self._connect = connect
        self._name = name
        self._lease_seconds = lease_seconds
        self._wait_seconds = math.inf if wait_seconds is None else wait_seconds
        self._held = threading.local()

    def __enter__(self) -> HeldLock:
        until = _now() + self._wait_seconds
        lease = self._try(until) or self._wait(until)
        held = self._held.lock = HeldLock(self._connect(self._lease_seconds / _ATTEMPTS), lease)
        return held

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self._held.lock.release()
        except LockLostError:
            if error is None:
                raise

    def _try(self, until: float) -> Lease | None:
        """Acquire the lock if nobody has it."""
        lease = Lease(self._name, self._lease_seconds, os.fsencode(f"process {os.getpid()} on {socket.gethostname()}"))
        with suppress(VersionError, NoSuchFileError):
            lease.granted(expect(int, self._call(lease.request(_now()), until)))
            if not lease.seconds_until_renewal(_now()):  # The reply was slow, so little of the lease may be left.
                lease.granted(expect(int, self._call(lease.request(_now()), until)))
        return lease if lease.seconds_left(_now()) else None

    def _wait(self, until: float) -> Lease:
        """Acquire the lock as soon as nobody has it."""
        with ExitStack() as stack:
            changes: Watch | None = None
            if _now() < until:
                with suppress(BadRequestError):  # A cluster without a history can't be watched.
                    changes = stack.enter_context(self._client(until).watch(self._name))
            while (lease := self._try(until)) is None:
                holder = self._find_holder(until)
                if not self._may_be_free(changes, until):
                    raise LockHeldError(f"{self._name.decode()} is locked by {holder}")
        return lease

    def _may_be_free(self, changes: Watch | None, until: float) -> bool:
        """Wait until another attempt makes sense. Return False if the time is up first."""
        while (seconds := until - _now()) > 0:
            if changes is None:
                time.sleep(min(seconds, _POLL_SECONDS))
                return True
            change = changes.wait(seconds)  # The watch also reports files with longer names.
            if change is not None and (change.name == self._name or change.what == "reset"):
                return True
        return False

    def _find_holder(self, until: float) -> str:
        try:
            file = expect(Contents, self._call(Read(self._name), until)).file
        except NoSuchFileError:
            return "another client"
        if not file.deadline_us:
            raise BadRequestError(f"{self._name.decode()} isn't a lock but a file that never expires: use another name")
        return bytes_of(file.content).decode("utf-8", "replace")

    def _client(self, until: float) -> LockClient:
        return self._connect(max(until - _now(), _REPLY_SECONDS))

    def _call(self, request: Request, until: float) -> Reply:
        client = self._client(until)
        try:
            return client.call(request)
        finally:
            client.close()


def _now() -> float:
    return time.clock_gettime(_CLOCK)
