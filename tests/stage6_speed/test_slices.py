"""What takes long is done in slices, each of which costs little compared with a round of requests by 63 others.

The cost is counted in lines of Python. ``bin/bench suite --only greedy-client`` measures the time.
"""

from __future__ import annotations

import pytest

from fileserver.store.commands import WRITE
from tests.stage1_fileserver.fake_backend import Client, Server
from tests.stage6_speed.counting import lines_run

FILES = 5000
OTHERS = 63
TURNS = 9
SLICE_FILES_MAX = 100


@pytest.mark.parametrize("request_", [b"list", b"log", b"dump"])
def test_a_slice_costs_little_next_to_a_round(request_: bytes) -> None:
    server = Server()
    names = [b"file-%d" % number for number in range(FILES)]
    server.backend.apply(*(field for name in names for field in (WRITE, name, 0, 0, b"x" * 256)))
    greedy, *others = [Client(server) for _ in range(1 + OTHERS)]

    def write_others() -> None:
        server.batches.begin()
        for client in others:
            client.connection.receive(b"write x 256\r\n" + b"x" * 256 + b"\r\n")
            client.connection.proceed()
        server.batches.submit()
        server.backend.complete_changes()

    rounds, slices = [], []
    greedy.sends(request_ + b"\r\n")
    server.backend.complete_reads()
    for _ in range(TURNS):
        sent_bytes = len(greedy.takes())
        assert sent_bytes < 2 * SLICE_FILES_MAX * 256, "one line of Python can send any number of files"
        slices.append(lines_run(server.long_replies.turn))
        rounds.append(lines_run(write_others))
        for client in others:
            assert client.takes()
    assert 0 < max(slices) < 0.4 * min(rounds)
