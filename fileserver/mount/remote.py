"""The cluster as the mount uses it: requests in, and answers or error numbers out."""

from __future__ import annotations

import errno
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    DeniedError,
    GoneError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    ProtocolError,
    UnreachableError,
    VersionError,
)
from fileserver.client.session import Reply, Session, expect, files_in
from fileserver.model.answers import Details, Excerpt
from fileserver.model.content.contents import bytes_of
from fileserver.model.errors import Reason
from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import At, Partly
from fileserver.model.queries import FindFile, Info, ListFiles, ReadRange
from fileserver.protocol.requests import Request

Send: TypeAlias = Callable[[float | None], Awaitable[Reply]]
"""Sends a request. It is given the seconds that are left, or None for the session's timeout."""
CONDITION_FAILED: Final = (NoSuchFileError, VersionError)
"""These reach the caller unchanged. Their ``name`` tells which command of a transaction has failed."""
_AFTERMATH_SECONDS: Final = 0.5
"""How long requests fail at once after a timeout.

Calls queue behind each other, also inside the kernel. Each of them would otherwise wait for a timeout of its own.
"""
_RECONNECT_SECONDS: Final = 0.2
_ERROR_NUMBERS: Final = {
    Reason.OVER_QUOTA: errno.EDQUOT,
    Reason.OVER_QUOTA_KEPT: errno.EDQUOT,
    Reason.TOO_LARGE: errno.EFBIG,
    Reason.CONTENT_TOO_LARGE: errno.EFBIG,
    Reason.TRANSACTION_TOO_LARGE: errno.EFBIG,
    Reason.DISK_FULL: errno.ENOSPC,
    Reason.DISK_EXHAUSTED: errno.ENOSPC,
    Reason.ALLOWANCE_USED_UP: errno.ENOSPC,
    Reason.KEPT_MEMORY_FULL: errno.ENOSPC,
    Reason.MEMORY_FULL: errno.ENOSPC,
    Reason.MEMORY_FULL_ELSEWHERE: errno.ENOSPC,
    Reason.TOO_MANY_FILES: errno.EXDEV,
    Reason.TOO_MUCH_WORK: errno.EXDEV,
    Reason.PATH_TOO_LONG: errno.ENAMETOOLONG,
    Reason.TOO_MANY_ATTRIBUTES: errno.ENOSPC,
    Reason.IN_USE: errno.EBUSY,
    Reason.LOCKED: errno.EAGAIN,
    Reason.TOO_MANY_LOCKS: errno.ENOLCK,
}


def failure(number: int) -> OSError:
    """Return the exception for an error number."""
    return OSError(number, os.strerror(number))


def is_unexplained(error: ClientError) -> bool:
    """Return whether a refusal lacks a code, as all do from servers of 0.13.0."""
    return type(error) is BadRequestError and error.reason is Reason.OTHER


class RequestError(OSError):
    """The cluster has refused a request, or hasn't answered in time."""

    def __init__(self, error: ClientError) -> None:
        is_unknown = isinstance(error, OutcomeUnknownError | ProtocolError)
        number = errno.EACCES if isinstance(error, DeniedError) else errno.EIO
        if error.reason in _ERROR_NUMBERS and not is_unknown:
            number = _ERROR_NUMBERS[error.reason]
        super().__init__(number, str(error))
        self.reason: Final = error.reason
        self.is_unexplained: Final = is_unexplained(error)
        self.is_outcome_unknown: Final = is_unknown
        self.is_outage: Final = number == errno.EIO and isinstance(error, NotAppliedError | OutcomeUnknownError)
        """Whether the same request may succeed once the cluster answers again."""


class _Timeout(NamedTuple):
    """A request that the cluster didn't answer in time."""

    ended_at: float
    explanation: str


