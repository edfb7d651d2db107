"""Debian machines with real systemd, in namespaces of this machine. It needs root, debootstrap and overlayfs.

    .venv/bin/python -m tests.support.systemd_machines DIR start 1 2 3    # or boot them again
    .venv/bin/python -m tests.support.systemd_machines DIR run 1 'cd quintet && bin/install'
    .venv/bin/python -m tests.support.systemd_machines DIR run 1          # a shell
    .venv/bin/python -m tests.support.systemd_machines DIR kill 1         # like a power cut
    .venv/bin/python -m tests.support.systemd_machines DIR remove         # all machines, with their disks

DIR keeps the Debian tree, which takes some minutes to make, and each machine's changes to it. Machine N is called
machineN, has the address 10.0.0.N, and gets a copy of this checkout in /root/quintet whenever it starts. The machines
only reach each other, so pip finds the dependencies in a folder of the tree.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

import attrs

ROOT: Final = Path(__file__).resolve().parents[2]
# Certbot depends on python3-cffi-backend through a virtual package, which debootstrap doesn't resolve.
PACKAGES: Final = (
    "systemd,systemd-sysv,dbus,python3,python3-venv,iproute2,ca-certificates,sudo,fuse3,procps,"
    "curl,pebble,certbot,python3-cffi-backend"
)
PYTHON_VERSION: Final = "3.11"
"""The version that Debian 12 has."""
ENVIRONMENT: Final = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8"}
BOOT: Final = """
cd "$1"
mount -t overlay overlay -o "lowerdir=$2,upperdir=disk,workdir=work" root
cd root
mount -t proc proc proc
# The kernel's settings, the clock and the devices belong to the real machine.
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for each in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0 fuse:10:229; do
    mknod -m 666 "dev/${each%%:*}" c $(echo "${each#*:}" | tr : ' ')
done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
eval "$3"
pivot_root . mnt
umount -l /mnt
exec setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read \
    env container=other /lib/systemd/systemd
"""


def sh(*command: object) -> str:
    return subprocess.run([*map(str, command)], check=True, stdout=subprocess.PIPE, text=True).stdout


def until(what: str, condition: Callable[[], object], seconds: float = 180) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out before {what}"
        time.sleep(0.2)


def download(folder: Path, python_version: str, *requirements: object) -> None:
    """Download wheels for a machine."""
    command = (sys.executable, "-m", "pip", "download", "--quiet", "--dest", folder)
    sh(*command, "--only-binary", ":all:", "--python-version", python_version, *requirements)


def download_wheels(tree: Path, python_version: str) -> None:
    """Let pip install this project in a tree without a network."""
    download(tree / "srv/wheels", python_version, "--no-deps", "--requirement", ROOT / "requirements.lock")
    download(tree / "srv/wheels", python_version, "hatchling")
    (tree / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /srv/wheels\n")


@attrs.frozen
class Site:
    """Machines on one switch."""

    directory: Path = attrs.field(converter=lambda path: Path(path).resolve())

    @property
    def name(self) -> str:
        """The name of the switch's network namespace, and the prefix for the machines and their control groups."""
        return f"quintet-{sha256(bytes(self.directory)).hexdigest()[:8]}"

    @property
    def tree(self) -> Path:
        return self.directory / "debian"

    def prepare(self) -> None:
        """Make the Debian tree, the folder of dependencies and the switch, unless they exist."""
        installed = self.tree / "srv/packages"
        if not installed.exists() or installed.read_text() != PACKAGES:
            sh("rm", "-rf", "--one-file-system", self.tree)
            sh("debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", self.tree)
            # Certbot must run only when a test starts it, with the test's own ACME server.
            (self.tree / "etc/systemd/system/certbot.timer").symlink_to("/dev/null")
            installed.write_text(PACKAGES)
        wheels, lock = self.tree / "srv/wheels", ROOT / "requirements.lock"
        if not (wheels / lock.name).exists() or (wheels / lock.name).read_bytes() != lock.read_bytes():
            download_wheels(self.tree, PYTHON_VERSION)
            (self.tree / "etc/resolv.conf").write_text("")
            (self.tree / "etc/machine-id").write_text("")
            shutil.copy(lock, wheels)
        self.add_switch()

    def add_switch(self) -> None:
        if not Path("/run/netns", self.name).exists():
            sh("ip", "netns", "add", self.name)
            sh("ip", "-n", self.name, "link", "add", "switch", "up", "type", "bridge")

    def remove(self) -> None:
        """Remove all machines and the switch, and keep the Debian tree."""
        for path in self.directory.glob("machine*"):
            Machine(self, int(path.name.removeprefix("machine"))).kill()
            shutil.rmtree(path)
        if Path("/run/netns", self.name).exists():
            sh("ip", "netns", "delete", self.name)


