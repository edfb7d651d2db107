"""A directory of backups that share their unchanged content.

Invariants
    A directory has the name of a backup only while it is complete and flushed. It is written and removed under a hidden
    name, which the next job cleans up. One job runs at a time, under a lock that ends with its process.
"""

from __future__ import annotations

import errno
import os
import re
import secrets
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

import attrs

from fileserver.backup.archive import BadBackup
from fileserver.backup.batches import status_of
from fileserver.backup.dumps import DumpedFiles, Interrupted, dump_of
from fileserver.backup.file_times import EarlierTimes
from fileserver.backup.manifest import FILES, MANIFEST, OTHER, SourceCluster, Summary, summary_of
from fileserver.backup.previous import Previous
from fileserver.backup.progress import Progress
from fileserver.backup.saving import ATTEMPTS, EVERYTHING, may_start_over
from fileserver.backup.sources import DirectorySource
from fileserver.backup.tree_writer import TreeWriter
from fileserver.client import Client, DeniedError
from fileserver.client.transfer.file_systems import FileSystems
from fileserver.host.durable_file import flush_directory, make_directories, opened_directory
from fileserver.model import queries
from fileserver.model.values import replace
from fileserver.platforms import file_locks
from fileserver.platforms.owners import hand_tree_to

LATEST: Final = "latest"
_TIME: Final = "%Y-%m-%dT%H%M%SZ"
_DAY_SECONDS: Final = 24 * 3600
_UPLOAD_SECONDS: Final = 30
_INCOMPLETE: Final = ".incomplete-"
_is_incomplete: Final = re.compile(re.escape(_INCOMPLETE) + "[0-9a-f]{16}").fullmatch
_match_name: Final = re.compile(r"(\d{4}-\d\d-\d\dT\d{6}Z)(?:\.(\d+))?").fullmatch


@attrs.frozen
class Saved:
    """A new backup."""

    path: Path
    dump: DumpedFiles
    """Already read to its end."""
    fetched_bytes: int
    cluster: SourceCluster
    is_latest_stale: bool
    """Whether there was a ``latest``, and it couldn't be moved to this backup."""
    awaits_restore: bool
    """Whether the backup is of an empty cluster that has replaced the one in ``latest``."""


class _Member(NamedTuple):
    """One backup of a series.

    No single mark orders backups. Names follow a clock that may have been wrong, numbers mean nothing once directories
    are merged, and versions fall when the job reaches an older cluster. So two marks have to agree.
    """

    summary: Summary
    name: str
    """Empty if it lies in the future, and so proves nothing."""
    path: Path

    def newer_among(self, others: Iterable[_Member]) -> Iterator[Summary]:
        """Yield the backups that are provably newer than this one."""
        own = self.summary
        for other, name, _ in others:
            if other.version == own.version:
                if other.number >= own.number and name >= self.name and (other, name) != (own, self.name):
                    yield other
            elif other.version > own.version and (other.number > own.number or name > self.name):
                yield other

    def may_have_last_copy(self, others: Iterable[_Member]) -> bool:
        """Return whether all newer backups are empty, or lack lost files although this one is whole."""
        files = self.summary.files
        lost = self.summary.lost
        return files > 0 and not any(it.files and (lost or not it.lost) for it in self.newer_among(others))


def _member(path: Path, summary: Summary) -> _Member:
    now = time.strftime(_TIME, time.gmtime())
    is_in_future = path.name[: len(now)] > now
    return _Member(summary, "" if is_in_future else path.name, path)


def _name_a_day_ago() -> str:
    return time.strftime(_TIME, time.gmtime(time.time() - _DAY_SECONDS))


