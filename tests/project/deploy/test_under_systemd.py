"""Follow the manual on machines with real systemd. It takes some minutes and needs root, so it only runs on request.

    QUINTET_MACHINES=/var/tmp/quintet-machines bin/test tests/project/deploy/test_under_systemd.py

Each test begins with new machines. Those of the last one keep their disks; see :mod:`tests.support.systemd_machines`.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import pytest

from tests.support.clusters import PREVIOUS_RELEASE
from tests.support.deployment.machines import (
    MakeMachines,
    copy_files,
    install_packages,
    needs_machines,
    printed,
    refusal,
    show,
    voters,
)
from tests.support.deployment.machines import make_machines as make_machines  # noqa: PLC0414 - a fixture
from tests.support.deployment.manifests import header_lines
from tests.support.deployment.manual import BACKUP, MOUNT, OPERATOR, blocks, manual, with_token
from tests.support.processes import Process
from tests.support.systemd_machines import ENVIRONMENT, PYTHON_VERSION, ROOT, Machine, download, sh, until

pytestmark = [pytest.mark.evidence, needs_machines, pytest.mark.timeout(0)]
RESTORE: Final = "quintet-fs restore /backups/quintet/latest --only shop/"
HEALTHY: Final = "quintet.service is running and healthy"
LOAD: Final = """
import sys, threading
from fileserver.client import Client, TlsFiles
stop = threading.Thread(target=sys.stdin.read)
stop.start()
count = 0
while stop.is_alive():
    auth = "shop", open("token").read().strip()
    with Client(sys.argv[1:], tls=TlsFiles(ca="/var/lib/quintet/ca.pem"), auth=auth) as client:
        client.write("shop/count", str(count := count + 1))
        assert client.read("shop/count").content == b"%d" % count
