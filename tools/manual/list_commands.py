"""Write the help of all commands as Markdown, to the file that the argument names.

This runs in the checkout's environment, because Sphinx's environment lacks the programs' dependencies.
"""

from __future__ import annotations

import inspect
import re
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import click

from fileserver.cli import fileserver, fs, start_cluster

PROGRAMS = {"bin/fs": fs.main, "bin/fileserver": fileserver.main, "bin/start_cluster": start_cluster.main}


def _escaped(text: str) -> str:
    """Return plain text as Markdown."""
    return re.sub(r"([*<|\\])", r"\\\1", " ".join(text.split()))


def _paragraphs(text: str | None) -> Iterator[str]:
    for paragraph in filter(None, inspect.cleandoc(text or "").split("\n\n")):
        if paragraph.startswith("\b"):  # click's mark for lines that stay as they are
            yield "```text\n" + textwrap.dedent(paragraph.removeprefix("\b\n")) + "\n```"
        else:
            yield _escaped(paragraph)


def _command(command: click.Command, name: str, parent: click.Context | None = None) -> Iterator[str]:
    context = click.Context(command, parent, name)
    yield f"{'###' if parent else '##'} {_path_of(context)}"
    yield f"`{' '.join([_path_of(context), *command.collect_usage_pieces(context)])}`"
    yield from _paragraphs(command.help)
    records = [each.get_help_record(context) for each in command.params if isinstance(each, click.Option)]
    rows = ["| `{}` | {} |".format(usage.replace("|", "\\|"), _escaped(text)) for usage, text in filter(None, records)]
    if rows:
        yield "\n".join(["| option | meaning |", "|---|---|", *rows])
    yield from _paragraphs(command.epilog)
    if isinstance(command, click.Group):
        for word in command.list_commands(context):
            if (each := command.get_command(context, word)) and not each.hidden:
                yield from _command(each, word, context)


def _path_of(context: click.Context) -> str:
    return f"{_path_of(context.parent)} {context.info_name}" if context.parent else f"{context.info_name}"


if __name__ == "__main__":
    parts = [part for name, program in PROGRAMS.items() for part in _command(program, name)]
    Path(sys.argv[1]).write_text("\n\n".join(parts) + "\n", "utf-8")
