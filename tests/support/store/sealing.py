"""Generates medium-sized content, and seals it."""

from __future__ import annotations

import random

from fileserver.model.commands import ANY_VERSION, Seal
from fileserver.store.store import Store
from tests.support.store.commands import propose, run

SIZE = 20_000


def picture(number: int) -> bytes:
    return b"x" + random.Random(number).randbytes(SIZE - 1)


def seal_all(store: Store) -> None:
    for version in [*((name, ANY_VERSION) for name in store.table.sealable.sizes), *store.kept.sealable.sizes]:
        assert run(store, propose(Seal(*version))) == [0]
    assert store.sealable_bytes == 0