@attrs.frozen
class Machine:
    site: Site
    number: int
    more_mounts: str = attrs.field(default="", repr=False)
    """Commands that run in the machine's root directory before it boots, while the real machine's files are visible."""

    @property
    def address(self) -> str:
        return f"10.0.0.{self.number}"

    @property
    def _directory(self) -> Path:
        return self.site.directory / f"machine{self.number}"

    @property
    def _name(self) -> str:
        return f"{self.site.name}-{self.number}"

    @property
    def _group(self) -> Path:
        return Path(sh("findmnt", "--noheadings", "--types", "cgroup2", "--output", "TARGET").split()[0], self._name)

    def _init(self) -> int | None:
        """Return the process id of the machine's systemd, if it runs."""
        with suppress(OSError):
            for each in (self._group / "init.scope/cgroup.procs").read_text().split():
                if f"NSpid:\t{each}\t1\n" in Path(f"/proc/{each}/status").read_text():
                    return int(each)
        return None

    def start(self, *, with_address: bool = True) -> None:
        """Boot the machine unless it runs, and copy the checkout to it."""
        if self._init() is None:
            self.kill()
            self._plug_in()
            if with_address:
                self.add_address()
            self._boot()
        files = sh("git", "-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard", ":!tests").splitlines()
        archive = subprocess.run(["tar", "-cC", ROOT, "--ignore-failed-read", *files], capture_output=True, check=True)
        unpack = self.command("rm -rf quintet && mkdir quintet && tar -xC quintet")
        subprocess.run(unpack, input=archive.stdout, env=ENVIRONMENT, check=True)

    def _plug_in(self) -> None:
        port = f"port{self.number}"
        sh("ip", "netns", "add", self._name)
        sh("ip", "-n", self.site.name, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", self._name)
        sh("ip", "-n", self.site.name, "link", "set", port, "master", "switch", "up")
        sh("ip", "-n", self._name, "link", "set", "eth0", "address", f"02:00:00:00:00:{self.number:02x}", "up")

    def add_address(self) -> None:
        sh("ip", "-n", self._name, "address", "add", f"{self.address}/24", "dev", "eth0")

    def _boot(self) -> None:
        for folder in ("disk/etc", "work", "root"):
            (self._directory / folder).mkdir(parents=True, exist_ok=True)
        hosts = "".join(f"10.0.0.{number} machine{number}\n" for number in range(1, 10))
        (self._directory / "disk/etc/hosts").write_text(f"127.0.0.1 localhost\n{hosts}")
        (self._directory / "disk/etc/hostname").write_text(f"machine{self.number}\n")
        self._group.mkdir()
        command = ["setsid", "--fork", "sh", "-ec", 'echo $$ >"$0/cgroup.procs"; exec "$@"', self._group]
        command += ["nsenter", f"--net=/run/netns/{self._name}"]
        command += ["unshare", "--fork", "--pid", "--mount", "--uts", "--ipc", "--cgroup"]
        command += ["sh", "-ec", BOOT, "boot", self._directory, self.site.tree, self.more_mounts]
        with (self._directory / "console").open("w") as console:
            subprocess.run(
                command, stdin=subprocess.DEVNULL, stdout=console, stderr=console, env=ENVIRONMENT, check=True
            )
        until(f"systemd runs; see {console.name}", self._init, 30)
        until("the machine has booted", lambda: self.succeeds("systemctl is-active basic.target"))

    def shut_down(self) -> None:
        self.succeeds("systemctl poweroff")  # The command may be ended before it has returned.
        until("the machine is off", lambda: self._init() is None)
        self.kill()

    def kill(self) -> None:
        """Cut the power."""
        if Path("/run/netns", self._name).exists():
            sh("ip", "-n", self.site.name, "link", "delete", f"port{self.number}")  # First, so that nobody is told.
            sh("ip", "netns", "delete", self._name)
        if init := self._init():
            os.kill(init, signal.SIGKILL)
        if (group := self._group).exists():
            until("all processes have ended", lambda: "populated 0" in (group / "cgroup.events").read_text())
            for folder, _, _ in os.walk(group, topdown=False):
                os.rmdir(folder)

    def command(self, line: str) -> list[str]:
        """Return a command that runs a line in root's shell. It needs `ENVIRONMENT`."""
        init = self._init()
        assert init, f"machine{self.number} doesn't run"
        return ["nsenter", "--all", "--target", str(init), "bash", "-o", "pipefail", "-ec", f"cd; {line}"]

    def in_network(self, *command: str) -> list[str]:
        """Return a command that runs a program of the real machine in this machine's network."""
        return ["nsenter", f"--net=/run/netns/{self._name}", *command]

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.command(line), env=ENVIRONMENT, input="", capture_output=True, text=True, check=False
        )

    def succeeds(self, line: str) -> bool:
        return self.attempt(line).returncode == 0

    def run(self, line: str) -> str:
        """Run a line that has to succeed, and return its output."""
        done = self.attempt(line)
        assert done.returncode == 0, f"machine{self.number}# {line}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("site", metavar="DIR", type=Site)
    parser.add_argument("action", choices=["start", "run", "kill", "remove"])
    parser.add_argument("words", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if options.action == "remove":
        options.site.remove()
    elif options.action == "run":
        number, *line = options.words
        os.execvpe("nsenter", Machine(options.site, int(number)).command(" ".join(line) or "exec bash"), ENVIRONMENT)
    else:
        options.site.prepare()
        for number in options.words:
            getattr(Machine(options.site, int(number)), options.action)()


if __name__ == "__main__":
    main()
