"""``bin/fs put`` and ``get`` with one server."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import signal
import sqlite3
import stat
import subprocess
import zlib
from base64 import b64encode
from contextlib import closing
from io import FileIO
from pathlib import Path

import anycrc
import pytest

from fileserver.client import Client, DataLossError, SplitDatabaseError
from fileserver.client.session import run
from fileserver.client.transfer.local import Directory
from fileserver.model.commands import Proposal, SetLease, SetLocks
from tests.stage1_fileserver.cli.syncing import (  # noqa: F401 - fixtures
    FILE_BYTES_MAX,
    changes,
    client,
    command_for,
    fs,
    modes,
    paths,
    running,
    s3,
    write,
)
from tests.support.processes import Process
from tests.support.programs import Run, awaited, invoke, typed
from tests.support.trees import contents, described, make_files, make_real_tree
from tests.support.without_raft import Server, server_without_raft

pytestmark = pytest.mark.full

# ruff: noqa: F811

DATABASE = b"SQLite format 3\0"
WAL = bytes.fromhex("377f0682002de218")


def test_a_tree_comes_out_identical_and_is_then_skipped(fs: Run) -> None:
    make_real_tree(Path("in"))
    assert fs("put", "in", "t/").returncode == 0
    assert fs("get", "t/", "out").returncode == 0
    assert described(Path("out")) == described(Path("in"))
    for arguments in (("put", "in", "t"), ("get", "t", "out"), ("put", "out", "t/")):
        assert changes(fs(*arguments, "--json", "--delete")) == []


@pytest.mark.parametrize("size_bytes", [3, 2 << 20])
def test_a_change_that_keeps_size_and_time_is_transferred(fs: Run, size_bytes: int) -> None:
    for letter in (b"a", b"b"):
        make_files(Path("in"), {"f": letter * size_bytes})
        os.utime("in/f", ns=(0, 1))
        assert changes(fs("put", "in", "t/", "--json")) == ["put t/f"]
        assert changes(fs("get", "t/", "out", "--json")) == ["get out/f"]
        assert described(Path("out")) == described(Path("in"))


@pytest.fixture
def databases(fs: Run) -> None:
    make_files(Path("old"), {"db": DATABASE + b"old", "db-wal": WAL, "db-journal": b"", "notes-journal": b"a diary"})
    make_files(Path("new"), {"db": DATABASE + b"new", "db-wal": b"", "db-shm": b"index", "other": b"text"})
    make_files(Path("bare"), {"db": DATABASE + b"bare"})
    make_files(Path("same"), {"db": DATABASE + b"old"})
    make_files(Path("pair"), {"db": DATABASE + b"pair", "db-wal": WAL + b"pair"})
    assert fs("put", "old", "new", "bare", "same", "pair", "t/").returncode == 0


@pytest.mark.usefixtures("databases")
def test_a_database_is_never_separated_from_its_journal(fs: Run, client: Client) -> None:
    at_target = (
        *("put bare/db t/old/db --exclude *-wal", "put bare t/old/ --exclude *-wal -n"),
        "put bare t/old/ --delete --exclude *-wal",
        *("get t/bare/db old/db", "get t/bare/ old", "get t/bare/ old --delete --exclude *-wal"),
        *("cp t/bare/db t/old/db", "cp -r t/bare/ t/old", "mv t/bare/db t/old/", "mv t/bare/ t/old"),
    )
    at_source = (
        *("put pair/db t/x", "put pair/db-wal t/x", "put pair t/x/ --exclude *-wal"),
        *("get t/pair/db x", "get t/pair/db-wal x", "get t/pair/ x --exclude *-wal"),
        *("cp t/pair/db t/x", "mv t/pair/db t/x", "mv t/pair/db-wal t/x"),
    )
    before = client.list("t/"), contents(Path())
    for command in at_target + at_source:
        done = fs(*command.split())
        assert (done.returncode, b"checkpoint" in done.stderr) == (3, True), command
        assert command in at_target or b"remove" not in done.stderr
        assert (b"checkpoint the target's database" in done.stderr) == (command in at_target), command
    assert ([each.version for each in client.list("t/")], contents(Path())) == (
        [each.version for each in before[0]],
        before[1],
    )
    assert not Path("x").exists()


@pytest.mark.usefixtures("databases")
@pytest.mark.parametrize("size_bytes", [4, 3 << 20])
@pytest.mark.parametrize("command", ["bare t/old/", "bare t/old/ --delete", "bare/db t/old/", "renamed t/old/db"])
def test_put_replaces_a_database_together_with_its_old_journal(
    fs: Run, client: Client, command: str, size_bytes: int
) -> None:
    content = DATABASE + bytes(size_bytes)
    make_files(Path(), {"bare/db": content, "renamed": content})
    for options in (["--dry-run"], []):
        assert client.exists("t/old/db-wal")
        done = changes(fs("put", *command.split(), "--json", *options))
        assert (done.count("put t/old/db"), done.count("delete t/old/db-wal")) == (1, 1)
    assert (client.read("t/old/db").content, client.exists("t/old/db-wal")) == (content, False)
    assert client.exists("t/old/notes-journal") == ("--delete" not in command)


def test_put_spares_the_journal_of_a_database_that_a_mount_has_locked(tmp_path: Path) -> None:
    lease = b"1:anna@laptop"
    with server_without_raft() as server, Client(server.servers) as client:
        make_files(tmp_path, {"db": DATABASE + b"new", "other": b""})
        version = client.write("t/db", DATABASE + b"old")
        client.write("t/db-wal", WAL)
        for command in (SetLease(b"", lease, 60, True), SetLocks(b"t/db", version, lease, b"s0-1")):
            run(client.session.call(Proposal((command,))))
        done = invoke("fs", "--servers", server.servers[0], "put", str(tmp_path), "t/")
        assert (done.returncode, b"anna@laptop" in done.stderr) == (3, True)
        assert [each.path for each in client.list("t/")] == ["t/db", "t/db-wal"]


@pytest.mark.usefixtures("databases")
def test_put_excludes_the_journals_of_an_excluded_database(fs: Run, client: Client) -> None:
    assert fs("put", "old", "t/x/", "--exclude", "db", "--exclude", "notes").returncode == 0
    assert [each.path for each in client.list("t/x/")] == ["t/x/notes-journal"]
    for source in ("bare", "pair"):
        make_files(Path(source), {"other": b""})
        assert fs("put", source, "t/old/", "--delete", "--exclude", "db").returncode == 0
        assert client.read("t/old/db-wal").content == WAL


def test_put_reports_a_checkpoint_between_a_journal_and_its_database(fs: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("app").mkdir()
    with closing(sqlite3.connect("app/db", check_same_thread=False)) as program:
        program.executescript("PRAGMA journal_mode=wal; CREATE TABLE t(x); INSERT INTO t VALUES (7)")
        read = Directory.read

        def read_after_checkpoint(directory: Directory, path: bytes) -> FileIO:
            if path == b"db-wal":
                program.execute("PRAGMA wal_checkpoint(PASSIVE)")
            return read(directory, path)

        monkeypatch.setattr(Directory, "read", read_after_checkpoint)
        done = fs("put", "app", "t/")
        assert (done.returncode, b"may be corrupt" in done.stderr) == (5, True)
        assert fs("put", "app", "t/").returncode == 0


@pytest.mark.parametrize("mode", ["wal", "persist"])
def test_the_advised_checkpoint_ends_the_refusal(fs: Run, mode: str) -> None:
    with closing(sqlite3.connect("db")) as program, closing(sqlite3.connect("db")) as shell:
        program.executescript(f"PRAGMA journal_mode={mode}; CREATE TABLE t(x); INSERT INTO t VALUES (7)")
        refused = fs("put", "db", "t/db")
        assert refused.returncode == 3
        shell.executescript(";".join(re.findall(r"PRAGMA [\w=()]+", refused.stderr.decode())))
        assert fs("put", "db", "t/db").returncode == 0
    assert fs("get", "t/db", "copy").returncode == 0
    with closing(sqlite3.connect("copy")) as copy:
        assert copy.execute("SELECT x FROM t").fetchall() == [(7,)]


@pytest.mark.usefixtures("databases")
def test_whole_databases_and_ordinary_files_are_transferred(fs: Run) -> None:
    for command in (
        *("put same t/old/", "get t/same/ old", "put new/db t/x", "mv t/new/db-shm t/y", "get t/new/db x"),
        *("put new/other t/old/notes", "cp t/new/other t/old/notes", "get t/new/other old/notes"),
        *("put pair/db pair/db-wal t/old/", "get t/pair/db t/pair/db-wal old", "cp t/pair/db t/pair/db-wal t/old/"),
        *("put bare t/old/ --delete", "get t/bare/ old --delete", "mv t/pair/db t/pair/db-wal t/old/"),
    ):
        assert fs(*command.split()).returncode == 0, command
    assert contents(Path("old")) == contents(Path("bare"))


@pytest.mark.usefixtures("databases")
def test_python_does_not_separate_a_database_from_its_journal(client: Client) -> None:
    for method, source, target in (
        (client.copy, "t/pair/db", "t/x"),
        (client.rename, "t/pair/db-wal", "t/x"),
        (client.rename, "t/bare/db", "t/old/db"),
        (client.rename_all, "t/bare/", "t/old/"),
        (client.rename_all, "t/pair/db-", "t/x-"),
        (client.put, "pair/db", "t/x"),
        (client.get, "t/pair/db", "x"),
    ):
        with pytest.raises(SplitDatabaseError):
            method(source, target)
    assert client.rename("t/new/db", "t/x") == client.stat("t/x").version
    assert client.rename("t/x", "t/y") == client.stat("t/y").version
    assert client.copy("t/y", "t/z") == client.stat("t/z").version
    assert client.rename_all("t/pair/", "t/old/") == 2


def test_an_empty_source_empties_its_target_only_with_consent(fs: Run, client: Client) -> None:
    make_files(Path("out"), {"f": b"last copy"})
    Path("unmounted/lost+found").mkdir(parents=True)
    write(client, {"t/full/f": b"last copy", "t/empty/": b""})
    for command in ("put unmounted t/full/ --delete", "get t/empty/ out --delete"):
        done = fs(*command.split())
        assert (done.returncode, b"--yes" in done.stderr) == (2, True)
        done = fs(*command.split(), "--dry-run")
        assert (done.returncode, b"would ask" in done.stderr) == (0, True)
    assert fs("get", "t/empty/", "out", "--delete", "--follow").returncode == 2
    for method, source, target in (client.put, "unmounted", "t/full/"), (client.get, "t/empty/", "out"):
        with pytest.raises(DataLossError, match="has no files"):
            method(source, target, delete=True)
    assert (client.exists("t/full/f"), Path("out/f").exists()) == (True, True)
    assert fs("put", "unmounted", "t/full/", "--delete", "--yes").returncode == 0
    assert client.get("t/empty/", "out", delete=True, allow_loss=True).deleted == ["out/f"]
    assert not client.exists("t/full/f")


@pytest.mark.parametrize("source", ["t/spool/", "t/spool"])
def test_a_mirror_follows_a_folder_that_has_become_empty(fs: Run, client: Client, source: str) -> None:
    write(client, {"t/spool/a": b"x"})
    assert fs("get", source, "out", "--delete").returncode == 0
    client.delete("t/spool/a")
    for _ in range(2):
        done = fs("get", source, "out", "--delete")
        assert (done.returncode, done.stderr, os.listdir("out")) == (0, b"", [])
    make_files(Path("out"), {"unrelated": b"last copy"})
    assert fs("get", source, "out", "--delete").returncode == 2
    assert fs("get", source, "out").returncode == 1
    assert fs("get", source.replace("spool", "misspelled"), "out", "--delete").returncode == 1
    assert Path("out/unrelated").exists()


def test_a_glob_that_matches_one_directory_deletes_the_others_only_with_consent(fs: Run, client: Client) -> None:
    make_files(Path("dumps"), {"monday/db": b"1", "tuesday/db": b"2"})
    assert fs("put", "dumps/monday", "dumps/tuesday", "t/", "--delete").returncode == 0
    for command in ("put dumps/tuesday t/", "put dumps/tuesday/ t", "get t/tuesday dumps"):
        done = fs(*command.split(), "--delete")
        assert (done.returncode, b"tuesday/ as the target" in done.stderr) == (2, True)
        assert b"would ask" in fs(*command.split(), "--delete", "--dry-run").stderr
    with pytest.raises(DataLossError, match="t/monday/"):
        client.put("dumps/tuesday", "t/", delete=True)
    assert (client.exists("t/monday/db"), Path("dumps/monday/db").exists()) == (True, True)
    assert fs("put", "dumps/tuesday", "t/", "--delete", "--yes").returncode == 0
    assert not client.exists("t/monday/db")


@pytest.mark.parametrize("removed", [["app"], ["docs", "tests"], ["app/old", "docs"]])
def test_a_mirror_follows_the_removal_of_folders_without_asking(fs: Run, removed: list[str]) -> None:
    make_files(Path("app"), dict.fromkeys(("app/main", "app/old/a", "docs/a", "tests/a", "readme"), b"x"))
    commands = ("put", "app", "t/app/", "--delete"), ("get", "t/app/", "out", "--delete")
    assert [fs(*each).returncode for each in commands] == [0, 0]
    for name in removed:
        shutil.rmtree(Path("app", name))
    assert [fs(*each).stderr for each in commands] == [b"", b""]
    assert contents(Path("out")) == contents(Path("app"))


@pytest.mark.usefixtures("fs")
def test_follow_waits_for_a_missing_source(client: Client, running: Server) -> None:
    with Process(command_for(running, "get", "t/late", "out", "--follow"), stderr=subprocess.PIPE) as process:
        assert b"waiting for it" in process.stderr.readline()
        write(client, {"t/late": b"x"})
        awaited(Path("out").exists, process)
        process.terminate()


def test_a_new_mode_is_transferred(fs: Run) -> None:
    make_files(Path("in"), {"f": b"x"})
    for mode in (0o644, 0o4755):
        Path("in/f").chmod(mode)
        fs("put", "in", "t/")
        fs("get", "t/", "out")
        assert stat.S_IMODE(Path("out/f").stat().st_mode) == mode & ~stat.S_ISUID


def test_a_remote_append_is_noticed_in_both_directions(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"f": b"one"})
    fs("put", "in", "t/")
    fs("get", "t/", "out")
    client.append("t/f", b" two")
    fs("get", "t/", "out")
    assert contents(Path("out")) == {"f": b"one two"}
    assert changes(fs("put", "in", "t/", "--json")) == ["put t/f"]


def test_other_files_get_the_date_of_the_cluster_and_are_compared_by_content(fs: Run, client: Client) -> None:
    with client.transaction() as transaction:
        transaction.write("t/live", b"blue")
        transaction.write("t/next", b"cyan", attributes={"mtime": "soon", "mode": "9"})
    fs("get", "t/", "out")
    assert Path("out/live").stat().st_mtime == pytest.approx(client.info("t/live").modified.timestamp(), abs=1e-5)
    assert changes(fs("get", "t/", "out", "--json")) == changes(fs("put", "out", "t/", "--json")) == []
    client.rename("t/next", "t/live")  # The same size and the same date.
    assert changes(fs("get", "t/", "out", "--json")) == ["get out/live"]


def test_single_files_and_default_names(fs: Run, client: Client) -> None:
    make_files(Path(), {"a b": b"1", "t/inner": b"2"})
    for arguments in (("a b", "t/"), ("a b", "t/a%20b"), ("t",)):
        assert fs("put", *arguments).returncode == 0
    assert paths(client) == ["t/a b", "t/a%20b", "t/inner"]
    for arguments in (("t/a%20b",), ("t/inner", "new/"), ("t/inner", "new/other"), ("t/a b", "new")):
        assert fs("get", *arguments).returncode == 0
    assert contents(Path("new")) == {"inner": b"2", "other": b"2", "a b": b"1"}
    assert Path("a%20b").read_bytes() == b"1"


def test_a_file_is_found_if_its_name_ends_like_the_start_of_an_escape(fs: Run, client: Client) -> None:
    write(client, {"t/100%": b"wanted", "t/100 x": b"other"})
    assert changes(fs("get", "t/100%", "--json")) == ["get ./100%"]
    assert Path("100%").read_bytes() == b"wanted"
    assert changes(fs("put", "100%", "t/", "--json")) == []


def test_mistakes_change_nothing(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"f": b"x"})
    make_files(Path(), {"a": b"", "b": b""})
    client.write("t/f", b"y")
    for status, text, *arguments in (
        (1, "No such file", "put", "missing", "t/", "--delete"),
        (1, "no such file or folder: typo/", "get", "typo/", "in", "--delete"),
        (2, "name a folder", "put", "in", "", "--delete"),
        (2, "single files", "get", "t/f", "in", "--delete"),
        (2, "in/f: ", "get", "t/", "in/f"),
        (2, "add LOCAL", "get", "t/../"),
        (2, "use the command read", "get", "t/f", "-"),
        (2, "empty", "get", "t/", ""),
        (2, "empty", "put", "", "t/"),
        (2, "local path or a URL", "put", "in", "s3://b/"),
        (2, "local path or a URL", "put", "in", "./t/x"),
        (2, "local path or a URL", "put", "in", "/srv/site"),
        (2, "put a b in/f FOLDER/", "put", "a", "b", "in/f"),
        (2, "t/f is a file", "put", "in", "t/f"),
        (2, "t/f is a file", "put", "in/f", "t/f/deeper/"),
        (2, "t/f is a file", "put", "in", "in/f", "t/f"),
        (2, "2 sources have the name f", "put", "in/f", "in/../in/f", "t/"),
        (2, "must be a directory", "get", "t/", "t/f", "in/f"),
        (2, "unfinished [", "put", "in", "t/", "--delete", "--exclude", "[a"),
        (2, "begin with /", "get", "t/", "in", "--delete", "--exclude", "./f"),
    ):
        done = fs(*arguments)
        assert (done.returncode, text in done.stderr.decode()) == (status, True), done
    assert (contents(Path("in")), client.read("t/f").content) == ({"f": b"x"}, b"y")
    assert [file.path for file in client.list()] == ["t/f"]


@pytest.mark.linux("file names that aren't UTF-8")
def test_put_reports_what_it_cannot_store(fs: Run, client: Client) -> None:
    deep = "/".join(["d" * 250] * 4) + "/" + "f" * 30
    make_files(Path("in"), {"good": b"x", deep: b"x", "bad\udcff/inner": b"x", "huge": bytes(FILE_BYTES_MAX + 1)})
    os.mkfifo("in/pipe")
    done = fs("put", "in", "t/", "--json")
    failed = ["bad\\xff/", deep, "huge", "pipe"]
    assert changes(done, 5) == [*(f"fail in/{each}" for each in failed), f"put t/{deep[:-30]}", "put t/good"]
    for reason in ("UTF-8", "1,024 are allowed", f"larger than {FILE_BYTES_MAX}", "named pipe"):
        assert reason in done.stderr.decode()


def test_put_deletes_only_what_is_missing_from_its_folder(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"kept": b"x"})
    os.mkfifo("in/pipe")
    write(client, dict.fromkeys(("t/test/old", "t/test/gone/", "t/test/pipe/f", "t/test2"), b""))
    before = paths(client)
    expected = ["delete t/test/gone/", "delete t/test/old", "fail in/pipe", "put t/test/kept"]
    assert changes(fs("put", "in", "t/test", "--delete", "--dry-run", "--json"), 5) == expected
    assert paths(client) == before
    assert changes(fs("put", "in", "t/test", "--delete", "--json"), 5) == expected
    assert paths(client) == ["t/test/kept", "t/test/pipe/f", "t/test2"]


def test_get_reports_paths_that_cannot_exist_locally(fs: Run, client: Client, tmp_path: Path) -> None:
    impossible = [
        "../up",
        "x/../../up",
        f"{tmp_path}/absolute",
        "./dot",
        "x//y",
        "..",
        "nul\0",
        "n" * 256,
        "a",
        "full/",
    ]
    write(client, {f"t/{path}": b"x" for path in (*impossible, "a/b")})
    expected = sorted([*(f"fail t/{path}" for path in impossible), "get out/a/b"])
    assert changes(fs("get", "t/", "out", "--json", "--delete"), 5) == expected
    assert contents(tmp_path) == {"out/a/b": b"x"}


@pytest.mark.parametrize("options", [(), ("--delete",)])
def test_get_never_follows_links_in_the_target(fs: Run, client: Client, options: tuple[str, ...]) -> None:
    make_files(Path("outside"), {"f": b"mine", "other": b"mine"})
    before = described(Path("outside"))
    Path("out").mkdir()
    for name, target in {"d": "", "empty": "", "extra": "", "f": "f", "dangling": "new"}.items():
        Path("out", name).symlink_to(f"../outside/{target}")
    os.link("outside/other", "out/hard")
    write(client, {"t/d/f": b"x", "t/f": b"x", "t/dangling": b"x", "t/hard": b"x", "t/empty/": b""})
    assert fs("get", "t/", "out", *options).returncode == 0
    assert described(Path("outside")) == before
    assert [path.name for path in Path("out").iterdir() if path.is_symlink()] == ([] if options else ["extra"])
    assert Path("out/d/f").read_bytes() == Path("out/f").read_bytes() == b"x"


def test_get_removes_local_files_only_with_delete(fs: Run, client: Client) -> None:
    local = {"file": b"mine", "directory/inner": b"mine", "old/f": b"mine"}
    make_files(Path("out"), local)
    write(client, {"t/file/inner": b"1", "t/directory": b"2"})
    assert changes(fs("get", "t/", "out", "--json"), 2) == ["fail t/directory", "fail t/file/"]
    planned = changes(fs("get", "t/", "out", "--json", "--delete", "--dry-run"))
    assert contents(Path("out")) == local
    assert changes(fs("get", "t/", "out", "--json", "--delete")) == planned
    assert contents(Path("out")) == {"file/inner": b"1", "directory": b"2"}


def test_a_dry_run_creates_no_directory(fs: Run, client: Client) -> None:
    client.write("t/d/f", b"x")
    assert fs("get", "t/", "out", "-n", "--exec", "touch ran").stdout.startswith(b"get out/d/f\n1 transferred")
    assert [*Path().iterdir()] == []


def test_exec_runs_only_after_changes_and_its_failure_counts(fs: Run, client: Client) -> None:
    client.write("t/f", b"x")
    done = fs("get", "t/", "out", "--exec", "cp out/f seen; exit 3")
    assert (done.returncode, Path("seen").read_bytes()) == (5, b"x")
    assert b"status 3. The new files are in place" in done.stderr
    assert fs("get", "t/", "out", "--exec", "exit 3").returncode == 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_get_leaves_no_half_file(fs: Run, client: Client, running: Server, number: int) -> None:
    content = os.urandom(1 << 20) * 16
    client.write("t/f", content)
    command = command_for(running, "get", "t/", "out")
    make_files(Path("out"), {"f": b"old"})
    with Process(command) as process:
        while process.poll() is None and not any(Path("out").glob(".*")):
            pass
        process.send_signal(number)
    left = contents(Path("out"))
    assert left.pop("f") in (b"old", content)
    assert number == signal.SIGKILL or not left
    assert fs("get", "t/", "out").returncode == 0
    assert contents(Path("out")) == {"f": content}


def test_a_terminal_shows_a_progress_bar(fs: Run, running: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    make_files(Path("in"), {"a": b"1", "b": b"2"})
    status, shown = typed(b"", "fs", "--servers", running.servers[0], "put", "in", "t/")
    assert (status, "2 of 2 files" in shown) == (0, True)
    assert fs("get", "t/", "out").stderr == b""


def test_follow_waits_for_its_folder_and_runs_no_command_while_a_file_is_missing(
    fs: Run, client: Client, running: Server
) -> None:
    make_files(Path("out"), {"b/in the way": b""})
    command = command_for(running, "get", "t/", "out")
    with Process([*command, "--follow", "--exec", "cat out/a out/b >> seen"], stderr=subprocess.PIPE) as process:
        assert b"waiting" in process.stderr.readline()
        with client.transaction() as transaction:
            transaction.write("t/a", b"1")
            transaction.write("t/b", b"2")
        assert b"in the way" in process.stderr.readline()
        Path("out/b").rename("aside")
        awaited(lambda: Path("seen").exists() and len(Path("seen").read_bytes()) >= 2, process)
        process.terminate()
    assert Path("seen").read_bytes() == b"12"


def test_put_deletes_nothing_if_a_file_is_denied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    make_files(tmp_path, {"open/f": b"x", "closed/f": b"x"})
    tmp_path.chmod(0o755)
    with server_without_raft() as own, Client(own.servers, auth=own.operator) as operator:
        operator.users.add("root", admin=[""])
        monkeypatch.setenv("QUINTET_TOKEN", operator.users.add("anna", read=["t/"], write=["t/open/"]))
        operator.users.remove("anyone")
        operator.write("t/open/old", b"x")
        done = invoke("fs", "--servers", own.servers[0], "--user", "anna", "put", tmp_path, "t/", "--delete", "--json")
        assert changes(done, 5) == [f"fail {tmp_path}/", f"fail {tmp_path}/closed/f", "put t/open/f"]
        assert paths(operator) == ["t/open/f", "t/open/old"]
        operator.users.change("anna", read=["t/open/"])
        done = invoke("fs", "--servers", own.servers[0], "--user", "anna", "get", "t/open", tmp_path / "out")
        assert done.returncode == 0, "a folder needs no permission for the file with its name"
        done = invoke("fs", "--servers", own.servers[0], "--user", "anna", "rm", "t/open/f")
        assert done.stderr.startswith(b"t/open/f: this needs a permission")


def test_a_file_goes_into_an_existing_folder(fs: Run, client: Client) -> None:
    make_files(Path(), {"b": b"new"})
    write(client, {"t/site/a": b""})
    assert changes(fs("put", "b", "t/site", "--json")) == ["put t/site/b"]
    write(client, {"t/site/c/inner": b""})
    assert changes(fs("put", Path("b").rename("c"), "t/site", "--json"), 2) == [f"fail {Path.cwd()}/c"]


def test_put_never_leaves_a_file_next_to_a_folder_of_its_name(fs: Run, client: Client) -> None:
    write(client, {"t/now a file/old": b"", "t/now a folder": b""})
    make_files(Path("in"), {"now a file": b"1", "now a folder/new": b"2", "other": b"3"})
    done = fs("put", "in", "t/", "--json")
    assert changes(done, 5) == ["fail in/now a file", "fail in/now a folder/", "put t/other"]
    assert b"use --delete" in done.stderr
    assert "fail in/now a file" in changes(fs("put", "in", "t/", "--json", "--delete", "--exclude", "old"), 5)
    assert fs("put", "in", "t/", "--delete").returncode == 0
    assert paths(client) == ["t/now a file", "t/now a folder/new", "t/other"]


def test_get_takes_paths_and_the_names_that_other_commands_print(fs: Run, client: Client) -> None:
    write(client, {"t/my docs/a b": b"space", "t/x y": b"space", "t/x%20y": b"percent"})
    assert changes(fs("get", "t/my%20docs/a%20b", "--json")) == ["get ./a b"]
    assert changes(fs("get", "t/my%20docs/", "--json")) == ["get my docs/a b"]
    for argument in ("t/x%20y", "t/x%2520y"):
        assert fs("get", argument, "copy").returncode == 0
        assert Path("copy").read_bytes() == b"percent"
    assert b"not the existing 't/my docs/'" in fs("put", "copy", "t/my%20docs/").stderr


def test_several_sources_keep_their_names(fs: Run, client: Client) -> None:
    make_files(Path(), {"a": b"1", "x/b": b"2", "d/c": b"3", "d/skip.tmp": b"", "e.tmp": b""})
    Path("alias").symlink_to("a")
    write(client, {"t/d/old": b"", "t/other": b""})
    done = fs("put", "a", "alias", "x/b", "d/", "e.tmp", "missing", "t", "--delete", "--exclude", "*.tmp", "--json")
    assert changes(done, 5) == ["delete t/d/old", "fail missing", "put t/a", "put t/alias", "put t/b", "put t/d/c"]
    make_files(Path(), {"out/mine": b"mine", "elsewhere/c": b"mine"})
    Path("out/d").symlink_to("../elsewhere")
    assert fs("get", "t/a", "t/d", "out").returncode == 0
    assert contents(Path("elsewhere")) == {"c": b"mine"}
    Path("out/d/old").touch()
    done = fs("get", "t/a", "t/b", "t/d", "t/missing", "out", "--delete", "--json")
    assert changes(done, 5) == ["delete out/d/old", "fail t/missing", "get out/b"]
    assert contents(Path("out")) == {"mine": b"mine", "a": b"1", "b": b"2", "d/c": b"3"}


def test_force_transfers_unchanged_files(fs: Run) -> None:
    make_files(Path("in"), {"f": b"x"})
    for arguments, change in ((("put", "in", "t/"), "put t/f"), (("get", "t/", "out"), "get out/f")):
        assert changes(fs(*arguments, "--json")) == changes(fs(*arguments, "--json", "--force")) == [change]


def test_what_is_excluded_is_neither_transferred_nor_deleted(fs: Run, client: Client) -> None:
    options = ("--delete", "--exclude", "*.log", "--exclude", "!keep.log", "--exclude", "/cache/")
    make_files(Path("in"), dict.fromkeys(("a.log", "keep.log", "cache/x", "d/cache/y"), b"new"))
    write(client, dict.fromkeys(("t/gone/", "t/gone/b.log", "t/gone/c", "t/cache/z"), b""))
    assert fs("put", "in", "t/", *options).returncode == 0
    assert paths(client) == ["t/cache/z", "t/d/cache/y", "t/gone/", "t/gone/b.log", "t/keep.log"]
    make_files(Path("out"), dict.fromkeys(("old/deep/a.log", "old/b", "cache/keep.log"), b"mine"))
    assert fs("get", "t/", "out", *options).returncode == 0
    assert contents(Path("out")).keys() == {"old/deep/a.log", "cache/keep.log", "d/cache/y", "keep.log"}
    assert changes(fs("get", "t/", "out", "--delete", "--exclude", "*", "--json")) == []


@pytest.mark.skipif(not shutil.which("git"), reason="git isn't installed")
def test_patterns_mean_what_they_mean_to_git(fs: Run) -> None:
    names = ("a", "ab", "b.py", ".c", "a b", "a ", "[a]", "!x", "#x#", "*", "-", "9", "l\nb")
    make_files(Path("in"), {f"{folder}{name}": b"" for folder in ("", "d/", "d/d/", "e/d/", "n\nl/") for name in names})
    subprocess.run(["git", "init", "--quiet", "--bare", "git"], check=True)
    for patterns in (
        *(["a"], ["/a"], ["d/"], ["a/"], ["d/a"], ["*"], ["*/"], ["?"], ["*.py"], ["**/d/a"], ["d/**/a"], ["/*/a"]),
        *(["d/**"], ["**"], ["a**"], ["**b"], ["d/*"], ["/**/"], ["a "], ["a\\ "], ["\\!x"], ["\\*"], ["\\#*#"]),
        *(["[a-c]"], ["[!a]"], ["[^a]*"], ["[]a]"], ["[a-]"], ["[[:digit:]*]"], ["\\[a]"], ["d[/]a"], ["[z-a9]"]),
        *(["d/**", "!d/a"], ["d/", "!d/a"], ["*", "!*/", "!*.py"], ["/*", "!/d/"], ["!a", "a"], ["*.py", "!d/*"]),
    ):
        options = [f"--exclude={pattern}" for pattern in patterns]
        git = ["git", "--git-dir=../git", "--work-tree=.", "ls-files", "-z", "--others", "--exclude-from=../ignored"]
        Path("ignored").write_text("\n".join(patterns))
        expected = subprocess.run(git, cwd="in", capture_output=True, check=True).stdout.decode().split("\0")[:-1]
        found = [each for each in changes(fs("put", "in", "t/", "-n", "--json", *options)) if not each.endswith("/")]
        assert found == sorted(f"put t/{path}" for path in expected), patterns


def test_links_are_kept_as_files_whose_content_is_the_target(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"d/f": b"x"})
    links = {"file": "d/f", "directory": "d/", "d/up": "../file", "dangling": "no\udcffne", "loop": "loop", "top": "."}
    for path, target in links.items():
        os.symlink(target, f"in/{path}")
    assert fs("put", "in", "t/").returncode == fs("get", "t/", "out").returncode == 0
    assert {path: os.readlink(f"out/{path}") for path in links} == links
    assert client.info("t/file").attributes["mode"] == "0120644", "rclone would make 777 a world-writable file"
    assert client.read("t/file").content == b"d/f"
    assert changes(fs("put", "out", "t/", "--json")) == changes(fs("get", "t/", "out", "--json")) == []
    client.write("t/file", b"d/f")
    assert changes(fs("get", "t/", "out", "--json")) == ["get out/file"]
    assert not Path("out/file").is_symlink()


def test_links_that_lead_outside_need_all_links(fs: Run, client: Client) -> None:
    outside = {"absolute": "/tmp", "up": "..", "d/up": "../../x", "sly": "here/../x", "through": "here/mine/x"}
    for path, target in (outside | {"here": "."}).items():
        client.write(f"t/{path}", target, attributes={"mode": "120777"})
    Path("out").mkdir()
    Path("out/mine").symlink_to("..")
    done = fs("get", "t/", "out", "--json")
    assert changes(done, 5) == [*sorted(f"fail t/{path}" for path in outside), "get out/here"]
    assert b"--all-links" in done.stderr
    assert fs("get", "t/", "out", "--all-links").returncode == 0
    assert {path: os.readlink(f"out/{path}") for path in outside} == outside
    assert changes(fs("get", "t/", "out", "--json")) == []


def test_malformed_links_are_reported(fs: Run, client: Client) -> None:
    for path, target in {"empty": b"", "nul": b"a\0b", "long": b"a" * 5000, "a": b".", "a/b": b"c"}.items():
        client.write(f"t/{path}", target, attributes={"mode": "120777"})
    expected = ["fail t/a", "fail t/empty", "fail t/long", "fail t/nul", "get out/a/b"]
    assert changes(fs("get", "t/", "out", "--json", "--all-links"), 5) == expected


@pytest.mark.parametrize("umask", [0, 0o77])
def test_directories_keep_their_modes(fs: Run, client: Client, umask: int) -> None:
    make_files(Path("in"), dict.fromkeys(("private/f", "usual/f", "shared/f", "group/inner/f"), b"x"))
    for path, mode in {"": 0o750, "private": 0o700, "shared": 0o1777, "group": 0o770}.items():
        Path("in", path).chmod(mode)
    before = os.umask(umask)
    try:
        for change in ({}, {"private": 0o755, "usual": 0o700, "": 0o700}):
            for path, mode in change.items():
                Path("in", path).chmod(mode)
            assert fs("put", "in", "t/", "--delete").returncode == fs("get", "t/", "out").returncode == 0
            assert modes("out") == modes("in")
            assert changes(fs("put", "in", "t/", "--json")) == changes(fs("get", "t/", "out", "--json")) == []
    finally:
        os.umask(before)
    assert "t/group/inner/" not in paths(client), "the usual mode needs no file of its own"


@pytest.mark.parametrize(("before", "after"), [("700", "700"), ("777", "775"), ("1777", "1777")])
def test_an_existing_target_never_gets_wider_permissions(fs: Run, client: Client, before: str, after: str) -> None:
    client.write("t/", b"", attributes={"mode": "40775"})
    Path("out").mkdir()
    Path("out").chmod(int(before, 8))
    assert fs("get", "t/", "out").returncode == 0
    assert modes("out") == {".": after}


def test_a_new_mode_does_not_reach_another_hard_link(fs: Run, client: Client) -> None:
    client.write("t/f", b"x", attributes={"mode": "100600", "mtime": "5"})
    fs("get", "t/", "out")
    os.link("out/f", "snapshot")
    client.write("t/f", b"x", attributes={"mode": "100644", "mtime": "5"})
    assert changes(fs("get", "t/", "out", "--json")) == ["get out/f"]
    assert (modes("snapshot")["."], modes("out")["f"]) == ("600", "644")


def test_the_modes_of_s3fs_are_understood(fs: Run, running: Server, client: Client) -> None:
    client.write("t/", b"")
    for path, mode in {"secret": 0o100600, "tool": 0o100700, "link": 0o120777}.items():
        s3(running, "PUT", f"t/{path}", b"secret", x_amz_meta_mode=str(mode))
    s3(running, "PUT", "t/new/", x_amz_meta_mode=str(0o770), content_type="application/x-directory")
    s3(running, "PUT", "t/changed/", x_amz_meta_mode=str(0o40700), content_type="application/x-directory")
    assert fs("get", "t/", "out").returncode == 0
    assert modes("out") == {".": "755", "secret": "600", "tool": "700", "link": "777", "new": "770", "changed": "700"}
    assert os.readlink("out/link") == "secret"
    assert changes(fs("put", "out", "t/", "--json")) == []


def test_put_stores_a_private_mode_that_another_writer_has_left_out(fs: Run, running: Server, client: Client) -> None:
    make_files(Path("in"), {"f": b"x"})
    os.utime("in/f", (5, 5))
    client.write("t/", b"")
    s3(running, "PUT", "t/f", b"x", x_amz_meta_mtime="5")
    assert changes(fs("put", "in", "t/", "--json")) == []
    Path("in/f").chmod(0o600)
    assert changes(fs("put", "in", "t/", "--json")) == ["put t/f"]
    fs("get", "t/", "out")
    s3(running, "PUT", "t/f", b"y")
    fs("get", "t/", "out")
    assert (contents(Path("out")), modes("out")["f"]) == ({"f": b"y"}, "600")


def test_files_from_put_are_as_good_in_s3_as_any_others(fs: Run, running: Server) -> None:
    files = {"index.HTML": b"<p>", "large.png": os.urandom(3 << 20), "a.tar.gz": b"", "README": b"x"}
    make_files(Path("in"), files)
    fs("put", "in", "t/")
    found = {path: s3(running, "HEAD", f"t/{path}") for path in files}
    types = ["text/html", "image/png", "application/gzip", "binary/octet-stream"]
    assert [headers["content-type"] for headers in found.values()] == types
    for path, content in files.items():
        assert found[path]["etag"] == f'"{hashlib.md5(content).hexdigest()}"'
        assert found[path]["x-amz-meta-mode"] == "0100644", "s3fs reads a number without a leading zero as decimal"


@pytest.mark.skipif(not shutil.which("rclone"), reason="rclone isn't installed")
def test_rclone_and_put_understand_each_other(fs: Run, running: Server, client: Client) -> None:
    def rclone(*arguments: str) -> str:
        options = [f"--s3-endpoint=http://{running.address(port='s3')}", "--s3-provider=Other", "--config=/dev/null"]
        options += ["--s3-access-key-id=key", "--s3-secret-access-key=secret"]
        environment = {"PATH": os.environ["PATH"], "HOME": str(Path.cwd()), "AWS_EC2_METADATA_DISABLED": "true"}
        done = subprocess.run(["rclone", *arguments, *options], env=environment, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stderr.decode()

    make_files(Path("in"), {"secret": b"1", "d/tool": os.urandom(2 << 20)})
    Path("in/secret").chmod(0o600)
    Path("in/d/tool").chmod(0o750)
    fs("put", "in", "t/put/")
    assert "could not be checked" not in rclone("check", "in", ":s3:t/put")
    rclone("copy", "--metadata", ":s3:t/put", "by rclone")
    rclone("copy", "--metadata", "in", ":s3:t/rclone")
    fs("get", "t/rclone/", "by get")
    assert described(Path("by rclone")) == described(Path("by get")) == described(Path("in"))
    assert changes(fs("put", "in", "t/rclone/", "--json")) == []


def checksums(content: bytes) -> dict[str, str]:
    """Return what S3 clients store, by the end of the attribute's key."""
    digests = {
        "crc32": zlib.crc32(content).to_bytes(4),
        "crc64nvme": anycrc.Model("CRC64-NVME").calc(content).to_bytes(8),
        "sha1": hashlib.sha1(content).digest(),
        "sha256": hashlib.sha256(content).digest(),
        "md5chksum": hashlib.md5(content).digest(),
    }
    return {key: b64encode(digest).decode() for key, digest in digests.items()} | {"etag": digests["md5chksum"].hex()}


