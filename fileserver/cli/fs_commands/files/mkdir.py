"""``bin/fs mkdir``: create empty folders."""

from __future__ import annotations

import sys
from collections.abc import Sequence

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.arguments import Target
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.bulk_job import TRANSACTION_FILES
from fileserver.cli.fs_commands.files.selection import SelectedFiles, check_clashes, names_near_targets
from fileserver.cli.fs_commands.json_output import print_json
from fileserver.cli.fs_commands.spelling import folders_above, shown, with_slash
from fileserver.cli.outcome import CHANGED_JSON
from fileserver.client import Client, VersionError
from fileserver.client.selection.clashes import existing
from fileserver.client.selection.nearby import list_nearby
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model.commands import Cas


@click.command()
@Target().argument("folders", nargs=-1, required=True, metavar="FOLDER...")
@click.option("-p", "--parents", "may_exist", is_flag=True, help="Don't fail if the folder already exists.")
@CHANGED_JSON
@click.pass_obj
def mkdir(cluster: ClusterAccess, folders: Sequence[bytes], may_exist: bool, as_json: bool) -> None:
    """Create empty folders.

    You don't need to create a folder before writing files to it. A folder created with mkdir remains after its last
    file is deleted.
    """
    with cluster.connected() as client:
        prefixes = [with_slash(each) for each in folders]
        selections = [SelectedFiles(each, [each], each) for each in prefixes]
        check_clashes(selections, names_near_targets(client, selections, run(list_nearby(client.session, prefixes))))
        present = {*run(existing(client.session, {*prefixes}))}
        wanted = []
        taken = []
        for prefix in prefixes:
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
    for start in range(0, len(prefixes), TRANSACTION_FILES):
        batch = prefixes[start : start + TRANSACTION_FILES]
        errors = run(client.session.change_each([Cas(prefix, b"", 0) for prefix in batch]))
        for prefix, error in zip(batch, errors, strict=True):
            if isinstance(error, VersionError):
                marked.append(prefix)
            elif error is not None:
                raise error
    return marked
