"""The commands of ``bin/fs`` that organize files and folders: ``mv``, ``cp``, ``rm``, ``mkdir``.

Each first lists all that it will do, so that it can refuse an impossible request before anything is changed.
"""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Callable, Iterator, Sequence, Set
from contextlib import suppress
from itertools import filterfalse, groupby
from operator import attrgetter
from typing import Final, Literal, NamedTuple, TypeAlias

import click

from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.completion import complete_name
from fileserver.cli.fs_commands.confirmation import YES
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.listing import print_line, whole_listing
from fileserver.cli.fs_commands.files.targets import command_line, refuse_local_target
from fileserver.cli.fs_commands.json_output import print_json
from fileserver.cli.fs_commands.spelling import find_name, folders_above, is_folder, shown, with_slash
from fileserver.cli.outcome import CHANGED_JSON
from fileserver.client import BadRequestError, Client, ClientError, DeniedError, NoSuchFileError, VersionError
from fileserver.client.errors import LockHeldError
from fileserver.client.selection.clashes import existing, find_obstacles, obstacles_among
from fileserver.client.selection.journals import check_within_cluster, journals_among, journals_around
from fileserver.client.selection.nearby import Nearby, list_nearby
from fileserver.client.selection.prefix_parts import deleting_parts
from fileserver.client.session import files_in, run
from fileserver.host.process.exit_status import Exit
from fileserver.model.commands import BY_PREFIX_FILES_MAX, Cas, Command, Copy, Delete, Proposal, Rename
from fileserver.model.errors import Reason
from fileserver.model.files import PATH_BYTES_MAX
from fileserver.model.names import is_too_long, path_of
from fileserver.model.queries import ListFiles, Stat
from fileserver.model.s3.buckets import bucket_of, is_bucket
from fileserver.model.sqlite_files import database_of

_TRANSACTION_FILES: Final = 500
"""The files in one transaction."""
_REFUSALS: Final = (BadRequestError, LockHeldError, NoSuchFileError)
"""After these errors a transaction has changed nothing, and a part of it may succeed."""

Action: TypeAlias = Literal["move", "copy", "delete"]


