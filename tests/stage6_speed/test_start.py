"""What the everyday commands of ``bin/fs`` and ``import fileserver.client`` load. That is most of their time."""

import json
import os
import subprocess
import sys
from collections.abc import Collection, Iterator
from typing import get_type_hints

import pytest

from fileserver import client, config
from fileserver.cli import fs
from fileserver.cli.fs_commands.overview import SECTIONS
from fileserver.client import Address, Client
from fileserver.local_cluster import registry
from tests.support.standalone import standalone_server

COUNTING = """
import atexit, json, re, sys
import attrs, click

counts = {"classes": 0, "patterns": 0}
before = {*sys.modules}
compile_pattern = re.compile

def count_class(event, arguments):
    counts["classes"] += event == "compile" and str(arguments[1]).startswith("<attrs generated methods fileserver")

def count_pattern(*arguments, **options):
    counts["patterns"] += sys._getframe(1).f_globals["__name__"].startswith("fileserver")
    return compile_pattern(*arguments, **options)

sys.addaudithook(count_class)
re.compile = count_pattern
atexit.register(lambda: print(json.dumps([counts, [*{*sys.modules} - before]]), file=sys.stderr))
"""
FS = "from fileserver.cli.__main__ import main; main()"
OURS = {"fileserver", "raftnode", "statemachine"}
SLOW = {"anyio", "asyncio", "crc32c", "fractions", "logging", "multiprocessing", "rich", "ssl", "tempfile", "zoneinfo"}
"""Modules that each take several percent of a start. The number of all others depends on the version of Python."""


@pytest.fixture(scope="module")
def server() -> Iterator[Address]:
    with standalone_server() as address:
        with Client([address]) as writer:
            for name in ("kept", "doomed"):
                writer.write(name, "content")
        yield address


@pytest.fixture
def local_server(server, tmp_path_factory, monkeypatch) -> Address:
    """A cluster that was started on this machine has to be checked, which loads the most."""
    state = tmp_path_factory.mktemp("state")
    monkeypatch.setenv("XDG_STATE_HOME", str(state))
    registry.remember(state, [server], [state / "pid"])
    return server


def check(
    code: str,
    arguments: list[str],
    environment: dict[str, str],
    modules_max: int,
    *,
    needed: Collection[str] = (),
    classes_max: int = 18,
    patterns_max: int = 22,
) -> None:
    command = [sys.executable, "-c", COUNTING + code, *arguments]
    done = subprocess.run(command, env=os.environ | environment, capture_output=True, check=True, timeout=120)
    counts, modules = json.loads(done.stderr.splitlines()[-1])
    assert SLOW.intersection(modules) <= {*needed}
    packages = {each.rpartition(".")[0] for each in modules}  # Grouping modules into folders loads no more code.
    ours = sorted(each for each in {*modules} - packages if each.partition(".")[0] in OURS)
    assert len(ours) <= modules_max, " ".join(ours)
    assert 0 < counts["classes"] <= classes_max, "attrs has generated the methods of too many classes"
    assert 0 < counts["patterns"] <= patterns_max, "too many regular expressions were compiled"


@pytest.mark.parametrize(
    ("line", "modules_max"),
    [
        ("read kept", 91),
        ("write new content", 93),
        ("cas first 0 content", 93),
        ("delete doomed", 93),
        ("stat kept", 95),
        ("list", 95),
    ],
)
def test_an_everyday_command_loads_little(local_server, line, modules_max):
    check(FS, ["fs", *line.split()], {"QUINTET_SERVERS": str(local_server)}, modules_max)


@pytest.mark.parametrize("line", ["put {} tree/", "get kept {}/copy"])
def test_a_transfer_loads_little(local_server, line, tmp_path):
    (tmp_path / "file").write_text("content")
    arguments = ["fs", *(each.format(tmp_path) for each in line.split())]
    environment = {"QUINTET_SERVERS": str(local_server)}
    check(FS, arguments, environment, 140, needed={"asyncio", "logging", "ssl"}, classes_max=28, patterns_max=30)


def test_a_put_to_the_leader_connects_once(server, tmp_path):
    (tmp_path / "file").write_text("content")
    code = "import sys; sys.addaudithook(lambda event, _: event == 'socket.connect' and print('connecting'))"
    command = [sys.executable, "-c", f"{code}; {FS}", "fs", "--servers", str(server), "put", tmp_path / "file"]
    assert subprocess.check_output(command, text=True, timeout=120).count("connecting") == 1


def test_a_put_does_not_read_the_media_types_of_the_system(server, tmp_path):
    (tmp_path / "page.html").write_text("content")
    code = "import atexit, mimetypes; atexit.register(lambda: print(mimetypes.inited))"
    command = [sys.executable, "-c", f"{code}; {FS}", "fs", "--servers", str(server), "put", tmp_path / "page.html"]
    assert subprocess.check_output(command, text=True, timeout=120).split()[-1] == "False"
    with Client([server]) as reader:
        assert reader.info("page.html").attributes["content-type"] == "text/html"


@pytest.mark.linux("bin/fs lock")
def test_a_lock_loads_little(local_server):
    arguments = ["fs", "lock", "job", "--", "true"]
    check(FS, arguments, {"QUINTET_SERVERS": str(local_server)}, 110, needed={"logging"}, classes_max=21)


def test_tls_loads_no_more_than_it_needs() -> None:
    code = "import sys, fileserver.client.drivers.encryption; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True, timeout=120).split()
    assert {*SLOW, "hashlib"}.intersection(modules) == {"ssl"}


def test_the_help_loads_no_commands() -> None:
    check(FS, ["fs", "--help"], {}, 89)


@pytest.mark.linux("commands that other platforms refuse")
def test_the_overview_has_the_first_sentence_of_each_command() -> None:
    listed = {name: summary for section in SECTIONS.values() for name, summary in section.items()}
    commands = {name: each for name, each in fs.main.commands.items() if not each.hidden}
    assert listed == {name: each.get_short_help_str(limit=200) for name, each in commands.items()}


def test_finding_the_cluster_of_a_local_server_does_not_load_the_server() -> None:
    code = "import sys, fileserver.server.directory.members_file; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True, timeout=120).split()
    assert {"raftnode.node", "statemachine.raft", *SLOW}.intersection(modules) == set()


def test_the_client_loads_little() -> None:
    check("import fileserver.client", [], {}, 67)


@pytest.mark.parametrize("package", [client, config])
def test_a_package_has_the_names_that_it_loads_late(package: object) -> None:
    names = vars(package)["__all__"]
    assert {*names} <= {*dir(package)}
    assert all(hasattr(package, name) for name in names)
    assert not hasattr(package, "Watcher")


def test_the_types_of_results_that_are_loaded_late_can_be_inspected() -> None:
    methods = Client.lock, Client.election, Client.watch, Client.mirror, Client.watch_leader, Client.dump
    expected = [client.Lock, client.Lock, client.Watch, client.Mirror, client.LeaderWatch, client.Dump]
    assert [get_type_hints(each)["return"] for each in methods] == expected
