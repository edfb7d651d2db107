"""``bin/fs`` with an in-memory server."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from fileserver.config import Address
from tests.support.effort import first
from tests.support.processes import Process
from tests.support.programs import Run, invoke, on_terminal, one_line, redirected, typed


def test_fs_preserves_any_bytes(fs: Run) -> None:
    content = bytes(range(256)) * 100
    version = int(fs("write", "fs/binary", content=content).stdout)
    assert fs("read", "fs/binary").stdout == content
    assert fs("stat", "fs/binary").stdout == b"%d %d 0\n" % (version, len(content))
    assert int(fs("append", "fs/binary", "more").stdout) > version
    assert fs("read", "fs/binary").stdout == content + b"more"


@pytest.mark.full
@pytest.mark.parametrize(
    ("content", "is_text"),
    [
        ("\tgrüße 👩‍💻\r\n\f".encode(), True),
        (b"", True),
        (b"\x1b[2J", False),
        ("\x9b2J".encode(), False),
        (b"\x00", False),
        (b"\xff", False),
    ],
)
def test_fs_prints_only_text_to_a_terminal(fs: Run, alone: Address, content: bytes, is_text: bool) -> None:
    fs("write", "fs/shown", "--empty", content=content)
    read = ("fs", "--servers", str(alone), "read", "fs/shown")
    forced = on_terminal(80, *read, "--force")
    assert (forced.returncode, forced.stdout, forced.stderr) == (0, content.replace(b"\n", b"\r\n"), b"")
    done = on_terminal(80, *read)
    if is_text:
        assert (done.returncode, done.stdout) == (0, forced.stdout)
    else:
        why = "fs/shown isn't text: redirect the output with > FILE, or print it with --force"
        assert (done.returncode, one_line(done)) == (6, why)
    assert fs("read", "fs/shown").stdout == content


def test_fs_accepts_names_that_look_like_options(fs: Run) -> None:
    assert fs("write", "--", "-h", content=b"x").returncode == 0
    assert fs("read", "--", "-h").stdout == b"x"
    assert b" read -- -x " in fs("read", "-h").stdout, "who has tried that is told how to do it"


def test_help_shows_how_to_pass_content(fs: Run) -> None:
    for command in ("write NAME", "append NAME", "cas NAME VERSION"):
        assert f"bin/fs {command} < FILE " in fs(command.split()[0], "--help").stdout.decode()


def test_fs_exit_status(fs: Run) -> None:
    version = fs("write", "fs/status", "x").stdout.decode().strip()
    assert fs("cas", "fs/status", version, "y").returncode == 0
    assert fs("cas", "fs/status", version, "z").returncode == 3
    assert fs("delete", "fs/status", version).returncode == 3
    assert fs("delete", "fs/status").returncode == 0
    for command in (["read"], ["stat"], ["delete"]):
        done = fs(*command, "fs/status")
        assert (done.returncode, one_line(done)) == (1, "there is no such file: fs/status")
    assert fs("read", "x" * 1025).returncode == 2
    assert invoke("fs", "--servers", "127.0.0.1:1", "write", "x", "y").returncode == 4


@pytest.mark.parametrize("number", ["1_0", "+1", "\u0661", " 1", ""])
@pytest.mark.parametrize(
    "command",
    [["touch", "x", "{}"], ["cas", "x", "{}", "y"], ["delete", "x", "{}"], ["write", "x", "y", "--expires", "{}"]],
)
def test_fs_accepts_only_plain_numbers(command: list[str], number: str) -> None:
    arguments = [each.format(number) for each in command]
    done = invoke("fs", "--servers", "127.0.0.1:1", *arguments)
    assert (done.returncode, f"{number!r} is not a whole number" in done.stderr.decode()) == (2, True)


@pytest.mark.parametrize("number", ["1_0", "\u0661"])
def test_fs_accepts_only_plain_times(number: str) -> None:
    done = invoke("fs", "--timeout", number, "list")
    assert (done.returncode, f"{number!r} is not a number" in done.stderr.decode()) == (2, True)


@pytest.mark.full
@pytest.mark.parametrize(
    "command", first(2, [["read", "fs/full"], ["stat", "fs/full"], ["list"], ["status"], ["status", "--json"]])
)
@pytest.mark.linux("/dev/full")
def test_fs_has_an_exit_status_for_output_that_cannot_be_written(fs: Run, alone: Address, command: list[str]) -> None:
    """It differs from the statuses for requests that weren't carried out."""
    fs("write", "fs/full", "x")
    for redirection in (">/dev/full", ">&-"):
        done = redirected(redirection, "fileserver.cli.fs", "--servers", str(alone), *command)
        assert done.returncode == 6
        assert one_line(done)


