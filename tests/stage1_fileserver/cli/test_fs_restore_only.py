"""``bin/fs restore --only`` with in-memory servers, from both kinds of backup."""

from __future__ import annotations

import json
import re
import shutil
import socket
import sqlite3
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from fileserver.backup.partial.selection import HELD_BYTES, SMALL_BYTES, Choice, ChosenFiles, Entry
from fileserver.backup.partial.writing import Writer
from fileserver.backup.sources import opened
from fileserver.cli.fs_commands.files.transfer_report import PrintedReport
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.config import Address
from fileserver.model.commands import Proposal, Write
from tests.support.clusters import noise
from tests.support.programs import Run, invoke, one_line, program
from tests.support.standalone import standalone_server

LARGE = noise(0, HELD_BYTES + 1)
DOCS = {
    "docs/": (b"", {"mode": "040700"}),
    "docs/a": (b"red", {"colour": "red"}),
    "docs/a.old": (b"older", {}),
    "docs/empty": (b"", {}),
    "docs/large": (LARGE, {"mode": "0100600", "uid": "7"}),
    "docs/link": (b"../outside", {"mode": "0120644"}),
    "docs/odd%20ü/../x": (b"odd", {}),
    "docs/void/": (b"", {}),
}
OTHERS = {"both": b"file", "both/x": b"in a folder", "docs2/a": b"neighbour", "sub/docs/a": b"deeper"}
MANY = 520
"""More than go into one transaction."""


def exchange(address: Address, request: bytes, lines: int = 1) -> bytes:
    with socket.create_connection((address.host, address.port), timeout=60) as connection:
        connection.sendall(request)
        with connection.makefile("rb") as reply:
            return [reply.readline() for _ in range(lines)][-1]