"""
"""A program that connects anew for each change, so that it sees every certificate and token."""


def steps_of_0_5(unit: str, directory: Path) -> list[str]:
    """Return the lines with which release 0.5.0 had a unit installed by hand."""
    (directory / unit).write_text(sh("git", "-C", ROOT, "show", f"2135a4dd:deploy/systemd/{unit}"))
    return header_lines(directory / unit)


def as_anna(line: str) -> str:
    """Return a line that runs another one in the shell of a user who may use sudo."""
    setup = "id anna &>/dev/null || { useradd --create-home anna; echo 'anna ALL=NOPASSWD: ALL' >/etc/sudoers.d/anna; }"
    return f"{setup}; sudo --login --user anna bash -ec {shlex.quote(line)}"


def permissions(machine: Machine) -> list[list[str]]:
    """Return the permissions of all users but the admin, whose names are shortened."""
    rows = [line.split() for line in machine.run("quintet-fs --user operator users").splitlines()]
    granted = [row for row in rows if row[0] != "admin" and not row[1].startswith("token")]
    return [[name.rpartition("-")[0] or name, *rest] for name, *rest in granted]


def join(machine: Machine, token: str, options: str = "") -> None:
    assert HEALTHY in machine.run(with_token(f"{manual('quintet-fileserver join --service')} {options}", token))
    status = json.loads(machine.run("cat /var/lib/quintet/cluster.json"))["servers"][0]
    assert status["id"] in voters(machine)


def test_the_life_of_a_cluster(make_machines: MakeMachines) -> None:
    first, second, third, fourth, fifth, sixth = make_machines(6)
    output = first.run(f"{manual('quintet-fileserver init --service')} --certificate-lifetime 30s")
    assert HEALTHY in output
    admin_token, token = printed("admin token", output), printed("join token", output)
    with ThreadPoolExecutor() as threads:
        [*threads.map(join, (second, third), (token, token))]
    # The last machine is somebody's laptop until it joins.
    sixth.run(f"QUINTET_TOKEN={admin_token} {printed('on your own machine', output)}")
    sixth.run("quintet-fs health && quintet-fs write greeting hello")
    process = show(second, "MainPID")
    join(second, token)
    assert show(second, "MainPID") == process

    first.kill()
    join(fourth, second.run(manual("quintet-fs members invite")).split()[-1], "--replace 1")
    for machine in (fifth, sixth):
        join(machine, third.run("quintet-fs members invite").split()[-1])
    members = [second, third, fourth, fifth, sixth]
    second.run("quintet-fs health --wait 1m")
    assert voters(second) == [2, 3, 4, 5, 6]

    def certificates() -> set[str]:
        return {machine.run("sha256sum /var/lib/quintet/server.pem") for machine in members}

    sixth.run(f"quintet-fs users add shop --write shop/ >token; cat >load.py <<EOF{LOAD}EOF")
    servers = " ".join(f"{each.address}:8080" for each in members)
    command = sixth.command(f"/opt/quintet/current/bin/python load.py {servers}")
    with Process(command, env=ENVIRONMENT, stdin=subprocess.PIPE) as load:
        before = certificates()
        until("the load has begun", lambda: sixth.succeeds("quintet-fs read shop/count"))
        sixth.run("quintet-fs users token shop --keep-old 20s >new; cp token old")
        count = sixth.run("quintet-fs read shop/count")
        until("the old token has been used", lambda: int(sixth.run("quintet-fs read shop/count")) > int(count) + 2)
        sixth.run("mv new token")
        for _ in range(2):  # The first certificates have expired after this.
            until("all certificates are renewed", lambda: certificates().isdisjoint(before))  # noqa: B023
            before = certificates()
        third.shut_down()
        third.start()
        second.run("quintet-fs health --wait 2m")
        until(
            "the old token ends", lambda: not sixth.succeeds("quintet-fs --user shop --token-file old stat shop/count")
        )
        load.communicate()
    assert load.returncode == 0

    fifth.run("""sed -i.good 's/"cluster"/"clutser"/' /var/lib/quintet/cluster.json""")
    assert "clutser" in refusal(fifth, "quintet-fileserver --dir /var/lib/quintet --check-config")
    assert not fifth.succeeds("systemctl restart quintet")
    assert show(fifth, "SubState ExecMainStatus NRestarts") == ["failed", "2", "0"]
    assert "clutser" in fifth.attempt("systemctl status --full quintet").stdout
    fifth.run("mv /var/lib/quintet/cluster.json{.good,}; systemctl start quintet; quintet-fs health --wait 1m")

    # After a power cut, the first machine finishes booting without a majority.
    for machine in members:
        machine.run("sync --file-system /")
        machine.kill()
    second.start()
    assert second.run("systemctl is-system-running --wait") == "running"
    assert show(second, "SubState") == ["running"]
    assert "no leader" in refusal(second, f"quintet-fileserver join {token} --service", 1)
    for machine in members[1:]:
        machine.start()
    sixth.run("quintet-fs health --wait 2m")
    assert sixth.run("quintet-fs read greeting") == "hello"

    second.run("quintet-fs members remove 5")
    until("the removed server stays down", lambda: show(fifth, "SubState Result") == ["dead", "success"])
    for machine in members:
        logs = machine.run("journalctl --all; cat /var/lib/quintet/server-*/server.log")
        assert token not in logs
        assert admin_token not in logs
        assert machine.run("find /var/lib/quintet ! -user quintet") == ""


def test_one_machine_with_many_mistakes(make_machines: MakeMachines) -> None:
    (machine,) = make_machines(1)
    init = "quintet-fileserver init --service"
    machine.run("mkdir -m 700 /srv/closed")
    for line, expected in {
        f"sudo -u nobody {init}": "run this with sudo",
        f"unshare --mount sh -c 'mount -t tmpfs none /run; {init}'": "systemd doesn't run",
        f"{init} --dir /root/data": "its sandbox hides /root",
        f"{init} --dir /srv/closed/data": "may not enter /srv/closed",
        "quintet/bin/fileserver init --service": "sudo bin/install",
        f"chmod 700 /opt/quintet; trap 'chmod 755 /opt/quintet' EXIT; {init}": "Permission denied",
        f"systemctl mask quintet; trap 'systemctl -q unmask quintet' EXIT; {init}": "systemctl unmask",
    }.items():
        assert expected in refusal(machine, line)
    assert not machine.succeeds("id quintet || ls -d /var/lib/quintet || ls -A /srv/closed | grep .")

    directory, unit = "/srv/new/100%/data", "/etc/systemd/system/quintet.service"
    again = f"{init} --dir {directory}"
    assert HEALTHY in machine.run(f"umask 077; {again} --listen '*'")
    machine.run(f"echo 'export QUINTET_DIR={directory}' >env; . ./env; quintet-fs --user operator write a b")
    works = ". ./env; quintet-fs health --wait 1m; quintet-fs --user operator read a"
    before = show(machine, "MainPID"), machine.run(f"cat {unit}")
    machine.run(again)
    assert (show(machine, "MainPID"), machine.run(f"cat {unit}")) == before
    assert f"already runs the server in {directory}" in refusal(machine, f"{init} --port 7000")

    # An upgrade leaves the running server its code, from which it starts the gateway.
    release = machine.run("readlink /opt/quintet/current")
    for number in (1, 2):
        machine.run(f"echo '# {number}' >>quintet/fileserver/__init__.py; quintet/bin/install")
    machine.run(f"test -d {release}; pkill -KILL --parent $(systemctl show --value -p MainPID quintet) || true")
    http = f"import ssl, urllib.request as r; r.urlopen('https://{machine.address}:8180/', context=ssl.create_default_context(cafile='{directory}/ca.pem'))"  # noqa: E501
    until("the gateway serves the page", lambda: machine.succeeds(f'python3 -c "{http}"'))
    assert show(machine, "MainPID") == before[0]
    machine.run(f"systemctl restart quintet; {works}")
    assert not machine.succeeds(f"pgrep --full ^{release}/")

    machine.run("systemctl kill --signal KILL quintet")
    until("systemd restarts a killed server", lambda: show(machine, "SubState NRestarts") == ["running", "1"])

    for line in (
        f"quintet-fileserver check {directory}",
        f"quintet-fileserver recover --yes {directory}",
        f"rm {directory}/server.pem; timeout --preserve-status 8 quintet-fileserver --dir {directory}",
    ):
        machine.run(f"systemctl stop quintet; {line}")
        assert machine.run(f"find {directory} ! -user quintet") == ""
        machine.run(f"systemctl start quintet; {works}")

    machine.run(f"sed -i 's/ --listen [*]//' {unit}; systemctl daemon-reload")
    machine.shut_down()
    machine.start(with_address=False)
    until("the server waits", lambda: f"waiting for {machine.address}" in show(machine, "StatusText")[0])
    until("systemd tries again", lambda: show(machine, "NRestarts") == ["1"])
    machine.add_address()
    machine.run(works)

    machine.run(f"systemctl stop quintet; for file in {directory}/server-1/snapshot*; do echo damaged >$file; done")
    assert "snapshot" in refusal(machine, again, 1)
    assert show(machine, "SubState ExecMainStatus NRestarts") == ["failed", "1", "0"]


def test_the_units_for_a_cluster_by_hand_and_for_a_mount(make_machines: MakeMachines, tmp_path: Path) -> None:
    """The machine begins with the installation that release 0.4.0 described."""
    (machine,) = make_machines(1, installed=False)
    server = {"id": 1, "client": "machine1:8080", "http": "machine1:8180", "peer": "machine1:9080"}
    (tls,) = re.findall(r'(?m)^"tls": (.*certificates/server-.*)', (ROOT / "docs/reference/by-hand.md").read_text())
    config = {"cluster": "one", "servers": [server], "tls": json.loads(tls)}
    machine.run(
        "cd quintet; python3 -m venv /opt/quintet; /opt/quintet/bin/pip install .;"
        f"echo '{json.dumps(config)}' >cluster.json;"
        "/opt/quintet/bin/quintet-fs certificates certificates --config cluster.json"
    )
    steps, with_tls = header_lines(ROOT / "deploy/systemd/quintet@.service")
    *steps, start = steps.splitlines()
    machine.run("\n".join(["umask 077; cd quintet", *steps, with_tls, start]))
    machine.run("quintet-fs health --wait 1m; /opt/quintet/bin/python -c 'import fileserver'")

    machine.run("cd quintet; cp certificates/ca.pem .; quintet-fs users add root --admin ''")
    machine.run("cd quintet; quintet-fs users add shop --write shop/ >token")
    machine.run("quintet-fs users remove anyone")
    steps, with_tls = steps_of_0_5("quintet-mount@.service", tmp_path)
    *steps, start = steps.replace(",machine2,machine3", "").splitlines()
    machine.run("\n".join(["cd quintet", *steps, with_tls, start, "echo hello >/mnt/shop/file"]))
    mount = "quintet-mount@shop.service"
    machine.run(f"kill -KILL $(pgrep --parent $(systemctl show --value -p MainPID {mount}))")
    until("the mount is back", lambda: show(machine, "SubState NRestarts", mount) == ["running", "1"])

    # A service that needs the mount starts by itself once the cluster is back.
    shop = f"[Unit]\nRequires={mount}\nAfter={mount}\n[Service]\nExecStart=tail -f /mnt/shop/file\n"
    shop += f"[Install]\nWantedBy=multi-user.target {mount}\n"
    machine.run(f"echo '{shop}' >/etc/systemd/system/shop.service; systemctl enable shop; systemctl disable quintet@1")
    machine.shut_down()
    machine.start()
    until("the mount has failed", lambda: show(machine, "NRestarts", mount) != ["0"])
    machine.run("systemctl start quintet@1")
    until("the service runs", lambda: show(machine, "SubState", "shop") == ["running"])

    machine.run("sed -i 's/TOKEN=/TOKEN=wrong/' /etc/quintet/mounts/shop.env")
    assert not machine.succeeds(f"systemctl restart {mount}")
    assert show(machine, "SubState ExecMainStatus", mount) == ["failed", "2"]
    machine.run("chown root /etc/quintet/certificates/server-1.key")
    assert not machine.succeeds("systemctl restart quintet@1")
    assert show(machine, "SubState ExecMainStatus NRestarts", "quintet@1") == ["failed", "2", "0"]


def test_ten_commands_make_a_cluster_whose_jobs_outlive_all_its_servers(make_machines: MakeMachines) -> None:
    first, second, third, *spares = machines = make_machines(6, installed=False)
    typed = []

    def type_in(machine: Machine, line: str) -> str:
        typed.append(line)
        return machine.run(as_anna(f"cd /srv/quintet; {line}"))

    for machine in (first, second, third):
        machine.run("cp -r quintet /srv/")
        type_in(machine, manual("sudo bin/install"))
    output = type_in(first, manual("sudo quintet-fileserver init --service"))
    admin_token = printed("admin token", output)
    for machine in (second, third):
        type_in(
            machine,
            with_token(manual("sudo quintet-fileserver join --service"), printed("join token", output)),
        )
    login = f"QUINTET_TOKEN={admin_token} {printed('on your own machine', output)}"
    type_in(third, login)
    assert "has the user machine1-backup-" in type_in(first, manual(BACKUP))  # As the operator.
    assert "has the user machine3-mount-mnt-shop-" in type_in(third, manual(MOUNT))  # With Anna's login.
    assert len(typed) + len(["sudo apt install fuse3"]) == 10  # The machines' tree has that package already.

    assert permissions(second) == [["machine1-backup", "backup"], ["machine3-mount-mnt-shop", "write", "shop/"]]
    third.run(as_anna(f"{manual('sudo chown anna /mnt/shop')}; {manual('sudo chmod 700 /mnt/shop')}"))
    third.run(as_anna("echo red >/mnt/shop/paint"))
    assert not third.succeeds("sudo -u nobody cat /mnt/shop/paint")
    for machine in (first, second, third):
        assert not machine.succeeds(f"grep -rqFe {admin_token} /etc /var/lib")
        assert "use TLS" not in machine.run("journalctl --all --unit quintet")
    units = "quintet", "quintet-mount@mnt-shop"
    before = [show(third, "MainPID", unit) for unit in units]
    third.run(f"systemctl kill --signal HUP {' '.join(units)}; cat /mnt/shop/paint; quintet-fs health --wait 1m")
    assert [show(third, "MainPID", unit) for unit in units] == before

    # No backup is made between these replacements.
    token = second.run("quintet-fs members invite").split()[-1]
    for old, new in zip((first, second, third), spares, strict=True):
        copy_files(first, new)
        join(new, token, f"--replace {old.number}")
        until("the old server has left", lambda: show(old, "SubState") == ["dead"])  # noqa: B023
    assert voters(spares[0]) == [4, 5, 6]
    third.run("echo green >/mnt/shop/paint")

    for machine in machines:
        machine.shut_down()
    for machine in machines:
        machine.start()
    until("the mount is back", lambda: show(third, "SubState", "quintet-mount@mnt-shop") == ["running"])
    assert third.run(as_anna("cat /mnt/shop/paint")) == "green"
    first.run(f"{as_anna(login.replace(first.address, spares[0].address))}; rm -r /var/lib/quintet")
    assert show(first, "SubState", "quintet-backup.timer") == ["waiting"]
    # A timer that has missed a night catches up.
    first.run(
        "systemctl stop quintet-backup.timer; touch -d '2 days ago' /var/lib/systemd/timers/stamp-quintet-backup.timer"
    )
    first.run("systemctl start quintet-backup.timer")
    until("the timer has made a backup", lambda: first.succeeds("grep green /backups/quintet/latest/files/shop/paint"))

    third.run("rm /mnt/shop/paint")
    assert "run this with sudo" in refusal(first, as_anna(manual(RESTORE)))
    first.run(as_anna(f"sudo {RESTORE}"))
    assert third.run("cat /mnt/shop/paint") == "green"

    for machine, lines in zip((first, third), blocks("reference/jobs.md", "Removing a job")[:2], strict=True):
        machine.run(as_anna(lines.replace("\n", "; ")))
        assert machine.run("find /etc /var/lib -name 'quintet-*' ! -name 'stamp-*'") == ""
        until("the job has ended", lambda: "quintet-" not in machine.run("ps -eo user:20"))  # noqa: B023
    assert first.run("cat /backups/quintet/latest/files/shop/paint") == "green"


def test_a_service_saves_its_files_when_the_only_machine_shuts_down(make_machines: MakeMachines) -> None:
    (machine,) = make_machines(1)
    machine.run(f"{manual('quintet-fileserver init --service')}; {manual(MOUNT)}")
    mount = "quintet-mount@mnt-shop.service"
    shop = f"[Unit]\nRequires={mount}\nAfter={mount}\n[Service]\nExecStart=sleep infinity\n"
    shop += 'ExecStop=sh -c "sleep 5; echo saved >/mnt/shop/state"\n'  # Give a server that doesn't wait time to stop.
    machine.run(f"echo '{shop}' >/etc/systemd/system/shop.service; systemctl start shop")
    machine.shut_down()
    machine.start()
    machine.run("quintet-fs health --wait 1m")
    assert machine.run("quintet-fs --user operator read shop/state") == "saved"


def test_jobs_with_other_options_and_with_mistakes(make_machines: MakeMachines, tmp_path: Path) -> None:
    (machine,) = make_machines(1)
    fs, mount = "quintet-fs --user operator", "quintet-fs mount --service"
    machine.run(f"{manual('quintet-fileserver init --service')}; {fs} write a red")
    machine.run(f"{fs} users add shop --write shop/ >token; mkdir -m 700 /srv/closed")
    shop = "quintet-fs --user shop --token-file token"
    for line, expected in {
        f"sudo -u nobody {mount} /mnt/all": "run this with sudo",
        "quintet-fs backup --service file": "--service needs --into",
        "quintet-fs backup --service --into /root/backups": "its sandbox hides /root",
        "quintet-fs backup --service --into /var/lib": "would get all of /var/lib",
        f"{mount} /srv": "would hide the files in /srv",
        f"{mount} /tmp/all": "lost at the next boot",
        f"{mount} /srv/closed/all": "may not enter /srv/closed",
        f"{shop} backup --service --into /backups": "needs a user with --backup",
        f"{shop} mount --service other/ /mnt/other": "needs a permission",
    }.items():
        assert expected in refusal(machine, line)
    assert not machine.succeeds("id quintet-backup || id quintet-mount || ls -d /backups || ls -A /mnt | grep .")

    # A job that was installed by hand works, until the command replaces it.
    adding, *steps = steps_of_0_5("quintet-backup.service", tmp_path)
    lines = "".join(steps).replace("=TOKEN", f"={machine.run(adding)}")
    machine.run(f"cd quintet; cp /var/lib/quintet/ca.pem .\n{lines}")
    assert machine.run("cat /backups/quintet/latest/files/a") == "red"
    assert show(machine, "SubState", "quintet-backup.timer") == ["waiting"]
    machine.run(f"{fs} users remove backup; {fs} write a green")
    assert "1 file" in machine.run("cd /backups; quintet-fs backup --into quintet --keep 1 --with-keys --service")
    assert machine.run("cat /backups/quintet/2*/files/a") == "green"
    assert permissions(machine)[0] == ["machine1-backup", "backup-keys"]

    # The job takes over root's backups, which share their content, and loses the permission that it no longer needs.
    machine.run("umask 077; for _ in 1 2; do quintet-fs backup --into /srv/100%; done")
    machine.run("umask 077; quintet-fs backup --into /srv/100% --keep 1 --service")
    assert machine.run("sudo -u quintet-backup cat /srv/100%/latest/files/a; ls /srv/100% | wc -l") == "green2"
    assert permissions(machine)[0] == ["machine1-backup", "backup"]

    # A directory that can't be handed over leaves the job as it was.
    machine.run("mkdir /srv/nas; mount -t tmpfs -o ro none /srv/nas")
    assert "Read-only" in refusal(machine, "quintet-fs backup --into /srv/nas --service")
    assert show(machine, "SubState", "quintet-backup.timer") == ["waiting"]
    machine.run("systemctl restart quintet-backup")

    folder, directory = shlex.quote("-a \"b' $c %d\\;/"), "'/mnt/new/my files'"
    again = f"umask 077; {mount} --spool /var/spool/shop -- {folder} {directory}"
    machine.run(f"{again}; echo blue >{directory}/b; chown -R nobody {directory}")
    machine.run(again.replace("--spool", "--cached --spool"))  # Only a change installs the job again.
    assert machine.run(f"find {directory} ! -user nobody") == ""
    assert machine.run(f"{fs} get -- {folder}b copy >/dev/null; cat copy") == "blue"
    machine.run(f"{fs} keep ''; {mount} --at now -- {folder} {directory}; {fs} write -- {folder}b later")
    machine.run("systemctl restart 'quintet-mount@mnt-new-my-files-*'")
    assert machine.run(f"cat {directory}/b") == "blue"
    assert "Read-only" in refusal(machine, f"touch {directory}/c", 1)
    assert permissions(machine)[1][1] == "read"

    # The job gets the token of a user who is no admin.
    machine.run(f"{shop} mount --service shop/ /mnt/shop; echo hello >/mnt/shop/file")
    assert [name for name, *_ in permissions(machine)][2:] == ["shop"]
    assert "has stopped: /usr: Permission denied" in refusal(machine, f"{mount} --spool /usr /mnt/all", 1)
    machine.run(f"{mount} /mnt/all; grep green /mnt/all/a")

    # A mount that was installed by hand may have the name that the job would get.
    steps, with_tls = steps_of_0_5("quintet-mount@.service", tmp_path)
    _, _, *steps, start = steps.replace("machine1,machine2,machine3", machine.address).splitlines()  # The user exists.
    settings = "echo DIR=/shop >>/etc/quintet/mounts/shop.env"
    lines = "\n".join([*steps, with_tls, settings, start]).replace("/mnt/shop", "/shop")
    machine.run(f"cp token quintet; cd quintet\n{lines}")
    assert "disable --now quintet-mount@shop" in refusal(machine, f"{mount} shop/ /shop")
    machine.run("grep hello /shop/file; systemctl disable --now quintet-mount@shop")

    # The operator's token isn't stored either, although the operator isn't among the users.
    machine.run("cp /var/lib/quintet/server-1/operator-token .")
    assert "isn't stored" in machine.run(f"{fs} --token-file operator-token mount --service shop/ /shop")
    assert not machine.succeeds('grep -rFe "$(cat operator-token)" /etc /var/lib/quintet-*')

    # A client certificate is copied for the job, unless it is an admin's.
    machine.run(
        "systemctl stop 'quintet-mount@*';"
        """sed -i 's/"tls": {/&"client_cert": "required", /' /var/lib/quintet/cluster.json;"""
        "systemctl restart quintet; mkdir own; cp /var/lib/quintet/ca.* own;"
        "quintet-fs certificates own --client admin --client shop; quintet-fs health --wait 1m"
    )
    line = "quintet-fs --timeout 10 --ca own/ca.pem --cert own/*{0}.pem --key own/*{0}.key mount --service shop/ /shop"
    assert machine.run(f"{line.format('shop')} >/dev/null; cat /shop/file") == "hello"
    before = show(machine, "MainPID", "quintet-mount@shop"), machine.run("cat /var/lib/quintet-mount@shop/*/*")
    assert "name one with --cert" in refusal(machine, line.format("admin"))
    assert (
        show(machine, "MainPID", "quintet-mount@shop"),
        machine.run("cat /var/lib/quintet-mount@shop/*/*"),
    ) == before


def test_a_mount_guards_its_directory_and_waits_for_its_disk(make_machines: MakeMachines) -> None:
    (machine,) = make_machines(1)
    mount = "quintet-mount@data-shop.service"
    machine.run("quintet-fileserver init --service; mkdir /disk /data; mount --bind /disk /data")
    machine.run("quintet-fs mount shop/ /data/shop --service; echo red >/data/shop/paint")
    machine.run(f"systemctl stop {mount}")
    assert "not permitted" in refusal(machine, "echo rows >/data/shop/dump", 1)

    late = "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nRemainAfterExit=yes\n"
    late += 'ExecStart=sh -c "until test -e /run/plugged; do sleep 0.2; done"'
    machine.run(f"echo '{late}' >/etc/systemd/system/late.service")
    machine.run("echo /disk /data none bind,nofail,x-systemd.requires=late.service >>/etc/fstab")
    machine.shut_down()
    machine.start()
    machine.run("systemctl start quintet; quintet-fs health --wait 1m")
    assert show(machine, "SubState", mount) == ["dead"]
    assert "not permitted" in refusal(machine, "echo rows >/disk/shop/dump", 1)
    machine.run("touch /run/plugged")
    until("the mount is back", lambda: machine.succeeds("grep red /data/shop/paint"))

    rules = 'do "/etc/needrestart/conf.d/quintet.conf"; print $nrconf{override_rc}{$_} for grep {$ARGV[0] =~ $_}'
    assert machine.run(f"perl -e '{rules} keys %{{$nrconf{{override_rc}}}}' {mount}") == "0"
    assert f"systemctl restart {mount}" in machine.run("echo '#' >>quintet/fileserver/__init__.py; quintet/bin/install")


def test_jobs_follow_a_rotated_token_and_authority(make_machines: MakeMachines) -> None:
    (machine,) = make_machines(1)
    fs = "quintet-fs --user operator"
    mount = "quintet-mount@mnt-shop"
    output = machine.run("quintet-fileserver init --service")
    login = (
        f"QUINTET_TOKEN={printed('admin token', output)} quintet-fs login {machine.address} --user admin --ca /srv/ca"
    )
    log_in = f"install -m 644 /var/lib/quintet/ca.pem /srv/ca; {as_anna(login)}"
    machine.run(f"{log_in}; {as_anna(BACKUP)}; {fs} users add shop --write shop/ >token")
    machine.run("quintet-fs --user shop --token-file token mount shop/ /mnt/shop --service")
    process = show(machine, "MainPID", mount)

    machine.run("echo a-mistake-that-is-not-a-token >token")
    until("the token is refused", lambda: show(machine, "Result", "quintet-login@mount-mnt-shop") == ["exit-code"])
    assert not machine.succeeds(f"grep -rFf token /var/lib/{mount}")
    machine.run(f"{fs} users token shop --keep-old 1h >new; mv new token")
    until("the token is copied", lambda: machine.succeeds(f"grep -rFf token /var/lib/{mount}"))
    machine.run(f"{fs} users token shop --from token; echo red >/mnt/shop/paint")

    machine.run(f"quintet-fs certificates new --authority; cat new/ca.pem >>/var/lib/quintet/ca.pem; {log_in}")
    is_copied = f'for job in {mount} quintet-backup; do grep -rF "$(sed -n 2p new/ca.pem)" /var/lib/$job; done'
    until("the CA is copied", lambda: machine.succeeds(is_copied))
    machine.run("cp new/ca.* /var/lib/quintet; systemctl restart quintet; quintet-fs health --wait 1m")
    machine.run("echo green >/mnt/shop/paint; systemctl start quintet-backup")
    assert machine.run("cat /backups/quintet/latest/files/shop/paint") == "green"
    assert show(machine, "MainPID", mount) == process

    machine.run(f"{fs} users token shop >later")
    until("the mount fails visibly", lambda: show(machine, "SubState", mount) == ["failed"], 300)
    machine.run("mv later token")
    until("the mount is back", lambda: machine.succeeds("grep green /mnt/shop/paint"))


def test_jobs_survive_a_killed_command_and_a_reboot(make_machines: MakeMachines) -> None:
    (machine,) = make_machines(1)
    machine.run(f"quintet-fileserver init --service; {BACKUP}; {MOUNT}; echo red >/mnt/shop/paint")
    machine.run("quintet-fs --user operator write other/paint red")
    killer = '#!/bin/sh\ncase "${0##*/} $*" in $STEP) kill -KILL $PPID; esac; exec /bin/${0##*/} "$@"'
    machine.run(f"mkdir killer; echo '{killer}' | tee killer/systemctl killer/sync; chmod +x killer/*")
    for step in ("sync*", "*enable*", "*restart*.service"):
        killed = f"STEP='{step}' PATH=~/killer:$PATH quintet-fs"
        machine.run("rm -r /backups/quintet/*")  # With a recent backup, the command wouldn't restart the service.
        assert not machine.succeeds(f"{killed} backup --into /backups/quintet --with-keys --service")
        assert show(machine, "ActiveState", "quintet-backup.timer") == ["active"]
        machine.run("systemctl start quintet-backup")
        assert not machine.succeeds(f"{killed} mount other/ /mnt/shop --service")
        assert machine.run("cat /mnt/shop/paint") == "red"
    machine.run(f"{BACKUP}; {MOUNT}")
    assert permissions(machine) == [["machine1-backup", "backup"], ["machine1-mount-mnt-shop", "write", "shop/"]]

    machine.run("echo green >/mnt/shop/paint; systemctl stop quintet-mount@mnt-shop quintet")
    assert not machine.succeeds("systemctl start quintet-backup")
    machine.shut_down()
    machine.start()
    until("the backup is repeated", lambda: machine.succeeds("grep green /backups/quintet/latest/files/shop/paint"))

    # Without this capability, chown fails as it does on a share that squashes root.
    machine.run("install -d -m 777 -o nobody /mnt/nas/quintet")
    machine.run("""printf '#!/bin/sh\nexec setpriv --bounding-set -chown /bin/chown "$@"' >/usr/local/bin/chown""")
    machine.run("chmod +x /usr/local/bin/chown; quintet-fs backup --into /mnt/nas/quintet --service")
    assert machine.run("stat -c %U /mnt/nas/quintet") == "nobody"
    assert machine.run("cat /mnt/nas/quintet/latest/files/shop/paint") == "green"


def test_a_backup_is_repeated_until_its_share_mounts(make_machines: MakeMachines) -> None:
    (machine,) = make_machines(1)
    retry = "quintet-backup-disk.service"
    units = "/etc/systemd/system"
    machine.run(f"echo '[Service]\nType=oneshot\nExecStart=test ! -e /run/unplugged' >{units}/nas.service")
    machine.run(f"mkdir {units}/{retry}.d; echo '[Service]\nRestartSec=3' >{units}/{retry}.d/soon.conf")
    machine.run("mkdir /nas; echo /nas /backups none bind,noauto,nofail,x-systemd.requires=nas.service >>/etc/fstab")
    machine.run(f"systemctl daemon-reload; systemctl start backups.mount; quintet-fileserver init --service; {BACKUP}")
    machine.run("quintet-fs --user operator write paint green; touch /run/unplugged; systemctl stop backups.mount")
    assert "dependency" in refusal(machine, "systemctl start quintet-backup", 1)
    until("a retry has failed too", lambda: int(show(machine, "NRestarts", retry)[0]) > 1)
    machine.run("test -e /var/lib/quintet-backup/quintet/unfinished; rm /run/unplugged")
    until("the backup is repeated", lambda: machine.succeeds("grep green /nas/quintet/latest/files/paint"))
    until("the retries stop", lambda: show(machine, "SubState", retry) == ["dead"])

    # A refusal needs a person, so it isn't retried.
    machine.run("chmod 0 /nas/quintet")
    assert not machine.succeeds("systemctl start quintet-backup")
    until("the retry is skipped", lambda: show(machine, "Job SubState", retry) == ["", "dead"])
    assert show(machine, "SubState", "quintet-backup") == ["failed"]


def test_a_new_cluster_is_restored_from_the_nightly_jobs_copy_off_site(make_machines: MakeMachines) -> None:
    restic = shutil.which("restic") or pytest.skip("restic isn't installed")
    office, remote, new = machines = make_machines(3, installed=False)
    install_on(*machines)
    for machine in (office, new):
        copying = machine.command("cat >/usr/bin/restic; chmod 755 /usr/bin/restic")
        subprocess.run(copying, env=ENVIRONMENT, input=Path(restic).read_bytes(), check=True)
    found(remote)
    remote.run(f"{OPERATOR} mkdir offsite; {OPERATOR} users add office --write offsite/")
    key = remote.run(f"{OPERATOR} users key office").split()[-1]
    protecting, settings, sending, restoring, *_ = blocks("backups.md", "Keeping a copy elsewhere")
    for shown, real in {
        "s3.example.com": f"{remote.address}:8380",
        "THE-PASSWORD": "hush-hush",
        "THE-KEY-ID": "office",
        "THE-KEY": key,
    }.items():
        settings = settings.replace(shown, real)
    settings += "export SSL_CERT_FILE=/etc/offsite-ca.pem AWS_EC2_METADATA_DISABLED=true"
    configure = (
        f"echo {shlex.quote(settings)} >/etc/offsite.env; "
        f"echo '{remote.run('cat /var/lib/quintet/ca.pem')}' >/etc/offsite-ca.pem"
    )

    def last_backup() -> str:
        return json.loads(office.run(f"{OPERATOR} status --json"))["last_backup"]

    found(office)
    office.run(f"{OPERATOR} keep shop/ --days 30; {OPERATOR} write shop/paint crimson; {BACKUP}")
    office.run(f"{protecting}{configure}")
    creating, installing = sending.strip().split("\n", 1)
    before = last_backup()
    done = office.attempt(installing)  # There is no repository yet.
    assert (done.returncode, "Is there a repository" in done.stderr, last_backup()) == (5, True, before), done.stderr
    office.run(f"cp -a /backups/quintet/latest/ /backups/quintet/2020-01-01T020000Z; {installing} || true")
    done = office.attempt(installing.replace("--keep 30", "--keep 4"))
    assert (done.returncode, "raise --keep" in done.stderr) == (2, True), done.stderr
    office.run("rm -r /backups/quintet/2020-01-01T020000Z")
    office.run(creating)
    assert "bytes are new" in office.run(installing)
    assert last_backup() > before
    assert json.loads(office.run(f"{installing} --json")) == {"changed": False}
    assert "--then true" in office.attempt(BACKUP).stderr

    office.run(f"{OPERATOR} write shop/paint emerald; systemctl start quintet-backup")
    log = office.run("journalctl --all --unit quintet-backup")
    assert ("using parent snapshot" in log, "unable to open cache" in log) == (True, False), log
    public = office.run("journalctl --all; cat /etc/systemd/system/quintet-*.service; systemctl show quintet-backup")
    assert ("hush-hush" in public, key in public) == (False, False)
    assert not office.succeeds("runuser -u nobody cat /etc/offsite.env")
    assert not remote.succeeds("grep -r emerald /var/lib/quintet")

    # The other site revokes the key. The local backups go on, but no longer count.
    remote.run(f"{OPERATOR} users revoke office")
    before = last_backup()
    office.run("""sed -i '0,/{/s//{"backup_age_max": 5, /' /var/lib/quintet/cluster.json; systemctl restart quintet""")
    office.run(f"{OPERATOR} --timeout 1m write shop/paint unsent")
    assert not office.succeeds("systemctl start quintet-backup")
    assert show(office, "SubState ExecMainStatus", "quintet-backup") == ["failed", "5"]
    assert (office.run("cat /backups/quintet/latest/files/shop/paint"), last_backup()) == ("unsent", before)
    until("health reports it", lambda: "the last backup" in office.attempt("quintet-fs health 2>&1").stdout, 30)

    odd = """printf %s "100%n $HOME ${XDG_CONFIG_HOME-unset} a\\b" >~/seen;\n# it's done"""
    office.run(f"{BACKUP} --then {shlex.quote(odd)}")
    assert office.run("cat /var/lib/quintet-backup/home/seen") == r"100%n /var/lib/quintet-backup/home unset a\b"

    office.kill()
    new_key = remote.run(f"{OPERATOR} users key office").split()[-1]
    found(new)
    new.run(f"{configure.replace(key, new_key)}\n{restoring}")
    assert new.run(f"{OPERATOR} read shop/paint") == "emerald"
    assert len(new.run(f"{OPERATOR} versions shop/paint").splitlines()) == 2


