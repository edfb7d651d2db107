"""Copies folders and files of the cluster into a local directory, each as it was at one instant."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Collection
from contextlib import suppress
from io import FileIO
from itertools import pairwise
from typing import TYPE_CHECKING, Final

import attrs

from fileserver.client.errors import DeniedError, GoneError, NoSuchFileError
from fileserver.client.history.past import skipping_notes
from fileserver.client.selection.clashes import namesakes_in, obstacle_for
from fileserver.client.selection.journals import Side, check_source, check_target
from fileserver.client.selection.paths import (
    ancestors_of,
    counterpart_of,
    folded,
    is_directory,
    is_plain,
    last_of,
    may_lead_outside,
    parent_of,
    parents_of,
)
from fileserver.client.transfer.announcements import Announcements
from fileserver.client.transfer.checksums import FASTEST, Digests
from fileserver.client.transfer.comparison import (
    has_same_content,
    has_same_time,
    is_foreign,
    needs_memo,
    open_cache,
    remember,
)
from fileserver.client.transfer.local import LocalFile
from fileserver.client.transfer.losses import Losses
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
from fileserver.client.transfer.target import Replacement, Target, Unrepresentable
from fileserver.client.transfer.transfer import RemoteTree, Transfer
from fileserver.model.attributes.metadata import USUAL_DIRECTORY_PERMISSIONS, permissions_of
from fileserver.model.names import name_of
from fileserver.model.sqlite_files import database_of
from fileserver.platforms.entries import entries
from fileserver.platforms.local_names import why_forbidden

if TYPE_CHECKING:
    from fileserver.client.transfer.checksum_cache import ChecksumCache

_ATTEMPTS: Final = 5
_LINK_BYTES_MAX: Final = 4095
_PARTLY_READABLE: Final = "nothing was deleted, because --delete needs the permission to read the whole folder"
_NO_LINKS: Final = "it is a symbolic link, and get creates none on Windows; exclude it, or use WSL"
_HOW_TO_CLEAR: Final = "move it away, or use --delete, which deletes all that the source lacks (--dry-run lists that)"
_HOLE: Final = bytes(4096)
_BARE_FOLDER: Final = RemoteFile(
    name=b"", version=0, size_bytes=0, modified_us=0, mtime_ns=None, permissions=None, is_link=False, checksum=None
)


class Get:
    """Runs of ``get`` with the same sources and target."""

    def __init__(self, transfer: Transfer, *, follows: bool) -> None:
        self.has_changed = False
        """Whether anything local other than a time was changed since the caller has reset this."""
        has_folders = any(map(is_directory, transfer.roots))
        self.target: Final = Target(transfer.directory, transfer.report.warn, may_unlock=has_folders)
        self._transfer = transfer
        self._follows: Final = follows
        self._losses: Final = Losses(transfer)
        self._announcements: Final = Announcements(transfer, follows=follows)
        self._known: dict[bytes, tuple[RemoteFile, LocalFile | None]] = {}
        """Pairs that were found to be the same. Later runs needn't read them again."""
        self._last_files: dict[bytes, list[RemoteFile]] = {}
        """What each root had when it was last downloaded, without empty folders."""
        self._skipped: set[bytes] = set()
        """What the last listing had that isn't data. Later runs needn't name it again."""
        self._is_first = True

    async def run(self) -> bool:
        """Download what differs. Return whether the directory now has one instant's files, except impossible ones.

        Raises:
            NoSuchFileError: a source has no files, and isn't known to have been emptied. Nothing was changed.
            SplitDatabaseError: a SQLite database would be separated from its journal. Nothing was changed.
            ClusterReplacedError: a follower that deletes has reached another cluster. Nothing was changed.
            ClientError: the cluster has failed.
            OSError: the target can't be opened or flushed.
        """
        attempt = await self._attempt()
        for _ in range(_ATTEMPTS - 1):
            if attempt.outdated:
                attempt = await self._attempt()
        for path in attempt.outdated:
            attempt.fail(path, "it keeps changing, and the cluster's history is too short to read an earlier version")
        # Otherwise each change of a followed folder would fetch all of its files again.
        self._transfer = attrs.evolve(self._transfer, rules=attrs.evolve(self._transfer.rules, is_forced=False))
        return attempt.is_complete

    async def _attempt(self) -> _Attempt:
        transfer = self._transfer
        partial = await transfer.partly_readable()
        remote = await transfer.remote_files(skips_unknown=transfer.rules.skips_unknown, takes_named_locks=True)
        partial |= await transfer.partly_readable()  # A permission may have been given or taken in the meantime.
        if self._follows and transfer.rules.deletes:
            await self._losses.check_cluster()
        if partial and self._follows:
            raise DeniedError(_PARTLY_READABLE)
        for note in skipping_notes(remote.unknown):
            transfer.report.warn(note)
        self._announcements.include(remote)
        await self._check_sources(remote)
        protected = await self._announcements.protected(remote)
        if self._follows and transfer.rules.deletes:
            await self._losses.update(remote)
        self._known = {path: pair for path, pair in self._known.items() if path in remote.files}
        transfer.report_skipped(remote.skipped - self._skipped)
        self._skipped = remote.skipped
        attempt = _Attempt(transfer, self.target, self._known, is_first=self._is_first)
        try:
            await attempt.run(remote, partial, self._losses.paths | protected)
        finally:
            self.has_changed |= attempt.has_changed
            self.target.tidy()
        self._is_first = False
        return attempt

    async def _check_sources(self, remote: RemoteTree) -> None:
        """Refuse a source without files, which may be a typing error or a new cluster that is yet to be restored."""
        transfer = self._transfer
        found: dict[bytes, list[RemoteFile]] = {}
        for path, file in (remote.files | remote.excluded).items():
            files = found.setdefault(transfer.root_of(path), [])
            if not is_directory(path):
                files.append(file)
        only_skipped = {*map(transfer.root_of, remote.skipped)} - found.keys()
        # A lock also appears in a cluster that is yet to be restored, so it is no reason to delete local files.
        if not transfer.rules.deletes:
            found |= {root: [] for root in only_skipped}
        is_past = transfer.client.shown_instant is not None  # Then each source is known to have existed.
        for root, source in transfer.roots.items():
            if found.get(root) or (is_past and root not in only_skipped):
                continue
            last = self._last_files.get(root)
            versions = {file.name: file.version for file in last or ()}
            if versions:
                if not await transfer.client.were_deleted(source, versions):
                    what = source.decode() or "the cluster"
                    raise NoSuchFileError(f"{what} has no files now, but the history doesn't show their deletion")
            elif root not in found and last is None and (source or transfer.rules.deletes):
                if transfer.rules.deletes and is_directory(root) and await transfer.client.has_had_files(source):
                    continue  # For a mirror, an emptied folder exists. It still asks before it deletes other files.
                raise NoSuchFileError(
                    f"there is no such file or folder: {source.decode()}" if source else "the cluster has no files"
                )
        self._last_files = {root: found.get(root, []) for root in transfer.roots}


