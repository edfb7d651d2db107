"""A standby that a released copy has filled survives the upgrade of both clusters."""

import json
import subprocess
from contextlib import contextmanager

import pytest
import trio

from fileserver.client import Client
from fileserver.model.versions import COPY_RECORDS_SINCE, UNRELEASED_VARIABLE
from tests.product.clusters import eventually
from tests.support.clusters import ROOT, noise, program_command, program_environment, run_program
from tests.support.processes import Process
from tests.support.standbys import files_of

pytestmark = pytest.mark.slow


def address_of(cluster):
    return f"127.0.0.1:{cluster.port(1)}"


def upgrade(cluster, client):
    trio.run(cluster.stop, 1)
    cluster.checkout, cluster.variables = ROOT, {}
    trio.run(cluster.start)
    eventually(lambda: client.status()["cluster_version"] >= COPY_RECORDS_SINCE, "the cluster version doesn't rise")


@contextmanager
def copying(command, checkout):
    with Process(program_command(*command), env=program_environment(checkout), stdout=subprocess.PIPE) as process:
        yield process
        process.terminate()
        assert process.wait(30) == 0


@pytest.mark.parametrize("running_copy", ["old", "new"])
@pytest.mark.parametrize("first", ["main", "standby"])
def test_a_standby_continues_and_is_then_protected(make_cluster, main_after_0_9, first, running_copy):
    main, standby = make_cluster(1), make_cluster(1)
    for cluster in (main, standby):
        cluster.checkout, cluster.variables = main_after_0_9, {UNRELEASED_VARIABLE: "0"}
        trio.run(cluster.start)
    command = "fs", "--servers", address_of(main), "copy", "--to", address_of(standby), "--follow", "--delete", "--json"

    def check_follows(process):
        source.append("log", "line\n")
        version = source.status()["version"]
        assert any(json.loads(line)["version"] == version for line in process.stdout)
        assert files_of(target) == files_of(source)

    def versions_in_standby():
        return {file.path: file.version for file in target.list("data/")}

    with Client([address_of(main)]) as source, Client([address_of(standby)]) as target:
        source.write("data/small", "1", attributes={"state": "paid"})
        source.write("data/large", noise(1, 300_000))
        source.write("data/session", "1", expires_in_seconds=9000)
        source.write("obsolete", "1")
        with copying(command, main_after_0_9) as process:
            check_follows(process)
        versions = versions_in_standby()

        sites = [(main, source), (standby, target)]
        with copying(command, main_after_0_9 if running_copy == "old" else ROOT) as process:
            check_follows(process)
            for site in sites if first == "main" else reversed(sites):
                upgrade(*site)
                check_follows(process)
        source.delete("obsolete")
        with copying(command, ROOT) as process:
            check_follows(process)
        assert versions_in_standby() == versions

        target.touch("data/session", 9020)  # Stamps can't tell so small a renewal from an outage.
        source.write("data/session", "2", expires_in_seconds=9000)
        result = run_program(*command)
        assert result.returncode == 2
        assert "data/session" in result.stderr
        assert versions_in_standby() == versions
