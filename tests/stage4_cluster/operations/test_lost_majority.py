"""A new cluster of one server's files, after the others are lost for good."""

from __future__ import annotations

import json
import shutil

from tests.support.clusters import RARE_ELECTIONS, MakeCluster, eventually, run_program
from tests.support.line_client import connected
from tests.support.operations.members import change, pairs, voters_are


async def test_one_server_goes_on_alone_and_others_join_it(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **RARE_ELECTIONS)
    leader = await cluster.start()
    survivor, other = (server for server in cluster.ids if server != leader)
    async with connected(cluster.port(leader)) as client:
        version = await client.write("precious", b"acknowledged")
    first_id = (await cluster.same_everywhere())["cluster_id"]
    cluster.kill(survivor)
    recover = "fileserver", "recover", "--yes", cluster.place(survivor)
    refused = run_program(*recover)
    assert refused.returncode == 2
    assert f"the cluster works without server {survivor}: server {leader} leads it" in refused.stderr
    cluster.kill(leader, other)

    done = run_program(*recover)
    assert done.returncode == 0, done.stderr
    assert "files: 1," in done.stdout
    assert await cluster.start(survivor) == survivor
    async with connected(cluster.port(survivor)) as client:
        file = await client.read("precious")
        assert file is not None
        assert (file.version, file.content) == (version, b"acknowledged")
        assert await client.write("new", b"") > version + 10**12

    refused = run_program("fileserver", "recover", "--yes", cluster.place(other))
    assert refused.returncode == 2
    assert f"Server {other} isn't a member any more: move its directory away" in refused.stderr

    cluster.expect_end(other)
    cluster.launch(other)  # with its old files
    assert await cluster.exit_status(other) == 1
    assert "`recover` has replaced this server's cluster" in cluster.log(other)
    await voters_are(cluster, survivor, survivor)()
    shutil.rmtree(cluster.place(other))
    earlier_members = (cluster.place(survivor) / "members.json").read_bytes()
    change(cluster, (survivor,), "add", *pairs(cluster, other))
    config = json.loads(cluster.config_file.read_bytes())
    config["servers"] = [server for server in config["servers"] if server["id"] == survivor]
    cluster.config_file.write_text(json.dumps(config))
    cluster.launch(other)
    await eventually("the empty server has a vote", voters_are(cluster, survivor, *sorted((survivor, other))))
    second_id = (await cluster.same_everywhere())["cluster_id"]
    assert (await cluster.status(other))["predecessors"] == [first_id]

    cluster.kill(survivor, other)
    (cluster.place(other) / "members.json").write_bytes(earlier_members)  # As if it had died just after it had joined.
    assert run_program("fileserver", "recover", "--yes", cluster.place(other)).returncode == 0
    await cluster.start(other)
    assert (await cluster.status(other))["predecessors"] == [second_id, first_id]
    for server in (leader, survivor):  # One of each earlier cluster.
        cluster.expect_end(server)
        cluster.launch(server)
        assert await cluster.exit_status(server) == 1
        assert (cluster.place(server) / "replaced").exists()
