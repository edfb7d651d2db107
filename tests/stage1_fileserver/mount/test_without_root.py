"""An ordinary user mounts, as in the systemd unit, and a container uses that mount.

Each test is a script in namespaces of its own, with its own ``/dev`` and ``/etc/fuse.conf``. So it changes nothing on
the machine, and its processes and mounts end with it.
"""

from __future__ import annotations

import configparser
import os
import shlex
import socket
import subprocess

import pytest

from fileserver.client import Client
from tests.support.clusters import ROOT, program_command, program_environment

pytestmark = pytest.mark.full

ISOLATED = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
PREPARE = f"""
mount -t tmpfs none /mnt
mount --make-shared /mnt
mount -t tmpfs none /dev
mknod -m 666 /dev/null c 1 3
mknod -m 666 /dev/fuse c 10 229
touch /mnt/fuse.conf
mount --bind /mnt/fuse.conf /etc/fuse.conf
cd /
as() {{ id=$1; shift; setpriv --reuid "$id" --regid "$id" --clear-groups "$@"; }}
FS={shlex.quote(shlex.join(program_command("fs")))}
as 65534 $FS --version >/dev/null
"""


def run(script: str, **variables: str) -> subprocess.CompletedProcess[str]:
    command = [*ISOLATED, "sh", "-ec", PREPARE + script]
    environment = (
        program_environment() | {"HOME": "/mnt", "XDG_STATE_HOME": "/mnt", "_QUINTET_DEFAULT_DIR": "/mnt"} | variables
    )
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False, timeout=90)


@pytest.fixture(scope="module", autouse=True)
def _may_isolate() -> None:
    if os.geteuid():
        pytest.skip("needs namespaces and another user, which takes root")
    if (done := run("")).returncode:
        pytest.skip(f"needs namespaces, and a checkout that other users can read: {done.stderr.strip()}")


def test_what_an_ordinary_user_lacks_gets_one_line_each(servers: list[str]) -> None:
    script = """
        try() { as 65534 $FS mount "$@" 2>&1 || echo $?; }
        install -d -o 65534 /mnt/own
        mkdir /mnt/roots
        try --allow-other /mnt/own
        try /mnt/roots
        as 65534 setpriv --no-new-privs $FS mount /mnt/own 2>&1 || echo $?
        chmod 600 /dev/fuse
        try /mnt/own
        rm /dev/fuse
        try /mnt/own
    """
    lines = run(script, QUINTET_SERVERS=servers[0]).stdout.splitlines()
    fixes = ("user_allow_other to /etc/fuse.conf", "that you own", "setuid root", "chmod 666", "modprobe fuse")
    assert lines[1::2] == ["2"] * len(fixes), lines
    assert all(fix in line for fix, line in zip(fixes, lines[::2], strict=True)), lines


def test_a_program_keeps_its_files_on_a_mount_of_another_user(servers: list[str]) -> None:
    script = """
        install -d -o 65534 /mnt/here /mnt/there
        mkfifo /mnt/first /mnt/second
        as 65534 $FS mount moved/ /mnt/here >/mnt/first &
        $FS mount --allow-other moved/ /mnt/there >/mnt/second &
        read -r _ </mnt/first
        read -r _ </mnt/second
        as 65534 sh -ec 'cd /mnt/here; mkdir -m 700 data; echo private >data/file; chown -R 65534:65534 data'
        as 65534 cat /mnt/there/data/file
    """
    done = run(script, QUINTET_SERVERS=servers[0])
    assert done.stdout == "private\n", done.stderr


def test_the_unit_serves_a_container_across_a_crash(servers: list[str], client: Client) -> None:
    unit = configparser.ConfigParser(interpolation=None)
    unit.read_string((ROOT / "deploy/systemd/quintet-mount@.service").read_text().replace("%i", "shop"))
    service = unit["Service"]
    script = f"""
        {service["Environment"]}
        DIR=/mnt/shop/data
        install -d -o 65534 -m 700 $DIR
        echo user_allow_other >/etc/fuse.conf
        mkfifo /mnt/lines /mnt/done /mnt/go
        start() {{
            setpriv --reuid 65534 --regid 65534 --clear-groups \
                {service["ExecStart"].replace("/opt/quintet/bin/quintet-fs", "$FS")} >/mnt/lines &
            head -n 1 /mnt/lines
        }}
        stopped() {{ wait $1 || echo "status $?"; as 65534 {service["ExecStopPost"].lstrip("-")} || true; }}

        start; first=$!
        install -d -o 1000 $DIR/app
        as 1001 touch $DIR/app/file 2>/dev/null || echo "another user is refused"
        mkdir /mnt/volume /mnt/direct
        unshare --mount --propagation slave sh -ec '
            mount --rbind /mnt/shop /mnt/volume
            mount --rbind /mnt/shop/data /mnt/direct
            for word in before after; do
                ls /mnt/direct 2>/dev/null || echo "a bind of the mount itself is dead"
                setpriv --reuid 1000 --regid 1000 --clear-groups sh -c "echo $word >>/mnt/volume/data/app/file"
                echo >/mnt/done
                read -r _ </mnt/go
            done' &
        read -r _ </mnt/done
        kill -KILL $first; stopped $first
        start; second=$!
        echo >/mnt/go
        read -r _ </mnt/done
        stat -c %u $DIR/app/file
        kill $second; stopped $second
        grep -c $DIR /proc/self/mountinfo || true
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("")
        manager.settimeout(0)
        done = run(script, QUINTET_SERVERS=servers[0], NOTIFY_SOCKET=f"@{manager.getsockname()[1:].decode()}")
        mounted = "mounted shop/ on /mnt/shop/data"
        expected = [f"{mounted} (no files yet)", "another user is refused", "app", "status 137"]
        expected += [mounted, "a bind of the mount itself is dead", "1000", "0"]
        assert done.stdout.splitlines() == expected, done.stderr
        assert manager.recv(100) == b"READY=1"
    assert client.read("shop/app/file").content == b"before\nafter\n"


def test_the_kernel_knows_the_mode_of_the_top_from_the_start(servers: list[str]) -> None:
    """Otherwise the first call gets EACCES if another machine changes the folder at that moment."""
    script = """
        mkdir /mnt/here
        mkfifo /mnt/lines
        $FS mount top/ /mnt/here >/mnt/lines &
        read -r _ </mnt/lines
        stat --cached=always --format=%a /mnt/here
    """
    done = run(script, QUINTET_SERVERS=servers[0])
    assert done.stdout == "755\n", done.stderr
