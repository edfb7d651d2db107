"""A Debian machine with Podman, Docker Compose and Kubernetes, which needs no registry and has no route out.

It is one of :mod:`tests.support.systemd_machines`, and needs micromamba too, which fetches Kubernetes from conda-forge.
The tree takes some minutes to make and 3 GB, and is kept, as are the images. Debian with its Python stands in for the
image that the Containerfile names. While a test runs, this gives you a shell:

    .venv/bin/python -m tests.support.systemd_machines DIR/containers run 1
"""

from __future__ import annotations

import fcntl
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from typing import Final

import attrs

from tests.support.processes import Process
from tests.support.systemd_machines import ENVIRONMENT, ROOT, Machine, Site, download_wheels, sh

PACKAGES: Final = (
    "systemd systemd-sysv dbus podman crun netavark aardvark-dns catatonit nftables iptables iproute2 docker-compose "
    "docker-cli containerd runc containernetworking-plugins etcd-server curl procps dnsmasq-base docker-registry"
)
CONDA_PACKAGES: Final = (
    "kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm=4.2.0 coredns"
)
MAKE_TREE: Final = f"""
cd "$1"
mount -t proc proc proc
# The base image gets a repository of its own, with what the Containerfile installs.
mkdir -p srv/debs/partial
chroot . apt-get update
chroot . apt-get install --yes --download-only --no-install-recommends -o Dir::Cache::archives=/srv/debs fuse3
for each in srv/debs/*.deb; do
    dpkg-deb --field "$each"
    echo "Filename: $(basename "$each")"
    printf 'Size: %s\\nSHA256: %.64s\\n\\n' "$(stat -c %s "$each")" "$(sha256sum "$each")"
done >srv/debs/Packages
mv etc/apt/sources.list ../sources.list
echo 'deb [trusted=yes] file:/srv/debs ./' >etc/apt/sources.list
tar --one-file-system --exclude='./dev/*' --exclude='./var/cache/apt/*' \\
    --exclude='./var/lib/apt/lists/*' -cf ../base.tar .
mv ../base.tar srv/
mv ../sources.list etc/apt/

printf '#!/bin/sh\\nexit 101\\n' >usr/sbin/policy-rc.d
chmod +x usr/sbin/policy-rc.d
DEBIAN_FRONTEND=noninteractive chroot . apt-get install --yes --no-install-recommends {PACKAGES}
chroot . systemctl mask etcd containerd getty.target console-getty systemd-binfmt systemd-pstore systemd-modules-load \\
    podman-auto-update docker-registry apt-daily.timer apt-daily-upgrade.timer fstrim.timer e2scrub_all.timer
: >etc/machine-id
echo 'nameserver 10.0.0.1' >etc/resolv.conf
"""
START_PODMAN: Final = """
# Only the settings of the machine's own network become writable.
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net
mount --make-rshared /
cat >/etc/containers/containers.conf <<END
[containers]
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=20000:20000"]
pids_limit = 0
[engine]
pull_policy = "never"
END
systemd-run --unit dnsmasq dnsmasq -k --no-resolv --no-hosts --address=/#/ --bind-interfaces --listen-address 10.0.0.1
systemctl start podman.socket
base=$(sed -n 's/^ARG PYTHON=//p' deploy/container/Containerfile)
podman image exists "$base" || podman import --change "ENV PATH=$PATH" /srv/base.tar "$base"
"""
CLEAR_PODMAN: Final = "podman rm --all --force --time 0; podman volume prune --force; podman network prune --force"
SHELL: Final = """
mkdir -p /sys/fs/cgroup/commands; echo $$ >/sys/fs/cgroup/commands/cgroup.procs
export DOCKER_HOST=unix:///run/podman/podman.sock DOCKER_BUILDKIT=0 PATH=$PATH:/opt/kubernetes/bin
[ ! -d quintet ] || cd quintet
"""
"""Podman has to run inside the machine's control groups, and `nsenter` leaves a command outside."""
CONTROL_GROUPS: Final = Path("/sys/fs/cgroup")


@attrs.frozen
class ContainerMachine(Machine):
    """A machine whose commands run in the checkout."""

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return super().attempt(SHELL + line)

    def process(self, line: str) -> Process:
        """Start a line, with pipes for its input and its output."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return Process(self.command(SHELL + line), env=ENVIRONMENT, **pipes)

    def converse(self, line: str, question: str, answer: str) -> None:
        """Run a line that has to succeed in a terminal, and answer its question."""
        script = shlex.quote(f"bash -o pipefail -ec {shlex.quote(line)}")
        with self.process(f"script --quiet --return --command {script} /dev/null") as process:
            output = b""
            while question.encode() not in output:
                output += (more := process.stdout.read1())
                assert more, output.decode()
            process.stdin.write(f"{answer}\n".encode())
            process.stdin.flush()
            output += process.stdout.read()
            assert process.wait() == 0, output.decode()

    def start_kubernetes(self) -> None:
        """Start a cluster of one node, which has the image ``quintet`` of Podman as localhost/quintet:1 and :2."""
        script = Path(__file__).with_name("kubernetes_node.sh").read_text()
        self.run(f"group={self.site.name}\n{script}")


def _prepare(site: Site) -> None:
    """Make the tree, unless the one that exists was made in the same way."""
    stamp = site.directory / "made-from"
    digest = sha256((MAKE_TREE + CONDA_PACKAGES + (ROOT / "requirements.lock").read_text()).encode()).hexdigest()
    if stamp.exists() and stamp.read_text() == digest:
        return
    for old in (site.tree, site.directory / "images"):
        shutil.rmtree(old, ignore_errors=True)
    sh("debootstrap", "--variant=minbase", "--include=python3,python3-pip,python3-venv", "trixie", site.tree)
    download_wheels(site.tree, "3.13")
    subprocess.run(["unshare", "--mount", "sh", "-ec", MAKE_TREE, "sh", site.tree], env=ENVIRONMENT, check=True)
    create = ("micromamba", "create", "--yes", "--always-copy", "--override-channels", "--channel", "conda-forge")
    sh(*create, "--prefix", site.tree / "opt/kubernetes", *CONDA_PACKAGES.split())
    stamp.write_text(digest)


def _remove(site: Site) -> None:
    site.remove()
    for line in Path("/proc/self/cgroup").read_text().splitlines():  # The kubelet's groups are below our own.
        if found := re.fullmatch(r"\d+:(?:name=)?([^:]+):/(.*)", line):
            for folder, _, _ in os.walk(CONTROL_GROUPS / found[1] / found[2] / site.name, topdown=False):
                os.rmdir(folder)


@contextmanager
def container_machine(directory: str) -> Iterator[ContainerMachine]:
    """Boot a new machine on which Podman runs, and remove it afterwards."""
    site = Site(Path(directory, "containers"))
    site.directory.mkdir(parents=True, exist_ok=True)
    # The runtimes make overlays, which can't be on the machine's own overlay.
    places = {"../../images": "var/lib/containers", "../containerd": "var/lib/containerd", "../pods": "var/lib/kubelet"}
    mounts = "".join(f"mkdir -p {real} {inside}; mount --bind {real} {inside}\n" for real, inside in places.items())
    machine = ContainerMachine(site, 1, mounts)
    with (site.directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        _remove(site)
        _prepare(site)
        try:
            site.add_switch()
            machine.start()
            machine.run(START_PODMAN + CLEAR_PODMAN)
            yield machine
        finally:
            _remove(site)
