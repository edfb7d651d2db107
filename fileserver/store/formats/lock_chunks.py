"""The chunks of a snapshot that have the leases and their claims (:mod:`fileserver.store.formats.snapshot_chunks`)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import cbor2

from fileserver.model.locks.file_locks import SPANS_MAX, encode_spans, parse_spans
from fileserver.store.formats.snapshot_chunks import CLAIMS, LEASES, BadSnapshot, item_chunks
from fileserver.store.tables.lock_table import Held, Lease, LockTable

_LEASES_PER_CHUNK: Final = 256
_CLAIMS_PER_CHUNK: Final = 32
"""Each may have a name of 3 KiB."""


def lock_chunks(locks: LockTable) -> Iterator[bytes]:
    """Return the chunks of a table as it is now, however it changes while they are read."""
    return _chunks({**locks.leases}, {identity: {**claims} for identity, claims in locks.claims.items()})


def _chunks(leases: dict[bytes, Lease], claims: dict[int, dict[bytes, Held]]) -> Iterator[bytes]:
    items: list[tuple[object, ...]] = [(word, *lease.stored_fields) for word, lease in sorted(leases.items())]
    yield from item_chunks(LEASES, items, _LEASES_PER_CHUNK)
    items = []
    spans = 0
    for identity in sorted(claims):
        for lease, held in sorted(claims[identity].items()):
            if len(items) == _CLAIMS_PER_CHUNK or spans + len(held.spans) > SPANS_MAX:
                yield cbor2.dumps((CLAIMS, *items))
                items = []
                spans = 0
            items.append((identity, lease, held.name, encode_spans(held.spans), held.is_orphan, held.is_wanted))
            spans += len(held.spans)
    if items:
        yield cbor2.dumps((CLAIMS, *items))


def load_leases(locks: LockTable, items: list[Any]) -> None:
    """Add the leases of a chunk. Raises BadSnapshot or TypeError."""
    for item in items:
        if [*map(type, item)] not in ([bytes, bytes, int], [bytes, bytes, int, int]) or item[0] in locks.leases:
            raise BadSnapshot("a lease is invalid, or is there twice")
        locks.put_lease(item[0], Lease(*item[1:]))


def load_claims(locks: LockTable, items: list[Any]) -> None:
    """Add the claims of a chunk. Raises BadSnapshot, TypeError or ValueError."""
    for item in items:
        identity, lease, name, encoded, is_orphan, is_wanted = item
        if [*map(type, item)] != [int, bytes, bytes, bytes, bool, bool] or not encoded or lease not in locks.leases:
            raise BadSnapshot("a claim is invalid, or lacks its lease")
        if lease in locks.claims.get(identity, ()):
            raise BadSnapshot("a claim is there twice")
        locks.put_claim(identity, lease, Held(name, parse_spans(encoded), is_orphan, is_wanted))
