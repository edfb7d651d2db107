"""``bin/fs copy`` without ``--follow``, between two servers without Raft."""

import json
import os
from itertools import count
from unittest.mock import patch

import pytest

from fileserver.backup.copying import Pass, list_differences
from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.rules import RuleCopier
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.files import File
from tests.support.backups.progress import Count
from tests.support.net import turn_off_net
from tests.support.programs import invoke
from tests.support.standbys import files_of
from tests.support.without_raft import server_without_raft

_FOLDERS = count()


@pytest.fixture(scope="module")
def servers():
    with server_without_raft() as ours, server_without_raft() as theirs:
        yield ours, theirs


@pytest.fixture
def source(servers):
    with Client(servers[0].servers) as client:
        yield client


@pytest.fixture
def target(servers):
    with Client(servers[1].servers) as client:
        yield client


@pytest.fixture
def top():
    return f"folder{next(_FOLDERS)}/"


@pytest.fixture
def copy(servers, top):
    ours, theirs = (each.servers[0] for each in servers)
    return lambda *options, prefix=top: invoke("fs", "--servers", ours, "copy", prefix, "--to", theirs, *options)


@pytest.mark.full
def test_a_pass_lists_and_then_removes_the_differences(source, target, top, copy):
    for name in ("new", "other", "same", "renewed"):
        source.write(top + name, "1")
    target.write(top + "other", "2"), target.write(top + "extra", "1"), source.keep(top)
    target.write(top + "renewed", "1", expires_in_seconds=1000)
    version = target.write(top + "same", "1")
    listed = [f"keep {top}", *(f"copy {top}{name}" for name in ("new", "other", "renewed")), f"delete {top}extra"]
    planned = copy("--delete", "--dry-run")
    assert (planned.returncode, planned.stdout.decode().splitlines()) == (0, listed)
    for done in (planned, copy("--delete")):
        assert f"1 file that never came from this source ({top}extra)" in done.stderr.decode()
    assert (target.status()["version"], target.rules(top)) == (version, ())
    done = copy("--delete", "--yes")
    assert (done.returncode, done.stdout) == (0, b"3 files copied, 1 deleted; both clusters are equal\n")
    assert (files_of(target, top), target.stat(top + "same").version) == (files_of(source, top), version)
    assert copy("--delete", "--dry-run").stdout == b""
    assert json.loads(copy("--delete", "--json").stdout) == {"copied": 0, "deleted": 0, "equal": True}


@pytest.mark.parametrize("options", [(), ("--delete",), ("--dry-run",), ("--check",)])
def test_a_mistyped_prefix_fails(source, top, copy, options):
    source.write(top + "a", "1")
    done = copy(*options, prefix="x" + top)
    assert (done.returncode, done.stdout, b"no file's name begins with" in done.stderr) == (1, b"", True)
    done = copy(*options, prefix="/" + top)
    assert (done.returncode, done.stdout, b"no root or current folder" in done.stderr) == (1, b"", True)


@pytest.mark.parametrize("has_folder", [False, True])
def test_an_empty_source_empties_the_target_only_with_consent(source, target, top, copy, has_folder):
    if has_folder:
        source.write(top, "")
    target.write(top + "a", "1"), target.write(top + "b", "1")
    for options in ((), ("--follow",)):
        done = copy("--delete", *options)
        assert (done.returncode, b"the source has no files" in done.stderr) == (2, True)
    assert b"would ask" in copy("--delete", "--dry-run").stderr
    assert len(target.list(top)) == 2
    assert copy("--delete", "--yes").returncode == 0
    assert files_of(target, top) == files_of(source, top)


def test_deletions_in_the_history_need_no_consent(source, target, top, copy):
    source.write(top + "a", "1")
    assert copy("--delete").returncode == 0
    source.delete_all(top)
    for _ in range(2):
        done = copy("--delete")
        assert (done.returncode, done.stderr, target.exists(top + "a")) == (0, b"", False)


def test_a_dry_run_escapes_control_characters(source, top, copy):
    source.write(top + "a\ndelete b\x1b[2J", "1")
    assert copy("--dry-run").stdout.decode() == f"copy {top}a\\ndelete b\\x1b[2J\n"


def test_a_second_plain_copy_counts_all_files_and_sends_none(source, target, top, copy):
    source.write(top + "a", "1"), source.write(top + "b", bytes(70_000)), target.write(top + "extra", "1")
    assert copy().stdout == b"2 files copied\n"
    version = target.status()["version"]
    assert json.loads(copy("--json").stdout) == {"copied": 2, "expired": 0}
    assert target.status()["version"] == version


