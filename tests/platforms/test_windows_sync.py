"""``fs put`` and ``get`` on Windows."""

import random
from pathlib import Path

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.platforms.wine import Windows, windows_path
from tests.stage1_fileserver.cli.syncing import changes, client, fs, modes, paths, running, write  # noqa: F401
from tests.support.programs import Run
from tests.support.trees import contents, make_files
from tests.support.without_raft import Server

# ruff: noqa: F811

FS = ("-m", "fileserver.cli", "fs")


@pytest.fixture
def windows_fs(windows: Windows, running: Server, fs: Run) -> Run:
    """Like ``fs``, and in the same directory."""
    return lambda *arguments: windows.fs("--servers", running.servers[0], *arguments)


def test_a_tree_survives_the_loss_of_the_leader(windows: Windows, tmp_path: Path) -> None:
    generator = random.Random(1)
    names = ["a b", "100%", "$HOME", "~", "[1]", "caf\xe9", "cafe\u0301", "\U0001f600", "/".join(["long" * 25] * 4)]
    files = {name: name.encode() + b"\r\n\n\x1a\0\xff" for name in names}
    files |= {"empty": b"", "sparse": bytes(400_000) + b"x" + bytes(400_000)}
    files |= {f"small/{number}": generator.randbytes(number) for number in range(250)}
    files |= {f"large/{number}": generator.randbytes(1_500_000) for number in range(12)}
    make_files(tmp_path / "in", files)
    with testing.cluster(nodes=3, tls=True) as cluster:
        options = ("--servers", ",".join(cluster.servers), "--ca", Path(cluster.tls.ca))
        for arguments in (("put", tmp_path / "in", "t/"), ("get", "t/", tmp_path / "out")):
            leader = cluster.leader()
            with windows.start(*FS, *options, *arguments, "--verbose") as process:
                assert process.stdout.readline(), process.stderr.read()
                cluster.kill(leader)
                assert process.poll() is None
                _, errors = process.communicate()
            assert process.returncode == 0, errors
            cluster.restart(leader)
    assert contents(tmp_path / "out") == files
    for name in files:
        difference_ns = (tmp_path / "in" / name).stat().st_mtime_ns - (tmp_path / "out" / name).stat().st_mtime_ns
        assert abs(difference_ns) < 100


def test_a_round_trip_keeps_modes_and_links(fs: Run, windows_fs: Run) -> None:
    make_files(Path("in"), {"private/key": b"1", "run": b"2", "frozen": b"3"})
    Path("in/empty").mkdir()
    Path("in/link").symlink_to("run")
    for path, mode in {"private": 0o700, "private/key": 0o600, "run": 0o755, "frozen": 0o444, "empty": 0o750}.items():
        Path("in", path).chmod(mode)
    fs("put", "in", "t/")
    assert windows_fs("get", "t/", "trip").stderr.count(b"permissions can't be kept") == 1
    assert changes(windows_fs("get", "t/", "trip", "--json"), 5) == ["fail t/link"]
    make_files(Path("trip"), {"private/key": b"edited", "new/a.bat": b"4"})
    assert changes(windows_fs("put", "trip", "t/", "--json", "--delete")) == ["put t/new/a.bat", "put t/private/key"]
    assert windows_fs("put", "trip", "t/", "--force").returncode == 0
    fs("get", "t/", "out")
    assert modes("out") == modes("in") | {"new": "755", "new/a.bat": "644"}


def test_names_that_escape_or_alias_are_neither_downloaded_nor_deleted(windows_fs: Run, client: Client) -> None:
    refused = ["..\\x", "C:x", "NUL", "a:b", "a.", "a ", "A", "d/aux.c", "..\\up/x", "why?"]
    write(client, {f"t/{name}": b"bad" for name in refused} | {"t/a": b"good"})
    make_files(Path("top/out"), {"a": b"old"})
    expected = [*sorted(f"fail t/{name}" for name in refused), "get top/out/a"]
    assert changes(windows_fs("get", "t/", "top/out", "--json", "--delete"), 5) == expected
    assert changes(windows_fs("get", "t/..\\x", "t/a.", "top/out", "--json"), 2) == ["fail t/..\\x", "fail t/a."]
    assert b"add LOCAL" in windows_fs("get", "t/..\\up/").stderr
    assert contents(Path("top")) == {"out/a": b"good"}
    assert changes(windows_fs("put", "top/out", "t/", "--json", "--delete")) == []


def test_a_short_name_replaces_nothing(windows: Windows, windows_fs: Run, client: Client) -> None:
    mine = {"a long name.text": b"mine"}
    make_files(Path("out"), mine)
    code = (
        "import ctypes; short = ctypes.create_unicode_buffer(99);"
        "ctypes.windll.kernel32.GetShortPathNameW('a long name.text', short, 99); print(short.value)"
    )
    short = windows.python("-c", code, cwd="out").stdout.decode().strip()
    assert "~" in short
    client.write(f"t/{short}", b"bad")
    for source in ("t/", f"t/{short}"):
        assert changes(windows_fs("get", source, "out", "--json"), 2) == [f"fail t/{short}"]
    assert contents(Path("out")) == mine