class _Attempt:
    """Makes the directory like one listing."""

    def __init__(
        self,
        transfer: Transfer,
        target: Target,
        known: dict[bytes, tuple[RemoteFile, LocalFile | None]],
        *,
        is_first: bool,
    ) -> None:
        self._is_first: Final = is_first
        self.has_changed = False
        self.is_complete = True
        self.outdated: Final[list[bytes]] = []
        """The files whose listed versions can't be read any more."""
        self._transfer: Final = transfer
        self._rules: Final = transfer.rules
        self._target: Final = target
        self._known: Final = known
        self._local: dict[bytes, LocalFile] = {}
        self._cache: ChecksumCache | None = None
        self._excluded: set[bytes] = set()
        """The local paths that the patterns leave alone."""
        self._remote: dict[bytes, RemoteFile] = {}
        self._touched: Final[set[bytes]] = set()
        """What was created or changed in some way, but hasn't been reported yet."""
        self._retimed: Final[set[bytes]] = set()
        """What has only got another time."""
        self._arrived: Final[set[bytes]] = set()
        """The files that have the source's content."""
        self._is_top_new = False
        self._links: Final[dict[bytes, bytes]] = {}
        """The targets of links that are yet to be made."""

    async def run(self, remote: RemoteTree, partial: set[bytes], lost: set[bytes]) -> None:
        transfer = self._transfer
        source = remote_side(transfer, remote)
        await check_source(source, {transfer.remote_path(path): path for path in remote.files})
        # A folder exists even if all of its files are left out, but then it displaces no file of the same name.
        folders = parents_of([*remote.skipped, *remote.excluded]) - {b""}
        bare = {
            folder: _BARE_FOLDER
            for folder in folders
            if not transfer.is_excluded(folder) and not obstacle_for(folder, remote.files)
        }
        self._remote = self._possible(bare | remote.files)
        parents = parents_of(self._remote)
        directories = parents | {*filter(is_directory, self._remote)}
        if b"" not in transfer.roots:
            directories.discard(b"")
        wanted = self._remote.keys() | directories
        protected = self._scan(remote, lost)
        self._adopt_spellings(wanted)
        if self._is_first:  # Later runs only compare what has changed, and would drop the other checksums.
            self._cache = open_cache(transfer, self._local.values())
        extra = [path for path in self._local if path and path not in wanted and path not in protected]
        for root in sorted(partial):
            self.fail(root, _PARTLY_READABLE)
            extra = [path for path in extra if transfer.root_of(path) != root]
        doomed = {*extra} if self._rules.deletes else set()
        await self._check_databases(source, doomed)
        if self._is_first:  # Later, a follower has seen the deletions.
            await self._confirm_emptying(remote, doomed)
            confirm_flattening(transfer, last_of(transfer.prefix), wanted, doomed, is_put=False)
        if self._rules.deletes:
            self._delete([path for path in extra if _is_in_the_way(path, wanted)])
        permissions = self._permissions(directories)
        blocked = self._make_directories(permissions)
        sizes = {
            path: file.size_bytes
            for path, file in self._remote.items()
            if path not in directories and parent_of(path) not in blocked
        }
        try:
            has_succeeded = await for_each(sizes, self._get, transfer.report)
        finally:  # What has arrived is kept even if the cluster fails.
            await self._target.publish_group()
        self.is_complete &= has_succeeded
        if self._rules.deletes and not self.outdated:
            self._delete([path for path in extra if path in self._local and not self._is_still_needed(path)])
        self._make_links()
        self._target.tidy()
        # Children go first, since a directory's mode may lock us out.
        for path in sorted(directories - blocked, reverse=True):
            self._finish_directory(path, permissions[path], is_empty=path not in parents)
        if not self._rules.is_dry_run:
            await self._target.flush()
        if self._cache:
            self._cache.save()

    async def _check_databases(self, source: Side, doomed: set[bytes]) -> None:
        transfer = self._transfer

        async def is_unchanged(path: bytes) -> bool:
            local = self._local.get(path)
            if local is None or self._rules.is_forced:
                return False
            return await has_same_content(transfer, self._cache, path, local, self._remote[path], may_download=True)

        origins = {path: transfer.remote_path(path) for path in self._remote if not is_directory(path)}
        target = local_side(transfer, (*self._local, *self._excluded))
        await check_target(source, target, origins, doomed, is_unchanged)

    async def _confirm_emptying(self, remote: RemoteTree, doomed: set[bytes]) -> None:
        """Ask before an empty source empties its target, unless the history shows that those files were deleted."""
        transfer = self._transfer
        for root, lost in emptied_roots(transfer, remote.files, doomed):
            versions = {name_of(transfer.remote_path(path)): 0 for path in lost}
            if not await transfer.client.were_deleted(transfer.roots[root], versions):
                confirm_emptying(transfer, root, lost, is_put=False)

    def _is_still_needed(self, path: bytes) -> bool:
        """Return whether an extra file may be the journal of a database that couldn't be replaced."""
        database = database_of(path)
        return database in self._remote and database in self._local and database not in self._arrived

    def _possible(self, listed: dict[bytes, RemoteFile]) -> dict[bytes, RemoteFile]:
        """Return the files that a file system can hold, and report the others. Open the target for this."""
        top = listed.get(b"")
        if self._rules.is_dry_run:
            with suppress(FileNotFoundError):
                self._transfer.directory.open()
        elif self._target.open(top and top.permissions):
            self._touched.add(b"")
            self._is_top_new = True
        refused = {path: why for path, file in listed.items() if (why := self._why_not(path, file))}
        possible = {path: file for path, file in listed.items() if path not in refused}
        for path in sorted(namesakes_in(possible)):
            refused[path] = "a folder has the same name; get this file by itself"
            del possible[path]
        for path, why in refused.items():
            self._transfer.report.failed(path, why)
        return possible

    def _why_not(self, path: bytes, file: RemoteFile) -> str | None:
        bytes_max = self._transfer.directory.component_bytes_max
        if path and not is_plain(path):
            return "a local path can't have a NUL or a component that is empty, . or ..; get this file by itself"
        if why := why_forbidden(path):
            return f"{why}; get this file by itself, under another name"
        if len(path) > bytes_max:
            longest = max(map(len, path.split(b"/")))
            if longest > bytes_max:
                return f"a component of the path has {longest} bytes; the local file system allows {bytes_max}"
        if file.size_bytes and is_directory(path):
            return "its path ends in /, but it has content; read it with the command read"
        if file.special_kind:
            return f"it is {file.special_kind}; only files, directories and links can be downloaded"
        if file.is_link and not 0 < file.size_bytes <= _LINK_BYTES_MAX:
            return f"it is a symbolic link, but its target has {file.size_bytes:,} bytes"
        return None

    def _scan(self, remote: RemoteTree, lost: set[bytes]) -> set[bytes]:
        """List the local files, and return those that mustn't be deleted."""
        transfer = self._transfer
        tree = transfer.local_files()
        if not self._rules.is_dry_run:
            at_top = [] if b"" in transfer.roots else transfer.directory.temporary_at_top()
            self._target.remove_stale(tree.temporary + at_top)
        if self._rules.deletes:  # Otherwise unreadable directories such as lost+found are none of our business.
            for path, error in tree.errors.items():
                transfer.report.failed(path, reason_for(error))
        self._local = tree.files
        self._excluded = tree.excluded
        kept = tree.excluded | tree.errors.keys() | (tree.files.keys() & remote.skipped)
        kept |= tree.files.keys() & lost
        kept |= {path for path in remote.files.keys() - self._remote.keys() if why_forbidden(path)} & tree.files.keys()
        if unknown := remote.unknown:
            named = set(unknown.names)
            names = ((path, name_of(transfer.remote_path(path))) for path in tree.files if path)
            kept |= {path for path, name in names if name in named or name.startswith(unknown.prefixes)}
        return kept | parents_of(kept)

    def _adopt_spellings(self, wanted: Collection[bytes]) -> None:
        """Rename local entries that the file system takes for wanted ones, such as ``Docs/`` for ``docs/``.

        Otherwise they would count as extra, and deleting them would delete what has just been downloaded.
        """
        others = {folded(path): path for path in self._local if path not in wanted}
        if not others:
            return
        for path in sorted(wanted):
            if not path or path in self._local:
                continue
            other = others.get(folded(path))
            if other is None:
                continue
            old = parent_of(path) + other[len(parent_of(other)) :]  # The parent may have been renamed by now.
            if old not in self._local or old in wanted or last_of(old) == last_of(path):
                continue
            if counterpart_of(old) in wanted or not self._is_alias(path):
                continue
            new = path if is_directory(old) == is_directory(path) else counterpart_of(path)
            if new != path and not self._rules.deletes:
                continue
            if not self._rules.is_dry_run and self._target.respell(old, new):
                self._touched.add(new)
            moved = [each for each in self._local if each.startswith(old)] if is_directory(old) else [old]
            self._local |= {new + each[len(old) :]: self._local.pop(each) for each in moved}

    def _is_alias(self, path: bytes) -> bool:
        """Return whether a name that the scan hasn't found leads to something nevertheless."""
        with suppress(OSError):
            return counterpart_of(path) not in self._local and self._transfer.directory.find(path) is not None
        return False

    def _permissions(self, directories: set[bytes]) -> dict[bytes, int | None]:
        """Return the permissions of each directory; None if it keeps its own, or gets the default."""
        implying = {path for path, file in self._remote.items() if file.implies_directories}
        usual = parents_of(implying) - parents_of(
            path for path in self._remote.keys() - implying if not is_directory(path)
        )
        result: dict[bytes, int | None] = {}
        for path in sorted(directories):
            remote = self._remote.get(path)
            local = self._local.get(path)
            permissions = remote and remote.permissions
            if local is None or (not path and self._is_top_new):
                if permissions is None and path in usual:
                    # The top may only be the folder of single files. It has just been created, so it shows the umask.
                    permissions = USUAL_DIRECTORY_PERMISSIONS & (local.mode if local else 0o777)
            elif not path and permissions is not None:  # The user's own directory, which may be a home or /tmp.
                if local.mode & stat.S_ISVTX:
                    permissions = None
                elif not self._rules.is_forced:
                    permissions &= local.mode
            elif path and permissions is None and path in usual and self._rules.is_forced:
                permissions = USUAL_DIRECTORY_PERMISSIONS
            result[path] = permissions
        return result

    def _make_directories(self, permissions: dict[bytes, int | None]) -> set[bytes]:
        """Create directories and set their modes before files arrive there. Return those that can't be created."""
        blocked: set[bytes] = set()
        for path, wanted in permissions.items():
            if parent_of(path) in blocked:
                blocked.add(path)
                continue
            try:
                if (local := self._local.get(path)) is None:
                    self._make_directory(path, wanted)
                elif wanted is not None and wanted != permissions_of(local.mode) and wanted & 0o500 == 0o500:
                    self._update(path, local, wanted, None)
            except OSError as error:
                self._report(path)(error)
                blocked.add(path)
        return blocked

    def _make_directory(self, path: bytes, permissions: int | None) -> None:
        obstacle = self._local.get(path[:-1])
        if obstacle is not None and not stat.S_ISLNK(obstacle.mode):
            raise OSError(errno.EEXIST, f"a local file is in the way; {_HOW_TO_CLEAR}")
        if obstacle is not None and not entries.CREATES_LINKS:  # No earlier download can have put it there.
            raise OSError(errno.EEXIST, f"a local link or junction is in the way; {_HOW_TO_CLEAR}")
        if not self._rules.is_dry_run:
            if obstacle is not None:
                self._target.remove(path[:-1])
            self._target.make_directory(path, permissions)
        self._touched.add(path)

    def _finish_directory(self, path: bytes, permissions: int | None, *, is_empty: bool) -> None:
        """Set a directory's metadata. It is only counted if it is empty or has changed; else its files stand for it."""
        remote = self._remote.get(path)
        is_new = path not in self._local or (not path and self._is_top_new)
        try:
            local = self._local.get(path) if self._rules.is_dry_run else self._transfer.directory.find(path)
            if local is not None:
                mtime_ns = None
                if is_empty and path and remote and not has_same_time(self._transfer, local, remote):
                    mtime_ns = remote.mtime_ns
                if mtime_ns is not None or permissions not in (None, permissions_of(local.mode)):
                    self._update(path, local, permissions, mtime_ns)
        except OSError as error:
            self._transfer.report.failed(path, reason_for(error))
            return
        if path in self._touched and (is_empty or not is_new):
            self._report(path)(None)
        elif is_empty and path:
            self._transfer.report.unchanged()

    def _update(self, path: bytes, local: LocalFile, permissions: int | None, mtime_ns: int | None) -> None:
        """Set metadata in place. What the file system can't hold is no change, or the file would differ for ever."""
        if self._rules.is_dry_run:
            is_change = mtime_ns is not None or not is_foreign(self._transfer, local)
        else:
            is_change = self._target.update(path, permissions, mtime_ns)
        if is_change:
            keeps_mode = permissions in (None, permissions_of(local.mode)) or is_foreign(self._transfer, local)
            if keeps_mode and path not in self._touched:
                self._retimed.add(path)
            self._touched.add(path)

    async def _get(self, path: bytes, meter: Meter) -> None:
        local = self._local.get(path)
        remote = self._remote[path]
        if path + b"/" in self._local:
            raise OSError(errno.EISDIR, f"a local directory is in the way; {_HOW_TO_CLEAR}")
        # A link that the user has named, such as /dev/stdout, is only replaced by another link.
        replaces_links = remote.is_link or path not in self._transfer.roots
        if local is not None and not (stat.S_ISREG(local.mode) or (stat.S_ISLNK(local.mode) and replaces_links)):
            raise OSError(errno.EEXIST, "a local link, device, pipe or socket is in the way; remove it")
        try:
            if local is not None and not self._rules.is_forced and await self._keep(path, local, remote):
                self._arrived.add(path)
                if path in self._touched:
                    self._report(path)(None)
                else:
                    self._transfer.report.unchanged()
            elif remote.is_link and not entries.CREATES_LINKS:
                self._transfer.report.failed(path, _NO_LINKS)
            elif remote.is_link:
                self._links[path] = (await self._transfer.client.read(remote.name, version=remote.version)).content
            elif self._rules.is_dry_run:
                self._report(path)(None)
            else:
                await self._fetch(path, remote, local, meter)
        except (GoneError, NoSuchFileError):
            self.outdated.append(path)
        except Unrepresentable as error:
            self._report(path)(error)

    async def _keep(self, path: bytes, local: LocalFile, remote: RemoteFile) -> bool:
        """Return whether a file has the right content. If so, correct its metadata."""
        transfer = self._transfer
        if self._known.get(path) == (remote, local):
            return True
        has_time = has_same_time(transfer, local, remote)
        permissions = None if remote.is_link else self._target.permissions_for(path, local, remote.permissions)
        has_metadata = remote.is_link or (has_time and permissions in (None, permissions_of(local.mode)))
        # A change in place would also show through other hard links, and only the owner may make it.
        is_ours = local.links == 1 and (entries.user_id() in (0, local.owner) or is_foreign(transfer, local))
        try:
            if not await has_same_content(transfer, self._cache, path, local, remote, may_download=True):
                return False
        except PermissionError:  # A file that can't be read can still be replaced.
            return False
        if not (has_metadata or is_ours):
            if permissions in (None, permissions_of(local.mode)):
                self._retimed.add(path)
            return False
        if not has_metadata:
            self._update(path, local, permissions, None if has_time else remote.mtime_ns)
        self._target.include_in_flush(parent_of(path) if remote.is_link else path)
        self._known[path] = remote, local
        return True

    async def _fetch(self, path: bytes, remote: RemoteFile, local: LocalFile | None, meter: Meter) -> None:
        client = self._transfer.client
        permissions = remote.permissions
        if permissions is None and local is not None and stat.S_ISREG(local.mode):
            permissions = permissions_of(local.mode)
        replacing = self._target.replacing(Replacement(path, local, permissions, remote.mtime_ns, self._report(path)))
        if remote.size_bytes <= SMALL_BYTES:
            content = (await client.read(remote.name, version=remote.version)).content
            async with replacing as file:
                _Sink(file, meter, None).write(content)
            return
        if local is None:
            self._target.check_name(path)
        digests = Digests([FASTEST]) if needs_memo(remote) else None
        async with replacing as file:
            await client.read_into(remote.name, _Sink(file, meter, digests), version=remote.version)
            if digests is not None:
                remember(file, remote, digests.checksum(FASTEST))

    def _make_links(self) -> None:
        """Make the links last, when everything that they can lead through is in place."""
        while ready := [path for path in sorted(self._links) if self._is_allowed(path, self._links[path])]:
            for path in ready:
                new = Replacement(path, self._local.get(path), None, self._remote[path].mtime_ns, self._report(path))
                try:
                    if self._rules.is_dry_run:
                        new.report(None)
                    elif self._is_allowed(path, self._links[path]):  # The links before it may have changed that.
                        self._target.make_link(new, self._links[path])
                    else:
                        continue
                except OSError as error:
                    new.report(error)
                del self._links[path]
        for path, target in self._links.items():
            if b"\0" in target:
                why = "with a NUL"
            else:
                why = f"to {os.fsdecode(target)}, which may be outside the directory; --all-links allows that"
            self.fail(path, f"it is a symbolic link {why}")

    def _is_allowed(self, link: bytes, target: bytes) -> bool:
        if b"\0" in target:
            return False
        if self._rules.allows_all_links:
            return True
        if may_lead_outside(link, target):
            return False
        top = os.path.join(os.path.realpath(self._transfer.directory.path), b"")
        return (os.path.realpath(top + parent_of(link) + target) + b"/").startswith(top)

    def _delete(self, paths: list[bytes]) -> None:
        for path in sorted(paths, reverse=True):
            try:
                if not self._rules.is_dry_run:
                    self._target.remove(path)
            except OSError as error:
                self.fail(path, f"it can't be deleted: {reason_for(error)}")
            else:
                file = self._local.pop(path)
                self.has_changed = True
                self._transfer.report.changed("delete", path, file.size_bytes if stat.S_ISREG(file.mode) else 0)

    def _report(self, path: bytes) -> Callable[[OSError | None], None]:
        """Return a function that reports the outcome for a file."""

        def report(error: OSError | None) -> None:
            if isinstance(error, Unrepresentable):
                self._transfer.report.failed(path, reason_for(error))
            elif error is not None:
                self.fail(path, reason_for(error))
            else:
                if path not in self._retimed:
                    self.has_changed = True
                self._arrived.add(path)
                remote = self._remote.get(path)
                self._transfer.report.changed("get", path, remote.size_bytes if remote else 0)

        return report

    def fail(self, path: bytes, why: str) -> None:
        """Report a failure that another run may overcome."""
        self.is_complete = False
        self._transfer.report.failed(path, why)


