"""``bin/fs du``: how much content folders hold."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Sequence

import click

from fileserver.cli.common import PlainNumber
from fileserver.cli.fs_commands.completion import complete_name
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.files.listing import HUMAN_READABLE, pages_of, print_line, report_missing
from fileserver.cli.fs_commands.json_output import JSON, print_json
from fileserver.cli.fs_commands.spelling import find_name, folders_above, is_folder, shown, with_slash
from fileserver.cli.units import short_size
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model.names import AFTER_ALL_PATHS, path_of
from fileserver.model.queries import ListFiles


@click.command(cls=FileCommand)
@click.argument("folders", nargs=-1, metavar="[FOLDER]...", shell_complete=complete_name)
@click.option("-s", "--summarize", is_flag=True, help="Show only the total of each FOLDER.")
@click.option("-d", "--max-depth", type=PlainNumber(), metavar="N", help="Show only N levels of folders below FOLDER.")
@HUMAN_READABLE
@JSON
@click.pass_obj
def du(
    cluster: ClusterAccess,
    folders: Sequence[str],
    summarize: bool,
    max_depth: int | None,
    is_short: bool,
    as_json: bool,
) -> None:
    """Show the size of a folder and of each folder below it.

    Each line shows a folder's total size in bytes, a tab, and its name. The grand total comes last. Without FOLDER, it
    covers the whole cluster, shown as ''. As with quotas, a copy counts in full even though it shares the original's
    content. Kept versions count only towards quotas; keep shows their size.
    """

    def show(name: bytes, size_bytes: int, files: int) -> None:
        if as_json:
            print_json(name=name, path=path_of(name), size=size_bytes, files=files)
        else:
            sys.stdout.buffer.write(f"{short_size(size_bytes) if is_short else size_bytes}\t".encode())
            print_line(shown(name.decode()) or "''")

    exit_status = Exit.OK
    with cluster.connected() as client:
        for argument in folders or [""]:
            name = find_name(client, argument) if argument else b""
            if not name or is_folder(client, name):
                for row in _add_up(client, name and with_slash(name), 0 if summarize else max_depth):
                    show(*row)
            elif client.exists(name):
                show(name, client.stat(name).size_bytes, 1)
            else:
                report_missing(name)
                exit_status = Exit.NO_SUCH_FILE
    sys.exit(exit_status)


def _add_up(client: Client, prefix: bytes, max_depth: int | None) -> list[tuple[bytes, int, int]]:
    """Return each folder with its bytes and files at one instant. A folder comes after those that it contains."""
    sizes = Counter({prefix: 0})
    files = Counter[bytes]()
    with run(client.session.download(ListFiles(prefix))) as listing:
        for name, file in (each for page in pages_of(listing) for each in page.files):
            for relative in b"", *folders_above(name[len(prefix) :])[:max_depth]:
                sizes[prefix + relative] += file.size
                if not name.endswith(b"/"):
                    files[prefix + relative] += 1
    ordered = sorted(sizes, key=lambda folder: path_of(folder) + AFTER_ALL_PATHS)
    return [(folder, sizes[folder], files[folder]) for folder in ordered]