def test_ordinary_tools_work_in_the_nightly_jobs_sandbox(make_machines: MakeMachines, tmp_path: Path) -> None:
    """The job was installed by the previous release, whose user had no home."""
    office, remote = make_machines(2, installed=False)
    install_packages("openssh-client rsync borgbackup rclone awscli nodejs default-jdk-headless", office)
    install_packages("openssh-server rsync borgbackup", remote)
    copy_previous_release(office, tmp_path)
    install_on(office, checkout="old")
    found(office)
    office.run(f"{OPERATOR} keep shop/ --days 30; {OPERATOR} write shop/paint red; {OPERATOR} write shop/paint blue")
    office.run(f"{BACKUP}; quintet/bin/install")
    assert show(office, "SubState", "quintet-backup-members") == ["running"]
    copy_files(office, remote)
    found(remote)

    home, account = "/var/lib/quintet-backup/home", f"anna@{remote.address}"
    creating, connecting = blocks("reference/jobs.md", "The nightly backup")
    office.run(creating)
    remote.run("useradd --create-home anna; mkdir ~anna/.ssh")
    remote.run(f"echo '{office.run(f'cat {home}/.ssh/id_ed25519.pub')}' >~anna/.ssh/authorized_keys")
    office.run(connecting.replace("backup@offsite.example.com", f"-o StrictHostKeyChecking=accept-new {account}"))
    remote.run(f"{OPERATOR} mkdir offsite; {OPERATOR} users add office --write offsite/")
    key = remote.run(f"{OPERATOR} users key office").split()[-1]
    office.run(f"echo '{remote.run('cat /var/lib/quintet/ca.pem')}' >/etc/offsite-ca.pem")
    java = 'class A { public static void main(String[] a) { System.out.print(System.getProperty("user.home")); } }'
    office.run(f"echo '{java}' >{home}/A.java")
    endpoint = f"https://{remote.address}:8380"
    command = f"""
        set -ex
        ionice -c3 nice rsync -a --delete ./ {account}:by-rsync/
        ssh -o ProxyCommand='ssh -W %h:%p {account}' {account} true
        rclone --sftp-host {remote.address} --sftp-user anna --sftp-key-file ~/.ssh/id_ed25519 sync . :sftp:by-rclone
        export BORG_REPO={account}:borg BORG_PASSPHRASE=hush
        borg init --encryption repokey
        borg create ::night .
        export AWS_ACCESS_KEY_ID=office AWS_SECRET_ACCESS_KEY={key} AWS_EC2_METADATA_DISABLED=true
        aws --endpoint-url {endpoint} --region us-east-1 --ca-bundle /etc/offsite-ca.pem s3 cp --recursive . s3://offsite
        node -e 'os.networkInterfaces()'
        test "$(java ~/A.java)" = {home}
    """
    office.run(f"{BACKUP} --then {shlex.quote(command)}")
    remote.run("mkdir by-borg; cd by-borg; BORG_PASSPHRASE=hush borg extract ~anna/borg::night")
    remote.run(f"{OPERATOR} get offsite/ by-aws")
    for copy in ("~anna/by-rsync", "~anna/by-rclone", "by-borg", "by-aws"):
        assert "1 kept version" in remote.run(f"quintet-fs restore --check {copy}")

    # A new installation has the home from the start, and says that it hasn't tried the command.
    remote.run(f"{OPERATOR} rm -r offsite/")
    done = remote.attempt(f"{BACKUP} --then false")
    assert (done.returncode, "the backup is empty" in done.stderr) == (0, True), done.stdout + done.stderr
    assert remote.run("echo ~quintet-backup") == home


