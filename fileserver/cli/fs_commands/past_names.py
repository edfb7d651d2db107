"""Looks up names for the commands that also reach deleted files."""

from __future__ import annotations

from contextlib import suppress
from itertools import islice
from typing import Final

from fileserver.cli.fs_commands.spelling import exists_now, is_folder, with_slash
from fileserver.client import Client, DeniedError
from fileserver.client.history.all_versions import first_deleted, has_earlier_versions, has_versions
from fileserver.client.history.log import newest_events
from fileserver.client.session import run
from fileserver.model.names import is_too_long

_SEARCHED_CHANGES_MAX: Final = 2000
_SEARCHED_NAMES_MAX: Final = 100
"""How many files of a deleted folder are looked up in the history, each with a request."""


def has_existed(client: Client, name: bytes) -> bool:
    """Like `exists_now`, but a deleted file or folder counts for as long as it has versions.

    Otherwise deleting the file ``a%20b`` and then purging it would purge ``a b``.
    """
    return exists_now(client, name) or has_earlier_versions(client.session, name) or was_folder(client, name)


def was_folder(client: Client, name: bytes) -> bool:
    """Return whether a folder has files, kept versions or deletions, or versions in the history."""
    prefix = with_slash(name)
    if not is_too_long(prefix):
        with suppress(DeniedError):
            if is_folder(client, name) or has_versions(client.session, prefix) or first_deleted(client.session, prefix):
                return True
            changes = run(newest_events(client.session, prefix, _SEARCHED_CHANGES_MAX))
            names = dict.fromkeys(change.name for change in changes)
            return any(has_earlier_versions(client.session, each) for each in islice(names, _SEARCHED_NAMES_MAX))
    return False
