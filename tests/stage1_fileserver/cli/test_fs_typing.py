"""What people see in a terminal and type into ``bin/fs``: paths, sizes, durations, and the habits of a shell."""

import re
import shlex
from pathlib import PurePosixPath

import click
import pytest

from fileserver.cli.common import AddressList
from fileserver.client import Address
from fileserver.model.names import name_of
from tests.support.cli.folders import client as client  # noqa: PLC0414 - a fixture
from tests.support.cli.folders import fill, lines, objects
from tests.support.programs import on_terminal, one_line
from tests.support.programs import typed as at_keyboard

pytestmark = pytest.mark.full

# The tests use the imported fixture.


@pytest.fixture
def screen(alone):
    """Run ``bin/fs`` on a terminal, and return the lines that it shows."""
    return lambda *words: on_terminal(80, "fs", "--servers", str(alone), *words).stdout.decode().splitlines()


@pytest.fixture
def messages(alone):
    """Run ``bin/fs`` with standard error on a terminal too. It must succeed; return what it shows."""

    def run(*words):
        status, shown = at_keyboard(b"", "fs", "--servers", str(alone), *words)
        assert status == 0, shown
        return shown

    return run


SHOWN = {
    "my notes.txt": "my notes.txt",
    "my%20notes.txt": "my%2520notes.txt",
    "at 9\u202fAM": "at 9\u202fAM",
    "100%": "100%",
    "red\x1b[31m\nline": "red%1B[31m%0Aline",
    "end ": "end%20",
    "\u202egnp.exe": "\\u202egnp.exe",
}


def test_a_terminal_shows_paths_that_every_command_finds(fs, client, screen):
    for path in SHOWN:
        client.write(f"t/{path}", path)
    assert screen("ls", "t") == [SHOWN[path] for path in sorted(SHOWN)]
    assert lines(fs("ls", "t")) == [name_of(path.encode()).decode() for path in sorted(SHOWN)]
    for path, shown in SHOWN.items():
        assert fs("cat", f"t/{shown}").stdout.decode() == path
        for command in ("info",), ("stat",), ("ls",), ("list",), ("du",), ("log", "--name"):
            assert objects(fs(*command, f"t/{shown}", "--json"))[-1]["path"] == f"t/{path}"
    for shown in SHOWN.values():
        assert lines(fs("rm", f"t/{shown}")) == []
    assert not client.list("t/")


@pytest.mark.usefixtures("client")
def test_other_commands_show_paths_too(screen):
    assert screen("list", "g h")[-1].endswith("  g h")
    assert screen("log", "--name", "g h")[-1].endswith("  g h")
    assert screen("mv", "--dry-run", "g h", "n") == ["move 'g h' n"]


@pytest.mark.parametrize(
    "command",
    [
        *("read @", "ls @", "info @", "log --name @", "rm @", "rm f @", "delete @", "touch @ 5", "purge @"),
        *("write @ x", "append @ x", "cas @ 0 x", "incr @", "mkdir @", "lock @ -- true", "revert @ --version 1"),
        *("cp f @", "mv f @", "cp @ n", "mv @ n"),
    ],
)
def test_an_ambiguous_argument_is_refused(fs, client, command):
    before = client.list()
    done = fs(*command.replace("@", "g%20h").split())
    advice = "type g%2520h for exactly that path, or type 'g h' for the path 'g h'"
    assert (done.returncode, one_line(done)) == (2, f"g%20h is ambiguous: {advice}")
    assert client.list() == before


@pytest.mark.parametrize(
    "command",
    [
        *("keep @ --days 1", "quota @ --files 1", "users add anna --read @", "users set anna --write @"),
        *("notify @ --state unused", "rm -r @"),
    ],
)
def test_an_ambiguous_prefix_is_refused(fs, client, command):
    client.write(PurePosixPath("x%20y/file"), "")
    done = fs(*command.replace("@", "x%20y/").split())
    assert done.returncode == 2
    assert "type x%2520y/ for exactly that path, or type 'x y/'" in one_line(done)