def install_on(first: Machine, *others: Machine, checkout: str = "quintet") -> None:
    first.run(f"{checkout}/bin/install")
    for machine in others:
        copy_files(first, machine)


def found(first: Machine, *others: Machine) -> str:
    """Set up a cluster, and return its admin's token."""
    output = first.run("quintet-fileserver init --service")
    for machine in others:
        join(machine, printed("join token", output))
    return printed("admin token", output)


def hand_over_authority(standby: Machine, main: Machine) -> None:
    main.run(f"echo '{standby.run('cat /var/lib/quintet/ca.pem')}' >/etc/standby-ca.pem")


def copy_command(standby: Machine, variables: str) -> str:
    (line,) = blocks("reference/jobs.md", "The copy to a standby")
    return line.strip().replace("$STANDBY", standby.address).replace("QUINTET_TO_USER=admin", variables)


def replicates(main: Machine, standby: Machine, event: str) -> None:
    main.run(f"{OPERATOR} --timeout 2m write shop/event '{event}'")
    until(f"a change arrives after {event}", lambda: standby.attempt(f"{OPERATOR} read shop/event").stdout == event)


def copy_previous_release(machine: Machine, scratch: Path) -> None:
    """Put the previous release into ``old``, and offer pip the packages that it has pinned."""
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", "--prefix=old/", PREVIOUS_RELEASE])
    subprocess.run(machine.command("tar -x"), env=ENVIRONMENT, input=archive, check=True)
    lock = scratch / "requirements.lock"
    lock.write_text(machine.run("cat old/requirements.lock"))
    download(scratch / "wheels", PYTHON_VERSION, "--no-deps", "--requirement", lock)
    wheels = subprocess.check_output(["tar", "-cC", scratch, "wheels"])
    subprocess.run(machine.command("tar -xC /srv"), env=ENVIRONMENT, input=wheels, check=True)


