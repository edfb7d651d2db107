"""Undoing a mistake on a mount, on a cluster with the defaults."""

from __future__ import annotations

import os
import stat
import subprocess
from pathlib import Path

from fileserver import testing
from fileserver.client import Client
from tests.support.clusters import noise
from tests.support.mounts import MakeMount, until
from tests.support.programs import invoke


def described(top: Path) -> dict[Path, tuple[int, object]]:
    def content_of(path: Path) -> object:
        if path.is_symlink():
            return path.readlink()
        return None if path.is_dir() else path.read_bytes()

    return {path: (stat.S_IMODE(path.lstat().st_mode), content_of(path)) for path in top.rglob("*")}


def test_a_deleted_folder_comes_back_without_a_rule(cluster: testing.Cluster, make_mount: MakeMount) -> None:
    top = make_mount().ready().path
    (top / "photos/2026/empty").mkdir(parents=True)
    (top / "photos/2026").chmod(0o750)
    # The video is larger than the history.
    for name, content in {"note": b"text", "2026/cat.jpg": noise(1, 200_000), "video": noise(2, 1 << 20) * 70}.items():
        (top / "photos" / name).write_bytes(content)
    (top / "photos/note").chmod(0o600)
    (top / "photos/latest").symlink_to("2026/cat.jpg")
    before = described(top)
    with Client(cluster.servers) as client:
        since = client.status()["version"] + 1

    subprocess.run(["rm", "-r", top / "photos"], check=True)
    assert os.listdir(top) == []
    done = invoke("fs", "--servers", cluster.servers[0], "undo", "photos/", "--since", str(since), "--only-deletes")
    assert done.returncode == 0, done.stderr
    until(lambda: described(top) == before)
