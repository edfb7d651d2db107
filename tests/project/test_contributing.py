"""The example of a new command in CONTRIBUTING.md works as it is written."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

from tests.support.clusters import ROOT, program_environment

CHECK = r"""
from tests.support.fake_backend import Client

def test_the_example():
    client, attributes = Client(), b'{"checksum-md5": "00", "content-type": "text/plain"}'
    client.sends(b"attributes %d\r\n%b\r\nwrite a 5\r\nhello\r\n" % (len(attributes), attributes))
    client.sends(b"behead a 2\r\nread a\r\ninfo a\r\n")
    replies = client.takes_all()
    assert replies.startswith(b"OK 1\r\nOK 2\r\nCONTENTS 2 3 0\r\nllo\r\n")
    assert replies.endswith(b'"attributes": {"content-type": "text/plain"}}\r\n')
"""
PERMISSIONS = "tests/stage1_fileserver/server/service/test_permissions.py"


def insert(file: Path, before: str, code: str) -> None:
    """Insert code before the first line that begins like this, with the same indentation."""
    text = file.read_text()
    assert f"\n{before}" in text, f"{file.name} has no line {before!r}"
    code = textwrap.indent(code, " " * (len(before) - len(before.lstrip())))
    file.write_text(text.replace(f"\n{before}", f"\n{code}\n{before}", 1))


def test_the_example_of_a_command(tmp_path: Path) -> None:
    section = (ROOT / "CONTRIBUTING.md").read_text().partition("## Adding a command")[2].partition("\n## ")[0]
    declaration, handler, rule, request = map(textwrap.dedent, re.findall(r"```\w+\n(.*?) *```", section, re.DOTALL))
    for name in ("fileserver", "raftnode", "statemachine", "tests"):
        # Other tests may be writing bytecode, under a temporary name that is gone in a moment.
        shutil.copytree(ROOT / name, tmp_path / name, ignore=shutil.ignore_patterns("*.xz", "*.pyc.*"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    source = tmp_path / "fileserver"
    (version,) = re.findall(r"since=(\d+)", declaration)
    insert(source / "model/versions.py", "SUPPORTED_VERSION", f'FIRST_RELEASES.setdefault({version}, "next")')
    insert(source / "model/commands.py", "TransactionCommand: TypeAlias", declaration)
    insert(source / "model/commands.py", "    | CopyPart", "| Behead")
    insert(
        source / "store/commands/handlers.py",
        "from fileserver.store.refused",
        "from fileserver.model.contents import slice_of",
    )
    insert(source / "store/commands/handlers.py", "        case commands.Touch():", handler)
    insert(source / "protocol/grammar.py", '    Rule("touch ', rule)
    insert(tmp_path / PERMISSIONS, '    b"copy"', request)
    (tmp_path / "tests/test_example.py").write_text(CHECK)
    command = [sys.executable, "-m", "pytest", "-q", "-x", "tests/test_example.py", PERMISSIONS]
    command += ["-k", "example or behead or every"]
    environment = program_environment(tmp_path)
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
