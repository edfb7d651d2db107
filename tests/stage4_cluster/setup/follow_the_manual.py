"""A program that follows docs/setup.md on machines that are network namespaces, with the addresses 10.0.0.x.

Each command is taken from the manual. There is no systemd, so the servers run in the foreground instead.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fileserver.cli.fs_commands.first_run import accepts
from fileserver.client import Client, TlsFiles
from fileserver.config import Address
from lab.torture.network import namespaces
from tests.support.clusters import ROOT, program_command, program_environment
from tests.support.mounts import until

PAGES = ("setup.md", "machines.md", "reference/setup.md", "security.md", "encryption.md", "people.md")
MANUAL = "".join((ROOT / "docs" / page).read_text() for page in PAGES)
JOIN = "sudo quintet-fileserver join --service"
LIFETIME_SECONDS = 30
PATIENCE_SECONDS = 90


class Machine:
    """A network namespace on the switch, and a home directory."""

    def __init__(self, place: Path, number: int) -> None:
        self.home, self.host = place / f"machine{number}", f"10.0.0.{number}"
        self.directory = self.home / "quintet"
        self.home.mkdir()
        self._network, switch = namespaces.new_network(), f"/proc/{os.getpid()}/fd/{namespaces.this_network()}"
        self.ip(f"link add eth0 type veth peer name port{number} netns {switch}")
        self.ip("link set lo up", "link set eth0 up", f"address add {self.host}/24 dev eth0")
        subprocess.run(f"ip link set port{number} up master switch".split(), check=True)

    def ip(self, *commands: str) -> None:
        with namespaces.inside(self._network):
            subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)

    def _popen(self, line: str, words: dict[str, str], **options) -> subprocess.Popen:
        """Start a line of the manual, in which some words are replaced."""
        assert line in MANUAL, line
        line = line.removeprefix("sudo ").replace(" --service", "").replace("/var/lib/quintet", str(self.directory))
        for word, replacement in words.items():
            line = line.replace(word, replacement)
        name, *arguments = shlex.split(line)
        command = program_command(name.removeprefix("quintet-")) if name.startswith("quintet-") else [name]
        homes = dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME"), str(self.home))
        environment = program_environment() | homes | {"_QUINTET_DEFAULT_DIR": str(self.directory)}
        with namespaces.inside(self._network):
            return subprocess.Popen([*command, *arguments], cwd=self.home, env=environment, text=True, **options)

    def run(self, line: str, words: dict[str, str] | None = None, status: int = 0) -> str:
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        output, errors = (process := self._popen(line, words or {}, **pipes)).communicate()
        assert process.returncode == status, (line, output, errors)
        return errors if status else output

    def start(self) -> None:
        self.server = self._popen("quintet-fileserver --dir /var/lib/quintet", {})

    def kill(self) -> None:
        self.server.kill()
        self.server.wait()

    def try_to_join(self, token: str, line: str = JOIN, status: int = 0) -> str:
        (self.home / "invitation").write_text(token)
        return self.run(line, {" join": " join --token-file invitation"}, status)

    def join(self, token: str, line: str = JOIN) -> None:
        self.try_to_join(token, line)
        self.start()

    def expiry(self, authority: Path, port: int) -> float:
        """Return when the certificate expires that the server shows now."""
        context = ssl.create_default_context(cafile=authority)
        with context.wrap_socket(socket.create_connection((self.host, port)), server_hostname=self.host) as encrypted:
            return ssl.cert_time_to_seconds(encrypted.getpeercert()["notAfter"])


def wait_for_voters(laptop: Machine, *ids: int) -> None:
    laptop.run("quintet-fs health", {"health": f"health --wait {PATIENCE_SECONDS}s"})
    listed = laptop.run("quintet-fs members", {"members": "members --json"})
    assert [(each["id"], each["voter"]) for each in map(json.loads, listed.splitlines())] == [(i, True) for i in ids]


def fail_to_join(first: Machine, second: Machine, token: str) -> None:
    """Try what goes wrong in real networks. Nothing is left of these attempts."""
    troubles = (
        (second, "address {} 192.168.7.2/24 dev eth0", "the addresses 10.0.0.2, 192.168.7.2: name the one"),
        (second, "rule {} ipproto tcp dport 8080 prohibit", "let its port through the firewall"),
        (second, "rule {} ipproto tcp dport 9080 prohibit", "can't reach server 1 at 10.0.0.1:9080"),
        (first, "rule {} ipproto tcp dport 9080 prohibit", "server 1 can't reach this machine at 10.0.0.2:9080"),
    )
    for machine, command, why in troubles:
        machine.ip(command.format("add"))
        (said,) = second.try_to_join(token, status=2).splitlines()
        assert why in said, said
        assert not second.directory.exists()
        machine.ip(command.format("del"))


def renew_and_rotate_under_load(laptop: Machine, machines: list[Machine], authority: Path) -> None:
    """Make new connections all the time, none of which gets a second attempt."""
    add = "quintet-fs users add anna --read conf/ --write conf/app/"
    tokens = [laptop.run(add).split()[-1]]
    is_over = threading.Event()

    def write() -> int:
        count = 0
        while not is_over.wait(0.05):
            server, auth = f"{machines[count % len(machines)].host}:8080", ("anna", tokens[-1])
            with Client(server, timeout_seconds=60, tls=TlsFiles(ca=authority), auth=auth, retry=False) as client:
                client.append("conf/app/log", b".")
            count += 1
        return count

    with ThreadPoolExecutor() as threads:
        writing = threads.submit(write)
        try:
            last = max(each.expiry(authority, 8080) for each in machines)
            new = laptop.run("quintet-fs users token anna --keep-old 1h").split()[-1]
            until(lambda: time.sleep(0.5) or time.time() > last - LIFETIME_SECONDS / 4, PATIENCE_SECONDS)
            tokens.append(new)
            until(lambda: time.sleep(0.5) or time.time() > last + 1, PATIENCE_SECONDS)
            assert all(each.expiry(authority, port) > last for each in machines for port in (8080, 8180))
        finally:
            is_over.set()
        assert laptop.run("quintet-fs health", {"health": "read conf/app/log"}) == "." * writing.result()


def main(place: Path) -> None:
    for command in ("link add switch up type bridge", "address add 10.0.0.200/24 dev switch"):
        subprocess.run(["ip", *command.split()], check=True)
    laptop, (first, *machines) = Machine(place, 100), (Machine(place, number) for number in range(1, 7))

    init = {"init": f"init --certificate-lifetime {LIFETIME_SECONDS}"}
    printed = first.run("sudo quintet-fileserver init --service", init)
    admin_token, join_token = re.findall(r"(?m)^(?:admin|join) token: (.*)$", printed)
    settings = first.directory / "cluster.json"  # Other tests keep this machine busy.
    settings.write_text(json.dumps(json.loads(settings.read_text()) | {"election_timeout_ms": [2000, 4000]}))
    first.run("sudo quintet-fileserver --dir /var/lib/quintet --check-config")
    first.start()
    first.run("quintet-fs health", {"health": f"health --wait {PATIENCE_SECONDS}s"})
    fail_to_join(first, machines[0], join_token)
    with ThreadPoolExecutor() as threads:
        [*threads.map(lambda machine: machine.join(join_token), machines[:2])]
    (laptop.home / "token").write_text(admin_token)
    login = "quintet-fs login 10.0.0.1:8080 --user admin --fingerprint sha256:FINGERPRINT"
    with_token = {"--user": "--token-file token --user"}
    laptop.run(login, {"FINGERPRINT": printed.partition("sha256:")[2].split()[0], **with_token})
    wait_for_voters(laptop, 1, 2, 3)
    sys.stdout.write("three servers\n")

    authority = Path(shutil.copy(first.directory / "ca.pem", place))
    first.kill()
    assert "on a server's machine" in laptop.run("quintet-fs members invite", status=2)
    token = machines[0].run("sudo quintet-fs members invite").split()[-1]
    machines[2].join(token, "sudo quintet-fileserver join --replace 1 --service")
    wait_for_voters(laptop, 2, 3, 4)
    sys.stdout.write("the first is replaced\n")

    for machine in machines[3:]:
        machine.join(token)
    wait_for_voters(laptop, 2, 3, 4, 5, 6)
    sys.stdout.write("five servers\n")

    machines[-1].kill()
    renew_and_rotate_under_load(laptop, machines[:-1], authority)
    machines[-1].start()
    wait_for_voters(laptop, 2, 3, 4, 5, 6)
    sys.stdout.write("certificates and a token are new\n")

    *remaining, stolen = machines
    laptop.run("quintet-fs certificates new --authority")
    for machine in remaining:
        shutil.copytree(laptop.home / "new", machine.home / "new")
        machine.run("sudo install -o quintet -m 644 new/ca.pem /var/lib/quintet/", {"-o quintet": ""})
        machine.run("sudo install -o quintet -m 600 new/ca.key /var/lib/quintet/", {"-o quintet": ""})
        machine.kill()
        machine.start()
    until(lambda: all(accepts(Address(each.host, 8080)) for each in remaining), PATIENCE_SECONDS)
    trusting = TlsFiles(ca=laptop.home / "new/ca.pem")
    with Client(
        [f"{each.host}:8080" for each in remaining], tls=trusting, auth=("admin", admin_token), timeout_seconds=60
    ) as admin:
        admin.write("conf/secret", b"new")
    laptop.run(login, {".1:": ".2:", "--fingerprint sha256:FINGERPRINT": "--ca new/ca.pem", **with_token})
    stolen.run(
        "quintet-fs health", {"health": "--user operator --servers 10.0.0.6:8080 --timeout 2 read conf/secret"}, 4
    )
    remaining[0].run("sudo quintet-fs members remove 3", {"3": "6"})
    remaining[0].run("sudo quintet-fs members restrict")
    laptop.run("quintet-fs users revoke --all --keys")
    wait_for_voters(laptop, 2, 3, 4, 5)
    sys.stdout.write("a stolen machine is locked out\n")


if __name__ == "__main__":
    if not namespaces.is_isolated():
        sys.exit(namespaces.run_isolated([sys.executable, "-m", __spec__.name, *sys.argv[1:]]))
    namespaces.set_up_inside()
    main(Path(sys.argv[1]))
