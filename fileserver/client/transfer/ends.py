"""Finds out which files and directories the arguments of ``put`` and ``get`` stand for."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from datetime import datetime
from functools import partial
from os.path import abspath, basename, dirname, exists, expanduser, expandvars, isdir, realpath, relpath, split
from shlex import quote

import attrs

from fileserver.client.arguments import When, check_when
from fileserver.client.errors import BadRequestError, NoSuchFileError, UnknownPastError
from fileserver.client.selection.clashes import ClashError, find_obstacles
from fileserver.client.selection.paths import as_folder, is_directory, is_plain, last_of, parent_of
from fileserver.client.selection.pattern_mistakes import (
    MistakenPatternError,
    check_sources,
    corrected,
    with_subdirectories,
)
from fileserver.client.transfer.local import Directory
from fileserver.client.transfer.parallel import gathered
from fileserver.client.transfer.preview import replaced_files
from fileserver.client.transfer.remote import Remote
from fileserver.client.transfer.report import Report
from fileserver.client.transfer.transfer import Rules, Transfer
from fileserver.model.names import name_of, path_of
from fileserver.platforms.local_names import may_be_short_name, why_forbidden, with_slashes


class UsageError(ValueError):
    """The arguments don't fit together. Nothing was changed."""


@attrs.frozen
class _Ends:
    """What is copied to or from one local directory; see `Transfer`."""

    directory: bytes
    roots: dict[bytes, bytes]
    parents: set[bytes] = attrs.Factory(set)
    """The directories in which the user has named the sources. A link can lead from there to `directory`."""


async def transfers_to_put(
    client: Remote,
    sources: Mapping[bytes, bytes],
    path: bytes | None,
    report: Report,
    rules: Rules,
    *,
    are_several: bool,
) -> list[Transfer]:
    """Return what ``put`` does. ``sources`` has the real path of each source that exists."""
    if path is not None and are_several:
        ends = await _put_several(client, sources, path)
    else:
        ends = [await _put_one(client, local, real, path) for local, real in sources.items()]
    if rules.deletes and b"" in ends[0].roots.values():
        raise UsageError("--delete would delete every other file of the cluster: name a folder")
    # A target with escapes was probably copied from the output of ``ls``.
    if path:
        meant = path_of(path)
        if meant != path and not await _found(client, path) and await _found(client, meant):
            report.warn(f"put takes paths, so {path.decode()} is new, and not the existing '{meant.decode()}'")
    return await _transfers(client, ends, report, rules)


async def transfers_to_get(
    client: Remote,
    arguments: Sequence[bytes],
    local: bytes | None,
    report: Report,
    rules: Rules,
    *,
    follows: bool,
    at: When | None = None,
    takes_names: bool = True,
) -> list[Transfer]:
    """Return what ``get`` does. Missing sources are reported, unless all are missing."""
    skipped: set[bytes] = set()
    when = None if at is None else check_when(at)

    async def find(argument: bytes) -> bytes | None:
        """An argument is a path, or else the name that another command has printed."""
        for path in dict.fromkeys((argument, path_of(argument) if takes_names else argument)):
            try:
                found = await _found_at(client, path, when, rules)
            except UnknownPastError as error:
                if rules.skips_unknown:
                    report.warn(f"skipped: {error}")
                elif len(arguments) == 1 or last_of(path) not in rules.exclusions:
                    raise
                skipped.add(argument)
                return None
            if found is not None:
                return found
        if when is not None:
            return None
        if not argument or (is_directory(argument) and (follows or len(arguments) == 1)):
            return argument
        return await _emptied_folder(client, argument, rules)

    for argument in arguments:
        _check_utf8(argument)
    found = {argument: path for argument, path in (await gathered(find, arguments)).items() if argument not in skipped}
    if not found:  # All sources are skipped as unknown.
        return []
    paths = [*dict.fromkeys(path for path in found.values() if path is not None)]
    for missing in (argument for argument, path in found.items() if path is None):
        if follows or not paths:
            hint = "" if client.shown_instant is None else f" at {client.shown_instant}"
            raise NoSuchFileError(f"there is no such file or folder: {missing.decode()}{hint}")
        report.failed(missing, "there is no such file or folder")
    (transfer,) = await _transfers(client, [_local_ends(paths, local, are_several=len(arguments) > 1)], report, rules)
    if local is None and (replaced := await replaced_files(transfer)):
        target = quote(os.fsdecode(transfer.directory.path))
        raise UsageError(
            f"get without a target would replace the local file {quote(os.fsdecode(min(replaced)))}: "
            f"to allow that, pass {target} as the target; for a file's content, use read"
        )
    return [transfer]


