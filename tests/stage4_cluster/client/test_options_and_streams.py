"""Ranges, limits, dumps, and where a client finds its cluster."""

import io
import pickle
import shutil
import socket

import pytest

from fileserver import testing
from fileserver.client import Client, DeniedError, NoSuchFileError, UnreachableError, VersionError

LARGE = bytes(range(256)) * 6000
VARIABLES = ("SERVERS", "USER", "TOKEN", "TOKEN_FILE", "CA", "CERT", "KEY", "CLIENT")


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


@pytest.fixture
def environment(monkeypatch):
    """Set variables. All others are empty, which has to count as unset."""

    def change(**values):
        for name in VARIABLES:
            monkeypatch.setenv(f"QUINTET_{name}", str(values.get(name, "")))

    return change


def test_exists(client, top):
    client.write(f"{top}a b/empty", "")
    assert client.exists(f"{top}a%20b/empty".encode())
    assert all(client.exists(top + name) for name in ("a b/empty", "a b/", ""))
    assert not any(client.exists(top + name) for name in ("a b", "a b/emp", "a b/empty/", "a/"))


@pytest.mark.parametrize("content", [b"", b"0123456789", LARGE], ids=len)
def test_a_range_is_like_a_slice(client, top, content):
    version, size = client.write(top, content), len(content)
    client.write(top, "later")
    for offset, length in (0, 0), (0, 5), (3, None), (3, size - 1), (size, 1), (size + 1, None), (2**70, 2**70):
        if length is None or length >= 0:
            expected, target = content[offset:][:length], io.BytesIO()
            file = client.read(top, version=version, offset=offset, length=length)
            assert (file.content, file.size_bytes, file.version) == (expected, size, version)
            assert client.read_into(top, target, version=version, offset=offset, length=length).size_bytes == size
            assert target.getvalue() == expected


def test_wrong_ranges_and_limits(client, top):
    with pytest.raises(NoSuchFileError):
        client.read(top, length=0)
    for wrong in {"offset": -1}, {"length": -1}:
        with pytest.raises(ValueError, match="must be 0 or more, not -1"):
            client.read(top, **wrong)
    with pytest.raises(ValueError, match="limit must be 0 or more"):
        client.list(limit=-1)
    with pytest.raises(TypeError, match="whole number"):
        client.dir(limit=1.5)


def test_limited_listings(client, top):
    for name in "a", "b c", "d/1", "d/2", "e":
        client.write(top + name, "")
    client.write(f"{top[:-1]}0", "beyond the folder")

    def paths(method, **options):
        return [each.path.removeprefix(top) for each in method(top, **options)]

    assert paths(client.list, limit=0) == paths(client.dir, limit=0, after=f"{top}a") == []
    assert paths(client.list, limit=2) == paths(client.list, limit=2, after="!") == ["a", "b c"]
    assert paths(client.list, limit=2, after=f"{top}b c") == ["d/1", "d/2"]
    assert paths(client.list, limit=1, after=f"{top}b") == ["b c"]
    assert paths(client.list, limit=2**70, after=f"{top}d/1") == paths(client.list, after=f"{top}d/1") == ["d/2", "e"]
    assert paths(client.list, after="~") == []
    assert paths(client.dir, limit=3) == ["a", "b c", "d/"]
    assert paths(client.dir, limit=1, after=f"{top}d/") == ["e"]
    assert paths(client.dir, limit=1, after=f"{top}b c", recursive=True) == ["d/1"]


def test_a_transaction_checks_a_prefix(client, top):
    def create(name, *, has_files):
        with client.transaction() as transaction:
            transaction.check_prefix(top, has_files=has_files)
            transaction.write(top + name, "")

    with pytest.raises(NoSuchFileError):
        create("a", has_files=True)
    create("b", has_files=False)
    with pytest.raises(VersionError) as caught:
        create("c", has_files=False)
    create("d", has_files=True)
    assert caught.value.name == top
    assert [each.path for each in client.list(top)] == [f"{top}b", f"{top}d"]