def test_a_standby_survives_reboots_and_upgrades_and_is_missed(make_machines: MakeMachines, tmp_path: Path) -> None:
    machines = make_machines(6, installed=False)
    main, second, third, standby, *others = machines
    copy_previous_release(main, tmp_path)
    main.run("sed -i 's/^RestartSec=/&1/' old/deploy/systemd/quintet-backup.service")  # Not every release changes it.
    install_on(*machines, checkout="old")
    found(main, second, third)
    token = found(standby, *others)
    hand_over_authority(standby, main)
    main.run(f"{OPERATOR} write shop/paint red; {BACKUP}")
    assert "updated the units of quintet-backup" in main.run("quintet/bin/install")
    main.run("systemctl restart quintet-backup")
    assert "at version" in main.run(as_anna(copy_command(standby, f"QUINTET_TO_USER=admin QUINTET_TO_TOKEN={token}")))
    assert standby.run(f"{OPERATOR} read shop/paint") == "red"
    assert permissions(main) == [["machine1-backup", "backup"], ["machine1-copy", "read", "''"]]
    assert permissions(standby) == [["machine1-copy", "write", "''"]]
    assert not main.succeeds(f"grep -rqFe {token} /etc /var/lib")

    # The only address in --to is down when the copy's machine boots.
    standby.shut_down()
    main.shut_down()
    main.start()
    replicates(second, others[0], "a reboot")
    standby.start()

    main.run("sed -i s/RestartSec=5/RestartSec=4/ quintet/deploy/systemd/quintet-copy.service")
    process = show(main, "MainPID", "quintet-copy")
    assert "systemctl restart quintet-copy" in main.run("quintet/bin/install")
    assert show(main, "RestartUSec", "quintet-copy") == ["4s"]
    release = main.run("readlink /opt/quintet/current")
    for machine in machines:
        if machine is not main:
            copy_files(main, machine, f".{release} opt/quintet/current")
        machine.run("quintet-fs health --wait 2m; systemctl restart quintet; quintet-fs health --wait 2m")
        replicates(main, standby, f"upgrading machine {machine.number}")
    assert show(main, "MainPID", "quintet-copy") == process
    main.run("systemctl restart quintet-copy")
    replicates(main, standby, "upgrading the copy")

    def is_missed() -> bool:
        return "standby" in second.attempt("sleep 5; quintet-fs health 2>&1").stdout

    until("the status lists the standby", lambda: standby.address in second.run(f"{OPERATOR} status"))
    assert not is_missed()
    main.run("systemctl stop quintet-copy")
    until("health reports the standby", is_missed, 420)
    main.run("systemctl start quintet-copy")
    until("health is content again", lambda: not is_missed())


