"""The scheduled backups in ``deploy/``: follow their instructions, and run them as systemd and Kubernetes would."""

from __future__ import annotations

import configparser
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest
import yaml

from fileserver.client import Client, DeniedError
from tests.support.clusters import program_environment
from tests.support.deployment.manifests import DEPLOY, local_command, objects
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full

SERVICE: Final = DEPLOY / "systemd/quintet-backup.service"
TIMER: Final = SERVICE.with_suffix(".timer")
MANIFEST: Final = DEPLOY / "kubernetes/quintet-backup.yml"
DIRECTORY: Final = "/backups/quintet"


class Job(NamedTuple):
    instructions: str
    command: list[str]
    variables: dict[str, str]
    """The token is ``TOKEN``."""
    final_statuses: list[int]
    """After these, the job isn't tried again."""


def systemd() -> Job:
    """The unit as it is installed by hand. test_under_systemd.py runs what ``--service`` makes of it."""
    unit = configparser.ConfigParser(interpolation=None, strict=False)
    unit.read(SERVICE)
    service = unit["Service"]
    assert service["ReadWritePaths"] == unit["Unit"]["RequiresMountsFor"] == DIRECTORY
    variables = dict(each.split("=") for each in service["Environment"].split())
    variables |= {"QUINTET_SERVERS": "", "QUINTET_TOKEN": "TOKEN"}
    program, *arguments = shlex.split(re.sub(r"\$\{?(\w+)}?", lambda it: variables[it[1]], service["ExecStart"]))
    statuses = [*map(int, service["RestartPreventExitStatus"].split())]
    return Job("quintet-fs users add backup --backup", [Path(program).name, *arguments], variables, statuses)


def cron_job() -> dict[str, Any]:
    """Return the specification of each job, after checking that it uses the claim."""
    claim = yaml.safe_load(MANIFEST.with_name("backup-claim.yml").read_text())
    cron = yaml.safe_load(MANIFEST.read_text())
    spec = cron["spec"]["jobTemplate"]["spec"]
    pod = spec["template"]["spec"]
    (volume,), (mount,) = pod["volumes"], pod["containers"][0]["volumeMounts"]
    assert (volume["name"], volume["persistentVolumeClaim"]["claimName"]) == (mount["name"], claim["metadata"]["name"])
    assert Path(DIRECTORY).parent == Path(mount["mountPath"])
    return spec


def kubernetes() -> Job:
    spec, text = cron_job(), MANIFEST.read_text()
    (container,), (rule,) = spec["template"]["spec"]["containers"], spec["podFailurePolicy"]["rules"]
    (secret,) = (each["valueFrom"]["secretKeyRef"] for each in container["env"] if "value" not in each)
    assert "create secret generic {name} --from-file={key}=".format_map(secret) in text
    variables = {each["name"]: each.get("value", "TOKEN") for each in container["env"]}
    return Job(text, container["command"], variables, rule["onExitCodes"]["values"])


@pytest.mark.parametrize("deployed", [systemd, kubernetes])
def test_the_job_makes_backups_with_a_user_who_can_change_nothing(deployed: Callable[[], Job], tmp_path: Path) -> None:
    job, directory = deployed(), tmp_path / "quintet"

    def run(command: list[str], **variables: str) -> subprocess.CompletedProcess[str]:
        environment = program_environment() | variables | {"QUINTET_SERVERS": str(address)}
        command = local_command(command, {DIRECTORY: str(directory)})
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    with standalone_server() as address:
        with Client([address]) as client:
            client.write("a", b"red")
            admin = client.users.add("root", admin=[""])
        with Client([address], auth=("root", admin)) as root:
            root.users.remove("anyone")
            (adding,) = re.findall(r"quintet-fs users add backup [\w -]+", job.instructions)
            token = run(adding.split(), QUINTET_USER="root", QUINTET_TOKEN=admin).stdout.strip()
            assert (job.variables["QUINTET_TOKEN"], "QUINTET_SERVERS" in job.variables) == ("TOKEN", True)
            assert run(job.command, **job.variables).returncode in job.final_statuses
            done = run(job.command, **job.variables | {"QUINTET_TOKEN": token})
            assert (done.returncode, done.stderr) == (0, "")
            assert (directory / "latest/files/a").read_bytes() == b"red"
            assert root.status()["last_backup"]
        with Client([address], auth=(job.variables["QUINTET_USER"], token)) as client, pytest.raises(DeniedError):
            client.delete("a")


def test_the_job_finds_the_servers_and_is_not_taken_for_one() -> None:
    template, found = cron_job()["template"], objects()
    host, port = kubernetes().variables["QUINTET_SERVERS"].split(":")
    service = found["Service", host]["spec"]
    assert {"name": "client", "port": int(port)} in service["ports"]
    assert not service["selector"].items() <= template["metadata"]["labels"].items()
    servers = found["StatefulSet", "quintet"]["spec"]["template"]["spec"]
    assert template["spec"]["containers"][0]["image"] == servers["containers"][0]["image"]
    assert template["spec"]["securityContext"] == servers["securityContext"]


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd-analyze isn't installed")
def test_systemd_understands_the_service_and_the_timer(tmp_path: Path) -> None:
    for unit in (SERVICE, TIMER):
        (tmp_path / unit.name).write_text(unit.read_text().replace("/opt/quintet/bin/quintet-fs", sys.executable))
    command = ["systemd-analyze", "verify", tmp_path / SERVICE.name, tmp_path / TIMER.name]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "quintet-backup" not in done.stdout + done.stderr
