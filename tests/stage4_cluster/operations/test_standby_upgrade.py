"""A standby that a released copy has filled survives the upgrade of both clusters."""

import json
import subprocess
from contextlib import contextmanager
from itertools import product

import pytest
import trio

from fileserver.client import Client
from fileserver.model.versions import RELEASED_VERSION, UNRELEASED_VARIABLE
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
    eventually(lambda: client.status()["cluster_version"] >= RELEASED_VERSION, "the cluster version doesn't rise")


@contextmanager
def copying(command, checkout):
    with Process(program_command(*command), env=program_environment(checkout), stdout=subprocess.PIPE) as process:
        yield process
        process.terminate()
        assert process.wait(30) == 0


@pytest.mark.parametrize("running_copy", ["old", "new"])
@pytest.mark.parametrize("first", ["main", "standby"])
def test_a_standby_continues_and_stays_protected(make_cluster, previous_release, first, running_copy):
    main, standby = make_cluster(1), make_cluster(1)
    for cluster in (main, standby):
        cluster.checkout, cluster.variables = previous_release, {UNRELEASED_VARIABLE: "0"}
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
        with copying(command, previous_release) as process:
            check_follows(process)
        versions = versions_in_standby()

        sites = [(main, source), (standby, target)]
        with copying(command, previous_release if running_copy == "old" else ROOT) as process:
            check_follows(process)
            for site in sites if first == "main" else reversed(sites):
                upgrade(*site)
                check_follows(process)
        source.delete("obsolete")
        with copying(command, ROOT) as process:
            check_follows(process)
        assert versions_in_standby() == versions

        target.touch("data/session", 9020)
        source.write("data/session", "2", expires_in_seconds=9000)
        result = run_program(*command)
        assert result.returncode == 2
        assert "data/session" in result.stderr
        assert versions_in_standby() == versions


WORK = {
    "nothing": lambda _client, _top: None,
    "overwrite": lambda client, top: client.write(top + "a", "work"),
    "overwrite-all": lambda client, top: [client.write(top + name, "work") for name in "ab"],
    "delete": lambda client, top: client.delete(top + "a"),
    "delete-all": lambda client, top: client.delete_all(top),
}


@pytest.mark.in_every_sample
@pytest.mark.parametrize("filled_by", ["follow", "one pass", "restore"])
def test_a_standby_that_skips_0_10_is_not_mistaken_for_a_new_one(make_cluster, release_0_9, tmp_path, filled_by):
    main, standby = make_cluster(1), make_cluster(1)
    for cluster in (main, standby):
        cluster.checkout, cluster.variables = release_0_9, {UNRELEASED_VARIABLE: "0"}
        trio.run(cluster.start)
    copy = "fs", "--servers", address_of(main), "copy", "--to", address_of(standby), "--delete", "--json"

    def run_old(*command):
        subprocess.run(program_command(*command), env=program_environment(release_0_9), check=True, timeout=60)

    def follow(checkout, *prefix):
        version = source.status()["version"]
        with copying((*copy, *prefix, "--follow"), checkout) as process:
            assert any(json.loads(line)["version"] == version for line in process.stdout)

    with Client([address_of(main)]) as source, Client([address_of(standby)]) as target:
        for work, name in product(WORK, "ab"):
            source.write(f"{work}/{name}", name)
        if filled_by == "follow":
            follow(release_0_9)
        elif filled_by == "one pass":
            run_old(*copy)
        else:
            run_old("fs", "--servers", address_of(main), "backup", tmp_path / "backup")
            run_old("fs", "--servers", address_of(standby), "restore", tmp_path / "backup")
        for work, do in WORK.items():
            do(target, f"{work}/")
        upgrade(main, source)
        upgrade(standby, target)

        files = files_of(target)
        follow(ROOT, "nothing/")
        for work in sorted(WORK.keys() - {"nothing"}):
            result = run_program(*copy, f"{work}/", "--follow")
            assert result.returncode == 2
            if work == "delete-all":
                assert f"{work}/a and any other files to copy are missing" in result.stderr
            else:
                assert f"{work}/a differs" in result.stderr
                assert "either side may be newer" in result.stderr
            assert "one pass of copy --delete" in result.stderr
        assert files_of(target) == files

        assert run_program(*copy, "--yes").returncode == 0
        source.write("delete-all/a", "later")
        follow(ROOT)
        assert files_of(target) == files_of(source)


def test_a_standby_that_skips_0_10_can_keep_its_archive(make_cluster, release_0_9, release_0_10):
    main, standby = make_cluster(1), make_cluster(1)
    for cluster in (main, standby):
        cluster.checkout, cluster.variables = release_0_9, {UNRELEASED_VARIABLE: "0"}
        trio.run(cluster.start)
    command = "fs", "--servers", address_of(main), "copy", "--to", address_of(standby), "--follow", "--json"

    def follow(checkout):
        version = source.status()["version"]
        with copying(command, checkout) as process:
            assert any(json.loads(line)["version"] == version for line in process.stdout)

    with Client([address_of(main)]) as source, Client([address_of(standby)]) as target:
        for name in ("archived", "current"):
            source.write(name, "1")
        follow(release_0_9)
        source.delete("archived")
        upgrade(main, source)
        upgrade(standby, target)

        result = run_program(*command)
        assert result.returncode == 2
        assert "such as archived. To keep them there, run copy --follow of release 0.10.0 once" in result.stderr
        follow(release_0_10)
        source.write("current", "2")
        follow(ROOT)
        assert [target.read(name).content for name in ("archived", "current")] == [b"1", b"2"]
