"""What users were promised. The model knows files and permissions, and nothing of the implementation.

1. Status 0 means that all of it was done. Any other status has changed only what the manual allows.
2. Every way in shows the same files.
3. Every backup restores its instant, and a standby that reports a version has it.
4. A held lock survives every command that doesn't name its version, and a released one never comes back.
5. Nobody gains access, unless an admin was told.
6. No change reaches a cluster that the user didn't name.
7. If ``health`` exits with 0, the cluster can lose a server, or says that it can't.
8. No protected version disappears or changes, until its protection ends or is lifted by somebody who may do that.
9. The fate that is shown for a version is what then happens, also after a restore.
10. Content that an undo deletes while it skips a deleted file stays readable.
11. A command that succeeds without ``--yes`` or ``allow_loss`` has destroyed no content that it wasn't told to.

A step says what it has asked for (`Intent`), and `check_outcome` compares that with the files before and after.
"""

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from typing import NamedTuple

import attrs

from fileserver.model.sqlite_files import has_magic_number

NAMES = ("a/b", "a/c d", "a/d/e", "a/db", "a/db-wal", "a", "ab", "z/b", "a/c%20d")
"""The paths that all steps share, within the example's folder. ``a`` is both a file and a folder."""
LOOKALIKES = ("a/c d", "a/c%20d")
"""The name of the first is the path of the second."""
SUBFOLDERS = ("a/", "z/", "a/d/")
FOLDERS = ("a/", "", *SUBFOLDERS)
MAX_FILE_BYTES = 160_000
SIZES = (9, 9, 2000, 0, 5000, 140_000, MAX_FILE_BYTES)
"""Tiny, small, medium and large files take different paths through the servers."""
DAY_SECONDS = 86_400
"""The TTL of files and leases that mustn't expire during an example."""
PARTLY_DONE = 5


class Broken(Exception):
    """The product has broken a promise."""


def require(condition: object, complaint: str) -> None:
    if not condition:
        raise Broken(complaint)


class File(NamedTuple):
    content: bytes
    expires: bool | None = False
    """In an intent, None allows both."""
    has_lock_mark: bool = False
    is_private: bool = False
    """Whether only the owner may read the file. The model demands that privacy stays, but never that it ends."""
    tags: str | None = ""
    """S3's tags, as a query string. In an `Intent`, None allows any."""

    @property
    def is_lock(self) -> bool:
        """A lock has both the mark and a TTL."""
        return self.has_lock_mark and self.expires

    def __repr__(self) -> str:
        kind = "private " * self.is_private + ("lock" if self.is_lock else "file")
        remarks = " that expires" * bool(self.expires) + " with a lock's mark" * (
            self.has_lock_mark and not self.expires
        )
        remarks += f" with the tags {self.tags}" * bool(self.tags)
        return f"a {kind} of {len(self.content)} bytes ({self.content[:12]!r}){remarks}"


class Tree(NamedTuple):
    """What a folder or a local directory has at one instant."""

    files: Mapping[str, File]
    markers: Collection[str] = ()
    """The folders that exist even without files. The model takes these as it finds them."""

    def under(self, prefix: str) -> dict[str, File]:
        return {name: file for name, file in self.files.items() if name.startswith(prefix)}

    def data_under(self, prefix: str) -> dict[str, File]:
        """Return the files that commands for many files act on."""
        return {name: file for name, file in self.under(prefix).items() if not file.is_lock}

    def names(self) -> set[str]:
        return {*self.files, *self.markers}

    def has_folder(self, folder: str) -> bool:
        return any(name.startswith(folder) for name in self.names())

    def has_lock(self, name: str) -> bool:
        return name in self.files and self.files[name].is_lock


def have_clash(names: Iterable[str], near: str = "") -> bool:
    """Return whether a name is both a file and a folder, in or above ``near``. No directory can hold both."""
    names = {*names, near}
    relevant = [name + "/" for name in names if name.startswith(near) or near.startswith(name + "/")]
    return any(other.startswith(folder) for folder in relevant for other in names)


