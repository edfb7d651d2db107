"""Paths, attributes and folders with all kinds of client, also with servers of the previous release."""

import json
import pickle
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from fileserver import testing
from fileserver.client import BadRequestError, Client, NoSuchFileError, name_of
from tests.support.clients.locks import LONG, queue, taker, until
from tests.support.programs import invoke

pytestmark = pytest.mark.quick

TYPE = {"content-type": "text/plain"}


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def client(cluster, make_client):
    with make_client(cluster.servers) as ours:
        yield ours


@pytest.fixture
def top(request):
    return f"{request.node.name}/"


def paths(files, top):
    return [each.path.removeprefix(top) for each in files]


def test_every_path_is_a_file_of_its_own(client, top):
    wanted = sorted(["a b", "a%20b", "a%2520b", "100%", "a\r\nquit", "\0", "é", "e\u0301", " " * (1024 - len(top))])
    for path in wanted:
        client.write(name_of(top + path), path)
    for files in client.list(top), client.scan(top), client.dir(top), client.log(top):
        assert paths(files, top) == wanted
    assert [client.read(each.name).content.decode() for each in client.list(top)] == wanted
    assert client.read(f"{top}a b") == client.read(f"{top}a%20b".encode())


def test_info_and_dir(client, top):
    version = client.write(f"{top}a b", "12345", expires_in_seconds=LONG, attributes=TYPE)
    client.write(f"{top}c/d/e", "")
    file = client.info(f"{top}a b")
    assert (file.text_name, file.version, file.size_bytes, file.attributes) == (f"{top}a b", version, 5, TYPE)
    assert 0 < file.expires_in_seconds <= LONG
    assert abs(file.modified - datetime.now(UTC)) < timedelta(hours=1)
    assert [(each.path, each.is_folder) for each in client.dir(top)] == [(f"{top}a b", False), (f"{top}c/", True)]
    assert paths(client.dir(top, recursive=True), top) == ["a b", "c/d/e"]
    with pytest.raises(NoSuchFileError):
        client.info(f"{top}c")
    with pytest.raises(BadRequestError, match="strings"):
        client.write(top, "", attributes={"a": 1})


def test_copying_renaming_and_deleting(client, top):
    client.write(f"{top}a", "content", attributes=TYPE)
    original = client.info(f"{top}a")
    assert client.copy(f"{top}a", f"{top}f/b") == client.info(f"{top}f/b").version
    client.copy(f"{top}a", f"{top}f2", attributes={})
    client.rename(f"{top}a", f"{top}f/c d")
    assert client.rename_all(f"{top}f/", f"{top}g h/") == 2
    files = client.dir(top, recursive=True)
    assert paths(files, top) == ["f2", "g h/b", "g h/c d"]
    assert [each.attributes for each in files] == [{}, TYPE, TYPE]
    assert files[2].modified == original.modified
    with pytest.raises(NoSuchFileError, match="/a"):
        client.rename(f"{top}a", f"{top}f2")
    with pytest.raises(BadRequestError):
        client.delete_all("")
    assert client.delete_all(f"{top}g h/") == 2
    assert client.read(f"{top}f2").content == b"content"


def test_folders_in_a_transaction(client, top):
    client.write(f"{top}live/old", "")
    with client.transaction() as changes:
        changes.write(f"{top}next/a", "new", attributes=TYPE)
        changes.copy(f"{top}next/a", f"{top}next/b")
        changes.rename(f"{top}next/b", f"{top}next/c")
        changes.delete_all(f"{top}live/")
        changes.rename_all(f"{top}next/", f"{top}live/")
    assert [(each.path, each.attributes) for each in client.dir(top, recursive=True)] == [
        (f"{top}live/a", TYPE),
        (f"{top}live/c", TYPE),
    ]