@pytest.mark.parametrize("algorithm", [*checksums(b""), None])
def test_whichever_checksum_is_stored_tells_builds_apart(fs: Run, client: Client, algorithm: str | None) -> None:
    for content in (b"1" * 1_100_000, b"2" * 1_100_000):
        attributes = {"mtime": "5", "checksum-etag": "0" * 32 + "-2", "checksum-crc32c": "AAAAAA==-2"}
        attributes |= {f"checksum-{algorithm}": checksums(content)[algorithm]} if algorithm else {}
        client.write("t/f", content, attributes=attributes)
        assert changes(fs("get", "t/", "out", "--json")) == ["get out/f"]
        assert contents(Path("out")) == {"f": content}
        assert changes(fs("get", "t/", "out", "--json")) == []
    assert not algorithm or changes(fs("put", "out", "t/", "--json")) == []
    make_files(Path("in"), {"f": b"3" * 1_100_000})
    os.utime("in/f", (5, 5))
    assert changes(fs("put", "in", "t/", "--json")) == ["put t/f"]


@pytest.mark.linux("extended attributes")
def test_a_large_file_without_a_checksum_is_downloaded_only_once(fs: Run, client: Client) -> None:
    try:
        os.setxattr(".", "user.test", b"")
    except OSError:
        pytest.skip("the file system has no extended attributes")
    client.write("t/f", os.urandom(2 << 20))
    fs("get", "t/", "out")
    # put never downloads a large file, so it could only skip this one if get has remembered the checksum.
    assert changes(fs("put", "out", "t/", "--json")) == []