@pytest.mark.parametrize("options", [(), ("--yes",), ("--dry-run",), ("--follow",)])
def test_exchanged_clusters_change_nothing(source, target, top, copy, options):
    for _ in range(20):
        source.write(top + "test", "1")
    source.keep(top), target.write(top + "a", "1", attributes={"mtime": "5"})
    version = target.write(top + "b", "1")
    done = copy("--delete", *options)
    assert (done.returncode, b"2 files that never came from the source" in done.stderr) == (2, True)
    assert (target.status()["version"], target.rules(top)) == (version, ())


def test_a_lock_in_the_way_means_that_the_clusters_differ(source, target, top, copy):
    source.write(top + "a", "1")
    with target.lock(top + "own"):
        with target.lock(top + "a"):
            done = copy("--delete")
        assert (done.returncode, b"are equal" in done.stdout) == (5, False)
        assert copy("--delete").returncode == 0
        assert target.exists(top + "own")


def test_a_prefix_cannot_contain_another_request(source, copy):
    source.write("victim", "1")
    assert copy(prefix="a\r\ndelete victim*").returncode == 1
    assert source.exists("victim")


def test_a_source_that_keeps_changing_is_never_called_equal(source, target, top):
    class Writing(Count):
        def add(self, _size_bytes):
            source.append(top + "log", "x")

    source.write(top + "log", "x")
    once = Pass(Pair(source.session, target.session, top.encode(), deletes=True), Writing())
    run(once.compare())
    assert run(once.send()) == [f"{top}log".encode()]


def test_a_lock_that_is_taken_after_the_comparison_stays(source, target, top):
    source.write(top + "a", "1"), source.write(top + "b", "1")
    once = Pass(Pair(source.session, target.session, top.encode(), deletes=False), Count())
    run(once.compare())
    with target.lock(top + "a") as lock:
        run(once.send())
        assert (target.stat(top + "a").version, target.exists(top + "b")) == (lock.version, True)
    assert [*once.sender.blocked] == [f"{top}a".encode()]


def test_files_keep_the_time_that_they_have_left_however_long_the_copy_takes(source, target, top, monkeypatch):
    source.write(top + "brief", "1", expires_in_seconds=50), source.write(top + "long", "1", expires_in_seconds=600)
    pair = Pair(source.session, target.session, top.encode(), deletes=False)
    run((once := Pass(pair, Count())).compare())
    later_us = pair.source.now_us() + 100_000_000
    monkeypatch.setattr(pair.source, "now_us", lambda: later_us)
    run(once.send())
    assert (once.sender.vanished, [*files_of(target, top)]) == (1, [top + "long"])
    assert 490 < target.stat(top + "long").expires_in_seconds <= 500


def test_a_file_keeps_its_expiry_although_earlier_transactions_take_long(source, target, top, monkeypatch):
    pair = Pair(source.session, target.session, top.encode(), deletes=False)
    now_us = pair.source.now_us

    class Slow(Count):
        def add(self, _size_bytes):
            monkeypatch.setattr(pair.source, "now_us", lambda: now_us() + 100_000_000)

    source.write(top + "a", "first"), source.write(top + "b", "later", expires_in_seconds=600)
    run((once := Pass(pair, Slow())).compare())
    pair.target.max_file_bytes = 5
    run(once.send())
    assert 490 < target.stat(top + "b").expires_in_seconds <= 500


@pytest.mark.full
def test_a_copy_succeeds_only_if_its_files_are_of_one_instant(servers, target, top):
    with server_without_raft(history_bytes=0) as server, Client(server.servers) as source:
        turn_off_net(server.servers[0])  # Otherwise the first instant's files could still be read.
        source.write(top + "old", bytes(1000)), source.write(top + "busy", bytes(1000))
        command = "fs", "--servers", server.servers[0], "copy", top, "--to", servers[1].servers[0], "--json"
        compare = Pass.compare

        async def compare_and_rename(once, **options):
            await compare(once, **options)
            if source.exists(top + "old"):
                source.rename(top + "old", top + "new")

        async def compare_between_writes(once, **options):
            source.write(top + "busy", os.urandom(1000))
            await compare(once, **options)
            source.write(top + "busy", os.urandom(1000))

        with patch.object(Pass, "compare", compare_and_rename):
            done = invoke(*command)
        assert (done.returncode, json.loads(done.stdout)["copied"]) == (0, 2)
        assert sorted(files_of(target, top)) == [top + "busy", top + "new"]

        with patch.object(Pass, "compare", compare_between_writes):
            done = invoke(*command)
        assert (done.returncode, b"isn't of one instant" in done.stderr) == (5, True)
        assert invoke(*command).stderr == b""


