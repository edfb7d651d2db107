"""Transparent huge pages are off for a server and its gateway, but not for the commands of users."""

from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, run_program
from tests.support.programs import children

pytestmark = pytest.mark.linux("/proc")


def setting_of(pid: int | str) -> str:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next((line for line in lines if line.startswith("THP_enabled:")), "")


@pytest.mark.usefixtures("new_processes")
async def test_only_our_own_processes_go_without_huge_pages(make_cluster: MakeCluster) -> None:
    if setting_of("self") != "THP_enabled:\t1":
        pytest.skip("needs transparent huge pages")
    cluster = make_cluster(1, **QUICK_ELECTIONS)
    await cluster.start()
    with urlopen(f"http://127.0.0.1:{cluster.port(1) + 100}/files", timeout=30):  # noqa: ASYNC210 - starts the gateway
        pass
    server = cluster.pid(1)
    helpers = children(server)
    assert helpers
    assert {setting_of(pid) for pid in (server, *helpers)} == {"THP_enabled:\t0"}

    command = "grep", "THP_enabled", "/proc/self/status"
    done = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "lock", "job", "--", *command)
    assert done.stdout == "THP_enabled:\t1\n", done.stderr
