"""Proposals for the leases and locks of mounts."""

from __future__ import annotations

from fileserver.model.commands import Proposal, ResumeLease, SetLease, SetLocks
from fileserver.model.locks.file_locks import encode_spans
from fileserver.store.commands.lock_handlers import visible_claims
from fileserver.store.store import Store
from tests.support.store.commands import propose


def begin(lease: bytes, seconds: int = 10, prefix: bytes = b"") -> Proposal:
    return propose(SetLease(prefix, lease, seconds, is_new=True))


def resume(former: bytes, lease: bytes = b"next", version: int = 0, seconds: int = 10) -> Proposal:
    return propose(ResumeLease(b"", lease, seconds, former, version))


def lock(lease: bytes, spans: bytes, name: bytes = b"d/a", identity: int = 1) -> Proposal:
    return propose(SetLocks(name, identity, lease, spans))


def claims(store: Store, lease: bytes = b"", identity: int = 1, readable: bytes = b"") -> list[tuple]:
    found = visible_claims(store, lease, identity, (readable,))
    return [(each.lease, encode_spans(each.spans), each.is_wanted) for each in found]