def _of_other_clusters(backups: Sequence[_Member], cluster: SourceCluster, version: int) -> list[_Member]:
    """Return the backups that may not be earlier states of a cluster that has reached this version."""
    is_shared = any(it.summary.cluster.id not in ("", cluster.id) for it in backups)
    restored = time.strftime(_TIME, time.gmtime(cluster.restored_seconds))

    def is_other(backup: _Member) -> bool:
        if backup.summary.version > version:  # Even with the same id, it has changes that a rollback has lost.
            return True
        if backup.summary.cluster.id:
            return backup.summary.cluster.id != cluster.id
        precedes_restore = cluster.restored_seconds > 0 and backup.name[: len(restored)] <= restored
        return is_shared or precedes_restore

    return [*filter(is_other, backups)]


def _source_cluster(client: Client) -> SourceCluster:
    status = status_of(client)
    restored_seconds = int(datetime.fromisoformat(status.last_restore).timestamp()) if status.last_restore else 0
    return SourceCluster(status.cluster_id or "", restored_seconds)


@contextmanager
def locked_series(directory: Path, warn: Callable[[str], None]) -> Iterator[Series]:
    """Create the directory if needed, lock it, and remove what interrupted jobs have left. Raises OSError.

    If the ``with`` block fails, the directories that were created for it are removed, provided that they are empty.
    """
    created = [each for each in (directory, *directory.parents) if not each.exists()]
    make_directories(directory, parent_mode=0o755)  # The nightly job's user may take over the directory later.
    with opened_directory(directory) as descriptor:
        try:
            file_locks.lock(descriptor, waits=False)
        except BlockingIOError:
            raise OSError(errno.EBUSY, "another backup into this directory is running: wait until it ends") from None
        except OSError as error:
            warn(f"{directory} can't be locked ({error.strerror}), so run only one job at a time")
        if summary_of(directory):
            raise OSError(errno.EINVAL, "this is one backup: name the directory that has all of them")
        for name in filter(_is_incomplete, os.listdir(directory)):
            try:
                _remove(directory / name)
            except OSError as error:
                warn(f"can't remove an incomplete backup from {directory}: {error}")
        try:
            yield Series(directory, warn)
        except BaseException:
            with suppress(OSError):
                for each in created:
                    each.rmdir()
            raise


