"""``--check-config`` under sudo uses the rights of the directory's owner."""

from __future__ import annotations

import os
import shlex
import subprocess
import tempfile
from pathlib import Path

import pytest

from fileserver.platforms.owners import hand_tree_to
from tests.support.prepared_servers import Site
from tests.support.programs import invoke


@pytest.mark.full
@pytest.mark.skipif(os.geteuid() != 0, reason="this needs root")
def test_roots_files_fail_the_check_until_its_advice_is_followed():
    # Only root can enter pytest's directories.
    with tempfile.TemporaryDirectory(dir="/tmp") as top, Site(Path(top)) as site:
        directory = site.found().directory
        hand_tree_to(54321, 54321, directory)
        check = "fileserver", "--dir", directory, "--check-config"
        assert f"let that user enter {top}" in os.fsdecode(invoke(*check).stderr)
        Path(top).chmod(0o755)
        for path, mode in ((directory / "ca.key", 0o600), (directory / "server-1", 0o755)):
            os.chown(path, 0, 0)
            path.chmod(mode)
            done = invoke(*check)
            _sudo, *advice = shlex.split(os.fsdecode(done.stderr).split("`")[1])
            assert (done.returncode, advice) == (2, ["chown", "54321", str(path)])
            subprocess.run(advice, check=True)
        assert invoke(*check).returncode == 0
