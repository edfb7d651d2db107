"""Clients that watch get every change, in order and once."""

from __future__ import annotations

import pytest

from fileserver.model.commands import Delete, Write
from fileserver.model.content.contents import PIECE_BYTES, as_content
from fileserver.server.service.queries.streams import PAGE_BYTES
from fileserver.server.service.queries.watches import RECENT_MAX
from fileserver.server.service.reply_budget import OUTPUT_BYTES_MAX
from fileserver.store.tables.history.history import History
from tests.support.fake_backend import Client, Server

pytestmark = pytest.mark.covered


@pytest.fixture
def client() -> Client:
    return Client()


def write(client: Client, name: bytes, content: bytes = b"", exptime: int = 0) -> None:
    client.backend.apply(Write(name, content, exptime))


def stall(client: Client) -> bytes:
    """Give a client that watches ``a`` more than the server holds ready for it, and return that event."""
    content = bytes(OUTPUT_BYTES_MAX + 1)
    client.backend.apply(Write(b"a", as_content(content)))
    client.server.settle()
    return written(client.backend.store.version, b"a", content)


def begin(client: Client, request: bytes = b"watch") -> bytes:
    client.sends(request + b"\r\n")
    return client.takes_all()


def written(version: int, name: bytes, content: bytes = b"") -> bytes:
    return b"EVENT %d write %d 0 - %b\r\n%b\r\n" % (version, len(content), name, content)


def test_changes_follow_as_they_are_made(client: Client) -> None:
    write(client, b"before")
    assert begin(client) == b"WATCH 1\r\n"
    write(client, b"a", b"one", exptime=5)
    client.backend.apply(Delete(b"a"))
    assert client.takes_all() == b"EVENT 2 write 3 5 - a\r\none\r\nEVENT 3 delete 0 0 - a\r\n\r\n"
    assert client.takes_all() == b""


def test_following_leaves_out_the_contents(client: Client) -> None:
    """So it can go back further than the contents are kept."""
    client.backend.store.history = History(2 * PIECE_BYTES)
    for _ in range(4):
        write(client, b"a", b"x" * PIECE_BYTES, exptime=5)
    client.backend.now_us = 2_000_000
    changes = [b"CHANGE %d write a %d 2 - 3\r\n" % (version, PIECE_BYTES) for version in range(1, 5)]
    assert begin(client, b"watch 0") == b"ERR_GONE 4\r\n"
    assert begin(client, b"follow 0 a") == b"WATCH 0\r\n" + b"".join(changes)
    write(client, b"b")
    client.backend.apply(Delete(b"a"))
    assert client.takes_all() == b"CHANGE 6 delete a 0 2 - 0\r\n"


def test_a_watch_may_begin_in_the_past(client: Client) -> None:
    for name in (b"a", b"b", b"c"):
        write(client, name)
    assert begin(client, b"watch 1") == b"WATCH 1\r\n" + written(2, b"b") + written(3, b"c")
    write(client, b"d")
    assert client.takes_all() == written(4, b"d")


def test_a_watch_may_be_of_a_prefix() -> None:
    server = Server()
    watchers = {prefix: Client(server) for prefix in (b"a/", b"a/b", b"b", b"")}
    for prefix, watcher in watchers.items():
        begin(watcher, b"watch 0 " + prefix)
    names = (b"a/b", b"b/a", b"a", b"a/c", b"b", b"a/b/c")
    for _ in range(2):
        for name in names:
            server.backend.apply(Write(name, b""))
    for prefix, watcher in watchers.items():
        expected = [written(number, name) for number, name in enumerate(names * 2, 1) if name.startswith(prefix)]
        assert watcher.takes_all() == b"".join(expected)


def test_many_changes_come_in_order_however_slowly_they_are_read(client: Client) -> None:
    begin(client)
    for number in range(40):
        write(client, b"%d" % number, b"x" * PIECE_BYTES)
        client.server.settle()
        assert client.conversation.output.unsent_bytes < OUTPUT_BYTES_MAX + PAGE_BYTES + PIECE_BYTES
    events = client.takes_all()
    assert events == b"".join(written(number + 1, b"%d" % number, b"x" * PIECE_BYTES) for number in range(40))


