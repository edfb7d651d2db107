"""Real servers whose wall clocks are wrong."""

import json
import time
from contextlib import ExitStack, closing
from datetime import datetime, timedelta
from http.client import HTTPConnection

import pytest

from fileserver.client import AsyncClient, BadRequestError, NoSuchFileError, UnknownPastError
from lab.torture.preload import Controls, build_library
from tests.support.clusters import eventually, run_program
from tests.support.forks import NOT_FORKED
from tests.support.line_client import connected

ERROR_SECONDS = 60 * 86400
RULES = b'{"id":"month","days":30}\n{"id":"now","prefix":"z","date_us":1}\n'


@pytest.fixture
def clocks(tmp_path):
    if (library := build_library(tmp_path)) is None:
        pytest.skip("gcc isn't installed")
    with ExitStack() as stack:
        yield {each: stack.enter_context(closing(Controls(library, tmp_path / f"clock-{each}"))) for each in (1, 2, 3)}


async def check_dates_and_rules(cluster, folder):
    """Write through each server, and let the lifecycle rules search the bucket."""
    dates = [time.time() - 60]
    for server_id in cluster.running:
        async with connected(cluster.port(server_id)) as client:
            await client.ask(b"write b/%b/%d 0\r\n\r\n" % (folder, server_id))
            reply = await client.ask(b"info b/%b/%d\r\n" % (folder, server_id))
            dates.append(datetime.fromisoformat(json.loads(reply.partition(b"\r\n")[2])["modified"]).timestamp())
    dates.append(time.time() + 1)
    assert dates == sorted(dates)
    async with connected(cluster.port(1)) as client:

        async def has_searched():
            return (await client.ask(b"stat b/z\r\n")).startswith(b"ERR_FILE_NOT_FOUND")

        await client.ask(b"write b/z 0\r\n\r\n")
        await eventually("the rule deletes what is due", has_searched)
        assert (await client.ask(b"list b/%b/\r\n" % folder)).count(folder) == len(cluster.running)


async def test_an_age_counts_back_from_the_date_of_the_cluster(make_cluster, clocks):
    cluster = make_cluster(1)
    clocks[1].set_clock(-ERROR_SECONDS * 10**6)
    cluster.variables = NOT_FORKED | clocks[1].environment()
    await cluster.start()
    async with AsyncClient(f"127.0.0.1:{cluster.port(1)}") as client:
        await client.keep("b/")
        await client.write("b/k", "new")
        with pytest.raises((NoSuchFileError, UnknownPastError)):
            await client.read("b/k", at=timedelta(hours=1))


@pytest.mark.slow
@pytest.mark.parametrize("sign", [1, -1])
async def test_neither_a_wrong_leader_nor_a_jump_everywhere_is_believed(make_cluster, clocks, sign):
    cluster = make_cluster(3)
    clocks[1].set_clock(sign * ERROR_SECONDS * 10**6)
    for server_id, clock in clocks.items():
        cluster.variables = NOT_FORKED | clock.environment()
        cluster.launch(server_id)
    await cluster.leader()

    async def has_noticed():
        statuses = await cluster.statuses()
        is_upgraded = statuses and all(each["cluster_version"] >= 4 for each in statuses.values())
        return is_upgraded and "clock skew" in cluster.log(1) and statuses

    statuses = await eventually("server 1 logs its skew", has_noticed)
    assert [round(statuses[each]["clock_skew_seconds"] / ERROR_SECONDS) for each in clocks] == [sign, 0, 0]
    fs = "fs", "--servers", f"127.0.0.1:{cluster.port(1)}"
    assert "the clock of server 1 is" in run_program(*fs, "status").stdout
    assert run_program(*fs, "leader", "--to", 1).returncode == 0
    async with connected(cluster.port(1)) as client:
        assert (await client.ask(b"lifecycle b/ %d\r\n%b\r\n" % (len(RULES), RULES))).startswith(b"OK")
    await check_dates_and_rules(cluster, b"minority")
    for clock in clocks.values():
        clock.set_clock(sign * ERROR_SECONDS * 10**6)
    await check_dates_and_rules(cluster, b"everywhere")


async def test_after_a_pause_a_date_does_not_select_later_changes(make_cluster, clocks):
    cluster = make_cluster(1)
    clocks[1].set_clock(-ERROR_SECONDS * 10**6)
    cluster.variables = NOT_FORKED | clocks[1].environment()
    await cluster.start()
    async with AsyncClient(f"127.0.0.1:{cluster.port(1)}") as client:
        await client.keep("b/")
        clocks[1].set_clock(0)
        before = datetime.now().astimezone()
        await client.write("b/k", "mistake")
        with pytest.raises(BadRequestError, match="give a version"):
            await client.read("b/k", at=before)
    with closing(HTTPConnection("127.0.0.1", cluster.port(1) + 100)) as http:
        http.request("GET", f"/files/b/k?at=@{before.timestamp()}")
        response = http.getresponse()
        assert response.status == 400
        assert b"give a version" in response.read()
