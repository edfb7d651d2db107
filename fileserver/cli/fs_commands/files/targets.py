"""Refuses targets that were meant for another place or tool: ``./y`` in the cluster, or ``host:/y`` on the local disk.

Any path is valid in the cluster, so they would silently make folders such as ``./``, which ``get`` can't download.
"""

from __future__ import annotations

import os
import posixpath
import re
import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import click

from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.spelling import folders_above, is_folder, shown
from fileserver.cli.terminal import is_terminal
from fileserver.client import Client, ClientError
from fileserver.client.arguments import encode_name
from fileserver.model.names import name_of

_REMOTE: Final = r"[A-Za-z][A-Za-z0-9+.-]*://|[A-Za-z0-9_.@-]+:~?(?:/|$)|s3:"
"""How a URL begins, or a target of scp or rclone. Other colons are common in names, such as ``user:42``."""
_REPOSITORY: Final = r"[\w.-]+@[\w.-]+:|(?:azure|b2|gs|rclone|rest|sftp):"
"""How other targets of borg and restic begin. A colon alone proves nothing, since backups are named after the time."""
_ROOT: Final = rf"{_REMOTE}|~(?:/|$)|/"
_odd_folder: Final = re.compile(rf"{_ROOT}|(?:.*?/)??(?:\.\.?(?:/|$)|/)", re.DOTALL).match
"""Matches a target up to its first component that no directory can have, or that only a shell understands."""


def refuse_local_target(cluster: ClusterAccess, sources: Sequence[str], target: str) -> None:
    """End the program if the target of ``put``, ``cp``, ``mv`` or ``mkdir`` looks like a local path or a URL.

    The target is accepted if the cluster already has the odd folder, since some programs begin all names with ``/``.
    """
    if not looks_misplaced(cluster, target):
        return
    context = click.get_current_context()
    is_upload = context.command.name == "put"
    advice = []
    plain = plain_path(target)
    if plain or is_upload:
        flags = ["-r"] if context.params.get("recursive") else []
        advice.append(f"use {command_line(context.command.name or '', *flags, *sources, plain)}")
    else:
        advice.append("give the whole new path")
    if sources and not is_upload and not re.match(_REMOTE, target):
        advice.append(f"to download, use {command_line('get', *sources, target)}")
    fail(f"the target {target} {why_odd(target)}: {'; '.join(advice)}")


def looks_misplaced(cluster: ClusterAccess, target: str) -> bool:
    """Return whether a target would make an odd folder that the cluster doesn't have."""
    if _has_local_separator(target):
        return not _has_prefix(cluster, target)
    if (odd := _odd_folder(target)) is None:
        return False
    if not odd[0].endswith(("/", ":")):
        return True
    prefix = target[: target.find("/", odd.end() - 1) + 1] or odd[0]  # For s3:b/k, that is s3:b/.
    return not _has_prefix(cluster, prefix)


def _has_prefix(cluster: ClusterAccess, prefix: str) -> bool:
    with cluster.connected() as client:
        return next(client.scan(name_of(os.fsencode(prefix))), None) is not None


def _has_local_separator(target: str) -> bool:
    """Return whether a target has a backslash, on a platform where that separates directories."""
    return os.sep != "/" and os.sep in target


def refuse_remote_target(target: str) -> None:
    """End the program if a local target looks like a URL or a path on another host, unless its directory exists."""
    top, _, _ = target.partition("/")
    if re.match(f"{_REMOTE}|{_REPOSITORY}", target) and not os.path.lexists(top):
        fail(
            f"{top} looks like another host or a storage service, but the target has to be on this machine: name a "
            "local path and copy from there, or give the whole path if that name is meant"
        )


def warn_of_odd_name(client: Client, argument: str) -> None:
    """Warn a person if the file just written looks like a local path, or has made a file and a folder share a name.

    ``write``, ``cas`` and ``append`` accept any name, since scripts depend on that, and cron would mail each warning.
    """
    if not is_terminal(sys.stderr):
        return
    if _odd_folder(argument) or _has_local_separator(argument):
        plain = plain_path(argument)
        advice = f"; did you mean {plain}?" if plain else ""
        warn(f"warning: the name {argument} was stored as typed, but it {why_odd(argument)}{advice}")
    elif clash := _clash(client, encode_name(os.fsencode(argument))):
        warn(f"warning: {shown(clash.decode(), sys.stderr)} is both a file and a folder, so get can't download both")


def _clash(client: Client, name: bytes) -> bytes | None:
    """Return the name of this file, or of a folder above it, if both a file and a folder have that name."""
    with suppress(ClientError):  # The write has succeeded, and the exit status must say so.
        if not name.endswith(b"/") and is_folder(client, name):
            return name
        # Innermost first, because a user may lack the permission for outer ones.
        return next((each[:-1] for each in reversed(folders_above(name)) if client.exists(each[:-1])), None)
    return None


def why_odd(target: str) -> str:
    """Return what is wrong with a target in the cluster."""
    if remote := re.match(_REMOTE, target):
        return "is a URL" if remote[0].endswith("://") else "looks like a path on another host"
    if _has_local_separator(target):
        return "has a backslash, and the cluster separates folders with /"
    return "looks like a local path, and the cluster has no current folder or root"


def command_line(*words: str) -> str:
    """Return a command of this program as the user would type it."""
    return f"{click.get_current_context().find_root().command_path} {shlex.join(words)}"


def plain_path(target: str) -> str:
    """Return the path in the cluster that a target most likely stands for; empty for the top folder."""
    target = target.replace(os.sep, "/")
    path = posixpath.normpath("/" + re.sub(f"^(?:{_ROOT})", "", target)).lstrip("/")
    return f"{path}/" if path and target.endswith(("/", "/.", "/..")) else path
