"""Finds the files that the arguments of ``mv``, ``cp``, ``rm`` and ``mkdir`` stand for, and checks their targets."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence, Set
from contextlib import suppress
from itertools import filterfalse
from typing import NamedTuple, TypeAlias

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.files.listing import whole_listing
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.spelling import is_folder, shown, with_slash
from fileserver.client import BadRequestError, Client, ClientError, DeniedError, NoSuchFileError
from fileserver.client.selection.clashes import find_obstacles, obstacles_among
from fileserver.client.selection.journals import check_within_cluster, journals_among, journals_around
from fileserver.client.selection.nearby import Nearby, list_nearby
from fileserver.client.session import files_in, run
from fileserver.model.files import PATH_BYTES_MAX
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListFiles, Stat
from fileserver.model.sqlite_files import database_of


class SelectedFiles(NamedTuple):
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
        """Whether the argument names a folder."""
        return self.prefix.endswith(b"/")

    def pairs(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield each name with its new name."""
        return ((name, self.target + name[len(self.prefix) :]) for name in self.names)


Finder: TypeAlias = Callable[[Client, bytes], SelectedFiles | None]


def finders_for(recursive: bool) -> tuple[Finder, Finder]:
    """Return the finders of ``cp`` and ``rm``, in the order in which to try them."""
    return (select_folder, select_file) if recursive else (select_file, _refuse_folder)


def select_file(client: Client, name: bytes) -> SelectedFiles | None:
    """Return the file with this name, if there is one."""
    try:
        return SelectedFiles(name, [name]) if not name.endswith(b"/") and client.exists(name) else None
    except DeniedError:  # A permission for conf/ doesn't include conf.
        if is_folder(client, name):
            return None
        raise


def plain_names(client: Client, names: Sequence[bytes], nearby: Nearby) -> dict[bytes, bool]:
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


def select_folder(client: Client, name: bytes) -> SelectedFiles | None:
    """Return the files in the folder with this name; None if it has none."""
    prefix = with_slash(name)
    files = [] if is_too_long(prefix) else files_in(whole_listing(client, ListFiles(prefix)))
    if not files:
        return None
    return SelectedFiles(prefix, [name for name, _ in files], newest=max([file.version for _, file in files]))


def _refuse_folder(client: Client, name: bytes) -> None:
    if is_folder(client, name):
        raise BadRequestError(f"{name.decode()} is a folder: add -r to include all its files")


def with_targets(
    client: Client, selections: Sequence[SelectedFiles], sources: Sequence[bytes], name: bytes
) -> list[SelectedFiles]:
    """Give each selection its target, in or at ``name``. Raises BadRequestError if a file would be lost."""
    aimed = []
    for each in selections:
        if len(sources) > 1:
            goes_inside = True
        elif each.is_folder:  # As in rsync, a slash means the contents. So an interrupted command can be repeated.
            goes_inside = not sources[0].endswith(b"/") and is_folder(client, name)
        else:
            goes_inside = name.endswith(b"/") or (not select_file(client, name) and is_folder(client, name))
        new = with_slash(name) + each.prefix.removesuffix(b"/").rpartition(b"/")[2] if goes_inside else name
        aimed.append(each._replace(target=with_slash(new) if each.is_folder else new))
    _check_overlap(aimed)
    return aimed


def _check_overlap(selections: Sequence[SelectedFiles]) -> None:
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


def check_targets(client: Client, selections: Sequence[SelectedFiles], near_sources: Nearby, *, moves: bool) -> None:
    """Refuse a copy or a move that would cause a clash, or separate a SQLite database from its journal."""
    near_targets = run(list_nearby(client.session, [each.target for each in selections]))
    targets = {name: new for each in selections for name, new in each.pairs()}
    staying = names_near_targets(client, selections, near_targets)
    if moves:
        staying -= targets.keys()
    check_clashes(selections, staying)

    files = [each for each in selections if not each.is_folder]
    journals = journals_among((*targets, *staying))
    journals.update(filterfalse(near_targets.lacks, journals_around([each.target for each in files])))
    for journal in journals_around([each.prefix for each in files]):
        is_listable = database_of(journal) in near_sources.present  # A public file can be readable, but not listed.
        if not (is_listable and near_sources.lacks(journal)):
            journals.add(journal)
    run(check_within_cluster(client.session, targets, journals, moves=moves))


def names_near_targets(client: Client, selections: Sequence[SelectedFiles], nearby: Nearby) -> set[bytes]:
    """Return the files in the target folders, and those whose names clash with a target."""
    around = run(find_obstacles(client.session, [each.target for each in selections], nearby))
    # An empty folder brings nothing that could clash inside its target.
    targets = [each.target for each in selections if each.is_folder and each.names != [each.prefix]]
    present = {name for name in around if not name.endswith(b"/")}
    for folder in (*targets, *(around.keys() - present)):
        with suppress(DeniedError):
            present.update(file.name for file in client.scan(folder))
    return present


def check_clashes(selections: Sequence[SelectedFiles], staying: Set[bytes]) -> None:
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