@pytest.mark.parametrize(("late_seconds", "differs"), [(-2, True), (0, False), (3.5, False), (6, True)])
def test_rounded_times_to_live_are_no_difference(source, target, late_seconds, differs):
    """Reading the original, sending it and listing the copy each add up to a second."""
    pair = Pair(source.session, target.session, b"", deletes=True)
    original = File(1, pair.source.now_us() + 1_000_000_000, 1, b"1")
    copy = original._replace(deadline_us=original.deadline_us + int(late_seconds * 1_000_000))
    assert bool(pair.differences({b"a": original}, {b"a": copy})) == differs


@pytest.mark.parametrize(("late_seconds", "differs"), [(-4, True), (-2.4, False), (5.9, False), (8, True)])
def test_a_check_accepts_the_ttls_that_a_pass_has_left_however_they_are_rounded(
    source, target, top, late_seconds, differs
):
    """A pass leaves a copy that seems 1.5 seconds early or 5 late, and the next listing can add a second to that."""
    name = f"{top}a".encode()
    source.write(name, "x", expires_in_seconds=1000), target.write(name, "x", expires_in_seconds=1000)
    pair = Pair(source.session, target.session, top.encode(), deletes=True)
    inventories = Pair.inventories

    async def shifted(pair, who):
        originals, copies = await inventories(pair, who)
        deadline_us = originals.files[name].deadline_us + int(late_seconds * 1_000_000)
        copies.files[name] = copies.files[name]._replace(deadline_us=deadline_us)
        return originals, copies

    with patch.object(Pair, "inventories", shifted):
        assert bool(run(list_differences(pair))) == differs


@pytest.mark.parametrize(
    ("original_seconds", "copy_seconds", "differs"), [(None, 6, False), (9, 6, False), (None, 60, True), (60, 6, True)]
)
def test_a_check_accepts_those_ttls_until_both_files_have_expired(
    source, target, top, original_seconds, copy_seconds, differs
):
    name = f"{top}a".encode()
    pair = Pair(source.session, target.session, top.encode(), deletes=True)
    inventories = Pair.inventories

    async def nearly_expired(pair, who):
        sides = await inventories(pair, who)
        now_us = pair.source.now_us()
        for side, seconds in zip(sides, (original_seconds, copy_seconds), strict=True):
            if seconds:
                side.files[name] = File(1, now_us + seconds * 1_000_000, 1, b"x")
        return sides

    with patch.object(Pair, "inventories", nearly_expired):
        assert bool(run(list_differences(pair))) == differs


def test_each_transaction_does_not_go_through_all_deleted_files_again(source, target, top, monkeypatch):
    looks = count()

    class Counting(set):
        def __contains__(self, version):
            next(looks)
            return False

    monkeypatch.setattr("fileserver.backup.standby.sending.CHUNK_FILES", 1)
    for number in range(10):
        source.write(f"{top}new/{number}", "1"), target.write(f"{top}old/{number}", bytes(70_000))
    pair = Pair(source.session, target.session, top.encode(), deletes=True)
    pair.target.lost = Counting()
    run((once := Pass(pair, Count())).compare())
    assert run(once.send()) == []
    assert files_of(target, top) == files_of(source, top)
    assert next(looks) <= 20


def test_comparing_rules_does_not_go_through_all_of_them_for_each_one(source, target, top, monkeypatch):
    passes, rules_of = count(), RuleCopier._rules_of  # noqa: SLF001 - no public result shows the cost

    class Counting(dict):
        def __iter__(self):
            next(passes)
            return super().__iter__()

    async def counting_rules_of(copier, side):
        return Counting(await rules_of(copier, side))

    monkeypatch.setattr(RuleCopier, "_rules_of", counting_rules_of)
    target.keep(top, days=1), target.keep(top + "1*", days=9)
    for number in range(5):
        source.keep(f"{top}{number}/", days=2)
    pair = Pair(source.session, target.session, top.encode(), deletes=True)
    run(pair.refresh())
    assert len(run(RuleCopier(pair, print).copy())) == 5
    assert next(passes) <= 1
    listed = {rule.prefix: rule for rule in target.rules(top)}
    assert [listed[f"{top}{number}/".encode()].days for number in range(5)] == [2, 9, 2, 2, 2]
