"""Any commit of main is safe to run, because a cluster enters the open cluster version only if all members opt in."""

from __future__ import annotations

from functools import partial

import pytest

from fileserver import testing
from fileserver.client import Client
from fileserver.model.versions import RELEASED_VERSION, SUPPORTED_VERSION
from tests.support.clusters import QUICK_ELECTIONS, ROOT, eventually, noise, run_program
from tests.support.kept_versions import kept_versions_in, use_kept_versions
from tests.support.line_client import connected
from tests.support.operations.upgrades import NEW_REQUEST, WITH_A_NEW_COMMAND, uses_version, versions
from tests.support.steady_work import more_than, steady_work

pytestmark = pytest.mark.usefixtures("released_only")

OPT_IN = {"QUINTET_UNRELEASED": "1"}
needs_open_version = pytest.mark.skipif(RELEASED_VERSION == SUPPORTED_VERSION, reason="this commit is a release")


@pytest.mark.parametrize(
    ("value", "expected"),
    [pytest.param(None, RELEASED_VERSION, marks=pytest.mark.quick), ("0", RELEASED_VERSION), ("1", SUPPORTED_VERSION)],
)
def test_a_temporary_cluster_follows_the_environment(monkeypatch, value, expected):
    if value is not None:
        monkeypatch.setenv("QUINTET_UNRELEASED", value)
    with testing.cluster() as cluster, Client(cluster.servers) as client:
        client.write("a", b"1")
        status = client.status()
    assert status["cluster_version"] == expected
    assert status["supported_version"] == expected
    assert "upgrade_unfinished" not in str(status)


@needs_open_version
async def test_the_latest_release_opens_the_data_of_this_build(make_cluster, release_0_13):
    cluster = make_cluster(1, snapshot_log_bytes=300_000, **QUICK_ELECTIONS)
    folders = ("in-snapshot/", "in-log/")
    await cluster.start()
    with Client(f"127.0.0.1:{cluster.port(1)}") as client:
        use_kept_versions(client, "in-snapshot/")
        while "snapshot made" not in cluster.log(1):
            client.write("filler", noise(2, 50_000))
        use_kept_versions(client, "in-log/")
        expected = [kept_versions_in(client, folder) for folder in folders]
    for checkout in (release_0_13, ROOT):
        await cluster.stop(1)
        cluster.checkout = checkout
        await cluster.start(1)
        with Client(f"127.0.0.1:{cluster.port(1)}") as client:
            assert [kept_versions_in(client, folder) for folder in folders] == expected
            client.append("filler", b"more")


@needs_open_version
@pytest.mark.parametrize(("variables", "expected"), [({}, RELEASED_VERSION), (OPT_IN, SUPPORTED_VERSION)])
async def test_a_rolling_upgrade_under_load_loses_nothing(make_cluster, previous_release, variables, expected):
    cluster = make_cluster(3, snapshot_log_bytes=20_000)
    cluster.checkout = previous_release
    await cluster.start()
    cluster.checkout = ROOT
    cluster.variables = variables
    await restart_under_load(cluster, expected)


async def test_a_rolling_downgrade_within_a_cluster_version_loses_nothing(make_cluster, release_0_13):
    cluster = make_cluster(3, snapshot_log_bytes=20_000)
    await cluster.start()
    cluster.checkout = release_0_13
    await restart_under_load(cluster, RELEASED_VERSION)


async def restart_under_load(cluster, expected):
    """Restart the servers one at a time from the cluster's checkout, and check the data and the cluster version."""
    pasts = {}

    async def let_clients_work(server, folder):
        with Client(f"127.0.0.1:{cluster.port(server)}") as client:
            use_kept_versions(client, folder)
            pasts[folder] = kept_versions_in(client, folder)
            with client.lock(f"lock-of-{server}"):  # The releases must agree on a lock's digest too.
                verified = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(server)}", "verify")
        assert verified.returncode == 0, verified.stdout + verified.stderr
        await eventually("clients continue", partial(more_than, counts, sum(counts) + 30))

    with steady_work(cluster, servers=3) as counts:
        await let_clients_work(1, "before/")
        for server in cluster.ids:
            await cluster.stop(server)
            await eventually("clients continue", partial(more_than, counts, sum(counts) + 30))
            await cluster.start(server)
            await let_clients_work(server, f"through-{server}/")
        await eventually("the version is in use", partial(uses_version, cluster, 1, expected))
        await let_clients_work(1, "after/")
    await cluster.same_everywhere()
    await cluster.stop(*cluster.ids)
    await cluster.start()
    await cluster.same_everywhere()
    for server in cluster.ids:
        assert await versions(cluster, server) == (expected, expected)
        with Client(f"127.0.0.1:{cluster.port(server)}") as client:
            assert [int(client.read(f"counter-{number}").content) for number in range(3)] == counts
            assert {folder: kept_versions_in(client, folder) for folder in pasts} == pasts


@needs_open_version
async def test_one_server_without_the_opt_in_keeps_the_cluster_on_the_released_version(make_cluster):
    cluster = make_cluster(3)
    cluster.prefix = WITH_A_NEW_COMMAND
    cluster.variables = OPT_IN
    cluster.launch(1, 2)
    cluster.variables = {}
    await cluster.start(3)
    for server in cluster.ids:
        await eventually("the version is in use", partial(uses_version, cluster, server, RELEASED_VERSION))
        async with connected(cluster.port(server)) as client:
            await client.write("new", b"")
            refusal = await client.ask(NEW_REQUEST)
        assert refusal.startswith(b"ERR_CMD_ERR")
        assert b"server 3 from this build with QUINTET_UNRELEASED=1" in refusal
    shown = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "status")
    assert "Unset QUINTET_UNRELEASED" in shown.stdout + shown.stderr


@needs_open_version
async def test_unreleased_data_opens_only_with_the_opt_in(make_cluster):
    cluster = make_cluster(1, **QUICK_ELECTIONS)
    cluster.variables = OPT_IN
    await cluster.start()
    with Client(f"127.0.0.1:{cluster.port(1)}") as client:
        client.write("a", b"1")
        await cluster.stop(1)
        assert "unreleased formats are enabled" in cluster.log(1)
        cluster.variables = {}
        cluster.launch(1)
        assert await cluster.exit_status(1) == 2
        assert "needs QUINTET_UNRELEASED=1" in cluster.log(1)
        assert "needs QUINTET_UNRELEASED=1" in run_program("fileserver", "check", cluster.place(1)).stdout
        assert run_program("fileserver", "recover", "--yes", cluster.place(1)).returncode == 2
        cluster.variables = OPT_IN
        await cluster.start(1)
        assert client.read("a").content == b"1"


@pytest.mark.linux("bin/bench")
def test_a_benchmark_does_not_opt_in_for_a_directory_that_stays(tmp_path):
    measured = run_program("bench", "--nodes", "1", "--warm", "0", "--secs", "0.1", "--dir", tmp_path / "data")
    checked = run_program("fileserver", "check", tmp_path / "data" / "server-1")
    assert "intact" in checked.stdout, measured.stderr