def test_a_path_is_read_if_it_is_no_name_but_never_deleted(fs, client):
    assert lines(fs("rm", "g h")) == []
    assert fs("read", "g%20h").stdout == b"g%20h"
    assert [fs(command, "g%20h").returncode for command in ("rm", "delete")] == [2, 2]
    assert client.read(b"g%2520h").content == b"g%20h"


@pytest.mark.parametrize(
    ("command", "ending"),
    [
        *[(each, "") for each in ("purge @", "undo @ --since 1", "revert @ --at 1", "versions @", "read @ --at 1")],
        ("purge -r @", "/file"),
    ],
)
def test_a_deleted_lookalike_counts_where_its_versions_can_be_meant(fs, client, command, ending):
    spaced, literal = PurePosixPath(f"old one{ending}"), PurePosixPath(f"old%20one{ending}")
    for path in spaced, spaced, literal:
        client.write(path, str(path))
    client.delete(literal)
    before = client.versions(spaced)
    done = fs(*command.replace("@", "old%20one").split())
    assert done.returncode == 2
    assert "type old%2520one for exactly that path, or type 'old one'" in one_line(done)
    assert client.versions(spaced) == before


def test_a_deleted_file_is_read_by_its_path_and_purged_as_advised(fs, client):
    version = client.write(PurePosixPath("only%20one"), "secret")
    client.delete(PurePosixPath("only%20one"))
    assert fs("read", "only%20one", "--version", str(version)).stdout == b"secret"
    assert fs("purge", "only%2520one").returncode == 0
    assert fs("read", "only%20one", "--version", str(version)).stdout == b""


def test_a_name_works_without_a_lookalike(fs, client):
    assert lines(fs("rm", "g%2520h")) == []
    assert fs("read", "g%20h").stdout == b"g h"
    assert lines(fs("rm", "g%20h")) == []
    assert not client.list("g")


def test_every_lookalike_has_a_spelling(fs, client):
    for path in "g%2520h", "new\nline", "new%0Aline":
        client.write(PurePosixPath(path), path)
    assert r"type 'g\x252520h' for exactly that path" in one_line(fs("read", "g%20h"))
    assert fs("read", r"g\x252520h").stdout == b"g%20h"
    assert r"or type $'new\nline' for" in one_line(fs("read", "new%0Aline"))


@pytest.mark.usefixtures("client")
def test_cat_goes_on_after_a_missing_file(fs):
    done = fs("cat", "f", "none", "a/x")
    assert (done.returncode, done.stdout, done.stderr) == (1, b"fa/x", b"there is no such file: none\n")


def test_ls_recursively(fs, client):
    client.write("a/b-c", "")
    assert lines(fs("ls", "-R", "a")) == ["b-c", "b/", "b/b/", "b/b/x", "b/x", "e/", "x"]
    assert lines(fs("ls", "-R", "a/e")) == []
    assert lines(fs("ls", "-R", "f")) == ["f"]
    listed = objects(fs("ls", "-R", "--json"))
    assert [each for each in listed if "/" not in each["path"][:-1]] == objects(fs("ls", "--json"))


def test_ls_shows_modes_on_a_terminal(fs, client, screen):
    for name, mode in {"m/d/": "040700", "m/link": "0120777", "m/s3fs": "33152", "m/x": "0100755"}.items():
        client.write(name, "", attributes={"mode": mode})
    client.write("m/plain/file", "")
    modes = ["drwx------", "lrwxrwxrwx", "d", "-rw-------", "-rwxr-xr-x"]
    assert [line.split()[0] for line in screen("ls", "-l", "m")] == modes
    assert [line.split()[0] for line in screen("ls", "-lR", "m")] == [*modes[:3], "-", *modes[3:]]
    assert re.fullmatch(r"0  \S+ \S+  x", lines(fs("ls", "-l", "m"))[-1])


