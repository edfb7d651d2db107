"""Keeps reverts and restores away from the files that programs have locked in a mount.

The store decides that in the same step as the change. Asking ahead keeps a long run from stopping halfway.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

from fileserver.client.errors import LockHeldError
from fileserver.client.history.past import AnySession
from fileserver.model.commands import TRANSACTION_COMMANDS_MAX, CheckUnlocked, Proposal
from fileserver.model.files import Name

T = TypeVar("T")
_RELEASE_SECONDS: Final = 1.0
"""A mount keeps its claim on a file for half a second after the last lock was released."""


async def patiently(session: AnySession, attempt: Callable[[], Awaitable[T]]) -> T:
    """Make a second attempt after a LockHeldError, because the program may have just ended."""
    with suppress(LockHeldError):
        return await attempt()
    await session.sleep(_RELEASE_SECONDS)
    return await attempt()


async def refuse_locked(session: AnySession, names: Sequence[Name]) -> None:
    """Raise LockHeldError if one of these files, or its database, is locked now."""
    for start in range(0, len(names), TRANSACTION_COMMANDS_MAX):
        await patiently(session, partial(_ask_store, session, names[start : start + TRANSACTION_COMMANDS_MAX]))


async def _ask_store(session: AnySession, names: Sequence[Name]) -> None:
    await session.call(Proposal(tuple(map(CheckUnlocked, names)), is_transaction=True))
