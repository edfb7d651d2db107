"""``bin/fs list``: list the files whose names begin with a prefix."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import click

from fileserver.cli.fs_commands.arguments import Prefix
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.files.listing import pages_of, print_as_json
from fileserver.cli.fs_commands.json_output import JSON
from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import is_terminal, visible
from fileserver.client.session import run
from fileserver.model.answers import FilePage
from fileserver.model.names import text_of
from fileserver.model.queries import ListFiles
from fileserver.protocol.replies import encode_listed_files


@click.command(cls=FileCommand, name="list")
@Prefix().argument("prefix", default="")
@JSON
@click.pass_obj
def list_files(cluster: ClusterAccess, prefix: bytes, as_json: bool) -> None:
    """List the files whose names begin with PREFIX.

    Each line shows a file's name, version, size in bytes, and seconds until expiry (0: never). On a terminal, the
    columns have headings and the name comes last.
    """
    with cluster.connected() as client:
        query = ListFiles(prefix, with_details=as_json, with_fates=as_json)
        with run(client.session.download(query)) as download:
            _print_pages(pages_of(download), as_json)


def _print_pages(pages: Iterator[FilePage], as_json: bool) -> None:
    files = (each for page in pages for each in page.files)
    if as_json:
        for page in pages:
            print_as_json(page.files, page.fates)
    elif is_terminal(sys.stdout):
        click.secho(f"{'version':>12}  {'bytes':>13}  {'expires':>10}  name", bold=True)
        for name, file in files:
            expires = f"in {file.exptime(0)} s" if file.deadline_us else "never"
            path = visible(shown(text_of(name)))
            print(f"{file.version:>12}  {file.size:>13,}  {expires:>10}  {path}")
    else:
        for page in pages:
            sys.stdout.buffer.write(encode_listed_files(page))
        sys.stdout.buffer.flush()
