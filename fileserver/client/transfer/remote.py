"""The cluster's side of a transfer."""

from __future__ import annotations

import stat
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from datetime import datetime
from typing import NamedTuple

from fileserver.client.arguments import attributes_command, cas_command
from fileserver.client.errors import BadRequestError, GoneError, NoSuchFileError, VersionError
from fileserver.client.history.log import read_log
from fileserver.client.history.past import locate
from fileserver.client.operations import Operations
from fileserver.client.results import Instant
from fileserver.client.selection.clashes import existing
from fileserver.client.selection.paths import is_directory
from fileserver.client.session import Session
from fileserver.client.streaming.local_file import Readable
from fileserver.client.streaming.transfers import upload
from fileserver.client.transfer.checksums import Checksum, checksum_in
from fileserver.model.attributes.metadata import SPECIAL_KINDS, exact_mode_in, mode_in, parse_mtime, permissions_of
from fileserver.model.commands import Check, CheckUnlocked, Delete, Proposal
from fileserver.model.files import MODE_ATTRIBUTE, MTIME_ATTRIBUTE, Attributes, File, Name
from fileserver.model.health.status import ServerStatus
from fileserver.model.names import is_too_long, name_of, path_of
from fileserver.protocol.fields import NOBODY
from fileserver.protocol.requests import Introduce


class RemoteFile(NamedTuple):
    """What a listing says about a file. None stands for what isn't known."""

    name: Name
    version: int
    size_bytes: int
    modified_us: int
    """The cluster's date, or 0. With the version, it identifies the content even across clusters."""
    mtime_ns: int | None
    """The time of the local file that was uploaded, or else the cluster's date."""
    permissions: int | None
    is_link: bool
    checksum: Checksum | None
    implies_directories: bool = False
    """Whether it is from a ``put`` that stores unusual modes of directories. Only that writes a leading zero."""
    special_kind: str | None = None
    """One of the `SPECIAL_KINDS`."""
    attributes: Attributes = ()
    expires: bool = False

    @property
    def strongest_checksum(self) -> Checksum | None:
        """A hash of the content if the file has one, and otherwise a CRC."""
        return checksum_in(dict(self.attributes), prefers_hash=True)


class Remote(Operations):
    """A client with the requests that transfers need."""

    has_damage = False
    """Whether a server has found damaged content, and hasn't been able to repair it."""
    shown_instant: Instant | None = None
    """The instant that transfers show; None for the present."""
    first_cluster_id: str | None = None
    """The cluster that this client has reached first."""

    @classmethod
    @asynccontextmanager
    async def connected(cls, session: Session, *, writes: bool) -> AsyncIterator[Remote]:
        """Yield a client that takes over a new session, and has checked the status.

        With ``writes``, files keep their owners, and it uses the leader, so that no server has to forward the content.
        """
        if writes:
            session.servers.greeting = [Introduce(session.name or NOBODY, keeps_access=True)]
        client = cls(session)
        try:
            status = await client.check_status()
            if writes:
                await client._prefer_leader(status)
            yield client
        finally:
            await client.close()

    async def check_status(self) -> ServerStatus:
        """Find out which cluster this is, and whether it has damaged content."""
        status = ServerStatus.parse(await self.status())
        self.first_cluster_id = self.first_cluster_id or status.cluster_id
        if status.content.damaged_files:
            self.has_damage = True
        return status

    async def _prefer_leader(self, status: ServerStatus) -> None:
        self.session.servers.prefer_leader(status)
        if status.leader != status.id:
            await self.close()
            await self.check_status()

    async def has(self, path: bytes) -> bool:
        """Return whether a file exists now, or a folder has any files, as far as the user may know."""
        return bool(await existing(self.session, [name_of(path)]))

    async def try_set_attributes(self, file: RemoteFile, attributes: Mapping[str, str]) -> bool:
        """Change attributes of a listed file. Return False if the file has changed since, or the cluster can't."""
        commands = Check(file.name, file.version), attributes_command(file.name, attributes)
        try:
            await self.session.call(Proposal(commands, is_transaction=True))
        except (VersionError, NoSuchFileError, BadRequestError):
            return False
        return True

    async def replace_database(
        self, name: Name, version: int, content: Readable, attributes: Mapping[str, str], journals: Iterable[RemoteFile]
    ) -> None:
        """Replace a database that no mount has locked, and delete its journals, if all still have their versions."""
        deletions = [Delete(journal.name, journal.version) for journal in journals]
        command = cas_command(name, version, b"", 0, attributes, keep_expiry=False)
        await upload(self.session, command, content, [CheckUnlocked(name), *deletions])

    async def go_back(self, path: bytes, at: int | datetime, *, skips_unknown: bool) -> bytes | None:
        """Show an instant of the past from now on. Return the file that had a path then, or else the folder."""
        name = name_of(path)
        if is_too_long(name):
            return None
        found = await locate(self.session, name, at, prefers_folder=False, skips_unknown=skips_unknown)
        # A date stands for each source's last change. The latest of those shows all sources as they were at that date.
        if self.shown_instant is None or self.shown_instant.version < found.instant.version:
            self.shown_instant = found.instant
        return path_of(found.name) if found.existed else None

    async def were_deleted(self, prefix: bytes, versions: Mapping[Name, int]) -> bool:
        """Return whether the history shows the end of each of these files, after its version."""
        ends = await self.ends_under(prefix)
        return all(ends.get(name, 0) > version for name, version in versions.items())

    async def has_had_files(self, folder: bytes) -> bool:
        """Return whether the history shows the end of any file in a folder."""
        return bool(await self.ends_under(folder))

    async def ends_under(self, prefix: bytes) -> dict[Name, int]:
        """Return the version of each file's last delete or expiry, as far as the history shows them."""
        try:
            changes = await read_log(self.session, name_of(prefix))
        except (GoneError, BadRequestError):
            return {}
        return {change.name: change.version for change in changes if change.what in ("delete", "expire")}


def remote_file(name: Name, file: File) -> RemoteFile:
    """Return what transfers need to know about a listed file."""
    attributes = dict(file.attributes)
    mtime_ns = parse_mtime(attributes.get(MTIME_ATTRIBUTE, ""))
    if mtime_ns is None and file.modified_us:
        mtime_ns = file.modified_us * 1000
    mode = mode_in(attributes, is_folder=is_directory(name))
    permissions = None if mode is None else permissions_of(mode)
    is_link = mode is not None and stat.S_ISLNK(mode)
    checksum = checksum_in(attributes)
    implies_directories = mode is not None and attributes[MODE_ATTRIBUTE].startswith("0")
    return RemoteFile(
        name,
        file.version,
        file.size,
        file.modified_us,
        mtime_ns,
        permissions,
        is_link,
        checksum,
        implies_directories,
        special_kind=None if file.size else SPECIAL_KINDS.get(stat.S_IFMT(exact_mode_in(attributes))),
        attributes=file.attributes,
        expires=bool(file.deadline_us),
    )
