"""A name or path in a result identifies its file, even if it looks like that of another."""

import pickle
from pathlib import PurePosixPath

import pytest

from fileserver.client import BadRequestError, ClientError, NoSuchFileError, name_of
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


def _in_transaction(client, text):
    with client.transaction() as changes:
        changes.delete(text)


def _look_up(client, find):
    with client.mirror("up/") as mirror:
        find(mirror)


CALLS = {
    "read": lambda client, text: client.read(text),
    "write": lambda client, text: client.write(text, ""),
    "target": lambda client, text: client.rename("up/100%", text),
    "prefix": lambda client, text: client.delete_all(f"{text}/"),
    "after": lambda client, text: client.list("up/", after=text),
    "transaction": _in_transaction,
    "lock": lambda client, text: client.lock(text).__enter__(),
    "mirror": lambda client, text: client.mirror(f"{text}/"),
    "item": lambda client, text: _look_up(client, lambda mirror: mirror[text]),
    "default": lambda client, text: _look_up(client, lambda mirror: mirror.get(text)),
    "in": lambda client, text: _look_up(client, lambda mirror: text in mirror),
    "permission": lambda client, text: client.users.add("anna", read=[f"{text}/"]),
    "quota": lambda client, text: client.users.set_quota(f"{text}/", files_max=1),
}


@pytest.mark.parametrize("call", CALLS)
def test_plain_text_with_an_escape_is_refused(client, call):
    with pytest.raises(BadRequestError, match=r"PurePosixPath\('up/a%20b/?'\)"):
        CALLS[call](client, "up/a%20b")
    assert [file.text for file in client.read_all("up/")] == PATHS


@pytest.mark.parametrize("path", ["up/a%41", "up/50%25", "up/a%2Fb", "up/%0a", "up/é 100%"])
def test_other_percent_signs_stand_for_themselves(client, path):
    client.write(path, "")
    assert client.info(path).path == path


def test_get_never_takes_a_missing_path_for_its_lookalike(client, tmp_path):
    file = client.list("up/")[2]
    client.delete(file.name)
    for path in file.name, file.path, PurePosixPath("up/a%20b"):
        with pytest.raises(NoSuchFileError):
            client.get(path, tmp_path / "copy")
    with pytest.raises(BadRequestError, match="PurePosixPath"):
        client.get("up/a%20b", tmp_path / "copy")
