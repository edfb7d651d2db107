"""A long reply takes only a small part of the time while 63 other clients keep a server busy.

The cost is counted in lines of Python. ``bin/bench suite --only greedy-client`` measures the time.
"""

from __future__ import annotations

import pytest

from fileserver.model.commands import SetLifecycle, Write
from fileserver.server.service.queries.streams import PAGE_ITEMS
from tests.stage6_speed.counting import lines_run
from tests.support.fake_backend import Client, Server

FILES = 10_000
OTHERS = 63
ROUNDS = 12


@pytest.mark.parametrize("request_", [b"list", b"log", b"dump"])
def test_a_long_reply_costs_little_next_to_the_requests_of_others(request_: bytes) -> None:
    server = Server()
    server.backend.apply(*(Write(b"file-%d" % number, b"x" * 256) for number in range(FILES)))
    greedy, *others = [Client(server) for _ in range(1 + OTHERS)]

    def write_others() -> None:
        server.service.begin_pass()
        for client in others:
            client.conversation.receive(b"write x 256\r\n" + b"x" * 256 + b"\r\n")
        server.service.end_pass()
        server.backend.complete_changes()

    rounds, turns = [], []
    for number in range(ROUNDS):
        if number == 2:  # By now the scheduler knows how many clients there are.
            greedy.sends(request_ + b"\r\n")
            server.backend.complete_reads()
        turns.append(lines_run(server.service.turn))
        assert len(greedy.takes()) < 2 * PAGE_ITEMS * 256, "one line of Python can send any number of files"
        rounds.append(lines_run(write_others))
        assert all(client.takes() for client in others)
    assert PAGE_ITEMS < max(turns) < 0.4 * min(rounds)


def test_a_dump_encodes_many_rules_in_several_turns() -> None:
    server = Server()
    server.backend.apply(*(SetLifecycle(b"b%d/" % number, b'{"id":"r","days":1}\n' * 1000) for number in range(3)))
    client = Client(server)
    client.sends(b"salvage-all 12\r\n")
    turns = [lines_run(server.backend.complete_reads), *(lines_run(server.service.turn) for _ in range(20))]
    assert client.takes().count(b"\nlifecycle ") == 3000
    assert max(turns) < sum(turns) / 2
