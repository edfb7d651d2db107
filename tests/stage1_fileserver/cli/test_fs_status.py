"""``bin/fs status``: the servers that it asks, and how the table fits into a terminal."""

from __future__ import annotations

import math
import re
import socket
import threading
import time
from collections.abc import Mapping
from typing import Any

import pytest

from fileserver.cli.fs_commands.admin.status_table import table
from fileserver.client.operating import survey
from fileserver.client.operating.members import Members
from fileserver.client.operating.survey import Row, find_members
from fileserver.config import Address
from fileserver.model.health.problems import with_problems
from fileserver.model.health.status import COLUMNS, ServerStatus
from tests.support.programs import on_terminal

REFUSED = "Connection refused"


def at(*ports: int, host: str = "127.0.0.1") -> tuple[Address, ...]:
    return tuple(Address(host, port) for port in ports)


def status(server_id: int, servers: tuple[Address, ...], **others: Any) -> ServerStatus:
    """Return the status of a server; the ids of the servers are 1, 2 and so on."""
    told = [{"id": number, "client": str(address)} for number, address in enumerate(servers, 1)]
    facts = {"id": server_id, "role": "follower", "leader": 2, "servers": told, **others}
    return with_problems(ServerStatus.parse(facts))


def answering(monkeypatch: pytest.MonkeyPatch, statuses: Mapping[Address, ServerStatus]) -> list[Address]:
    """Let only these servers answer. Return a list that will contain all servers that are asked."""
    asked = []

    def ask(address: Address, **_options: object) -> Row:
        asked.append(address)
        return Row(address, statuses.get(address, REFUSED))

    monkeypatch.setattr(survey, "_row_of", ask)
    monkeypatch.setattr(Members, "relay", lambda *_: None)
    return asked


def ask_all(addresses: tuple[Address, ...], *, is_guess: bool) -> list[Row]:
    return find_members(addresses, addresses, is_guess=is_guess)


def summary(rows: list[Row]) -> list[tuple[str, int | None, bool]]:
    return [(str(row.address), row.server_id, row.answers) for row in rows]


def test_one_server_is_enough_to_find_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    servers = at(1, 2, 3)
    asked = answering(monkeypatch, {servers[0]: status(1, servers), servers[1]: status(2, servers)})
    rows = summary(ask_all(servers[1:2], is_guess=False))
    assert rows == [("127.0.0.1:1", 1, True), ("127.0.0.1:2", 2, True), ("127.0.0.1:3", 3, False)]
    assert sorted(asked, key=str) == list(servers), "each once"


def test_servers_are_shown_by_the_given_address(monkeypatch: pytest.MonkeyPatch) -> None:
    """For example localhost, or a tunnel that the cluster doesn't know."""
    servers = at(1, 2, 3)
    (alias,), (tunnel,) = at(2, host="localhost"), at(9)
    answering(monkeypatch, {tunnel: status(3, servers), servers[0]: status(1, servers)})
    rows = summary(ask_all((tunnel, alias), is_guess=False))
    assert rows == [("127.0.0.1:1", 1, True), ("localhost:2", 2, False), ("127.0.0.1:9", 3, True)]


def test_a_silent_dns_server_does_not_delay_the_table(monkeypatch: pytest.MonkeyPatch) -> None:
    servers = at(1, 2)
    (lost,) = at(2, host="lost.example")
    answering(monkeypatch, {servers[0]: status(1, servers)})
    is_over = threading.Event()

    def wait(*_: object, **__: object) -> list[object]:
        is_over.wait(20)
        return []

    monkeypatch.setattr(socket, "getaddrinfo", wait)
    started_at = time.monotonic()
    rows = summary(ask_all((servers[0], lost), is_guess=False))
    assert time.monotonic() - started_at < 15
    is_over.set()
    assert ("lost.example:2", None, False) in rows


