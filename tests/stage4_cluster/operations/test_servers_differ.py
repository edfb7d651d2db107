"""After a rolled-back disk, one server has a write that the others lack. The manual's procedure saves it."""

import re
import shlex
import shutil
import subprocess
from pathlib import Path
from urllib.request import urlopen

import pytest
import trio

from fileserver.client import Client
from raftnode.storage.clock_file import CLOCK_NAME, read_commit
from raftnode.storage.filesystem import OsFileSystem
from tests.support.clusters import (
    MakeCluster,
    ProcessCluster,
    eventually,
    program_command,
    program_environment,
    run_program,
)
from tests.support.deployment.manual import blocks
from tests.support.line_client import connected
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Machine, Site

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


def saving_script(scratch: Path, directory: Path, changes: dict[str, str]) -> str:
    """Return the manual's commands for a server's directory, with these changes and with paths in ``scratch``."""
    (script,) = blocks("bad-day.md", "Servers differ")
    for old, new in {
        **changes,
        "/var/lib/quintet-copy": str(scratch / "copy"),
        "/var/lib/quintet": str(directory),
        "/root/outvoted": str(scratch / "outvoted"),
        "quintet-fileserver": shlex.join(program_command("fileserver")),
        "quintet-fs": shlex.join(program_command("fs")),
    }.items():
        assert old in script
        script = script.replace(old, new)
    return script


@pytest.fixture
def network_namespaces() -> None:
    if not shutil.which("ip") or subprocess.run([*ISOLATED, "true"], check=False).returncode:
        pytest.skip("network namespaces aren't available")


@pytest.mark.linux("network namespaces")
@pytest.mark.usefixtures("network_namespaces")
@pytest.mark.parametrize("is_term_later", [False, True])
async def test_an_outvoted_server_stops_and_its_write_is_saved(
    make_cluster: MakeCluster, tmp_path: Path, is_term_later: bool
) -> None:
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
    copy = tmp_path / "copy/server-1"
    by_hand = {
        "--yes /var/lib/quintet-copy": f"--yes {copy}",
        "--dir /var/lib/quintet-copy": f"--config {cluster.config_file} --id 1 --dir {copy}",
    }
    script = saving_script(tmp_path, tmp_path / "machine", by_hand)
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


def write_through(site: Site, machines: list[Machine], name: str) -> dict:
    """Start some servers, and let them acknowledge a file. Return the first one's status once it has the file."""
    for machine in machines:
        machine.start()
    with site.admin(*machines) as client:
        client.write(name, "acknowledged")
    with site.admin(machines[0]) as client:
        client.read(name)
        return client.status()


def found_three(site: Site, host: str) -> list[Machine]:
    machines = site.machines[:3]
    for machine in machines:
        machine.address = f"{host}:{machine.port}"
    site.found("--host", host).start()
    for machine in machines[1:]:
        assert machine.prepare("join", site.join_token, "--host", host).returncode == 0
        machine.start()
    for machine in machines:
        machine.wait_for_voters(1, 2, 3)
    return machines


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.linux("network namespaces")
@pytest.mark.usefixtures("network_namespaces")
def test_the_procedure_works_in_a_cluster_from_init_and_join(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", "/dev/null")  # As for services, programs find no other machine's server.
    host = "127.0.0.2"
    with Site(tmp_path) as site:
        first, second, third = machines = found_three(site, host)
        for machine in machines:
            machine.kill()
        shutil.copytree(second.directory, tmp_path / "image")
        before = write_through(site, [first, second], "lost")
        data = first.directory / "server-1"
        until(lambda: read_commit(OsFileSystem(), data)[1] >= before["commit_index"], PATIENCE_SECONDS)
        first.kill()
        second.kill()
        shutil.rmtree(second.directory)
        shutil.copytree(tmp_path / "image", second.directory)
        while write_through(site, [second, third], "a")["term"] <= before["term"]:
            second.kill()
            third.kill()

        stopped = run_program("fileserver", "--dir", first.directory)
        assert (stopped.returncode, '"Servers differ"' in stopped.stderr) == (1, True), stopped.stderr
        # Like a real machine's address, the host doesn't exist in the new network namespace.
        without_host = {"lo up\n": "lo up\nip route del local 127.0.0.0/8 dev lo table local\n"}
        script = saving_script(tmp_path, first.directory, without_host)
        subprocess.run([*ISOLATED, "sh", "-ec", script], env=program_environment(), check=True, timeout=60)
        restored = site.fs(second, "restore", str(tmp_path / "outvoted.backup"), "--only", "lost", "--exact")
        assert restored.returncode == 0, restored.stderr

        subprocess.run('mv * "$(mktemp -d .old-XXXX)"', shell=True, cwd=first.directory, check=True)
        joined = first.prepare("join", site.invite(second), "--replace", "1", "--host", host)
        assert joined.returncode == 0, joined.stderr
        first.start()
        health = first.operate("health", "--wait", "1m")
        assert health.returncode == 0, health.stdout
        with site.admin(first) as client:
            assert {client.read(name).text for name in ("lost", "a")} == {"acknowledged"}
