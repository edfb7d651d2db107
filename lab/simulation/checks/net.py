"""What the model knows of the safety net.

The net promises no version, since it yields to anything that needs its space. So the model doesn't predict *whether*
the net has a version, and takes that from the server's result. It checks that the version may be there, and that it
comes back with its own content, attributes and TTL.
"""

from __future__ import annotations

from collections.abc import Collection

from fileserver.model.commands import Aborted
from fileserver.model.errors import NOT_FOUND
from lab.simulation.checks.file_state import FileState
from lab.simulation.checks.model_state import ModelState


def version_of(model: ModelState, name: bytes, version: int) -> FileState | None:
    """Return a replaced version that the server has found in the net, if it may be there."""
    draft = model.draft
    if not model.has_net or draft.reported in (NOT_FOUND, Aborted(NOT_FOUND, draft.position)):
        return None
    by, _ = model.replaced.get(version, (0, b""))
    if not 0 < by < draft.first_version or model.changes[by].name != name or version in model.kept.purged:
        return None
    while version in model.retimed and model.retimed[version] in model.last_states:
        version = model.retimed[version]
    file = model.last_states[version]
    return None if file.is_lock else file


def count_purged(model: ModelState, names: Collection[bytes], from_rules: int) -> int:
    """Return how many rows a purge has removed. The net has at most one for each change of the files."""
    reported = model.draft.reported
    if not model.has_net or not isinstance(reported, int):
        return from_rules
    changes = sum(change.name in names for change in model.changes.values())
    return min(max(reported, from_rules), from_rules + 2 * changes)