def test_a_given_server_outside_the_cluster_is_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    servers = at(1, 2)
    answering(monkeypatch, {each: status(number, servers) for number, each in enumerate(servers, 1)})
    (stranger,) = at(7)
    assert summary(ask_all((stranger, *servers), is_guess=False))[-1] == ("127.0.0.1:7", None, False)
    assert len(ask_all((stranger, *servers), is_guess=True)) == 2, "nobody has named it"
    assert len(ask_all((stranger,), is_guess=True)) == 1, "there is nothing else to be shown"


def test_servers_that_listen_on_all_interfaces_have_the_host_of_the_first(monkeypatch: pytest.MonkeyPatch) -> None:
    reachable = at(1, 2, host="10.0.0.1")
    says = status(1, at(1, 2, host="0.0.0.0"))
    answering(monkeypatch, {reachable[0]: says})
    assert [row.address for row in ask_all(reachable[:1], is_guess=False)] == list(reachable)


def test_a_standalone_server_knows_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    (alone,) = at(1)
    answering(monkeypatch, {alone: ServerStatus(id=1, role="leader", servers=[{"id": 1, "client": None}])})
    (row,) = ask_all((alone,), is_guess=False)
    assert row.answers


# ------------------------------------------------------------------------------------------ showing

BUSY = {
    "term": 12,
    "commit_index": 123_456,
    "applied_index": 123_456,
    "version": 98_765,
    "files": 10_000,
    "bytes": 1 << 30,
    "release": "0.4.0",
    "disk": {"free_bytes": 20 << 30},
    "memory": {"free_bytes": None},
}


def lines(width: float) -> list[str]:
    servers = at(8080, 8081)
    rows = [Row(servers[0], status(1, servers, **BUSY), 1), Row(servers[1], REFUSED, 2)]
    return [line.plain for line in table(rows, width)]


def test_all_columns_where_there_is_room() -> None:
    header, answer, silence = lines(math.inf)
    assert header.split() == ["server", *COLUMNS]
    titles = "server id role leader term commit applied version files bytes release free_disk free_memory"
    values = "127.0.0.1:8080 1 follower 2 12 123456 123456 98765 10000 1073741824 0.4.0 20G -"
    released = [pair for pair in zip(header.split(), answer.split(), strict=True) if pair[0] in titles.split()]
    assert released == [*zip(titles.split(), values.split(), strict=True)]
    assert silence == "127.0.0.1:8081   2  Connection refused"
    assert lines(len(header)) == lines(math.inf)
    assert len(lines(len(header) - 1)[0].split()) == len(COLUMNS)


@pytest.mark.parametrize("width", [80, 60, 40, 10])
def test_a_narrow_terminal_has_fewer_columns_but_whole_ones(width: int) -> None:
    header, answer, silence = lines(width)
    assert len(header) == len(answer) <= max(width, len("127.0.0.1:8080  id  follower"))
    assert header.split()[:3] == ["server", "id", "role"]
    assert set(answer.split()) <= set(lines(math.inf)[1].split())
    assert silence == lines(math.inf)[2]


def test_problems_follow_the_table_and_those_of_the_cluster_appear_once() -> None:
    servers = at(8080, 8081)
    statuses = status(1, servers, read_only=True), status(2, servers, read_only=True, disk_full=True)
    *_, refusal, full = (line.plain for line in table([*map(Row, servers, statuses)], math.inf))
    assert refusal.startswith("the cluster refuses changes")
    assert full.startswith("the disk of server 2 is full")


def test_the_width_of_the_terminal_counts(alone: Address) -> None:
    done = on_terminal(60, "fs", "--servers", f"{alone},127.0.0.1:1", "status")
    shown = re.sub(r"\x1b\[[0-9;]*m", "", done.stdout.decode()).splitlines()
    answer, silence = sorted(shown[1:], key=len, reverse=True)
    assert max(map(len, shown)) <= 60
    assert answer.split()[:3] == [str(alone), "1", "leader"]
    assert silence.split() == ["127.0.0.1:1", "-", *REFUSED.split()]
