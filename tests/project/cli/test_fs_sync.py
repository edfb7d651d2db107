"""``bin/fs put`` and ``get`` with one server."""

from __future__ import annotations

import json
import os
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver.client import Client, name_of
from fileserver.testing import Cluster, cluster
from tests.processes import Process
from tests.project.running import Run, awaited, invoke, typed
from tests.trees import contents, described, make_files, make_real_tree

FILE_BYTES_MAX = 32 << 20


@pytest.fixture(scope="module")
def running() -> Iterator[Cluster]:
    with cluster(max_file_bytes=FILE_BYTES_MAX) as started:
        yield started


@pytest.fixture
def client(running: Cluster) -> Iterator[Client]:
    with Client(running.servers) as opened:
        yield opened
        opened.delete_all("t/")


@pytest.fixture
def fs(running: Cluster, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.chdir(tmp_path)
    return lambda *arguments: invoke("fs", "--servers", running.servers[0], *arguments)


def changes(done: subprocess.CompletedProcess[bytes], status: int = 0) -> list[str]:
    """Return the actions and paths in the output of --json."""
    assert done.returncode == status, done.stderr
    *lines, summary = map(json.loads, done.stdout.splitlines())
    assert summary["action"] == "summary"
    assert summary["transferred"] + summary["deleted"] + summary["failed"] == len(lines)
    return sorted(f"{line['action']} {line['path']}" for line in lines)


def paths(client: Client) -> list[str]:
    return [file.path for file in client.dir("t/", recursive=True)]


def write(client: Client, files: dict[str, bytes]) -> None:
    for path, content in files.items():
        client.write(name_of(path), content)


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
    client.write("t/f", b"y")
    for status, text, *arguments in (
        (1, "No such file", "put", "missing", "t/", "--delete"),
        (1, "no such file or folder: typo/", "get", "typo/", "in", "--delete"),
        (1, "end its path with /", "get", "typo", "in", "--follow"),
        (2, "name a folder", "put", "in", "", "--delete"),
        (2, "single files", "get", "t/f", "in", "--delete"),
        (2, "in/f: ", "get", "t/", "in/f"),
        (2, "add LOCAL", "get", "t/../"),
        (2, "use the command read", "get", "t/f", "-"),
    ):
        done = fs(*arguments)
        assert (done.returncode, text in done.stderr.decode()) == (status, True), done
    assert (contents(Path("in")), client.read("t/f").content) == ({"f": b"x"}, b"y")


def test_put_reports_what_it_cannot_store(fs: Run, client: Client) -> None:
    deep = "/".join(["d" * 250] * 4) + "/" + "f" * 30
    make_files(Path("in"), {"good": b"x", deep: b"x", "bad\udcff/inner": b"x", "huge": bytes(FILE_BYTES_MAX + 1)})
    Path("in/link").symlink_to("good")
    os.mkfifo("in/pipe")
    done = fs("put", "in", "t/", "--json")
    failed = ["bad\\xff/", deep, "huge", "link", "pipe"]
    assert changes(done, 5) == [*(f"fail in/{each}" for each in failed), f"put t/{deep[:-30]}", "put t/good"]
    for reason in ("UTF-8", "1,024 are allowed", f"larger than {FILE_BYTES_MAX}", "symbolic link", "named pipe"):
        assert reason in done.stderr.decode()


def test_put_deletes_only_what_is_missing_from_its_folder(fs: Run, client: Client) -> None:
    make_files(Path("in"), {"kept": b"x"})
    Path("in/link").symlink_to(".")
    write(client, dict.fromkeys(("t/test/old", "t/test/gone/", "t/test/link/f", "t/test2"), b""))
    before = paths(client)
    expected = ["delete t/test/gone/", "delete t/test/old", "fail in/link", "put t/test/kept"]
    assert changes(fs("put", "in", "t/test", "--delete", "--dry-run", "--json"), 5) == expected
    assert paths(client) == before
    assert changes(fs("put", "in", "t/test", "--delete", "--json"), 5) == expected
    assert paths(client) == ["t/test/kept", "t/test/link/f", "t/test2"]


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
    assert b"status 3" in done.stderr
    assert fs("get", "t/", "out", "--exec", "exit 3").returncode == 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_get_leaves_no_half_file(fs: Run, client: Client, running: Cluster, number: int) -> None:
    content = os.urandom(1 << 20) * 16
    client.write("t/f", content)
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", running.servers[0], "get", "t/", "out"]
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


def test_a_terminal_shows_a_progress_bar(fs: Run, running: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    make_files(Path("in"), {"a": b"1", "b": b"2"})
    status, shown = typed(b"", "fs", "--servers", running.servers[0], "put", "in", "t/")
    assert (status, "2 of 2 files" in shown) == (0, True)
    assert fs("get", "t/", "out").stderr == b""


def test_follow_waits_for_its_folder_and_runs_no_command_while_a_file_is_missing(
    fs: Run, client: Client, running: Cluster
) -> None:
    make_files(Path("out"), {"b/in the way": b""})
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", running.servers[0], "get", "t/", "out"]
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
    with cluster() as own, Client(own.servers, auth=own.operator) as operator:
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