async def _transfers(client: Remote, ends: Sequence[_Ends], report: Report, rules: Rules) -> list[Transfer]:
    if rules.deletes and not any(is_directory(root) for each in ends for root in each.roots):
        raise UsageError("--delete is for directories and folders, not for single files")
    transfers = [Transfer(client, Directory(each.directory), each.roots, report, rules) for each in ends]

    async def list_paths() -> tuple[set[bytes], set[bytes]]:
        listed = [(path, each.rules.exclusions) for each in transfers for path in await _paths_for_patterns(each)]
        return {path for path, _ in listed}, {path for path, exclusions in listed if path not in exclusions}

    sources = {each.for_patterns(root) for each in transfers for root in each.roots if root.endswith(b"/")}
    try:
        transfers = [await _with_meant_patterns(each, end.parents) for each, end in zip(transfers, ends, strict=True)]
        await check_sources(rules.exclusions, sources, list_paths, report.warn)
    except MistakenPatternError as error:
        raise UsageError(str(error)) from None
    return transfers


async def _with_meant_patterns(transfer: Transfer, parents: Collection[bytes]) -> Transfer:
    """Correct mistaken patterns before anything is changed. Raises MistakenPatternError."""
    folders = {parent_of(path) if root else path for root, path in transfer.roots.items()}
    directories = {transfer.directory.path, *parents}
    warn = transfer.report.warn
    names = {last_of(root): last_of(path) for root, path in transfer.roots.items() if root}

    def is_top(path: bytes) -> bool:
        is_remote = not folders.isdisjoint((path, path_of(path)))
        return is_remote or realpath(expanduser(expandvars(path))) in map(realpath, directories)

    def place_of(directory: bytes) -> bytes:
        try:
            path = with_slashes(relpath(realpath(directory), realpath(transfer.directory.path))) + b"/"
        except ValueError:  # It is on another drive.
            return b""
        return transfer.for_patterns(path) if is_plain(path) and transfer.root_of(path) in transfer.roots else b""

    exclusions = await corrected(
        with_subdirectories(transfer.rules.exclusions, place_of, warn),
        [with_slashes(abspath(each)) for each in directories] + [*folders],
        is_top,
        partial(_paths_for_patterns, transfer),
        warn,
        [(real, names[real]) for real in names.keys() - names.values()],
    )
    return attrs.evolve(transfer, rules=attrs.evolve(transfer.rules, exclusions=exclusions))


async def _paths_for_patterns(transfer: Transfer) -> set[bytes]:
    """List both sides."""
    paths = (await transfer.remote_files(skips_unknown=True)).paths
    with closing(transfer.directory), suppress(OSError):  # The transfer itself reports an unusable directory.
        transfer.directory.open()
        tree = transfer.local_files()
        paths.update(tree.files, tree.excluded)
    return {*map(transfer.for_patterns, paths)}


async def _put_one(client: Remote, local: bytes, real: bytes, path: bytes | None) -> _Ends:
    """Return what ``put`` does with one source."""
    name = basename(abspath(local))
    if isdir(real):
        ends = _Ends(local, {b"": as_folder(name if path is None else path)})
    else:
        _check_utf8(path or b"")
        if path is None or is_directory(path) or (not await client.has(path) and await client.has(path + b"/")):
            path = as_folder(path or b"") + name
        directory, file_name = split(real)
        ends = _Ends(directory, {file_name: path})
    (target,) = ends.roots.values()
    await _check_folders(client, target)
    return ends


