"""Lets the client's code for undos use an upstream, within a limit on the memory that it takes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from fileserver.client.errors import ClientError
from fileserver.client.history.changes import Mistake
from fileserver.client.history.past import AnySession
from fileserver.client.session import Download, Reply, Upload
from fileserver.client.undo.inverse import inverses_of
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.answers import UndoPage
from fileserver.model.commands import Command
from fileserver.model.files import Name
from fileserver.model.keeping.undo import Reversal
from fileserver.model.names import path_of, text_of
from fileserver.model.queries import PreviewUndo, Query
from fileserver.protocol.requests import Request

FILES_MAX: Final = 50_000
"""An undo holds its whole plan in memory."""


class TooManyFiles(Problem):
    """A period has changes of more than `FILES_MAX` files."""

    def __init__(self) -> None:
        why = f"nothing was changed, because an undo over HTTP is limited to {FILES_MAX:,} files"
        super().__init__(HTTPStatus.BAD_REQUEST, f"{why}; use quintet-fs undo")


class UndoSession:
    """A `Streamer` that raises TooManyFiles instead of receiving a large plan."""

    def __init__(self, upstream: Upstream) -> None:
        self.upstream: Final = upstream

    def call(self, request: Request, /) -> Awaitable[Reply]:
        """See `AnySession.call`."""
        return self._preview(request) if type(request) is PreviewUndo else self.upstream.call(request)

    def sleep(self, seconds: float, /) -> Awaitable[None]:
        """See `AnySession.sleep`."""
        return self.upstream.sleep(seconds)

    def download(self, query: Query, /) -> Awaitable[Download]:
        """See `Streamer.download`. An upstream has one download at a time, but a comparison needs two."""
        return self.upstream.auxiliary().download(query)

    def upload(self, commands: Sequence[Command], size_bytes: int, /) -> Awaitable[Upload]:
        """See `Streamer.upload`."""
        return self.upstream.upload(commands, size_bytes)

    async def _preview(self, query: PreviewUndo) -> Reply:
        reversals: list[Reversal] = []
        scope = None
        with await self.upstream.download(query) as download:
            async for page in download.pages(UndoPage):
                reversals += page.reversals
                scope = page.scope
                if len(reversals) > FILES_MAX:
                    raise TooManyFiles
                await asyncio.sleep(0)  # The next page may have arrived already.
        return [UndoPage(reversals, scope)]


async def describe_inverses(
    session: AnySession, name: Name, transactions: Sequence[int], count: int
) -> list[dict[str, str]]:
    """Return the parameters of the undos that take back some transactions; none if that is impossible or unknown."""
    if transactions:
        with suppress(ClientError, TooManyFiles):  # The changes are made, and the client must learn that.
            return [*map(_parameters_for, await inverses_of(session, name, transactions, count))]
    return []


def _parameters_for(mistake: Mistake) -> dict[str, str]:
    prefix = text_of(path_of(mistake.name))
    parameters = {"prefix": prefix, "since": str(mistake.since), "until": str(mistake.until)}
    if mistake.by is not None:
        parameters["by"] = mistake.by.decode("utf-8", "replace")
    return parameters