def test_short_sizes(fs, client):
    sizes = {1023: "1023", 1024: "1.0K", 1025: "1.1K", 10_239: "10K", 20_000: "20K", (1 << 20) - 1: "1.0M"}
    for number, size in enumerate(sizes):
        client.write(f"s/{number}", bytes(size))
    assert [line.split()[0] for line in lines(fs("ls", "-lah", "s"))] == [*sizes.values()]
    assert lines(fs("du", "-h", "s")) == ["1.1M\ts/"]


def test_du(fs, client):
    assert lines(fs("du", "a")) == ["7\ta/b/b/", "12\ta/b/", "0\ta/e/", "15\ta/"]
    assert lines(fs("du", "-d1")) == ["15\ta/", "4\ta2/", "3\td/", "31\t''"]
    fill(client, "a b/", 1001)
    assert objects(fs("du", "-s", "--json", "a/", "a b", "f")) == [
        {"name": "a/", "path": "a/", "size": 15, "files": 3},
        {"name": "a%20b/", "path": "a b/", "size": 0, "files": 1001},
        {"name": "f", "path": "f", "size": 1, "files": 1},
    ]
    done = fs("du", "g", "d")
    assert (done.returncode, done.stdout, done.stderr) == (1, b"3\td/\n", b"there is no such file or folder: g\n")


def test_mkdir(fs, client):
    assert lines(fs("mkdir", "n/deep er", "m/")) == []
    assert lines(fs("ls", "-R", "n")) == ["deep%20er/"]
    done = fs("mkdir", "d", "o")
    assert (done.returncode, one_line(done)) == (3, "the folder d/ exists: add -p to accept that")
    version = client.write("m/", "", attributes={"mode": "040700"})
    assert lines(fs("mkdir", "-p", "m", "d")) == []
    client.delete("d/y")
    assert {"d/", "m/", "o/"} < {*lines(fs("ls"))}
    assert client.stat("m/").version == version


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("cp -r a f", "fs rm f"),
        ("mv a/x f/", "fs rm f"),
        ("cp a/x d/y f", "fs rm f"),
        ("cp f a/x/y/z", "fs rm a/x"),
        ("mv c/b a", "fs rm -r a/b/"),
        ("cp -r c/ a", "fs rm -r a/b/"),
        ("mv a/ c", "fs rm c/b"),
        ("mkdir n f/sub", "fs rm f"),
    ],
)
def test_no_file_is_put_next_to_a_folder_of_its_name(fs, client, command, advice):
    client.write("c/b", "")
    before = client.list()
    done = fs(*shlex.split(command))
    assert (done.returncode, one_line(done).endswith(advice)) == (2, True), done.stderr
    assert client.list() == before


def test_a_file_and_a_folder_that_share_a_name_can_still_be_used(fs, client):
    client.write("d", "file")
    for command in "cp f d/", "cp f d", "mv f f/inside":
        assert lines(fs(*command.split())) == []


@pytest.mark.parametrize(
    ("typed", "seconds"),
    [("1h", 3600), ("1H", 3600), ("1h30m", 5400), ("1.5d", 129_600), ("1day 2 mins", 86_520), ("600.0", 600)],
)
def test_durations(fs, client, typed, seconds):
    for command in ("write", "f", "x", "--expires"), ("append", "d/y", "x", "--expires"), ("touch", "a/x"):
        assert fs("--timeout", "1m", *command, typed).returncode == 0
        assert seconds - 100 < client.stat(command[1]).expires_in_seconds <= seconds


@pytest.mark.parametrize("typed", ["0.5", "500ms", "1M", "1h30", "h", "-1h"])
def test_an_unclear_expiry_is_refused(fs, typed):
    done = fs("write", "never", "x", f"--expires={typed}")
    assert (done.returncode, b"a duration such as" in done.stderr) == (2, True)


