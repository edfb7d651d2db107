"""Rules, kept versions and the past, in ``bin/fs`` and in both clients. Each test has a folder of its own."""

import json
import pickle
import re
import shlex
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from fileserver.cli.fs_commands.instants import parse_when
from fileserver.client import Client, DataLossError, DeniedError, LockHeldError, NoSuchFileError, UnknownPastError
from fileserver.client.session import run
from fileserver.model.commands import BY_PREFIX_FILES_MAX, MarkDeleted, Proposal, SetLifecycle
from fileserver.model.keeping.kept import PURGED_AT_ONCE
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle
from tests.support.client_kinds import KINDS, clients_of
from tests.support.deployment.guides import examples
from tests.support.net import turn_off_net
from tests.support.programs import one_line


@pytest.fixture
def client(alone):
    with Client([alone], name="anna") as client:
        yield client


@pytest.fixture
def ok(fs):
    """Run a command line that must succeed, and return the lines of its output."""

    def run_line(line):
        done = fs(*shlex.split(line))
        assert done.returncode == 0, done.stderr
        return done.stdout.decode().splitlines()

    return run_line


@pytest.fixture
def berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def contents(client, folder):
    return {each.text_name.removeprefix(folder): client.read(each.name).content for each in client.list(folder)}


def undo_in(done):
    return done.stderr.decode().splitlines()[-1].partition("to undo that, run bin/fs ")[2]


@pytest.mark.usefixtures("berlin")
def test_dates_and_ages():
    for text, utc in {
        "2026-05-04 09:00": "2026-05-04 07:00",
        "2026-01-04": "2026-01-03 23:00",
        "2026-05-04t07:00:00.123456789z": "2026-05-04 07:00:00.123456",
        "20260504T090000,5+0200": "2026-05-04 07:00:00.5",
        "2026-05-04 09:00:00 -0130": "2026-05-04 10:30",
        "2026-05-04 09:00 UTC": "2026-05-04 09:00",
        "2026-10-25 02:30+01:00": "2026-10-25 01:30",
        **dict.fromkeys(
            (
                "2026-5-4 9:00",
                "2026/05/04 09:00:00",
                "May 4, 2026 9am",
                "@1777878000",
                "2026-05-04 07:00 utc",
                "Mon, 04 May 2026 07:00:00 GMT",
                "Mon May  4 09:00:00 CEST 2026",
                "Mon May  4 07:00:00 AM UTC 2026",
                "Mon May 4 10:00:00 2026 +0300",
                "04/May/2026:07:00:00 +0000",
                "2026-05-04 09:00:00 +0200 CEST",
            ),
            "2026-05-04 07:00",
        ),
        "2026-05-04 12:30 am": "2026-05-03 22:30",
        "2026-05-04 12:30 PM": "2026-05-04 10:30",
        "2026-10-25 02:30 CET": "2026-10-25 01:30",
        "2016-12-31T23:59:60Z": "2016-12-31 23:59:59.999999",
    }.items():
        assert parse_when(text) == datetime.fromisoformat(f"{utc}Z"), text
    assert parse_when("17") == 17
    assert datetime.now(UTC) <= parse_when("yesterday") + timedelta(days=1) <= datetime.now(UTC)
    assert f"{parse_when('9:05'):%H:%M}" == f"{parse_when('yesterday 09:05'):%H:%M}" == "09:05"
    assert datetime.now(UTC) <= parse_when("1h30m") + timedelta(minutes=90) <= datetime.now(UTC)
    for text, why in {
        "2026-10-25 02:30": "occurs twice.*02:30:00.02:00.*02:30:00.01:00",
        "2026-03-29 02:30": "doesn't exist",
        "Tue, 04 May 2026 07:00:00 GMT": "is a Monday",
        "2026-05-04 13:00 pm": "from 1 to 12",
        "2026-05-04 09:00 CST": "isn't the local time zone",
        "2026-05-04 09:00+02:00 UTC": "leave out one",
        **dict.fromkeys(("2026-05-04_09-10", "0900", "@1777878000000", "1m15d", "9:00 UTC+2"), "is not a version"),
        "2026-02-30": "not a valid date",
        "2026-05-04 09:00 Mars/Olympus": "time zone",
        **dict.fromkeys(("", "-5m", "1M", "1.5", "05/04/2026", "2026-05-04+02:00"), "is not a version"),
    }.items():
        with pytest.raises(ValueError, match=why):
            parse_when(text)


