"""The options ``--exclude`` and ``--exclude-from``, which a command receives together as ``patterns``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import wraps
from os.path import expanduser
from typing import Any

import click

from fileserver.cli.common import fail
from fileserver.config.text_files import decode_text


def with_patterns(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add both options. The files' patterns come first, so that ``--exclude`` has the last word."""

    @click.option(
        "--exclude",
        "patterns",
        metavar="PATTERN",
        multiple=True,
        help="Leave alone what matches this pattern of .gitignore. Can be repeated.",
    )
    @click.option(
        "--exclude-from",
        "files",
        metavar="FILE",
        type=click.Path(readable=False),
        multiple=True,
        help="Read such patterns from a file, one per line; - is standard input. Can be repeated.",
    )
    @wraps(command)
    def combined(*arguments: Any, patterns: Sequence[str], files: Sequence[str], **options: Any) -> Any:
        return command(*arguments, patterns=(*map(_lines_of, files), *patterns), **options)

    return combined


def _lines_of(file: str) -> str:
    try:
        with click.open_file(expanduser(file), "rb") as opened:
            return decode_text(opened.read()) + "\n"
    except OSError as error:
        fail(f"--exclude-from: {file}: {error.strerror}")
    except UnicodeDecodeError:
        fail(f"--exclude-from: {file} isn't text in UTF-8: save it in that encoding")
