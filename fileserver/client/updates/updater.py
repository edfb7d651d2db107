"""Reads a file, applies a function, and writes the result unless the file has changed. Retries after a conflict."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from fileserver.client.arguments import Content, encode_content
from fileserver.client.core.messages import expect
from fileserver.client.core.session import Session
from fileserver.client.errors import NoSuchFileError, NotAppliedError, VersionError
from fileserver.client.guesses.targets import lock_error
from fileserver.client.updates.turns import UpdateQueues, call_function
from fileserver.model.answers import Excerpt
from fileserver.model.attributes.metadata_table import after_edit
from fileserver.model.commands import Cas, CasKeepingExpiry, Command, Proposal
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import VERSION_MAX
from fileserver.model.locks.lock_marks import is_lock
from fileserver.model.names import text_of
from fileserver.model.queries import ReadRange

_ATTEMPT_SECONDS_MIN: Final = 0.001
_BACKOFF_FACTORS: Final = (48, 24, 12, 6)
"""The longest pause after successive conflicts, as a multiple of the time that the attempt took.

The pauses shrink, so that the update that has waited longest gets the most chances. With exponential backoff, recent
winners keep winning while the others starve. An overloaded cluster still gets relief, because its attempts take longer.
"""
_PAUSE_SECONDS_MAX: Final = 1.0
_PAUSE_FRACTION_MAX: Final = 0.05
"""The longest pause as a fraction of the remaining time. An update that is about to time out retries most often."""


class Updater:
    """Runs the updates of one client."""

    def __init__(self, session: Session) -> None:
        self._session: Final = session
        self._driver: Final = session.driver
        self._queues: Final = UpdateQueues(session.driver, session.timeout_seconds)

    async def update(self, name: bytes, function: Callable[[bytes], Content], *, create: bool, exptime: int) -> int:
        """Return the file's new version. ``exptime`` applies only to a new file."""
        timeout_seconds = self._session.timeout_seconds
        conflicts = 0
        with self._queues.join(name) as turn:
            # Always retry once: a slow function or a failover may have used up the time before the first conflict.
            while conflicts < 2 or turn.seconds_without_progress < timeout_seconds:
                await turn.wait()
                started_at = self._driver.now()
                version = await self._attempt(name, function, create, exptime)
                if version is not None:
                    return version
                conflicts += 1
                attempt_seconds = self._driver.now() - started_at
                left_seconds = timeout_seconds - turn.seconds_without_progress
                await self._back_off(conflicts, attempt_seconds, left_seconds)
            raise _contention_error(name, conflicts, timeout_seconds)

    async def _attempt(
        self, name: bytes, function: Callable[[bytes], Content], create: bool, exptime: int
    ) -> int | None:
        """Return the new version, or None after a conflict."""
        old = await self._read(name, missing_ok=create)
        if old is not None and is_lock(old.file):
            raise lock_error(name, old.file.version)
        old_content = b"" if old is None else bytes_of(old.content)
        content = encode_content(call_function(function, old_content))
        with suppress(VersionError, NoSuchFileError):
            if old is None:
                return await self._send(Cas(name, content, 0, exptime))
            attributes = after_edit(old.file.attributes)
            return await self._send(CasKeepingExpiry(name, content, old.file.version, attributes=attributes))
        return None

    async def _read(self, name: bytes, *, missing_ok: bool) -> Excerpt | None:
        try:
            return expect(Excerpt, await self._session.call(ReadRange(name, 0, VERSION_MAX, with_details=True)))
        except NoSuchFileError:
            if missing_ok:
                return None
            raise

    async def _send(self, command: Command) -> int:
        return expect(int, await self._session.call(Proposal((command,))))

    async def _back_off(self, conflicts: int, attempt_seconds: float, left_seconds: float) -> None:
        """Pause for a random time. Attempts conflict when they overlap, so their duration sets the scale."""
        factor = _BACKOFF_FACTORS[min(conflicts, len(_BACKOFF_FACTORS)) - 1]
        unit_seconds = max(attempt_seconds, _ATTEMPT_SECONDS_MIN)
        limit_seconds = max(left_seconds * _PAUSE_FRACTION_MAX, unit_seconds)
        longest_seconds = min(factor * unit_seconds, limit_seconds, _PAUSE_SECONDS_MAX)
        jitter = (self._driver.random_bytes(1)[0] + 1) / 256
        await self._driver.sleep(longest_seconds * jitter)


def _contention_error(name: bytes, conflicts: int, timeout_seconds: float) -> NotAppliedError:
    text = text_of(name)
    error = NotAppliedError(
        f"{text} wasn't updated within {timeout_seconds:g} s, because other writers changed it during all "
        f"{conflicts} attempts: try again, or let the writers share a lock"
    )
    error.escaped_name = text
    return error