def test_no_path_leads_through_a_reparse_point(windows_fs: Run, client: Client) -> None:
    """Wine 8 can't create junctions, but shows a link to a directory as a reparse point."""
    make_files(Path("outside"), {"secret": b"mine"})
    Path("out").mkdir()
    Path("out/door").symlink_to("../outside")
    windows_fs("put", "out", "t/")
    assert "t/door/secret" not in paths(client)
    write(client, {"t/door/x": b"bad", "t/DOOR/y": b"bad"})
    assert b"junction is in the way" in windows_fs("get", "t/", "out").stderr
    windows_fs("get", "t/", "out", "--delete")
    assert contents(Path("outside")) == {"secret": b"mine"}


def test_read_only_renamed_and_stale_files(windows_fs: Run, client: Client) -> None:
    stale = ".quintet-9999996-0123456789ab.part"
    make_files(Path("out"), {"frozen": b"old", "extra/frozen": b"old", "Docs/Readme": b"old", stale: b""})
    for path in ("out/frozen", "out/extra/frozen"):
        Path(path).chmod(0o444)
    write(client, {"t/frozen": b"new", "t/docs/README": b"new"})
    done = windows_fs("get", "t/", "out", "--delete")
    assert done.returncode == 0, done.stderr
    assert contents(Path("out")) == {"frozen": b"new", "docs/README": b"new"}
    assert not Path("out/frozen").stat().st_mode & 0o222


def test_follow_waits_for_a_file_that_is_open(windows: Windows, running: Server, fs: Run, client: Client) -> None:
    make_files(Path("out"), {"a": b"old"})
    client.write("t/a", b"new")
    arguments = ("--servers", running.servers[0], "get", "t/", "out", "--follow", "--delete", "--exec", "echo ran")
    with windows.start("-uc", "file = open('out/a'); print(); input()") as holder:
        holder.stdout.readline()
        with windows.start(*FS, *arguments) as follower:
            try:
                assert b"open in another program" in follower.stderr.readline()
                assert Path("out/a").read_bytes() == b"old"
                holder.communicate(b"\n")
                assert b"ran\r\n" in follower.stdout
                assert contents(Path("out")) == {"a": b"new"}
                with client.transaction() as transaction:
                    transaction.delete("t/a")
                    transaction.write("t/b", b"next")
                assert b"ran\r\n" in follower.stdout
                assert contents(Path("out")) == {"b": b"next"}
            finally:
                follower.kill()


def test_backslashes_and_drives_in_arguments(windows_fs: Run) -> None:
    make_files(Path("in"), {"a": b"1", "app/secret": b"2", "app/.gitignore": b"/secret\r\n"})
    for pattern in (windows_path(Path("in/app/secret")), "app\\*"):
        assert b"excludes nothing" in windows_fs("put", "in", "t/", "--exclude", pattern).stderr
    done = windows_fs("put", ".\\in\\", "t/", "--exclude-from", "in\\app\\.gitignore", "--json")
    assert changes(done) == ["put t/a", "put t/app/.gitignore"]
    assert windows_fs("get", "t/a", "new\\").returncode == 0
    assert contents(Path("new")) == {"a": b"1"}
    assert windows_fs("get", "t/", "Q:\\missing").returncode == 2


def test_local_paths_are_expanded(windows: Windows, running: Server, fs: Run) -> None:
    make_files(Path("home"), {"[1]/a.txt": b"1", "[1]/b.txt": b"2", "[1]/c.log": b"3"})
    Path("~$d.docx").write_bytes(b"4")
    lines = (r"put ~\[1]\*.txt ~$d.docx t/", r"write t/c --file ~\[1]\c.log", "get t/ ~/out")
    # Wine overrides an inherited USERPROFILE.
    code = """if True:
        import contextlib, os, sys
        from fileserver.cli.fs import main
        os.environ["USERPROFILE"] = os.path.abspath("home")
        for line in sys.argv[1:]:
            with contextlib.suppress(SystemExit):
                main(line.split())
    """
    assert windows.python("-c", code, *lines, variables={"QUINTET_SERVERS": running.servers[0]}).returncode == 0
    assert contents(Path("home/out")) == {"a.txt": b"1", "b.txt": b"2", "c": b"3", "~$d.docx": b"4"}


def test_a_target_with_the_wrong_syntax_is_refused(windows_fs: Run, client: Client) -> None:
    make_files(Path("in"), {"a": b"1"})
    assert b"put in site/docs/" in windows_fs("put", "in", ".\\site\\docs\\").stderr
    assert not paths(client)
    assert b"doesn't allow :" in windows_fs("backup", "at-12:30").stderr