def test_a_dump_has_one_instant_and_lets_content_be_skipped(client, top):
    contents = {"a": b"", "b": b"small", "c": LARGE, "d": b"skipped", "e": LARGE, "f": LARGE, "g": b"last"}
    for name, content in contents.items():
        version = client.write(top + name, content, attributes={"letter": name})
    with client.dump(top) as dump:
        client.delete_all(top)
        assert dump.version == version
        for (name, content), file in zip(contents.items(), dump, strict=True):
            assert (file.path, file.size_bytes, file.attributes) == (top + name, len(content), {"letter": name})
            assert dump.read(0) + dump.read(3) == content[:3]
            if name in "abc":
                assert dump.read(max(len(content) - 4, 0)) == content[3:-1]
                assert dump.read(None) == content[3:][-1:]
            elif name in "fg":
                shutil.copyfileobj(dump, rest := io.BytesIO(), 5000)
                assert rest.getvalue() == content[3:]
        assert (next(dump, None), dump.read()) == (None, b"")
    with pytest.raises(RuntimeError, match="isn't open"):
        dump.read()


def test_a_dump_that_is_left_early_does_not_disturb_the_next_request(client, top):
    client.write(top, LARGE)
    with client.dump(top) as dump:
        next(dump)
    assert client.stat(top).size_bytes == len(LARGE)


def test_without_retries_only_servers_that_refuse_the_connection_are_passed_over(cluster, make_client, top):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        down = f"127.0.0.1:{closed.getsockname()[1]}"
        with make_client([down, *cluster.servers], retry=False) as client:
            client.write(top, io.BytesIO(LARGE))
            client.read_into(top, target := io.BytesIO())
            assert target.getvalue() == LARGE
        with make_client(down, retry=False) as client, pytest.raises(UnreachableError):
            client.read(top)


def test_the_environment_names_the_cluster(cluster, make_client, environment, top):
    environment(SERVERS=f" {cluster.servers[0]},", CLIENT="shop")
    with make_client() as client, make_client(name="till") as other:
        client.write(top, "")
        other.write(top, "")
        assert [each.client for each in client.log(top)] == ["shop", "till"]


def test_a_copy_in_another_process_does_not_look_at_the_environment_again(cluster, environment):
    environment(SERVERS=cluster.servers[0])
    pickled = pickle.dumps(Client())
    environment()
    with pickle.loads(pickled) as client:
        assert client.status()


@pytest.mark.parametrize(
    ("values", "why"),
    [
        ({}, "set QUINTET_SERVERS"),
        ({"SERVERS": " , "}, "set QUINTET_SERVERS"),
        ({"SERVERS": "http://localhost:1"}, "QUINTET_SERVERS: 'http://localhost:1' is not host:port"),
        ({"SERVERS": "localhost", "KEY": "key.pem"}, "QUINTET_KEY needs QUINTET_CERT"),
        ({"SERVERS": "localhost", "CA": "missing.pem"}, "missing.pem"),
        ({"SERVERS": "localhost", "USER": "anna"}, "the token of anna is missing"),
        ({"SERVERS": "localhost", "USER": "anna", "TOKEN_FILE": "missing"}, "missing: No such file"),
    ],
)
def test_a_wrong_environment(environment, values, why):
    environment(**values)
    with pytest.raises(ValueError, match=why):
        Client()


def test_credentials_in_the_environment_are_only_for_its_own_servers(environment, tmp_path):
    with testing.cluster() as cluster, Client(cluster.servers) as anybody:
        anybody.write("secret/a", "")
        token = anybody.users.add("root", admin=[""])
        with Client(cluster.servers, auth=("root", token)) as root:
            root.users.remove("anyone")
        (tmp_path / "token").write_text(f"{token}\r\n")
        for values in {"TOKEN": token}, {"TOKEN": "wrong", "TOKEN_FILE": tmp_path / "token"}:
            environment(SERVERS=cluster.servers[0], USER="root", **values)
            with Client() as client:
                assert client.exists("secret/a")
        with Client(cluster.servers) as client:
            for name in "secret/a", "secret/":  # A missing permission isn't a missing file.
                with pytest.raises(DeniedError):
                    client.exists(name)