async def _put_several(client: Remote, sources: Mapping[bytes, bytes], path: bytes) -> list[_Ends]:
    """Return what ``put`` does with several sources. Those in one directory are transferred together."""
    folder = as_folder(path)
    names = {local: basename(abspath(local)) for local in sources}
    _check_names(names.values())
    await _check_folders(client, folder)
    result: list[_Ends] = []
    latest: dict[bytes, _Ends] = {}
    for local, real in sources.items():
        directory, name = split(real)
        slash = b"/" if isdir(real) else b""
        if directory not in latest or name + slash in latest[directory].roots:  # Two links can lead to one file.
            latest[directory] = _Ends(directory, {})
            result.append(latest[directory])
        root = name + slash if name else b""
        latest[directory].roots[root] = folder + names[local] + slash
        latest[directory].parents.add(dirname(abspath(local)))
    return result


async def _check_folders(client: Remote, path: bytes) -> None:
    """Refuse a target that would make a folder next to a file of the same name, since ``get`` can't have both."""
    _check_utf8(path)
    folder = name_of(path if is_directory(path) else parent_of(path))
    for obstacle in await find_obstacles(client.session, [folder]):
        raise ClashError(f"{path_of(obstacle).decode()} is a file, not a folder: move it away, or choose another PATH")


def _local_ends(paths: Sequence[bytes], local: bytes | None, *, are_several: bool) -> _Ends:
    """Return where ``get`` puts the sources that it has found."""
    if are_several and local is not None:
        if exists(local) and not isdir(local):
            raise UsageError(f"with several sources, LOCAL must be a directory, and {os.fsdecode(local)} isn't")
        _check_names(map(last_of, paths))
        return _Ends(local, {path.removeprefix(parent_of(path)): path for path in paths})
    (path,) = paths
    if is_directory(path):
        return _Ends(local or _directory_name(path), {b"": path})
    if local is None or with_slashes(local).endswith(b"/") or isdir(local):
        return _Ends(local or b".", {_local_name(path): path})
    directory, name = split(local)
    return _Ends(directory or b".", {name: path})


async def _found(client: Remote, path: bytes) -> bytes | None:
    """Return the file with this path, or else the folder with its slash."""
    for candidate in dict.fromkeys((path, as_folder(path))):
        if await client.has(candidate):
            return candidate
    return None


async def _emptied_folder(client: Remote, path: bytes, rules: Rules) -> bytes | None:
    """Return the folder that ``--delete`` mirrors although nothing has this path now, if there is one."""
    folder = as_folder(path)
    if path != folder:
        await client.list(name_of(folder), limit=1)  # The listing raises if a permission is missing.
    return folder if rules.deletes and await client.has_had_files(folder) else None


async def _found_at(client: Remote, path: bytes, when: int | datetime | None, rules: Rules) -> bytes | None:
    """Like `_found`, at an instant of the past if one is given. The client then shows that instant."""
    if when is None:
        return await _found(client, path)
    return await client.go_back(path, when, skips_unknown=rules.skips_unknown)


def _local_name(path: bytes) -> bytes:
    name = last_of(path)
    if not is_plain(name):
        raise UsageError(f"no local name follows from {path.decode()!r}: add LOCAL")
    return name


def _directory_name(folder: bytes) -> bytes:
    """Return the default target for a folder. It is opened like a path of the user's, so nothing checks it later."""
    name = _local_name(folder)
    why = why_forbidden(name)
    if may_be_short_name(name) and exists(name) and name not in os.listdir(b"."):
        why = "it is the short name of another local file"
    if why:
        raise UsageError(f"no local name follows from {folder.decode()!r} ({why}): add LOCAL")
    return name


def _check_names(names: Iterable[bytes]) -> None:
    for name, count in Counter(names).items():
        if not is_plain(name):
            raise UsageError("one of the sources has no name of its own: transfer that one by itself")
        if count > 1:
            raise UsageError(f"{count} sources have the name {os.fsdecode(name)}, and would replace each other")


def _check_utf8(path: bytes) -> None:
    """Raise BadRequestError unless the cluster can have this path."""
    try:
        path.decode()
    except UnicodeDecodeError:
        raise BadRequestError(
            f"{path.decode('utf-8', 'backslashreplace')}: a path must be valid UTF-8; give another PATH"
        ) from None
