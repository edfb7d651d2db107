"""The option ``--json``: one object per line, for each thing that a command lists or describes."""

from __future__ import annotations

import json
import sys
from typing import Any, Final

import click

from fileserver.cli.terminal import is_terminal
from fileserver.client import FileInfo
from fileserver.protocol.details import fate_as_json, json_date

JSON: Final = click.option("--json", "as_json", is_flag=True, help="Print JSON, one object per line.")


def print_json(**values: Any) -> None:
    """Print an object in one line. Bytes become text."""
    line = json.dumps(values, ensure_ascii=False, default=lambda name: name.decode("utf-8", "replace"))
    if not line.isprintable() and is_terminal(sys.stdout):
        line = json.dumps(json.loads(line))
    sys.stdout.buffer.write(f"{line}\n".encode())


def fields_of(file: FileInfo) -> dict[str, Any]:
    """Return a file or folder as the line protocol's ``dir`` describes it, but with all fields of its fate."""
    names = {"name": file.text_name, "path": file.path}
    if file.is_folder:
        return names | {"folder": True}
    return names | {
        "version": file.version,
        "size": file.size_bytes,
        "expires_in": file.expires_in_seconds or None,
        "modified": json_date(file.modified),
        **({} if file.identity in (0, file.version) else {"identity": file.identity}),
        **fate_as_json(file),
        "attributes": file.attributes,
    }
