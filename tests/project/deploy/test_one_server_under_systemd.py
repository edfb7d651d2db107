"""Follow docs/one-server.md on machines with real systemd. It runs on request, like ``test_under_systemd.py``."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from itertools import product
from pathlib import Path

import pytest

from tests.support.deployment.acme import AcmeServer
from tests.support.deployment.machines import (
    MakeMachines,
    copy_files,
    needs_machines,
    printed,
    refusal,
    show,
    voters,
)
from tests.support.deployment.machines import make_machines as make_machines  # noqa: PLC0414 - a fixture
from tests.support.deployment.manual import OPERATOR, blocks, with_token
from tests.support.public_clients import NAME, PublicCa, Visitor
from tests.support.systemd_machines import ROOT, Machine, until

pytestmark = [pytest.mark.evidence, needs_machines, pytest.mark.timeout(0)]
CHECK = "quintet-fileserver --dir /var/lib/quintet --check-config"
CONFIG = "/var/lib/quintet/cluster.json"
SECOND_NAME = "storage.example.test"
LINEAGE = f"/etc/letsencrypt/live/{NAME}"


def guide(heading: str) -> str:
    return blocks("one-server.md", heading)[0].replace("files.example.com", NAME).replace("\\\n", "")


def renew(machine: Machine, ca: PublicCa, label: str) -> str:
    """Do what certbot does once it has a certificate."""
    machine.run(f"umask 077; mkdir -p {LINEAGE}")
    for name, file in zip(("fullchain", "privkey"), ca.files(label), strict=True):
        machine.run(f"umask 077; echo {shlex.quote(file.read_text())} >{LINEAGE}/{name}.pem")
    words = shlex.split(guide("Setting it up"))
    hook = words[words.index("--deploy-hook") + 1]
    return machine.run(f"env -i PATH=/usr/bin RENEWED_LINEAGE={LINEAGE} sh -c {shlex.quote(hook)} 2>&1")


def installed(make_machines: MakeMachines, count: int = 3) -> list[Machine]:
    first, *others = machines = make_machines(count, installed=False)
    first.run(f"cd quintet; {guide('Setting it up').splitlines()[0]}")
    for machine in others:
        copy_files(first, machine)
    return machines


def join(machine: Machine, invitation: str) -> None:
    machine.run(f"quintet-fileserver join {invitation} --service")


def warnings(machine: Machine) -> str:
    return "\n".join(json.loads(machine.run("quintet-fs health --wait 1m --json"))["warnings"])


def test_one_server_with_a_public_name_grows_to_three(make_machines: MakeMachines, tmp_path: Path) -> None:
    first, *others = machines = installed(make_machines)
    ca = PublicCa(tmp_path)
    _install, init, *_certificate, backup = guide("Setting it up").splitlines()
    token = printed("admin token", first.run(init))
    assert renew(first, ca, "first").startswith("changed")
    first.run(backup)
    first.run(guide("Using port 443"))
    assert NAME in first.run("sudo quintet-fs domain")
    admin = f"QUINTET_TOKEN={token} quintet-fs --user admin"
    key = first.run(f"{admin} users key admin").split()[-1]
    first.run(f"{admin} write shop/a draft")
    link = first.run(f"{admin} share shop/a")
    assert link.startswith(f"https://{NAME}/shop/a?")

    invitation = first.run(guide("Growing to three")).split()[-1]
    for machine in others:
        join(machine, invitation)
    assert NAME not in warnings(first)

    processes = [show(machine, "MainPID") for machine in machines]
    with ExitStack() as stack:
        visitors = []
        for machine in machines:
            visitor = Visitor(str(ca.root), machine.address, "8180", "443", token, key)
            command = first.in_network(sys.executable, "-m", "tests.support.public_clients", *visitor, link)
            process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            visitors.append(stack.enter_context(process))
        assert [each.stdout.readline() for each in visitors] == ["first\n"] * 3
        for label in ("second", "third"):
            renew(first, ca, label)
        for each in visitors:
            seen = each.communicate()[0].split()
            assert (each.returncode, seen[-1], "None" in seen) == (0, "third", False)
    assert [show(machine, "MainPID") for machine in machines] == processes
    check_that_failed_starts_are_predicted(first)


def check_that_failed_starts_are_predicted(machine: Machine) -> None:
    machine.run("sudo -u quintet quintet-fs --user operator users")
    machine.run("chown root /var/lib/quintet/ca.key")
    machine.run(refusal(machine, CHECK).split("`")[1])
    machine.run("mv /var/lib/quintet/ca.key /home/; ln -s /home/ca.key /var/lib/quintet/")
    assert "sandbox hides /home" in refusal(machine, CHECK)
    machine.run("mv /home/ca.key /var/lib/quintet/")
    machine.run(f"sed -i s/10.0.0.1:443/10.0.0.9:443/ {CONFIG}")
    assert "use an address of this machine" in refusal(machine, CHECK)
    machine.run(f"sed -i s/10.0.0.9:443/10.0.0.1:443/ {CONFIG}")
    # Earlier releases wrote such a unit.
    machine.run(
        "sed -i 's/^AmbientCap.*/PrivateUsers=yes/' /etc/systemd/system/quintet.service; systemctl daemon-reload"
    )
    assert "doesn't allow port 443" in refusal(machine, CHECK)
    machine.run(f"quintet-fileserver init --service; {CHECK}; systemctl restart quintet")


def test_the_first_servers_host_can_become_the_name_of_all(make_machines: MakeMachines, tmp_path: Path) -> None:
    first, second, third = machines = installed(make_machines)
    for machine in machines:
        machine.run(f"echo {first.address} {NAME} >>/etc/hosts; echo multi on >/etc/host.conf")
    invitation = printed("join token", first.run(f"quintet-fileserver init --service --host {NAME}"))
    assert "also this server's host" in renew(first, PublicCa(tmp_path), "first")
    for machine in (second, third):
        join(machine, invitation)
    assert "also the host of server 1" in warnings(second)

    for machine in machines:
        machine.run(f"sed -i -e '1i {second.address} {NAME}' -e '1i {third.address} {NAME}' /etc/hosts")
    third.run("systemctl stop quintet")
    second.run("systemctl restart quintet; quintet-fs --user operator --timeout 60 write needs-server-1 yes")
    third.run("systemctl start quintet")

    first.run(f"sed -i s/{NAME}/{first.address}/g {CONFIG}; {CHECK}; systemctl restart quintet")
    assert NAME not in warnings(second)


def set_up_name(machine: Machine, acme: AcmeServer, name: str) -> None:
    """Run the guide's commands for one name. Certbot's further options answer its questions, and select our CA."""
    _install, _init, certbot, copy_units, start_timer, _backup = guide("Setting it up").replace(NAME, name).splitlines()
    acme.point(name, machine)
    machine.run(f"{certbot} {acme.options}; cd quintet; {copy_units}; {start_timer}")


def check_names(acme: AcmeServer, renewer: Machine, servers: list[Machine], token: str) -> None:
    """Check with curl that all servers present the renewer's latest certificates, and serve files under both names."""
    for name in (NAME, SECOND_NAME):
        latest = renewer.run(f"cat /etc/letsencrypt/live/{name}/cert.pem")
        for server, (port, path) in product(servers, ((8180, "/files/shop/a"), (443, "/shop/a"))):
            options = f"-u admin:{token}" if port == 8180 else ""
            curl = partial(acme.curl, server, f"https://{name}:{port}{path}", options)
            until(
                f"{server} presents the certificate for {name}", lambda curl=curl, latest=latest: latest in curl(), 30
            )
            assert curl().startswith("draft")


