"""The option ``--json``: one object per line, for each thing that a command lists or describes."""

from __future__ import annotations

import json
import sys
from json.encoder import encode_basestring as _quoted
from typing import Any, Final

import click

from fileserver.cli.terminal import is_terminal
from fileserver.model.files import MICROSECONDS, File, Name
from fileserver.model.keeping.kept import Fate
from fileserver.model.names import path_of, text_of
from fileserver.protocol.details import encode_date, encode_whole_fate

JSON: Final = click.option("--json", "as_json", is_flag=True, help="Print JSON, one object per line.")
_to_json: Final = json.JSONEncoder(ensure_ascii=False, default=text_of).encode


def print_json(**values: Any) -> None:
    """Print an object in one line. Bytes become text."""
    print_object(_to_json(values))


def print_file_json(name: Name, file: File, fate: Fate, **more: Any) -> None:
    """Print a file or folder as the line protocol's ``dir`` describes it, but with all fields of its fate.

    This runs for each file of a listing, and building a dictionary to encode would take three times as long.
    """
    version, deadline_us, size, _, attributes, modified_us, origin = file
    members = f'"name": {_quoted(name.decode())}, "path": {_quoted(path_of(name).decode())}'
    if version:
        identity = f'"identity": {file.identity}, ' if origin and file.identity != version else ""
        members += (
            f', "version": {version}, "size": {size}, "expires_in": {deadline_us // MICROSECONDS or "null"}, '
            f'"modified": {encode_date(modified_us)}, {identity}{encode_whole_fate(fate)}, '
            f'"attributes": {_to_json(dict(attributes)) if attributes else "{}"}'
        )
    else:
        members += ', "folder": true'
    if more:
        members += f", {_to_json(more)[1:-1]}"
    print_object(f"{{{members}}}")


def print_object(line: str) -> None:
    """Print an object that is already encoded."""
    if not line.isprintable() and is_terminal(sys.stdout):
        line = json.dumps(json.loads(line))
    sys.stdout.buffer.write(f"{line}\n".encode())
