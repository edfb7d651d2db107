"""The sessions in docs/files.md, docs/fs.md and docs/sync.md show what the commands really print."""

import re
import shlex
from pathlib import Path

import pytest

pytestmark = pytest.mark.full
DOCS = Path(__file__).parents[3] / "docs"


@pytest.mark.parametrize("page", ["sync.md"])
def test_the_page_shows_the_real_output(page, fs, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("photos").mkdir()
    Path("photos/cat.jpg").write_bytes(bytes(48_213))
    Path("photos/dog.jpg").write_bytes(bytes(51_877))
    (session,) = re.findall(r"(?s)```console\n(.*?)```", (DOCS / page).read_text())
    steps = session.split("$ quintet-fs ")[1:]
    assert steps
    for step in steps:
        command, _, expected = step.partition("\n")
        done = fs(*shlex.split(command))
        assert (done.stdout + done.stderr).decode().splitlines() == expected.splitlines()


@pytest.mark.parametrize("page", ["files.md", "fs.md"])
def test_the_sessions_of_a_guide_continue_each_other(page, fs):
    sessions = re.findall(r"(?s)```console\n(.*?)```", (DOCS / page).read_text())
    steps = "".join(sessions).split("$ quintet-fs ")[1:]
    assert steps
    for step in steps:
        command, _, expected = step.partition("\n")
        done = fs(*shlex.split(command.removesuffix(" | cat")))  # The output already goes into a pipe.
        assert (done.stdout + done.stderr).decode().splitlines() == expected.splitlines()