@attrs.frozen
class Series:
    """The backups in a locked directory. Its methods raise OSError."""

    _directory: Path
    _warn: Callable[[str], None]

    def add(self, client: Client, progress: Progress, query: queries.Dump = EVERYTHING) -> Saved:
        """Make a backup, and point ``latest`` to it unless the cluster awaits its restore. Raises ClientError."""
        for _ in range(ATTEMPTS - 1):
            try:
                return self._attempt(client, progress, query)
            except (Interrupted, DeniedError) as error:
                if not may_start_over(client, error):
                    raise
        return self._attempt(client, progress, query)

    def prune_after(self, saved: Saved, keep: int) -> None:
        """Remove this cluster's backups that have ``keep`` provably newer ones, but never the last copy of files."""
        if saved.dump.refusal:  # The new backup can't be restored, so it replaces no earlier one.
            return
        members = self._members()
        others = self._others_than(saved, members)
        backups = [it for it in members if it not in others]
        failure = None
        unreadable = {*self._paths()}.difference(it.path for it in members)
        for old in reversed(backups):
            if old.path == saved.path or len([*islice(old.newer_among(backups), keep)]) < keep:
                continue
            if old.may_have_last_copy(backups):
                self._warn(f"{old.path} is kept, because the newer backups are empty or lack lost files")
                continue
            try:
                DirectorySource(old.path).close()  # A corrupt digit in the manifest may have made it look old.
                _remove(old.path)
            except BadBackup:
                unreadable.add(old.path)
            except OSError as error:  # Go on, or the backups after this one would fill the disk.
                failure = OSError(error.errno, f"the old backup {old.path.name} can't be removed: {error.strerror}")
        for path in sorted(unreadable):
            self._warn(f"{path} is kept, because its manifest can't be read: remove it if you don't need it")
        if failure:
            raise failure

    def newer_than(self, backup: Path, summary: Summary) -> Path | None:
        """Return the newest backup, if it has a higher version or is provably newer. This needs no lock."""
        members = self._members()
        own = _member(backup, summary)
        provably_newer = {*own.newer_among(members)} - {summary}
        newer = [it for it in members if it.summary.version > summary.version or it.summary in provably_newer]
        return max(newer, key=lambda it: it.summary.version).path if newer else None

    def of_other_cluster(self, summary: Summary) -> Path | None:
        """Return the last backup that may not belong to the described cluster. This needs no lock."""
        others = _of_other_clusters(self._members(), summary.cluster, summary.version)
        return next((it.path for it in others if it.summary != summary), None)

    def _others_than(self, saved: Saved, members: Sequence[_Member]) -> list[_Member]:
        others = _of_other_clusters(members, saved.cluster, saved.dump.head.version)
        return [it for it in others if it.path != saved.path]

    def of_other_clusters(self, saved: Saved) -> list[Path]:
        """Return the backups that `prune_after` neither counts nor removes."""
        return sorted(it.path for it in self._others_than(saved, self._members()))

    def recent(self, versions: range) -> Path | None:
        """Return the newest backup from the last day that has one of these versions. This needs no lock."""
        since = _name_a_day_ago()
        return next((it.path for it in self._members() if it.name > since and it.summary.version in versions), None)

    def count(self, versions: range) -> tuple[int, int]:
        """Count the backups that have one of these versions: those from the last day, and all. This needs no lock."""
        names = [it.name for it in self._members() if it.summary.version in versions]
        since = _name_a_day_ago()
        return sum(name > since for name in names), len(names)

    def _paths(self) -> list[Path]:
        return [path for path in self._directory.iterdir() if _match_name(path.name) and not path.is_symlink()]

    def _members(self) -> list[_Member]:
        """Return the backups that have a summary, from the highest number down."""
        members = [_member(path, summary) for path in self._paths() if (summary := summary_of(path))]
        return sorted(members, reverse=True)

    def _attempt(self, client: Client, progress: Progress, query: queries.Dump) -> Saved:
        cluster = _source_cluster(client)
        backups = self._members()
        incomplete = _hidden_in(self._directory)
        number = backups[0].summary.number + 1 if backups else 1
        similar = [it for it in backups if it.summary.cluster.id == cluster.id] or backups
        newest = next((it.path for it in similar if not any(it.newer_among(similar))), None)
        with ExitStack() as stack:
            stack.callback(shutil.rmtree, incomplete, ignore_errors=True)
            incomplete.mkdir(0o700)
            previous = self._previous(stack, newest, number) if newest else None
            path = self._new_path()
            query = replace(query, known=previous.fingerprints() if previous else b"")
            with opened_directory(incomplete, os.O_NOFOLLOW) as descriptor, dump_of(client, query) as dump:
                progress.start(dump.head.files)
                writer = TreeWriter(descriptor, dump, previous, EarlierTimes([it.path for it in backups]), progress)
                writer.write(number, cluster)
                if newest and not query.with_keys:  # The owner may have no permission for keys.
                    self._keep_owner(descriptor, newest)
            _rename(incomplete, path)
        if not FileSystems().can_flush_whole(path.stat().st_dev):
            _await_files(path)
        is_latest_stale = False
        awaits_restore = self._awaits_restore(path)
        if awaits_restore:
            self._warn(f"warning: {self._directory / LATEST} wasn't moved, because the cluster is new and has no files")
        else:
            had_latest = os.path.lexists(self._directory / LATEST)  # Some file systems can't have one at all.
            self._point_to(path)
            is_latest_stale = had_latest and summary_of(self._directory / LATEST) != summary_of(path)
        saved = Saved(path, dump, writer.fetched_bytes, cluster, is_latest_stale, awaits_restore)
        if writer.copied:
            self._warn(f"unchanged files were copied, because hard links can't be made here: {writer.copied:,}")
        if writer.displaced:
            self._warn(f"files whose paths can't be local paths are listed in {path}/manifest: {writer.displaced:,}")
        return saved

    def _awaits_restore(self, path: Path) -> bool:
        """Return whether a new backup is of an empty replacement. Deleting all files would have raised the version."""
        new = summary_of(path)
        latest = summary_of(self._directory / LATEST)
        if new is None or latest is None:
            return False
        return not new.files and new.version < latest.version

    def _keep_owner(self, descriptor: int, previous: Path) -> None:
        """Give a backup that root has made to the owner of the series, whose job has to read and remove it."""
        owner = previous.lstat()
        is_made_by_root = os.geteuid() == 0 and os.fstat(descriptor).st_uid == 0
        if is_made_by_root and owner.st_uid != 0 and owner.st_uid == self._directory.stat().st_uid:
            try:
                hand_tree_to(owner.st_uid, owner.st_gid, ".", descriptor)
                self._warn(f"the new backup belongs to the user {owner.st_uid}, like the previous one")
            except OSError as error:
                self._warn(f"the new backup can't be given to the user {owner.st_uid}: {error.strerror}")

    def _previous(self, stack: ExitStack, path: Path, number: int) -> Previous | None:
        try:
            return Previous(stack.enter_context(closing(DirectorySource(path))), number, self._warn)
        except (BadBackup, OSError) as error:
            self._warn(f"everything is fetched again, because {path} can't be used: {error}")
            return None

    def _new_path(self) -> Path:
        now = time.strftime(_TIME, time.gmtime())
        taken = [int(it[2] or 1) for it in map(_match_name, os.listdir(self._directory)) if it and it[1] == now]
        return self._directory / (f"{now}.{max(taken) + 1:03}" if taken else now)

    def _point_to(self, path: Path) -> None:
        """Move ``latest`` if possible. File systems refuse symbolic links with many different errors."""
        link = _hidden_in(self._directory)
        latest = self._directory / LATEST
        if os.path.exists(latest) and not latest.is_symlink():
            self._warn(f"{latest} isn't a symbolic link, so it doesn't lead to the new backup: move it away")
            return
        try:
            link.symlink_to(path.name)
            link.replace(latest)
        except OSError as error:
            self._warn(f"there is no {latest}, because a symbolic link can't be made here ({error.strerror})")
            for each in link, latest:  # The old link would pass an outdated backup off as the latest.
                with suppress(OSError):
                    each.unlink()
        with suppress(OSError):
            flush_directory(self._directory)


