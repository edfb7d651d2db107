"""A clone by Git for Windows has to work under WSL."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.runner import ROOT


@pytest.mark.skipif(not shutil.which("git"), reason="git isn't installed")
def test_git_for_windows_checks_files_out_unchanged(tmp_path: Path) -> None:
    originals = [ROOT / name for name in (".gitattributes", "bin/_bootstrap", "README.md", "docs/images/page.png")]
    for each in originals:
        shutil.copy(each, tmp_path)
    environment = {"PATH": os.environ["PATH"]}  # In a hook, Git's variables would point to the real repository.
    for command in (["init"], ["add", "."], ["checkout-index", "--all", "--prefix=clone/"]):
        subprocess.run(["git", "-c", "core.autocrlf=true", *command], cwd=tmp_path, env=environment, check=True)
    for each in originals:
        assert (tmp_path / "clone" / each.name).read_bytes() == each.read_bytes()
