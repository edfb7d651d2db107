"""The examples in docs/development/extending.md that are more than fragments work as they are written."""

import re
import textwrap

import pytest

from fileserver.cli import fs
from fileserver.client import Client
from fileserver.client.selection.choosing import select
from fileserver.client.session import run
from tests.support.clusters import ROOT
from tests.support.programs import invoke
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full


def run_example(heading, **names):
    """Run the first Python block under a heading, and return its variables."""
    section = (ROOT / "docs/development/extending.md").read_text().partition(f"## {heading}\n")[2]
    exec(textwrap.dedent(re.search(r"(?s)```python\n(.*?) *```", section)[1]), names)
    return names


@pytest.fixture(scope="module")
def servers():
    with server_without_raft() as server, Client(server.servers) as client:
        for name, size in ("photos/small", 1), ("photos/big", 9), ("photos-old", 99):
            client.write(name, bytes(size))
        with client.lock("photos/lock"):
            yield server.servers


def test_choosing_files(servers):
    with Client(servers) as client:
        variables = run_example("Choosing files", client=client, run=run, select=select)
    assert variables["largest"] == [b"photos/big", b"photos/small"]


def test_a_new_command_of_fs(servers, monkeypatch):
    monkeypatch.setitem(fs.main.commands, "largest", run_example("Adding a command to bin/fs")["largest"])
    largest = "fs", "--servers", servers[0], "largest"
    assert invoke(*largest, "photos").stdout == b"9 photos/big\n1 photos/small\n"
    assert invoke(*largest, "missing").returncode == 1
