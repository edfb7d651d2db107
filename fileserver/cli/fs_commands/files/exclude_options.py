"""The options ``--exclude`` and ``--exclude-from``, which a command receives together as ``patterns``."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase
from functools import wraps
from os.path import expanduser
from typing import TYPE_CHECKING, Any

import click

from fileserver.cli.common import fail
from fileserver.config.text_files import decode_text

if TYPE_CHECKING:
    from fileserver.client.selection.exclusions import IgnoreFile


def with_patterns(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add both options. The files' patterns come first, so that ``--exclude`` has the last word."""

    @click.option(
        "--exclude",
        "patterns",
        metavar="PATTERN",
        multiple=True,
        help="Skip paths that match this .gitignore-style pattern. Can be repeated.",
    )
    @click.option(
        "--exclude-from",
        "files",
        metavar="FILE",
        type=click.Path(readable=False),
        multiple=True,
        help="Read exclude patterns from a file, one per line; - is standard input. Can be repeated.",
    )
    @wraps(command)
    def combined(*arguments: Any, patterns: Sequence[str], files: Sequence[str], **options: Any) -> Any:
        return command(*arguments, patterns=(*map(_lines_of, files), *patterns), **options)

    return combined


def _lines_of(file: str) -> str | IgnoreFile:
    from fileserver.client.selection.exclusions import IgnoreFile  # noqa: PLC0415 - it takes time, and few need it

    try:
        path = expanduser(file)
        with click.open_file(path, "rb") as opened:
            text = decode_text(opened.read()) + "\n"
    except OSError as error:
        fail(f"--exclude-from: {file}: {error.strerror}")
    except UnicodeDecodeError:
        fail(f"--exclude-from: {file} isn't text in UTF-8: save it in that encoding")
    directory, name = os.path.split(os.fsencode(path))
    return IgnoreFile(directory or b".", text) if fnmatchcase(name, b".*ignore") else text
