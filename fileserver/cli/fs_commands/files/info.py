"""``bin/fs info`` and ``stat``: describe a file."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

import click

from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.files.listing import look_up, print_line
from fileserver.cli.fs_commands.json_output import JSON, print_file_json
from fileserver.client.results import described
from fileserver.model.keeping.kept import FATE_FIELDS, Fate


@click.command(cls=FileCommand)
@ExistingName().argument("name")
@JSON
@click.pass_obj
def info(cluster: ClusterAccess, name: bytes, as_json: bool) -> None:
    """Describe a file, with its date, protection and attributes."""
    with cluster.connected() as client:
        details = look_up(client, name)
    if as_json:
        print_file_json(details.name, details.file, details.fate)
        return
    file = described(details.name, details.file, details.fate)
    rows = [
        ("name", file.name.decode()),
        ("path", file.path),
        ("version", file.version),
        ("size", f"{file.size_bytes} bytes"),
        ("modified", _local_time(file.modified) if file.modified else "unknown"),
        ("expires", f"in {file.expires_in_seconds} s" if file.expires_in_seconds else "never"),
        *(("fate", phrase) for phrase in describe_fate(file)),
        *(("attribute", f"{key}={text}") for key, text in file.attributes.items()),
    ]
    for label, value in rows:
        print_line(f"{label:<9}  {value}")


def describe_fate(fate: Fate) -> list[str]:
    """Return a phrase for each field that is set, such as ``legal hold``."""
    fields = [(field, getattr(fate, field.name)) for field in FATE_FIELDS]
    return [f"{field.label} {_local_time(value)}" if field.is_date else field.label for field, value in fields if value]


def _local_time(date: datetime) -> str:
    # East of Greenwich, the end of the year 9999 has no local time. Windows converts no dates that far ahead.
    with suppress(OverflowError, OSError):
        date = date.astimezone()
    return f"{date:%Y-%m-%d %H:%M:%S %z}"


@click.command(cls=FileCommand)
@ExistingName().argument("name")
@JSON
@click.pass_obj
def stat(cluster: ClusterAccess, name: bytes, as_json: bool) -> None:
    """Print a file's version, size and expiry.

    The size is in bytes, and the expiry is in seconds from now (0: the file never expires).
    """
    with cluster.connected() as client:
        if as_json:
            details = look_up(client, name)
            print_file_json(details.name, details.file, details.fate)
        else:
            file = client.stat(name)
            print(file.version, file.size_bytes, file.expires_in_seconds)