def test_an_empty_cluster_is_no_error_but_deletes_nothing(fs: Run) -> None:
    make_files(Path("out"), {"f": b"mine"})
    with server_without_raft() as new:  # The history of the shared server has deletions.
        get = ("fs", "--servers", new.servers[0], "get", "", "out")
        assert (invoke(*get).returncode, invoke(*get, "--delete").returncode) == (0, 1)
    assert fs("get", "", "out", "--delete").returncode != 0
    assert contents(Path("out")) == {"f": b"mine"}


@pytest.mark.parametrize("arguments", [("put", "in", "t/"), ("get", "t/", "out")])
def test_an_interruption_says_what_was_done(fs: Run, running: Server, arguments: tuple[str, ...]) -> None:
    make_files(Path("in"), {f"{number:0250}": b"" for number in range(400)})
    if arguments[0] == "get":
        fs("put", "in", "t/")
    # The list of files doesn't fit into a pipe, so the program can't finish before the signal.
    with Process(command_for(running, *arguments, "-v"), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout.readline()
        process.send_signal(signal.SIGINT)
        assert re.search(rb"interrupted after [1-9][0-9]* transferred.*again", process.stderr.read())
        assert process.wait() == -signal.SIGINT
    assert not [*Path().glob("out/.*")]


def test_follow_deletes_the_last_files_if_they_were_deleted(fs: Run, client: Client, running: Server) -> None:
    write(client, {"t/d/a": b"", "t/d/b": b"", "t/f": b""})
    with Process(command_for(running, "get", "t/d", "t/f", "out", "--follow", "--delete")) as process:
        awaited(lambda: contents(Path("out")).keys() == {"d/a", "d/b", "f"}, process)
        client.delete_all("t/d/")
        awaited(lambda: not Path("out/d").exists(), process)
        client.write("t/f", b"new")
        awaited(lambda: Path("out/f").read_bytes(), process)
        process.terminate()


def test_follow_forces_only_its_first_download(fs: Run, client: Client, running: Server) -> None:
    write(client, {"t/a": b""})
    fs("get", "t/", "out")
    with Process(command_for(running, "get", "t/", "out", "--follow", "--force"), stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"1 transferred (0 bytes)\n"
        write(client, {"t/b": b""})
        assert process.stdout.readline() == b"1 transferred (0 bytes), 1 unchanged\n"
        process.terminate()


def test_get_keeps_the_files_that_the_user_may_no_longer_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    make_files(Path("out"), {"t/hidden": b"x"})
    with server_without_raft() as own, Client(own.servers, auth=own.operator) as operator:
        operator.users.add("root", admin=[""])
        monkeypatch.setenv("QUINTET_TOKEN", operator.users.add("anna", read=["t/open/"]))
        operator.users.remove("anyone")
        operator.write("t/open/f", b"x")
        get = ("fs", "--servers", own.servers[0], "--user", "anna", "get", "--delete")
        for source in ("t/", ""):
            done = invoke(*get, source, f"out/{source}", "--exec", "touch ran")
            assert (done.returncode, b"read the whole folder" in done.stderr) == (5, True)
            assert contents(tmp_path).keys() == {"out/t/hidden", "out/t/open/f"}
        operator.users.change("anna", read=["t/"])
        assert invoke(*get, "t/", "out/t").returncode == 0
        assert contents(tmp_path).keys() == {"out/t/open/f"}


def test_get_empties_its_target_if_the_history_shows_the_deletions(fs: Run, client: Client) -> None:
    write(client, {"t/": b"", "t/done": b"x"})
    fs("get", "t/", "out")
    client.delete("t/done")
    assert changes(fs("get", "t/", "out", "--delete", "--json")) == ["delete out/done"]


def test_the_umask_applies_to_directories_of_unknown_mode(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"new/f": b"x", "mixed/f": b"x"})
    fs("put", "in", "t/")
    for path in ("t/old/f", "t/mixed/old"):
        client.write(path, b"x", attributes={"mode": "100644"})
    fs("put", "in/new/f", "t/single/")
    before = os.umask(0o77)
    try:
        assert fs("get", "t/", "out").returncode == fs("get", "t/single/", "single").returncode == 0
    finally:
        os.umask(before)
    assert [modes("out")[path] for path in (".", "old", "mixed", "new")] == ["700", "700", "700", "755"]
    assert modes("single")["."] == "700"


def test_changes_of_the_target_itself_are_reported_and_force_sets_all_modes(fs: Run) -> None:
    Path("in").mkdir(0o700)
    fs("put", "in", "t/")
    assert changes(fs("get", "t/", "new", "--json", "-n")) == changes(fs("get", "t/", "new", "--json")) == ["get new/"]
    make_files(Path("in"), {"d/f": b"x"})
    make_files(Path("out"), {"d/f": b"y"})
    Path("out/d").chmod(0o700)
    fs("put", "in", "t/")
    for options in (["-n"], []):
        assert changes(fs("get", "t/", "out", "--json", *options)) == ["get out/", "get out/d/f"]
    Path("in").chmod(0o755)
    fs("put", "in", "t/")
    assert changes(fs("get", "t/", "out", "--json", "--force")) == ["get out/", "get out/d/", "get out/d/f"]
    assert modes("out") == modes("in")


def test_exec_is_held_back_by_a_refused_link(fs: Run, client: Client) -> None:
    write(client, {"t/f": b"x"})
    client.write("t/link", b"../outside", attributes={"mode": "120777"})
    done = fs("get", "t/", "out", "--exec", "touch ran")
    assert (done.returncode, b"held back" in done.stderr, Path("ran").exists()) == (5, True, False)


def test_get_removes_its_temporary_files_even_if_they_are_excluded(fs: Run) -> None:
    make_files(Path("out"), {"f": b"x", ".mine": b"x", ".quintet-9999999-0123456789ab.part": b""})
    for arguments in (("put", "out", "t/"), ("get", "t/", "out")):
        assert fs(*arguments, "--exclude", ".*").returncode == 0
    assert contents(Path("out")).keys() == {"f", ".mine"}


def test_a_new_time_alone_sends_no_content_and_runs_no_command(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"f": b"x" * 1000, "linked": b"y"})
    Path("in/empty").mkdir()
    client.put("in", "t/")
    client.get("t/", "out")
    os.link("out/linked", "elsewhere")
    for path in Path("in").iterdir():
        os.utime(path, (1e9, 1e9))
    assert client.put("in", "t/").size_bytes == 0
    assert fs("get", "t/", "out", "--exec", "touch ran").returncode == 0
    assert described(Path("out")) == described(Path("in"))
    assert not Path("ran").exists()
    Path("in/f").chmod(0o700)
    assert client.put("in", "t/").size_bytes == 0
    fs("get", "t/", "out", "--exec", "touch ran")
    assert Path("ran").exists()