def may_split_database(*trees: Tree) -> bool:
    """Return whether there are a SQLite database and a journal that isn't empty, which a transfer mustn't separate."""
    files = [(name, file.content) for tree in trees for name, file in tree.files.items() if file.content]
    has_journal = any(name.endswith(("-wal", "-journal")) for name, _ in files)
    return has_journal and any(has_magic_number(content) for _, content in files)


@attrs.frozen
class Intent:
    """What a command was asked to do."""

    changes: Mapping[str, File | None] = attrs.Factory(dict)
    """The files after a success. All other files stay as they are."""
    obstacle: str = ""
    """Why the command has to fail."""
    may_fail: bool = False
    """Whether the manual gives the command a reason to fail."""
    optional: Collection[str] = ()
    """The names that even a success may leave as they are."""
    goes_on: bool = False
    """Whether any failure may leave a part done. Otherwise only status 5 may."""
    may_exceed_quota: bool = False
    names_version: bool = False
    """Whether it is a touch, a delete or a cas that names the file's version, and so may change a held lock."""
    needs_folder: bool = True
    """Whether the command may need permissions beyond the files that it changes."""


def is_as_wanted(file: File | None, wanted: File | None) -> bool:
    if file is None or wanted is None:
        return file is wanted
    if wanted.expires is None:
        wanted = wanted._replace(expires=file.expires)
    tags = file.tags if wanted.tags is None else wanted.tags
    return file == wanted._replace(is_private=wanted.is_private or file.is_private, tags=tags)


def check_outcome(before: Tree, after: Tree, status: int, intent: Intent) -> None:
    """Check promise 1. Promises 3, 4 and 6 follow from what the steps put into the intent."""
    may_have_changed = status in {0, PARTLY_DONE} or intent.goes_on
    for name in sorted({*before.files, *after.files, *intent.changes}):
        old, new, wanted = before.files.get(name), after.files.get(name), intent.changes.get(name)
        if name in intent.changes and may_have_changed and is_as_wanted(new, wanted):
            continue
        if name in intent.changes and status == 0 and name not in intent.optional:
            if new and wanted and is_as_wanted(new, wanted._replace(expires=new.expires, tags=None)):
                raise Broken(f"after a success, {name} has the wrong expiry or tags: it is {new}, not {wanted}")
            raise Broken(f"after a success, {name} is {new or 'missing'}, but should be {wanted or 'missing'}")
        require(new == old, f"{name} should have stayed {old or 'missing'}, but is {new or 'missing'}")
    require(status or not intent.obstacle, f"the command has succeeded, although {intent.obstacle}")
    require(not status or intent.obstacle or intent.may_fail, "the command has failed without a reason")


class Instant(NamedTuple):
    version: int
    tree: Tree


class Protected(NamedTuple):
    content: bytes
    metadata: tuple


class ShownFate(NamedTuple):
    is_current: bool
    protected_until: datetime | None
    """None too if it moves on with the clock."""
    protected_while_current: bool
    legal_hold: bool


@attrs.define
class Protection:
    """What the steps have protected for the rest of the example."""

    folders: set[str] = attrs.Factory(set)
    """Those with a locked rule."""
    has_object_lock: bool = False
    default_since: int | None = None
    """The version after which the bucket's default retention applies."""
    chosen: set[tuple[str, int]] = attrs.Factory(set)
    """The name and id of each version with a retention or a legal hold of its own."""
    governed: set[tuple[str, int]] = attrs.Factory(set)
    """The protected versions whose retention an admin could bypass."""
    challenged: set[tuple[str, int, bool]] = attrs.Factory(set)
    """The versions that have withstood a deletion, each with whether it was current then."""
    versions: dict[tuple[str, int], Protected] = attrs.Factory(dict)
    """All protected versions, as they were first seen."""
    fates: dict[tuple[str, int], ShownFate] = attrs.Factory(dict)
    """What the cluster has last shown for them."""

    @property
    def is_used(self) -> bool:
        return bool(self.folders) or self.has_object_lock

    def covers(self, name: str, number: int) -> bool:
        has_default = self.default_since is not None and number > self.default_since
        return has_default or name.startswith(tuple(self.folders)) or (name, number) in self.chosen


