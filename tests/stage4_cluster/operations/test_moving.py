"""Machines get new addresses, as "Changing addresses" in docs/machines.md describes."""

import json
import shlex
import signal
import ssl
import subprocess
import sys
from contextlib import closing
from http.client import HTTPSConnection

import pytest

from fileserver.client import Client
from fileserver.local_cluster import login_file
from fileserver.model.access.join_tokens import JoinToken
from tests.support.clusters import ROOT, eventually, noise
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.processes import Process
from tests.support.programs import invoke

pytestmark = [pytest.mark.slow, pytest.mark.timeout(280)]
PROCEDURE = (ROOT / "docs/machines.md").read_text().partition("## Changing addresses")[2].partition("\n## ")[0]
EDIT, WAIT = (line.strip() for line in PROCEDURE.splitlines() if line.strip().startswith("sudo "))
LARGE = noise(0, 300_000)


def host_of(machine):
    return machine.address.partition(":")[0]


def move(machines, hosts):
    """Follow the manual. Only addresses and paths are replaced."""
    for machine, host in zip(machines, hosts, strict=True):
        machine.process.send_signal(signal.SIGTERM)
        assert machine.process.wait(PATIENCE_SECONDS) == 0
        line = EDIT.replace("10.0.0.1", host_of(machine)).replace("10.0.1.1", host)
        subprocess.run(shlex.split(line.replace("/var/lib/quintet", str(machine.directory)))[1:], check=True)
        machine.address = f"{host}:{machine.port}"
    chosen, entries = machines[-1], []
    for machine in machines:
        listed = json.loads((machine.directory / "cluster.json").read_text())["servers"]
        entries += [each for each in listed if each["client"] == machine.address]
    chosen.configure(servers=entries)
    for machine in machines:
        machine.start()
    line = WAIT.replace("10.0.1.1:8080", chosen.address).replace("/var/lib/quintet", str(chosen.directory))
    done = invoke("fs", *shlex.split(line)[2:])
    assert done.returncode == 0, done.stdout + done.stderr


def assert_known_everywhere(machines):
    wanted = [(each.address, f"{host_of(each)}:{each.port + 300}") for each in machines]
    for machine in machines:
        until(lambda m=machine: [(it["client"], it["s3"]) for it in m.status()["servers"]] == wanted, PATIENCE_SECONDS)


@pytest.mark.linux("several loopback addresses")
def test_a_cluster_of_init_and_join(tmp_path):
    with Site(tmp_path) as site:
        site.found().start()
        *machines, fourth = site.machines[:4]
        for number, machine in enumerate(machines[1:], 2):
            assert machine.prepare("join", site.join_token).returncode == 0
            machine.start()
            machines[0].wait_for_voters(*range(1, number + 1))

        move(machines, ["127.0.0.2", "127.0.0.3", "localhost"])
        assert_known_everywhere(machines)
        context = ssl.create_default_context(cafile=site.tls.ca)
        for machine in machines:
            with site.admin(machine) as admin:
                admin.write(f"large-{machine.port}", LARGE)
                assert admin.read(f"large-{machines[0].port}").content == LARGE
            with closing(HTTPSConnection(host_of(machine), machine.port + 100, context=context)) as http:
                http.request("GET", "/status")
                assert http.getresponse().status == 200

        token = site.invite(machines[0])
        assert [*map(str, JoinToken.parse(token).servers)] == [each.address for each in machines]
        again = machines[2].prepare("join", token, "--host", "localhost")
        assert b"is prepared already, for server 3" in again.stdout

        # The list on the third machine is outdated from now on.
        move(machines[:2], ["127.0.0.3", "127.0.0.4"])
        for machine in machines:
            machine.kill()
        for machine in reversed(machines):
            machine.start()
        assert_known_everywhere(machines)
        assert fourth.prepare("join", site.invite(machines[2])).returncode == 0
        fourth.start()
        fourth.wait_for_voters(1, 2, 3, 4)