def test_rules_are_replaced_listed_and_ended(fs, ok, client):
    ok("keep rule/ --days 12h --versions 2")
    for content in "a", "bb", "ccc", "dddd":
        client.write("rule/f", content)
    assert "rule/ for 0.5 days, up to 2 versions of each file; holds 2 versions, 5 bytes" in ok("keep")
    assert any(line.startswith("kept versions: ") for line in ok("status"))
    ok("keep rule/ --days 3")
    expected = {"prefix": "rule/", "state": "keeping", "days": 3, "versions": None, "kept_versions": 2, "kept_bytes": 5}
    expected |= {"locked": False, "object_lock": False, "unlocked": []}
    assert expected in map(json.loads, ok("keep --json"))
    ok("keep rule/ --off")
    done = fs("keep")
    assert b"rule/" not in done.stdout
    assert b"rule/ has ended, but still holds 2 versions" in done.stderr
    assert fs("keep", "rule/", "--off").returncode == 1
    run(client.session.call(Proposal((SetLifecycle(b"life/", encode_lifecycle([LifecycleRule("old", days=9)])),))))
    assert "life/ lifecycle rule 'old' removes files after 9 days" in ok("keep")


def test_only_limits_that_remove_versions_need_consent(fs, client):
    client.keep("tight/")
    for content in "abcd":
        client.write("tight/sub/f", content)
    for line in "tight/ --days 40", "tight/ --days 4", "tight/sub/ --versions 3", "tight/sub/ --versions 3":
        done = fs("keep", *line.split())
        assert (done.returncode, done.stderr) == (0, b"")
    tighten = "keep", "tight/sub/", "--versions", "2"
    done = fs(*tighten)
    assert (done.returncode, b"removes 1 version" in done.stderr, b"--yes" in done.stderr) == (2, True, True)
    assert b"would ask" in fs(*tighten, "--dry-run").stderr
    with pytest.raises(DataLossError, match="removes 2 versions"):
        client.keep("tight/sub/", versions=1)
    assert client.rules("tight/sub/")[-1].versions == 3
    assert fs(*tighten, "--yes").returncode == 0
    client.keep("tight/sub/", versions=1, allow_loss=True)
    assert client.rules("tight/sub/")[-1].versions == 1


def test_wrong_usage_changes_nothing(fs, client):
    for line in (
        *(f"keep bad/ --days {days}" for days in ("0", "-1", "nan", "inf", "1e30", "6m", "1M", "1_0")),
        *("keep bad/ --versions 0", "keep bad/ --versions -1", "keep bad/ --off --days 1", "keep --days 1"),
        *("purge -r ''", "purge -r bad --version 1", "get bad/ --at 1 --follow", "read bad --at 1 --version 1"),
        *("revert bad", "revert -r bad --version 1", "revert bad --at 1 --version 1", "ls --at soon"),
    ):
        assert fs(*shlex.split(line)).returncode == 2, line
    assert not client.rules("bad/")