def test_two_names_survive_renewals_a_stopped_server_and_a_lost_machine(
    make_machines: MakeMachines, tmp_path: Path
) -> None:
    first, second, third, spare, internet = installed(make_machines, 5)
    acme = AcmeServer(internet, tmp_path)
    for machine in (first, second, third, spare):
        acme.introduce_to(machine)
    _install, init, *_certificate, backup = guide("Setting it up").splitlines()
    token = printed("admin token", first.run(init))
    set_up_name(first, acme, NAME)
    first.run(backup)
    first.run(guide("Using port 443"))
    set_up_name(first, acme, SECOND_NAME)
    first.run(f"{OPERATOR} write shop/a draft; quintet-fs users set anyone --read shop/")
    check_names(acme, first, [first], token)

    renew_now = f"certbot renew --force-renewal --no-random-sleep-on-renew {acme.options} 2>&1"
    first.run("systemctl stop quintet")
    assert "reported error code" in first.run(f"{renew_now} --cert-name {NAME}")
    first.run("systemctl start quintet")
    assert first.run(f"cat {LINEAGE}/cert.pem") not in acme.curl(first, f"https://{NAME}:443/shop/a")
    assert show(first, "NextElapseUSecRealtime", f"quintet-domain@{NAME}.timer") != [""]
    first.shut_down()  # The timer also fires at boot, which is sooner than the next hour.
    first.start()
    check_names(acme, first, [first], token)

    invitation = first.run(guide("Growing to three")).split()[-1]
    for machine in (second, third):
        machine.run(with_token(blocks("one-server.md", "Growing to three")[1].splitlines()[1], invitation))
    assert "error" not in first.run(renew_now)
    check_names(acme, first, [first, second, third], token)
    assert first.run(f"{OPERATOR} share shop/a").startswith(f"https://{SECOND_NAME}/shop/a?")

    # After certbot has moved, a forgotten timer leaves the newer certificate alone.
    set_up_name(second, acme, NAME)
    first.run(f"systemctl start quintet-domain@{NAME}")
    assert second.run(f"cat {LINEAGE}/cert.pem") in acme.curl(first, f"https://{NAME}:443/shop/a")
    second.run(f"systemctl disable --now quintet-domain@{NAME}.timer")

    first.kill()
    invitation = second.run(guide("Growing to three")).split()[-1]
    spare.run(with_token(guide("Replacing a machine").splitlines()[1], invitation))
    assert voters(spare) == [2, 3, 4]
    for name in (NAME, SECOND_NAME):
        assert acme.curl(spare, f"https://{name}:443/shop/a").startswith("draft")
        set_up_name(spare, acme, name)
    check_names(acme, spare, [second, third, spare], token)
    assert "example.test" not in warnings(spare)

    spare.run(guide("Adding or removing a name").replace("certbot delete", f"certbot delete {acme.options}"))
    assert [each["name"] for each in json.loads(spare.run("quintet-fs domain --json"))["domains"]] == [SECOND_NAME]