def test_a_copy_follows_tokens_authorities_and_members_of_both_clusters(make_machines: MakeMachines) -> None:
    main, standby, new_main, new_standby = machines = make_machines(4, installed=False)
    install_on(*machines)
    found(main)
    found(standby)
    hand_over_authority(standby, main)
    reader = standby.run(f"{OPERATOR} users add reader --read ''")
    assert "QUINTET_TO_USER=NAME" in refusal(main, copy_command(standby, ""))
    assert "set QUINTET_TO_TOKEN" in refusal(main, copy_command(standby, "QUINTET_TO_USER=reader"))
    assert "--write ''" in refusal(main, copy_command(standby, f"QUINTET_TO_USER=reader QUINTET_TO_TOKEN={reader}"))
    assert not main.succeeds("id quintet-copy")

    token = standby.run(f"{OPERATOR} users add copier --write ''")
    main.run(f"echo {token} >to-token; {OPERATOR} users add copier --read '' >token")
    users = "QUINTET_USER=copier QUINTET_TOKEN_FILE=token QUINTET_TO_USER=copier QUINTET_TO_TOKEN_FILE=to-token"
    for _ in range(2):
        main.run(copy_command(standby, users))
    process = show(main, "MainPID", "quintet-copy")
    token = standby.run(f"{OPERATOR} users token copier")
    main.run(f"echo {token} >to-token; {OPERATOR} users token copier >token")
    replicates(main, standby, "new tokens")

    for machine in (main, standby):
        machine.run("quintet-fs certificates new --authority; cat new/ca.pem >>/var/lib/quintet/ca.pem")
        hand_over_authority(standby, main)
        machine.run("cp new/ca.* /var/lib/quintet; systemctl restart quintet; quintet-fs health --wait 1m")
    replicates(main, standby, "new CAs")

    for old, new in ((main, new_main), (standby, new_standby)):
        join(new, old.run("quintet-fs members invite").split()[-1], "--replace 1")
        until("the old server has left", lambda: show(old, "SubState") == ["dead"])  # noqa: B023
    replicates(new_main, new_standby, "new members")
    assert show(main, "MainPID", "quintet-copy") == process
    main.shut_down()
    main.start()
    replicates(new_main, new_standby, "a reboot")

    main.kill()
    new_standby.run(f"{OPERATOR} write shop/event failover")
    main.start()
    until("the copy refuses", lambda: show(main, "SubState ExecMainStatus", "quintet-copy") == ["failed", "2"])
    assert new_standby.run(f"{OPERATOR} read shop/event") == "failover"
    main.run(blocks("reference/jobs.md", "Removing a job")[2])
    assert main.run("find /etc /var/lib -name 'quintet-*'") == ""


