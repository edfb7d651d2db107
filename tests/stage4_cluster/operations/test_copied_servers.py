"""Copied directories next to a running cluster, and the manual's drill, staging copy and VM rollback."""

import json
import re
import shutil

import pytest
import trio

from fileserver.client import Client
from tests.support.clusters import ROOT, eventually, run_program

pytestmark = pytest.mark.slow


def address(cluster, server=1):
    return f"127.0.0.1:{cluster.port(server)}"


def fs(cluster, *arguments, server=1):
    done = run_program("fs", "--servers", address(cluster, server), *arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def blocks_under(page, heading):
    section = (ROOT / "docs" / page).read_text().partition(f"## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"(?s)```sh\n(.*?)\n```", section)


async def follow(cluster, block):
    """Run commands on the machine of server 1, with the test in the place of systemd."""
    block = block.replace("/var/lib/quintet", str(cluster.place(1)))
    for line in block.replace("/backups", str(cluster.directory.parent)).splitlines():
        match line.split():
            case ["sudo", "systemctl", "stop", "quintet"]:
                await cluster.stop(*cluster.running)
            case ["sudo", "systemctl", "start", "quintet"]:
                await cluster.start(1)
            case ["sudo", "quintet-fileserver", *arguments]:
                done = run_program("fileserver", *arguments)
                assert done.returncode == 0, done.stderr
            case ["quintet-fs", *arguments] | ["sudo", "quintet-fs", "--user", "operator", *arguments]:
                fs(cluster, *arguments)
            case _:
                pytest.fail(f"unknown command: {line}")


async def production_and_copy(make_cluster):
    """Return a running cluster, and a stopped copy of its server 1 that has changed only its own addresses."""
    production = make_cluster(3)
    copy = make_cluster(1)
    await production.start()
    fs(production, "write", "order", "real")
    await production.stop(1)
    shutil.copytree(production.place(1), copy.place(1))
    await production.start(1)
    config = json.loads(production.config_file.read_text())
    config["servers"][0] = json.loads(copy.config_file.read_text())["servers"][0]
    copy.config_file.write_text(json.dumps(config))
    return production, copy


async def until_reported(production):
    async def is_reported():
        status = await production.status(2)
        return bool(status and status["duplicates"])

    await eventually("the copy is reported", is_reported)


async def test_a_clone_stays_refused_when_everything_restarts(make_cluster):
    production, clone = await production_and_copy(make_cluster)
    clone.launch(1)
    await eventually("the clone is marked", trio.Path(clone.place(1) / "duplicate").exists)
    await until_reported(production)
    assert "server 1 runs twice" in fs(production, "health", "--wait", "30s")
    clone.kill(1)
    production.kill(1, 2, 3)
    clone.launch(1)
    await production.start(2, 3)
    await until_reported(production)
    assert address(clone) not in fs(production, "members", server=2)
    await production.start(1)
    fs(production, "write", "order", "later")


async def test_a_drill_that_reaches_production_during_a_restart(make_cluster):
    production, drill = await production_and_copy(make_cluster)
    fs(production, "health", "--wait", "30s")
    fs(production, "leader", "--to", "1")
    refused = run_program("fileserver", "recover", "--yes", drill.place(1))
    assert refused.returncode == 2
    assert "server 1 is running in it" in refused.stderr

    production.kill(1, 2, 3)  # To the drill, this looks like an isolated network.
    await follow(drill, *blocks_under("drills.md", "Rehearsing a recovery"))
    assert fs(drill, "read", "order") == "real"
    await production.start()
    fs(production, "health", "--wait", "30s")
    await production.stop(1)
    fs(drill, "members", "add", "2", address(production, 2), "--no-vote")
    await until_reported(production)
    await production.start(1)
    await eventually("the drill is recorded", trio.Path(production.place(2) / "drills").exists)

    production.kill(1, 2, 3)
    await production.start(2, 3)
    await until_reported(production)
    fs(production, "write", "order", "later", server=2)


async def test_a_staging_copy_is_independent(make_cluster):
    production = make_cluster(1)
    staging = make_cluster(1)
    await production.start()
    await staging.start()
    fs(production, "write", "order", "real")
    back_up, restore = blocks_under("drills.md", "Creating a staging copy")
    await follow(production, back_up)
    await follow(staging, restore)
    assert fs(staging, "read", "order") == "real"
    fs(staging, "write", "order", "test")
    assert fs(production, "read", "order") == "real"


async def test_each_rollback_resets_clients_and_reuses_no_version(make_cluster, tmp_path):
    cluster = make_cluster(1)
    await cluster.start()
    fs(cluster, "write", "order", "old")
    await cluster.stop(1)
    shutil.copytree(cluster.place(1), tmp_path / "snapshot")
    await cluster.start(1)
    with Client(address(cluster)) as client:
        for _ in range(2):
            lost_version = client.write("order", b"lost")
            with client.watch("order") as watch:
                cluster.kill(1)
                shutil.rmtree(cluster.place(1))
                shutil.copytree(tmp_path / "snapshot", cluster.place(1))
                await follow(cluster, blocks_under("bad-day.md", "Rolling back a VM")[-1])
                assert watch.wait(30).what == "reset"
            assert client.read("order").content == b"old"
            assert client.write("other", b"") > lost_version
