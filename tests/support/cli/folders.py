"""A small tree of files for ``bin/fs`` to work on, and parsers for its output."""

import json

import pytest

from fileserver.client import Client, name_of

TREE = ("a/b/b/x", "a/b/x", "a/e/", "a/x", "a2/x", "d/y", "f", "g h", "g%20h")


@pytest.fixture
def client(alone):
    """A client of a server that has just the `TREE`. The content of each file is its path."""
    with Client([alone]) as ours:
        for entry in ours.dir():
            ours.delete_all(entry.name) if entry.is_folder else ours.delete(entry.name)
        for path in TREE:
            ours.write(name_of(path), "" if path.endswith("/") else path)
        yield ours


def lines(done):
    assert (done.returncode, done.stderr) == (0, b"")
    return done.stdout.decode().splitlines()


def objects(done):
    return [*map(json.loads, lines(done))]


def fill(client, folder, count):
    for start in range(0, count, 1000):
        with client.transaction() as changes:
            for number in range(start, min(start + 1000, count)):
                changes.write(f"{folder}{number}", "")