def _is_in_the_way(path: bytes, wanted: set[bytes]) -> bool:
    """Return whether a file has the name of a wanted directory, or is (in) a directory with that of a wanted file."""
    return any(each and counterpart_of(each) in wanted for each in (path, *ancestors_of(path)))


class _Sink:
    """A file that is being downloaded."""

    def __init__(self, file: FileIO, meter: Meter, digests: Digests | None) -> None:
        self._file: Final = file
        self._meter: Final = meter
        self._digests: Final = digests
        self._position = 0

    def write(self, data: bytes, /) -> None:
        """Write all of the bytes. Blocks of zeros become holes."""
        if self._digests is not None:
            self._digests.write(data)
        start = 0
        if _HOLE in data:
            edges = range(-self._position % len(_HOLE), len(data), len(_HOLE))
            for begin, end in pairwise((0, *edges, len(data))):
                if _HOLE.startswith(data[begin:end]):
                    self._write_at(self._position + start, data[start:begin])
                    start = end
        self._write_at(self._position + start, data[start:])
        self._position += len(data)
        if data and start == len(data):
            self._file.truncate(self._position)
        self._meter.reach(self._position)

    def _write_at(self, offset: int, data: bytes) -> None:
        while data:
            count = entries.write_at(self._file.fileno(), data, offset)
            offset += count
            data = data[count:]