def test_a_client_that_reads_slowly_misses_no_change(client: Client) -> None:
    """Those of interest are few among many others, first more than the server has at hand, then one."""
    begin(client, b"watch 0 a")
    expected = stall(client)
    for version in range(2, 6 * RECENT_MAX, 2):
        write(client, b"b")
        write(client, b"a")
        client.server.turn()
        expected += written(version + 1, b"a")
    assert client.takes_all() == expected
    expected = stall(client)
    for _ in range(10):
        write(client, b"b")
        client.server.turn()
    write(client, b"a")
    assert client.takes_all() == expected + written(6 * RECENT_MAX + 11, b"a")


def test_a_slow_client_may_miss_what_others_watch(client: Client) -> None:
    client.backend.store.history = History(2 * OUTPUT_BYTES_MAX)
    begin(client, b"watch 0 a")
    first = stall(client)
    for _ in range(20):
        write(client, b"b", b"x" * PIECE_BYTES)
        client.server.turn()
    write(client, b"a")
    assert client.backend.store.history.first_with_content > 2
    assert client.takes_all() == first + written(22, b"a")


def test_a_watch_ends_by_unwatch(client: Client) -> None:
    begin(client)
    client.sends(b"stat x\r\nunwatch\r\nstat x\r\nunwatch\r\n")
    write(client, b"x")
    watching, ended, stat, not_watching = client.takes_all().splitlines()
    assert watching.startswith(b"ERR_CMD_ERR")
    assert ended == b"OK"
    assert stat == b"STAT 1 0 0"
    assert not_watching.startswith(b"ERR_CMD_ERR")


def test_a_watching_client_can_ask_how_far_it_has_come(client: Client) -> None:
    begin(client, b"watch 0 a")
    assert begin(client, b"progress") == b"PROGRESS 0\r\n"
    write(client, b"b")
    client.takes_all()
    assert begin(client, b"progress") == b"PROGRESS 1\r\n"
    write(client, b"a")
    write(client, b"b")
    client.sends(b"progress\r\n")
    events = client.takes_all()
    assert written(2, b"a") in events
    assert begin(client, b"progress\r\nstat a").startswith(b"PROGRESS 3\r\nERR_CMD_ERR ")
    begin(client, b"unwatch")
    assert begin(client, b"progress").startswith(b"ERR_CMD_ERR")


def test_a_waiting_client_is_told_if_this_server_skips_changes(client: Client) -> None:
    """It may have been cut off, and got a snapshot."""
    write(client, b"x")
    begin(client)
    client.backend.store.history.restart(50)
    client.backend.store.version = 49
    write(client, b"y")
    assert client.takes_all() == b"ERR_BUSY 1 1\r\n"
    assert client.conversation.output.is_closed


def test_a_watching_client_may_quit_and_is_never_idle(client: Client) -> None:
    begin(client)
    assert not client.conversation.is_idle
    client.sends(b"quit\r\n")
    assert client.takes_all() == b"OK\r\n"
    assert client.conversation.output.is_closed


def test_a_client_that_falls_behind_the_history_is_told_where_to_continue(client: Client) -> None:
    client.backend.store.history = History(2 * PIECE_BYTES)
    begin(client)
    for number in range(30):
        write(client, b"%d" % number, b"x" * PIECE_BYTES)
        client.server.turn()
    events = client.takes_all()
    *_, last = (line for line in events.splitlines() if line.startswith(b"EVENT"))
    assert events.endswith(b"ERR_BUSY 1 %b\r\n" % last.split()[1])
    assert client.conversation.output.is_closed


def test_a_watch_from_before_the_history(client: Client) -> None:
    client.backend.store.history = History(2 * PIECE_BYTES)
    for _ in range(3):
        write(client, b"x", b"x" * PIECE_BYTES)
    assert begin(client, b"watch 1") == b"ERR_GONE 3\r\n"
    assert begin(client, b"watch 2").startswith(b"WATCH 2\r\nEVENT 3 ")


def test_without_a_history_nothing_can_be_watched(client: Client) -> None:
    client.backend.store.history = History(0)
    assert begin(client).startswith(b"ERR_CMD_ERR")


def test_a_lost_client_is_forgotten(client: Client) -> None:
    begin(client)
    client.conversation.lose()
    write(client, b"x")
    assert client.service.watches.count == 0
    assert client.takes_all() == b""


def test_a_client_that_stops_reading_is_told_where_to_continue(client: Client) -> None:
    begin(client)
    first = stall(client)
    write(client, b"b")
    client.server.settle()
    assert client.conversation.end_slow_watch()
    write(client, b"c")
    assert client.takes_all() == first + b"ERR_BUSY 1 1\r\n"
    assert client.conversation.output.is_closed
    assert not client.conversation.end_slow_watch()
