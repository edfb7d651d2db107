"""Where ``bin/fs notify`` begins, and its options ``--set-position`` and ``--off``. Functions raise ClientError."""

from __future__ import annotations

from pathlib import Path
from typing import Final, NamedTuple

from fileserver.cli.common import fail, warn
from fileserver.client import Client, ClientError, DeniedError
from fileserver.client.errors import lacks_permission
from fileserver.model.copies.progress import ProgressRecord
from fileserver.model.files import Name
from fileserver.model.names import text_of
from fileserver.webhooks import state_file
from fileserver.webhooks.record import WebhookRecord, not_yours, remove_record
from fileserver.webhooks.source import current_state, has_inherited_files
from fileserver.webhooks.state_file import SavedPosition

NOW: Final = "now"
CHOICE_OF_POSITIONS: Final = (
    "repeat the command with `--set-position 0` to report all existing files, or with `--set-position now` to skip "
    "them. Without --service, that only saves the position, so then start the command again as before"
)


class Start(NamedTuple):
    """Where a webhook begins if it has no state file."""

    state: SavedPosition
    found: ProgressRecord | None
    """None if the webhook is new."""


def find_start(record: WebhookRecord) -> Start:
    """Return the recorded position, or else the present one. End the program if that could skip files."""
    client = record.client
    current = current_state(client, record.prefix)
    if found := record.read():
        return Start(current._replace(version=found.version), found)
    if has_inherited_files(client, record.prefix):
        fail(
            "this webhook has no position here, and the cluster was restored, recovered or filled by a copy, so some "
            f"of its files may never have been reported: {CHOICE_OF_POSITIONS}"
        )
    return Start(current, None)


def announce_new(record: WebhookRecord, version: int) -> None:
    """Say that a webhook skips the existing files."""
    if record.client.list(record.prefix, limit=1):
        rest = "`--set-position 0` reports the existing files"
    else:
        rest = f"no file's name begins with {text_of(record.prefix)} yet"
    warn(f"the webhook {record.id} is new, so it begins now, after version {version}; {rest}")


def state_at(client: Client, prefix: Name, position: int | str) -> SavedPosition:
    """Return the state for a version or `NOW` in the client's cluster."""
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


def move_record(record: WebhookRecord, version: int) -> bool:
    """Set the position in the cluster, and return whether it differed."""
    found = record.read()
    is_change = found is None or found.version != version
    try:
        if is_change:
            record.set(version)
    except DeniedError:
        fail(not_yours(found))
    if found and is_change and record.is_overruled(found.reporter):
        fail(
            f"the position wasn't moved, because the running webhook {record.id} follows its state file: stop it and "
            "repeat this command with its --state, or for a job add --set-position to its --service command"
        )
    was = f", instead of {found.version}" if found and is_change else ""
    print(f"the position of the {'' if found else 'new '}webhook {record.id} is version {version}{was}")
    return is_change


def copy_to_record(record: WebhookRecord, version: int, *, only_if_missing: bool = False) -> None:
    """Let the record follow a state file, so that another machine would continue there too."""
    try:
        record.set(version, only_if_missing=only_if_missing)
    except ClientError as error:
        warn(f"warning: only the state file has this position, because the cluster hasn't recorded it: {error}")


def turn_off(client: Client, prefix: Name, webhook_id: str) -> bool:
    """Remove a record, and return whether there was one."""
    try:
        is_removed = remove_record(client, prefix, webhook_id)
    except DeniedError as error:
        if not lacks_permission(error):
            raise
        fail(
            f"only the user of the webhook {webhook_id} and the admins of its prefix can remove it: sign in as one, "
            "and give a prefix that this user can read completely"
        )
    if is_removed:
        print(f"removed the webhook {webhook_id} with its position; it is listed again if its command still runs")
    else:
        print(
            "there is no such webhook: give its exact prefix, URL and filters, or its id from the status as --to. "
            "With an id, the start of the prefix is enough, and an admin of all files can give ''"
        )
    return is_removed