def test_files_that_end_in_their_own_crc_are_told_apart(fs: Run) -> None:
    for time, record in enumerate((b"first", b"other")):
        make_files(Path("in"), {"f": record + anycrc.Model("CRC32C").calc(record).to_bytes(4, "little")})
        os.utime("in/f", (time, time))
        fs("put", "in", "t/")
        fs("get", "t/", "out")
        assert contents(Path("out")) == contents(Path("in"))


@pytest.mark.parametrize("offsets", [(), (0, 4095, 4096, 1_000_001), ((8 << 20) - 1,)])
def test_holes_stay_holes(fs: Run, offsets: tuple[int, ...]) -> None:
    with Path("in").open("wb") as file:
        file.truncate(8 << 20)
        for offset in offsets:
            os.pwrite(file.fileno(), b"x", offset)
    fs("put", "in", "t/f")
    fs("get", "t/f", "out")
    assert Path("out").read_bytes() == Path("in").read_bytes()
    assert (Path("out").stat().st_blocks - Path("in").stat().st_blocks) * 512 < 1 << 20


def test_put_of_what_another_program_wrote_pushes_out_no_version(fs, client):
    client.keep("written/", versions=1)
    old, _ = (client.write("written/a", each, attributes={"mode": "33188", "mtime": "1"}) for each in ("old", "new"))
    Path("a").write_text("new")
    Path("a").chmod(0o644)
    client.put("a", "written/a")
    kept = [each.version for each in client.versions("written/a") if each.is_kept]
    client.stop_keeping("written/")
    client.delete("written/a")
    assert kept == [old]


