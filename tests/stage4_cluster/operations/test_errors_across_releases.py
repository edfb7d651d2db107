"""Clients of the previous release recognize a refusal by its sentence, and its servers send no codes."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import trio

from tests.support.clusters import ROOT, MakeCluster, program_environment

pytestmark = pytest.mark.in_every_sample

PROGRAM = """
import sys
from fileserver.client import BadRequestError, Client
with Client(sys.argv[1]) as client:
    client.users.set_quota("full/", files_max=1)
    client.write("full/a", "x")
    for change in (lambda: client.write("full/b", "x"), lambda: client.increment("full/a")):
        try:
            change()
        except BadRequestError as error:
            print(error.reason.name)
"""


@pytest.mark.parametrize(
    ("is_server_old", "reasons"),
    [(False, ["OVER_QUOTA", "NOT_A_COUNTER"]), (True, ["OTHER", "OTHER"])],
    ids=["old client", "old server"],
)
async def test_a_refusal_reaches_a_client_of_the_other_release(
    make_cluster: MakeCluster, previous_release: Path, is_server_old: bool, reasons: list[str]
) -> None:
    cluster = make_cluster(1)
    cluster.checkout, of_client = (previous_release, ROOT) if is_server_old else (ROOT, previous_release)
    await cluster.start()
    command = [sys.executable, "-P", "-c", PROGRAM, f"127.0.0.1:{cluster.port(1)}"]
    done = await trio.run_process(command, env=program_environment(of_client), capture_stdout=True)
    assert done.stdout.decode().split() == reasons
