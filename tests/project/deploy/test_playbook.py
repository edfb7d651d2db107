"""Run the Ansible playbook, and repeat ``--service``, on machines with real systemd.

    QUINTET_MACHINES=/var/tmp/quintet-machines bin/test tests/project/deploy/test_playbook.py

The playbook installs the last commit, so commit your changes first. Ansible is installed from PyPI into that directory.
``tests/stage4_cluster/setup/test_repeating.py`` checks the same commands on plain processes.
"""

from __future__ import annotations

import json
import os
import re
import secrets
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.deployment.machines import (
    DIRECTORY,
    copy_files,
    needs_machines,
    printed,
    show,
    voters,
)
from tests.support.deployment.machines import make_machines as make_machines  # noqa: PLC0414 - a fixture
from tests.support.deployment.manual import BACKUP, MOUNT, OPERATOR, manual
from tests.support.systemd_machines import ENVIRONMENT, ROOT, Machine, sh

pytestmark = [pytest.mark.evidence, needs_machines, pytest.mark.timeout(0)]

APPLICATION = """
import sys, botocore.session
address, key, authority, name = sys.argv[1:]
s3 = botocore.session.Session().create_client(
    "s3", "us-east-1", endpoint_url=f"https://{address}:8380", verify=authority,
    aws_access_key_id="shop", aws_secret_access_key=key,
)
s3.put_object(Bucket="photos", Key=name, Body=name)
for each in s3.list_objects_v2(Bucket="photos")["Contents"]:
    print(s3.get_object(Bucket="photos", Key=each["Key"])["Body"].read().decode())
"""


