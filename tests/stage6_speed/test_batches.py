"""No loop pays a connection, a round trip or a log entry for each item."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPMessage
from pathlib import PurePosixPath

import pytest
from click.testing import CliRunner, Result

from fileserver.cli import fs
from fileserver.client import Client, LockHeldError
from fileserver.client.core.connection import Connection
from fileserver.model.queries import GetStatus
from fileserver.testing import Cluster, cluster

READS = 'quintet_request_seconds_count{kind="reads"}'
ENTRIES = "quintet_commit_index"


@pytest.fixture(scope="module")
def server() -> Iterator[Cluster]:
    with cluster(1) as started:
        yield started


@pytest.fixture
def client(server: Cluster) -> Iterator[Client]:
    with Client(server.servers) as opened:
        yield opened


@pytest.fixture
def round_trips(monkeypatch: pytest.MonkeyPatch) -> list[Connection]:
    """The connection of each round trip that this process makes, except for the periodic checks of the status."""
    used = []
    exchange = Connection.exchange

    def counted(connection, calls, *arguments):
        if type(calls[0].request) is not GetStatus:
            used.append(connection)
        return exchange(connection, calls, *arguments)

    monkeypatch.setattr(Connection, "exchange", counted)
    return used


@pytest.fixture
def connections(monkeypatch: pytest.MonkeyPatch) -> list[Connection]:
    """The connections that this process opens."""
    opened = []
    initialize = Connection.__init__

    def counted(connection, *arguments) -> None:
        opened.append(connection)
        initialize(connection, *arguments)

    monkeypatch.setattr(Connection, "__init__", counted)
    return opened


def fetch(server: Cluster, port: str, method: str, path: str, body=None, **headers: str) -> tuple[HTTPMessage, bytes]:
    address = server.address(1, port)
    with closing(HTTPConnection(address.host, address.port)) as connection:
        connection.request(method, path, body, {name.replace("_", "-"): text for name, text in headers.items()})
        response = connection.getresponse()
        content = response.read()
        assert response.status < 300, content
        return response.headers, content


def growth(server: Cluster, metric: str, action: Callable[[], object]) -> int:
    def read() -> int:
        _, metrics = fetch(server, "http", "GET", "/metrics")
        (number,) = re.findall(rf"^{re.escape(metric)}\S* (\S+)", metrics.decode(), re.MULTILINE)
        return int(float(number))

    before = read()
    action()
    return read() - before


def run_fs(server: Cluster, *words: str, status: int = 0) -> Result:
    result = CliRunner().invoke(fs.main, ["--servers", ",".join(server.servers), *words])
    assert result.exit_code == status, result.output
    return result


def fill(client: Client, folder: str, count: int) -> list[str]:
    names = [f"{folder}/{number // 25}/{number:04}" for number in range(count)]
    with client.transaction() as transaction:
        for name in names:
            transaction.write(name, name)
    return names


def test_contenders_keep_their_connections(server, connections) -> None:
    start = threading.Barrier(3)

    def contend(_: int) -> None:
        with Client(server.servers) as own:
            start.wait()
            for _turn in range(20):
                with own.lock("turns"):
                    own.increment("taken")

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(contend, range(3)))
    assert len(connections) <= 3 * 3  # One each for requests and watches, and one for a stall of the machine.


def test_a_wait_that_times_out_keeps_its_connection(server, client, connections) -> None:
    with client.lock("busy"), Client(server.servers) as waiter:
        for _ in range(6):
            with pytest.raises(LockHeldError), waiter.lock("busy", wait_seconds=0.05):
                pass
    assert len(connections) <= 4


@pytest.mark.parametrize(("command", "left", "made"), [("cp", 1000, 1000), ("mv", 0, 1000), ("rm", 0, 0)])
def test_many_names_share_log_entries_and_round_trips(server, client, round_trips, command, left, made) -> None:
    names = fill(client, f"{command}/old", 1000)
    target = [f"{command}/new/"] if made else []
    round_trips.clear()
    assert growth(server, ENTRIES, lambda: run_fs(server, command, *names, *target)) <= 5
    assert len(round_trips) <= 10
    assert (len(client.list(f"{command}/old/")), len(client.list(f"{command}/new/"))) == (left, made)


def test_missing_names_share_round_trips_and_are_each_reported(server, client, round_trips) -> None:
    names = fill(client, "sparse", 100)
    missing = [f"{name}x" for name in names]
    round_trips.clear()
    result = run_fs(server, "rm", *missing, *names, names[0], status=1)
    assert len(round_trips) <= 25
    assert re.findall(r"no such file or folder: (\S+)", result.stderr) == [*missing, names[0]]
    assert not client.list("sparse/")


def test_a_refused_name_ends_the_command_after_those_before_it(server, client) -> None:
    names = fill(client, "limited", 40)
    run_fs(server, "quota", "limited-copies/", "--files", "27")
    result = run_fs(server, "cp", *names, "limited-copies/", status=5)
    assert "only 27 of 40 files are done" in result.stderr
    assert [each.name for each in client.list("limited-copies/")] == [b"limited-copies/%04d" % n for n in range(27)]


@pytest.mark.parametrize("others", [0, 100], ids=["listed", "beyond-the-listing"])
@pytest.mark.parametrize("side", ["old", "new"])
def test_many_names_still_keep_a_database_with_its_journal(server, client, side, others) -> None:
    top = f"pairs-{side}-{others}"
    for name in ("old/a", "old/z", f"{side}/z", f"{side}/z-wal"):
        client.write(f"{top}/{name}", b"SQLite format 3\0")
    if others:
        fill(client, f"{top}/{side}/m", others)
    assert "SQLite" in run_fs(server, "mv", f"{top}/old/a", f"{top}/old/z", f"{top}/new/", status=3).stderr
    assert client.exists(f"{top}/old/a")


def test_mkdir_shares_round_trips(server, client, round_trips) -> None:
    client.write("made/7/file", "")
    round_trips.clear()
    result = run_fs(server, "mkdir", *(f"made/{number}" for number in range(200)), status=3)
    assert len(round_trips) <= 15
    assert re.findall(r"the folder (\S+) exists", result.stderr) == ["made/7/"]
    assert len(client.list("made/")) == 200


def test_a_transaction_checks_its_targets_together(client, round_trips) -> None:
    names = fill(client, "paths", 200)
    round_trips.clear()
    with client.transaction() as transaction:
        for name in names:
            transaction.rename(name, PurePosixPath(f"{name}.new"))
    assert len(round_trips) <= 10


def test_cat_shares_round_trips(server, client, round_trips) -> None:
    names = fill(client, "printed", 200)
    client.write(names[7], "large" * 50_000)
    round_trips.clear()
    printed = run_fs(server, "cat", *names[:100], "printed/missing", *names[100:], status=1).stdout
    assert len(round_trips) <= 10
    assert printed == "".join([*names[:7], "large" * 50_000, *names[8:]])


def test_a_partial_restore_looks_up_each_file_once(server, client, tmp_path) -> None:
    fill(client, "saved", 200)
    backup = str(tmp_path / "backup")
    run_fs(server, "backup", backup)
    reads = growth(server, READS, lambda: run_fs(server, "restore", backup, "--only", "saved/", "--into", "again/"))
    assert reads <= 220
    assert len(client.list("again/")) == 200


def test_a_partial_restore_stops_looking_up_new_files(server, client, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("fileserver.backup.partial.writing._BATCH_FILES", 20)
    fill(client, "lost", 200)
    backup = str(tmp_path / "backup")
    run_fs(server, "backup", backup)
    reads = growth(server, READS, lambda: run_fs(server, "restore", backup, "--only", "lost/", "--into", "found/"))
    assert reads <= 60
    assert len(client.list("found/")) == 200


def test_a_partial_restore_commits_large_files_together(server, client, tmp_path) -> None:
    for number in range(12):
        client.write(f"photos/{number}", bytes(1_100_000))
    backup = str(tmp_path / "backup")
    run_fs(server, "backup", backup)
    entries = growth(server, ENTRIES, lambda: run_fs(server, "restore", backup, "--only", "photos/", "--into", "back/"))
    assert entries <= 12 + 6  # Each blob is promised in an entry of its own.
    assert len(client.list("back/")) == 12


def test_consecutive_uploads_share_a_status(client, monkeypatch) -> None:
    checked = []
    check = Connection.check

    def counted(connection, *arguments):
        checked.append(connection)
        return check(connection, *arguments)

    monkeypatch.setattr(Connection, "check", counted)
    seconds = 0.0
    monkeypatch.setattr(client.session.driver, "now", lambda: seconds)
    for _ in range(3):
        client.write("consecutive", bytes(2 << 20))
    assert len(checked) == 1
    seconds = 0.5
    client.write("consecutive", bytes(2 << 20))
    assert len(checked) == 2


def test_versioning_adds_no_request_to_the_store(server, client) -> None:
    def s3(method: str, path: str, body: bytes | None = None, **headers: str) -> tuple[HTTPMessage, bytes]:
        return fetch(server, "s3", method, path, body, **headers)

    def reads_in(bucket: str) -> list[int]:
        s3("PUT", f"/{bucket}")
        s3("PUT", f"/{bucket}/a", b"first")
        return [
            growth(server, READS, lambda: s3("GET", f"/{bucket}/a")),
            growth(server, READS, lambda: s3("HEAD", f"/{bucket}/a")),
            growth(server, READS, lambda: s3("PUT", f"/{bucket}/a", b"")),
            growth(server, READS, lambda: s3("PUT", f"/{bucket}/b", x_amz_copy_source=f"/{bucket}/a")),
        ]

    client.keep("kept/", days=1)
    assert reads_in("kept") == reads_in("plain") == [1, 1, 0, 2]

    content = b"line\n" * 60_000  # This is in a blob.
    version_id = s3("PUT", "/kept/a", content)[0]["x-amz-version-id"]
    assert s3("GET", "/kept/a")[0]["x-amz-version-id"] == version_id
    s3("PUT", "/kept/a", b"newer")
    assert growth(server, READS, lambda: s3("GET", f"/kept/a?versionId={version_id}")) == 1
    assert s3("GET", f"/kept/a?versionId={version_id}", range="bytes=4-")[1] == content[4:]
