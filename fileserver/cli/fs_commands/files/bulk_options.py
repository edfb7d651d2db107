"""The arguments and options that ``mv``, ``cp`` and ``rm`` share."""

from __future__ import annotations

from typing import Final

import click

from fileserver.cli.fs_commands.arguments import ExistingName, Target

SOURCES: Final = ExistingName(changes=True).argument("sources", nargs=-1, required=True, metavar="SOURCE...")
TARGET: Final = Target().argument("target")
RECURSIVE_HELP: Final = "Include folders and their contents."
REPLACE: Final = click.option("-f", "--force", is_flag=True, hidden=True, expose_value=False)
"""Accepted for those who type it. Targets are always replaced."""
DRY_RUN_HELP: Final = "Only list what would be done."
DRY_RUN: Final = click.option("--dry-run", is_flag=True, help=DRY_RUN_HELP)
"""For ``cp`` and ``mv``. It has no ``-n``, which other tools take for "don't overwrite"."""
JSON_LINES: Final = click.option(
    "--json", "as_json", is_flag=True, help="List what is done as JSON, one file per line."
)
TARGETS_HELP: Final = """\b
SOURCE TARGET   a/x becomes
a/x    b        b, or b/x if b is a folder
a/x    b/       b/x
a      b        b/x, or b/a/x if b is a folder
a/     b        b/x

With several sources, TARGET is a folder, and each source keeps its name inside it."""
