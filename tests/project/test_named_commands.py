"""Every command and option that a message or a page names exists."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from fileserver.cli import fileserver, fs, start_cluster
from tests.runner import ROOT

pytestmark = [pytest.mark.full, pytest.mark.linux("the commands lock and mount")]

PROGRAMS = {"fs": fs.main, "fileserver": fileserver.main, "start": start_cluster.main}
MENTION = re.compile(r"(?:\bbin/|\bquintet-|`(?=f))(fs|fileserver|start)(?:[_-]cluster)?(?= (.*))")
END = re.compile(r"[`;|&()]|[,.:]['\"]?(?: |$)| -- |bin/|quintet-|</")
ADDS_COMMANDS = ROOT / "docs/development/extending.md"
PROSE = {"and", "or", "to", "in", "on", "with", "can", "starts"}
"""The words with which a sentence may continue after a program or a group of commands."""


def unknown_word(command: click.Command, line: str) -> str | None:
    """Return the first word of a command line that should be a subcommand or an option, but isn't."""
    words = (word.strip("'\"") for word in line.split())
    for word in words:
        context = click.Context(command)
        options = {name: each for each in command.get_params(context) for name in (*each.opts, *each.secondary_opts)}
        if word in PROSE:
            break
        if re.fullmatch(r"--[a-z-]+", word):
            if word not in options:
                return word
            if not options[word].is_flag:
                next(words, None)
        elif isinstance(command, click.Group):
            if not re.fullmatch(r"[a-z][a-z-]*", word):
                break
            command = command.get_command(context, word)
            if command is None:
                return word
    return None


def mistakes(text: str) -> Iterator[str]:
    for program, rest in MENTION.findall(text):
        line = END.split(rest)[0]
        if word := unknown_word(PROGRAMS[program], line):
            yield f"{word} in: {program} {line}"


def text_of(path: Path) -> str:
    """Return a file's text, or the strings of a module, with each command on one line."""
    text = path.read_text("utf-8")
    if path.suffix == ".py":
        if not MENTION.search(text):
            return ""
        nodes = [*ast.walk(ast.parse(text))]
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}  # The help has a test of its own.
        values = [node.value for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
        return "\n".join(value for value in values if isinstance(value, str))
    text = text.replace("\\\n", " ")
    return re.sub(r"`(?:bin/|quintet-)[^`]*`", lambda code: " ".join(code[0].split()), text)


@pytest.mark.parametrize(
    "pattern",
    [
        "*.md",
        "docs/**/*.md",
        "deploy/**/*.yml",
        "fileserver/**/*.py",
        "fileserver/**/*.js",
        "lab/**/*.py",
        "raftnode/**/*.py",
    ],
)
def test_the_named_commands_exist(pattern: str) -> None:
    paths = sorted({*ROOT.glob(pattern)} - {ADDS_COMMANDS})
    assert paths
    found = [f"{path.relative_to(ROOT)}: {mistake}" for path in paths for mistake in mistakes(text_of(path))]
    assert not found, "\n".join(["correct these, or add an ordinary word to PROSE:", *found])


def test_messages_name_the_installed_programs() -> None:
    modules = ROOT.glob("fileserver/**/*.py")
    found = {path.name for path in modules if re.search(r"bin/(fs|fileserver|start_cluster) [-a-z]", text_of(path))}
    assert found == {"replies.py"}, "only the sentences for clients of 0.13.0 may keep the checkout's names"


def test_the_help_names_only_commands_and_bounds_that_exist(tmp_path: Path) -> None:
    # In this process, other tests may have adapted the help to the names of installed programs.
    page = tmp_path / "commands.md"
    subprocess.run([sys.executable, "-m", "tools.manual.list_commands", page], cwd=ROOT, check=True)
    text = text_of(page)
    assert "### bin/fs backup" in text
    assert [*mistakes(text)] == []
    assert "=None" not in text


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ("Watch for changes with bin/fs watch, or through the HTTP port.", "watch"),
        ("sudo quintet-fs --user operator users list", "list"),
        ("Run `bin/fs log --name a/ --tail`.", "--tail"),
        ("bin/fs health && bin/fileserver repair DIR", "repair"),
        ("quintet-start-cluster --servers 3", "--servers"),
        ("`fs undelete` helps", "undelete"),
    ],
)
def test_a_wrong_name_is_found(text: str, word: str) -> None:
    assert [mistake.split()[0] for mistake in mistakes(text)] == [word]
