"""Repeats an election until a function has run to completion within one term."""

from __future__ import annotations

import inspect
import logging
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from fileserver.client.core.driver import run
from fileserver.client.core.session import Session
from fileserver.client.errors import ClientError, LockLostError, NotAppliedError, OutcomeUnknownError
from fileserver.client.forks import OriginalProcess
from fileserver.client.locks.contender import Contender, Terms, Waiters
from fileserver.client.locks.exiting import EXIT_SECONDS, give_up_at_exit
from fileserver.client.locks.holding import Holding
from fileserver.client.locks.lock import HeldLock, Lock

if TYPE_CHECKING:
    from fileserver.client.locks.async_lock import AsyncHeldLock, AsyncLock

T = TypeVar("T")
_logger: Final = logging.getLogger("fileserver.client")
_PAUSE_SECONDS: Final = 0.2
"""Keeps a function that fails at once from flooding the cluster with elections."""
_CLOSED: Final = "the client was closed during the campaign"


class _Candidate(Contender):
    """A contender that raises if it is stopped, since a ``with`` statement can't skip its block."""

    def __init__(self, session: Session, terms: Terms, waiters: Waiters) -> None:
        super().__init__(session, terms, waiters)
        self.holding: Holding | None = None
        self.has_left_queue: Final = session.driver.event()

    async def acquire(self) -> Holding:
        try:
            self.holding = await super().acquire()
        finally:
            if not self._origin.is_inherited:
                self.has_left_queue.set()
        if self.holding is None:
            raise ClientError(_CLOSED)
        return self.holding


class Campaign:
    """One call of ``campaign``."""

    def __init__(self, session: Session, terms: Terms, waiters: Waiters) -> None:
        self._driver: Final = session.driver
        self._home: Final = session.driver.home()
        self._origin: Final = OriginalProcess()
        self._name: Final = terms.name.decode()
        self._new_candidate: Final = partial(_Candidate, session, terms, waiters)
        self._candidate: _Candidate | None = None
        self._is_closed = False
        self._is_exiting = False

    def new_contender(self) -> Contender:
        """Return the contender for the next term."""
        self._candidate = self._new_candidate()
        if self._is_closed:  # Checked last, so that a concurrent `close` either sees the candidate or is seen here.
            raise ClientError(_CLOSED)
        return self._candidate

    def close(self) -> None:
        """Stop waiting, and begin no further term. Do nothing in another process or event loop."""
        if self._home != self._driver.home():
            return
        self._is_closed = True
        if self._candidate is not None:
            self._candidate.stop()

    def give_up(self) -> None:
        """Resign or leave the queue, because the process is exiting."""
        self._is_exiting = True
        self.close()
        candidate = self._candidate
        if candidate is not None and candidate.has_sent_change:
            run(candidate.has_left_queue.wait(EXIT_SECONDS))
            if candidate.holding is not None:
                run(candidate.holding.give_up())

    def run_blocking(self, function: Callable[[HeldLock], T]) -> T:
        """Campaign for a `Client`."""
        _check_function(function)

        async def lead() -> T:
            with Lock(self.new_contender) as term:
                result = function(term)
                if inspect.iscoroutine(result):
                    result.close()
                    raise TypeError("Client.campaign can't run an async function: use AsyncClient.campaign")
                return result

        give_up_at_exit(self)
        try:
            return run(self.repeat(lead))
        except ClientError:
            if self._is_exiting:  # The thread is about to be stopped, and a traceback would only alarm the user.
                threading.Event().wait()
            raise
        finally:
            self._candidate = None

    async def run_async(self, election: AsyncLock, function: Callable[[AsyncHeldLock], Awaitable[T] | T]) -> T:
        """Campaign for an `AsyncClient`. The election must get its contenders from `new_contender`."""
        _check_function(function)

        async def lead() -> T:
            async with election as term:
                result = function(term)
                if isinstance(result, Awaitable):
                    return await result
                return result

        return await self.repeat(lead)

    async def repeat(self, lead: Callable[[], Awaitable[T]]) -> T:
        """Call ``lead``, which wins and serves one term, until neither an outage nor a lost term interrupts it."""
        last_problem = ""
        while True:
            try:
                return await lead()
            except Exception as error:
                is_fork = self._origin.is_inherited  # The function's child is no candidate.
                if self._is_closed or is_fork or not _is_temporary(error):
                    raise
                if str(error) != last_problem:
                    _logger.warning("campaigning for %s again: %s", self._name, error)
                last_problem = str(error)
            await self._driver.sleep(_PAUSE_SECONDS)


def _check_function(function: object) -> None:
    """Fail now, rather than on the day when this candidate is first elected."""
    if not callable(function):
        raise TypeError(f"campaign needs a function that takes the term, not {type(function).__name__}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a generator would run after the term has ended: pass campaign a function without `yield`")


def _is_temporary(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):  # The function has used a task group.
        return all(_is_temporary(each) for each in error.exceptions)
    return isinstance(error, LockLostError | NotAppliedError | OutcomeUnknownError)