@attrs.define
class Model:
    """What one cluster has in the example's folder."""

    tree: Tree = attrs.Factory(lambda: Tree({}))
    instants: list[Instant] = attrs.Factory(list)
    """The tree after each change."""
    passing_names: set[str] = attrs.Factory(set)
    """Files that a program may have created and removed between two instants."""
    expiries: set[tuple[int, str]] = attrs.Factory(set)
    """The files that have expired, each with the version of the first instant without it."""
    converted_locks: set[bytes] = attrs.Factory(set)
    """The content of files that have been both a lock and data. Neither a touch nor tags create a new version."""
    known_since: int | None = None
    """The version from which a rule has kept every instant."""
    permissions: dict[str, tuple[str, str]] = attrs.Factory(dict)
    """A level and a prefix for ``anna`` and ``anyone``. The user ``admin`` may do everything."""
    quotas: dict[str, tuple[str, int]] = attrs.Factory(dict)
    """The maximum of ``--files`` or ``--bytes`` for some prefixes."""
    lacks_room: bool = False
    """Whether a disk was filled."""
    protection: Protection = attrs.Factory(Protection)

    def may(self, user: str, level: str, name: str) -> bool:
        levels = ("read", "write", "admin")
        given = [self.permissions[each] for each in (user, "anyone") if each in self.permissions]
        return user == "admin" or any(
            name.startswith(prefix) and levels.index(held) >= levels.index(level) for held, prefix in given
        )

    def seen_by(self, user: str, tree: Tree | None = None) -> Tree:
        """Return the part of a tree, by default the present one, that a user may read."""
        files, markers = tree or self.tree
        readable = {name: file for name, file in files.items() if self.may(user, "read", name)}
        return Tree(readable, {name for name in markers if self.may(user, "read", name)})

    def instant(self, changes_ago: int) -> Instant:
        return self.instants[max(0, len(self.instants) - 1 - changes_ago)]

    def file_before_expiry(self, name: str, then: Instant) -> File | None:
        """Return a file's last state if its first removal after an instant was an expiry."""
        file = then.tree.files[name]
        for instant in self.instants[self.instants.index(then) + 1 :]:
            if name not in instant.tree.files:
                return file if (instant.version, name) in self.expiries else None
            file = instant.tree.files[name]
        return None

    def knows(self, instant: Instant) -> bool:
        return self.known_since is not None and instant.version >= self.known_since

    @property
    def may_refuse_content(self) -> bool:
        return bool(self.quotas) or self.lacks_room

    def check_change(self, user: str, after: Tree, status: int, intent: Intent) -> bool:
        """Check a command's outcome, with the permissions (promise 5), quotas and limits that bind every command.

        Return whether the command had to fail.
        """
        allowed, obstacle = dict(intent.changes), intent.obstacle
        for name, file in intent.changes.items():
            if not self.may(user, "write", name):
                why = f"{user} may not write {name}"
            elif file and len(file.content) > MAX_FILE_BYTES:
                why = f"{name} would be too large"
            elif self.tree.has_lock(name) and not intent.names_version:
                why = f"{name} is a held lock"
            else:
                continue
            del allowed[name]
            if name not in intent.optional and not is_as_wanted(self.tree.files.get(name), file):
                obstacle = why
        may_fail = intent.may_fail or allowed != intent.changes
        may_fail |= intent.needs_folder and not self.may(user, "write", "")
        may_fail |= self.lacks_room or (bool(self.quotas) and (any(allowed.values()) or not allowed))
        intent = attrs.evolve(intent, changes=allowed, obstacle=obstacle, may_fail=may_fail)
        check_outcome(self.tree, after, status, intent)
        for prefix, (unit, maximum) in self.quotas.items():
            old, new = (_usage(tree.under(prefix), unit) for tree in (self.tree, after))
            require(new <= max(old, maximum) or intent.may_exceed_quota, f"the quota of '{prefix}' is exceeded")
        return bool(obstacle)


def _usage(files: Mapping[str, File], unit: str) -> int:
    return len(files) if unit == "--files" else sum(len(file.content) for file in files.values())
