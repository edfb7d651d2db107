"""Purging, which takes several requests."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from fileserver.client.errors import GoneError, NoSuchFileError
from fileserver.client.session import Reply, expect
from fileserver.model.commands import ANY_VERSION, Purge
from fileserver.model.errors import NOT_FOUND
from fileserver.model.keeping.kept import PURGED_AT_ONCE
from fileserver.model.names import text_of
from fileserver.model.queries import Info


async def purge_fully(
    command: Purge, ask: Callable[[Info], Awaitable[object]], change: Callable[[Purge], Awaitable[Reply]]
) -> int:
    """Repeat a purge until nothing is left, and return the count. Raises NoSuchFileError for a wrong version.

    The result of a command can't depend on the history, which each server limits by itself. So it takes a query to
    tell a version that only the history has from a mistyped one.
    """
    if command.version != ANY_VERSION:
        try:
            await ask(Info(command.name, version=command.version))
        except (GoneError, NoSuchFileError):
            if count := expect(int, await change(command)):  # A tombstone can't be read, but can be purged.
                return count
            name = text_of(command.name)
            error = NoSuchFileError(f"there is no such file: {name}", name)
            error.error = NOT_FOUND
            raise error from None
        await change(command)
        return 1
    total = count = expect(int, await change(command))
    while count == PURGED_AT_ONCE:
        count = expect(int, await change(command))
        total += count
    return total