class Playbook:
    """The shipped playbook with the example inventory."""

    def __init__(self, directory: Path) -> None:
        self.variables = {f"vault_{name}": secrets.token_hex(20) for name in ("admin_token", "shop_key", "reports_key")}
        self.output = ""
        self._directory = directory
        environment = Path(DIRECTORY, "ansible").resolve()
        self._program = environment / "bin/ansible-playbook"
        if not self._program.exists():
            sh(sys.executable, "-m", "venv", "--without-pip", environment)
            pip = sys.executable, "-m", "pip", "--python", environment / "bin/python"
            sh(*pip, "install", "--quiet", "--no-compile", "ansible-core~=2.19.0")

    def run(self, machines: list[Machine], *options: str, status: int = 0) -> list[str]:
        """Return the name of the task for each reported change."""
        hosts = "".join(f"    {each.address}: {{ansible_ssh_executable: {self._ssh_to(each)}}}\n" for each in machines)
        inventory = self._directory / "inventory.yml"
        inventory.write_text(re.sub(r"(    10\..*\n)+", hosts, (ROOT / "deploy/ansible/inventory.yml").read_text()))
        settings = {
            "ANSIBLE_HOME": str(self._directory),
            "ANSIBLE_REMOTE_TMP": str(self._directory / "remote"),
            "ANSIBLE_PIPELINING": "1",
            "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
            "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3",
            "ANSIBLE_TIMEOUT": "120",
            "LC_ALL": "C.UTF-8",
        }
        command = [self._program, "-v", "-i", inventory, "-e", json.dumps(self.variables), *options]
        command.append(ROOT / "deploy/ansible/playbook.yml")
        done = subprocess.run(command, env=os.environ | settings, input="", capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout[-4000:] + done.stderr
        self.output = done.stdout
        logs = done.stdout + machines[0].run("journalctl --all")
        assert not any(secret in logs for name, secret in self.variables.items() if name.startswith("vault_"))
        tasks = done.stdout.split("TASK [")[1:]
        # After the items of a loop, a task with no_log prints a line for the whole loop.
        counts = [len(re.findall(r"\nchanged: \S+ => \(item", task)) or task.count("\nchanged: ") for task in tasks]
        return [task.partition("]")[0] for task, count in zip(tasks, counts, strict=True) for _ in range(count)]

    def _ssh_to(self, machine: Machine) -> Path:
        """Return a replacement for ssh, since no network leads to the machines."""
        variables = [f"{name}={value}" for name, value in ENVIRONMENT.items()]
        command = shlex.join(["env", "-i", *variables, *machine.command('exec sh -c "$0"')])
        script = self._directory / f"ssh-{machine.number}"
        script.write_text(f'#!/bin/bash\nexec {command} "${{@: -1}}"\n')
        script.chmod(0o755)
        return script

    def upload(self, machine: Machine, name: str) -> list[str]:
        """Add a photo through S3, with the key from the vault, and return all photos."""
        authority = self._directory / "ca.pem"
        authority.write_text(machine.run("cat /var/lib/quintet/ca.pem"))
        network = f"--net=/run/netns/{machine.site.name}-{machine.number}"
        python = "nsenter", network, "env", "-i", "AWS_EC2_METADATA_DISABLED=true", sys.executable
        return sh(
            *python, "-c", APPLICATION, machine.address, self.variables["vault_shop_key"], authority, name
        ).split()


def events(machine: Machine) -> list[tuple[str, str | None]]:
    """Return the audit log without its sign-ins."""
    lines = map(json.loads, machine.run("cat /var/lib/quintet/server-*/audit.log").splitlines())
    return [(line["event"], line.get("name")) for line in lines if line["event"] != "signed in"]


def traces(machine: Machine) -> object:
    """Return everything that a repeated command must leave alone."""
    invocations = machine.run("systemctl show --property=InvocationID 'quintet*' | sort")
    return events(machine), invocations, machine.attempt("ls /backups/quintet").stdout


def changes(machine: Machine, line: str) -> bool:
    return json.loads(machine.run(f"{line} --json"))["changed"]


def test_the_playbook_reports_exactly_what_it_changes(make_machines, tmp_path):
    first, *others = machines = make_machines(3, installed=False)
    playbook = Playbook(tmp_path)
    playbook.run([first], "--tags", "servers")
    for machine in others:
        copy_files(first, machine)
    assert {"Join", "Users", "Buckets", "Retention rules", "Quotas", "Nightly backup"} <= {*playbook.run(machines)}
    assert voters(first) == [1, 2, 3]
    assert playbook.upload(others[0], "cat") == ["cat"]
    assert json.loads(first.run("quintet-fs status --json"))["members_restricted"]

    before = [*map(traces, machines)]
    assert playbook.run(machines) == []
    assert [*map(traces, machines)] == before

    logged = events(first)
    playbook.variables |= {"quintet_users": {"shop": "--write photos/"}, "quintet_removed_users": ["reports"]}
    assert playbook.run(machines) == ["Users", "Removed users"]
    assert events(first) == [*logged, ("user set", "shop"), ("user removed", "reports")]


def test_a_restricted_cluster_on_port_443_grows_and_replaces_a_machine(make_machines, tmp_path):
    first, second, third, spare = make_machines(4, installed=False)
    playbook = Playbook(tmp_path)
    assert playbook.run([first], "--check", status=2) == []
    assert "doesn't support --check" in playbook.output
    assert "Restrict the members" not in playbook.run([first])  # `init` has done that.
    assert json.loads(first.run("quintet-fs status --json"))["members_restricted"]
    for machine in (second, third, spare):
        copy_files(first, machine)

    playbook.variables |= {"quintet_port_443": "s3"}
    assert playbook.run([first, second, third]).count("Port 443") == 3
    assert playbook.run([first, second, third]) == []

    # The machines have joined at the same time, so either may have got the lower id.
    ids = {each["client"]: each["id"] for each in json.loads(first.run("quintet-fs status --json"))["servers"]}
    second_id, third_id = ids[f"{second.address}:8080"], ids[f"{third.address}:8080"]
    third.kill()
    remaining = [first, second, spare]
    changed = playbook.run(remaining, status=2)
    assert ("Join" in changed, "Port 443" in changed) == (True, False)
    assert f"server {third_id} at {third.address}" in playbook.output.partition("TASK [Health]")[2]
    first.run(f"sudo quintet-fs members remove {third_id}")
    assert playbook.run(remaining) == []
    assert voters(first) == [1, second_id, 4]

    playbook.variables |= {"quintet_port_443": "http"}
    playbook.run(remaining, status=2)
    for machine in remaining:
        machine.run("quintet-fileserver --dir /var/lib/quintet --check-config")
        assert json.loads(machine.run("quintet-fs status --json"))["s3_url"] == f"https://{machine.address}:443"


def test_the_playbook_shows_warnings_and_resumes_an_interrupted_setup(make_machines, tmp_path):
    (machine,) = make_machines(1, installed=False)
    playbook = Playbook(tmp_path)
    playbook.variables |= {"quintet_options": "--listen '*'"}
    playbook.run([machine], "--tags", "servers")
    assert "--listen" in machine.run("systemctl show --property=ExecStart quintet")
    machine.run(f"{OPERATOR} users set lead --admin photos/ && {OPERATOR} users set shop --read photos/")
    is_starting = "systemctl show --property=SubState quintet-backup | grep -q =start"
    machine.run(f"{BACKUP.removeprefix('sudo ')} & until {is_starting}; do sleep 0.1; done; kill -9 $!")
    machine.run(f"while {is_starting}; do sleep 0.1; done; test ! -e /var/lib/quintet-backup/backed-up")
    backups = machine.run("ls -d /backups/quintet/2*")

    playbook.variables |= {
        "quintet_users": {"shop": "--write invoices/", "anyone": "--read photos/"},
        "quintet_rules": {},
        "quintet_quotas": {"/photos/": "--files 5"},
    }
    assert playbook.run([machine], "--skip-tags", "servers").count("Users") == 2
    shown = "".join(task for task in playbook.output.split("TASK [") if task.startswith("Show"))
    assert "lead may know the secrets" in shown
    assert "the quota for" in shown
    assert machine.run("ls -d /backups/quintet/2*") == backups
    machine.run("systemctl start quintet-backup && test -d /backups/quintet/latest/files/photos")


def test_a_lost_cluster_returns_from_its_nightly_backup(make_machines, tmp_path):
    old, new = make_machines(2, installed=False)
    playbook = Playbook(tmp_path)
    playbook.run([old])
    playbook.upload(old, "cat")
    old.run("systemctl start quintet-backup")
    copy_files(old, new, "opt/quintet usr/local/bin backups")
    old.kill()

    playbook.run([new], *manual("--tags servers").split())
    advice = new.run(f"{manual('sudo quintet-fs --user operator restore /backups/quintet/latest')} 2>&1")
    set_key = re.search(r"quintet-fs users key NAME --from FILE", advice)[0]
    for user in ("shop", "reports"):
        key = playbook.variables[f"vault_{user}_key"]
        new.run(f"echo {key} >FILE; {set_key.replace('NAME', user)}")
    new.run(re.search(r"sudo quintet-fs backup .*?--service", advice)[0].replace("DIR", "/backups/quintet"))
    assert "ca.pem" in advice
    assert playbook.upload(new, "dog") == ["cat", "dog"]
    new.run("systemctl start quintet-backup; quintet-fs health")
    assert new.run("cat /backups/quintet/latest/files/photos/*") == "catdog"
    assert playbook.run([new]) == ["Nightly backup"]  # The advice has no --keep.


def test_a_repeated_service_changes_only_what_differs(make_machines):
    machine, standby = make_machines(2, installed=False)
    machine.run("quintet/bin/install")
    copy_files(machine, standby)
    init = "quintet-fileserver init --service"
    token = printed("admin token", standby.run(init))
    standby.run(f"for n in 1 2 3; do {OPERATOR} write $n x; done; quintet-fs backup --into /backups/quintet")
    standby.run("cp /var/lib/quintet/ca.pem /etc/standby.pem")
    copy_files(standby, machine, "backups etc/standby.pem")
    copy = f"QUINTET_TO_USER=admin QUINTET_TO_TOKEN={token} quintet-fs copy shop/ --to {standby.address}:8080"
    copy += " --to-ca /etc/standby.pem --follow --service"

    assert changes(machine, init)
    assert "may be of another cluster" in machine.attempt(BACKUP).stdout
    assert "no file's name begins with shop/" in machine.attempt(f"{copy} --json").stderr
    assert changes(machine, MOUNT)
    before = traces(machine), traces(standby)
    assert [line for line in (init, BACKUP, MOUNT, copy) if changes(machine, line)] == []
    assert (traces(machine), traces(standby)) == before

    backups = machine.run("ls /backups/quintet")
    assert changes(machine, f"{BACKUP} --keep 20")
    assert machine.run("ls /backups/quintet") == backups
    machine.run("cd /backups/quintet; for each in 2*; do mv $each 1${each#2}; done")
    assert changes(machine, f"{BACKUP} --keep 20")
    machine.run("ls -d /backups/quintet/2*")

    user = re.search(r"machine1-mount\S+", machine.run("quintet-fs users"))[0]
    for damage in ("systemctl disable quintet-mount@mnt-shop", f"quintet-fs users token {user}"):
        machine.run(damage)
        assert changes(machine, MOUNT), damage
    machine.run("echo red >/mnt/shop/paint")
    assert show(machine, "UnitFileState", "quintet-mount@mnt-shop") == ["enabled"]
