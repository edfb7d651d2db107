"""Options that several benchmarks share."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from fileserver.cli.common import PathOption

directory_option: Final = click.option(
    "--dir",
    "directory",
    type=PathOption(path_type=Path, exists=True, file_okay=False),
    help="Where to keep the servers' data until the end.  [default: a temporary directory]",
)