@pytest.mark.usefixtures("berlin")
def test_a_deleted_file_comes_back_with_its_attributes(fs, ok, client, alone):
    client.keep("one/")
    first = client.write("one/a b", "old", attributes={"mode": "0100600"})
    client.write("one/a b", "new")
    client.delete("one/a b")
    listed = [line.split() for line in ok("versions 'one/a b'")]
    assert [(each[1], each[4]) for each in listed] == [("deleted", "anna"), ("kept", "anna"), ("kept", "anna")]
    assert [json.loads(each).get("deleted") for each in ok("versions 'one/a b' --json")] == [True, None, None]
    assert ok(f"complete 'fs --servers {alone} --timeout 30 versions on'")[1:] == ["one/"]
    assert ok(f"complete 'fs --servers {alone} --timeout 30 read --at 1h one/'")[1:] == ["one/a b"]
    done = fs("read", "one/a b", "--at", listed[2][3])  # A date that was printed selects exactly that version.
    assert (done.stdout, done.stderr[:14]) == (b"old", b"as of version ")
    assert ok(f"ls 'one/a b' --at {first}") == ["one/a%20b"]
    assert "there was no such file" in one_line(fs("read", "one/a b", "--at", "0s"))
    for option in "--version", "--at":
        ok(f"revert 'one/a b' {option} {first}")
        assert (ok("read 'one/a b'"), client.info("one/a b").attributes) == (["old"], {"mode": "0100600"})
        client.delete("one/a b")
    ok(undo_in(fs("revert", "one/a b", "--at", first)))
    assert not client.exists("one/a b")


def test_get_and_ls_show_a_folder_that_is_gone(ok, client, tmp_path):
    source, target = tmp_path / "source", tmp_path / "target"
    (source / "empty").mkdir(parents=True)
    (source / "run").write_bytes(b"x" * 300_000)
    (source / "run").chmod(0o750)
    (source / "link").symlink_to("run")
    (source / "a.log").touch()
    client.keep("tree/")
    client.put(source, "tree/")
    then = client.instant("tree/", timedelta()).date.isoformat()
    client.write("tree/later", "")
    client.delete_all("tree/")
    for name in "tree", "tree/":
        assert ok(f"ls {name} --at {then}") == ["a.log", "empty/", "link", "run"]
        ok(f"get {name} {target} --at {then} --dry-run")
    assert not target.exists()
    target.mkdir()
    (target / "extra").touch()
    ok(f"get tree {target} --at {then} --delete --exclude *.log")
    assert sorted(each.name for each in target.iterdir()) == ["empty", "link", "run"]
    assert ((target / "link").readlink(), (target / "run").stat().st_mode & 0o777) == (Path("run"), 0o750)
    ok(f"get tree/run tree/empty {tmp_path}/two --at {then}")
    assert (tmp_path / "two/run").read_bytes() == b"x" * 300_000


@pytest.mark.full
def test_an_unknown_past_is_refused_before_anything_changes(fs, client, tmp_path):
    first = client.write("gap/f", "1")
    client.write("gap/f", "2")
    (tmp_path / "mine").touch()

    def check(why):
        for line in "ls gap", "read gap/f", f"get gap {tmp_path} --delete", "revert -r gap", "revert gap/f":
            for when in first, "1w", "1960-01-01":
                done = fs(*line.split(), "--at", when)
                assert (done.returncode, bool(re.search(why, one_line(done)))) == (1, True), done
        assert [*tmp_path.iterdir()] == [tmp_path / "mine"]

    check("no rule keeps .* bin/fs keep gap/ --days")
    client.keep("gap/", versions=1)
    third = client.write("gap/f", "3")
    client.write("gap/f", "4")
    check(rf"known only from version {third} \(\d{{4}}-")


def test_reverting_a_folder_can_be_tried_and_undone(fs, ok, client):
    client.keep("re*")
    empty = client.write("re2", "neighbour")
    with client.transaction() as transaction:
        for name in "changed", "deleted", "same":
            transaction.write(f"re/{name}", "old")
    before = contents(client, "re/")
    client.write("re/changed", "new")
    client.rename("re/deleted", "re/added")
    after, revert = contents(client, "re/"), f"revert -r re --at {empty + 1}"  # A version inside the transaction.
    assert ok(f"{revert} -n") == ["delete re/added", "revert re/changed", "revert re/deleted"]
    assert "add -r" in one_line(fs("revert", "re", "--at", empty + 1))
    assert contents(client, "re/") == after
    done = fs(*revert.split())
    assert contents(client, "re/") == before
    assert ok(f"{revert} -n") == []
    ok(undo_in(done))
    assert contents(client, "re/") == after
    ok(f"revert -r re --at {empty}")
    assert (contents(client, "re/"), client.exists("re2")) == ({}, True)
    assert fs("revert", "-r", "retypo", "--at", empty).returncode == 1


