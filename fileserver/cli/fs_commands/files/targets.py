"""Refuses targets that were meant for another place or tool: ``./y`` in the cluster, or ``host:/y`` on the local disk.

Any path is valid in the cluster, so they would silently make folders such as ``./``, which ``get`` can't download.
"""

from __future__ import annotations

import os
import re
import shlex
from typing import Final

import click

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.model.names import name_of

_REMOTE: Final = r"[A-Za-z][A-Za-z0-9+.-]*://|[A-Za-z0-9_.@-]+:~?(?:/|$)|s3:"
"""How a URL begins, or a target of scp or rclone. Other colons are common in names, such as ``user:42``."""
_REPOSITORY: Final = r"[\w.-]+@[\w.-]+:|(?:azure|b2|gs|rclone|rest|sftp):"
"""How other targets of borg and restic begin. A colon alone proves nothing, since backups are named after the time."""
_ROOT: Final = rf"{_REMOTE}|~(?:/|$)|/"
_odd_folder: Final = re.compile(rf"{_ROOT}|(?:.*?/)??(?:\.\.?(?:/|$)|/)", re.DOTALL).match
"""Matches a target up to its first component that no directory can have, or that only a shell understands."""


def refuse_local_target(cluster: ClusterAccess, target: str) -> None:
    """End the program if a target in the cluster looks like a local path or a URL.

    The target is accepted if the cluster already has the odd folder, since some programs begin all names with ``/``.
    """
    if _looks_misplaced(cluster, target):
        fail(
            f"the target {target} looks like a local path or a URL, and the cluster has no current folder or root: "
            "give a path such as photos/2026/"
        )


def _looks_misplaced(cluster: ClusterAccess, target: str) -> bool:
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


def command_line(*words: str) -> str:
    """Return a command of this program as the user would type it."""
    return f"{click.get_current_context().find_root().command_path} {shlex.join(words)}"
