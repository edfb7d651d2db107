"""The examples in docs/development/extending.md work as they are written."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from fileserver.model.versions import FIRST_RELEASES, RELEASED_VERSION, SUPPORTED_VERSION
from tests.support.clusters import ROOT, program_environment

pytestmark = pytest.mark.full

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
CHOOSING = """
from fileserver.client.selection.choosing import select
from fileserver.client.session import run
from tests.stage1_fileserver.cli.syncing import client, running

def test_the_example(client):
    client.write("photos/a", "x")
    client.write("photos/b", "xx")
    client.write("photos/lock", "xxx", attributes={{"quintet-lock": "1"}}, expires_in_seconds=600)
{command}
    assert largest == [b"photos/b", b"photos/a"]
"""
SAMPLES = "tests/support/protocol/samples.py"
PERMISSIONS = "tests/stage1_fileserver/server/service/test_permissions.py"
REPLAY = "tests/project/released/test_logs.py::test_a_released_log_has_the_same_results"


def insert(file: Path, before: str, code: str) -> None:
    """Insert code before the first line that begins like this, with the same indentation."""
    text = file.read_text()
    assert f"\n{before}" in text, f"{file.name} has no line {before!r}"
    code = textwrap.indent(code, " " * (len(before) - len(before.lstrip())))
    file.write_text(text.replace(f"\n{before}", f"\n{code}\n{before}", 1))


def examples_in(heading: str) -> list[str]:
    section = (ROOT / "docs/development/extending.md").read_text().partition(f"## {heading}")[2].partition("\n## ")[0]
    return [*map(textwrap.dedent, re.findall(r"```\w+\n(.*?) *```", section, re.DOTALL))]


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """Copy the checkout, and return its main package."""
    for name in ("fileserver", "raftnode", "statemachine", "tests"):
        # Other tests may be writing bytecode, under a temporary name that is gone in a moment.
        shutil.copytree(ROOT / name, tmp_path / name, ignore=shutil.ignore_patterns("*.tar.xz", "*.pyc.*"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    return tmp_path / "fileserver"


def declare_version(source: Path, module: Path, name: str, version: int) -> None:
    """Declare the constant that a recipe names, and import it into a module of the store."""
    assert f"`{name}: Final = {SUPPORTED_VERSION}`" in (ROOT / "docs/development/extending.md").read_text()
    insert(source / "model/versions.py", "RELEASED_VERSION: Final", f"{name}: Final = {version}")
    insert(module, "from fileserver.store.refused", f"from fileserver.model.versions import {name}")


def run_tests(checkout: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command, environment = [sys.executable, "-m", "pytest", "-q", "-x", *arguments], program_environment(checkout)
    return subprocess.run(command, cwd=checkout, env=environment, capture_output=True, text=True, check=False)


def test_the_example_of_a_command(source: Path, tmp_path: Path) -> None:
    declaration, handler, rule, request = examples_in("Adding a command")
    insert(source / "model/commands.py", "TransactionCommand: TypeAlias", declaration)
    insert(source / "model/commands.py", "    | CopyPart", "| Behead")
    insert(
        source / "store/commands/handlers.py",
        "from fileserver.store.refused",
        "from fileserver.model.content.contents import slice_of",
    )
    insert(source / "store/commands/handlers.py", "        case commands.Touch():", handler)
    insert(source / "protocol/grammar.py", '    Syntax("touch ', rule)
    insert(tmp_path / SAMPLES, '    b"copy"', request)
    (tmp_path / "tests/test_example.py").write_text(CHECK)
    done = run_tests(tmp_path, "tests/test_example.py", PERMISSIONS, "-k", "example or behead or every")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_the_example_of_choosing_files(source: Path, tmp_path: Path) -> None:
    (command,) = examples_in("Choosing files")
    (tmp_path / "tests/test_example.py").write_text(CHOOSING.format(command=textwrap.indent(command, "    ")))
    done = run_tests(tmp_path, "tests/test_example.py")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_a_new_field_of_fates_appears_in_every_front_end(source: Path, tmp_path: Path) -> None:
    declaration, value = examples_in("Adding a field to fates")
    checks = "tests/stage1_fileserver/gateway/s3/handlers/test_fates.py"
    insert(source / "model/keeping/kept.py", "    legal_hold:", declaration)
    insert(source / "store/queries/fates.py", "        legal_hold=", value)
    insert(tmp_path / checks, '    "legal_hold": True', '"is_protected": True,')
    done = run_tests(tmp_path, checks, "-k", "each_field")
    assert done.returncode == 0, done.stdout + done.stderr


NEW_FIELDS = """
import json
from tests.support.store.commands import append, new_store, propose, rename, restored, run, write
from fileserver.model.commands import SetUser
from fileserver.protocol.details import encode_entry

