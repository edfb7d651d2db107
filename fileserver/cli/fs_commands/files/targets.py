"""Refuses targets in the cluster that were meant for the local disk or for another tool, such as ``./y``.

Any path is valid in the cluster, so they would silently make folders such as ``./``, which ``get`` can't download.
"""

from __future__ import annotations

import os
import posixpath
import re
import shlex
from collections.abc import Sequence
from typing import Final

import click

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.connection import connected
from fileserver.model.names import name_of

_ROOT: Final = r"[A-Za-z][A-Za-z0-9+.-]*://|~(?:/|$)|/"
_odd_folder: Final = re.compile(rf"{_ROOT}|(?:.*?/)??(?:\.\.?(?:/|$)|/)", re.DOTALL).match
"""Matches a target up to its first component that no directory can have, or that only a shell understands."""


def refuse_local_target(context: click.Context, sources: Sequence[str], target: str) -> None:
    """End the program if the target of ``put``, ``cp``, ``mv`` or ``mkdir`` looks like a local path or a URL.

    The target is accepted if the cluster already has the odd folder, since some programs begin all names with ``/``.
    """
    if (odd := _odd_folder(target)) is None:
        return
    if odd[0].endswith("/"):
        with connected(context) as client:
            if next(client.scan(name_of(os.fsencode(odd[0]))), None):
                return
    is_url, is_upload = odd[0].endswith("://"), context.command.name == "put"
    advice = []
    if (plain := _plain(target)) or is_upload:
        flags = ["-r"] if context.params.get("recursive") else []
        advice.append(f"use {command_line(context, context.command.name or '', *flags, *sources, plain)}")
    else:
        advice.append("give the whole new path")
    if sources and not is_upload and not is_url:
        advice.append(f"to download, use {command_line(context, 'get', *sources, target)}")
    why = "is a URL" if is_url else "looks like a local path, and the cluster has no current folder or root"
    fail(f"the target {target} {why}: {'; '.join(advice)}")


def command_line(context: click.Context, *words: str) -> str:
    """Return a command of this program as the user would type it."""
    return f"{context.find_root().command_path} {shlex.join(words)}"


def _plain(target: str) -> str:
    """Return the path in the cluster that a target most likely stands for; empty for the top folder."""
    path = posixpath.normpath("/" + re.sub(f"^(?:{_ROOT})", "", target)).lstrip("/")
    return f"{path}/" if path and target.endswith(("/", "/.", "/..")) else path