@pytest.mark.linux("fs lock")
def test_a_lock_takes_durations(fs, client):
    client.write("held", "somebody", expires_in_seconds=600)
    assert fs("lock", "--wait", "1ms", "--lease", "2m", "held", "true").returncode == 3


@pytest.mark.parametrize(
    ("typed", "size"), [("10GiB", 10 << 30), ("10g", 10 << 30), ("10 GB", 10**10), ("1.5Ki", 1536), ("500B", 500)]
)
def test_sizes(fs, client, typed, size):
    assert lines(fs("quota", "q/", "--bytes", typed)) == []
    assert [each.bytes_max for each in client.users.quotas()] == [size]
    fs("quota", "q/", "--none")


def test_a_star_within_a_prefix_is_refused(fs):
    assert "only one final * is a wildcard" in one_line(fs(*shlex.split("users add anna --admin '' --read 'a/*/b/'")))
    token = fs(*shlex.split("users add anna --admin '' --write 'shop*' --read log- --read b/"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUINTET_TOKEN", token.stdout.decode())
        removed = fs("--user", "anna", "users", "remove", "--all")
    assert (removed.returncode, removed.stdout) == (0, b"")
    assert b"anybody on the servers' machines may read, change and administer everything" in removed.stderr


def test_a_server_without_a_port_has_the_usual_one():
    """This only parses, since port 8080 belongs to somebody else."""
    hosts = "files.example", "10.0.0.1", "::1"
    assert AddressList().convert("files.example,10.0.0.1 [::1]", None, None) == tuple(Address(h, 8080) for h in hosts)
    with pytest.raises(click.BadParameter, match="not host:port"):
        AddressList().convert("8081", None, None)


@pytest.mark.parametrize("target", ["host:/tmp/x", "me@host:~/x", "s3:b/k"])
def test_a_target_on_another_host_is_refused(fs, client, target):
    client.write("s3:other/k", "")
    before = client.list()
    done = fs("cp", "f", target)
    assert (done.returncode, "local path or a URL" in one_line(done)) == (2, True), done.stderr
    assert client.list() == before


def test_other_colons_are_ordinary(fs, client):
    for target in "user:42", "user:42/x", "2026-01-01T10:00/x":
        assert lines(fs("cp", "f", target)) == []
        assert client.read(target).content == b"f"
        client.delete(target)


@pytest.mark.parametrize("command", ["write ./y", "append s3://y", "cas /y 0"])
def test_a_local_looking_name_can_be_written(fs, client, command):
    name = command.split()[1]
    done = fs(*command.split(), "text")
    assert (done.returncode, int(done.stdout), done.stderr) == (0, client.stat(name).version, b"")


def test_revert_does_not_warn_of_a_file_that_had_no_attributes(client, messages):
    version = client.write("plain", "old")
    client.delete("plain")
    assert "warning" not in messages("revert", "plain", "--version", str(version))


@pytest.mark.usefixtures("client")
def test_ls_takes_several_names(fs):
    done = fs("ls", "d", "none", "a/e", "f")
    assert (done.returncode, done.stderr) == (1, b"there is no such file or folder: none\n")
    assert done.stdout == b"f\n\nd/:\ny\n\na/e/:\n"
    assert [each["path"] for each in objects(fs("ls", "--json", "f", "d"))] == ["f", "d/y"]


def test_the_usual_flags_are_accepted(fs, client):
    for command in "cp -af d n", "mv -f n m", "rm -f n":
        assert lines(fs(*command.split())) == []
    assert client.read("m/y").content == b"d/y"


def test_a_number_of_files_takes_a_unit(fs, client):
    assert lines(fs("quota", "q/", "--files", "10k")) == []
    assert [each.files_max for each in client.users.quotas()] == [10_000]
    fs("quota", "q/", "--none")
