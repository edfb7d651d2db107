"""What users of pathlib expect, and the default port."""

from pathlib import PurePosixPath

import pytest

from fileserver.client import BadRequestError, Client, NoSuchFileError, VersionError
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full
APP = PurePosixPath("app/")


@pytest.fixture(scope="module")
def servers():
    with server_without_raft() as server:
        yield server.servers


@pytest.fixture
def client(servers, make_client):
    with make_client(servers) as client:
        client.write("app/a", "Grüße")
        client.write("apple", "fruit")
        yield client
        for file in client.list():
            client.delete(file.name)


def paths(files):
    return [file.path for file in files]


def test_the_default_port():
    addresses = Client("127.0.0.1, [::1] localhost:1").session.servers.addresses
    assert {*map(str, addresses)} == {"127.0.0.1:8080", "[::1]:8080", "localhost:1"}


def test_missing_ok_excuses_only_a_missing_file(client):
    with pytest.raises(VersionError):
        client.delete("apple", 1 << 40, missing_ok=True)
    client.delete("apple", missing_ok=True)
    client.delete("apple", missing_ok=True)
    with pytest.raises(NoSuchFileError):
        client.delete("apple")


def test_a_path_is_not_an_escaped_name(client, servers):
    client.write(APP / "b c", "space")
    client.write(APP / "b%20c", "percent")
    assert paths(client.list(APP, after=APP / "a")) == ["app/b c", "app/b%20c"]
    with Client(servers) as reader, reader.mirror(APP) as mirror:
        assert mirror[APP / "b c"] == b"space"
        assert mirror.get(APP / "b%20c") == b"percent"
        assert APP / "a" in mirror
        assert APP / "b" not in mirror


def test_a_path_as_a_prefix_is_a_folder(client):
    assert client.exists(APP)
    assert not client.exists(PurePosixPath("ap"))
    assert paths(client.dir(APP.parent)) == ["app/", "apple"]
    assert client.rename_all(APP, PurePosixPath("appl")) == 1
    with client.transaction() as changes:
        changes.rename_all(PurePosixPath("appl"), APP)
    assert client.read(APP / "a").text == "Grüße"
    assert client.delete_all(APP) == 1
    with pytest.raises(BadRequestError):
        client.delete_all(APP.parent)
    assert paths(client.list()) == ["apple"]


def test_trees_take_paths(client, tmp_path):
    client.get(APP, tmp_path)
    client.put(tmp_path, PurePosixPath("appl"), delete=True)
    assert paths(client.list()) == ["app/a", "appl/", "appl/a", "apple"]
