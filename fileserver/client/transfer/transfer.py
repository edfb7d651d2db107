"""What ``put`` and ``get`` share: the two sides, and how their paths correspond."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import attrs

from fileserver.client.selection.choosing import Selection, may_read_all, select, select_file
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.selection.paths import ancestors_of, as_folder, is_directory, last_of, parent_of
from fileserver.client.transfer.local import Directory, Tree
from fileserver.client.transfer.parallel import gathered
from fileserver.client.transfer.remote import Remote, RemoteFile, remote_file
from fileserver.client.transfer.report import Report
from fileserver.model.keeping.kept import Unknown
from fileserver.model.names import name_of, path_of
from fileserver.model.sqlite_files import database_of


@attrs.frozen
class Rules:
    """The options that say what is transferred."""

    deletes: bool = False
    is_dry_run: bool = False
    is_forced: bool = False
    allows_all_links: bool = False
    exclusions: Exclusions = attrs.Factory(Exclusions)
    skips_unknown: bool = False


class RemoteTree(NamedTuple):
    """The `Selection` of all roots, by relative paths."""

    files: dict[bytes, RemoteFile]
    excluded: dict[bytes, RemoteFile]
    skipped: set[bytes]
    """The locks."""
    unknown: Unknown
    announced: dict[bytes, RemoteFile]
    """The current announcements, which are among the skipped files at first."""

    @property
    def paths(self) -> set[bytes]:
        """Every path that is taken."""
        return {*self.files, *self.excluded, *self.skipped}


@attrs.frozen
class Transfer:
    """Both sides of a transfer, and its options."""

    client: Remote
    directory: Directory
    roots: Mapping[bytes, bytes]
    """The remote paths of what is transferred, by relative path: either the top alone, or entries of the top."""
    report: Report
    rules: Rules

    @property
    def prefix(self) -> bytes:
        """The remote file, or the innermost folder with all roots."""
        first, *others = self.roots.values()
        if not others:
            return first
        return next(folder for folder in ancestors_of(first) if all(each.startswith(folder) for each in others))

    def remote_path(self, path: bytes) -> bytes:
        """Return the whole remote path for a relative one."""
        if b"" in self.roots:
            return self.roots[b""] + path
        root = self.root_of(path)
        if root not in self.roots:  # The journal of a single database follows it to its new name.
            root = database_of(root)
        return self.roots.get(root, root) + path[len(root) :]

    def whole_paths(self, path: bytes, *, is_put: bool) -> tuple[bytes, bytes]:
        """Return the paths of the source and the target, as the user is told them."""
        local = as_folder(self.directory.path) + path
        remote = self.remote_path(path) if path else self.prefix
        return (local, remote) if is_put else (remote, local)

    def root_of(self, path: bytes) -> bytes:
        """Return the root that a path belongs to."""
        if b"" in self.roots:
            return b""
        first, slash, _ = path.partition(b"/")
        return first + slash

    def is_excluded(self, path: bytes) -> bool:
        """Return whether a path is left alone."""
        exclusions = self.rules.exclusions
        return bool(exclusions.patterns) and self.for_patterns(path) in exclusions

    def for_patterns(self, path: bytes) -> bytes:
        """Return a path as patterns see it: with its root's name in the cluster, which differs for a link."""
        root = self.root_of(path)
        if root and root in self.roots:
            path = last_of(self.roots[root]) + path[len(root.removesuffix(b"/")) :]
        return path

    def report_skipped(self, skipped: Iterable[bytes]) -> None:
        """Name the locks that are left alone, except those that the user has excluded."""
        for path in sorted(skipped):
            if not self.is_excluded(path):
                shown = self.remote_path(path).decode(errors="backslashreplace")
                self.report.warn(f"skipped, because it is a lock: {shown}")

    def local_files(self) -> Tree:
        """List the local side."""
        return self.directory.scan(self.roots, self.is_excluded)

    async def remote_files(self, *, skips_unknown: bool = False, takes_named_locks: bool = False) -> RemoteTree:
        """List the remote side, each root at one instant. Raises UnknownPastError."""
        session = self.client.session
        exclusions = self.rules.exclusions
        instant = self.client.shown_instant
        at = None if instant is None else instant.version

        async def selected(root: bytes) -> Selection:
            name = name_of(self.roots[root])
            if not is_directory(root):
                return await select_file(session, name, exclusions, at=at, takes_lock=takes_named_locks)
            top = parent_of(name) if root else name
            return await select(session, name, exclusions, at=at, skips_unknown=skips_unknown, top=top)

        tree = RemoteTree({}, {}, set(), Unknown(), {})
        unknown = Unknown()
        for root, selection in (await gathered(selected, self.roots)).items():
            paths = {name: root + path_of(name)[len(self.roots[root]) :] for name in selection.names}
            tree.files.update((paths[name], remote_file(name, file)) for name, file in selection.files.items())
            tree.excluded.update((paths[name], remote_file(name, file)) for name, file in selection.excluded.items())
            tree.skipped.update(paths[name] for name in selection.skipped)
            if at is None:
                announced = selection.announcements()
                tree.announced.update((paths[name], remote_file(name, file)) for name, file in announced.items())
            unknown = Unknown(unknown.names + selection.unknown.names, unknown.prefixes + selection.unknown.prefixes)
        return tree._replace(unknown=unknown)

    async def partly_readable(self) -> set[bytes]:
        """Return the roots for which ``--delete`` can't tell a missing file from one that the user may not read."""

        async def is_whole(root: bytes) -> bool:
            is_present = self.client.shown_instant is None
            return await may_read_all(self.client.session, name_of(self.roots[root]), counts_public=is_present)

        roots = [*filter(is_directory, self.roots)] if self.rules.deletes else []
        return {root for root, answer in (await gathered(is_whole, roots)).items() if not answer}
