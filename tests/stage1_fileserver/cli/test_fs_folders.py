"""``bin/fs ls``, ``info``, ``mv``, ``cp`` and ``rm``, and ``--json``."""

import json
import re
import shlex
import socket

import pytest

from fileserver.cli import fs as program
from fileserver.client.core.connection import Connection
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.session import run
from fileserver.client.undo.applying import Undo
from fileserver.client.undo.reverting import plan_revert
from fileserver.model.commands import BY_PREFIX_FILES_MAX, DeleteAll
from fileserver.model.keeping.ttls import Chosen
from fileserver.model.names import name_of
from tests.support.cli.folders import TREE, fill, lines, objects
from tests.support.cli.folders import client as client  # noqa: PLC0414 - a fixture
from tests.support.programs import one_line

pytestmark = pytest.mark.full


def escaped(path):
    return name_of(path.encode()).decode()


def files(client):
    return {each.path: client.read(each.name).content.decode() for each in client.list()}


def test_the_help_has_a_section_for_every_command(fs):
    listed = re.findall(r"^  ([a-z]+)  ", fs("--help").stdout.decode(), re.MULTILINE)
    assert sorted(listed) == sorted(name for name, each in program.main.commands.items() if not each.hidden)


@pytest.mark.usefixtures("client")
def test_ls(fs):
    assert lines(fs("ls")) == ["a/", "a2/", "d/", "f", "g%20h", "g%2520h"]
    assert lines(fs("ls", "a")) == lines(fs("ls", "a/")) == ["b/", "e/", "x"]
    assert lines(fs("ls", "a/e")) == []
    assert lines(fs("ls", "g h")) == ["g%20h"]
    folder, file = lines(fs("ls", "-l", "a/b"))
    assert folder.split() == ["-", "-", "b/"]
    assert re.fullmatch(r"5  \d{4}-\d\d-\d\d \d\d:\d\d:\d\d  x", file)
    for missing in "g", "f/":
        done = fs("ls", missing)
        assert (done.returncode, one_line(done)) == (1, f"there is no such file or folder: {missing}")


def test_json_describes_files_as_the_protocol_does(fs, client, alone):
    client.write("a/y z", "12", attributes={"mode": "755"})
    with socket.create_connection((alone.host, alone.port)) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"dir a/\r\n")
        expected = [*map(json.loads, replies.read(int(replies.readline().split()[1])).splitlines())]
    unset = {
        "protected_until": None,
        "protected_while_current": False,
        "legal_hold": False,
        "lifecycle_deletes_at": None,
    }
    expected = [each if "folder" in each else unset | each for each in expected]  # The protocol leaves these out.
    assert objects(fs("ls", "--json", "a")) == expected
    for command in "info", "stat", "list":
        assert objects(fs(command, "--json", "a/y z")) == expected[-1:]
    assert {"path       a/y z", "size       2 bytes", "attribute  mode=755"} < {*lines(fs("info", "a/y z"))}
    change = objects(fs("log", "--json", "--name", "a/y z"))[-1]
    assert (change["what"], change["name"], change["path"], change["size"]) == ("write", "a/y%20z", "a/y z", 2)


def test_a_quota_for_a_prefix_with_white_space(fs):
    fs("quota", "q r/", "--files", "3")
    fs("quota", "q r/", "--bytes", "1K")
    assert objects(fs("quota", "--json")) == [
        {"prefix": "q%20r/", "bytes_max": 1024, "files_max": 3, "used_bytes": 0, "used_files": 0}
    ]


@pytest.mark.parametrize("command", ["mv", "cp -r"])
@pytest.mark.parametrize(
    ("arguments", "origins"),
    [
        ("f n", {"n": "f"}),
        ("f a/x", {"a/x": "f"}),
        ("f d", {"d/f": "f"}),
        ("a/x n/", {"n/x": "a/x"}),
        ("'g h' g%2520h 'n m'", {"n m/g h": "g h", "n m/g%20h": "g%20h"}),
        ("a n", {"n/b/b/x": "a/b/b/x", "n/b/x": "a/b/x", "n/e/": "a/e/", "n/x": "a/x"}),
        ("a2 d", {"d/a2/x": "a2/x"}),
        ("a2/ d", {"d/x": "a2/x"}),
        ("a2/ f d/", {"d/a2/x": "a2/x", "d/f": "f"}),
        ("a/b/b/ a/", {"a/x": "a/b/b/x"}),
    ],
)
def test_where_files_go(fs, client, command, arguments, origins):
    before, words = files(client), shlex.split(f"{command} {arguments}")
    planned = objects(fs(*words, "--dry-run", "--json"))
    assert {each["target"]: each["name"] for each in planned} == {escaped(a): escaped(b) for a, b in origins.items()}
    assert files(client) == before
    assert lines(fs(*words)) == []
    kept = {path: content for path, content in before.items() if command != "mv" or path not in origins.values()}
    assert files(client) == kept | {new: before[old] for new, old in origins.items()}


