"""How many requests and bytes everyday work takes.

A slow machine adds requests, because edits are saved after a pause and a cached lock is given up. So the cheapest of
several rounds counts.
"""

from __future__ import annotations

import os
import re
import sqlite3
from contextlib import closing
from typing import NamedTuple

import pytest

from tests.support.mounts import Mounted
from tests.support.relay import Relay

pytestmark = pytest.mark.full

ROUNDS = 10
CHANGE = re.compile(rb"\n(?:once \S+ \d+ )?(?:commit|lock)\b")
READ = re.compile(rb"\n(?:dir|list|info|excerpt|find|log)\b")


class Cost(NamedTuple):
    reads: int
    changes: int
    sent_bytes: int


@pytest.fixture(scope="module")
def relay(address):
    with closing(Relay(address)) as running:
        yield running


@pytest.fixture(scope="module")
def directory(relay, tmp_path_factory):
    with Mounted([str(relay.address)], tmp_path_factory.mktemp("counted") / "mount", "counted/") as mount:
        yield mount.ready().path


def cost_of(relay, work):
    costs = []
    for number in range(ROUNDS):
        start = len(relay.sent)
        work(number)
        sent = b"\n" + relay.sent[start:]
        costs.append(Cost(len(READ.findall(sent)), len(CHANGE.findall(sent)), len(sent)))
    return Cost(*map(min, zip(*costs, strict=True)))


def test_creating_a_file_takes_one_read_and_two_changes(relay, directory):
    assert cost_of(relay, lambda number: (directory / f"new-{number}").write_text("content"))[:2] == (1, 2)


def test_a_stat_of_an_unchanged_file_takes_no_request(relay, directory):
    (directory / "known").write_text("content")
    assert cost_of(relay, lambda _: (directory / "known").stat())[:2] == (0, 0)


def test_an_append_with_fsync_takes_one_change(relay, directory):
    with open(directory / "log", "ab", buffering=0) as log:
        assert cost_of(relay, lambda _: (log.write(b"line\n"), os.fsync(log.fileno())))[:2] == (0, 1)


@pytest.mark.parametrize(("journal", "changes", "bytes_max"), [("wal", 1, 32_000), ("delete", 5, 64_000)])
def test_a_commit_sends_only_what_it_changes(relay, directory, tmp_path, journal, changes, bytes_max):
    with closing(sqlite3.connect(tmp_path / "database", isolation_level=None)) as database:
        database.execute("create table rows (pad)")
        database.execute("insert into rows values (randomblob(10e6))")
    (directory / journal).write_bytes((tmp_path / "database").read_bytes())
    with closing(sqlite3.connect(directory / journal, isolation_level=None)) as database:
        assert database.execute(f"pragma journal_mode = {journal}").fetchone() == (journal,)
        cost = cost_of(relay, lambda _: database.execute("insert into rows values (randomblob(100))"))
    assert cost.changes == changes
    assert cost.sent_bytes < bytes_max


def test_a_part_of_a_large_file_is_read_by_range(relay, directory, client):
    client.write("counted/large", bytes(20 << 20))
    before = relay.received_bytes
    with open(directory / "large", "rb", buffering=0) as file:
        assert os.pread(file.fileno(), 4096, 10 << 20) == bytes(4096)
    assert relay.received_bytes - before < 1 << 20


def test_many_patches_of_a_large_file_are_saved_in_parts(relay, directory):
    """Each patch is charged for all pieces of its file, so a full transaction could be refused."""
    with open(directory / "patched", "wb", buffering=0) as file:
        file.truncate(40 << 20)
        os.fsync(file.fileno())
        start = len(relay.sent)
        for number in range(600):
            os.pwrite(file.fileno(), b"x", 1000 * number)
        os.fsync(file.fileno())
    counts = [each.count(b"patch counted/") for each in CHANGE.split(relay.sent[start:])]
    assert sum(counts) >= 600
    assert max(counts) <= 257