class Remote:
    """Sends requests. The methods raise `RequestError`, and those that return a `Reply` also `CONDITION_FAILED`."""

    def __init__(self, session: Session, report: Callable[[str], None]) -> None:
        self.session: Final = session
        self.driver: Final = session.driver
        self.at: At | None = None
        """The instant that queries are about; None for the present."""
        self.skips_unknown = False
        """Whether files that aren't known at that instant count as missing."""
        self.report: Final = report
        self._last_timeout: _Timeout | None = None
        self.on_reply: Callable[[], None] = lambda: None
        """Is called before an answer is used, which may be the first from another cluster."""

    def call(self, request: Request) -> Awaitable[Reply]:
        """Return the reply to a request."""
        return self.perform(partial(self.session.call, request))

    def sleep(self, seconds: float) -> Awaitable[None]:
        """Pause between requests; see `AnySession`."""
        return self.driver.sleep(seconds)

    async def perform(self, send: Send) -> Reply:
        """Return the reply that a function gets from the session."""
        started_at = self.driver.now()
        timeout = self._last_timeout
        if timeout is not None and started_at < timeout.ended_at + _AFTERMATH_SECONDS:
            raise RequestError(NotAppliedError(timeout.explanation))
        seconds_left: float | None = None
        while True:
            try:
                return await send(seconds_left)
            except CONDITION_FAILED:
                raise
            except ClientError as error:
                # The client soon gives up if all servers refuse connections, but they may only be restarting.
                seconds_left = started_at + self.session.timeout_seconds - self.driver.now() - _RECONNECT_SECONDS
                if seconds_left <= 0 or not isinstance(error, UnreachableError):
                    raise self._noted(error, started_at) from error
            finally:
                self.on_reply()
            await self.driver.sleep(_RECONNECT_SECONDS)

    def _noted(self, error: ClientError, started_at: float) -> RequestError:
        translated = RequestError(error)
        if translated.is_outage:
            # Requests that were in flight together share one report.
            if self._last_timeout is None or started_at > self._last_timeout.ended_at:
                self.report(f"calls fail with EIO: {error}; check the servers with the command status")
            self._last_timeout = _Timeout(self.driver.now(), str(error))
        return translated

    async def describe(self, name: Name) -> File | None:
        """Return a file without its content; None if there is no such file."""
        try:
            return expect(Details, await self.call(Info(name, version=self.at))).file
        except NoSuchFileError:
            return None
        except RequestError as error:
            if self.skips_unknown and isinstance(error.__cause__, GoneError):
                return None
            raise

    async def describe_all(self, names: Sequence[Name]) -> dict[Name, File | None]:
        """Ask `describe` about several files at once. Those for which it fails are left out."""
        files: dict[Name, File | None] = {}

        async def ask(name: Name) -> None:
            with suppress(OSError):
                files[name] = await self.describe(name)

        tasks = [self.driver.spawn(partial(ask, name), "describe") for name in names]
        for task in tasks:
            await task.join()
        return files

    async def find(self, identity: int) -> Details | None:
        """Return the file with an identity, if it has been renamed and still exists."""
        try:
            return expect(Details, await self.call(FindFile(identity)))
        except NoSuchFileError:
            return None

    async def list(
        self, prefix: Name, limit: int, *, start: Name = b"", with_folders: bool = False
    ) -> list[tuple[Name, File]]:
        """Return the first files with a prefix, from the name ``start`` on."""
        at: int | Partly | None = None
        if self.at is not None:
            at = Partly(self.at.version) if self.skips_unknown else self.at.version
        query = ListFiles(prefix, start, limit, with_details=True, with_folders=with_folders, at=at)
        return files_in(await self.call(query))

    async def read(self, name: Name, offset: int, size: int, version: int | None = None) -> tuple[File, bytes] | None:
        """Return a file with some of its content; None if there is no such file or version."""
        query = ReadRange(name, offset, size, version or self.at, with_details=True, with_identity=True)
        try:
            reply = await self.call(query)
        except NoSuchFileError:
            return None
        except RequestError as error:
            if version and isinstance(error.__cause__, GoneError):
                return None
            raise
        excerpt = expect(Excerpt, reply)
        return excerpt.file, bytes_of(excerpt.content)