@pytest.fixture(scope="module")
def backups(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("backups")
    with standalone_server() as address, Client([address]) as client:
        client.keep("docs/")
        client.write("docs/a", b"a kept version")
        client.write("docs/deleted", b"a kept version")
        client.delete("docs/deleted")
        for name, (content, attributes) in DOCS.items():
            client.write(name.encode(), content, attributes=attributes)
        for name, content in OTHERS.items():
            client.write(name, content)
        writes = tuple(Write(b"many/%03d" % number, b"%d" % number) for number in range(MANY))
        run(client.session.call(Proposal(writes, is_transaction=True)))
        client.write("cache/session", b"x", expires_in_seconds=1000)
        client.write("huge", LARGE * 8)
        assert exchange(address, b"flags 5 write cache/flagged 1 2000\r\nx\r\n").startswith(b"OK ")
        for words in ([directory / "file"], ["--into", directory]):
            assert invoke("fs", "--servers", str(address), "backup", *words).returncode == 0
    return directory


@pytest.fixture(params=["file", "latest"])
def backup(backups: Path, request: pytest.FixtureRequest) -> Path:
    return backups / request.param


@pytest.fixture
def client(alone: Address) -> Iterator[Client]:
    with Client([alone]) as client:
        for first in {file.name[:1] for file in client.list()}:
            client.delete_all(first + b"*")
        yield client


@pytest.fixture
def only(fs: Run, backup: Path) -> Run:
    return partial(fs, "restore", backup, "--only")


def files_of(client: Client) -> dict[str, tuple[bytes, dict[str, str]]]:
    return {
        it.name.decode(): (client.read(it.name).content, {**client.info(it.name).attributes}) for it in client.list()
    }


def names_in(client: Client) -> list[str]:
    return [it.name.decode() for it in client.list()]


@pytest.mark.full
def test_a_folder_comes_back_with_its_attributes_and_nothing_else_changes(only: Run, client: Client) -> None:
    client.write("docs/newer", b"mine")
    done = only("docs/")
    assert (done.returncode, done.stdout.splitlines()[-1], done.stderr) == (0, b"8 restored", b"")
    assert files_of(client) == DOCS | {"docs/newer": (b"mine", {})}
    assert not client.rules()
    before = client.list()
    for words in ((), ("--overwrite",)):
        assert only("docs/", *words).stdout == b"0 restored, 8 unchanged\n"
    assert client.list() == before


@pytest.mark.parametrize(("words", "named"), [("app/", ["app/new.db-wal"]), ("app/new.db --exact", ["app/new.db-wal"])])
def test_a_journal_that_would_undo_the_restore_is_named(
    fs: Run, client: Client, tmp_path: Path, words: str, named: list[str]
) -> None:
    for name in ("new.db", "old.db", "old.db-journal"):
        client.write(f"app/{name}", b"SQLite format 3\0")
    client.write("app/travel", b"a plan")
    assert fs("backup", tmp_path / "backup").returncode == 0
    for name in ("new.db-wal", "new.db-shm", "other.db", "other.db-wal", "travel-journal"):
        client.write(f"app/{name}", b"later")
    client.write("app/new.db-journal", b"")
    done = fs("restore", tmp_path / "backup", "--overwrite", "--only", *words.split())
    assert (done.returncode, re.findall(r"SQLite would apply (\S+):", done.stderr.decode())) == (3, named)


@pytest.mark.parametrize("is_directory", [False, True])
@pytest.mark.parametrize(("has_own_log", "log_bytes"), [(False, 10), (True, 3 * SMALL_BYTES)])
def test_a_database_is_not_restored_without_its_log_silently(
    fs: Run, client: Client, tmp_path: Path, is_directory: bool, has_own_log: bool, log_bytes: int
) -> None:
    magic = bytes.fromhex("377f0682")
    saved = {"db": b"saved", "db-journal": b"", "db-wal": magic + bytes(log_bytes), "x": b"x", "x-journal": b"a diary"}
    for name, content in saved.items():
        client.write(f"app/{name}", content)
    assert fs("backup", *["--into"] * is_directory, tmp_path / "backup").returncode == 0
    restore = partial(fs, "restore", tmp_path / "backup" / ("latest" * is_directory), "--only")
    client.delete_all("app/")
    if has_own_log:
        client.write("app/db-wal", magic + b"later")
    done = restore("app/db", "--exact")
    assert (done.returncode, re.findall(r"the backup also has (\S+),", done.stderr.decode())) == (3, ["app/db-wal"])
    assert (b"keep the cluster's app/db-wal" in done.stderr) == has_own_log
    live = files_of(client)
    assert restore("app/db*", "--into", "app/old").returncode == 0, "the advice"
    both = {f"app/old{suffix}": (saved[f"db{suffix}"], {}) for suffix in ("", "-journal", "-wal")}
    assert files_of(client) == live | both
    assert restore("app/x", "--exact").returncode == 0


@pytest.mark.parametrize("row_bytes", [10, SMALL_BYTES])
def test_an_old_log_never_joins_a_newer_database(fs: Run, client: Client, tmp_path: Path, row_bytes: int) -> None:
    app = tmp_path / "app"
    app.mkdir()
    for name in ("photo", "travel", "travel-journal"):
        (app / name).write_text("saved")
    with closing(sqlite3.connect(app / "db", isolation_level=None)) as database:
        database.executescript("pragma journal_mode = wal; create table orders (content)")
        database.execute("insert into orders values (zeroblob(?))", [row_bytes])
        for name in ("db", "db-wal", "photo", "travel", "travel-journal"):
            client.write(f"app/{name}", (app / name).read_bytes())
        assert fs("backup", tmp_path / "backup").returncode == 0
        database.execute("insert into orders values ('later')")
    client.delete_all("app/")
    client.write("app/db", (app / "db").read_bytes())
    client.write("app/travel", b"later")

    def restore(target: str, *options: str) -> tuple[int, int]:
        """Return the exit status, and the number of orders afterwards."""
        status = fs("restore", tmp_path / "backup", "--only", "app/", *options).returncode
        assert fs("get", "app/", tmp_path / target).returncode == 0
        with closing(sqlite3.connect(tmp_path / target / "db")) as restored:
            return status, restored.execute("select count(*) from orders").fetchone()[0]

    assert restore("spared") == (3, 2)
    assert client.read("app/photo").content == client.read("app/travel-journal").content == b"saved"
    assert restore("replaced", "--overwrite") == (0, 1)


def test_a_log_stays_away_if_its_database_is_damaged_in_the_backup(fs: Run, client: Client, tmp_path: Path) -> None:
    client.write("app/db", b"saved")
    client.write("app/db-wal", bytes.fromhex("377f0682"))
    assert fs("backup", "--into", tmp_path / "backups").returncode == 0
    (tmp_path / "backups/latest/files/app/db").write_bytes(b"rusty")
    client.write("app/db", b"later")
    client.delete("app/db-wal")
    done = fs("restore", tmp_path / "backups/latest", "--only", "app/", "--overwrite")
    assert (done.returncode, files_of(client)) == (5, {"app/db": (b"later", {})})


def test_a_newer_log_is_named_if_its_replacement_is_damaged(fs: Run, client: Client, tmp_path: Path) -> None:
    client.write("app/db", b"saved")
    client.write("app/db-wal", bytes.fromhex("377f0682") + b"saved")
    assert fs("backup", "--into", tmp_path / "backups").returncode == 0
    (tmp_path / "backups/latest/files/app/db-wal").write_bytes(bytes.fromhex("377f0682") + b"rusty")
    client.write("app/db", b"later")
    client.write("app/db-wal", bytes.fromhex("377f0682") + b"later")
    for _ in range(2):  # The second run finds the database unchanged.
        done = fs("restore", tmp_path / "backups/latest", "--only", "app/", "--overwrite")
        assert (done.returncode, re.findall(r"SQLite would apply (\S+):", done.stderr.decode())) == (5, ["app/db-wal"])
        assert b"delete that journal" not in done.stderr, "the database needs the backup's log instead"


@pytest.mark.parametrize("database", [b"saved", b"later"])
def test_nobody_is_told_to_delete_the_log_of_a_running_program(
    fs: Run, client: Client, tmp_path: Path, database: bytes
) -> None:
    client.write("app/db", b"saved")
    client.write("app/photo", b"saved")
    assert fs("backup", tmp_path / "backup").returncode == 0
    client.write("app/db", database)
    client.write("app/db-wal", bytes.fromhex("377f0682") + b"committed")
    client.delete("app/photo")
    done = fs("restore", tmp_path / "backup", "--only", "app/")
    assert (done.returncode, client.read("app/photo").content) == (3, b"saved")
    assert b"delete that journal" not in done.stderr
    assert (b"app/db-wal isn't from the backup" in done.stderr) == (database == b"saved")


def test_the_grown_log_of_an_unchanged_database_is_not_called_stale(fs: Run, client: Client, tmp_path: Path) -> None:
    client.write("app/db", b"saved")
    client.write("app/db-wal", bytes.fromhex("377f0682"))
    assert fs("backup", tmp_path / "backup").returncode == 0
    client.append("app/db-wal", b"committed")
    done = fs("restore", tmp_path / "backup", "--only", "app/")
    assert (done.returncode, b"SQLite would apply" in done.stderr) == (3, False)
    client.delete("app/db")
    done = fs("restore", tmp_path / "backup", "--only", "app/")
    assert (done.returncode, b"SQLite would apply" in done.stderr) == (3, True)


def test_an_empty_log_does_not_replace_that_of_a_database_that_fails(fs: Run, client: Client, tmp_path: Path) -> None:
    client.write("app/db", b"saved")
    client.write("app/db-wal", b"")
    assert fs("backup", "--into", tmp_path / "backups").returncode == 0
    (tmp_path / "backups/latest/files/app/db").write_bytes(b"rusty")
    client.write("app/db-wal", bytes.fromhex("377f0682"))
    files = files_of(client)
    done = fs("restore", tmp_path / "backups/latest", "--only", "app/", "--overwrite")
    assert (done.returncode, files_of(client)) == (5, files)


@pytest.mark.full
@pytest.mark.parametrize(("mode", "status"), [("040700", 0), ("040755", 3)])
def test_a_folder_whose_time_has_changed_is_no_conflict(only: Run, client: Client, mode: str, status: int) -> None:
    client.write("docs/", b"", attributes=(attributes := {"mode": mode, "mtime": "7"}))
    assert only("docs/", "--exact").returncode == status
    assert files_of(client) == {"docs/": (b"", attributes)}


@pytest.mark.full
@pytest.mark.parametrize(
    ("words", "names"),
    [
        ("docs/a*", "docs/a docs/a.old"),
        ("docs/a --exact", "docs/a"),
        ("docs/a --exact --into b", "b"),
        ("docs/a* --into docs/a/b", "docs/a/b docs/a/b.old"),
        ("docs2/ --into docs2/docs2/", "docs2/docs2/a"),
        ("sub/ --into=", "docs/a"),
        ("docs/void/ --into x/", "x/"),
        ("docs/odd%20ü/ --into a%20b/", "a%20b/../x"),
    ],
)
def test_what_is_chosen_and_where_it_goes(only: Run, client: Client, words: str, names: str) -> None:
    assert only(*words.split()).returncode == 0
    assert names_in(client) == names.split()


@pytest.mark.parametrize(
    ("words", "status", "advice"),
    [
        ("--only docs", 2, "use 'docs/' for the folder, or 'docs*'"),
        ("--only docs/a", 2, "add --exact"),
        ("--only docs* --into old*", 2, "use 'old' as the target"),
        ("--only a*", 1, "no file whose path begins with 'a'"),
        ("--only /docs/", 1, "begins with '/docs/'"),
        ("--only docs/*.txt*", 1, "no file whose path begins"),
        ("--only docs/deleted*", 1, "only kept versions"),
        ("--only docs --exact", 1, "no file named 'docs'"),
        ("--only docs/ --into old", 2, "--into old/"),
        ("--only docs/a* --into old/", 2, "--into old/a"),
        ("--only docs/ --into /tmp/restore/", 2, "looks like a local path"),
        ("--only docs/a --exact --into ./a", 2, "looks like a local path"),
        ("--only docs/ --check", 2, "--dry-run"),
        ("--only docs/ --only other/", 2, "takes one value"),
        ("--dry-run", 2, "need --only"),
        ("--into old/", 2, "need --only"),
        ("--overwrite", 2, "need --only"),
    ],
)
def test_mistakes_are_explained(fs: Run, backups: Path, client: Client, words: str, status: int, advice: str) -> None:
    done = fs("restore", backups / "latest", *words.split())
    assert (done.returncode, advice in done.stderr.decode(), names_in(client)) == (status, True, [])


@pytest.mark.full
def test_different_files_are_replaced_only_when_asked(only: Run, client: Client) -> None:
    client.write("docs/a", b"tan", attributes={"colour": "red", "mode": "0100600"})
    client.write("docs/a.old", b"older", expires_in_seconds=1000)
    client.write("docs/large", LARGE[:-1] + bytes([LARGE[-1] ^ 1]), attributes=DOCS["docs/large"][1])
    client.write("docs/link", b"../outside")
    before = files_of(client)
    planned = only("docs/", "--overwrite", "--dry-run")
    assert (planned.stdout.count(b"put docs/"), b"dry run" in planned.stdout, files_of(client)) == (8, True, before)
    done = only("docs/")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (3, b"4 restored, 4 skipped")
    assert (done.stderr.count(b": not restored"), b"--overwrite" in done.stderr) == (4, True)
    assert files_of(client) == DOCS | before
    lines = [*map(json.loads, only("docs/a*", "--json").stdout.splitlines())]
    assert (lines[0], lines[-1]["skipped"]) == ({"action": "skip", "path": "docs/a"}, 2)
    assert only("docs/", "--overwrite").stdout.endswith(b"4 restored, 4 unchanged\n")
    assert files_of(client) == DOCS | {"docs/a": (b"red", {"colour": "red", "mode": "0100600"})}, "it stays private"
    assert not client.info("docs/a.old").expires_in_seconds


@pytest.mark.full
def test_times_to_live_and_the_flags_of_memcached_come_back(only: Run, client: Client, alone: Address) -> None:
    assert only("cache/").returncode == 0
    assert [(it.name.decode(), round(it.expires_in_seconds, -3)) for it in client.list()] == [
        ("cache/flagged", 2000),
        ("cache/session", 1000),
    ]
    assert exchange(alone, b"dump cache/flagged\r\n", 2).endswith(b" cache/flagged 5\r\n")
    assert only("cache/").stdout == b"0 restored, 2 unchanged\n"


@pytest.mark.full
def test_a_name_becomes_both_a_file_and_a_folder_only_if_it_was(only: Run, client: Client) -> None:
    client.write("docs/a/inner", b"")
    client.write("sub", b"")
    for prefix, why in (("docs/a*", b"docs/a: it is a folder now"), ("sub/", b"sub/docs/a: sub is a file now")):
        done = only(prefix, "--overwrite")
        assert (done.returncode, why in done.stderr) == (5, True)
    for words in ("both --exact", "both/", "both* --into two"):
        assert only(*words.split()).returncode == 0
    assert names_in(client) == ["both", "both/x", "docs/a.old", "docs/a/inner", "sub", "two", "two/x"]


def test_present_files_are_noticed_after_many_new_ones(fs: Run, backups: Path, client: Client) -> None:
    client.write("many/505", b"505")
    client.write("many/510", b"mine")
    client.write("many/515/inner", b"")
    done = fs("restore", backups / "latest", "--only", "many/")
    assert done.stdout.endswith(b"517 restored, 1 unchanged, 1 skipped, 1 failed\n")
    assert client.read("many/510").content == b"mine"


def test_a_path_that_would_be_too_long_fails_alone(only: Run, client: Client) -> None:
    done = only("docs/a*", "--into", "x" * 1024)
    assert (done.returncode, b"shorter --into" in done.stderr, names_in(client)) == (5, True, ["x" * 1024])


@pytest.mark.full
def test_a_pipe(backups: Path, client: Client, alone: Address) -> None:
    piped = partial(program, "fs", "--servers", str(alone), "restore", "-", "--only", "docs/")
    content = (backups / "file").read_bytes()
    for damaged in (content[:-1], content[:-100] + bytes([content[-100] ^ 1]) + content[-99:]):
        done = piped(content=damaged)
        assert (done.returncode, "can't be restored" in one_line(done), names_in(client)) == (2, True, [])
    assert piped(content=content).returncode == 0
    assert files_of(client) == DOCS


def test_damaged_content_is_never_written_and_holds_back_nothing_else(
    fs: Run, backups: Path, client: Client, tmp_path: Path
) -> None:
    copy = shutil.copytree(backups / "latest", tmp_path / "copy", ignore=shutil.ignore_patterns("huge", "many"))
    (copy / "files/docs/a").write_bytes(b"rot")
    (copy / "files/docs/large").write_bytes(LARGE[::-1])
    (copy / "files/docs/link").unlink()
    client.write("docs/large", b"mine")
    for words in (["--dry-run"], []):
        done = fs("restore", copy, "--only", "docs/", "--overwrite", *words)
        assert (done.returncode, done.stderr.count(b": in the backup, files/docs/")) == (5, 3)
    intact = {name: file for name, file in DOCS.items() if name not in ("docs/a", "docs/link")}
    assert files_of(client) == intact | {"docs/large": (b"mine", {})}


@pytest.mark.full
def test_a_full_quota_stops_the_restore_and_a_second_run_continues(fs: Run, only: Run, client: Client) -> None:
    fs("quota", "many/", "--files", "510")
    done = only("many/")
    fs("quota", "many/", "--files", str(MANY))
    assert (done.returncode, done.stderr.startswith(b"many/510: the quota")) == (5, True)
    assert b"only 510 of 520 files" in done.stderr
    assert only("many/").stdout.endswith(b"10 restored, 510 unchanged\n")
    assert client.read("many/519").content == b"519"


def test_large_files_that_share_a_transaction_fare_separately(fs: Run, client: Client, tmp_path: Path) -> None:
    photos = {f"photos/{number}": noise(number, SMALL_BYTES + number) for number in range(6)}
    for name, content in photos.items():
        client.write(name, content)
    assert fs("backup", "--into", tmp_path).returncode == 0
    client.delete_all("photos/")
    client.write("photos/1", photos["photos/1"])
    client.write("photos/2", photos["photos/2"][::-1])
    (tmp_path / "latest/files/photos/3").write_bytes(photos.pop("photos/3")[::-1])
    only = partial(fs, "restore", tmp_path / "latest", "--only", "photos/")

    fs("quota", "photos/", "--files", "4")
    done = only()
    fs("quota", "photos/", "--files", "6")
    assert (done.returncode, b"photos/5: the quota" in done.stderr) == (5, True)
    assert names_in(client) == ["photos/0", "photos/1", "photos/2", "photos/4"]

    assert only().stdout.endswith(b"1 restored, 3 unchanged, 1 skipped, 1 failed\n")
    assert only("--overwrite").stdout.endswith(b"1 restored, 4 unchanged, 1 failed\n")
    assert files_of(client) == {name: (content, {}) for name, content in photos.items()}


@pytest.mark.full
def test_a_user_needs_only_the_permission_to_write_and_a_rule_keeps_what_is_replaced(
    backups: Path, tmp_path: Path
) -> None:
    with standalone_server() as address:
        fs = partial(invoke, "fs", "--servers", str(address))
        fs("keep", "home/")
        replaced = fs("write", "home/anna/a", "mine").stdout.decode().strip()
        (tmp_path / "root").write_bytes(fs("users", "add", "root", "--admin", "").stdout)
        root = partial(fs, "--user", "root", "--token-file", tmp_path / "root")
        (tmp_path / "anna").write_bytes(root("users", "add", "anna", "--write", "home/anna/", "--read", "docs/").stdout)
        root("users", "remove", "anyone")
        only = partial(fs, "--user", "anna", "--token-file", tmp_path / "anna", "restore", backups / "file", "--only")
        for words in (["docs/"], ["docs/", "--dry-run"], ["docs/", "--into", "home/"], ["", "--dry-run"]):
            done = only(*words)
            assert (done.returncode, "permission" in one_line(done)) == (2, True), done.stderr
        assert only("docs/", "--into", "home/anna/", "--overwrite").stdout.endswith(b"8 restored\n")
        assert root("read", "home/anna/a").stdout == b"red"
        assert root("read", "home/anna/a", "--at", replaced).stdout == b"mine"


class Racing(PrintedReport):
    """Lets another client write between the look at the cluster and the restore's write."""

    def __init__(self) -> None:
        super().__init__(lists=False, as_json=False)
        self.race: Callable[[], object] = lambda: None

    def unchanged(self) -> None:
        self.race()

    def skipped(self, _path: bytes, _why: str) -> None:
        self.counts["skipped"] += 1


@pytest.mark.parametrize("overwrites", [False, True])
@pytest.mark.parametrize(("equal", "contested"), [("many/000", "many/007"), ("cache/session", "cache/flagged")])
def test_a_concurrent_write_is_never_replaced(
    fs: Run, backups: Path, client: Client, equal: str, contested: str, overwrites: bool
) -> None:
    fs("restore", backups / "latest", "--only", equal, "--exact")
    report, prefix = Racing(), equal[:6].encode()
    report.race = partial(client.write, contested, b"theirs")
    with opened(backups / "latest") as source:
        selection = ChosenFiles(source, Choice(prefix, prefix))
        Writer(client, report, overwrites=overwrites, is_dry_run=False).restore(selection)
    assert (client.read(contested).content, len(client.list())) == (b"theirs", selection.files)
    assert report.counts["failed" if overwrites else "skipped"] == 1


@pytest.mark.full
@pytest.mark.parametrize("is_interrupted", [False, True])
def test_large_content_is_streamed_and_arrives_whole_or_not_at_all(
    backup: Path, client: Client, alone: Address, is_interrupted: bool
) -> None:
    def disturbed(entry: Entry) -> Iterator[bytes]:
        for number, piece in enumerate(entry.pieces()):
            if number == 2 and is_interrupted:
                raise KeyboardInterrupt
            if number == 2:
                assert exchange(alone, b"write huge 6\r\ntheirs\r\n").startswith(b"OK ")
            yield piece

    class Disturbed(ChosenFiles):
        def __iter__(self) -> Iterator[Entry]:
            return (entry._replace(pieces=partial(disturbed, entry)) for entry in super().__iter__())

    writer = Writer(client, Racing(), overwrites=False, is_dry_run=False)
    with opened(backup) as source:
        if is_interrupted:
            with pytest.raises(KeyboardInterrupt):
                writer.restore(Disturbed(source, Choice(b"huge", b"huge")))
            assert not client.list()
            tracemalloc.start()
            try:
                writer.restore(ChosenFiles(source, Choice(b"huge", b"huge")))
                assert tracemalloc.get_traced_memory()[1] < len(LARGE) * 4
            finally:
                tracemalloc.stop()
        else:
            writer.restore(Disturbed(source, Choice(b"huge", b"huge")))
    assert client.read("huge").content == (LARGE * 8 if is_interrupted else b"theirs")


def test_a_lock_of_the_backup_does_not_displace_the_present_holder(fs: Run, client: Client, tmp_path: Path) -> None:
    client.write("jobs/list", "x")
    with client.election("jobs/leader", "earlier"), client.lock("jobs/released"):
        assert fs("backup", tmp_path / "file").returncode == 0
    with client.election("jobs/leader", "present") as term:
        done = fs("restore", tmp_path / "file", "--only", "jobs/", "--overwrite")
        assert (done.returncode, done.stdout) == (0, b"0 restored, 1 unchanged\n")
        assert client.stat("jobs/leader").version == term.version


def test_a_file_of_the_backup_does_not_replace_a_lock(fs: Run, client: Client, tmp_path: Path) -> None:
    client.write("jobs/leader", "by hand")
    client.write("jobs/list", "x")
    assert fs("backup", tmp_path / "file").returncode == 0
    client.delete_all("jobs/")
    with client.election("jobs/leader", "present") as term:
        done = fs("restore", tmp_path / "file", "--only", "jobs/", "--overwrite")
        assert (done.returncode, b"it is a lock now" in done.stderr) == (5, True)
        assert client.stat("jobs/leader").version == term.version
    assert client.read("jobs/list").content == b"x"
