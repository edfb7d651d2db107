"""Builds a Go program with a copy of ``quintet.go``, as its users would."""

import os
import shutil
import subprocess

import pytest

from tests.support.clusters import ROOT

needs_go = pytest.mark.skipif(not shutil.which("go"), reason="go isn't installed")


def build_go(directory, source):
    """Return the path of the executable."""
    (directory / "quintet").mkdir(parents=True)
    shutil.copy(ROOT / "docs/examples/quintet.go", directory / "quintet")
    (directory / "go.mod").write_text("module shop\n\ngo 1.19\n")
    (directory / "main.go").write_text(source)
    subprocess.run(["go", "build", "-buildvcs=false"], cwd=directory, env=os.environ | {"GOPROXY": "off"}, check=True)
    return directory / "shop"
