"""The paths ``a b`` and ``a%20b`` stay apart in output, backups and standbys."""

import pytest

from fileserver.client import Client
from tests.support.programs import invoke
from tests.support.standalone import standalone_server
from tests.support.webhooks import Command, wait_for

pytestmark = pytest.mark.full

PATHS = ("b/a b", "b/a%20b")
NAMES = ("b/a%20b", "b/a%2520b")


@pytest.fixture(autouse=True)
def client(alone):
    with Client([alone]) as client:
        client.keep("b/")
        for path in PATHS:
            client.write(path, path)
        yield client


@pytest.fixture
def other():
    with standalone_server() as address:
        yield address


def contents(address):
    with Client([address]) as client:
        return {each.path: each.text for each in client.read_all("b/")}


@pytest.mark.parametrize(
    "line",
    [
        *("list", "ls -R", "ls -lR", "ls -R --at 2", "log", "log b/", "rm -r --dry-run b/", "cp -r --dry-run b/ c/"),
        *("mv --dry-run b/ c/ --yes", "undo b/ --since 1 --dry-run"),
    ],
)
def test_output_keeps_its_escapes(fs, line):
    words = fs(*line.split()).stdout.decode().split()
    assert [word for word in words if word.startswith("b/a")] == [*NAMES]


def test_the_names_of_deleted_files_keep_their_escapes(fs, client):
    client.delete_all("b/")
    assert fs("ls", "--deleted").stdout.decode().split() == [*NAMES]
    assert fs("revert", "-r", "b/", "--at", "2", "--dry-run").stdout.decode().split()[1::2] == [*NAMES]


@pytest.mark.parametrize("options", [(), ("--only", "b/")])
@pytest.mark.parametrize("is_directory", [False, True])
def test_a_backup_restores_both(fs, other, tmp_path, is_directory, options):
    backup = tmp_path / "latest"
    assert fs("backup", *(("--into", tmp_path) if is_directory else (backup,))).returncode == 0
    if is_directory:
        assert [(backup / "files" / path).read_text() for path in PATHS] == [*PATHS]
    assert invoke("fs", "--servers", str(other), "restore", backup, *options).returncode == 0
    assert contents(other) == {path: path for path in PATHS}


def test_a_standby_follows_each_of_them(alone, client, other, tmp_path):
    words = "--servers", str(alone), "copy", "b/", "--to", str(other), "--follow", "--delete"
    with Command(tmp_path / "log", *words) as copy:
        wait_for(lambda: contents(other) == {path: path for path in PATHS}, lambda: copy.output)
        client.write("b/a b", "new")
        client.delete("b/a%20b")
        wait_for(lambda: contents(other) == {"b/a b": "new"}, lambda: copy.output)
        copy.terminate()
