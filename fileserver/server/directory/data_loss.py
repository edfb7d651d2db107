"""What to do about a directory whose log or snapshot has lost saved changes, for the start and for ``check``.

A server with peers continues with what is left, and gets the rest from them. A cluster's only voter has nobody to ask.
It would serve older data and give out versions twice, so it refuses to start until the operator runs ``recover``.
"""

from __future__ import annotations

import shlex
from pathlib import Path

from raftnode.storage.errors import StorageError
from raftnode.storage.findings import Repair
from statemachine.interface.configuration import Configuration


class DataLost(StorageError):
    """A single server has lost saved changes."""

    def __init__(self, directory: Path, repair: Repair | None) -> None:
        """Without a ``repair``, an interrupted ``recover`` has already set the damaged files aside."""
        loss = f"{directory} has lost changes." if repair is None else f"{repair.damage}. {what_is_lost(repair)}"
        super().__init__(f"{loss} {advice_without_peers(directory)}")


class EverythingLost(StorageError):
    """A single server has lost its log, and has no snapshot."""

    def __init__(self, directory: Path) -> None:
        """Explain how to start over, since there is nothing for ``recover`` to keep."""
        super().__init__(
            f"{directory} is damaged: the whole log is missing, and there is no snapshot. No other server has a copy, "
            "so this one refuses to start. Put its log-*.seg files back. If they are gone, set up a new server in an "
            "empty directory, and restore a backup."
        )


def has_peers(members: Configuration, server_id: int) -> bool:
    """Return whether other servers have a vote, and so a copy of the log."""
    return bool(members.electors - {server_id})


def what_is_lost(repair: Repair) -> str:
    """Say which part of the log is lost."""
    first_index = repair.kept_index + 1
    last_index = repair.end.last_entry.log_index
    if last_index < first_index:
        return f"Any changes after log entry {repair.kept_index} are lost."
    entries = f"entry {last_index}" if first_index == last_index else f"entries {first_index} to {last_index}"
    extent = "later changes" if repair.kept_index else "files"
    return f"This directory has lost log {entries}, and with that all {extent}."


def advice_without_peers(directory: Path) -> str:
    """Tell the operator of a single server how to go on."""
    return (
        "No other server has a copy, so this one refuses to start. Restore a backup, or continue with the rest, which "
        f"gives out no version twice: {_recover_command(directory)}"
    )


def advice_with_peers(directory: Path) -> str:
    """Tell the operator what to do about a server that needs data from the others."""
    return (
        "The server gets these changes from the others, and its vote doesn't count until then. Only if the others "
        "are lost for good, or all of them run and elect no leader, stop them, and continue with the most up-to-date "
        f"directory, which may lack acknowledged changes. For this one, run: {_recover_command(directory)}"
    )


def _recover_command(directory: Path) -> str:
    return f"quintet-fileserver recover {shlex.quote(str(directory))}"