class _Selection(NamedTuple):
    """The files that one argument stands for, and where they go."""

    prefix: bytes
    """The name of the file, or that of the folder with its slash."""
    names: Sequence[bytes]
    target: bytes = b""
    """What replaces the prefix."""
    newest: int = 0
    """The highest version of a folder's files."""

    @property
    def is_folder(self) -> bool:
        return self.prefix.endswith(b"/")

    def pairs(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield each name with its new name."""
        return ((name, self.target + name[len(self.prefix) :]) for name in self.names)


_SOURCES: Final = click.argument("sources", nargs=-1, required=True, metavar="SOURCE...", shell_complete=complete_name)
_TARGET: Final = click.argument("target", shell_complete=complete_name)
_RECURSIVE_HELP: Final = "Include folders and their contents."
_REPLACE: Final = click.option("-f", "--force", is_flag=True, hidden=True, expose_value=False)
"""Accepted for those who type it. Targets are always replaced."""
_DRY_RUN: Final = click.option("-n", "--dry-run", is_flag=True, help="Only list what would be done.")
_JSON: Final = click.option("--json", "as_json", is_flag=True, help="List what is done as JSON, one file per line.")
_TARGETS: Final = """\b
SOURCE TARGET   a/x becomes
a/x    b        b, or b/x if b is a folder
a/x    b/       b/x
a      b        b/x, or b/a/x if b is a folder
a/     b        b/x

With several sources, TARGET is a folder, and each source keeps its name inside it."""


@click.command(epilog=_TARGETS)
@_SOURCES
@_TARGET
@_REPLACE
@_DRY_RUN
@YES
@_JSON
@click.pass_obj
def mv(cluster: ClusterAccess, sources: Sequence[str], target: str, yes: bool, dry_run: bool, as_json: bool) -> None:
    """Move or rename files and folders.

    Files keep their dates, attributes and expiry, and overwrite existing files. A folder of up to 5,000 files moves
    atomically, and a larger one in batches.

    Retention rules, quotas, permissions and bucket settings don't move with a folder. mv names those that it leaves
    behind, and the public access and lifecycle rules that the target adds. On a terminal, it asks first. A script
    needs --yes only to take a folder out of its protection.
    """
    refuse_local_target(cluster, sources, target)
    with cluster.connected() as client:
        job = _Job(client, "move", dry_run, as_json)
        selections = _aimed(client, job.select(sources, _file, _folder), sources, target)
        _check_targets(client, selections, job.near_sources, moves=True)
        if folders := [(each.prefix, each.target) for each in selections if each.is_folder]:
            from fileserver.cli.fs_commands.files import left_behind  # noqa: PLC0415 - only folders need these imports

            left_behind.confirm_left_behind(client, folders, yes=yes, is_dry_run=dry_run)
        job.run(selections)


@click.command(epilog=_TARGETS)
@_SOURCES
@_TARGET
@click.option("-r", "-R", "-a", "--recursive", is_flag=True, help=_RECURSIVE_HELP)
@_REPLACE
@_DRY_RUN
@_JSON
@click.pass_obj
def cp(
    cluster: ClusterAccess, sources: Sequence[str], target: str, recursive: bool, dry_run: bool, as_json: bool
) -> None:
    """Copy files and folders within the cluster.

    The copies keep their attributes, never expire, and overwrite existing files. Use put and get for local files, and
    copy for another cluster.
    """
    refuse_local_target(cluster, sources, target)
    with cluster.connected() as client:
        job = _Job(client, "copy", dry_run, as_json)
        selections = _aimed(client, job.select(sources, *_finders(recursive)), sources, target)
        _check_targets(client, selections, job.near_sources, moves=False)
        job.run(selections)


@click.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=complete_name)
@click.option("-r", "-R", "--recursive", is_flag=True, help=_RECURSIVE_HELP)
@click.option("-f", "--force", is_flag=True, help="Ignore names that don't exist.")
@_DRY_RUN
@_JSON
@click.pass_obj
def rm(
    cluster: ClusterAccess, names: Sequence[str], recursive: bool, force: bool, dry_run: bool, as_json: bool
) -> None:
    """Delete files and folders.

    rm -r test deletes the folder test/, never test2. A folder of up to 5,000 files is deleted atomically, and a larger
    one in batches. If the disk can't hold all the versions that a retention rule would keep, the files are deleted one
    at a time, for as long as they fit.
    """
    with cluster.connected() as client:
        job = _Job(client, "delete", dry_run, as_json)
        selections = job.select(names, *_finders(recursive), may_be_missing=force)
        for bucket in filter(is_bucket, (each.prefix for each in selections)):
            from fileserver.cli.fs_commands.files import left_behind  # noqa: PLC0415 - only buckets need these imports

            left_behind.warn_of_leftovers(client, bucket)
        job.run(selections)


@click.command()
@click.argument("folders", nargs=-1, required=True, metavar="FOLDER...", shell_complete=complete_name)
@click.option("-p", "--parents", "may_exist", is_flag=True, help="Don't fail if the folder already exists.")
@CHANGED_JSON
@click.pass_obj
def mkdir(cluster: ClusterAccess, folders: Sequence[str], may_exist: bool, as_json: bool) -> None:
    """Create empty folders.

    You don't need to create a folder before writing files to it. A folder created with mkdir remains after its last
    file is deleted.

    A top-level folder is a bucket. If an earlier bucket of that name has left a policy or lifecycle rules, mkdir
    removes them, which only an admin of the bucket may do.
    """
    for folder in folders:
        refuse_local_target(cluster, (), folder)
    with cluster.connected() as client:
        prefixes = [with_slash(_name(client, each)) for each in folders]
        selections = [_Selection(each, [each], each) for each in prefixes]
        _check_clashes(selections, _names_near_targets(client, selections, run(list_nearby(client.session, prefixes))))
        present = {*run(existing(client.session, {*prefixes, *map(bucket_of, prefixes)}))}
        wanted = []
        taken = []
        for prefix in prefixes:
            if bucket_of(prefix) not in present:
                from fileserver.cli.fs_commands.files import left_behind  # noqa: PLC0415 - as in rm

                left_behind.clear_name(client, bucket_of(prefix))
            if may_exist or prefix not in present:
                wanted.append(prefix)
            else:
                taken.append(prefix)
            present.update(folders_above(prefix))
        marked = _create_markers(client, wanted)
    taken += marked
    if not may_exist:
        for prefix in taken:
            warn(f"the folder {shown(prefix.decode(), sys.stderr)} exists: add -p to accept that")
    if as_json:
        print_json(changed=len(marked) < len(wanted))
    sys.exit(Exit.CONFLICT if taken and not may_exist else Exit.OK)


def _create_markers(client: Client, prefixes: Sequence[bytes]) -> list[bytes]:
    """Create the files that stand for folders, and return those that exist already. These keep their modes."""
    marked = []
    for start in range(0, len(prefixes), _TRANSACTION_FILES):
        batch = prefixes[start : start + _TRANSACTION_FILES]
        errors = run(client.session.change_each([Cas(prefix, b"", 0) for prefix in batch]))
        for prefix, error in zip(batch, errors, strict=True):
            if isinstance(error, VersionError):
                marked.append(prefix)
            elif error is not None:
                raise error
    return marked


# What the arguments stand for

Finder: TypeAlias = Callable[[Client, bytes], _Selection | None]


def _finders(recursive: bool) -> tuple[Finder, Finder]:
    return (_folder, _file) if recursive else (_file, _refuse_folder)


def _file(client: Client, name: bytes) -> _Selection | None:
    try:
        return _Selection(name, [name]) if not name.endswith(b"/") and client.exists(name) else None
    except DeniedError:  # A permission for conf/ doesn't include conf.
        if is_folder(client, name):
            return None
        raise


def _plain_names(client: Client, names: Sequence[bytes], nearby: Nearby) -> dict[bytes, bool]:
    """Return whether a file exists, for those names that certainly aren't folders. The others need a `Finder`."""
    candidates = [name for name in names if not name.endswith(b"/") and not is_too_long(name + b"/")]
    exists = {name: True for name in candidates if name in nearby.present and nearby.lacks(name + b"/")}
    # A listing can't tell a missing file from a forbidden one.
    unlisted = [name for name in candidates if name not in exists and name + b"/" not in nearby.present]
    files = run(client.session.ask_all([Stat(name) for name in unlisted]))
    folders = run(client.session.ask_all([ListFiles(name + b"/", limit=1) for name in unlisted]))
    for name, file, folder in zip(unlisted, files, folders, strict=True):
        if not isinstance(file, DeniedError) and not isinstance(folder, ClientError) and not files_in(folder):
            exists[name] = not isinstance(file, NoSuchFileError)
    return exists


def _folder(client: Client, name: bytes) -> _Selection | None:
    prefix = with_slash(name)
    files = [] if is_too_long(prefix) else files_in(whole_listing(client, ListFiles(prefix)))
    if not files:
        return None
    return _Selection(prefix, [name for name, _ in files], newest=max([file.version for _, file in files]))


def _refuse_folder(client: Client, name: bytes) -> None:
    if is_folder(client, name):
        raise BadRequestError(f"{name.decode()} is a folder: add -r to include all its files")


def _name(client: Client, argument: str) -> bytes:
    if not argument:
        raise BadRequestError("a name is empty, which would stand for all files: name a file or a folder")
    try:
        os.fsencode(argument).decode()
    except UnicodeDecodeError:
        raise BadRequestError("a name is not valid UTF-8") from None
    return find_name(client, argument, changes=True)


def _aimed(client: Client, selections: Sequence[_Selection], sources: Sequence[str], target: str) -> list[_Selection]:
    """Give each selection its target. Raises BadRequestError if a file would be lost."""
    name = _name(client, target)
    aimed = []
    for each in selections:
        if len(sources) > 1:
            goes_inside = True
        elif each.is_folder:  # As in rsync, a slash means the contents. So an interrupted command can be repeated.
            goes_inside = not sources[0].endswith("/") and is_folder(client, name)
        else:
            goes_inside = name.endswith(b"/") or (not _file(client, name) and is_folder(client, name))
        new = with_slash(name) + each.prefix.removesuffix(b"/").rpartition(b"/")[2] if goes_inside else name
        aimed.append(each._replace(target=with_slash(new) if each.is_folder else new))
    _check_overlap(aimed)
    return aimed


def _check_overlap(selections: Sequence[_Selection]) -> None:
    """Raise BadRequestError unless all old and new names differ, so that the order of the changes doesn't matter."""
    folders = [each.prefix for each in selections if each.is_folder]
    sources: set[bytes] = set()
    for each in selections:
        if each.target == each.prefix:
            raise BadRequestError(f"{each.prefix.decode()} is both the source and the target")
        if around := next(filter(each.target.startswith, folders), None):
            raise BadRequestError(f"the target {each.target.decode()} is inside the source {around.decode()}")
        if twice := sources.intersection(each.names):
            raise BadRequestError(f"{min(twice).decode()} is in two of the sources: name it once")
        sources.update(each.names)
    origins: dict[bytes, bytes] = {}
    for name, new in (pair for each in selections for pair in each.pairs()):
        if new in sources:
            raise BadRequestError(f"{name.decode()} would replace the source {new.decode()}: choose another target")
        if (other := origins.setdefault(new, name)) != name:
            raise BadRequestError(f"both {other.decode()} and {name.decode()} would become {new.decode()}")
        if is_too_long(new):
            raise BadRequestError(f"the new path of {name.decode()} would be longer than {PATH_BYTES_MAX} bytes")


def _check_targets(client: Client, selections: Sequence[_Selection], near_sources: Nearby, *, moves: bool) -> None:
    """Refuse a copy or a move that would cause a clash, or separate a SQLite database from its journal."""
    near_targets = run(list_nearby(client.session, [each.target for each in selections]))
    targets = {name: new for each in selections for name, new in each.pairs()}
    staying = _names_near_targets(client, selections, near_targets)
    if moves:
        staying -= targets.keys()
    _check_clashes(selections, staying)

    files = [each for each in selections if not each.is_folder]
    journals = journals_among((*targets, *staying))
    journals.update(filterfalse(near_targets.lacks, journals_around([each.target for each in files])))
    for journal in journals_around([each.prefix for each in files]):
        is_listable = database_of(journal) in near_sources.present  # A public file can be readable, but not listed.
        if not (is_listable and near_sources.lacks(journal)):
            journals.add(journal)
    run(check_within_cluster(client.session, targets, journals, moves=moves))


def _names_near_targets(client: Client, selections: Sequence[_Selection], nearby: Nearby) -> set[bytes]:
    """Return the files in the target folders, and those whose names clash with a target."""
    around = run(find_obstacles(client.session, [each.target for each in selections], nearby))
    # An empty folder brings nothing that could clash inside its target.
    targets = [each.target for each in selections if each.is_folder and each.names != [each.prefix]]
    present = {name for name in around if not name.endswith(b"/")}
    for folder in (*targets, *(around.keys() - present)):
        with suppress(DeniedError):
            present.update(file.name for file in client.scan(folder))
    return present


def _check_clashes(selections: Sequence[_Selection], staying: Set[bytes]) -> None:
    """End the program if a new file would get the name of a folder, or a new folder that of a file.

    The cluster allows that, but no local directory could hold both.
    """
    new = [new for each in selections for _, new in each.pairs()]
    if obstacles := obstacles_among(staying, new):
        obstacle = shown(min(obstacles).decode(), sys.stderr)
        is_tree = obstacle.endswith("/")
        flags = ["-r"] if is_tree else []
        command = command_line("rm", *flags, obstacle)
        what = "a folder, which a file can't replace" if is_tree else "a file, so it can't be a folder too"
        loss = "it and all its files" if is_tree else "it"
        fail(f"{obstacle.removesuffix('/')} is {what}: choose another name, or first delete {loss} with {command}")


# Making the changes


class _Job:
    """One run of a command."""

    def __init__(self, client: Client, action: Action, is_dry_run: bool, as_json: bool) -> None:
        self.near_sources = Nearby()
        """What `select` has listed."""
        self._client: Final = client
        self._action: Final = action
        self._is_dry_run: Final = is_dry_run
        self._as_json: Final = as_json
        self._may_be_missing = False
        self._are_files_vanishing = False
        self._done: Final[list[tuple[bytes, bytes]]] = []
        self._exit_status = Exit.OK

    def select(self, arguments: Sequence[str], *finders: Finder, may_be_missing: bool = False) -> list[_Selection]:
        """Return what the first successful finder finds for each argument. Report missing ones, and go on."""
        self._may_be_missing = may_be_missing
        names = [_name(self._client, each) for each in arguments]
        self.near_sources = run(list_nearby(self._client.session, names))
        exists = _plain_names(self._client, names, self.near_sources) if len(names) > 1 else {}
        selections = []
        for name in names:
            if name in exists:
                found = _Selection(name, [name]) if exists[name] else None
            else:
                found = next(filter(None, (find(self._client, name) for find in finders)), None)
            if found:
                selections.append(found)
            else:
                self._report_missing(name)
        return selections

    def run(self, selections: Sequence[_Selection]) -> None:
        """Make the changes, and end the program."""
        try:
            self._execute(selections)
        except ClientError as error:
            if not self._done:
                raise
            with suppress(OSError):
                self._list_done()
            total = sum(len(each.names) for each in selections)
            fail(f"only {len(self._done):,} of {total:,} files are done: {error}", Exit.PARTLY_DONE)
        self._list_done()
        sys.exit(self._exit_status)

    def _execute(self, selections: Sequence[_Selection]) -> None:
        if self._is_dry_run:
            self._done.extend(pair for each in selections for pair in each.pairs())
            return
        for are_folders, group in groupby(selections, attrgetter("is_folder")):
            if are_folders:
                for selection in group:
                    self._execute_folder(selection)
            else:
                pairs = [pair for each in group for pair in each.pairs()]
                for start in range(0, len(pairs), _TRANSACTION_FILES):
                    self._change_files(pairs[start : start + _TRANSACTION_FILES])

    def _change_files(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        """Change files with the outcome of doing so in turn: report the missing ones, and stop at any other error."""
        try:
            self._commit(pairs)
        except ClientError as error:
            if len(pairs) == 1 and isinstance(error, NoSuchFileError):
                ((name, _),) = pairs
                self._report_missing(name)
            elif len(pairs) > 1 and error.reason is Reason.ALLOWANCE_USED_UP:
                for pair in pairs:
                    self._change_files([pair])
            elif len(pairs) > 1 and isinstance(error, _REFUSALS):
                middle = len(pairs) // 2
                self._change_files(pairs[:middle])
                self._change_files(pairs[middle:])
            else:
                raise

    def _execute_folder(self, selection: _Selection) -> None:
        pairs = [*selection.pairs()]
        try:
            self._change_folder(selection, pairs)
        except ClientError as error:
            if error.reason is not Reason.ALLOWANCE_USED_UP:
                raise
            warn(f"disk space is short, so the files in {selection.prefix.decode()} are done one at a time")
            self._change_singly(pairs)

    def _change_folder(self, selection: _Selection, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        if self._action == "copy" or len(pairs) > BY_PREFIX_FILES_MAX:
            if len(pairs) > BY_PREFIX_FILES_MAX:
                warn(f"{selection.prefix.decode()} has {len(pairs):,} files: they are done in parts, not all at once")
            if self._action == "delete":
                self._delete_by_prefixes(selection, pairs)
            else:
                self._change_by_names(pairs)
        else:
            if self._action == "move":
                self._client.rename_all(selection.prefix, selection.target, allow_loss=True)  # `mv` has asked.
            else:
                self._client.delete_all(selection.prefix)
            self._done.extend(pairs)

    def _delete_by_prefixes(self, selection: _Selection, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        """Delete the listed files of a large folder. Where the cluster refuses their prefixes, name them."""
        start = 0
        for part in deleting_parts(selection.names, selection.newest):
            own = pairs[start : start + part.count]
            start += part.count
            try:
                run(self._client.session.call(Proposal(tuple(part.commands), is_transaction=True)))
            except ClientError as error:
                is_refused = isinstance(error, (*_REFUSALS, DeniedError, VersionError))
                if not is_refused and error.reason is not Reason.ALLOWANCE_USED_UP:
                    raise
                self._change_by_names(own)
            else:
                self._done.extend(own)

    def _change_by_names(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        for start in range(0, len(pairs), _TRANSACTION_FILES):
            self._change(pairs[start : start + _TRANSACTION_FILES])

    def _change_singly(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        """Change the remaining files in turn, so that the server knows how much space is left for each kept version."""
        done = {*self._done}
        for pair in pairs:
            if pair not in done:
                self._change([pair])

    def _change(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        """Change files of a folder, except for those that have gone since they were listed."""
        if not self._are_files_vanishing:
            with suppress(NoSuchFileError):
                self._commit(pairs)
                return
            if len(pairs) == 1:
                return
            # One missing file aborts a whole transaction, and more may expire before each further attempt.
            self._are_files_vanishing = True
        errors = run(self._client.session.change_each([self._command_for(name, new) for name, new in pairs]))
        self._done.extend(pair for pair, error in zip(pairs, errors, strict=True) if error is None)
        for error in errors:
            if error is not None and not isinstance(error, NoSuchFileError):
                raise error

    def _commit(self, pairs: Sequence[tuple[bytes, bytes]]) -> None:
        commands = tuple(self._command_for(name, new) for name, new in pairs)
        run(self._client.session.call(Proposal(commands, is_transaction=True)))
        self._done.extend(pairs)

    def _command_for(self, name: bytes, new: bytes) -> Command:
        match self._action:
            case "delete":
                return Delete(name)
            case "move":
                return Rename(name, new)
            case "copy":
                return Copy(name, new)

    def _list_done(self) -> None:
        """List the changes if that was asked for. This comes last, so that a closed pipe can't interrupt them."""
        if not (self._as_json or self._is_dry_run):
            return
        for name, new in self._done:
            names = {"name": name} if self._action == "delete" else {"name": name, "target": new}
            if self._as_json:
                print_json(action=self._action, **names)
            else:
                print_line(f"{self._action} {_shown_names([*names.values()])}")

    def _report_missing(self, name: bytes) -> None:
        if not self._may_be_missing:
            is_local = self._action != "delete" and os.path.lexists(path_of(name))
            hint = "; to upload the local one, use put" if is_local else ""
            warn(f"there is no such file or folder: {shown(name.decode(), sys.stderr)}{hint}")
            self._exit_status = Exit.NO_SUCH_FILE


def _shown_names(names: Sequence[bytes]) -> str:
    """Return names in one line. On a terminal they can contain spaces, so they are quoted there."""
    texts = [name.decode() for name in names]
    return " ".join(text if shown(text) == text else shlex.quote(shown(text)) for text in texts)
