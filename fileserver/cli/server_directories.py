"""Find the directories of servers that a command line names."""

from __future__ import annotations

import re
from pathlib import Path

import click

from fileserver.cli.common import PathOption, fail
from fileserver.platforms import probes
from fileserver.systemd.ownership import handed_back

_SERVER = re.compile(r"server-([0-9]+)")


def directories_of(argument: Path | None, option: Path | None) -> list[Path]:
    """Return the named directory, or those of all servers in it. End the program if it has no server.

    It may be an argument, or the option ``--dir`` before or after the command. A service gets its files back
    when the command ends.
    """
    context = click.get_current_context()
    directory = argument or option or (None if context.parent is None else context.parent.params["directory"])
    if directory is None:
        raise click.UsageError("name the directory of a server, such as data/server-3")
    try:
        if not probes.is_dir(directory):
            fail(f"{directory}: there is no such directory")
    except PermissionError:
        fail(f"{directory}: Permission denied: run this with sudo, or as its owner")
    context.with_resource(handed_back(directory))
    return servers_in(directory) or [directory]


def servers_in(directory: Path) -> list[Path]:
    """Return the directories of servers in a directory, in the order of their ids."""
    found = [(int(match[1]), path) for path in directory.iterdir() if (match := _SERVER.fullmatch(path.name))]
    return [path for _, path in sorted(found)]


DIRECTORY = click.argument("argument", type=PathOption(path_type=Path), required=False, metavar="DIR")
DIRECTORY_OPTION = click.option(
    "--dir", "option", type=PathOption(path_type=Path), metavar="DIR", help="The same as the argument DIR."
)
