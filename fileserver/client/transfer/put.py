"""Copies local trees and files into the cluster. Each file is one write, so an interruption leaves none half done."""

from __future__ import annotations

import errno
import os
import stat
from contextlib import suppress
from io import BytesIO, FileIO
from typing import TYPE_CHECKING, Final

from fileserver.client.errors import GoneError, NoSuchFileError, NotAppliedError, VersionError
from fileserver.client.selection.choosing import select_file
from fileserver.client.selection.clashes import find_obstacles, obstacles_among
from fileserver.client.selection.journals import check_source, check_target, journals_among
from fileserver.client.selection.paths import (
    ancestors_of,
    counterpart_of,
    folded,
    is_directory,
    is_plain,
    last_of,
    parent_of,
    parents_of,
)
from fileserver.client.transfer.checksums import STORED, Digests
from fileserver.client.transfer.comparison import (
    downloaded_checksum,
    has_same_content,
    has_same_time,
    is_foreign,
    open_cache,
)
from fileserver.client.transfer.local import LocalFile, Tree
from fileserver.client.transfer.parallel import SMALL_BYTES, for_each
from fileserver.client.transfer.refusals import (
    confirm_emptying,
    confirm_flattening,
    emptied_roots,
    local_side,
    remote_side,
)
from fileserver.client.transfer.remote import RemoteFile
from fileserver.client.transfer.report import Meter, reason_for
from fileserver.client.transfer.transfer import RemoteTree, Transfer
from fileserver.model.attributes.metadata import (
    SPECIAL_KINDS,
    USUAL_DIRECTORY_PERMISSIONS,
    attributes_for,
    format_mode,
    format_time,
    permissions_of,
)
from fileserver.model.files import MODE_ATTRIBUTE, MTIME_ATTRIBUTE, PATH_BYTES_MAX
from fileserver.model.keeping.kept import Unknown
from fileserver.model.names import name_of
from fileserver.model.sqlite_files import MAGIC_BYTES, database_of, has_magic_number, journals_of
from fileserver.platforms.entries import entries
from fileserver.platforms.local_names import why_forbidden

if TYPE_CHECKING:
    from fileserver.client.transfer.checksum_cache import ChecksumCache

_IS_LOCK: Final = "the cluster has a lock of this name; remove or exclude the local file"
_DATABASE_CHANGED: Final = (
    "the SQLite database has changed during the upload, so the stored copy may be corrupt; "
    "stop the program that writes it, and run the command again"
)


