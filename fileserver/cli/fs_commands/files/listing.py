"""The commands of ``bin/fs`` that list and describe files: ``ls``, ``list``, ``info`` and ``stat``."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress

import click

from fileserver.cli.fs_commands.completion import complete_name
from fileserver.cli.fs_commands.connection import bulk_client, connected
from fileserver.cli.fs_commands.errors import explained_errors
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.json_output import JSON, fields_of, print_json
from fileserver.cli.terminal import is_terminal, one_line, visible
from fileserver.client import Client, FileInfo, NoSuchFileError, UnsupportedError
from fileserver.client.arguments import encode_name, encode_prefix
from fileserver.client.bulk import BulkClient
from fileserver.client.results import described
from fileserver.protocol.replies import encode_listed_files


@click.command(cls=FileCommand)
@click.argument("folder", default="", shell_complete=complete_name)
@click.option("-l", "is_long", is_flag=True, help="Also show the size in bytes and the local time of the last change.")
@JSON
@click.pass_context
def ls(context: click.Context, folder: str, is_long: bool, as_json: bool) -> None:
    """List the files and folders in a folder.

    Without FOLDER, list the top level. Folders end in /. For everything below a folder, use list.
    """
    with connected(context) as client:
        prefix, entries = _entries(client, encode_prefix(os.fsencode(folder)))
    width = max((len(str(each.size_bytes)) for each in entries), default=0)
    for entry in entries:
        if as_json:
            print_json(**fields_of(entry))
            continue
        line = entry.name.removeprefix(prefix).decode()
        if is_long:
            modified = f"{entry.modified.astimezone():%Y-%m-%d %H:%M:%S}" if entry.modified else "-"
            line = f"{'-' if entry.is_folder else entry.size_bytes:>{width}}  {modified:<19}  {line}"
        print_line(line)


def _entries(client: Client, name: bytes) -> tuple[bytes, Sequence[FileInfo]]:
    """Return the prefix of a folder and its entries, or else no prefix and the file of this name."""
    prefix = name and name.removesuffix(b"/") + b"/"
    if (entries := client.dir(prefix)) or not name:
        return prefix, [each for each in entries if each.name != prefix]  # That file stands for the folder itself.
    with suppress(NoSuchFileError):
        return b"", [client.info(name)]
    hint = "; ls without a name lists the top level" if name in {b"/", b"."} else ""
    raise NoSuchFileError(f"there is no such file or folder: {name.decode()}{hint}")


def print_line(text: str) -> None:
    """Print a line with names in UTF-8, whatever the locale."""
    sys.stdout.buffer.write(f"{one_line(text, sys.stdout)}\n".encode())


@click.command(cls=FileCommand, name="list")
@click.argument("prefix", default="", shell_complete=complete_name)
@JSON
@click.pass_context
def list_files(context: click.Context, prefix: str, as_json: bool) -> None:
    """List the files whose names begin with PREFIX.

    Each file has a line with its name, its version, its size in bytes, and the seconds until it expires (0: never). On
    a terminal there are headings, and the name comes last.
    """
    with explained_errors(), bulk_client(context) as client:
        if as_json:
            _list_as_json(client, os.fsencode(prefix))
            return
        pages = client.listing(os.fsencode(prefix))
        if not is_terminal(sys.stdout):
            for page in pages:
                sys.stdout.buffer.write(encode_listed_files(page))
            sys.stdout.buffer.flush()
            return
        click.secho(f"{'version':>12}  {'bytes':>13}  {'expires':>10}  name", bold=True)
        for name, file in (each for page in pages for each in page.files):
            expires = f"in {file.exptime(0)} s" if file.deadline_us else "never"
            print(f"{file.version:>12}  {file.size:>13,}  {expires:>10}  {visible(name.decode('utf-8', 'replace'))}")


def _list_as_json(client: BulkClient, prefix: bytes) -> None:
    try:
        pages = client.listing(prefix, with_details=True)
    except UnsupportedError:
        pages = client.listing(prefix)
    for page in pages:
        for name, file in page.files:
            print_json(**fields_of(described(name, file)))


@click.command(cls=FileCommand)
@click.argument("name", shell_complete=complete_name)
@JSON
@click.pass_context
def info(context: click.Context, name: str, as_json: bool) -> None:
    """Describe a file, with its date and attributes."""
    with connected(context) as client:
        file = describe(client, os.fsencode(name))
    if as_json:
        print_json(**fields_of(file))
        return
    rows = [
        ("name", file.text_name),
        ("path", file.path),
        ("version", file.version),
        ("size", f"{file.size_bytes} bytes"),
        ("modified", f"{file.modified.astimezone():%Y-%m-%d %H:%M:%S %z}" if file.modified else "unknown"),
        ("expires", f"in {file.expires_in_seconds} s" if file.expires_in_seconds else "never"),
        *(("attribute", f"{key}={text}") for key, text in file.attributes.items()),
    ]
    for label, value in rows:
        print_line(f"{label:<9}  {value}")


@click.command(cls=FileCommand)
@click.argument("name", shell_complete=complete_name)
@JSON
@click.pass_context
def stat(context: click.Context, name: str, as_json: bool) -> None:
    """Print a file's version, size and expiry.

    The size is in bytes, and the expiry is the number of seconds that are left (0: the file never expires).
    """
    with connected(context) as client:
        if as_json:
            print_json(**fields_of(describe(client, os.fsencode(name))))
        else:
            file = client.stat(os.fsencode(name))
            print(file.version, file.size_bytes, file.expires_in_seconds)


def describe(client: Client, name: bytes) -> FileInfo:
    """Return what is known about a file. A server of release 0.2.0 knows no date and no attributes."""
    try:
        return client.info(name)
    except UnsupportedError:
        file = client.stat(name)
        return FileInfo(encode_name(name), file.version, file.size_bytes, file.expires_in_seconds, None, {})
