"""A fixture for machines with real systemd, and ways to inspect them."""

from __future__ import annotations

import fcntl
import json
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import pytest

from tests.support.deployment.manual import manual
from tests.support.systemd_machines import ENVIRONMENT, Machine, Site, sh

DIRECTORY: Final = os.environ.get("QUINTET_MACHINES")
needs_machines = pytest.mark.skipif(not DIRECTORY, reason="QUINTET_MACHINES isn't set")
MakeMachines = Callable[..., list[Machine]]


@pytest.fixture
def make_machines() -> Iterator[MakeMachines]:
    site, made = Site(DIRECTORY), []

    def make(count: int, *, installed: bool = True) -> list[Machine]:
        made.extend(Machine(site, number) for number in range(1, count + 1))
        for machine in made:
            machine.start()
        with ThreadPoolExecutor(2) as threads:
            line = f"umask 077; cd quintet; {manual('sudo bin/install')}"
            [*threads.map(lambda machine: machine.run(line), made if installed else ())]
        return made

    site.directory.mkdir(exist_ok=True)
    with (site.directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # The tests share the machines' names.
        site.remove()
        site.prepare()
        yield make
        for machine in made:
            machine.kill()


def copy_files(source: Machine, target: Machine, paths: str = "opt/quintet usr/local/bin") -> None:
    """Copy files between machines, by default the installation, which is faster than installing again."""
    archive = subprocess.run(source.command(f"tar -cC / {paths}"), env=ENVIRONMENT, capture_output=True, check=True)
    subprocess.run(target.command("tar -xC /"), env=ENVIRONMENT, input=archive.stdout, check=True)


def install_packages(packages: str, *machines: Machine) -> None:
    """Install Debian packages. The machines have no network, so this one downloads them, and keeps them for later."""
    site = machines[0].site
    cache = site.directory / "apt"
    for name in ("lists", "archives"):
        (cache / name / "partial").mkdir(parents=True, exist_ok=True)
    settings = {
        "Dir::Etc::SourceList": site.tree / "etc/apt/sources.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": cache / "lists",
        "Dir::State::status": site.tree / "var/lib/dpkg/status",
        "Dir::Cache": cache,
    }
    apt = ["apt-get", "-qq", *(f"--option={name}={value}" for name, value in settings.items())]
    sh(*apt, "update")
    sh(*apt, "install", "--download-only", "--no-install-recommends", *packages.split())
    for machine in machines:
        for source, target in {"lists": "lib/apt/lists", "archives": "cache/apt/archives"}.items():
            archive = subprocess.run(["tar", "-cC", cache / source, "."], capture_output=True, check=True)
            subprocess.run(machine.command(f"tar -xC /var/{target}"), env=ENVIRONMENT, input=archive.stdout, check=True)
        machine.run(f"DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends {packages}")


def printed(name: str, output: str) -> str:
    (found,) = re.findall(rf"(?m)^{name}: (.*)", output)
    return found


def show(machine: Machine, names: str, unit: str = "quintet") -> list[str]:
    return [machine.run(f"systemctl show --value --property={name} {unit}") for name in names.split()]


def refusal(machine: Machine, line: str, status: int = 2) -> str:
    """Return the last line of a command that fails."""
    done = machine.attempt(line)
    assert (done.returncode, "Traceback" in done.stderr) == (status, False), done.stdout + done.stderr
    return done.stderr.splitlines()[-1]


def voters(machine: Machine) -> list[int]:
    client = f"Client('{machine.address}:8080', tls=TlsFiles(ca='/var/lib/quintet/ca.pem'))"
    program = f"from fileserver.client import *; import json; print(json.dumps({client}.status()))"
    status = json.loads(machine.run(f'/opt/quintet/current/bin/python -c "{program}"'))
    return [each["id"] for each in status["servers"] if each["voter"]]
