"""Without the safety net, an undo takes from the history only what fits into its first transaction."""

import json
import random
import tempfile

import pytest

from fileserver.client import Client, UnknownPastError
from fileserver.client.undo import batches
from tests.support.net import turn_off_net
from tests.support.programs import invoke
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

DATABASE = b"SQLite format 3\0"
LOG = bytes.fromhex("377f0682")


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        turn_off_net(running.servers[0])
        yield running


@pytest.fixture
def client(server, monkeypatch, tmp_path):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))  # No undo may write a local file.
    with Client(server.servers) as client:
        yield client


@pytest.fixture
def top(request):
    return request.node.name.replace("[", "-").rstrip("]") + "/"


@pytest.fixture
def undo(server, top):
    return lambda *options: invoke("fs", "--servers", server.servers[0], "undo", top, *map(str, options))


def contents(client, folder):
    return {each.path.removeprefix(folder): each.content for each in client.read_all(folder)}


def store(client, top, files):
    """Write files, and return the version of the next change."""
    with client.transaction() as changes:
        for name, content in files.items():
            changes.write(top + name, content)
    return changes.version + 1


def test_more_than_500_files_come_back_in_several_runs(client, top, undo):
    files = {f"{number:03}": b"%d" % number for number in range(501)}
    since = store(client, top, files)
    client.delete_all(top)

    with pytest.raises(UnknownPastError) as caught:
        client.undo(top, since)
    assert caught.value.code == "undo_too_large"
    refused = undo("--since", since)
    assert (refused.returncode, contents(client, top)) == (1, {})
    assert b"the history still has" in refused.stderr

    first = undo("--since", since, "--skip-unknown", "--json")
    assert (first.returncode, len(contents(client, top))) == (5, 500)
    assert json.loads(first.stdout)["skipped"] == [f"{top}500"]
    assert undo("--since", since, "--skip-unknown").returncode == 0
    assert contents(client, top) == files


def test_one_file_may_exceed_the_bytes_of_a_transaction(client, top, undo, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_BYTES", 1000)
    files = {name: name.encode() * 300_000 for name in "ab"}
    since = store(client, top, files)
    client.delete_all(top)
    assert [undo("--since", since, "--skip-unknown").returncode for _ in files] == [5, 0]
    assert contents(client, top) == files


def test_a_large_database_comes_back_with_its_log(client, top, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_BYTES", 1000)
    files = {"db": DATABASE + bytes(300_000), "db-wal": LOG + bytes(200_000)}
    since = store(client, top, files)
    client.delete_all(top)
    assert client.undo(top, since) == 2
    assert contents(client, top) == files


def test_copies_stay_until_their_originals_are_back(client, top, undo, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_FILES", 2)
    files = {f"old/{number}": b"%d" % number for number in range(3)}
    since = store(client, top, files)
    for name in files:
        client.copy(top + name, top + name.replace("old", "new"))
        client.delete(top + name)
    assert undo("--since", since, "--skip-unknown").returncode == 5
    assert len(client.list(f"{top}new/")) == 3
    assert undo("--since", since, "--skip-unknown").returncode == 0
    assert contents(client, top) == files


def test_kept_versions_do_not_count_towards_the_limit(client, top, monkeypatch):
    monkeypatch.setattr(batches, "BATCH_FILES", 2)
    client.keep(f"{top}kept/")
    files = {name: name.encode() for name in ("kept/1", "kept/2", "kept/3", "x", "y")}
    since = store(client, top, files)
    client.delete_all(top)
    assert client.undo(top, since) == 5
    assert contents(client, top) == files


@pytest.mark.parametrize("seed", range(8))
def test_repeating_an_undo_of_a_random_mistake_loses_nothing_and_ends(client, top, undo, monkeypatch, seed):
    chance = random.Random(seed)
    monkeypatch.setattr(batches, "BATCH_FILES", chance.choice([1, 2, 5]))
    monkeypatch.setattr(batches, "BATCH_BYTES", chance.choice([100, 1000]))
    files = {str(number): chance.randbytes(chance.randint(1, 300)) for number in range(12)}
    since = store(client, top, files)
    for name in files:
        match chance.choice(["delete", "overwrite", "recreate", "rename", "append"]):
            case "delete":
                client.delete(top + name)
            case "overwrite":
                client.write(top + name, "bad")
            case "recreate":
                client.delete(top + name)
                client.write(top + name, "bad")
            case "rename":
                client.rename(top + name, f"{top}moved-{name}")
            case "append":
                client.append(top + name, "bad")
    statuses = [undo("--since", since, "--skip-unknown").returncode for _ in range(len(files) + 1)]
    assert statuses == sorted(statuses, reverse=True)
    assert {*statuses} == {5, 0}
    assert contents(client, top) == files
