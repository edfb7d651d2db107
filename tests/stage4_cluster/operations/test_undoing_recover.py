"""A mistaken ``recover`` on a cluster with a past, undone with the lines of the manual."""

import re
import shlex
import socket
import subprocess

import pytest

from tests.support.clusters import ROOT

SURVIVOR, OLD = 3, (2, 4)


def blocks_of_the_manual():
    text = (ROOT / "docs/reference/recovering.md").read_text().partition("## Undoing a mistaken recover")[2]
    return [[line.strip() for line in block.splitlines()] for block in re.findall(r"(?s)```sh\n(.*?)\n *```", text)]


async def follow(aged, server, lines, backups):
    """Run lines on a server's machine, with the test in the place of systemd. Return what ``quintet-fs`` prints."""
    output = ""
    for line in lines:
        line = re.sub(r"/var/lib/quintet/server-\d", str(aged.place(server)), line.replace("/backups", str(backups)))
        if line == "sudo systemctl stop quintet":
            await aged.stop(server)
        elif line == "sudo systemctl start quintet":
            aged.launch(server)
        elif line.startswith("quintet-fs "):
            done = aged.run(server, line.removeprefix("quintet-"))
            assert done.returncode == 0 or "--dry-run" in line, done.stderr  # A dry run fails if a file differs.
            output += done.stdout + done.stderr
        else:
            subprocess.run(shlex.split(line.removeprefix("sudo ")), check=True)  # noqa: ASYNC221
    return output


async def stop_by_themselves(aged):
    for server in OLD:
        aged.expect_end(server)
    aged.launch(*OLD)
    for server in OLD:
        assert await aged.exit_status(server) == 1
        last_line = (aged.place(server) / "output").read_text().splitlines()[-1]
        assert f"delete {aged.place(server) / 'replaced'} and start this server" in last_line
        for offset in (0, 100, 300, 1000):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("127.0.0.1", aged.port(server) + offset)).close()


@pytest.mark.slow
async def test_the_old_cluster_loses_nothing_and_the_new_ones_changes_are_saved(aged, tmp_path):
    old_id = (await aged.status(SURVIVOR))["cluster_id"]
    await aged.stop(SURVIVOR)
    with aged.client(OLD[0]) as client:
        client.write("shop/order", b"only the old majority has this")
    aged.kill(*OLD)
    assert aged.run(SURVIVOR, f"fileserver recover --yes {aged.place(SURVIVOR)}").returncode == 0
    await aged.start(SURVIVOR)
    assert (await aged.status(SURVIVOR))["predecessors"] == [old_id]
    with aged.client(SURVIVOR) as client:
        client.write("shop/order", b"only the new cluster has this")

    await stop_by_themselves(aged)
    await aged.stop(SURVIVOR)
    await stop_by_themselves(aged)  # Even without their successor.
    assert aged.run(OLD[0], f"fileserver check {aged.place(OLD[0])}").returncode == 0
    refused = aged.run(OLD[0], f"fileserver recover --yes {aged.place(OLD[0])}")
    assert (refused.returncode, "`recover` has replaced" in refused.stderr) == (2, True)
    await aged.start(SURVIVOR)

    save, put_away, resume, rejoin, bring_back = blocks_of_the_manual()
    await follow(aged, SURVIVOR, save + put_away, tmp_path)
    for server in OLD:
        await follow(aged, server, resume, tmp_path)
    await aged.leader()
    await follow(aged, SURVIVOR, rejoin, tmp_path)
    assert "shop/order: not restored, because a different file" in await follow(aged, SURVIVOR, bring_back, tmp_path)

    with aged.client(SURVIVOR) as client:
        assert client.read("shop/order").content == b"only the old majority has this"
        assert client.read("after-recover/order").content == b"only the new cluster has this"
        assert (client.status()["cluster_id"], client.status()["predecessors"]) == (old_id, [])
