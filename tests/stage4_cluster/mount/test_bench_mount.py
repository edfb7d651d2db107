"""``bin/bench mount``, without SeaweedFS."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

import pytest

from lab.bench.measurements.mount import CASES, WEED
from tests.support.programs import program


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("git") is None, reason="git isn't installed")
def test_every_case_is_measured_and_no_mount_is_left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    places = [each for each in os.get_exec_path() if shutil.which(WEED, path=each) is None]
    monkeypatch.setenv("PATH", os.pathsep.join(places))
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    done = program("bench", "mount", "--count", "3", "--rounds", "1", "--write", tmp_path / "page.md")
    assert done.returncode == 0, done.stderr
    for title, _ in CASES.values():
        assert re.search(rf"^\| {title} \| [\d,]+ \| [\d,]+ \|$", (tmp_path / "page.md").read_text(), re.MULTILINE)
    assert os.listdir(tmp_path) == ["page.md"]
