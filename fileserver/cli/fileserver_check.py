"""``bin/fileserver check``: look for damage in the files of servers that don't run."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

import click

from fileserver.cli.common import advise, explain, fail
from fileserver.cli.fileserver_check_config import why_unusable
from fileserver.cli.server_directories import DIRECTORY, DIRECTORY_OPTION, directories_of
from fileserver.cli.terminal import visible
from fileserver.host.process.exit_status import Exit
from fileserver.server.directory import data_loss
from fileserver.server.directory.check import DirectoryContents
from fileserver.server.directory.check import check as check_directory
from fileserver.setup.directory import AUTHORITY_KEY_NAME, CONFIG_NAME
from raftnode.storage.errors import Corrupt, DirectoryInUse, SnapshotCorrupt, StorageError

WHAT_TO_DO: Final = (
    "Too little is left to say more. If the cluster has other servers, start this one: it gets everything from them. "
    "Otherwise restore a backup."
)
INVARIANT_ADVICE: Final = (
    "This points to a bug, not to a damaged disk. Keep a copy of the directory, and report this message."
)
CONFIGURATION_ADVICE: Final = (
    "Correct or restore that file. Until then, the server can't start or can't renew its certificate. All servers have "
    "the same ca.pem and ca.key."
)
CONTENT_ADVICE: Final = (
    "Just start the server, and run {verify}: the server then fetches these files from the others. If no "
    "running server has them, copy the files with the same names from another server's content/. Otherwise write these "
    "paths again from a backup, or delete them. Either gives up their latest content, so first start any server that "
    "is down."
)


@click.command()
@DIRECTORY
@DIRECTORY_OPTION
def check(argument: Path | None, option: Path | None) -> None:
    """Check a stopped server's files for corruption.

    DIR is a server's directory, or the parent of several. Nothing is changed. All content is read, which can take a
    while. To find the most up-to-date server, compare the last entries: the highest term wins, then the highest number.

    Exit status: 0 if no file is damaged, 1 otherwise, and 2 if a server is running or DIR contains no server data.
    """
    is_damaged = False
    for directory in directories_of(argument, option):
        try:
            contents = check_directory(directory)
        except DirectoryInUse as error:
            fail(f"{error}: stop it first, or compare running servers with quintet-fs verify")
        except (StorageError, OSError) as error:
            is_damaged = True
            why = explain(error) if isinstance(error, OSError) else str(error)
            print(f"{directory}: {'DAMAGED' if isinstance(error, Corrupt) else 'UNUSABLE'}\n  {why}")
            if isinstance(error, Corrupt):
                print(f"  {WHAT_TO_DO}")
            continue
        if contents is None:
            fail(f"{directory} has no files of a server")
        is_damaged |= bool(contents.is_catching_up or contents.harmless_damage or contents.damaged_state)
        is_damaged |= bool(contents.damaged_content or contents.broken_invariant)
        _describe(directory, contents)
        is_damaged |= not _check_configuration(directory, contents.server_id)
    sys.exit(Exit.FAILED if is_damaged else Exit.OK)


def _check_configuration(directory: Path, server_id: int) -> bool:
    """Report if the configuration beside a server's directory can't be used, and return whether it can."""
    config_file = directory.absolute().parent / CONFIG_NAME
    is_prepared = os.path.exists(config_file.with_name(AUTHORITY_KEY_NAME))
    why = why_unusable(config_file, server_id) if is_prepared or os.access(config_file, os.R_OK) else None
    if why is not None:
        print(f"{config_file.parent}: the configuration is UNUSABLE\n  {why}\n  {CONFIGURATION_ADVICE}")
    return why is None


def _describe(directory: Path, contents: DirectoryContents) -> None:
    """Print what a server can start from."""
    if contents.is_catching_up:
        _describe_loss(directory, contents)
        return
    if contents.damaged_content:
        state = "content is DAMAGED"
    elif any(isinstance(error, SnapshotCorrupt) for error in contents.harmless_damage):
        state = "one snapshot is DAMAGED"
    elif contents.harmless_damage:
        state = "an unneeded part of the log is DAMAGED"
    elif contents.damaged_state:
        state = "a state file is DAMAGED"
    elif contents.broken_invariant:
        state = "INCONSISTENT"
    else:
        state = "intact"
    print(f"{directory}: {state}; {contents}")
    if contents.broken_invariant:
        print(f"  {contents.broken_invariant}\n  {INVARIANT_ADVICE}")
    for damage in contents.damaged_content:
        print(f"  {damage.file}: {damage.why}")
        for path in damage.paths:
            print(f"    part of {visible(path)}")
        if damage.is_in_log:
            print("    The log still has this content: remove the damaged file, and the server writes it again.")
    if not all(damage.is_in_log for damage in contents.damaged_content):
        advise(f"  {CONTENT_ADVICE.format(verify='quintet-fs verify')}")
    for error in (*contents.harmless_damage, *contents.damaged_state):
        print(f"  {error}\n  The server doesn't need it, and replaces it: just start the server.")
    if contents.torn is not None:
        print(
            f"  {contents.torn.path} ends with an incomplete record, as after a crash. It was never acknowledged, and "
            "the server drops it."
        )


def _describe_loss(directory: Path, contents: DirectoryContents) -> None:
    """Print what a server has lost, and what happens when it starts."""
    print(f"{directory}: DAMAGED")
    loss = contents.loss
    if loss is None:
        print("  The server has lost changes, and hasn't caught up since.")
    else:
        print(f"  {loss.damage}\n  {data_loss.what_is_lost(loss)}")
    print(f"  What is left: {contents}")
    if contents.has_peers:
        advise(f"  Just start it. {data_loss.advice_with_peers(directory)}")
    else:
        advise(f"  {data_loss.advice_without_peers(directory)}")
