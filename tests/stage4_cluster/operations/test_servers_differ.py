"""After a rolled-back disk, one server has a write that the others lack. The manual's procedure saves it."""

import re
import shlex
import shutil
from pathlib import Path
from urllib.request import urlopen

import pytest
import trio

from fileserver.client import Client
from raftnode.storage.clock_file import CLOCK_NAME, read_commit
from raftnode.storage.filesystem import OsFileSystem
from tests.support.clusters import (
    ROOT,
    MakeCluster,
    ProcessCluster,
    eventually,
    program_command,
    program_environment,
    run_program,
)
from tests.support.line_client import connected

ISOLATED = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child")


async def write_with(cluster: ProcessCluster, servers: tuple[int, int], *names: str) -> int:
    """Start two servers, let them acknowledge some files, and return their term."""
    leader = await cluster.start(*servers)
    async with connected(cluster.port(leader)) as client:
        for name in names:
            await client.write(name, b"acknowledged")
    return (await cluster.same_everywhere())["term"]


async def roll_back_server_2(cluster: ProcessCluster, images: Path, *, is_term_later: bool) -> None:
    """Leave server 1 stopped with the file ``lost``. Servers 2 and 3 run, and have other entries in its place."""
    await cluster.start()
    await cluster.same_everywhere()
    await cluster.stop(1, 2, 3)
    for server_id in cluster.ids:
        shutil.copytree(cluster.place(server_id), images / str(server_id))

    def roll_back(*server_ids: int) -> None:
        for server_id in server_ids:
            shutil.rmtree(cluster.place(server_id))
            shutil.copytree(images / str(server_id), cluster.place(server_id))

    if is_term_later:
        await write_with(cluster, (1, 2), "lost")
        committed = (await cluster.same_everywhere())["commit_index"]

        async def is_commit_saved() -> bool:
            if not (cluster.place(1) / CLOCK_NAME).exists():
                return False
            _, index = read_commit(OsFileSystem(), cluster.place(1))
            return index >= committed

        await eventually("server 1 saves its commit index", is_commit_saved)
        cluster.kill(1, 2)
        roll_back(2)
        await write_with(cluster, (2, 3))
        await cluster.stop(2, 3)
        await write_with(cluster, (2, 3), "a")
        return
    while True:
        first_term = await write_with(cluster, (1, 2), "lost")
        cluster.kill(1, 2)
        roll_back(2)
        if await write_with(cluster, (2, 3), "a", "b", "c") == first_term:
            return
        cluster.kill(2, 3)  # A split vote has taken another term.
        roll_back(1, 2, 3)


def saving_script(cluster: ProcessCluster, scratch: Path) -> str:
    """Return the manual's commands, changed as it says for a cluster that is configured by hand."""
    section = (ROOT / "docs/bad-day.md").read_text().partition("## Servers differ\n")[2]
    script = section.partition("```sh\n")[2].partition("```")[0]
    copy = scratch / "copy"
    for old, new in {
        "--yes /var/lib/quintet-copy": f"--yes {copy}/server-1",
        "--dir /var/lib/quintet-copy": f"--config {cluster.config_file} --id 1 --dir {copy}/server-1",
        "/var/lib/quintet-copy": str(copy),
        "/var/lib/quintet": str(scratch / "machine"),
        "/root": str(scratch),
        "quintet-fileserver": shlex.join(program_command("fileserver")),
        "quintet-fs": shlex.join(program_command("fs")),
    }.items():
        assert old in script
        script = script.replace(old, new)
    return script


@pytest.mark.linux("network namespaces")
@pytest.mark.parametrize("is_term_later", [False, True])
async def test_an_outvoted_server_stops_and_its_write_is_saved(
    make_cluster: MakeCluster, tmp_path: Path, is_term_later: bool
) -> None:
    if not shutil.which("ip") or (await trio.run_process([*ISOLATED, "true"], check=False)).returncode:
        pytest.skip("network namespaces aren't available")
    cluster = make_cluster(3)
    await roll_back_server_2(cluster, tmp_path / "images", is_term_later=is_term_later)
    address = f"127.0.0.1:{cluster.port(2)}"

    cluster.launch(1)
    assert await cluster.exit_status(1) == 1
    assert "may have acknowledged writes that the others lack" in cluster.log(1)
    health = run_program("fs", "--servers", address, "health")
    assert health.returncode == 4
    assert re.search("servers 1 and [23] have different logs", health.stdout)
    ready = await trio.to_thread.run_sync(urlopen, f"http://127.0.0.1:{cluster.port(2) + 100}/readyz")
    with ready:
        assert ready.status == 200
    cluster.launch(1)
    assert await cluster.exit_status(1) == 1

    shutil.copytree(cluster.place(1), tmp_path / "machine" / "server-1")
    script = saving_script(cluster, tmp_path)
    await trio.run_process([*ISOLATED, "sh", "-ec", script], env=program_environment())
    restored = run_program(
        "fs", "--servers", address, "restore", tmp_path / "outvoted.backup", "--only", "lost", "--exact"
    )
    assert restored.returncode == 0, restored.stderr

    cluster.place(1).rename(tmp_path / "moved-away")
    await cluster.start(1)

    async def do_all_agree() -> bool:
        statuses = await cluster.statuses()
        return bool(statuses) and not any(each["differing"] for each in statuses.values())

    await eventually("the problem ends", do_all_agree)
    with Client(f"127.0.0.1:{cluster.port(1)}") as client:
        assert {client.read(name).text for name in ("lost", "a")} == {"acknowledged"}