@pytest.mark.full
def test_fs_writes_nothing_when_its_input_cannot_be_read(fs: Run, alone: Address) -> None:
    for redirection, why in (("<&-", "standard input is closed"), ("0>/dev/null", "standard input: ")):
        done = redirected(redirection, "fileserver.cli.fs", "--servers", str(alone), "write", "fs/unread")
        assert done.returncode == 2
        assert one_line(done).startswith(why)
    assert fs("stat", "fs/unread").returncode == 1


@pytest.mark.full
def test_fs_prints_no_error_when_its_reader_exits(fs: Run, alone: Address) -> None:
    fs("write", "fs/pipe", "x")
    done = redirected("| true", "fileserver.cli.fs", "--servers", str(alone), "stat", "fs/pipe")
    assert done.stderr == b""


def test_fs_says_what_to_do_when_no_server_answers() -> None:
    done = invoke("fs", "--servers", "127.0.0.1:1,127.0.0.1:2", "stat", "x")
    line = "no server answers at 127.0.0.1:1, 2 (Connection refused): start a cluster with bin/start_cluster, "
    assert (done.returncode, one_line(done)) == (4, f"{line}or name other servers with --servers")


def test_an_interrupt_ends_fs_by_the_signal() -> None:
    """So a shell also ends the loop around the command."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", address, "write", "x", "y"]
        with Process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            connection, _ = server.accept()
            with connection:
                process.send_signal(signal.SIGINT)
                assert process.communicate(timeout=60) == (b"", b"")
                assert process.returncode == -signal.SIGINT


def test_fs_expiry(fs: Run) -> None:
    fs("write", "fs/expiry", "x", "--expires", "1000")
    assert 900 < int(fs("stat", "fs/expiry").stdout.split()[-1]) <= 1000
    assert fs("touch", "fs/expiry", "0").returncode == 0
    assert fs("stat", "fs/expiry").stdout.endswith(b" 1 0\n")


def test_fs_lists_a_line_for_each_file(fs: Run) -> None:
    versions = [fs("write", f"fs/list/{name}", "abc").stdout.strip() for name in ("b", "a", "ü")]
    lines = [
        b"fs/list/%s %s 3 0" % (name, version)
        for name, version in zip((b"b", b"a", "ü".encode()), versions, strict=True)
    ]
    assert fs("list", "fs/list/").stdout.splitlines() == sorted(lines)
    assert fs("list", "fs/nothing").stdout == b""


def test_a_list_on_a_terminal_has_full_names(fs: Run, alone: Address) -> None:
    names = ["fs/long/" + "n" * 200, "fs/long/short"]
    versions = [int(fs("write", name, "x" * 1234).stdout) for name in names]
    fs("touch", names[1], "1000")
    shown = on_terminal(40, "fs", "--servers", str(alone), "list", "fs/long/").stdout.decode()
    heading, *lines = (line.split() for line in re.sub(r"\x1b\[[0-9]*m", "", shown).splitlines())
    assert heading == ["version", "bytes", "expires", "name"]
    assert lines[0] == [str(versions[0]), "1,234", "never", names[0]]
    assert [*lines[1][:3], *lines[1][4:]] == [str(versions[1]), "1,234", "in", "s", names[1]]


def test_fs_prints_names_without_interpreting_markup(fs: Run, alone: Address) -> None:
    names = ["fs/terminal/[b]x", "fs/terminal/[/x]", "fs/terminal/:smile:"]
    for name in names:
        fs("write", name, "x")
    shown = on_terminal(80, "fs", "--servers", str(alone), "list", "fs/terminal/").stdout.decode()
    assert all(name in shown for name in names), shown


DECEPTIVE = "fs/\u202egnp.exe"
"""Shown as fs/exe.png."""


def test_terminals_show_every_character_of_names(fs: Run, alone: Address) -> None:
    family = "fs/👩\u200d👧/\u0645\u06cc\u200c\u062e"
    for name in (DECEPTIVE, family):
        fs("write", name, "x")
    servers = ("fs", "--servers", str(alone))
    shown = on_terminal(80, *servers, "list", "fs/").stdout.decode()
    assert "fs/\\u202egnp.exe" in shown
    assert family in shown
    assert typed(b"", *servers, "stat", f"{DECEPTIVE}2") == (1, "there is no such file: fs/\\u202egnp.exe2\n")
    assert "(fs/\\u202egnp.exe)" in typed(b"", *servers, "touch", "x", "1", DECEPTIVE)[1]


def test_programs_get_names_unchanged(fs: Run) -> None:
    fs("write", DECEPTIVE, "x")
    assert fs("list", DECEPTIVE).stdout.startswith(DECEPTIVE.encode() + b" ")
    assert one_line(fs("stat", f"{DECEPTIVE}2")) == f"there is no such file: {DECEPTIVE}2"


def test_fs_status_as_a_table_and_as_json(fs: Run, alone: Address) -> None:
    assert json.loads(fs("status", "--json").stdout)["role"] == "leader"
    done = invoke("fs", "--servers", f"{alone},127.0.0.1:1", "status")
    assert done.returncode == 0
    rows = done.stdout.decode().splitlines()
    assert str(alone) in rows[1]
    assert "Connection refused" in rows[2]
    assert invoke("fs", "--servers", "127.0.0.1:1", "status").returncode == 4


def test_fs_takes_the_servers_from_the_environment(alone: Address) -> None:
    """Separated by commas, or as `bin/start_cluster` prints them."""
    command = [sys.executable, "-m", "fileserver.cli.fs", "list", "fs/nothing"]
    for servers in (f"{alone}", f"{alone},{alone}", f" {alone} {alone}\n"):
        done = subprocess.run(command, env={**os.environ, "QUINTET_SERVERS": servers}, check=False, timeout=60)
        assert done.returncode == 0


def test_fs_says_that_a_server_does_not_use_tls(alone: Address, certificates: Path) -> None:
    done = invoke("fs", "--servers", str(alone), "--ca", certificates / "ca.pem", "read", "x")
    assert (done.returncode, one_line(done)) == (4, f"{alone}: it doesn't use TLS on this port")


def test_fs_names_the_option_for_a_certificate_that_cannot_be_used(alone: Address, tmp_path: Path) -> None:
    done = invoke("fs", "--servers", str(alone), "--ca", tmp_path / "ca.pem", "read", "x")
    assert (done.returncode, one_line(done)) == (2, f"--ca: {tmp_path}/ca.pem: No such file or directory")
    done = invoke("fs", "--servers", str(alone), "--key", "x", "read", "x")
    assert (done.returncode, "--key needs --cert" in done.stderr.decode()) == (2, True)


@pytest.mark.full
def test_counting_and_keeping_the_expiry(fs: Run) -> None:
    assert fs("incr", "counted", "--expires", "1h").stdout == b"1\n"
    assert fs("incr", "counted", "--by", "-3", "--expires", "1d").stdout == b"-2\n"
    version = fs("write", "counted", "7", "--keep-expiry").stdout.decode().strip()
    assert fs("cas", "counted", version, "text", "--keep-expiry").returncode == 0
    assert b"64-bit" in fs("incr", "counted").stderr
    assert b"can't be combined" in fs("write", "counted", "--keep-expiry", "--expires", "0").stderr
    assert 3000 < int(fs("stat", "counted").stdout.split()[2]) <= 3600
