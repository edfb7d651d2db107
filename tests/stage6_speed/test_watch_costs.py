"""What watching clients cost, counted in lines of Python that a server runs, which don't depend on the machine.

The work grows with the events that are sent, whatever the number of those who watch or of the changes to other files.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from fileserver.model.commands import Write
from tests.stage6_speed.counting import lines_run
from tests.support.fake_backend import Client, Server

pytestmark = pytest.mark.quick

FEW, MANY = 10, 300
BATCHES, BATCH = 2, 64
"""The changes of 64 writers come together."""
Name = Callable[[int], bytes]


def cost(watches: int, watched: Name, written: Name) -> tuple[int, int]:
    """Return the lines run while files are written, and the events sent."""
    server = Server()
    clients = [Client(server) for _ in range(watches)]
    for number, client in enumerate(clients):
        client.sends(b"watch 0 %b\r\n" % watched(number))
        client.takes_all()
    sent = []

    def write_files() -> None:
        server.backend.apply(*(Write(name, b"x") for name in names))
        server.settle()

    lines = 0
    for batch in range(BATCHES):
        names = [written(batch * BATCH + number) for number in range(BATCH)]
        lines += lines_run(write_files)
        sent += [client.takes() for client in clients]
    return lines, b"".join(sent).count(b"EVENT")


@pytest.mark.parametrize("watched", [lambda _: b"a/", lambda number: b"a/%03d" % number], ids=["one prefix", "many"])
def test_changes_of_other_files_cost_the_same_however_many_watch(watched: Name) -> None:
    few, many = (cost(watches, watched, lambda number: b"b/%03d" % number) for watches in (FEW, MANY))
    assert few[1] == many[1] == 0
    assert many[0] < 1.1 * few[0]


def test_each_event_costs_the_same_however_many_watch_one_prefix() -> None:
    few, many = (cost(watches, lambda _: b"a/", lambda number: b"a/%03d" % number) for watches in (FEW, 10 * FEW))
    assert (few[1], many[1]) == (FEW * BATCHES * BATCH, 10 * FEW * BATCHES * BATCH)
    assert many[0] / many[1] < 1.1 * few[0] / few[1]


def test_each_event_costs_the_same_however_many_watch_a_file_of_their_own() -> None:
    """The writers change the same files in both cases."""
    few, many = (
        cost(watches, lambda number: b"a/%03d" % number, lambda number: b"a/%03d" % (number % BATCH))
        for watches in (BATCH, MANY)
    )
    assert few[1] == many[1] == BATCHES * BATCH
    assert many[0] < 1.1 * few[0]
