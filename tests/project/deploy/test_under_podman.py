"""Follow the instructions of the Containerfile, the Compose files and the guide, with real Podman and Docker Compose.

    QUINTET_MACHINES=/var/tmp/quintet-machines bin/test tests/project/deploy/test_under_podman.py

It takes some minutes and needs root; see :mod:`tests.support.container_machines`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Final

import pytest

from tests.project.deploy.runtimes import (
    DIRECTORY,
    IDLE_APPLICATION,
    MARKS,
    SAVING_APPLICATION,
    admin_token,
    check_database,
    guide,
    instructions,
    joining,
    load,
    orders,
    until,
)
from tests.support.container_machines import CLEAR_PODMAN, ContainerMachine, container_machine

pytestmark = [pytest.mark.evidence, *MARKS]

PLAIN: Final = "docker compose -f deploy/compose/compose.yml"
SECURE: Final = "export COMPOSE_FILE=deploy/compose/secure.yml\n"
SERVERS: Final = ",".join(f"localhost:{port}" for port in range(8080, 8085))
ALL_HEALTHY: Final = "the cluster is healthy, with servers 1, 2, 3, 4, 5"


@pytest.fixture(scope="module")
def podman() -> Iterator[ContainerMachine]:
    with container_machine(DIRECTORY) as machine:
        yield machine


@pytest.fixture(scope="class")
def machine(podman: ContainerMachine) -> ContainerMachine:
    """The machine without containers, volumes and logins."""
    podman.run(f"{CLEAR_PODMAN}; rm -rf ~/.config/quintet")
    podman.start()
    return podman


def inspect(machine: ContainerMachine, container: str, field: str) -> str:
    return machine.run(f"podman inspect --format '{{{{{field}}}}}' {container}")


def log_of(machine: ContainerMachine, container: str) -> str:
    return machine.run(f"podman logs {container} 2>&1")


class TestTheImage:
    def test_with_a_configuration_and_with_init(self, machine: ContainerMachine) -> None:
        by_hand, with_init = instructions("container/Containerfile")
        build, run = by_hand.splitlines()
        machine.run(build)
        server = {"id": 1, "client": "localhost:8080", "http": "localhost:8180", "peer": "localhost:9080"}
        machine.run(f"echo '{json.dumps({'cluster': 'one', 'servers': [server]})}' >cluster.json")
        with machine.process(run) as process:
            assert any(b"event=serving " in line for line in process.stdout)
            machine.run("podman exec --latest quintet-fs write greeting hello")
            machine.run("podman healthcheck run $(podman ps --quiet) && podman stop --latest")
            assert process.wait() == 0

        machine.run(CLEAR_PODMAN)
        output = machine.run(with_init)
        assert "the server of this container starts by itself" in output
        machine.run("podman exec quintet quintet-fs health --wait 5m && podman healthcheck run quintet")
        assert admin_token(output) not in log_of(machine, "quintet")


class TestWithoutUsers:
    def test_the_life_of_a_cluster(self, machine: ContainerMachine) -> None:
        (script,) = instructions("compose/compose.yml")
        machine.run(script)
        machine.run("""sed -i '1s/{/{"new_cluster": false, /' deploy/compose/cluster.json""")
        fs = "bin/fs --servers localhost:8080,localhost:8081"
        assert ALL_HEALTHY in machine.run(f"{fs} write greeting hello && {fs} health --wait 5m")

        for name in ("quintet-quintet-1-1", "quintet-quintet-2-1"):
            machine.run(f"kill -9 {inspect(machine, name, '.State.Pid')}")
            until("it is restarted", lambda name=name: inspect(machine, name, ".RestartCount") == "1")
        assert ALL_HEALTHY in machine.run(f"{fs} health --wait 5m")

        addresses = "range .NetworkSettings.Networks}}{{.IPAddress}}{{end"
        before = inspect(machine, "quintet-quintet-1-1", addresses)
        machine.run(f"{PLAIN} down; podman volume rm quintet_data-1")
        machine.run("podman network create takes-the-old-addresses")
        machine.run(f"{PLAIN} up --wait")
        assert inspect(machine, "quintet-quintet-1-1", addresses) != before
        assert ALL_HEALTHY in machine.run(f"{fs} health --wait 5m")
        assert machine.run(f"{fs} read greeting") == "hello"

        machine.run(f"{PLAIN} exec quintet-1 quintet-fs members remove 5")
        until("it waits", lambda: "remove its container" in log_of(machine, "quintet-quintet-5-1"))
        machine.run(f"{fs} health --wait 5m; {PLAIN} exec quintet-5 true")
        assert inspect(machine, "quintet-quintet-5-1", ".RestartCount") == "1"
        machine.run("sed -i '/^  quintet-5:/,/^$/d' deploy/compose/compose.yml")
        machine.run(f"{PLAIN} up --wait --remove-orphans")
        assert len(machine.run("podman ps --all --quiet").split()) == 4


class TestWithUsers:
    """Each test leaves five healthy servers."""

    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def token(cls, machine: ContainerMachine) -> str:
        setup, login = instructions("compose/secure.yml")
        output = machine.run(f"{{\n{setup}}} 2>&1")
        assert ALL_HEALTHY in output
        assert "start the server" not in output
        machine.converse(SECURE + login, "Token of admin: ", admin_token(output))
        machine.run("bin/fs write greeting hello")
        return admin_token(output)

    def test_the_host_sees_a_healthy_cluster(self, machine: ContainerMachine, token: str) -> None:
        machine.run(
            SECURE
            + "docker compose up --wait\n"
            + guide("kubectl exec quintet-1 -- quintet-fs health\n").splitlines()[0]
        )
        machine.run("bin/fs health --wait 5m && bin/fs verify")
        assert token not in machine.run(SECURE + "docker compose logs")

    def test_backups_on_the_host(self, machine: ContainerMachine) -> None:
        machine.run("bin/fs write saved/a red; bin/fs backup --into /backups/quintet --keep 30; bin/fs rm saved/a")
        machine.run("bin/fs restore /backups/quintet/latest --only saved/")
        assert machine.run("bin/fs read saved/a") == "red"

    def test_an_upgrade_under_load(self, machine: ContainerMachine, token: str) -> None:
        images = "podman ps --filter name=quintet-secure --format '{{.ImageID}}'"
        before = set(machine.run(images).split())
        machine.run("echo >>README.md")
        with load(machine, ".venv/bin/python", "log", SERVERS, "", token, "/root/quintet-ca.pem"):
            assert machine.run(SECURE + guide("docker compose build")).count("the cluster is healthy") == 5
        assert not before.intersection(machine.run(images).split())

    def test_a_lost_volume_and_a_damaged_log(self, machine: ContainerMachine) -> None:
        members = machine.run("bin/fs members")
        machine.run(SECURE + "docker compose rm --stop --force quintet-1; podman volume rm quintet-secure_data-1")
        machine.run(SECURE + "docker compose up --detach\n" + joining("compose/secure.yml", 2, 1))

        stop, check = guide("quintet-3 check").splitlines()
        assert "intact" in machine.run(f"{SECURE}{stop}\n{check}")
        volume = machine.run("podman volume inspect --format '{{.Mountpoint}}' quintet-secure_data-3")
        machine.run(
            f"find {volume}/server-* -type f -size +0 -exec dd if=/dev/urandom of={{}} count=1 conv=notrunc \\;"
        )
        assert machine.attempt(SECURE + check).returncode == 1
        machine.run(SECURE + guide("docker compose start quintet-3") + joining("compose/secure.yml", 2, 3))
        machine.run(f"ls {volume}/.old-*/cluster.json")
        assert machine.run("bin/fs members").replace("leader", "").split() == members.replace("leader", "").split()
        assert machine.run("bin/fs read greeting") == "hello"

    def test_a_lost_majority(self, machine: ContainerMachine) -> None:
        machine.run("podman rm --force --time 0 quintet-secure-quintet-{3,4,5}-1")
        machine.run("podman volume rm quintet-secure_data-{3,4,5}")
        assert machine.attempt("bin/fs health").returncode == 4
        assert machine.run(SECURE + guide("docker compose stop\n")).count("intact") == 2
        machine.converse(SECURE + guide("quintet-2 recover"), "Make a new cluster?", "y")
        machine.run(SECURE + joining("compose/secure.yml", 2, 1, 3, 4, 5))
        assert len(machine.run("bin/fs members").split("quintet-")) == 6
        assert machine.run("bin/fs read greeting") == "hello"

    def test_the_volume_outlasts_the_last_save(self, machine: ContainerMachine) -> None:
        def await_run(number: int) -> None:
            until("the application runs", lambda: log_of(machine, "till-app-1").count("idle") == number)

        (script,) = instructions("compose/volume.yml")
        *setup, start = script.replace("shop", "till").splitlines()
        machine.run("\n".join(setup))
        machine.run(f"sed -i s/shop/till/g ~/till/compose.yml; {SAVING_APPLICATION} ~/till/compose.yml; {start}")
        await_run(1)

        # An engine that restarts ignores depends_on. Podman has no daemon, so stop and start as Docker's does. The
        # servers stand for a cluster on other machines, and stay up.
        machine.run("podman stop till-mount-1 & podman stop till-app-1; wait $!")
        assert inspect(machine, "till-mount-1", ".State.ExitCode") == "0"
        assert machine.run("bin/fs read till/state") == "saved"
        machine.run("bin/fs rm till/state; podman start till-app-1; podman start till-mount-1")
        await_run(2)

        # `docker compose restart` begins like this, while the application runs. Podman's default timeout for it is 0.
        machine.run("docker compose -f ~/till/compose.yml restart --timeout 90 mount")
        assert machine.run("bin/fs read till/state") == "saved"
        await_run(3)
        machine.run("docker compose -f ~/till/compose.yml down")

    def test_the_volume(self, machine: ContainerMachine) -> None:
        def goes_on(app: str, last: int) -> int:
            """Wait for a new row, and check that none was lost or used again."""
            until("the application goes on", lambda: max(orders(log_of(machine, app)), default=0) > last + 1)
            found = orders(log_of(machine, app))
            assert found == sorted(set(found))
            check_database(machine, f"podman exec {app} python3", found[-1])
            return found[-1]

        (script,) = instructions("compose/volume.yml")
        machine.run(script)
        shop = "docker compose -f ~/shop/compose.yml"
        goes_on("shop-app-1", 0)
        assert "shop.db" in machine.run("bin/fs ls shop/")
        assert "shop/" in machine.run("bin/fs keep")
        machine.run(f"kill -9 {inspect(machine, 'shop-mount-1', '.State.Pid')}")
        goes_on("shop-app-1", orders(log_of(machine, "shop-app-1"))[-1])

        # The token is rotated, and then revoked before its file is replaced by a new one.
        machine.run(SECURE + guide("--keep-old 1h) && echo", "volumes.md").replace("1h", "5s") + "sleep 6")
        goes_on("shop-app-1", orders(log_of(machine, "shop-app-1"))[-1])
        machine.run("bin/fs users token shop >~/shop/new-token")
        until("the sidecar is unhealthy", lambda: not machine.succeeds("podman healthcheck run shop-mount-1"))
        machine.run("mv ~/shop/new-token ~/shop/token")
        goes_on("shop-app-1", orders(log_of(machine, "shop-app-1"))[-1])

        # Without the mount, the application waits, even if it is restarted.
        machine.run("podman stop shop-app-1; podman stop shop-mount-1")
        log = log_of(machine, "shop-app-1")
        machine.run("podman start shop-app-1")
        until("it waits", lambda: log_of(machine, "shop-app-1")[len(log) :].count("waiting for the mount") > 2)
        assert not machine.succeeds("podman exec shop-app-1 touch /volume/data/stray")
        assert not machine.succeeds("touch /mnt/quintet-shop/data/stray")  # Not even as root.
        assert (orders(log_of(machine, "shop-app-1")), machine.run("ls -A /mnt/quintet-shop/data")) == (orders(log), "")
        machine.run("podman start shop-mount-1")
        goes_on("shop-app-1", orders(log)[-1])

        # Its machine dies, and it starts with another mount.
        machine.run("podman kill shop-mount-1")
        machine.attempt("podman kill shop-app-1")  # The failed mount may already have stopped the application.
        machine.run("podman stop shop-mount-1 shop-app-1")
        last = orders(log_of(machine, "shop-app-1"))[-1]
        machine.run(f"{shop} down; sed -i s/quintet-shop/quintet-other/ ~/shop/compose.yml; {shop} up --detach")
        goes_on("shop-app-1", last)
        assert orders(log_of(machine, "shop-app-1"))[0] > last

        # An application that notices nothing is restarted too.
        machine.run(f"{IDLE_APPLICATION} ~/shop/compose.yml; {shop} up --detach")
        until("it runs", lambda: "idle" in log_of(machine, "shop-app-1"))
        machine.run(f"kill -9 {inspect(machine, 'shop-mount-1', '.State.Pid')}")
        until("it runs again", lambda: log_of(machine, "shop-app-1").count("idle") == 2)
        machine.run(f"{shop} down")
        assert not machine.succeeds("grep quintet-other/data /proc/self/mountinfo")