@pytest.mark.parametrize(
    ("arguments", "gone"),
    [
        ("f 'g h'", {"f", "g h"}),
        ("-r a", {"a/b/b/x", "a/b/x", "a/e/", "a/x"}),
        ("-r a/b/ f a/e", {"a/b/b/x", "a/b/x", "f", "a/e/"}),
        ("-rf g f/ d", {"d/y"}),
    ],
)
def test_rm(fs, client, arguments, gone):
    words = ["rm", *shlex.split(arguments)]
    assert {*lines(fs(*words, "--dry-run"))} == {f"delete {escaped(path)}" for path in gone}
    assert files(client).keys() == {*TREE}
    assert lines(fs(*words)) == []
    assert files(client).keys() == {*TREE} - gone


@pytest.mark.parametrize(
    ("command", "why"),
    [
        ("rm f a", "add -r"),
        ("rm a/", "add -r"),
        ("cp a n", "add -r"),
        ("rm -r f ''", "empty"),
        ("mv '' n", "empty"),
        ("mv a/ ''", "empty"),
        ("mv a/x .", "no current folder"),
        ("mkdir ./n", "local path"),
        ("cp -r a /srv/a", "local path"),
        *(
            (f"mv f {each}", "local path or a URL")
            for each in ("./y", "../y/", "~/y", "s3://b/", "d/../y", "d//y", "d/.")
        ),
        ("mv f f", "both the source and the target"),
        ("mv a/x a", "both the source and the target"),
        ("mv a a/b", "inside the source"),
        ("cp -r a/ a/n/", "inside the source"),
        ("mv f d d", "inside the source"),
        ("mv a/b/ a/", "would replace the source a/b/x"),
        ("mv a/x a2/x d", "would become d/x"),
        ("mv a a/x d", "two of the sources"),
        pytest.param(f"mv f a {'n' * 1020}", "longer than 1024", id="too long"),
    ],
)
def test_a_refused_command_changes_nothing(fs, client, command, why):
    before = client.list()
    done = fs(*shlex.split(command))
    assert done.returncode == 2
    assert why in one_line(done)
    assert client.list() == before


@pytest.mark.parametrize("target", ["/etc/b", ".hidden", "..y", "n/.../y", "~y", "12:30/y"])
def test_unusual_targets_that_are_meant(fs, client, target):
    client.write("/etc/a", "programs from etcd begin all names with a slash")
    assert lines(fs("cp", "f", target)) == []
    assert client.read(target).content == b"f"


def test_a_missing_name_does_not_stop_the_others(fs, client):
    done = fs("rm", "g", "f")
    assert (done.returncode, one_line(done)) == (1, "there is no such file or folder: g")
    assert files(client).keys() == {*TREE} - {"f"}


def test_a_file_and_a_folder_with_one_name_are_kept_apart(fs, client):
    client.write("d", "file")
    assert lines(fs("mv", "--dry-run", "d", "n")) == ["move d n"]
    assert lines(fs("rm", "--dry-run", "-r", "d")) == ["delete d/y"]


def test_large_folders_are_done_in_parts(fs, client):
    count = BY_PREFIX_FILES_MAX + 1
    fill(client, "big/", count)
    for *command, left in ("mv", "big", "moved", count), ("rm", "-r", "moved", 0):
        done = fs(*command)
        assert done.returncode == 0
        assert "5,001 files: they are done in parts" in one_line(done)
        assert (len(client.list("big/")), len(client.list("moved/"))) == (0, left)


def test_rm_of_a_large_folder_deletes_and_reports_only_what_it_has_listed(fs, client, monkeypatch):
    fill(client, "big/", BY_PREFIX_FILES_MAX + 1)
    listed = [each.text_name for each in client.list("big/")]
    exchange = Connection.exchange

    def write_first(connection, calls, *seconds):
        if calls[0].is_change:
            monkeypatch.setattr(Connection, "exchange", exchange)
            client.write("big/1-new", "")
        return exchange(connection, calls, *seconds)

    monkeypatch.setattr(Connection, "exchange", write_first)
    done = fs("rm", "-r", "--json", "big")
    assert done.returncode == 0
    assert [json.loads(line)["name"] for line in done.stdout.splitlines()] == listed
    assert [each.name for each in client.list("big/")] == [b"big/1-new"]


