"""Batches for the tests of the simulator's checks."""

from fileserver.model.commands import Command, Proposal
from fileserver.store.formats.batches import encode_batch

SECOND_US = 1_000_000
SIZE_MAX = 1 << 26
"""The limit of appends."""


def encode(*changes: Command | Proposal, cluster_version: int = 3, date_us: int = 0) -> bytes:
    """Encode a batch. A command stands for a proposal with nothing else."""
    return encode_batch(
        [each if isinstance(each, Proposal) else Proposal((each,)) for each in changes],
        cluster_version,
        date_us=date_us,
    )