@pytest.mark.parametrize("option", ["--at", "--version"])
def test_reverting_a_database_alone_is_refused_until_its_journal_is_gone(fs, client, option):
    database = f"sqlite{option}/db"
    client.keep(f"{database}*")
    then = client.write(database, "old")
    client.write(database, "new")
    client.write(f"{database}-wal", bytes.fromhex("377f0682"))
    done = fs("revert", database, option, then)
    assert (done.returncode, client.read(database).text) == (3, "new")
    assert b"remove that journal" in done.stderr
    client.delete(f"{database}-wal")
    assert fs("revert", database, option, then).returncode == 0


def test_a_database_does_not_go_back_to_an_instant_without_the_log_that_it_had(fs, client):
    client.keep("logged/")
    client.write("logged/db", "old")
    then = client.write("logged/db-wal", bytes.fromhex("377f0682"))
    client.write("logged/db", "new")
    client.delete("logged/db-wal")
    for at in (then, client.instant("logged/", then).date.isoformat()):
        assert fs("revert", "logged/db", "--at", at).returncode == 3
    assert fs("revert", "-r", "logged/", "--at", then).returncode == 0


@pytest.mark.full
def test_a_large_folder_is_reverted_in_parts(fs, client):
    client.keep("big/")
    then = client.write("big/kept", "old")
    client.write("big/kept", "new")
    for start in range(0, BY_PREFIX_FILES_MAX, 1000):
        with client.transaction() as transaction:
            for number in range(start, start + 1000):
                transaction.write(f"big/{number}", "")
    done = fs("revert", "-r", "big/", "--at", then)
    assert (done.returncode, contents(client, "big/")) == (0, {"kept": b"old"})
    assert b"5,001 files have changed: they are reverted in parts" in done.stderr


@pytest.mark.parametrize("line", ["purge leak/a", "purge -r leak", "purge leak/a --version {}"])
def test_purge_of_a_deleted_file_that_only_the_history_has(fs, ok, client, line):
    leaked = client.write("leak/a", "password")
    client.delete("leak/a")
    ok(line.format(leaked))
    assert fs("read", "leak/a", "--version", leaked).returncode == 1


def test_purge_names_the_old_name_that_still_has_the_secret(fs, ok, client):
    client.keep("moved/")
    client.write("moved/old", "password")
    ok("mv moved/old moved/new")
    client.write("moved/new", "clean")
    assert b"purge moved/old" in fs("purge", "moved/new").stderr


def test_purge_names_the_old_place_of_a_moved_folder(fs, ok, client):
    client.keep("shifted/")
    client.write("shifted/old/a", "password")
    client.write("shifted/old/a", "clean")
    ok("mv shifted/old shifted/new")
    done = fs("purge", "-r", "shifted/new")
    assert (done.returncode, b"under shifted/old/a;" in done.stderr) == (5, True)
    done = fs("purge", "-r", "shifted")
    assert (done.returncode, b"rename" in done.stderr) == (0, False)


def test_purge_of_a_folder_without_a_rule_mentions_the_history(alone, fs, client):
    turn_off_net(alone)
    client.write("unruled/a", "password")
    client.delete("unruled/a")
    assert b"all that the history had" in fs("purge", "-r", "unruled").stderr


@pytest.mark.parametrize("prefix", ["/typed/", "./typed/", "s3://typed/", "typed/**"])
def test_keep_refuses_a_prefix_that_protects_nothing(fs, client, prefix):
    client.write("typed/a", "")
    done = fs("keep", prefix)
    assert (done.returncode, done.stderr.endswith(b"use 'typed/'\n")) == (2, True)
    done = fs("keep", "typed/*/docs/")
    assert (done.returncode, b"name each folder" in done.stderr) == (2, True)


