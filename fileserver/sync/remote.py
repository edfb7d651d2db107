"""The cluster's side of a transfer."""

from __future__ import annotations

from typing import NamedTuple

from fileserver.client import AsyncClient, AsyncWatch, NoSuchFileError
from fileserver.client.core.messages import expect
from fileserver.client.watch import Watcher
from fileserver.model.answers import Details, FilePage, Metadata
from fileserver.model.files import MTIME_ATTRIBUTE, File, Name
from fileserver.model.names import name_of, path_of
from fileserver.model.queries import Info, ListFiles, Stat
from fileserver.model.versions import REAL_FILES_SINCE
from fileserver.sync.metadata import CHECKSUM_ATTRIBUTE, MODE_ATTRIBUTE, PERMISSIONS, parse_mode, parse_mtime


class RemoteFile(NamedTuple):
    """What a listing says about a file. None stands for what isn't known."""

    name: Name
    version: int
    size_bytes: int
    mtime_ns: int | None
    """The time of the local file that was uploaded, or else the cluster's date."""
    permissions: int | None
    checksum: str | None


class SyncClient(AsyncClient):
    """A client with the listings and watches that transfers need."""

    keeps_attributes = True
    """Whether the cluster version has dates and attributes."""

    async def check_version(self) -> None:
        """Find out what the cluster supports."""
        self.keeps_attributes = (await self.status()).get("cluster_version", 1) >= REAL_FILES_SINCE

    async def prefer_leader(self) -> None:
        """Send requests to the leader, so that no other server has to forward their content."""
        self._session.servers.prefer_leader(await self.status())
        await self.close()

    async def tree(self, folder: bytes, limit: int | None = None) -> dict[bytes, RemoteFile]:
        """Return the files below a folder at one instant, by their relative paths."""
        query = ListFiles(name_of(folder) if folder else b"", limit=limit, with_details=self.keeps_attributes)
        return {
            path_of(name)[len(folder) :]: _described(name, file)
            for page in expect(list, await self._session.call(query))
            for name, file in expect(FilePage, page).files
        }

    async def find(self, path: bytes) -> RemoteFile | None:
        """Return the file with this path, if there is one."""
        name = name_of(path)
        try:
            if self.keeps_attributes:
                return _described(name, expect(Details, await self._session.call(Info(name))).file)
            return _described(name, expect(Metadata, await self._session.call(Stat(name))).file)
        except NoSuchFileError:
            return None

    def track(self, path: bytes) -> AsyncWatch:
        """Watch a file or folder without receiving content. After a ``reset`` the watch has to be replaced."""
        return AsyncWatch(Watcher(self._session, name_of(path) if path else b"", None, with_content=False))


def _described(name: Name, file: File) -> RemoteFile:
    attributes = dict(file.attributes)
    mtime_ns = parse_mtime(attributes.get(MTIME_ATTRIBUTE, ""))
    if mtime_ns is None and file.modified_us:
        mtime_ns = file.modified_us * 1000
    mode = parse_mode(attributes.get(MODE_ATTRIBUTE, ""), is_folder=name.endswith(b"/"))
    permissions = None if mode is None else mode & PERMISSIONS
    return RemoteFile(name, file.version, file.size, mtime_ns, permissions, attributes.get(CHECKSUM_ATTRIBUTE))
