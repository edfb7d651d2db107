"""Long lists take little work for each entry, come in pages, and leave no memory behind."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Final
from unittest.mock import patch

import pytest

from fileserver.client import Client
from fileserver.client.core.connection import Connection
from fileserver.model.commands import CheckUnchanged, Proposal, SetRule, Write
from fileserver.model.keeping.kept import RuleState
from fileserver.model.queries import ListAllVersions, ListFiles, ListVersions
from fileserver.protocol.details import parse_versions
from fileserver.protocol.encoder import encode_request
from fileserver.store.tables.files.packed.page_list import PageList
from fileserver.store.tables.files.packing_limits import PackingLimits
from tests.stage6_speed.counting import lines_run
from tests.support import fake_backend
from tests.support.cli.folders import fill
from tests.support.programs import children, invoke
from tests.support.standalone import standalone_server
from tests.support.store import commands as do
from tests.support.store.commands import run
from tests.support.store.net import net_days
from tests.support.store.packing import filled, remaining
from tests.support.without_raft import server_without_raft

MIB = 1 << 20
BURST = 256


@pytest.fixture
def server() -> Iterator[str]:
    with standalone_server() as address:
        yield str(address)


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """The requests that this process sends."""
    sent = []
    exchange = Connection.exchange

    def counted(connection, calls, *arguments):
        sent.extend(call.request for call in calls)
        return exchange(connection, calls, *arguments)

    monkeypatch.setattr(Connection, "exchange", counted)
    return sent


PYTHON_LISTINGS = {
    "dir": lambda client, folder: client.dir(folder, recursive=True),
    "scan": lambda client, folder: list(client.scan(folder)),
    "read_all": lambda client, folder: client.read_all(folder),
    "mirror": lambda client, folder: client.mirror(folder).close(),
}
LINES_PER_FILE = {
    "ls -R": 14,
    "ls -lR": 29,
    "ls -R --json": 45,
    "du": 15,
    "dir": 34,
    "scan": 21,
    "read_all": 44,
    "mirror": 27,
}


@pytest.mark.parametrize(("listing", "lines_max"), LINES_PER_FILE.items())
def test_a_client_runs_few_lines_for_each_listed_file(server: str, listing: str, lines_max: int) -> None:
    with Client([server]) as client:
        fill(client, "few/", 500)
        fill(client, "many/", 1500)

        def list_files(folder: str) -> None:
            if listing in PYTHON_LISTINGS:
                PYTHON_LISTINGS[listing](client, folder)
            else:
                assert invoke("fs", "--servers", server, *listing.split(), folder).returncode == 0

        list_files("few/")  # This loads the modules.
        per_file = (lines_run(lambda: list_files("many/")) - lines_run(lambda: list_files("few/"))) / 1000
    assert 5 < per_file < lines_max


PACKED: Final = PackingLimits(unpacked_min=0, unpacked_max=1000)


def test_reading_packed_files_in_order_searches_for_none() -> None:
    store = filled(1000, PACKED)
    assert store.table.files.packed.files > 900
    with patch.object(PageList, "get", side_effect=AssertionError):
        assert len(remaining(store.view())) == 1000
        assert run(store, do.propose(CheckUnchanged(b"0", store.version, 1000))) == [0]


@pytest.mark.parametrize(("days", "lines_max"), [(0, 125), (7, 390)], ids=["without the safety net", "with it"])
def test_deleting_a_folder_runs_few_lines_for_each_packed_file(days: int, lines_max: int) -> None:
    store = filled(1000, PACKED, history_bytes=MIB)
    run(store, net_days(days))
    with patch.object(PageList, "get", side_effect=AssertionError):
        assert lines_run(lambda: run(store, do.delete_all(b"0"))) / 1000 < lines_max
    assert not store.files


def test_a_page_of_versions_costs_the_same_in_a_larger_bucket() -> None:
    def lines_per_version(files: int) -> float:
        server = fake_backend.Server()
        names = [b"b/%05d" % number for number in range(files)]
        server.backend.apply(SetRule(b"b/", int(RuleState.KEEPING)))
        server.backend.apply(*(Write(name, b"x") for name in (*names, *names[::2])))
        client = fake_backend.Client(server)
        request = b"".join(encode_request(ListAllVersions(600, prefix=b"b/", start=names[files // 2])))

        def list_page() -> None:
            _, lines, _ = client.asks(request).split(b"\r\n")
            assert len(parse_versions(lines.rstrip()).versions) == 600

        return lines_run(list_page) / 600

    small = lines_per_version(1000)
    assert small < 165
    assert lines_per_version(10_000) < 1.03 * small


def test_rm_of_a_large_folder_names_few_files(server: str, requests: list[object]) -> None:
    with Client([server]) as client:
        fill(client, "big/", 6000)
        requests.clear()
        assert invoke("fs", "--servers", server, "rm", "-r", "big").returncode == 0
        changes = [each for each in requests if isinstance(each, Proposal)]
        assert not client.list()
    assert len(changes) <= 4
    assert sum(len(each.commands) for each in changes) < 50


def test_a_long_scan_fetches_larger_pages(server: str, requests: list[object]) -> None:
    with Client([server]) as client:
        fill(client, "big/", 1500)
        requests.clear()
        assert len([*client.scan("big/")]) == 1500
    assert [each.limit for each in requests if isinstance(each, ListFiles)] == [1000, 4001]


def test_versions_fetches_pages(server: str, requests: list[object]) -> None:
    with Client([server]) as client:
        client.keep("kept/", days=1)
        client.write("kept/old", "")
        client.rename("kept/old", "kept/file")
        for _ in range(2100):
            client.append("kept/file", "x")
        expected = [each.version for each in client.versions("kept/file")]
    requests.clear()
    done = invoke("fs", "--servers", server, "versions", "--json", "kept/file")
    assert [json.loads(line)["version"] for line in done.stdout.splitlines()] == expected
    assert f"version {expected[-1]} was renamed from kept/old".encode() in done.stderr
    limits = [each.limit for each in requests if isinstance(each, ListVersions) and each.name == b"kept/file"]
    assert limits == [1000] * 3


def memory_bytes(pid: int, field: str) -> int:
    fields = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return 1024 * int(fields[field].split()[0])


@pytest.mark.slow
@pytest.mark.linux("/proc")
@pytest.mark.parametrize(
    ("port", "target", "peak_mib"),
    [("s3", "/b?list-type=2", 25), ("s3", "/b?versions", 25), ("http", "/files?prefix=b/", 80)],
    ids=["objects", "versions", "rest"],
)
def test_the_gateway_shrinks_after_a_burst_of_listings(port: str, target: str, peak_mib: int) -> None:
    def fetch(connection: HTTPConnection) -> bytes:
        response = connection.getresponse()
        assert response.status == 200
        return response.read()

    with server_without_raft() as server, Client(server.servers) as client:
        with client.transaction() as transaction:
            for number in range(1000):
                transaction.write(f"b/{number:030}", "x", attributes={"checksum-etag": f"{number:032x}"})
        address = server.address(port=port)

        def list_at_once(count: int) -> set[bytes]:
            with ExitStack() as stack, ThreadPoolExecutor(count) as pool:
                connections = [HTTPConnection(address.host, address.port, timeout=120) for _ in range(count)]
                for connection in connections:
                    stack.enter_context(closing(connection)).request("GET", target)
                return set(pool.map(fetch, connections))

        expected = list_at_once(1)
        (gateway,) = children(server.pid)
        before = memory_bytes(gateway, "VmRSS")
        assert list_at_once(BURST) == expected
        assert memory_bytes(gateway, "VmHWM") - before < peak_mib * MIB
        deadline = time.monotonic() + 30
        while (growth := memory_bytes(gateway, "VmRSS") - before) > 16 * MIB and time.monotonic() < deadline:
            time.sleep(0.2)
        assert growth <= 16 * MIB
