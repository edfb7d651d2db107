"""Asks clients to retry an increment while the counter's bytes are only on disk.

Truncating a large or sealed file can leave a number in a blob. Applying the log never reads blobs, so the store finds
no number there. That state is temporary: the leader unseals cut medium blobs, and compacts the remains of large ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from fileserver.model.commands import Aborted, AddToCounter, Command, Increment, Proposal, Result
from fileserver.model.errors import Busy, Invalid, Reason
from fileserver.model.files import COUNTER_BYTES_MAX
from fileserver.store.content.medium import cut_extents
from fileserver.store.store import Store

LOADING: Final = Busy(Reason.COUNTER_ON_DISK)
_NO_NUMBER: Final = (Invalid(Reason.NOT_A_NUMBER), Invalid(Reason.NOT_A_COUNTER))


def awaits_loading(store: Store, command: Command) -> bool:
    """Return whether a command increments a file that the leader is about to move into memory."""
    if not isinstance(command, (AddToCounter, Increment)):
        return False
    file = store.table.get(command.name)
    if file is None or type(file.content) is bytes or file.size > COUNTER_BYTES_MAX:
        return False
    return command.name in store.table.unused or bool(cut_extents(file.content))


def with_retries(store: Store, proposals: Sequence[Proposal], results: Sequence[Result]) -> list[Result]:
    """Return results with `LOADING` in place of each "not a number" that may be wrong."""
    corrected = list(results)
    for index, (proposal, result) in enumerate(zip(proposals, results, strict=False)):
        error = result.error if isinstance(result, Aborted) else result
        if error in _NO_NUMBER and any(awaits_loading(store, command) for command in proposal.commands):
            corrected[index] = LOADING
    return corrected
