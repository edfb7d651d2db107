"""A name or path in a result identifies its file, even if it looks like that of another."""

import pickle
from pathlib import PurePosixPath

import pytest

from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as server:
        yield server


@pytest.fixture
def client(server, make_client):
    with make_client(server.servers) as client:
        yield client
        for file in client.list():
            client.delete(file.name)


PATHS = ["up/100%", "up/a b", "up/a%20b", "up/a%2520b"]


@pytest.fixture(autouse=True)
def lookalikes(client):
    for path in PATHS:
        client.write(PurePosixPath(path), path)


@pytest.mark.parametrize("field", ["name", "text_name", "path"])
def test_each_form_finds_its_file(client, field):
    with client.mirror("up/") as mirror:
        for files in client.list("up/"), client.dir("up/"), client.log("up/")[-len(PATHS) :]:
            keys = pickle.loads(pickle.dumps([getattr(file, field) for file in files]))
            assert [client.read(key).text for key in keys] == PATHS
            assert [mirror[key].decode() for key in keys] == PATHS
            assert [mirror.get(key).decode() for key in keys] == PATHS


@pytest.mark.parametrize("field", ["name", "path"])
def test_get_takes_names_and_paths(client, field, tmp_path):
    for file, path in zip(client.list("up/"), PATHS, strict=True):
        client.get(getattr(file, field), tmp_path / "copy")
        assert (tmp_path / "copy").read_text() == path


def test_deleting_a_path_spares_its_lookalike(client):
    path = client.list("up/")[2].path
    client.delete(path)
    assert client.exists("up/a b")
    with client.mirror("up/") as mirror:
        assert path not in mirror


def test_the_paths_of_folders_and_summaries(client, tmp_path):
    (tmp_path / "f").write_text("uploaded")
    summary = client.put(tmp_path, "top/x%20y/")
    assert client.read(summary.transferred[-1]).text == "uploaded"
    (folder,) = client.dir("top/")
    assert client.list(folder.path)[-1].path == "top/x%20y/f"


def test_unambiguous_paths_are_plain_text(client):
    assert [type(file.path) for file in client.list("up/", limit=2)] == [str, str]


def test_names_as_text_suit_serializers_that_reject_subclasses(client):
    assert {type(file.text_name) for file in client.list("up/")} == {str}
    with client.mirror("up/") as mirror:
        assert {type(key) for key in mirror} == {str}