@pytest.mark.usefixtures("fs")
@pytest.mark.linux("/dev/full")
def test_a_log_on_a_full_disk_stops_neither_the_transfer_nor_the_command(client: Client, running: Server) -> None:
    client.write("t/a", "x")
    with Path("/dev/full").open("wb") as log:
        command = command_for(running, "get", "--json", "t/", "out", "--exec", "cp out/a seen")
        done = subprocess.run(command, stdout=log, stderr=subprocess.PIPE, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (6, b"the output is incomplete: No space left on device\n")
    assert Path("seen").read_text() == "x"


def test_put_neither_deletes_nor_replaces_a_lock(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"f": b"x"})
    client.write("t/extra", b"x", expires_in_seconds=600)
    with client.election("t/leader", "me") as term:
        assert sorted(changes(fs("put", "in", "t/", "--delete", "--json"))) == ["delete t/extra", "put t/f"]
        make_files(Path("in"), {"leader": b"somebody"})
        done = fs("put", "in", "t/")
        assert (done.returncode, b"has a lock of this name" in done.stderr) == (5, True)
        assert client.stat("t/leader").version == term.version


def test_get_leaves_out_a_lock_unless_it_is_named(fs: Run, client: Client) -> None:
    client.keep("t/")
    with client.election("t/leader", "me"):
        assert fs("get", "t/", "out").returncode == 0
        version = client.write("t/f", b"x", expires_in_seconds=600)
        assert fs("get", "t/", "out").returncode == 0
        assert fs("get", "t/leader", "leader").returncode == 0
    assert fs("get", "t/", "past", "--at", str(version)).returncode == 0
    assert contents(Path("out")) == contents(Path("past")) == {"f": b"x"}
    assert Path("leader").read_bytes() == b"me"