class Put:
    """One run of ``put``."""

    def __init__(self, transfer: Transfer) -> None:
        self._transfer: Final = transfer
        self._rules: Final = transfer.rules
        self._report: Final = transfer.report
        self._local: dict[bytes, LocalFile] = {}
        self._cache: ChecksumCache | None = None
        self._remote = RemoteTree({}, {}, set(), Unknown(), {})
        self._parents: set[bytes] = set()
        """The local directories from which something is uploaded."""
        self._refusals: dict[bytes, str] = {}
        self._accepted: list[bytes] = []
        self._extras: list[bytes] = []
        self._is_complete = True
        self._stale_journals: dict[bytes, RemoteFile] = {}
        """What is deleted in the transaction that replaces its database."""
        self._database_parts: set[bytes] = set()
        """The local journals, and their databases."""

    async def prepare(self) -> None:
        """List both sides, and refuse mistakes. This changes nothing. Raises ClientError and OSError."""
        transfer = self._transfer
        transfer.directory.open()
        tree = transfer.local_files()
        self._local = tree.files
        self._remote = await transfer.remote_files()
        if self._remote.files:
            self._cache = open_cache(transfer, tree.files.values())
        if self._rules.exclusions.patterns:
            from fileserver.client.transfer.databases import exclude_companions  # noqa: PLC0415 - few runs need it

            await exclude_companions(transfer, tree, self._remote)
        refused = self._refused(tree)
        extra = self._extra(refused) if self._rules.deletes else []
        refused |= await self._conflicts({*extra})
        is_complete = all(self._was_never_stored(path, tree) for path in refused)
        if extra and not is_complete:  # What is in the way will stay.
            refused = await self._conflicts(set()) | refused
        blocked = {path for path in refused if is_directory(path)}
        accepted = [path for path in tree.files if path not in refused]
        if blocked:
            accepted = [path for path in accepted if blocked.isdisjoint(ancestors_of(path))]
        await self._check_databases(tree, accepted, extra)
        doomed = extra if is_complete else []
        for root, lost in emptied_roots(transfer, tree.files, doomed):
            confirm_emptying(transfer, root, lost, is_put=True)
        name = os.path.basename(os.path.abspath(transfer.directory.path))
        confirm_flattening(transfer, name, tree.files, doomed, is_put=True)
        self._refusals = refused
        self._accepted = accepted
        self._extras = [path for path in extra if path not in self._stale_journals]
        self._is_complete = is_complete

    async def run(self) -> None:
        """Upload what differs, and then delete. Call `prepare` first. Raises ClientError and OSError."""
        self._transfer.directory.open()
        for path, why in self._refusals.items():
            if self._refusals.keys().isdisjoint(ancestors_of(path)):
                self._report.failed(path, why)
        accepted = self._accepted
        extra = self._extras
        is_complete = self._is_complete
        self._parents = parents_of(accepted)
        # Directories go first, so that nobody gets the files of a private one without its mode.
        directories = {path: 0 for path in accepted if is_directory(path) and self._needs_marker(path)}
        is_complete &= await for_each(directories, self._put_directory, self._report)
        sizes = {path: self._local[path].size_bytes for path in accepted if not is_directory(path)}
        is_complete &= await for_each(sizes, self._put_and_check, self._report)
        if self._cache:
            self._cache.save()
        # After a failure, an extra file may be the only copy of one that was renamed.
        if extra and not is_complete:
            self._report.failed(b"", "nothing was deleted, because some files couldn't be uploaded")
        elif extra:
            # Folders go last, for the same reason as above.
            files = [path for path in extra if not is_directory(path)]
            folders = [path for path in extra if is_directory(path)]
            for paths in (files, folders):
                await for_each(dict.fromkeys(paths, 0), self._delete, self._report)

    async def _check_databases(self, tree: Tree, accepted: list[bytes], extra: list[bytes]) -> None:
        transfer = self._transfer
        targets = {path: transfer.remote_path(path) for path in accepted if not is_directory(path)}
        origins = {target: path for path, target in targets.items()}

        async def is_unchanged(target: bytes) -> bool:
            path = origins[target]
            remote = self._remote.files.get(path)
            return remote is not None and await self._is_stored(path, self._local[path], remote)

        source = local_side(transfer, (*tree.files, *tree.excluded))
        await check_source(source, targets)
        target = remote_side(transfer, self._remote)
        suspects = [each for each in target.journals if each not in origins and database_of(each) in origins]
        if present := [journal for journal, head in (await target.read_heads(suspects)).items() if head]:
            from fileserver.client.transfer.databases import find_stale_journals  # noqa: PLC0415 - few runs need it

            self._stale_journals = await find_stale_journals(transfer, present, origins, is_unchanged)
        removed = {*map(transfer.remote_path, (*extra, *self._stale_journals))}
        await check_target(source, target, origins, removed, is_unchanged)
        journals = {path for path in journals_among(targets) if database_of(path) in targets}
        self._database_parts = journals | {*map(database_of, journals)}

    def _refused(self, tree: Tree) -> dict[bytes, str]:
        """Return why local files can't be read or stored."""
        refused = {
            root: "it has just been removed or replaced"
            for root in self._transfer.roots
            if root not in tree.files and root not in tree.excluded
        }
        refused |= {path: reason_for(error) for path, error in tree.errors.items()}
        refused |= {
            path: "it is an unfinished download" for path in tree.temporary if not self._transfer.is_excluded(path)
        }
        return refused | {path: why for path, file in tree.files.items() if (why := self._why_not(path, file))}

    def _was_never_stored(self, path: bytes, tree: Tree) -> bool:
        """Return whether a refused file is of a kind that the cluster can't have under an earlier name."""
        if (file := tree.files.get(path)) is None:
            return path in tree.temporary
        return stat.S_IFMT(file.mode) in SPECIAL_KINDS

    def _why_not(self, path: bytes, file: LocalFile) -> str | None:
        if kind := SPECIAL_KINDS.get(stat.S_IFMT(file.mode)):
            return f"it is {kind}; only files, directories and links can be stored"
        remote_path = self._transfer.remote_path(path)
        try:
            remote_path.decode()
        except UnicodeDecodeError:
            return "the name isn't valid UTF-8; rename it"
        if len(remote_path) > PATH_BYTES_MAX:
            return f"the path would have {len(remote_path):,} bytes; {PATH_BYTES_MAX:,} are allowed"
        if path in self._remote.skipped:
            return _IS_LOCK
        return None

    def _extra(self, refused: dict[bytes, str]) -> list[bytes]:
        """Return the remote files that don't exist locally. What is unreadable or excluded may exist."""
        unknown = {*refused, *map(counterpart_of, refused)}
        skipped = self._remote.skipped
        self._transfer.report_skipped(skipped - self._local.keys())
        missing = [path for path in self._remote.files if path not in self._local]
        kept = {
            path
            for path in missing
            if not unknown.isdisjoint((path, *ancestors_of(path))) or self._is_link_missing_on_foreign_disk(path)
        }
        for path in sorted(self._unrepresentable(missing) - kept):
            shown = self._transfer.remote_path(path).decode(errors="backslashreplace")
            self._report.warn(f"not deleted, because the local directory can't hold its name: {shown}")
            kept.add(path)
        kept |= parents_of([*kept, *self._remote.excluded, *skipped])
        return [path for path in missing if path not in kept]

    def _unrepresentable(self, missing: list[bytes]) -> set[bytes]:
        """Return the remote files that may only be missing locally because ``get`` couldn't create them."""
        forbidden = {path for path in missing if why_forbidden(path)}
        allowed = {*missing} - forbidden
        aliases = {path for path in allowed | parents_of(allowed) if self._is_alias(path)}
        if not aliases:
            return forbidden
        # If the local spelling is new to the cluster, the user has renamed the entry, and the old name has to go.
        stored = self._remote.paths | parents_of(self._remote.paths)
        renamed = {folded(path) for path in self._local if path not in stored}
        shadowed = {path for path in aliases if folded(path) not in renamed}
        return forbidden | {path for path in allowed if not shadowed.isdisjoint((path, *ancestors_of(path)))}

    def _is_alias(self, path: bytes) -> bool:
        """Return whether the file system takes a name for that of another entry, such as ``readme`` for ``README``."""
        if path in self._local or counterpart_of(path) in self._local or parent_of(path) not in self._local:
            return False
        directory = self._transfer.directory
        with suppress(OSError):
            if is_plain(path) and directory.find(path) is not None:
                return last_of(path) not in directory.names_in(parent_of(path))
        return False

    def _is_link_missing_on_foreign_disk(self, path: bytes) -> bool:
        parent = self._local.get(parent_of(path))
        return self._remote.files[path].is_link and parent is not None and is_foreign(self._transfer, parent)

    async def _conflicts(self, extra: set[bytes]) -> dict[bytes, str]:
        """Return the local files that would end up next to a folder of the same name, and the other way round."""
        staying = self._remote.paths - extra
        transfer = self._transfer
        roots = {name_of(transfer.roots[root]): root for root in (transfer.roots.keys() & self._local) - staying}
        advice = "move it away, or use --delete, which deletes all that the source lacks (--dry-run lists that)"
        if self._rules.deletes:
            advice = "--delete has to keep it, so move it away, or delete it with rm if you don't need it"
        advices = dict.fromkeys(map(counterpart_of, obstacles_among(staying, self._local)), advice)
        for obstacle in await find_obstacles(transfer.client.session, roots):
            if (root := roots.get(counterpart_of(obstacle))) is not None:
                advices[root] = "move it away, or choose another PATH"
        return {
            path: f"the cluster has a {'file' if is_directory(path) else 'folder'} of this name; {advices[path]}"
            for path in sorted(advices)
        }

    def _needs_marker(self, path: bytes) -> bool:
        """Return whether a directory needs the empty file that stands for it and has its mode."""
        if not self._transfer.remote_path(path):
            return False
        if path not in self._parents:
            return True
        local = self._local[path]
        remote = self._remote.files.get(path)
        if is_foreign(self._transfer, local):
            return False
        stored = USUAL_DIRECTORY_PERMISSIONS if remote is None or remote.permissions is None else remote.permissions
        return permissions_of(local.mode) != stored

    async def _put_directory(self, path: bytes, _: Meter) -> None:
        local = self._local[path]
        remote = self._remote.files.get(path)
        if remote is not None and not remote.size_bytes and await self._keep(path, local, remote):
            return
        if not self._rules.is_dry_run:
            await self._write(path, b"", local, Digests(STORED))
        self._report.changed("put", path, 0)

    async def _put_and_check(self, path: bytes, meter: Meter) -> None:
        await self._put_file(path, meter)
        if path not in self._database_parts:
            return
        # After a checkpoint, the journal that was read no longer fits the database that was read.
        directory = self._transfer.directory
        database = database_of(path)
        scanned = self._local[database]
        found = directory.find(database)
        # FAT and some network file systems renumber files that haven't changed.
        has_changed = found is None or found._replace(inode=scanned.inode) != scanned
        if has_changed and has_magic_number(directory.head_of(database, MAGIC_BYTES)):
            raise OSError(errno.EBUSY, _DATABASE_CHANGED)

    async def _put_file(self, path: bytes, meter: Meter) -> None:
        directory = self._transfer.directory
        local = self._local[path]
        remote = self._remote.files.get(path)
        if remote is not None and await self._keep(path, local, remote):
            return
        if self._rules.is_dry_run:
            pass
        elif stat.S_ISLNK(local.mode):
            target = directory.read_link(path)
            await self._write(path, target, local, Digests(STORED, target))
        else:
            with directory.read(path) as file:
                source = _Source(file, meter)
                local = source.described
                if local.size_bytes <= SMALL_BYTES:
                    content = source.read_whole()
                    file.close()  # Hundreds of files wait for their replies at a time.
                    await self._write(path, content, local, Digests(STORED, content))
                else:
                    await self._write(path, source, local, await Digests(STORED).add_file(file, local.size_bytes))
        self._report.changed("put", path, local.size_bytes)
        for journal, stale in self._stale_journals_of(path).items():
            self._report.changed("delete", journal, stale.size_bytes)

    async def _keep(self, path: bytes, local: LocalFile, remote: RemoteFile) -> bool:
        """Return whether the cluster has the right content. If so, correct the metadata and report the file."""
        if self._rules.is_forced or not (is_directory(path) or await self._is_stored(path, local, remote)):
            return False
        corrections = {}
        if not (remote.is_link or has_same_time(self._transfer, local, remote)):
            corrections[MTIME_ATTRIBUTE] = format_time(local.mtime_ns)
        if not self._has_same_mode(local, remote):
            corrections[MODE_ATTRIBUTE] = format_mode(local.mode)
        if not corrections:
            self._report.unchanged()
            return True
        # An upload adds missing checksums, which alone aren't worth a kept version or the loss of a deadline.
        wants_checksums = remote.checksum is None and MODE_ATTRIBUTE in corrections and not remote.expires
        if remote.special_kind or wants_checksums:
            return False
        if not (self._rules.is_dry_run or await self._transfer.client.try_set_attributes(remote, corrections)):
            return False
        self._report.changed("put", path, 0)
        return True

    def _has_same_mode(self, local: LocalFile, remote: RemoteFile) -> bool:
        if remote.is_link or is_foreign(self._transfer, local):
            return True
        if remote.permissions is not None:
            return remote.permissions == permissions_of(local.mode)
        # Without a mode, everybody may read a download, and nobody may run it.
        return local.mode & 0o755 == (0o755 if stat.S_ISDIR(local.mode) else 0o644)

    async def _is_stored(self, path: bytes, local: LocalFile, remote: RemoteFile) -> bool:
        try:
            if not await has_same_content(self._transfer, self._cache, path, local, remote, may_download=False):
                return False
            if self._transfer.client.has_damage:  # A stored checksum says what was written, not what can be read.
                await downloaded_checksum(self._transfer, remote)
        except (NotAppliedError, GoneError, NoSuchFileError):
            return False
        return True

    async def _write(self, path: bytes, content: bytes | _Source, local: LocalFile, digests: Digests) -> None:
        transfer = self._transfer
        mode = local.mode
        remote = self._remote.files.get(path)
        remote_path = transfer.remote_path(path)
        if stat.S_ISLNK(mode):  # Programs that don't know links make a regular file with these permissions.
            mode = stat.S_IFLNK | 0o644
        elif remote and not remote.is_link and not (self._rules.is_forced and entries.HAS_MODES):
            has_made_up_mode = is_foreign(transfer, local)
            # A trip over a USB stick or Windows mustn't make a private file public.
            if has_made_up_mode and remote.permissions is not None:
                mode = stat.S_IFMT(mode) | remote.permissions
        attributes = attributes_for(remote_path, local.mtime_ns, mode) | digests.attributes()
        client = transfer.client
        name = name_of(remote_path)
        if await self._replace_with_journals(path, content, attributes):
            return
        version: int | None = remote.version if remote else 0
        while version is not None:  # The condition spares a lock that was taken since the listing.
            with suppress(VersionError, NoSuchFileError):
                await client.cas(name, version, content, attributes=attributes)
                return
            now = await select_file(client.session, name)
            if name in now.skipped:
                raise OSError(errno.EEXIST, _IS_LOCK)
            if isinstance(content, _Source):
                content.seek(0)
            version = None if now.names else 0  # Somebody who writes data here could outrun every further condition.
        await client.write(name, content, attributes=attributes)

    async def _replace_with_journals(self, path: bytes, content: bytes | _Source, attributes: dict[str, str]) -> bool:
        """Write a database and delete its stale journals at one instant. Return False if the file has none."""
        journals = self._stale_journals_of(path).values()
        if not journals:
            return False
        remote = self._remote.files.get(path)
        name = name_of(self._transfer.remote_path(path))
        file = BytesIO(content) if isinstance(content, bytes) else content
        try:
            await self._transfer.client.replace_database(
                name, remote.version if remote else 0, file, attributes, journals
            )
        except (VersionError, NoSuchFileError):
            raise OSError(errno.EBUSY, "somebody has just changed the cluster's database or its journal") from None
        return True

    def _stale_journals_of(self, database: bytes) -> dict[bytes, RemoteFile]:
        stale = self._stale_journals
        return {path: stale[path] for path in journals_of(database) if path in stale} if stale else {}

    async def _delete(self, path: bytes, _: Meter) -> None:
        remote = self._remote.files[path]
        try:
            if not self._rules.is_dry_run:
                with suppress(NoSuchFileError):
                    await self._transfer.client.delete(remote.name, remote.version)
        except VersionError:
            self._report.failed(path, "it wasn't deleted, because somebody has just changed it")
        else:
            self._report.changed("delete", path, remote.size_bytes)


class _Source:
    """A file that is being uploaded. Reading fails once it has changed, so a mix of two versions is never stored."""

    def __init__(self, file: FileIO, meter: Meter) -> None:
        self._file: Final = file
        self._meter: Final = meter
        self.described: Final = LocalFile.of(entries.file_status(file.fileno()))
        self.seek = file.seek
        self.tell = file.tell
        self.seekable = file.seekable

    def read(self, size: int, /) -> bytes:
        """Return the next piece."""
        piece = self._checked(self._file.read(size))
        self._meter.reach(self._file.tell())
        return piece

    def read_whole(self) -> bytes:
        """Return all of the content."""
        return self._checked(self._file.readall())

    def _checked(self, piece: bytes) -> bytes:
        if LocalFile.of(entries.file_status(self._file.fileno())) != self.described:
            raise OSError(errno.EBUSY, "it changed while it was being read; run the command again")
        return piece
