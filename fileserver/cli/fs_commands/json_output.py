"""The option ``--json``: one object per line, for each thing that a command lists or describes."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable
from json.encoder import encode_basestring as _quoted
from typing import Any, Final

import click

from fileserver.cli.terminal import is_terminal
from fileserver.model.files import MICROSECONDS, Name, StoredFile, as_file
from fileserver.model.keeping.kept import Fate
from fileserver.model.names import path_of, text_of
from fileserver.protocol.details import encode_date, encode_whole_fate

JSON: Final = click.option("--json", "as_json", is_flag=True, help="Print JSON, one object per line.")
_PERCENT: Final = ord("%")
_to_json: Final = json.JSONEncoder(ensure_ascii=False, default=text_of).encode


def print_json(**values: Any) -> None:
    """Print an object in one line. Bytes become text."""
    print_object(_to_json(values))


def print_file_json(name: Name, file: StoredFile, fate: Fate, **more: Any) -> None:
    """Print `file_json`, with more members at its end."""
    line = file_json(name, file, fate)
    if more:
        line = f"{line[:-1]}, {_to_json(more)[1:]}"
    print_object(line)


def file_json(name: Name, file: StoredFile, fate: Fate) -> str:
    """Return a file or folder as the line protocol's ``dir`` describes it, but with all fields of its fate.

    This runs for each file of a listing, and building a dictionary to encode would take three times as long.
    """
    version, deadline_us, size, _, attributes, modified_us, origin = file
    quoted_name = _quoted(name.decode())
    quoted_path = _quoted(path_of(name).decode()) if _PERCENT in name else quoted_name
    if not version:
        return f'{{"name": {quoted_name}, "path": {quoted_path}, "folder": true}}'
    identity = as_file(file).identity if origin else version
    optional = f'"identity": {identity}, ' if identity != version else ""
    return (
        f'{{"name": {quoted_name}, "path": {quoted_path}, "version": {version}, "size": {size}, '
        f'"expires_in": {deadline_us // MICROSECONDS or "null"}, "modified": {encode_date(modified_us)}, '
        f'{optional}{encode_whole_fate(fate)}, "attributes": {_to_json(dict(attributes)) if attributes else "{}"}}}'
    )


def print_object(line: str) -> None:
    """Print an object that is already encoded."""
    sys.stdout.buffer.write(f"{_safe_to_print(line)}\n".encode())


def print_objects(lines: Iterable[str]) -> None:
    """Print many encoded objects at once."""
    if is_terminal(sys.stdout):  # Only terminals need escaping.
        lines = map(_safe_to_print, lines)
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


def _safe_to_print(line: str) -> str:
    """Return an object without characters that a terminal would obey, if standard output is one."""
    if not line.isprintable() and is_terminal(sys.stdout):
        return json.dumps(json.loads(line))
    return line
