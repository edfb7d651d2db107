"""Tells the files that a cluster has deleted from those that it has lost, for ``get --follow --delete``.

A file also vanishes from the listing when another cluster takes over the addresses, or the servers are rolled back.
The local file may then be the last copy. Another cluster has another id, but a rollback shows only in the history. A
real deletion is recorded there, after every version in the listing that still showed the file. So if the history covers
that period and contains no deletion, the file was lost. If it doesn't reach back that far, the listing decides.
"""

from __future__ import annotations

from typing import Final

from fileserver.client.errors import BadRequestError, DeniedError, GoneError
from fileserver.client.selection.paths import is_directory
from fileserver.client.transfer.remote import RemoteFile
from fileserver.client.transfer.transfer import RemoteTree, Transfer
from fileserver.model.health.status import ServerStatus
from fileserver.model.names import name_of


class ClusterReplacedError(BadRequestError):
    """The addresses now lead to a different cluster."""


class Losses:
    """Compares each listing of a transfer with the previous one."""

    def __init__(self, transfer: Transfer) -> None:
        self.paths: set[bytes] = set()
        """The files that have vanished without a deletion, and haven't reappeared."""
        self._transfer: Final = transfer
        self._previous: dict[bytes, RemoteFile] = {}

    async def check_cluster(self) -> None:
        """Raise ClusterReplacedError if the cluster may have been replaced since the first listing."""
        client = self._transfer.client
        found = ServerStatus.parse(await client.status()).cluster_id
        client.first_cluster_id = client.first_cluster_id or found
        if found and found != client.first_cluster_id:
            raise ClusterReplacedError(
                f"nothing was deleted: the addresses now lead to another cluster ({found}, not "
                f"{client.first_cluster_id}), as after a restore. The local files may be the only copies, so save "
                "those that you need, and then run this command once with --yes; --dry-run in place of --follow lists "
                "its changes"
            )

    async def update(self, remote: RemoteTree) -> None:
        """Record and report the files that were lost since the previous listing. Raises ClientError."""
        transfer = self._transfer
        present = remote.paths
        vanished = {path for path in self._previous.keys() - present if not is_directory(path)}
        lost: set[bytes] = set()
        for root in {*map(transfer.root_of, vanished)}:  # Each root is listed at its own instant.
            lost |= await self._lost_in(root, vanished)
        self.paths = (self.paths - present) | lost
        self._previous = remote.files
        if lost:
            example = transfer.remote_path(min(lost)).decode(errors="backslashreplace")
            transfer.report.warn(
                f"files such as {example} have vanished without being deleted ({len(lost):,} in total), so the cluster "
                "may be new or rolled back. The local files are kept: upload them with put, or restart this command "
                "to delete them, although they may be the only copies"
            )

    async def _lost_in(self, root: bytes, vanished: set[bytes]) -> set[bytes]:
        transfer = self._transfer
        listed = {path: file for path, file in self._previous.items() if transfer.root_of(path) == root}
        newest_version = max(file.version for file in listed.values())
        try:
            changes = await transfer.client.log(name_of(transfer.roots[root]), since=newest_version + 1)
        except (GoneError, BadRequestError, DeniedError):  # A public bucket can be listed, but its history is private.
            return set()
        deleted = {change.name for change in changes if change.what in ("delete", "expire")}
        return {path for path in vanished & listed.keys() if listed[path].name not in deleted}
