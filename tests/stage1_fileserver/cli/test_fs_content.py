"""Where ``bin/fs write`` and its relatives get their content from."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from fileserver.config import Address
from tests.support.programs import Run, one_line, redirected, typed

pytestmark = pytest.mark.full

HINT = "Type the content, then press ^D.\n"
CHANGES = pytest.mark.parametrize("change", [["write", "in/x"], ["append", "in/x"], ["cas", "in/x", "{version}"]])


@CHANGES
def test_typed_content_ends_with_one_control_d(fs: Run, alone: Address, change: list[str]) -> None:
    version = fs("write", "in/x", "").stdout.decode().strip()
    command = [each.format(version=version) for each in change]
    status, shown = typed(b"two\nlines\n\x04", "fs", "--servers", str(alone), *command)
    assert status == 0
    assert HINT in shown
    assert fs("read", "in/x").stdout == b"two\nlines\n"


def test_control_d_declines_a_question(fs: Run, alone: Address, tmp_path: Path) -> None:
    fs("write", "asked/x", "precious")
    empty = tmp_path / "empty"
    empty.mkdir()
    status, shown = typed(b"\x04", "fs", "--servers", str(alone), "put", str(empty), "asked/", "--delete")
    assert (status, "nothing was changed" in shown) == (2, True)
    assert fs("read", "asked/x").stdout == b"precious"


def test_typed_content_needs_no_line_end(fs: Run, alone: Address) -> None:
    assert typed(b"two\nlines\x04", "fs", "--servers", str(alone), "write", "in/x")[0] == 0
    assert fs("read", "in/x").stdout == b"two\nlines"


def test_appending_nothing_changes_nothing(fs: Run) -> None:
    version = fs("write", "in/x", "precious").stdout
    done = fs("append", "in/x")
    assert (done.returncode, done.stdout, done.stderr) == (0, version, b"")
    assert (fs("append", "in/none").returncode, fs("stat", "in/none").returncode) == (0, 1)


def test_only_a_regular_file_may_be_empty(fs: Run, alone: Address, tmp_path: Path) -> None:
    fs("write", "in/x", "precious")
    assert fs("write", "in/x", "--file", os.devnull).returncode == 2
    assert fs("read", "in/x").stdout == b"precious"
    (tmp_path / "empty").touch()
    assert (
        redirected(f"<{tmp_path}/empty", "fileserver.cli.fs", "--servers", str(alone), "write", "in/x").returncode == 0
    )
    assert fs("read", "in/x").stdout == b""


def test_text_that_names_a_local_file_of_the_same_type_is_refused(fs: Run, tmp_path: Path) -> None:
    (tmp_path / "dump.sql").write_text("the database")
    assert fs("write", "in/monday.sql", tmp_path / "dump.sql").returncode == 2
    assert fs("stat", "in/monday.sql").returncode == 1
    assert fs("append", "in/done.sql", tmp_path / "dump.sql").returncode == 0  # The target may list files.


@pytest.mark.parametrize("change", [["write", "in/x"], ["cas", "in/x", "{version}"]])
def test_a_file_is_not_emptied_by_accident(fs: Run, alone: Address, change: list[str]) -> None:
    version = fs("write", "in/x", "precious").stdout.decode().strip()
    command = [each.format(version=version) for each in change]
    done = fs(*command)
    why = "standard input is empty, so nothing was changed: use --empty if that is what you want"
    assert (done.returncode, one_line(done)) == (2, why)
    status, shown = typed(b"\x04", "fs", "--servers", str(alone), *command)
    assert status == 2
    assert why in shown
    assert fs("read", "in/x").stdout == b"precious"


@pytest.mark.parametrize("option", ["", "--empty"])
def test_an_empty_file_can_be_asked_for(fs: Run, option: str) -> None:
    fs("write", "in/x", "old")
    assert fs("write", "in/x", option).returncode == 0
    assert fs("read", "in/x").stdout == b""


def test_an_empty_file_needs_no_input(fs: Run, alone: Address) -> None:
    fs("write", "in/x", "old")
    servers = "--servers", str(alone)
    assert HINT not in typed(b"", "fs", *servers, "write", "in/x", "--empty")[1]
    assert redirected("<&-", "fileserver.cli.fs", *servers, "write", "in/y", "--empty").returncode == 0
    assert fs("read", "in/x").stdout == fs("read", "in/y").stdout == b""


def test_content_from_a_file(fs: Run, tmp_path: Path) -> None:
    path = tmp_path / "file"
    for content in (bytes(range(256)) * 9000, b""):
        path.write_bytes(content)
        assert fs("write", "in/x", "--file", path).returncode == 0
        assert fs("read", "in/x").stdout == content
    assert fs("write", "in/x", "--file", "-", content=b"input").returncode == 0
    assert fs("read", "in/x").stdout == b"input"


def test_a_file_that_cannot_be_read(fs: Run, tmp_path: Path) -> None:
    for path, status, why in ((tmp_path, 2, "Is a directory"), (tmp_path / "x", 1, "No such file or directory")):
        done = fs("write", "in/none", "--file", path)
        assert (done.returncode, one_line(done)) == (status, f"{path}: {why}")
    assert fs("write", "in/none", "text", "--file", tmp_path).returncode == 2
    assert fs("stat", "in/none").returncode == 1


def test_text_that_names_a_file(fs: Run, alone: Address, tmp_path: Path) -> None:
    """A person has usually meant the file, and a script its name."""
    path = tmp_path / "file"
    path.write_bytes(b"content")
    status, shown = typed(b"", "fs", "--servers", str(alone), "write", "in/x", str(path))
    assert status == 0
    assert f'storing the text "{path}"; to store the file of that name, use --file {path}\n' in shown
    done = fs("write", "in/x", path)
    assert (done.returncode, done.stderr) == (0, b"")
    assert fs("read", "in/x").stdout == bytes(path)
    assert fs("write", "in/x", tmp_path).stderr == b""


def test_text_that_names_the_local_counterpart_is_refused(fs: Run, tmp_path: Path) -> None:
    path = tmp_path / "my thesis"
    path.write_bytes(b"corrected")
    fs("write", "in/my thesis", "draft")
    done = fs("write", "in/my thesis", path)
    assert (done.returncode, f"--file '{path}'" in one_line(done)) == (2, True)
    assert fs("read", "in/my thesis").stdout == b"draft"
