"""Brings back an earlier version of one file, for the clients, ``bin/fs``, the HTTP API and the page.

The command `Revert` finds current and kept versions. Its result can't depend on the history, which each server limits
by itself. So a version that only the history has is read, and written again with its attributes. If that version had no
owner or mode, the file keeps its present ones.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from contextlib import suppress
from typing import Protocol

from fileserver.client.errors import NoSuchFileError
from fileserver.client.history.past import AnySession
from fileserver.client.selection.clashes import refuse_clash
from fileserver.client.session import Download, Upload, expect
from fileserver.model.answers import Details, Excerpt
from fileserver.model.commands import Cas, Check, Command, Proposal, Revert
from fileserver.model.files import VERSION_MAX, File, Name, after_edit
from fileserver.model.metadata import after_overwrite
from fileserver.model.queries import Info, Query, ReadRange


class Streamer(AnySession, Protocol):
    """A session that can also stream content."""

    def download(self, query: Query, /) -> Awaitable[Download]:
        """Begin to receive a reply."""

    def upload(self, commands: Sequence[Command], size_bytes: int, /) -> Awaitable[Upload]:
        """Begin to send a change."""


async def revert_version(
    session: Streamer, name: Name, version: int, if_version: int | None = None, conditions: Sequence[Command] = ()
) -> int:
    """Give a file the content and attributes of a version, and return its new version. Its expiry stays the same.

    Raises NoSuchFileError or GoneError if the version can't be read, ClashError, and VersionError.
    """
    await refuse_clash(session, name, version)
    checks = conditions if if_version is None else (*conditions, Check(name, if_version))
    with suppress(NoSuchFileError):
        return expect(int, await session.call(Proposal((*checks, Revert(name, version)), is_transaction=bool(checks))))
    current = File(0, 0, 0, b"")
    with suppress(NoSuchFileError):
        current = expect(Details, await session.call(Info(name))).file
    required = current.version if if_version is None else if_version
    with await session.download(ReadRange(name, 0, VERSION_MAX, version, with_details=True)) as download:
        old = expect(Excerpt, download.item)
        attributes = old.file.attributes
        if not attributes and not old.file.modified_us:
            # Release 0.4.0 recorded neither date nor attributes. The current ones at least keep a private file private.
            attributes = after_edit(current.attributes)
        write = Cas(
            name, old.content, required, current.exptime(0), after_overwrite(name, current.attributes, attributes)
        )
        if not download.streamed_bytes:
            return expect(int, await session.call(Proposal((*conditions, write), is_transaction=bool(conditions))))
        with await session.upload((*conditions, write), old.file.size) as upload:
            while piece := await download.read():
                await upload.send(piece)
            return expect(int, await upload.commit())
