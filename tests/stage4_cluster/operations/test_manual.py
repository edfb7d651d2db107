"""Follow the manual on servers that are configured by hand, have their own addresses, and share no files.

Each command is taken from the manual. Only addresses and paths are replaced.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from fileserver.client import Client, ClientError
from tests.support import ports
from tests.support.clusters import ROOT, program_command, program_environment
from tests.support.deployment.manual import blocks
from tests.support.processes import Process
from tests.support.programs import awaited

PAGES = (
    "bad-day.md",
    "reference/by-hand.md",
    "security.md",
    "quotas.md",
    "people.md",
    "operations.md",
    "machines.md",
    "sizing.md",
    "reference/recovering.md",
    "backups.md",
)
MANUAL = "".join((ROOT / "docs" / page).read_text() for page in PAGES)


class Site:
    """Machines with the addresses 127.0.0.x, where the manual has 10.0.0.x.

    On machine 1, the user has started the server. The others run it as a service, which has no home directory.
    """

    def __init__(self, directory: Path, port: int, stack: ExitStack) -> None:
        self.directory, self.port, self._stack = directory, port, stack
        self.servers: dict[int, Process] = {}

    def home(self, machine: int) -> Path:
        path = self.directory / f"machine{machine}"
        path.mkdir(exist_ok=True)
        return path

    def configure(self, machine: int, ids: tuple[int, ...], **settings: object) -> None:
        offsets = {"client": 0, "http": 100, "peer": 1000}
        servers = [{"id": i} | {key: f"127.0.0.{i}:{self.port + add}" for key, add in offsets.items()} for i in ids]
        document = {"cluster": "manual", "servers": servers, **settings}
        (self.home(machine) / "cluster.json").write_text(json.dumps(document))

    def _command(self, line: str) -> list[str]:
        line = re.sub(r"(?:sudo )?quintet-(?=fs|fileserver)", "bin/", line)
        line = re.sub(r"bin/(\w+)", lambda match: shlex.join(program_command(match[1])), line)
        line = line.replace("10.0.0.", "127.0.0.").replace(":8080", f":{self.port}")
        line = line.replace("/var/lib/quintet", "state").replace("/backups/", "../")
        # Without a shell, the program can be forked.
        return ["sh", "-ec", line] if re.search(r"[\n|&;<>$`*?~#]|^\w+=", line) else shlex.split(line)

    def _environment(self, machine: int, *, is_server: bool) -> dict[str, str]:
        home = self.home(machine)
        environment = program_environment() | {"XDG_STATE_HOME": str(home)}
        if machine != 1:
            environment |= (
                {"XDG_STATE_HOME": "/dev/null"} if is_server else {"_QUINTET_DEFAULT_DIR": str(home / "state")}
            )
        return environment

    def launch(self, machine: int) -> None:
        line = f"bin/fileserver --config cluster.json --id {machine} --dir /var/lib/quintet"
        environment = self._environment(machine, is_server=True)
        process = Process(self._command(line), cwd=self.home(machine), env=environment)
        self.servers[machine] = self._stack.enter_context(process)
        self._stack.callback(process.kill)

    def start(self, *machines: int) -> None:
        for machine in machines:
            self.launch(machine)
        for machine in machines:
            awaited(lambda: self.status(machine).get("leader"), self.servers[machine])  # noqa: B023 - called at once

    def kill(self, *machines: int) -> None:
        for machine in machines:
            self.servers[machine].kill()
            self.servers[machine].wait()

    def status(self, machine: int) -> dict[str, object]:
        try:
            with Client(f"127.0.0.{machine}:{self.port}", timeout_seconds=0.5) as client:
                return client.status()
        except ClientError:
            return {}

    def run(self, machine: int, line: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self._command(line),
            cwd=self.home(machine),
            env=self._environment(machine, is_server=False),
            input="",
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )

    def ok(self, machine: int, line: str) -> str:
        done = self.run(machine, line)
        assert done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout + done.stderr

    def follow(self, machine: int, line: str) -> str:
        assert line in MANUAL
        return self.ok(machine, line)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        reserved = ports.reserve()
        stack.callback(reserved.release)
        yield Site(tmp_path, reserved.first, stack)


@pytest.mark.timeout(280)  # It runs thirty programs, one after the other.
@pytest.mark.linux("several loopback addresses")
def test_users_backups_and_members(site: Site) -> None:
    for machine in (1, 2, 3):
        site.configure(machine, (1, 2, 3), allow_stop=True)
    site.start(1, 2, 3)
    assert site.ok(2, "bin/fs status").count("follower") == 2
    site.ok(3, "bin/fs write conf/app red")

    site.follow(2, "quintet-fs users add root --admin ''")
    token = site.follow(2, "quintet-fs users add anna --read conf/ --write conf/app/").strip()
    site.follow(1, "quintet-fs users change anyone --read public/")
    site.follow(3, "quintet-fs users remove anyone")
    assert site.run(3, "bin/fs read conf/app").returncode == 2
    assert site.ok(3, "bin/fs --user operator read conf/app") == "red"
    site.follow(1, "quintet-fs quota logs/ --bytes 10G --files 100000")
    follower = 3 if site.status(1)["leader"] == 2 else 2
    for command in (f"leader --to {follower}", "members remove 3"):
        denied = site.run(1, f"QUINTET_TOKEN={token} bin/fs --user anna {command}")
        assert (denied.returncode, "permission" in denied.stderr) == (2, True)

    # A list of all servers needn't begin with the one on this machine.
    everybody = "export QUINTET_SERVERS=10.0.0.1:8080,10.0.0.2:8080,10.0.0.3:8080"
    assert "1 file (3 bytes), 2 users, 1 quota" in site.ok(3, f"{everybody}; bin/fs backup /backups/nightly")
    site.follow(2, "quintet-fs backup /backups/quintet-$(date +%F-%H%M)")
    assert "servers 1, 2, 3 hold the same files" in site.follow(3, "quintet-fs verify")
    site.ok(2, "bin/fs leader --to 1")
    assert site.follow(3, "quintet-fs leader --to 2").startswith("2 127.0.0.2:")
    assert site.follow(3, "quintet-fs members").count("runs") == 3
    refused = site.run(1, "bin/fs stop")
    assert (refused.returncode, "no server was stopped" in refused.stderr) == (2, True)

    advice = site.follow(1, "quintet-fs members add 6 10.0.0.6:8080")
    assert "--config cluster.json --id 6 --dir /var/lib/quintet" in advice
    site.configure(6, (1, 2, 3))
    site.start(6)
    awaited(lambda: site.status(6).get("role") == "follower", site.servers[6])
    assert site.ok(6, "bin/fs --user operator read conf/app") == "red"
    site.follow(1, "quintet-fs members remove 1")  # on the machine that is removed
    assert site.servers[1].wait(60) == 0
    assert {line.split()[0] for line in site.follow(2, "quintet-fs users").splitlines()} == {"anna", "root"}


@pytest.mark.linux("several loopback addresses")
@pytest.mark.parametrize("machines", [(1,), (1, 2, 3)], ids=["one", "three"])
def test_restarting_a_server(site: Site, machines: tuple[int, ...]) -> None:
    for machine in machines:
        site.configure(machine, machines)
    site.start(*machines)
    with_failover, without_failover = blocks("operations.md", "Restarting")
    line = with_failover if len(machines) >= 3 else without_failover
    for command in line.strip().split(" && "):
        if command == "sudo systemctl restart quintet":
            site.servers[1].send_signal(signal.SIGTERM)
            assert site.servers[1].wait(60) == 0
            site.launch(1)
        else:
            site.ok(1, command)
    site.ok(1, "quintet-fs write after restart")


def test_the_operator_needs_no_options_for_tls(site: Site) -> None:
    tls = {"cert": "certificates/server-{id}.pem", "key": "certificates/server-{id}.key", "ca": "certificates/ca.pem"}
    site.configure(2, (2,))
    site.follow(2, "quintet-fs certificates certificates --config cluster.json --client anna")
    site.configure(2, (2,), tls=tls | {"client_cert": "required"})
    site.launch(2)
    awaited((site.home(2) / "state" / "server-2" / "operator-token").exists, site.servers[2])
    site.follow(2, "quintet-fs users add root --admin ''")
    site.follow(2, "quintet-fs users remove anyone")
    site.follow(2, "quintet-fs backup /backups/quintet-$(date +%F-%H%M)")


@pytest.mark.linux("namespaces")
def test_a_service_is_found_in_its_usual_directories(tmp_path: Path) -> None:
    """As in a container: it listens on all interfaces, and its configured name means nothing on its own machine."""
    isolated = ["unshare", "--map-root-user", "--mount", "--net", "sh", "-ec"]
    prepare = "ip link set lo up; mount -t tmpfs none /var/lib"
    if not shutil.which("unshare") or subprocess.run([*isolated, prepare], check=False).returncode:
        pytest.skip("no namespace can be made here")
    (tmp_path / "servers").write_text("1 192.0.2.1 7000\n")
    fs, server = (shlex.join(program_command(name)) for name in ("fs", "fileserver"))
    script = f"""{prepare}
        unset _QUINTET_DEFAULT_DIR
        XDG_STATE_HOME=/dev/null {server} --config servers --id 1 --dir /var/lib/quintet --listen 0.0.0.0 &
        trap 'kill $!; wait' EXIT
        until [ -e /var/lib/quintet/server-1/operator-token ]; do kill -0 $!; sleep 0.05; done
        {fs} users add root --admin ''
        {fs} --servers localhost:7000 backup backup
    """
    done = subprocess.run(
        [*isolated, script], cwd=tmp_path, env=program_environment(), capture_output=True, check=False, timeout=120
    )
    assert done.returncode == 0, done.stderr
    assert b"1 user" in done.stdout


@pytest.mark.timeout(280)
def test_versions_rise_across_restores_and_recoveries(site: Site) -> None:
    site.configure(1, (1,))
    state = site.home(1) / "state"
    versions = []

    def write() -> None:
        versions.append(int(site.ok(1, "bin/fs write account x")))

    site.start(1)
    write()
    site.ok(1, "bin/fs backup 0")
    # The same backup twice, one of a restored cluster twice, and then the oldest again.
    for number, backup in enumerate((0, 0, 2, 2, 0), 1):
        site.kill(1)
        shutil.rmtree(state)
        site.start(1)
        site.ok(1, f"bin/fs restore {backup}")
        write()
        site.ok(1, f"bin/fs backup {number}")
    site.kill(1)
    shutil.copytree(state, site.directory / "survivor")
    for _ in range(2):
        shutil.rmtree(state)
        shutil.copytree(site.directory / "survivor", state)
        site.follow(1, "sudo quintet-fileserver recover --yes /var/lib/quintet")
        site.start(1)
        write()
        site.kill(1)
    assert versions == sorted({*versions})
    assert versions[-1] < 2**53
