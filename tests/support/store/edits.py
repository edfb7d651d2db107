"""Proposals that patch and truncate one large file."""

from __future__ import annotations

import random

from fileserver.model.commands import Patch, Proposal, Truncate
from fileserver.model.content.contents import as_content
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from tests.support.store.commands import MAX_FILE_BYTES, append, new_store, propose, run, write

MIB = 1 << 20
NAME = b"s/db"


def patch(offset: int, content: bytes, name: bytes = NAME, size_max: int = MAX_FILE_BYTES) -> Proposal:
    return propose(Patch(name, offset, as_content(content), size_max))


def truncate(size: int, name: bytes = NAME, size_max: int = MAX_FILE_BYTES) -> Proposal:
    return propose(Truncate(name, size, size_max))


def store_with(size: int, *first: Proposal, history: History | None = None) -> tuple[Store, bytes]:
    store, content = new_store(history), random.Random(size).randbytes(size)
    run(store, *first, write(NAME, as_content(content)))
    return store, content


def random_edit(chance: random.Random, content: bytes, scale: int) -> tuple[Proposal, bytes]:
    offset = chance.choice((len(content), *(chance.randrange(len(content) + scale // 9) for _ in range(5))))
    data = chance.randbytes(chance.randrange(chance.choice((3, scale // 50, scale // 50, scale // 2))))
    kind = chance.random()
    if kind < 0.1:
        size = chance.randrange(2 * scale)
        return truncate(size), content[:size].ljust(size, b"\0")
    if kind < 0.2:
        return append(NAME, as_content(data)), content + data
    return patch(offset, data), content[:offset].ljust(offset, b"\0") + data + content[offset + len(data) :]