def test_a_rolled_back_machine_is_replaced(make_machines: MakeMachines) -> None:
    first, _, third = machines = make_machines(3, installed=False)
    install_on(*machines)
    found(*machines)
    third.run("systemctl stop quintet; cp -a /var/lib/quintet snapshot; systemctl start quintet")
    third.run(
        f"{OPERATOR} write order paid; systemctl stop quintet; rm -r /var/lib/quintet; mv snapshot /var/lib/quintet"
    )
    third.shut_down()
    third.start(with_address=False)
    moving, joining, _ = blocks("bad-day.md", "Rolling back a VM")
    joining = with_token(joining, first.run("sudo quintet-fs members invite").split()[-1])
    assert "still contains the data of server 3" in refusal(third, joining)
    third.run(moving)
    third.add_address()
    assert HEALTHY in third.run(joining)
    first.kill()
    assert third.run(f"{OPERATOR} read order") == "paid"


def test_jobs_follow_a_move_and_a_restore(make_machines: MakeMachines) -> None:
    server, client = machines = make_machines(2, installed=False)
    install_on(*machines)
    token = found(server)

    def log_in(address: str) -> None:
        client.run(f"echo '{server.run('cat /var/lib/quintet/ca.pem')}' >ca.pem")
        client.run(f"QUINTET_TOKEN={token} quintet-fs login {address} --user admin --ca ca.pem")

    def jobs_see(paint: str) -> None:
        server.run(f"{OPERATOR} write shop/paint {paint}")
        until("the mount has followed", lambda: client.succeeds(f"grep {paint} /mnt/shop/paint"))
        until("the backup has followed", lambda: server.succeeds("systemctl restart quintet-backup"))
        assert server.run("cat /backups/quintet/latest/files/shop/paint") == paint

    log_in(server.address)
    client.run(f"{MOUNT}; quintet-fs logout")
    server.run(f"{BACKUP}; systemctl stop quintet; ip address flush eth0; ip address add 10.0.0.9/24 dev eth0")
    server.run("sed -i s/10.0.0.1:/10.0.0.9:/g /var/lib/quintet/cluster.json; systemctl start quintet")
    log_in("10.0.0.9")
    jobs_see("green")

    server.run(blocks("operations.md", "Moving a server's directory away")[0])
    found(server)
    server.run("quintet-fs restore /backups/quintet/latest")
    token = server.run(manual("sudo quintet-fs --user operator users token admin"))
    log_in("10.0.0.9")
    jobs_see("blue")