@pytest.mark.full
def test_purge(fs, ok, client):
    client.keep("p*")
    first, second, current = (client.write("p2", content) for content in "abc")
    with client.transaction() as transaction:
        for number in range(PURGED_AT_ONCE):
            transaction.write(f"p/{number}", "")
    client.delete_all("p/")
    assert "add -r" in one_line(fs("purge", "p"))
    ok("purge -r p")
    assert client.rules("p")[0].kept_versions == 2
    assert fs("purge", "-r", "p").returncode == 1
    assert fs("purge", "p2", "--version", current).returncode == 2
    ok(f"purge p2 --version {first}")
    for command in "purge", "read", "revert":
        done = fs(command, "p2", "--version", first)
        assert (done.returncode, "isn't kept" in one_line(done)) == (1, True)
    assert ok(f"read p2 --version {second}") == ["b"]
    ok("purge p2")
    assert [each.version for each in client.versions("p2")] == [current]


@pytest.mark.parametrize("kind", KINDS)
def test_the_clients(kind, alone, tmp_path):
    with clients_of(kind) as make:
        client, folder, name = make([alone]), f"{kind}/", f"{kind}/f"
        client.keep(folder, days=timedelta(hours=6))
        assert [each.days for each in client.rules(folder)] == [0.25]
        first = client.write(name, "first")
        date = client.info(name).modified
        client.delete(name)
        assert client.instant(folder, date).version == first
        assert client.read(name, at=date, offset=1).content == b"irst"
        assert [each.version for each in (*client.list(folder, at=date), *client.dir(folder, at=first))] == [first] * 2
        client.get(folder, tmp_path, at=date)
        assert (tmp_path / "f").read_text() == "first"
        with pytest.raises(NoSuchFileError):
            client.info(name, at=timedelta())
        with pytest.raises(UnknownPastError) as raised:
            client.dir(folder, at=timedelta(days=1))
        assert pickle.loads(pickle.dumps(raised.value)).known_since.version == first - 1
        assert client.revert_all(folder, date) == 1
        assert client.revert(name, first) == client.versions(name, limit=1)[0].version
        client.stop_keeping(folder)
        assert client.purge_all(folder) == 3
        client.close()


def test_a_mirror_ignores_the_deletion_of_a_missing_file(client):
    client.keep("mirror/")
    with client.mirror("mirror/") as mirror:
        run(client.session.call(Proposal((MarkDeleted(b"mirror/never"),))))
        assert mirror.wait_for_version(client.write("mirror/f", "x"), 30)
        assert (len(mirror), dict(mirror)) == (1, {"mirror/f": b"x"})