def test_a_command_that_fails_halfway_says_so(fs, client):
    fill(client, "many/", 600)
    client.users.set_quota("small/", files_max=550)
    done = fs("cp", "-r", "many", "small")
    client.users.set_quota("small/")
    assert done.returncode == 5
    assert one_line(done).startswith(f"only {len(client.list('small/'))} of 600 files are done: the quota")


def test_revert_brings_back_replaced_content(fs, client):
    version = client.stat("g h").version
    client.write("new", "other", attributes={"content-type": "text/plain", "mtime": "1"})
    fs("mv", "new", "g h")
    assert fs("revert", "g h", "--version", str(version)).returncode == 0
    assert client.read("g h").content == b"g h"
    assert client.info("g h").attributes == {}


@pytest.mark.parametrize("size", [0, 10, 3 << 20])
@pytest.mark.parametrize("loss", ["delete", "write", "append", "rename"])
def test_a_private_file_comes_back_private_without_a_rule(fs, client, loss, size):
    private = {"mode": "33152", "uid": "7", "mtime": "1"}
    version = client.write("key", bytes(size), attributes=private)
    modified = client.info("key").modified
    for revert in client.revert, lambda name, version: fs("revert", name, "--version", str(version)):
        getattr(client, loss)("key", *([] if loss == "delete" else ["other"]))
        (listed,) = [each for each in client.versions("key") if each.version == version]
        assert (listed.attributes, listed.modified, listed.is_kept) == (private, modified, False)
        revert("key", version)
        assert (client.info("key").attributes, client.read("key").content) == (private, bytes(size))


def test_revert_to_a_version_without_a_mode_leaves_a_private_file_private(fs, client):
    version = client.write("key", "old", attributes={"content-type": "text/plain"})
    client.write("key", "new", attributes={"mode": "33152", "uid": "7", "mtime": "1"}, expires_in_seconds=1000)
    assert fs("revert", "key", "--version", str(version)).returncode == 0
    assert client.info("key").attributes == {"content-type": "text/plain", "mode": "33152", "uid": "7"}
    assert 900 < client.info("key").expires_in_seconds <= 1000


@pytest.mark.parametrize(
    ("command", "left", "made"), [("rm -r big", 0, 0), ("mv big to", 0, 5400), ("cp -r big to", 5400, 5400)]
)
def test_files_that_keep_vanishing_cost_few_log_entries(fs, client, monkeypatch, command, left, made):
    fill(client, "big/", 6000)
    doomed = {each.name for each in client.list("big/")[::10]}
    exchange = Connection.exchange
    round_trips = []

    def delete_first(connection, calls, *seconds):
        round_trips.append(len(calls))
        commands = [each for call in calls for each in getattr(call.request, "commands", ())]
        prefixes = tuple(each.name for each in commands if isinstance(each, DeleteAll))
        vanishing = doomed & {each.name for each in commands} | {name for name in doomed if name.startswith(prefixes)}
        doomed.difference_update(vanishing)
        with client.transaction() as transaction:
            for name in vanishing:
                transaction.delete(name)
        return exchange(connection, calls, *seconds)

    monkeypatch.setattr(Connection, "exchange", delete_first)
    before = client.status()["last_index"]
    assert fs(*command.split()).returncode == 0
    assert not doomed
    assert len(round_trips) < 50
    # The server ends an entry when its time slice is over, so a busy machine needs more entries than round trips.
    assert client.status()["last_index"] - before < sum(round_trips) / 10
    assert len(client.list("big/")) == left
    assert len(client.list("to/")) == made


def test_a_revert_skips_all_vanished_files_at_once(client):
    client.keep("new/")
    then = Chosen(client.write("mark", ""))
    fill(client, "new/", 200)
    listed = client.list("new/")
    plan = run(plan_revert(client.session, b"new/", then, Exclusions(), skips_unknown=False))
    for each in listed[::10]:
        client.delete(each.name)
    before = client.status()["last_index"]
    assert run(Undo(client.session, plan.changes).run()) == 180
    assert client.status()["last_index"] - before < 10
    assert not client.list("new/")