RECEIVER: Final = """
import json, pathlib, ssl, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = 204
        if self.path != "/events?key=hush":
            status = 308
        elif self.headers["Authorization"] != "Bearer " + pathlib.Path("/root/expected").read_text().strip():
            status = 401
        elif "poison" in event["Key"]:
            status = 400
        else:
            with open("/root/events", "a") as file:
                print(event["Key"], file=file)
        self.send_response(status)
        self.end_headers()
    def log_message(self, *_):
        pass
server = HTTPServer(("10.0.0.1", 9000), Receiver)
if sys.argv[1:]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*sys.argv[1:])
    server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
NOTIFY: Final = "sudo quintet-fs notify photos/ --to https://thumbnails.example.com/events --auth-file /root/token"


def start_receiver(machine: Machine, certificate: str = "") -> None:
    machine.run(f"cat >receiver.py <<EOF{RECEIVER}EOF")
    machine.run(f"systemd-run --unit receiver python3 ~/receiver.py {certificate}")


def notify_command(options: str = "", url: str = "http://10.0.0.1:9000/events?key=hush") -> str:
    """Return the manual's command for the test's receiver. It runs without sudo, which would log the URL."""
    command = manual(f"{NOTIFY} --service").removeprefix("sudo ")
    return f"{command.replace('https://thumbnails.example.com/events', url)} {options}"


def install_webhook(machine: Machine, command: str) -> str:
    """Return the name of the job."""
    return re.findall(r"(?m)^(\S+)\.service posts the changes", machine.run(command))[0]


def wait_for_event(machine: Machine, path: str) -> None:
    until(f"{path} is delivered", lambda: machine.succeeds(f"grep -x {path} events"))


def webhook_status(machine: Machine, text: str) -> str:
    """Wait until the status line has some text, and return that line."""
    command = f"""{manual("systemctl status 'quintet-notify@*'")} --full | grep Status: || true"""
    until(f"the status has: {text}", lambda: text in machine.run(command))
    return machine.run(command)


def test_the_life_of_a_webhook(make_machines: MakeMachines) -> None:
    (machine,) = make_machines(1)
    found(machine)
    machine.run(f"echo first-secret | tee token >expected; {OPERATOR} write photos/old x")
    command = notify_command("--suffix .jpg --suffix old")
    unit = install_webhook(machine, command)
    ((user, *permission),) = permissions(machine)
    assert permission == ["read", "photos/"]
    process = show(machine, "MainPID", unit)
    assert json.loads(machine.run(f"{command} --json")) == {"changed": False}
    assert show(machine, "MainPID", unit) == process

    machine.run(f"for name in a.jpg b.txt c.jpg; do {OPERATOR} write photos/$name x; done")
    status = webhook_status(machine, "2 waiting")
    assert re.search(r"photos/a.jpg \(version \d+\) is waiting for 10.0.0.1:9000: Connection refused", status)
    machine.shut_down()
    machine.start()
    start_receiver(machine)
    wait_for_event(machine, "photos/c.jpg")

    machine.run(f"echo second-secret | tee token >expected; {OPERATOR} write photos/d.jpg x")
    webhook_status(machine, "401")
    assert json.loads(machine.run(f"{command} --json")) == {"changed": True}
    wait_for_event(machine, "photos/d.jpg")
    machine.run(f"{OPERATOR} users token $({OPERATOR} users | grep -o '^{user}[^ ]*' | head -1)")
    machine.run(f"{OPERATOR} write photos/e.jpg x; {command}")
    wait_for_event(machine, "photos/e.jpg")

    machine.run(f"{OPERATOR} write photos/poison.jpg x; {OPERATOR} write photos/f.jpg x")
    (version,) = re.findall(r"poison.jpg \(version (\d+)\)", webhook_status(machine, "400"))
    machine.run(f"{OPERATOR} rm photos/poison.jpg; {command} --only created --set-position {version}")
    wait_for_event(machine, "photos/f.jpg")
    assert machine.run("uniq events").split() == [f"photos/{name}.jpg" for name in "acdef"]

    machine.run("sed -i s/RestartSec=5/RestartSec=4/ quintet/deploy/systemd/quintet-notify@.service")
    assert f"systemctl restart {unit}" in machine.run("quintet/bin/install")
    assert show(machine, "RestartUSec", unit) == ["4s"]
    machine.run(f"systemctl restart {unit}; {OPERATOR} write photos/g.jpg x")
    wait_for_event(machine, "photos/g.jpg")

    public = machine.run(f"journalctl --all; systemctl cat {unit}; systemctl show {unit}; ps axeww")
    assert not re.findall("hush|first-secret|second-secret", public)
    assert not machine.succeeds(f"runuser -u nobody ls /var/lib/{unit}/quintet")

    (lines,) = [each for each in blocks("reference/jobs.md", "Removing a job") if "quintet-notify" in each]
    lines = lines.replace("photos-3fa2c1d8", unit.partition("@")[2])
    machine.run(as_anna(lines.replace("\n", "; ")))
    assert machine.run("find /etc /var/lib -name 'quintet-*'") == ""
    assert "quintet-notify" not in machine.run("ps -eo user:20; systemctl list-units --type=service,path")


def test_a_webhook_misses_nothing_after_a_new_url_or_token_or_a_restore(make_machines: MakeMachines) -> None:
    (machine,) = make_machines(1)
    found(machine)
    machine.run(f"echo secret | tee token >expected; {OPERATOR} users add hook --read photos/ >hook")
    certificate = "/var/lib/quintet/server.pem"  # So the restore gives the receiver a new CA too.
    start_receiver(machine, certificate)

    def command_for(path: str) -> str:
        command = notify_command("--to-ca /var/lib/quintet/ca.pem", f"https://10.0.0.1:9000{path}")
        return command.replace("quintet-fs", "quintet-fs --user hook --token-file hook")

    old_unit = install_webhook(machine, command_for("/moved"))
    machine.run(f"{OPERATOR} write photos/a x")
    webhook_status(machine, "give --to the final URL")
    command = command_for("/events?key=hush")
    (advice,) = re.findall(rf"{old_unit}.*`(--set-position \d+)`", machine.run(f"{command} 2>&1"))
    unit = install_webhook(machine, f"{command} {advice}")
    wait_for_event(machine, "photos/a")
    machine.run(f"systemctl disable --now {old_unit}")

    process = show(machine, "MainPID", unit)
    machine.run(f"{OPERATOR} users token hook >new; mv new hook; {OPERATOR} write photos/b x")
    wait_for_event(machine, "photos/b")
    assert show(machine, "MainPID", unit) == process

    machine.run(f"systemctl stop receiver; {OPERATOR} write photos/c x; {OPERATOR} backup --into /backups/quintet")
    machine.run(blocks("operations.md", "Moving a server's directory away")[0])
    found(machine)
    assert "--set-position" in machine.run("quintet-fs restore /backups/quintet/latest 2>&1")
    start_receiver(machine, certificate)
    assert "`--set-position 0`" in refusal(machine, command)
    machine.run(f"{command} --set-position 0")
    wait_for_event(machine, "photos/c")

    machine.run("systemctl stop quintet; quintet-fileserver recover --yes /var/lib/quintet; systemctl start quintet")
    until("the job refuses", lambda: show(machine, "SubState ExecMainStatus", unit) == ["failed", "2"])
    assert "`--set-position now`" in machine.attempt(f"systemctl status --full {unit}").stdout
    machine.run(f"{command} --set-position now; {OPERATOR} write photos/d x")
    wait_for_event(machine, "photos/d")
