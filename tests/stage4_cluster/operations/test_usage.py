"""Where the disk has gone, and the metrics of quotas, rules and users."""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from fileserver.client import Client
from tests.support.clusters import MakeCluster, eventually, noise, run_program
from tests.support.line_client import connected
from tests.support.net import turn_off_net
from tests.support.scraping import metrics_text, scrape

MIB = 1 << 20


@pytest.mark.linux("GNU tools")
async def test_the_parts_add_up_and_shared_content_counts_once(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"
    turn_off_net(address)  # The net's versions count as kept.
    with Client(address, timeout_seconds=60) as client:
        client.keep("kept/")
        for name, size_mib in (("kept/a", 2), ("kept/a", 1), ("deleted", 3)):
            client.write(name, noise(size_mib, size_mib * MIB))
        client.copy("kept/a", "copy")
        client.delete("deleted")
    (cluster.place(1) / "content" / "stranger").write_bytes(noise(0, 5 * MIB))
    async with connected(cluster.port(1)) as uploader:
        await uploader.send(b"write unfinished %d\r\n%b" % (20 * MIB, noise(4, 5 * MIB)))

        async def adds_up() -> dict[str, int] | None:
            status = json.loads(run_program("fs", "--servers", address, "status", "--json", "--disk").stdout)
            parts: dict[str, int] = status["directory"]["bytes"]
            du = subprocess.run(["du", "-sB1", cluster.place(1)], capture_output=True, check=False)  # noqa: ASYNC221
            return parts if parts["uploads"] and sum(parts.values()) == int(du.stdout.split()[0]) else None

        parts = await eventually("the parts add up", adds_up)
        shown = run_program("fs", "--servers", address, "status", "--disk").stdout
    assert [parts[each] // MIB for each in ("files", "kept", "history", "uploads", "other")] == [1, 2, 3, 4, 5]
    header, row = (line.split() for line in shown.splitlines()[-2:])
    assert (header, row[:3]) == (["id", *parts, "total"], ["1", "1.1M", "2.1M"])
    assert (await scrape(cluster, 1)).value("quintet_directory_bytes", part="kept") == parts["kept"]


@pytest.mark.parametrize("with_names", [False, True])
async def test_metrics_have_names_only_if_the_configuration_asks(make_cluster: MakeCluster, with_names: bool) -> None:
    cluster = make_cluster(1, **({"metric_names": True} if with_names else {}))
    await cluster.start()
    address, prefix = f"127.0.0.1:{cluster.port(1)}", 'secret"}\\é/'
    with Client(address, timeout_seconds=60) as client:
        token = client.users.add("secret-user", admin=[""])
    with Client(address, timeout_seconds=60, auth=("secret-user", token)) as client:
        client.keep(prefix)
        for number in range(100):
            client.users.set_quota(f"a{number}/", bytes_max=1000)
        client.users.set_quota(prefix, bytes_max=MIB)
        before = await scrape(cluster, 1)
        for content in (b"12345", noise(0, 300_000)):
            client.write(f"{prefix}a", content)
        client.read(f"{prefix}a")
        stored = max(each.prefix for each in client.users.quotas()).decode()
    samples = await scrape(cluster, 1)
    assert ("secret" in await metrics_text(cluster, 1)) == with_names
    assert (samples.value("quintet_quotas"), samples.value("quintet_rules")) == (101, 1)
    if not with_names:
        assert not re.search("quintet_(quota|rule|user)_", await metrics_text(cluster, 1))
        return
    quota, rule, user = stored, stored, "secret-user"
    assert len(samples["quintet_quota_used_bytes"]) == 100
    assert samples.value("quintet_quota_used_bytes", quota=quota) == 300_005
    assert samples.value("quintet_rule_kept_bytes", rule=rule) == 5
    reads, changes = (
        samples.value("quintet_user_requests_total", user=user, kind=kind)
        - before.value("quintet_user_requests_total", user=user, kind=kind)
        for kind in ("reads", "changes")
    )
    assert reads >= 2
    assert changes == 2
