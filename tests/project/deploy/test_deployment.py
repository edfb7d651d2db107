"""The files in ``deploy/``: run servers as systemd, compose and Kubernetes would, on loopback addresses."""

from __future__ import annotations

import configparser
import json
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

import pytest
import yaml

from fileserver.client import Client
from fileserver.config import load_config, parse_config
from tests.support.clusters import program_environment
from tests.support.deployment.manifests import (
    DEPLOY,
    PROBE,
    Deployment,
    Server,
    instruction,
    kubernetes,
    local_command,
    loopback,
    objects,
)
from tests.support.processes import Process
from tests.support.programs import awaited

pytestmark = pytest.mark.full

ALL_INTERFACES: Final = "*"


def systemd() -> Deployment:
    """One server, whose configuration isn't part of the unit."""
    unit = configparser.ConfigParser(interpolation=None, strict=False)
    unit.optionxform = str  # type: ignore[assignment]
    unit.read(DEPLOY / "systemd/quintet@.service")
    service = unit["Service"]
    command = shlex.split(service["ExecStart"].replace("%i", "1"))
    command[0] = Path(command[0]).name
    config = {
        "cluster": "one",
        "servers": [{"id": 1, "client": "machine1:8080", "http": "machine1:8180", "peer": "machine1:9080"}],
    }
    directory = f"/var/lib/{service['StateDirectory']}"
    healthy = [sys.executable, "-c", PROBE.format("http://127.0.0.1:8180/health")]
    return Deployment(
        json.dumps(config), [Server("machine1", command, "/etc/quintet/cluster.json", directory, healthy)]
    )


def compose() -> Deployment:
    document = yaml.safe_load((DEPLOY / "compose/compose.yml").read_text())
    servers = []
    for name, service in document["services"].items():
        (config,), (volume,) = service["configs"], service["volumes"]
        kind, *healthy = service["healthcheck"]["test"]
        assert (kind, healthy) == ("CMD", instruction("HEALTHCHECK"))
        assert " ".join(healthy).split() == healthy, "Podman splits the arguments at spaces"
        command = [*instruction("ENTRYPOINT"), *shlex.split(service["command"])]
        servers.append(Server(name, command, config["target"], volume.partition(":")[2], healthy))
    return Deployment((DEPLOY / "compose" / document["configs"][config["source"]]["file"]).read_text(), servers)


def succeeds(command: list[str]) -> bool:
    return subprocess.run(command, env=program_environment(), capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("deployed", [systemd, compose, kubernetes])
def test_servers_run_as_deployed(deployed: Callable[[], Deployment], tmp_path: Path) -> None:
    deployment = deployed()
    hosts = {server.host: loopback(number) for number, server in enumerate(deployment.servers, start=1)}
    config_file = tmp_path / "cluster.json"
    config_file.write_text(re.sub(r'"([^":]+):(?=\d+")', lambda match: f'"{hosts[match[1]]}:', deployment.config))
    processes = []
    with ExitStack() as stack:
        for server in deployment.servers:
            replacements = {
                server.config_file: str(config_file),
                server.directory: str(tmp_path),
                ALL_INTERFACES: hosts[server.host],
            }
            command = local_command(server.command, replacements)
            processes.append(stack.enter_context(Process(command, env=program_environment(), stderr=subprocess.PIPE)))
        for process in processes:
            assert any(b"event=serving " in line for line in process.stderr)

        first, *_, last = [server.client for server in 2 * load_config(config_file).servers]
        with Client([first], timeout_seconds=60) as writer, Client([last]) as reader:
            version = writer.write("greeting", b"hello")
            assert reader.read("greeting").version == version
        healthy = [part.replace("127.0.0.1", first.host) for part in deployment.servers[0].healthy]
        awaited(partial(succeeds, [sys.executable, *healthy[1:]]), processes[0])
        if deployed is kubernetes:
            (container,) = objects()["StatefulSet", "quintet"]["spec"]["template"]["spec"]["containers"]
            (check,) = re.findall(r"quintet-fs .*", container["lifecycle"]["preStop"]["exec"]["command"][-1])
            job = (DEPLOY / "kubernetes/quintet-backup.yml").read_text()
            first_user, backup_user = re.findall(r"quintet-fs users add [^)\n]+", job)
            for line in (first_user, backup_user, check):
                command = local_command(shlex.split(line), {"${1#server-}": "1", "5s": "2m"})
                subprocess.run(command, env=program_environment() | {"QUINTET_DIR": str(tmp_path)}, check=True)

        for process in processes:
            process.terminate()
        assert [process.wait(timeout=60) for process in processes] == [0] * len(processes)


def test_objects_for_kubernetes_refer_to_each_other() -> None:
    found = objects()
    spec = found["StatefulSet", "quintet"]["spec"]
    labels = spec["template"]["metadata"]["labels"]
    (container,) = spec["template"]["spec"]["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    (affinity,) = spec["template"]["spec"]["affinity"]["podAntiAffinity"].popitem()[1]
    budget = found["PodDisruptionBudget", "quintet"]["spec"]
    for selector in (spec["selector"], affinity["podAffinityTerm"]["labelSelector"], budget["selector"]):
        assert selector["matchLabels"] == labels
    for (kind, name), each in found.items():
        if kind == "Service":
            assert each["spec"]["selector"] == labels
            assert {port["name"]: port["port"] for port in each["spec"]["ports"]}.items() <= ports.items()
            assert ("publishNotReadyAddresses" in each["spec"]) == (name == spec["serviceName"])
    for server in parse_config(kubernetes().config).servers:
        assert {name: address.port for name, address in server.addresses.items()} == ports


def test_one_service_builds_the_image_for_all() -> None:
    """Builds that run at the same time fail if they have the same tag."""
    services = yaml.safe_load((DEPLOY / "compose/compose.yml").read_text())["services"].values()
    assert sum("build" in service for service in services) == 1
    assert {(service["image"], service["pull_policy"]) for service in services} == {("quintet", "never")}


def test_the_parent_of_a_mount_is_not_a_directory_that_the_kubelet_empties() -> None:
    pod = yaml.safe_load((DEPLOY / "kubernetes/volume.yml").read_text())["spec"]["template"]["spec"]
    sidecar, _ = pod["initContainers"]
    (parent,) = [each["name"] for each in sidecar["volumeMounts"] if each.get("mountPropagation") == "Bidirectional"]
    assert {"name": parent, "emptyDir": {"medium": "Memory"}} in pod["volumes"]
