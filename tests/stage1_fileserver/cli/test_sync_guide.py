"""The situations in ``docs/sync.md``."""

import shlex
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from fileserver.client import Client
from tests.support.deployment.manual import blocks

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def client(alone):
    with Client([alone]) as connected:
        yield connected


@pytest.fixture
def run(fs):
    def run_line(line):
        done = fs(*shlex.split(line)[1:])
        assert done.returncode == 0, done.stderr

    return run_line


def commands(heading):
    return "".join(blocks("sync.md", heading)).splitlines()


def create(*paths):
    for path in map(Path, paths):
        path.parent.mkdir(exist_ok=True)
        path.write_text("content")


def local_files(directory):
    return {path.name for path in Path(directory).rglob("*") if path.is_file()}


def stored_files(client, folder):
    return {file.path.removeprefix(folder) for file in client.list(folder) if not file.path.endswith("/")}


def test_several_sources_keep_their_names(run, client):
    create("cat.jpg", "photos/dog.jpg")
    run(*commands("Uploading several files or directories"))
    assert stored_files(client, "2026/") == {"cat.jpg", "photos/dog.jpg"}


def test_a_mirror_deletes_only_after_the_dry_run(run, client):
    client.write("2026/cat.jpg", "cat")
    create("copy/old.jpg")
    dry_run, mirror = commands("Mirroring a folder")
    run(dry_run)
    assert local_files("copy") == {"old.jpg"}
    run(mirror)
    assert local_files("copy") == {"cat.jpg"}


def test_excluded_files_are_not_transferred(run, client):
    client.write("shop/debug.log", "started")
    client.write("shop/prices.json", "{}")
    create("app/main.py", "app/.env")
    Path("app/.gitignore").write_text("/.env\n")
    download, upload = commands("Excluding files")
    run(download)
    assert local_files("all") == {"prices.json"}
    run(upload)
    assert stored_files(client, "site/") == {".gitignore", "main.py"}


def test_the_upload_replaces_the_configuration(run, client):
    client.write("nginx/old.conf", "old")
    create("conf.d/shop.conf")
    upload, _ = commands("Following a folder")
    run(upload)
    assert stored_files(client, "nginx/") == {"shop.conf"}


def test_a_database_is_uploaded_with_its_journal(run, client):
    Path("shop-data").mkdir()
    # Closing the connection would checkpoint the database and remove its journal.
    with closing(sqlite3.connect("shop-data/shop.db")) as database:
        database.executescript("PRAGMA journal_mode=WAL; CREATE TABLE orders (item)")
        run(*commands("SQLite databases"))
    assert {"shop.db", "shop.db-wal"} <= stored_files(client, "databases/shop/")