@pytest.mark.parametrize("size_bytes", [0, 5, 3 << 20])
def test_update_keeps_the_attributes_that_stay_true(client, top, size_bytes):
    attributes = {**TYPE, "mtime": "1", "checksum-md5": "0"}
    client.write(top, bytes(size_bytes), expires_in_seconds=LONG, attributes=attributes)
    client.update(top, lambda content: content + b"!")
    assert client.read(top).content == bytes(size_bytes) + b"!"
    assert client.info(top).attributes == TYPE
    assert client.info(top).expires_in_seconds


def test_watches_and_mirrors_accept_white_space(client, top):
    name = f"{top}a b/c\td".ljust(1024, " ")
    with client.watch(f"{top}a b/") as changes, client.mirror(f"{top}a b/") as mirror:
        assert mirror.wait_for_version(client.write(name, "x"), 60)
        assert next(changes).path == name
        assert [*mirror] == [name_of(name)]
        for files in mirror, mirror.snapshot():
            for key in name, name.encode(), name_of(name):
                assert (files[key], files.get(key), key in files) == (b"x", b"x", True)
            for key in "a b", "ab", "\udcff", b"\xff", 1:
                assert (files.get(key), key in files) == (None, False)


def test_a_lock_with_a_long_name_and_white_space_has_a_queue(cluster, client, top):
    name = top.ljust(990, " ")
    with Client(cluster.servers) as other, ThreadPoolExecutor(1) as thread:
        with client.lock(name, lease_seconds=LONG) as held:
            waiter = thread.submit(taker(other, name))
            until(lambda: queue(client, name))
        assert waiter.result(60) > held.version


@pytest.mark.parametrize("limit", ["bytes_max", "files_max"])
def test_half_a_quota_is_not_rounded_to_none(client, top, limit):
    client.users.set_quota(top, **{limit: 5})
    with pytest.raises(TypeError, match=f"{limit} must be a whole number"):
        client.users.set_quota(top, **{limit: 0.5})
    assert [getattr(each, limit) for each in client.users.quotas() if each.prefix == top.encode()] == [5]


def test_fs_describes_a_cluster_as_json(tmp_path):
    def described(*command):
        return json.loads(fs(*command, "--json").stdout)

    with testing.cluster() as cluster:
        (server,) = map(str, cluster.servers)
        fs = partial(invoke, "fs", "--servers", server)
        fs("write", "a", "x")
        assert described("leader") == {"id": 1, "client": server}
        assert described("members").items() >= {"id": 1, "client": server, "voter": True}.items()
        assert described("verify") == {"files": 1, "same": [1], "different": [], "not_compared": []}
        fs("backup", tmp_path / "backup")
        assert described("restore", "--check", tmp_path / "backup") == {
            "version": 1,
            "files": 1,
            "users": 0,
            "quotas": 0,
        }
        (tmp_path / "token").write_bytes(fs("users", "add", "anna", "--admin", "", "--read", "a b*").stdout)
        listed = fs("--user", "anna", "--token-file", tmp_path / "token", "users", "--json")
        users = {each["name"]: each for each in map(json.loads, listed.stdout.splitlines())}
        assert users["anna"].items() >= {"read": ["a%20b"], "admin": [""], "has_token": True}.items()


def test_waits_and_leases_take_a_timedelta(client, top):
    moment = timedelta(milliseconds=1)
    with client.watch(top) as changes, client.mirror(top) as mirror:
        assert (changes.wait(moment), changes.wait_for_transaction(moment), mirror.wait(moment)) == (None, None, False)
    for lease in 600.0, timedelta(minutes=10):
        with client.lock(top, lease_seconds=lease, wait_seconds=moment):
            assert 500 < client.stat(top).expires_in_seconds <= 600


def test_the_error_names_the_missing_file(client, top):
    with pytest.raises(NoSuchFileError) as alone:
        client.read(f"{top}a b")
    with pytest.raises(NoSuchFileError) as together, client.transaction() as changes:
        changes.delete(f"{top}a b")
    for error in alone.value, together.value, pickle.loads(pickle.dumps(together.value)):
        assert (error.name, str(error)) == (f"{top}a b", f"there is no such file: {top}a%20b")
