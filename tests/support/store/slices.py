"""Applies batches in slices of limited work."""

from io import BytesIO

from fileserver.model.errors import Invalid, Reason
from fileserver.store.formats.batches import encode_batch

NAMES = [b"d/%d" % number for number in range(300)]
TOO_MUCH = Invalid(Reason.TOO_MUCH_WORK)


def one_slice(store, *proposals):
    return store.apply_slice(store.clock_us, 1, BytesIO(encode_batch(proposals, store.cluster_version)))


def sliced(store, *proposals):
    """Return the results and the number of pauses."""
    pauses = 0
    while (results := one_slice(store, *proposals)) is None:
        store.meter.charge(10**9, 10**9)  # As a background job that reads an old version does.
        pauses += 1
    return [*results], pauses
