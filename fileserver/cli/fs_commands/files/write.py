"""The commands of ``bin/fs`` that change a single file, such as ``write`` and ``delete``."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial, wraps
from typing import Any, Final

import click
from click.core import ParameterSource

from fileserver.cli.common import PlainNumber
from fileserver.cli.fs_commands.arguments import AnyName, ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.content import takes_content
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.units import WholeDuration
from fileserver.client import NoSuchFileError
from fileserver.client.streaming.local_file import Readable

KEEP_EXPIRY: Final = click.option(
    "--keep-expiry", is_flag=True, help="Preserve the file's expiry. A new file never expires."
)
EXPIRES = click.option(
    "--expires",
    type=WholeDuration(min=0),
    default=0,
    metavar="TIME",
    help="Time to live, in seconds or with a unit, such as 1h; 0 means forever (the default).",
)


def _excludes_expires(command: Callable[..., None]) -> Callable[..., None]:
    """Refuse --keep-expiry together with --expires, even with 0, before the command reads its input."""

    @wraps(command)
    def checked(**options: Any) -> None:
        source = click.get_current_context().get_parameter_source("expires")
        if options["keep_expiry"] and source is not ParameterSource.DEFAULT:
            raise click.UsageError("--expires and --keep-expiry can't be combined")
        command(**options)

    return checked


@click.command(cls=FileCommand)
@AnyName().argument("name")
@_excludes_expires
@takes_content
@EXPIRES
@KEEP_EXPIRY
@click.pass_obj
def write(cluster: ClusterAccess, name: bytes, content: bytes | Readable, expires: int, keep_expiry: bool) -> None:
    """Write a file and print its version. Without CONTENT, read it from standard input."""
    with cluster.connected() as client:
        print(client.write(name, content, expires_in_seconds=expires, keep_expiry=keep_expiry))


@click.command(cls=FileCommand)
@AnyName().argument("name")
@click.argument("version", type=PlainNumber())
@_excludes_expires
@takes_content
@EXPIRES
@KEEP_EXPIRY
@click.pass_obj
def cas(
    cluster: ClusterAccess, name: bytes, version: int, content: bytes | Readable, expires: int, keep_expiry: bool
) -> None:
    """Write a file only if it is at VERSION (compare-and-swap).

    Print the new version. With VERSION 0 the file is written only if it doesn't exist.
    """
    with cluster.connected() as client:
        print(client.cas(name, version, content, expires_in_seconds=expires, keep_expiry=keep_expiry))


@click.command(cls=FileCommand)
@AnyName().argument("name")
@click.option("--by", type=int, default=1, metavar="N", help="The amount to add, which may be negative. Default: 1.")
@EXPIRES
@click.pass_obj
def incr(cluster: ClusterAccess, name: bytes, by: int, expires: int) -> None:
    """Add to a counter and print the new number.

    A missing file counts as 0. --expires applies only to a new file; an existing one keeps its expiry.
    """
    with cluster.connected() as client:
        print(client.increment(name, by, expires_in_seconds=expires))


@click.command(cls=FileCommand)
@AnyName().argument("name")
@partial(takes_content, replaces=False)
@click.option(
    "--expires",
    type=WholeDuration(min=0),
    metavar="TIME",
    help="Time to live, in seconds or with a unit, such as 1h; 0 means forever. Default: unchanged.",
)
@click.pass_obj
def append(cluster: ClusterAccess, name: bytes, content: bytes | Readable, expires: int | None) -> None:
    """Append to a file, or create it, and print its version.

    Appending nothing changes nothing, unless it sets --expires.
    """
    with cluster.connected() as client:
        if content == b"" and expires is None:
            with suppress(NoSuchFileError):
                print(client.stat(name).version)
            return
        print(client.append(name, content, expires_in_seconds=expires))


@click.command(cls=FileCommand)
@ExistingName(changes=True).argument("name")
@click.argument("version", type=PlainNumber(), required=False)
@click.pass_obj
def delete(cluster: ClusterAccess, name: bytes, version: int | None) -> None:
    """Delete a file; with VERSION, only if the version matches."""
    with cluster.connected() as client:
        client.delete(name, version)


@click.command(cls=FileCommand)
@ExistingName(changes=True).argument("name")
@click.argument("seconds", type=WholeDuration(min=0))
@click.pass_obj
def touch(cluster: ClusterAccess, name: bytes, seconds: int) -> None:
    """Set a file to expire SECONDS from now.

    SECONDS can also be a duration such as 1h, and 0 means never. The content and the version don't change.
    """
    with cluster.connected() as client:
        print(client.touch(name, seconds))