@pytest.mark.full
def test_the_guide(ok, client, alone, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def blocks(heading, page="versions.md"):
        return ["\n".join(line for line, _ in block) for block in examples(page, heading)]

    rules = "\n".join(blocks("Kept versions") + blocks("Rules"))
    past, going_back = ("\n".join(blocks(heading)) for heading in ("The past", "Going back in time"))
    (mistake,) = blocks("After a mistaken delete", "undo.md")
    investigation, recovery = blocks("After a stolen key", "undo.md")

    def follow(block, version=0):
        """Run the commands, with an instant of this test in place of each of the guide's."""
        output = []
        for line in block.splitlines():
            words = shlex.split(line, comments=True)[1:]
            for option in {"--at", "--since"}.intersection(words):
                parse_when(words[place := words.index(option) + 1])
                words[place] = str(version)
            output += ok(shlex.join(words))
        return output

    follow(rules)
    client.write("shop/tmp/upload", "not kept")
    good = client.write("shop/prices.json", "good")
    client.write("shop/prices.json", "newer")
    client.delete("shop/tmp/upload")
    assert "good" in follow(past, good)
    assert Path("yesterday/prices.json").read_text() == "good"
    follow(rules.replace("--off", "--versions 3"))
    good = [client.write(name, "good") for name in ("shop/prices.json", *["shop/cache/page"] * 5)][1]
    before = contents(client, "shop/")
    follow(mistake, good)
    assert contents(client, "shop/") == before
    ok("rm -r shop/")
    follow(going_back, good)
    assert contents(client, "shop/") == {"prices.json": b"good"}

    monkeypatch.setenv("QUINTET_TOKEN", token := client.users.add("root", admin=[""]))
    monkeypatch.setenv("QUINTET_USER", "root")
    with Client([alone], auth=("root", token)) as root:
        try:
            with Client([alone], auth=("deploy", root.users.add("deploy", write=["shop/"]))) as deploy:
                bad = deploy.write("shop/prices.json", "scrambled")
                deploy.write("shop/note", "pay")
                with pytest.raises(DeniedError):
                    deploy.purge_all("shop/")
                assert any(line.startswith(f"{bad} write shop/prices.json") for line in follow(investigation))
                with pytest.raises(DeniedError):
                    deploy.write("shop/prices.json", "again")
            root.write("shop/order", "later")
            follow(recovery, bad)
            assert contents(root, "shop/") == {"prices.json": b"good", "order": b"later"}
        finally:
            root.users.remove_all()


@pytest.mark.full
def test_versions_says_where_those_before_a_rename_are(fs, client):
    client.write("unkept/a", "x")
    client.rename("unkept/a", "unkept/b")
    assert b"renamed from unkept/a;" in fs("versions", "unkept/b").stderr
    client.keep("moved/")
    for name in "a", "b":
        client.write(f"moved/old/{name}", "x")
    client.rename_all("moved/old/", "moved/new/")
    client.append("moved/new/a", "y")
    client.rename("moved/new/b", "moved/c")
    client.delete("moved/new/a")  # The history alone can't tell this from the deletion that belongs to the rename.
    for name, former in {"new/a": "old/a", "new/b": "old/b", "c": "new/b"}.items():
        assert fs("versions", f"moved/{name}").stderr.decode().endswith(f"versions moved/{former}\n")
    assert not fs("versions", "moved/old/a").stderr


@pytest.mark.parametrize(("folder", "options"), [("locked/", ()), ("locked2/", ("--exclude", "*.tmp"))])
def test_a_revert_leaves_locks_and_their_queues_alone(fs, client, folder, options):
    client.keep(folder)
    with client.lock(f"{folder}earlier"):
        with pytest.raises(LockHeldError), client.lock(f"{folder}earlier", wait_seconds=0.1):
            pass
        # A waiter has joined and left, unless the machine was too slow for that.
        at = max(each.version for each in client.log(folder) if each.what == "write")
    client.write(f"{folder}mistake", "x")
    with client.lock(f"{folder}held"):
        done = fs("revert", "-r", folder, "--at", str(at), *options)
        assert [*contents(client, folder)] == ["held"]
    assert f"belongs to a lock: {folder}held\n".encode() in done.stderr
    assert b"will expire" not in done.stderr


@pytest.mark.parametrize("days", [0.1, 365])
def test_a_date_that_is_still_to_come_gets_a_warning(fs, client, days):
    client.keep("future/")
    client.write("future/f", "x")
    done = fs("read", "future/f", "--at", (datetime.now(UTC) + timedelta(days)).isoformat())
    assert (done.returncode, done.stdout) == (0, b"x")
    assert b"is still to come, so it means the present" in done.stderr


@pytest.mark.full
@pytest.mark.parametrize("has_rule", [True, False])
@pytest.mark.parametrize("recursive", [True, False])
def test_purge_names_all_temporary_files_of_atomic_saves(fs, client, has_rule, recursive):
    top = f"atomic-{has_rule}-{recursive}"
    settings = f"{top}/app/settings"
    if has_rule:
        client.keep(f"{top}/")
    client.write(f"{top}/unrelated", "x")
    client.write(f"{top}/first", "password")
    client.rename(f"{top}/first", f"{top}/second")
    client.rename(f"{top}/second", settings)
    client.rename(settings, f"{top}/away")
    client.write(settings, "clean")
    client.delete(f"{top}/unrelated")
    client.delete(f"{top}/away")
    done = fs("purge", "-r", f"{top}/app") if recursive else fs("purge", settings)
    assert sorted(re.findall(rf"purge {top}/(\w+)", done.stderr.decode())) == ["away", "first", "second"]