def test_the_examples():
    store = new_store()
    run(store, write(b"a"), append(b"a", b"x"), rename(b"a", b"b"))
    run(store, propose(SetUser(b"anna", b"admin ", False)), date_us=9)
    store = restored(store.snapshot())
    assert store.users.by_name[b"anna"].created_us == 9
    assert json.loads(encode_entry(b"b", store.lookup(b"b"), 0))["revisions"] == 2
"""


@pytest.mark.slow
def test_the_examples_of_fields(source: Path, tmp_path: Path) -> None:
    def add_constant(declaration: str, *users: Path) -> None:
        with (source / "model/versions.py").open("a") as versions:
            versions.write(declaration)
        for file in users:
            insert(file, "from fileserver.", f"from fileserver.model.versions import {declaration.partition(':')[0]}")

    constant, field, handler = examples_in("Adding a field to users")
    users, handlers = source / "model/access/users.py", source / "store/commands/admin_handlers.py"
    add_constant(constant, users, handlers)
    insert(users, "from fileserver.", "from typing import Annotated\nfrom fileserver.model.schema import Since")
    insert(users, "    @property\n    def credentials", field)
    insert(handlers, "from fileserver.", "import attrs")
    insert(handlers, "    state.on_rules_changed()  # The permissions", handler)

    constant, field, row, handler = examples_in("Adding a field to files")
    table, changes = source / "model/attributes/metadata_table.py", source / "store/commands/changes.py"
    add_constant(constant, table, changes)
    insert(table, "    @property\n    def packed", field)
    insert(table, "    Attribute(FLAGS_ATTRIBUTE", row)
    insert(changes, "        return origin\n", handler)

    (tmp_path / "tests/test_example.py").write_text(NEW_FIELDS)
    declared = (f"tests/stage1_fileserver/backup/test_{name}.py" for name in ("file_fields", "stored_settings"))
    replay = f"{REPLAY}[{FIRST_RELEASES[RELEASED_VERSION]}]"
    # The example gives a renamed file a new field, so an older cluster rightly refuses this test's backup.
    applicable = "not test_an_older_cluster_takes_a_newer_backup"
    done = run_tests(tmp_path, "tests/test_example.py", *declared, replay, "-k", applicable)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("version", [SUPPORTED_VERSION - 1, SUPPORTED_VERSION], ids=["released", "open"])
def test_the_example_of_a_check_passes_only_in_the_open_version(source: Path, tmp_path: Path, version: int) -> None:
    (check,), commit = examples_in("Adding a check"), source / "store/commands/commit.py"
    insert(commit, "from fileserver.store.refused", "from fileserver.model.errors import DENIED")
    declare_version(source, commit, "FROZEN_FILES_SINCE", version)
    insert(commit, "        kept: Sequence[FileChange] = ()", check)
    done = run_tests(tmp_path, REPLAY)
    is_caught = "AssertionError: only the open cluster version may change" in done.stdout
    assert (done.returncode, is_caught) == ((0, False) if version == SUPPORTED_VERSION else (1, True)), done.stdout


NEW_IN_FS = """
from contextlib import closing
from fileserver.client import Client
from tests.support.clusters import ProcessCluster
from tests.support.programs import invoke

async def test_the_examples(tmp_path):
    with closing(ProcessCluster(tmp_path, 1)) as cluster:
        await cluster.start()
        server = f"127.0.0.1:{cluster.port(1)}"
        with Client([server]) as client:
            for name, size in ("a/small", 1), ("a/big", 9), ("a/empty/", 0), ("ab", 99):
                client.write(name, bytes(size))
        fs = "fs", "--servers", server
        assert invoke(*fs, "largest", "a").stdout == b"9 a/big\\n1 a/small\\n"
        assert invoke(*fs, "largest", "b").returncode == 1
        header, row = invoke(*fs, "status").stdout.splitlines()[:2]
        assert dict(zip(header.split(), row.split()))[b"pending"].isdigit()
"""


@pytest.mark.slow
def test_the_examples_for_bin_fs(source: Path, tmp_path: Path) -> None:
    command, _ = examples_in("Adding a command to bin/fs")
    (source / "cli/fs_commands/files/largest.py").write_text(command)
    insert(source / "cli/fs.py", '    "files.listing"', '"files.largest": ("largest",),')
    declaration, value, _ = examples_in("Adding a field to the status")
    insert(source / "model/health/status.py", "    state_hash:", declaration)
    insert(source / "model/health/status.py", '    "release":', '"pending": "uncommitted_bytes",')
    insert(source / "server/backend/status.py", "        state_hash=", value)
    (tmp_path / "tests/test_example.py").write_text(NEW_IN_FS)
    done = run_tests(tmp_path, "tests/test_example.py", "tests/stage1_fileserver/cli/test_fs_status.py")
    assert done.returncode == 0, done.stdout + done.stderr
