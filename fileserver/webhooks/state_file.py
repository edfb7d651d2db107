"""The file that holds a position, as one line of JSON. An empty file counts as missing."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.host.durable_file import write_durably
from fileserver.model.files import VERSION_MAX
from fileserver.platforms import file_locks

_BYTES_MAX: Final = 4096


class StateFileError(Exception):
    """The file is in use, or isn't a state file."""


class SavedPosition(NamedTuple):
    """A position, and the cluster whose versions it counts."""

    cluster_id: str | None
    version: int


def load(path: Path) -> SavedPosition | None:
    """Return the saved state, if any. Raises StateFileError and OSError."""
    if not path.exists():
        return None
    if not path.is_file():
        raise StateFileError(f"{path} isn't a regular file: name one, which needn't exist yet")
    with path.open("rb") as file:
        text = file.read(_BYTES_MAX)
    if not text:
        return None
    with suppress(ValueError, RecursionError):
        match json.loads(text):
            case {"cluster_id": str() | None as cluster_id, "version": int(version)} if 0 <= version < VERSION_MAX:
                return SavedPosition(cluster_id, version)
    raise StateFileError(
        f"{path} is damaged, or isn't a state file: name another file, or delete it and use --set-position"
    )


def save(path: Path, state: SavedPosition) -> None:
    """Replace the saved state. Raises OSError."""
    write_durably(path, json.dumps(state._asdict()) + "\n", is_personal=True)


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Keep other commands from using a state file during the block. Raises StateFileError and OSError."""
    lock_path = path.with_name(f"{path.name}.lock")  # Each save replaces the state file itself.
    try:
        descriptor = file_locks.claim(lock_path)
    except BlockingIOError:
        raise StateFileError(f"another command is using {path}: stop it, or give each its own state file") from None
    try:
        yield
    finally:
        os.close(descriptor)
