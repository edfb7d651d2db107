"""The parts of ``bin/install`` that need no package index. ``test_installation.py`` runs all of it."""

import subprocess
from pathlib import Path

import pytest

from bin._install import remove_unused
from tests.support.clusters import ROOT
from tests.support.processes import Process


def test_releases_stay_while_they_are_in_use(tmp_path: Path) -> None:
    """A server starts its gateway and imports modules long after its own start."""
    for name in ("old", "old-but-running", "previous", "new"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "pyvenv.cfg").touch()
    (tmp_path / "notes").mkdir()
    command = [tmp_path / "old-but-running/bin/python", "-c", "echo; read -r line"]
    with Process(command, executable="sh", stdin=subprocess.PIPE, stdout=subprocess.PIPE) as running:
        running.stdout.readline()
        remove_unused(tmp_path, {tmp_path / "previous", tmp_path / "new"})
    assert {path.name for path in tmp_path.iterdir()} == {"old-but-running", "previous", "new", "notes"}


@pytest.mark.parametrize(("prefix", "expected"), [("", "the path is empty"), ("file/opt", "Not a directory")])
def test_an_unusable_prefix(tmp_path: Path, prefix: str, expected: str) -> None:
    (tmp_path / "file").touch()
    command = [ROOT / "bin/install", "--prefix", prefix, "--bin", "bin"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert expected in done.stderr.splitlines()[-1]
    assert [path.name for path in tmp_path.iterdir()] == ["file"]
