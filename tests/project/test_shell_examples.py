"""The manual's commands mean the same at the prompt of zsh, the default shell of macOS, as in bash."""

import re
import shutil
import subprocess
import textwrap

import pytest

from tests.runner import ROOT

PAGES = sorted(
    page
    for pattern in ("*.md", "docs/**/*.md", "deploy/**/*.md", "fileserver/**/*.md", "tests/**/*.md")
    for page in ROOT.glob(pattern)
)
LITERAL = re.compile(r"""(?s)\\.|'[^']*'|"(?:\\.|[^"\\])*"|<<-? ?'?(\w+)'?.*?\n\1$""", re.MULTILINE)
UNQUOTED_HAZARDS = {
    r"(?<!\S)#": "zsh takes a comment for arguments; move it into the text",
    r"[^$\s([][*?[]|\s\*\S|\s\[[^\s[]": "zsh refuses a wildcard that matches nothing; quote it, or use sh -c",
    r"\s=\S": "zsh replaces =WORD with the path of a program; quote it",
    r"(?:^|[;&|]|export)\s*(?:path|status)=|\bfor (?:path|status) ": "zsh reserves this variable; rename it",
    r"\bread (?:-\w+ )*-\w*[pa]\b": "this option of read has another meaning in zsh",
}
EXPANSION_HAZARDS = {
    r"\b(?:mapfile|readarray|declare -A|source <)|&>>|\|&|\$\{\w+[,^@]": "macOS has bash 3.2, which lacks this",
    r"(?<!\$)![^\s=(]": "! expands the history; use single quotes",
    r"\$\w+(?::[aAcehlPqQrstu]|\[)": "zsh takes this for a modifier or a subscript; write ${NAME}",
}


def examples(page):
    """Yield the shell blocks of a page, and the commands in its transcripts."""
    for language, block in re.findall(r"(?ms)^ *```(\w*)\n(.*?)^ *```", page.read_text("utf-8")):
        if language in ("sh", "bash", "shell"):
            yield textwrap.dedent(block)
        else:
            yield from re.findall(r"(?m)^ *\$ ((?:.*\\\n)*.*)", block)


def hazards(script):
    unquoted = LITERAL.sub("_", script)
    expanded = LITERAL.sub(lambda literal: literal[0] if literal[0].startswith('"') else "_", script)
    for text, patterns in (unquoted, UNQUOTED_HAZARDS), (expanded, EXPANSION_HAZARDS):
        for line in text.splitlines():
            yield from (f"{line}: {advice}" for pattern, advice in patterns.items() if re.search(pattern, line))


def test_the_examples_avoid_what_zsh_reads_differently():
    found = [f"{page}: {hazard}" for page in PAGES for script in examples(page) for hazard in hazards(script)]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    "script",
    [
        "fs ls  # who's there",
        "# first\nfs ls",
        "curl localhost/files?prefix=a",
        "pip install .[dev]",
        "rm -f unit.*",
        "fs get --exclude *.log",
        "[ a == b ]",
        "path=shop/",
        "fs ls |& less",
        "read -rsp Token token",
        'fs write a "hello!there"',
        'scp "$host:ca.pem" .',
    ],
)
def test_a_hazard_is_found_unless_it_is_quoted(script):
    assert list(hazards(script))
    assert not list(hazards(f"sh <<'END'\n{script}\nEND"))


@pytest.mark.parametrize("shell", ["zsh", "bash"])
def test_the_shell_parses_every_example(shell):
    if not shutil.which(shell):
        pytest.skip(f"{shell} isn't installed")
    for page in PAGES:
        if script := "\n".join(examples(page)):
            parsed = subprocess.run([shell, "-fn"], input=script, capture_output=True, text=True, check=False)
            assert not parsed.stderr, page


@pytest.mark.skipif(not shutil.which("dash"), reason="dash isn't installed")
def test_the_scripts_need_only_a_posix_shell():
    """On macOS, both sh and bash are bash 3.2. Dash lacks all that later releases of bash have added."""
    for script in [*ROOT.glob("bin/*"), *ROOT.glob("tools/*")]:
        if script.is_file() and script.suffix != ".py":
            assert script.read_text().startswith(("#!/bin/sh\n", "# ")), script
            subprocess.run(["dash", "-n", script], check=True)
