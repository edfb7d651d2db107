"""Bugs that lose a deadline or miscount. Servers execute every command correctly, but the client sends wrong ones."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Any
from unittest.mock import patch

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.errors import NoSuchFileError, VersionError
from fileserver.client.operations import Operations
from fileserver.client.undo import applying, reverting
from fileserver.model.commands import AddToCounter, Command, Proposal, Touch
from fileserver.model.keeping.undo import Reversal
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_UPDATERS = "servers=1 faults=none clients=1 watchers=0 users=0 past=0 history-bytes=1000000 updaters=4 keepers=1"


class UpdateWritesBackTtl(BuggyServer):
    """A rate limiter's counter never expires, because updates round its deadline up and undo concurrent touches."""

    conditions = _UPDATERS

    def patched(self) -> AbstractContextManager[object]:
        """Send the TTL that was read with the content."""
        update = Operations.update

        async def write_back(client: Operations, name: bytes, change: Callable[[bytes], bytes], **options: Any) -> int:
            with suppress(NoSuchFileError, VersionError):
                old = await client.read(name)
                content = change(old.content)
                return await client.cas(name, old.version, content, expires_in_seconds=old.expires_in_seconds)
            return await update(client, name, change, **options)

        return patch.object(Operations, "update", write_back)


class UpdateRecreatesFileForEver(BuggyServer):
    """A counter that expires during an update comes back permanent."""

    known_from = "redis-rate-limiter#1"
    conditions = _UPDATERS

    def patched(self) -> AbstractContextManager[object]:
        """Drop the expiry for a new file if the file exists at first. Only a race can show this."""
        update = Operations.update

        async def forget(client: Operations, name: bytes, change: Callable[[bytes], bytes], **options: Any) -> int:
            if await client.exists(name):
                options.pop("expires_in_seconds", None)
            return await update(client, name, change, **options)

        return patch.object(Operations, "update", forget)


class FolderRevertDropsDeadlines(BuggyServer):
    """The revert of a folder makes the tokens in it permanent."""

    conditions = _UPDATERS

    def patched(self) -> AbstractContextManager[object]:
        """Remove the expiry of each reverted file."""
        commands_for = applying.commands_for

        def with_touch(reversal: Reversal) -> Sequence[Command]:
            if not reversal.earlier:
                return commands_for(reversal)
            return *commands_for(reversal), Touch(reversal.name, 0)

        return patch.object(applying, "commands_for", with_touch)


class FolderRevertResurrectsFiles(BuggyServer):
    """The revert of a folder brings back tokens that have expired."""

    conditions = _UPDATERS

    def patched(self) -> AbstractContextManager[object]:
        """Take every expiry for a deletion."""
        find_removals = reverting.find_removals

        async def without_expiries(*arguments: Any) -> object:
            removals = await find_removals(*arguments)
            removals.expired.clear()
            return removals

        return patch.object(reverting, "find_removals", without_expiries)


class IncrementRepeated(BuggyServer):
    """A request is counted twice if its reply is lost."""

    conditions = _UPDATERS

    def patched(self) -> AbstractContextManager[object]:
        """Number an increment anew for each attempt."""
        encode = Connection.encode

        def renumbered(connection: Connection, call: Call, *arguments: Any) -> int:
            if isinstance(call.request, Proposal) and isinstance(call.request.commands[0], AddToCounter):
                call.request.once = None
            return encode(connection, call, *arguments)

        return patch.object(Connection, "encode", renumbered)
