"""A name or path in a result identifies its file, even if it looks like that of another."""

import json
import pickle
from pathlib import PurePosixPath

import pytest

from fileserver.client import ClientError, NoSuchFileError, name_of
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


@pytest.mark.parametrize("field", ["name", "text_name", "path"])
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


def test_names_without_escapes_are_plain_text(client):
    assert type(client.list("up/")[0].text_name) is str
    with client.mirror("up/") as mirror:
        assert type(next(iter(mirror))) is str


def test_the_keys_of_a_mirror_find_their_files(client):
    with client.mirror("up/") as mirror:
        assert [client.read(key).text for key in pickle.loads(pickle.dumps([*mirror]))] == PATHS
        assert [content.decode() for content in dict(mirror).values()] == PATHS
        assert mirror["up/a b"] == mirror[b"up/a%20b"] == b"up/a b"


@pytest.mark.parametrize("path", PATHS)
def test_the_name_in_an_error_finds_its_file(client, path):
    calls = (
        lambda: client.cas(PurePosixPath(path), 0, ""),
        lambda: client.read(PurePosixPath(path), version=1 << 40),
    )
    for call in calls:
        with pytest.raises(ClientError) as caught:
            call()
        assert client.read(pickle.loads(pickle.dumps(caught.value)).name).text == path
    assert client.read(name_of(path)).text == path
    info = client.info(name_of(path))
    for returned in info.name, info.text_name, info.path, name_of(path):
        assert client.read(name_of(returned)).text == path


def test_text_with_an_escape_is_a_path(client):
    assert client.read("up/a%20b").text == "up/a%20b"
    assert [each.path for each in client.list("up/", after="up/a%20b")] == ["up/a%2520b"]
    client.rename("up/100%", "up/x%20y/file")
    with client.mirror("up/x%20y/") as mirror:
        assert dict(mirror) == {"up/x%20y/file": b"up/100%"}
        assert "up/x y/file" not in mirror
    with client.transaction() as changes:
        changes.delete("up/a%20b")
    assert client.delete_all("up/x%20y/") == 1
    with client.lock("up/a%20b"):
        assert client.read("up/a b").text == "up/a b"
    assert [each.path for each in client.list("up/")] == ["up/a b", "up/a%2520b"]


def test_text_that_was_stored_as_json_finds_its_file(client):
    stored = json.dumps([each.text_name for each in client.list("up/")])
    assert [client.read(each).text for each in json.loads(stored)] == PATHS


@pytest.mark.parametrize("path", ["up/a%41", "up/50%25", "up/a%2Fb", "up/%0a", "up/é 100%"])
def test_other_percent_signs_stand_for_themselves(client, path):
    client.write(path, "")
    assert client.info(path).path == path


def test_get_never_takes_a_missing_path_for_its_lookalike(client, tmp_path):
    file = client.list("up/")[2]
    client.delete(file.name)
    for path in file.name, file.path, PurePosixPath("up/a%20b"), "up/a%20b":
        with pytest.raises(NoSuchFileError):
            client.get(path, tmp_path / "copy")
