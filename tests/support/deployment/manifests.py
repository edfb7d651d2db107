"""Reads the files in deploy/, and turns their commands into ones that run in this checkout."""

from __future__ import annotations

import json
import os
import re
import sys
import tomllib
from pathlib import Path
from typing import Any, Final

import attrs
import yaml

from tests.support.checkouts import ROOT
from tests.support.clusters import program_command

DEPLOY: Final = ROOT / "deploy"
PROBE: Final = "from urllib.request import urlopen; urlopen({!r}, timeout=4)"


@attrs.frozen
class Server:
    """How one server runs."""

    host: str
    """What the others call it."""
    command: list[str]
    config_file: str
    directory: str
    healthy: list[str]
    """A command that succeeds when the server is healthy. It uses 127.0.0.1."""


@attrs.frozen
class Deployment:
    config: str
    """The content of ``cluster.json``."""
    servers: list[Server]


def instruction(name: str) -> list[str]:
    """Return the command in an instruction of the Containerfile."""
    text = (DEPLOY / "container/Containerfile").read_text().replace("\\\n", "")
    (command,) = re.findall(rf"^{name}\b[^\[\n]*(\[.*\])$", text, re.MULTILINE)
    return json.loads(command)


def objects() -> dict[tuple[str, str], dict[str, Any]]:
    """Return the objects for Kubernetes by kind and name."""
    documents = yaml.safe_load_all((DEPLOY / "kubernetes/quintet.yml").read_text())
    return {(each["kind"], each["metadata"]["name"]): each for each in documents}


def kubernetes() -> Deployment:
    stateful_set = objects()["StatefulSet", "quintet"]
    spec = stateful_set["spec"]
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    (volume,), (claim,) = pod["volumes"], spec["volumeClaimTemplates"]
    ((file, config),) = objects()["ConfigMap", volume["configMap"]["name"]]["data"].items()
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    ready = container["readinessProbe"]["httpGet"]
    healthy = [sys.executable, "-c", PROBE.format(f"http://127.0.0.1:{ports[ready['port']]}{ready['path']}")]
    servers = []
    for ordinal in range(spec["ordinals"]["start"], spec["ordinals"]["start"] + spec["replicas"]):
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": str(ordinal)}
        command = [*instruction("ENTRYPOINT"), *container["args"]]
        for variable in container["env"]:
            value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            command = [argument.replace(f"$({variable['name']})", value) for argument in command]
        host = f"{stateful_set['metadata']['name']}-{ordinal}.{spec['serviceName']}"
        servers.append(
            Server(host, command, f"{mounts[volume['name']]}/{file}", mounts[claim["metadata"]["name"]], healthy)
        )
    return Deployment(config, servers)


def loopback(number: int) -> str:
    """Return an address at which other runs of these tests can use the same ports."""
    return f"127.{os.getpid() % 254 + 1}.{os.getpid() // 254 % 256}.{number}"


def local_command(command: list[str], replacements: dict[str, str]) -> list[str]:
    """Return the command line for this checkout."""
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    program, *arguments = command
    return program_command(
        scripts[program].partition(":")[2], *(replacements.get(argument, argument) for argument in arguments)
    )


def documents(path: str) -> list[dict[str, Any]]:
    return [*yaml.safe_load_all((DEPLOY / path).read_text())]


def header_lines(path: Path) -> list[str]:
    """Return the indented blocks of the comment with which a file begins."""
    blocks = re.findall(r"(?m)(?:^#   .*\n)+", path.read_text().partition("\n\n")[0] + "\n")
    return [re.sub(r"(?m)^#   ", "", block) for block in blocks]
