"""Tab completion, in real shells on a terminal."""

import os
import shlex
import shutil
import socket
import subprocess
import sys
from multiprocessing.connection import wait as wait_readable

import pytest

from fileserver.client import Client
from tests.support.effort import first
from tests.support.processes import Process
from tests.support.programs import invoke

SHELLS = {
    "bash": (["--norc"], 'eval "$(bin/fs completion bash)"'),
    "zsh": (["-f"], 'autoload compinit; compinit -u -D; eval "$(bin/fs completion zsh)"'),
    "fish": (["--no-config"], "bin/fs completion fish | source"),
}
LAUNCHER = """#!/bin/sh
case $1 in complete | completion) exec {python} -m fileserver.cli fs "$@" ;; esac
shift 2
printf '<%s>' "$@"
echo ' was run'
"""
"""Completes as ``bin/fs`` does, but only prints other commands, without the first option."""


@pytest.fixture(autouse=True)
def files(alone):
    with Client([alone]) as client:
        for name in "docs/it's $a:b,c", "docs/sub/x", "my file", "other", "x/!a!b!", "y/'q\"":
            client.write(name, "")


def type_lines(shell, directory, environment, setup, lines):
    """Return what the shell shows until it has run the last line."""
    ours, terminal = os.openpty()
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
    command = ["setsid", "--ctty", shell, *SHELLS[shell][0], "-i"]
    with open(ours, "r+b", buffering=0) as screen, Process(command, cwd=directory, env=environment, **streams) as child:
        os.close(terminal)
        shown = b""
        screen.write(f"{setup}\n".encode())
        for count, line in enumerate(lines, 1):
            screen.write(f"{line}\n".encode())
            while shown.count(b" was run") < count:
                assert wait_readable([screen], 60), shown
                shown += screen.read(65536)
        child.kill()
    return shown.decode()


@pytest.mark.full
@pytest.mark.parametrize("shell", first(1, SHELLS))
@pytest.mark.linux("setsid")
def test_tab_completes_commands_and_names(shell, alone, tmp_path, pytestconfig):
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} isn't installed")
    launcher = tmp_path / "bin" / "fs"
    launcher.parent.mkdir()
    launcher.write_text(LAUNCHER.format(python=shlex.quote(sys.executable)))
    launcher.chmod(0o755)
    (tmp_path / "monday.backup").touch()
    environment = {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(pytestconfig.rootpath),
        "HOME": str(tmp_path),
        "TERM": "dumb",
        "QUINTET_SERVERS": str(alone),
    }
    expected = {
        "reve\tdo\ti\tend": "<revert><docs/it's $a:b,c><end>",
        "rm my\\ \t": "<rm><my file>",
        "restore mon\t": "<restore><monday.backup>",
    }
    if shell == "bash":  # The other shells do their own quoting.
        expected |= {
            'read "x/\t': "<read><x/!a!b!>",
            'stat x/"\t': "<stat><x/!a!b!>",
            'read "y/\t': """<read><y/'q">""",
            "stat y/'\t": """<stat><y/'q">""",
        }
    lines = [f"bin/fs --timeout 60 {keys}" for keys in expected]
    shown = type_lines(shell, tmp_path, environment, SHELLS[shell][1], lines)
    for arguments in expected.values():
        assert f"{arguments} was run" in shown


@pytest.mark.parametrize(
    ("line", "word", "candidates"),
    [
        ("ls ", "", ["docs/", r"my\ file", "other", "x/", "y/"]),
        ("mv other docs/s", "docs/s", ["docs/sub/"]),
        ("get my", "my", [r"my\ file"]),
        ("rm --dr", "--dr", ["--dry-run"]),
        ("read docs/i", "docs/i", [r"docs/it\'s\ \$a:b,c"]),
        ("read 'docs/i", "docs/i", [r"docs/it'\''s $a:b,c"]),
        ('read "docs/i', "docs/i", [r"docs/it's \$a:b,c"]),
        (r"read docs/it\'s%20\$a:", "", ["b,c"]),
        ("read nothing", "nothing", []),
    ],
)
def test_candidates_replace_the_word_as_bash_sees_it(alone, line, word, candidates):
    done = invoke("fs", "complete", f"--bash-word={word}", "--", f"fs --timeout 60 --servers {alone} {line}")
    assert done.stdout.decode().splitlines() == ["words", *candidates]


@pytest.mark.full
def test_completion_works_without_the_builtins_that_bash_3_lacks(alone):
    script = f"""
        enable -n mapfile readarray compopt 2>/dev/null
        fs() {{ {shlex.quote(sys.executable)} -m fileserver.cli fs "$@"; }}
        eval "$(fs completion bash)"
        COMP_LINE='fs --timeout 60 --servers {alone} ls do' COMP_POINT=99 _quintet_fs fs do
        echo "${{COMPREPLY[@]}}"
        complete -p fs
    """
    output = subprocess.check_output(["bash", "-c", script], stderr=subprocess.STDOUT, text=True)
    assert output.splitlines() == ["docs/", "complete -o default -o nospace -F _quintet_fs fs"]


def test_there_are_no_candidates_if_no_server_answers():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        line = f"fs --servers 127.0.0.1:{silent.getsockname()[1]} ls "
        assert invoke("fs", "complete", "--", line).stdout == b""
