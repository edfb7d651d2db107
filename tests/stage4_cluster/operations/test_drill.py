"""The drill: a cluster with a past is destroyed, and a new one takes over from a restic repository, by the manual."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import stat
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from fileserver.client import Client
from tests.support.accounts import lines_without_uses
from tests.support.aged_cluster import FILES, RESTARTED, SERVERS, AgedCluster
from tests.support.clusters import MakeCluster, ProcessCluster, noise, program_command, program_environment
from tests.support.deployment.manual import local_restic_recipe
from tests.support.mounts import Mounted, require_mounts, time_limit

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(280),
    pytest.mark.skipif(not shutil.which("restic"), reason="restic isn't installed"),
]
PHOTO = noise(1, 9 << 20)
"""Large enough for a multipart upload."""


class Site:
    """A cluster, as the machine of a user sees it."""

    def __init__(self, home: Path, port: int, ca: Path | None = None) -> None:
        self.home, self.port, self.ca = home, port, ca
        self.address = f"127.0.0.1:{port}"

    def environment(self, user: tuple[str, str] | None) -> dict[str, str]:
        variables = {"QUINTET_SERVERS": self.address, "XDG_STATE_HOME": "/dev/null"}
        variables |= {"QUINTET_CA": str(self.ca)} if self.ca else {}
        variables |= {"QUINTET_USER": user[0], "QUINTET_TOKEN": user[1]} if user else {}
        return program_environment() | variables

    def run(self, user: tuple[str, str] | None, lines: str, status: int = 0) -> str:
        lines = lines.replace("/backups/", f"{self.home}/backups/").replace(
            "quintet-fs", shlex.join(program_command("fs"))
        )
        done = subprocess.run(
            ["sh", "-ec", lines], env=self.environment(user), cwd=self.home, capture_output=True, text=True, check=False
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def s3(self, user: str, key: str) -> closing[Any]:
        endpoint = f"{'https' if self.ca else 'http'}://127.0.0.1:{self.port + 300}"
        keys = {"aws_access_key_id": user, "aws_secret_access_key": key}
        options = {"config": Config(proxies={}), "verify": self.ca and str(self.ca)}
        return closing(boto3.client("s3", "us-east-1", endpoint_url=endpoint, **options, **keys))

    @contextmanager
    def mounted(self, user: tuple[str, str]) -> Iterator[Path]:
        with Mounted([self.address], self.home / "mnt", "shop/", env=self.environment(user)) as mount:
            mount.ready()
            with time_limit():
                yield mount.path


def give_s3_ports(cluster: ProcessCluster) -> None:
    document = json.loads(cluster.config_file.read_text())
    for server in document["servers"]:
        server["s3"] = f"127.0.0.1:{cluster.port(server['id']) + 300}"
    cluster.config_file.write_text(json.dumps(document))


def seen_in(directory: Path) -> dict[str, tuple[object, ...]]:
    """Return what programs see of the files in a mount."""
    seen = {}
    for path in directory.rglob("*"):
        found = path.lstat()
        if stat.S_ISDIR(found.st_mode):
            seen[str(path)] = (found.st_mode,)
        else:
            content = os.readlink(path) if path.is_symlink() else path.read_bytes()
            seen[str(path)] = found.st_mode, found.st_uid, found.st_mtime_ns, content
    return seen


def objects_in(s3: Any) -> list[object]:
    versions = s3.list_object_versions(Bucket="media")["Versions"]
    fetched = [s3.get_object(Bucket="media", Key=it["Key"], VersionId=it["VersionId"]) for it in versions]
    return [versions, [(it["Body"].read(), it["Metadata"], it["ContentType"]) for it in fetched]]


async def test_a_destroyed_cluster_comes_back_from_restic(
    lasting_aged_cluster: AgedCluster, make_cluster: MakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require_mounts()
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    aged = lasting_aged_cluster
    await aged.stop(RESTARTED)
    aged.configure(*SERVERS.values())
    give_s3_ports(aged)
    await aged.start(RESTARTED)
    old, root = Site(tmp_path, aged.port(RESTARTED), aged.certificates / "ca.pem"), ("root", aged.token)
    anna = "anna", old.run(root, "quintet-fs users add anna --write shop/ --write media/").strip()
    job = "backup", old.run(root, "quintet-fs users add backup --backup-keys").strip()
    key, roots_key = (old.run(root, f"quintet-fs users key {name}").strip() for name in ("anna", "root"))
    old.run(root, "quintet-fs quota media/ --files 100")
    with old.s3("root", roots_key) as s3:
        s3.create_bucket(Bucket="media")
        s3.put_bucket_versioning(Bucket="media", VersioningConfiguration={"Status": "Enabled"})
    with old.s3("anna", key) as s3:
        s3.put_object(Bucket="media", Key="a photo", Body=b"draft", Metadata={"by": "anna"}, ContentType="image/png")
        (tmp_path / "photo").write_bytes(PHOTO)
        s3.upload_file(str(tmp_path / "photo"), "media", "a photo")
        objects = objects_in(s3)
    with old.mounted(anna) as shop:
        (shop / "tools").mkdir(0o700)
        (shop / "tools/open").write_text("#!/bin/sh\n")
        (shop / "tools/open").chmod(0o750)
        (shop / "current").symlink_to("prices.json")
    with old.mounted(anna) as shop:
        good = seen_in(shop)
    instant = old.run(root, "quintet-fs write mark x").strip()
    creating, saving, restoring = local_restic_recipe(tmp_path)
    saving = saving.replace("--then", "--with-keys --then")
    old.run(job, creating + saving)
    old.run(anna, "quintet-fs rm -r shop/tools/; quintet-fs rm shop/video; quintet-fs write shop/prices.json wrong")
    with old.mounted(anna) as shop:
        last = seen_in(shop)
    old.run(job, saving)
    queries = "quintet-fs users; quintet-fs quota; quintet-fs list media/; quintet-fs versions shop/prices.json"
    answers = lines_without_uses(old.run(root, queries))

    aged.kill(*aged.running)
    for place in (*aged.directory.glob("server-*"), aged.certificates, tmp_path / "backups", tmp_path / "cache"):
        shutil.rmtree(place)

    cluster = make_cluster(3)
    give_s3_ports(cluster)
    await cluster.start()
    new = Site(tmp_path, cluster.port(1))
    new.run(None, restoring)
    assert lines_without_uses(new.run(root, queries)) == answers
    for user in (None, job, ("anna", "wrong")):
        new.run(user, "quintet-fs write shop/x x", status=2)
    new.run(anna, "quintet-fs read mark", status=2)
    with new.s3("anna", key) as s3:
        assert objects_in(s3) == objects
        s3.put_object(Bucket="media", Key="later", Body=b"x")
    with new.mounted(anna) as shop:
        assert seen_in(shop) == last != good
    new.run(anna, f"quintet-fs revert -r shop/ --at {instant}")
    with new.mounted(anna) as shop:
        assert {path: (it[0], it[-1]) for path, it in seen_in(shop).items()} == {
            path: (it[0], it[-1]) for path, it in good.items()
        }
        (shop / "tools/close").write_text("later")
    new.run(anna, "quintet-fs rm shop/prices.json")
    new.run(anna, "quintet-fs restore /backups/recovered --only shop/prices.json --exact --into shop/wrong.json")
    new.run(job, saving)
    with Client(new.address, auth=anna) as client:
        found = [client.read(f"shop/{name}").content for name in ("video", "tools/close", "wrong.json")]
    assert found == [FILES["shop/video"], b"later", b"wrong"]