def test_get_names_the_locks_that_it_leaves_out(fs: Run, client: Client) -> None:
    client.write("t/f", b"x")
    with client.election("t/leader", "me"):
        done = fs("get", "t/", "out")
        assert (done.returncode, done.stdout) == (0, b"1 transferred (1 bytes)\n")
        assert done.stderr == b"skipped, because it is a lock: t/leader\n"
        assert fs("get", "t/", "out", "--exclude", "leader").stderr == b""


def test_put_names_the_locks_that_it_does_not_delete(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"f": b"x"})
    with client.election("t/leader", "me"):
        done = fs("put", "in", "t/", "--delete")
        assert (done.returncode, done.stdout) == (0, b"1 transferred (1 bytes)\n")
        assert done.stderr == b"skipped, because it is a lock: t/leader\n"
        assert fs("put", "in", "t/", "--delete", "--exclude", "leader").stderr == b""
        assert fs("put", "in", "t/").stderr == b""


def test_a_lock_in_a_folder_without_files_does_not_let_get_delete_everything(fs: Run, client: Client) -> None:
    make_files(Path("out"), {"f": b"x"})
    with client.lock("t/unused/lock"):
        done = fs("get", "t/unused/", "out", "--delete")
    assert (done.returncode, done.stderr) == (1, b"there is no such file or folder: t/unused/\n")
    assert contents(Path("out")) == {"f": b"x"}