@pytest.mark.linux("several loopback addresses")
def test_a_running_job_adopts_the_login_that_replaces_its_old_addresses(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with Site(tmp_path) as site:
        first = site.found()
        first.start()
        first.wait_for_voters(1)
        monkeypatch.setenv("QUINTET_TOKEN", site.admin_token)

        def log_in():
            assert invoke("fs", "login", first.address, "--user", "admin", "--ca", site.tls.ca).returncode == 0

        def see_the_job_follow(newcomer, server_id):
            """Add a member and remove it again. Only the job can store these changes."""
            with monkeypatch.context() as elsewhere:
                elsewhere.setenv("XDG_CONFIG_HOME", str(tmp_path / "elsewhere"))
                assert newcomer.prepare("join", site.invite(first)).returncode == 0
            until(lambda: {*map(str, login_file.load().members)} == {first.address, newcomer.address}, 60)
            with monkeypatch.context() as elsewhere:
                elsewhere.setenv("XDG_CONFIG_HOME", str(tmp_path / "elsewhere"))
                assert first.operate("members", "remove", str(server_id)).returncode == 0
            until(lambda: [*map(str, login_file.load().members)] == [first.address], 60)

        log_in()
        job = [sys.executable, "-m", "fileserver.cli", "fs", "--timeout", "2", "follow"]
        site.callback(site.enter_context(Process(job)).kill)
        see_the_job_follow(site.machines[1], 2)
        move([first], ["127.0.0.2"])
        assert_known_everywhere([first])
        log_in()
        see_the_job_follow(site.machines[2], 3)


def test_a_directory_that_was_emptied_in_place_can_be_prepared_again(tmp_path):
    section = (ROOT / "docs/operations.md").read_text().partition("## Moving a server's directory away")[2]
    (line,) = (each.removeprefix("sudo ") for each in section.splitlines() if each.startswith("sudo sh "))
    with Site(tmp_path) as site:
        machine = site.found()
        old_authority = (machine.directory / "ca.pem").read_text()
        subprocess.run(shlex.split(line.replace("/var/lib/quintet", str(machine.directory))), check=True)
        assert b"admin token" in machine.prepare("init").stdout
        machine.start()
        machine.wait_for_voters(1)
        (kept,) = machine.directory.glob(".old-*/ca.pem")
        assert kept.read_text() == old_authority


def launch(cluster, server_id, servers):
    """Start a server with a list of its own."""
    document = json.loads((cluster.directory / "cluster.json").read_text())
    cluster.config_file = cluster.directory / f"cluster-{server_id}.json"
    cluster.config_file.write_text(json.dumps(document | {"servers": servers}))
    cluster.launch(server_id)


def old_and_new(cluster):
    """Return the servers of the configuration, and the same with other peer addresses."""
    old = json.loads(cluster.config_file.read_text())["servers"]
    return old, [each | {"peer": each["peer"].replace("127.0.0.1", "127.0.0.2")} for each in old]


async def wait_for_addresses(cluster, servers):
    async def are_known():
        lists = [[it["peer"] for it in each["servers"]] for each in (await cluster.statuses() or {}).values()]
        return lists == [[each["peer"] for each in servers]] * len(cluster.running)

    await eventually("all servers show the addresses", are_known)
    await cluster.same_everywhere()


@pytest.mark.parametrize("third", ["this release", "the previous release"])
@pytest.mark.linux("several loopback addresses")
async def test_a_cluster_whose_members_never_changed(make_cluster, previous_release, third):
    """The server with the list has the longest log, so it leads, and its own list has nothing to correct."""
    cluster, checkout = make_cluster(3), ROOT if third == "this release" else previous_release
    cluster.launch(1, 2)
    cluster.checkout = checkout
    await cluster.start(3)
    await cluster.same_everywhere()
    await cluster.stop(3)
    await cluster.leader()
    with Client(f"127.0.0.1:{cluster.port(1)}", timeout_seconds=60) as client:
        client.write("large", LARGE)
    await cluster.stop(1, 2)

    old, new = old_and_new(cluster)
    cluster.checkout = ROOT
    launch(cluster, 1, new)
    cluster.checkout = checkout
    launch(cluster, 3, [*old[:2], new[2]])
    assert await cluster.leader() == 1
    cluster.checkout = ROOT
    launch(cluster, 2, [old[0], new[1], old[2]])
    await wait_for_addresses(cluster, new)

    await cluster.stop(1, 2)
    launch(cluster, 2, [old[0], new[1], old[2]])
    await cluster.leader()
    with Client(f"127.0.0.1:{cluster.port(3)}", timeout_seconds=60) as client:
        assert client.read("large").content == LARGE


@pytest.mark.linux("several loopback addresses")
async def test_a_server_takes_the_address_of_a_stopped_one(make_cluster):
    cluster = make_cluster(3)
    await cluster.start()
    old, _ = old_and_new(cluster)
    swapped = [old[0] | {"peer": old[1]["peer"]}, old[1] | {"peer": old[0]["peer"]}, old[2]]
    await cluster.stop(1, 2)
    launch(cluster, 1, swapped)
    await cluster.leader()
    await cluster.stop(3)
    launch(cluster, 3, old)
    await cluster.leader()
    launch(cluster, 2, swapped)
    await wait_for_addresses(cluster, swapped)


@pytest.mark.linux("several loopback addresses")
async def test_a_new_cluster_at_the_old_addresses_goes_on(make_cluster):
    moved, second = make_cluster(3), make_cluster(3)
    await moved.start()
    await moved.stop(1, 2, 3)
    old, new = old_and_new(moved)
    theirs = [each | {"peer": it["peer"]} for each, it in zip(old_and_new(second)[0], old, strict=True)]
    for server_id in second.ids:
        launch(second, server_id, theirs)
    await second.same_everywhere()
    for place in (2, 1, 0):
        launch(moved, place + 1, [*old[:place], new[place], *old[place + 1 :]] if place else new)
    await wait_for_addresses(moved, new)
    await wait_for_addresses(second, theirs)
    second.check_alive()
    assert [each["rivals"] for each in (await second.statuses()).values()] == [[]] * 3
