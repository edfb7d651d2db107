"""Lets ``get`` download announcements, such as one line of a proxy's configuration per instance."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from fileserver.client.selection.paths import is_directory, parent_of
from fileserver.client.transfer.transfer import RemoteTree, Transfer
from fileserver.model.names import name_of


class Announcements:
    """The announcements of one transfer."""

    def __init__(self, transfer: Transfer, *, follows: bool) -> None:
        self._transfer: Final = transfer
        self._follows: Final = follows
        self._previous: set[bytes] = set()
        self._current: set[bytes] = set()
        self._reported: set[bytes] = set()

    def include(self, remote: RemoteTree) -> None:
        """Add announcements to the files. A copy of a larger tree omits them, since `put` would make them permanent."""
        self._previous = self._current
        self._current = {path for path in remote.announced if self._follows or parent_of(path) in self._transfer.roots}
        for path in self._current:
            remote.files[path] = remote.announced[path]
            remote.skipped.remove(path)

    async def protected(self, remote: RemoteTree) -> set[bytes]:
        """Return the local files that ``--delete`` must keep.

        Instances also announce themselves in a cluster that is yet to be restored. So if a source has nothing else, a
        local file is deleted only if it was an announcement, or the history shows its deletion.
        """
        transfer = self._transfer
        if not self._current or not transfer.rules.deletes:
            return set()
        data = (remote.files.keys() | remote.excluded.keys()) - self._current
        roots = {*map(transfer.root_of, self._current)} - {*map(transfer.root_of, data)}
        if not roots:
            return set()
        with suppress(FileNotFoundError):
            transfer.directory.open()
        extra = transfer.local_files().files.keys() - remote.paths - self._previous
        kept = {path for path in extra if not is_directory(path) and transfer.root_of(path) in roots}
        for root in {*map(transfer.root_of, kept)}:
            deleted = await transfer.client.ends_under(transfer.roots[root])
            kept = {path for path in kept if name_of(transfer.remote_path(path)) not in deleted}
        for path in sorted(kept - self._reported):
            shown = path.decode(errors="backslashreplace")
            transfer.report.warn(
                f"kept, because the source has only announcements, and no record of deleting it: {shown}"
            )
        self._reported = kept
        return kept
