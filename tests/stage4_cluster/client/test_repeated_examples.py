"""The guides' shell examples that change files can be interrupted between any two commands, and run again."""

import os
import re
import shlex
import shutil
import subprocess
import sys

import pytest

from fileserver.client import Client
from tests.support.clusters import ROOT
from tests.support.without_raft import server_without_raft

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not shutil.which("curl"), reason="curl isn't installed")]

EXAMPLES = [
    ("expiry.md", "signed-in"),
    ("expiry.md", "incr"),
    ("first-hour.md", "call the plumber"),
    ("fs.md", "incr"),
    ("http.md", "MOVE"),
    ("http.md", "cart: 1"),
    ("minio.md", "photos//avatars/"),
    ("sync.md", "cat.jpg"),
]


@pytest.mark.parametrize(("page", "text"), EXAMPLES)
def test_no_file_is_lost_or_made_permanent(page, text, tmp_path):
    blocks = re.findall(r"(?s)```sh\n(.*?)```", (ROOT / "docs" / page).read_text())
    lines = next(block for block in blocks if text in block).splitlines()
    (tmp_path / "photos").mkdir()
    for path in "report.pdf", "cat.jpg", "photos/dog.jpg":
        (tmp_path / path).write_text(path)

    with server_without_raft() as server, Client(server.servers) as client:
        fs = shlex.join([sys.executable, "-m", "fileserver", "fs", "--servers", *server.servers])

        def run(commands):
            """Return each file's path with whether it expires."""
            script = "\n".join(commands).replace("bin/fs", fs).replace("localhost:8180", server.url())
            environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "PYTHONPATH": str(ROOT)}
            subprocess.run(["bash", "-c", script], cwd=tmp_path, env=environment, timeout=120, check=False)
            return {(file.path, file.expires_in_seconds > 0) for file in client.list()}

        client.write("photos/avatars/1.png", "")
        files = run(lines)
        assert client.status()["version"] > 1, "the example has changed nothing"
        for count in range(1, len(lines)):
            later_files = run(lines[:count] + lines)
            assert files <= later_files, f"after an interruption at: {lines[count]}"
