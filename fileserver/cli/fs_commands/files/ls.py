"""``bin/fs ls``: list folders, as they are now or were at an instant."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from functools import lru_cache, partial
from itertools import islice
from operator import itemgetter
from typing import Final, NamedTuple

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.files.listing import (
    HUMAN_READABLE,
    Entry,
    look_up,
    print_as_json,
    print_line,
    report_missing,
    whole_listing,
)
from fileserver.cli.fs_commands.instants import AT, SKIP_UNKNOWN, absence, announce, report_skipped, skipped_if_unknown
from fileserver.cli.fs_commands.json_output import JSON, print_file_json
from fileserver.cli.fs_commands.spelling import folders_above, shown, with_slash
from fileserver.cli.terminal import is_terminal
from fileserver.cli.units import short_size
from fileserver.client import Client, DeniedError, GoneError, NoSuchFileError
from fileserver.client.history.past import check_known, is_folder_name, list_known, locate
from fileserver.client.session import pages_in, run, stored_files_on
from fileserver.host.process.exit_status import Exit
from fileserver.model.answers import Details, FilePage
from fileserver.model.files import FOLDER, MICROSECONDS, File, Name, as_file
from fileserver.model.keeping.kept import Fate
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListFiles
from fileserver.model.values import replace
from fileserver.protocol.details import format_date

_LINES_AT_ONCE: Final = 1000


class _Listing(NamedTuple):
    """What ``ls`` prints under one heading, as the server has sent it: converting to `FileInfo` would take as long."""

    prefix: bytes
    """Empty for the top level, and for files that were named themselves."""
    entries: list[Entry]
    fates: dict[Name, Fate]


@click.command(cls=FileCommand)
@ExistingName(past=itemgetter("deleted"), may_be_top=True).argument("folders", nargs=-1, metavar="[FOLDER]...")
@click.option("-l", "is_long", is_flag=True, help="Also show the size and the local time, and on a terminal the mode.")
@click.option("-R", "--recursive", is_flag=True, help="Also list everything below the folders.")
@click.option("-a", "-1", is_flag=True, hidden=True, expose_value=False)  # Accepted for compatibility with ls.
@click.option(
    "--deleted",
    is_flag=True,
    help="List the deleted files that still have a kept version, also in subfolders. -l shows when each was deleted.",
)
@AT
@SKIP_UNKNOWN
@HUMAN_READABLE
@JSON
@click.pass_obj
def ls(
    cluster: ClusterAccess,
    folders: Sequence[bytes],
    is_long: bool,
    recursive: bool,
    deleted: bool,
    at: int | datetime | None,
    skips_unknown: bool,
    is_short: bool,
    as_json: bool,
) -> None:
    """List the files and folders in a folder.

    Without FOLDER, list the top level. Folders end in /. If you list several folders, each gets a heading.
    """
    shows_modes = is_long and is_terminal(sys.stdout) and not as_json
    show = partial(_print_entries, is_long=is_long, is_short=is_short, as_json=as_json, shows_modes=shows_modes)
    if deleted:
        if at is not None or skips_unknown:
            raise click.UsageError("--deleted lists what is kept now, so it takes neither --at nor --skip-unknown")
        with cluster.connected() as client:
            is_complete = _list_deleted(client, folders, show, as_json=as_json)
        sys.exit(Exit.OK if is_complete else Exit.NO_SUCH_FILE)
    query = ListFiles(with_details=is_long or as_json or not recursive, with_folders=not recursive, with_fates=as_json)
    files = _Listing(b"", [], {})
    listings: list[_Listing] = []
    exit_status = Exit.OK
    with cluster.connected() as client:
        for name in folders or [b""]:
            version = None
            found = None
            if at is None:
                if (found := _entries(client, name, query)) is None:
                    report_missing(name)
                    exit_status = Exit.NO_SUCH_FILE
            else:
                with skipped_if_unknown(skips_unknown):
                    then = run(locate(client.session, name, at, prefers_folder=True, skips_unknown=skips_unknown))
                    if then.existed or not name:
                        version = then.instant.version
                        found = _earlier_entries(client, then.name, recursive, version, skips_unknown)
                        announce(then.instant)
                    else:
                        warn(shown(str(absence(name, then.instant)), sys.stderr))
                        exit_status = Exit.NO_SUCH_FILE
            if found is None:
                continue
            if shows_modes and not recursive:
                found.entries[:] = [_with_attributes(client, each, version) for each in found.entries]
            if name and not found.prefix:
                files.entries.extend(found.entries)
                files.fates.update(found.fates)
            else:
                listings.append(found)
    show(files)
    _print_folders(listings, show, has_headings=len(folders) > 1 and not as_json, is_first=not files.entries)
    sys.exit(exit_status)


def _print_folders(
    listings: Iterable[_Listing], show: Callable[[_Listing], None], *, has_headings: bool, is_first: bool
) -> None:
    for index, listing in enumerate(listings):
        if has_headings:
            if index or not is_first:
                print_line("")
            print_line(f"{shown(listing.prefix.decode())}:")
        show(listing)


def _list_deleted(client: Client, names: Sequence[bytes], show: Callable[[_Listing], None], *, as_json: bool) -> bool:
    """Print deleted files while they arrive. Return whether each argument is, or was, a file or a folder.

    With several arguments, the lines have whole names instead of headings.
    """
    from fileserver.client.history.all_versions import PAGE_VERSIONS, deleted_files  # noqa: PLC0415 - it takes time

    is_complete = True
    for name in names or [b""]:
        found = deleted_files(client.session, name)
        if found is None:
            report_missing(name)
            is_complete = False
            continue
        prefix = with_slash(name) if name and len(names) == 1 else b""
        while page := [*islice(found, PAGE_VERSIONS)]:
            if as_json:
                for each in page:
                    author = each.client.decode() or None
                    replaced = format_date(each.replaced_us)
                    print_file_json(each.name, each.file, each.fate, client=author, kept=True, replaced=replaced)
            else:
                show(_Listing(prefix, [(it.name, it.file._replace(modified_us=it.replaced_us)) for it in page], {}))
    return is_complete


def _print_entries(listing: _Listing, *, is_long: bool, is_short: bool, as_json: bool, shows_modes: bool) -> None:
    prefix, entries, fates = listing
    if as_json:
        for start in range(0, len(entries), _LINES_AT_ONCE):
            print_as_json(entries[start : start + _LINES_AT_ONCE], fates)
        return
    lines = [name.removeprefix(prefix).decode() for name, _ in entries]
    if is_terminal(sys.stdout):  # Programs get the names unchanged.
        lines = [*map(shown, lines)]
    if is_long:
        format_size = short_size if is_short else str
        sizes = [format_size(size) if version else "-" for _, (version, _, size, _, _, _, _) in entries]
        dates = [_date_column(modified_us) for _, (_, _, _, _, _, modified_us, _) in entries]
        width = max(map(len, sizes), default=0)
        lines = [f"{size.rjust(width)}  {date}  {line}" for size, date, line in zip(sizes, dates, lines, strict=True)]
    if shows_modes:
        lines = [f"{_mode(as_file(file)):<10}  {line}" for (_, file), line in zip(entries, lines, strict=True)]
    for start in range(0, len(lines), _LINES_AT_ONCE):
        print_line(*lines[start : start + _LINES_AT_ONCE])


@lru_cache(maxsize=256)  # The files of one transaction share their date.
def _date_column(date_us: int) -> str:
    date = _local_seconds(date_us // MICROSECONDS) if date_us > 0 else "-"
    return date.ljust(19)


@lru_cache(maxsize=256)
def _local_seconds(seconds: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(seconds))


def _entries(client: Client, name: bytes, query: ListFiles) -> _Listing | None:
    """Return the entries of a folder, or else the file of this name, or else None."""
    prefix = with_slash(name) if name else b""
    pages = [] if is_too_long(prefix) else pages_in(whole_listing(client, replace(query, prefix=prefix)))
    if not name or any(page.files for page in pages):
        return _below(prefix, pages, recursive=not query.with_folders)
    with suppress(NoSuchFileError):
        return _one_file(look_up(client, name))
    return None


def _earlier_entries(client: Client, name: bytes, recursive: bool, version: int, skips_unknown: bool) -> _Listing:
    """Like `_entries`, for a file or folder that existed at a version."""
    if not is_folder_name(name):
        return _one_file(look_up(client, name, version))
    listed = run(list_known(client.session, ListFiles(name, with_folders=not recursive), version))
    report_skipped(run(check_known(client.session, name, version, skips=skips_unknown)))
    return _below(name, pages_in(listed), recursive=recursive)


def _one_file(details: Details) -> _Listing:
    return _Listing(b"", [(details.name, details.file)], {details.name: details.fate})


def _below(prefix: bytes, pages: Sequence[FilePage], *, recursive: bool) -> _Listing:
    entries = [each for each in stored_files_on(pages) if each[0] != prefix]  # The marker is the folder itself.
    fates = {name: fate for page in pages for name, fate in page.fates.items()}
    return _Listing(prefix, _with_folders(prefix, entries) if recursive else entries, fates)


def _with_folders(prefix: bytes, files: Sequence[Entry]) -> list[Entry]:
    """Return the files below a prefix, with an entry for each folder ahead of its files."""
    entries: list[Entry] = []
    folders = {prefix}
    for entry in files:
        name, file = entry
        if name[: name.rfind(b"/") + 1] not in folders:  # Otherwise those above it are there too.
            for relative in folders_above(name[len(prefix) :]):
                if (folder := prefix + relative) not in folders:  # A folder's own file is the first one in it.
                    folders.add(folder)
                    own = FOLDER._replace(attributes=as_file(file).attributes) if name == folder else FOLDER
                    entries.append((folder, own))
        if name not in folders:
            entries.append(entry)
    return entries


def _with_attributes(client: Client, entry: Entry, at: int | None) -> Entry:
    """Give a folder the attributes of its own file, which the listing of its parent lacks."""
    name, stored = entry
    file = as_file(stored)
    if not file.version:
        with suppress(NoSuchFileError, DeniedError, GoneError):
            return name, file._replace(attributes=look_up(client, name, at).file.attributes)
    return entry


def _mode(file: File) -> str:
    from fileserver.model.attributes.metadata import shown_mode  # noqa: PLC0415 - only ls -l needs it

    is_folder = not file.version
    return shown_mode(dict(file.attributes), is_folder=is_folder) or ("d" if is_folder else "-")
