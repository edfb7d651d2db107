"""The guides' shell examples that change files can be interrupted between any two commands, and run again.

They leave the reader's own files alone, even if the cluster refuses every request.
"""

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
    ("http.md", "MOVE"),
    ("http.md", "cart: 1"),
    ("minio-migration.md", "photos//avatars/"),
    ("sync.md", "cat.jpg"),
]
LOCAL_FILES = ["report.pdf", "cat.jpg", "photos/dog.jpg"]


@pytest.mark.parametrize(("page", "text"), EXAMPLES)
def test_no_file_is_lost_or_made_permanent(page, text, tmp_path):
    blocks = re.findall(r"(?s)```sh\n(.*?)```", (ROOT / "docs" / page).read_text())
    lines = next(block for block in blocks if text in block).splitlines()
    (tmp_path / "photos").mkdir()
    for path in LOCAL_FILES:
        (tmp_path / path).write_text(path)

    with server_without_raft() as server, Client(server.servers) as client:
        fs = shlex.join([sys.executable, "-m", "fileserver", "fs", "--servers", *server.servers])

        def localized(commands):
            return re.sub("bin/fs|quintet-fs", fs, "\n".join(commands)).replace("localhost:8180", server.url())

        def run(commands):
            """Return each file's path with whether it expires."""
            run_in(tmp_path, localized(commands))
            return {(file.path, file.expires_in_seconds > 0) for file in client.list()}

        client.write("photos/avatars/1.png", "")
        files = run(lines)
        assert client.status()["version"] > 1, "the example has changed nothing"
        for count in range(1, len(lines)):
            later_files = run(lines[:count] + lines)
            assert files <= later_files, f"after an interruption at: {lines[count]}"

        with Client(server.servers, auth=("root", client.users.add("root", admin=[""]))) as admin:
            admin.users.remove("anyone")
        run_in(tmp_path, localized(lines))
    assert [(tmp_path / path).read_text() for path in LOCAL_FILES] == LOCAL_FILES


def run_in(directory, script):
    environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "PYTHONPATH": str(ROOT)}
    subprocess.run(["bash", "-c", script], cwd=directory, env=environment, timeout=120, check=False)


def test_setting_up_a_volume_again_keeps_its_token_and_the_users_edits(tmp_path):
    lines = re.findall(r"(?m)^#   (.*)", (ROOT / "deploy/compose/volume.yml").read_text())
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    with server_without_raft() as server, Client(server.servers) as client:
        fs = shlex.join([sys.executable, "-m", "fileserver", "fs", "--servers", *server.servers])
        script = "\n".join(line for line in lines if "docker" not in line or "users add" in line)
        admin_token = client.users.add("root", admin=[""])
        as_admin = f"QUINTET_TOKEN={admin_token} {fs} --user root"
        script = script.replace("docker compose exec -T quintet-1 quintet-fs", as_admin)
        run_in(tmp_path, script)
        token = (tmp_path / "shop/token").read_text()
        assert token.strip()
        (tmp_path / "shop/compose.yml").write_text("edited")
        run_in(tmp_path, script)
    assert (tmp_path / "shop/token").read_text() == token
    assert (tmp_path / "shop/compose.yml").read_text() == "edited"


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl isn't installed")
def test_the_secret_is_added_once_and_spares_an_unterminated_line(tmp_path):
    (line,) = re.findall(r".*>>\.env\n", (ROOT / "docs/minio.md").read_text())
    (tmp_path / ".env").write_text("OLD_S3_SECRET=x")
    run_in(tmp_path, line * 2)
    assert re.fullmatch(r"OLD_S3_SECRET=x\nS3_SECRET=\w{40}\n", (tmp_path / ".env").read_text())
