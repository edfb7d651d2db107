"""The parts of a large deletion cover each listed file once, and the store accepts them."""

from itertools import product

import pytest

from fileserver.client.selection.prefix_parts import deleting_parts
from fileserver.model.commands import DeleteAll, Proposal, Write
from fileserver.model.names import name_of
from fileserver.protocol.encoder import encode_request
from tests.support.fake_backend import Client, Server

pytestmark = pytest.mark.full

FOLDERS = {
    "flat": [f"{number}" for number in range(6000)],
    "nested": [f"{number % 3}/{number % 40}/{number}" for number in range(6000)],
    "escapes": ["".join(each) for each in product([" ", "%", "2", "0", "\u3000"], repeat=5)],
    "characters": ["".join(each) for each in product("äöü日本", repeat=5)],
    "chain": ["", *("a" * length + end for length in range(1, 1000) for end in ("", "b", "c"))],
}


@pytest.mark.parametrize("shape", FOLDERS)
def test_each_part_deletes_the_next_files_and_no_others(shape: str) -> None:
    names = [name_of(path) for path in sorted(f"f/{each}".encode() for each in FOLDERS[shape])]
    server = Server()
    store = server.backend.store
    server.backend.apply(*(Write(name, b"") for name in (*names, b"f", b"f0")))
    client = Client(server)
    parts = [*deleting_parts(names, store.version)]
    done = 0
    for part in parts:
        reply = client.asks(b"".join(encode_request(Proposal(tuple(part.commands), is_transaction=True))))
        assert b"ERR" not in reply
        done += part.count
        assert store.files == len(names) - done + 2
        assert not any(map(store.lookup, names[:done]))
    assert done == len(names)
    assert len(parts) <= len(names) / 400
    assert any(isinstance(each, DeleteAll) for part in parts for each in part.commands)
