"""Finds out which files and directories the arguments of ``put`` and ``get`` stand for."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterable, Sequence
from os.path import abspath, basename, exists, isdir, realpath, split
from typing import NamedTuple

import click

from fileserver.cli.common import EXIT_UNUSABLE, fail
from fileserver.client import BadRequestError, NoSuchFileError
from fileserver.client.sync.paths import ancestors_of, as_folder, is_directory, is_plain, last_of
from fileserver.client.sync.remote import SyncClient
from fileserver.client.sync.transfer import Report, gathered, reason_for
from fileserver.model.names import path_of


class Ends(NamedTuple):
    """What is copied to or from one local directory; see `Transfer`."""

    directory: bytes
    roots: dict[bytes, bytes]


def local_sources(arguments: Sequence[bytes], report: Report) -> dict[bytes, bytes]:
    """Return the real path for each argument of ``put`` that exists. End the program if none does."""
    found, errors = {}, {}
    for argument in arguments:
        try:
            found[argument] = realpath(argument, strict=True)
        except OSError as error:
            errors[argument] = error
    for number, (argument, reason) in enumerate(errors.items(), 1):
        if not found and number == len(errors):
            status = 1 if isinstance(reason, FileNotFoundError) else EXIT_UNUSABLE
            fail(f"{os.fsdecode(argument)}: {reason_for(reason)}", status)
        report.failed(argument, reason_for(reason))
    return found


async def upload_one(client: SyncClient, local: bytes, real: bytes, path: bytes | None) -> list[Ends]:
    """Return what ``put`` does with one source."""
    name = basename(abspath(local))
    if isdir(real):
        ends = Ends(local, {b"": as_folder(name if path is None else path)})
    else:
        check_utf8(path or b"")
        if path is None or is_directory(path) or (not await client.has(path) and await client.has(path + b"/")):
            path = as_folder(path or b"") + name
        directory, file_name = split(real)
        ends = Ends(directory, {file_name: path})
    (target,) = ends.roots.values()
    await _check_folders(client, target)
    return [ends]


async def upload_several(client: SyncClient, sources: dict[bytes, bytes], path: bytes) -> list[Ends]:
    """Return what ``put`` does with several sources. Those in one directory are transferred together."""
    folder = as_folder(path)
    names = {local: basename(abspath(local)) for local in sources}
    _check_names(names.values())
    await _check_folders(client, folder)
    result: list[Ends] = []
    latest: dict[bytes, Ends] = {}
    for local, real in sources.items():
        (directory, name), slash = split(real), b"/" * isdir(real)
        if directory not in latest or name + slash in latest[directory].roots:  # Two links can lead to one file.
            latest[directory] = Ends(directory, {})
            result.append(latest[directory])
        latest[directory].roots[name + slash if name else b""] = folder + names[local] + slash
    return result


async def _check_folders(client: SyncClient, path: bytes) -> None:
    """Refuse a target that would make a folder next to a file of the same name, since ``get`` can't have both."""
    check_utf8(path)
    for folder in filter(None, (path, *ancestors_of(path))):
        if is_directory(folder) and folder != b"/" and await client.has(folder[:-1]) and not await client.has(folder):
            raise BadRequestError(f"{folder[:-1].decode()} is a file, not a folder: delete it, or choose another PATH")


async def warn_about_escapes(client: SyncClient, path: bytes, report: Report) -> None:
    """Point out a target of ``put`` that was probably copied from the output of ``ls``."""
    meant = path_of(path)
    if meant != path and await _found(client, path) is None and await _found(client, meant) is not None:
        report.warn(f"put takes paths, so {path.decode()} is new, and not the existing '{meant.decode()}'")


async def download_ends(
    client: SyncClient, arguments: Sequence[bytes], local: bytes | None, report: Report, *, follows: bool
) -> list[Ends]:
    """Return what ``get`` does. Missing sources are reported, unless all are missing."""

    async def find(argument: bytes) -> bytes | None:
        """An argument is a path, or else the name that another command has printed."""
        for path in dict.fromkeys((argument, path_of(argument))):
            if (found := await _found(client, path)) is not None:
                return found
        if not argument or (is_directory(argument) and (follows or len(arguments) == 1)):
            return argument
        if not is_directory(argument):
            await client.tree(argument + b"/", limit=1)  # This raises an error if the permission is what is missing.
        return None

    for argument in arguments:
        check_utf8(argument)
    found = dict(zip(arguments, await gathered(find, arguments), strict=True))
    paths = [*dict.fromkeys(path for path in found.values() if path is not None)]
    for missing in (argument for argument, path in found.items() if path is None):
        if follows or not paths:
            hint = "; to wait for a folder, end its path with /" if follows else ""
            raise NoSuchFileError(f"there is no such file or folder: {missing.decode()}{hint}")
        report.failed(missing, "there is no such file or folder")
    if len(arguments) > 1 and local is not None:
        if exists(local) and not isdir(local):
            raise click.UsageError(f"with several sources, LOCAL must be a directory, and {os.fsdecode(local)} isn't")
        _check_names(map(last_of, paths))
        return [Ends(local, {last_of(path) + b"/" * is_directory(path): path for path in paths})]
    (path,) = paths
    if is_directory(path):
        return [Ends(local or _local_name(path), {b"": path})]
    if local is None or local.endswith(b"/") or isdir(local):
        return [Ends(local or b".", {_local_name(path): path})]
    directory, name = split(local)
    return [Ends(directory or b".", {name: path})]


async def _found(client: SyncClient, path: bytes) -> bytes | None:
    """Return the file with this path, or else the folder with its slash."""
    for candidate in dict.fromkeys((path, as_folder(path))):
        if await client.has(candidate):
            return candidate
    return None


def _local_name(path: bytes) -> bytes:
    if not is_plain(name := last_of(path)):
        raise click.UsageError(f"no local name follows from {path.decode()!r}: add LOCAL")
    return name


def _check_names(names: Iterable[bytes]) -> None:
    for name, count in Counter(names).items():
        if not is_plain(name):
            raise click.UsageError("one of the sources has no name of its own: transfer that one by itself")
        if count > 1:
            raise click.UsageError(f"{count} sources have the name {os.fsdecode(name)}, and would replace each other")


def check_utf8(path: bytes) -> None:
    """Raise BadRequestError unless the cluster can have this path."""
    try:
        path.decode()
    except UnicodeDecodeError:
        raise BadRequestError(
            f"{path.decode('utf-8', 'backslashreplace')}: a path must be valid UTF-8; give another PATH"
        ) from None
