"""``--set-position`` of ``bin/fs notify``, for a state file of the user's or of a job."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from fileserver.cli.common import fail
from fileserver.client import Client
from fileserver.model.files import Name
from fileserver.webhooks import state_file
from fileserver.webhooks.source import current_state
from fileserver.webhooks.state_file import SavedPosition

NOW: Final = "now"


def state_at(client: Client, prefix: Name, position: int | str) -> SavedPosition:
    """Return the state for a version or `NOW` in the client's cluster. Raises ClientError."""
    current = current_state(client, prefix)
    if not isinstance(position, int):
        return current
    if position > current.version:
        fail(
            f"--set-position: the cluster is only at version {current.version}, so {position} would skip later files: "
            "give the version in decimal, as the log shows it"
        )
    return current._replace(version=position)


def move_to(path: Path, state: SavedPosition) -> bool:
    """Change a state file that no command is using, and return whether it differed. Raises StateFileError, OSError."""
    previous = state_file.load(path)
    if state != previous:
        state_file.save(path, state)
    was = f", instead of {previous.version}" if previous and previous != state else ""
    print(f"the position is version {state.version}{was}")
    return state != previous