def belongs_to_series(name: str) -> bool:
    """Return whether a job may have made this entry of its directory."""
    return name == LATEST or bool(_match_name(name) or _is_incomplete(name))


def _hidden_in(directory: Path) -> Path:
    return directory / f"{_INCOMPLETE}{secrets.token_hex(8)}"


def _rename(backup: Path, new: Path) -> None:
    """Rename a backup durably, or ``latest`` could survive a power cut without its target.

    On an rclone mount, the entries that the kernel has cached can lead to the old path for another minute. Linking a
    name to itself always fails, but makes the kernel look the name up again.
    """
    backup.rename(new)
    flush_directory(new.parent)
    for each in (new / os.fsdecode(name) for name in (MANIFEST, FILES, OTHER)):
        with suppress(OSError):
            os.link(each, each)


def _await_files(backup: Path) -> None:
    """Wait until a renamed backup is whole. rclone's cache uploads files later, and some perhaps to the old path."""
    deadline = time.monotonic() + _UPLOAD_SECONDS
    while True:
        with suppress(BadBackup, OSError), closing(DirectorySource(backup)) as source:
            if all(source.has_file(record) for _, record in source.manifest.records()):
                return
        if time.monotonic() >= deadline:
            advice = "remove it unless restore --check accepts it later. With rclone, mount without --vfs-cache-mode"
            raise OSError(errno.EIO, f"the file system lacks files of the new backup {backup.name}: {advice}")
        time.sleep(0.1)


def _remove(path: Path) -> None:
    """Rename a directory and remove it. So a job on another machine, which the lock may miss, can't publish half."""
    hidden = _hidden_in(path.parent)
    _rename(path, hidden)
    if hidden.is_symlink():
        hidden.unlink()
    else:
        shutil.rmtree(hidden)
