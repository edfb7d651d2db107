"""The cheapest machines that users rent: servers from ``init`` and ``join``, with all defaults, in 512 MiB each.

Tests that use them are skipped where they can't create cgroups.
"""

from __future__ import annotations

import os
import pwd
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import cache
from http import HTTPStatus
from http.client import HTTPSConnection
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event, Thread
from typing import Any, Final

from tests.support.cgroups import memory_group
from tests.support.clusters import ROOT
from tests.support.prepared_servers import Machine, Site
from tests.support.processes import Process

MIB: Final = 1 << 20
MEMORY_BYTES: Final = 512 * MIB
_SAMPLE_SECONDS: Final = 0.02
_RETURN_SECONDS: Final = 30


@cache
def ordinary_user() -> pwd.struct_passwd | None:
    """Return the user to run programs as instead of root, if there is one who can read this Python and checkout."""
    if os.geteuid() != 0 or not shutil.which("setpriv"):
        return None
    user = pwd.getpwnam("nobody")
    trial = [*as_user(user), sys.executable, "-c", "import fileserver.client"]
    done = subprocess.run(trial, cwd=ROOT, capture_output=True, check=False)
    return user if done.returncode == 0 else None


def as_user(user: pwd.struct_passwd | None) -> tuple[str, ...]:
    """Return the prefix that runs a command as this user."""
    return ("setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups") if user else ()


class SmallMachine(Machine):
    """A home directory and a memory cgroup, which all programs of the machine share."""

    def __init__(self, home: Path, port: int, stack: ExitStack, memory_bytes: int) -> None:
        super().__init__(home / "server", port, stack)
        self.home = home
        self.group = stack.enter_context(memory_group(memory_bytes))
        self.memory_bytes = memory_bytes
        self.peak_bytes = 0
        """The most that the programs' anonymous memory and socket buffers have taken together. Tests can reset it."""
        user = ordinary_user()
        home.mkdir()
        if user:
            os.chown(home, user.pw_uid, user.pw_gid)
        variables = (f"{name}={home}" for name in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"))
        self._prefix = (*self.group.prefix, *as_user(user), "env", f"PYTHONPATH={ROOT}", *variables)
        has_ended = Event()
        sampler = Thread(target=self._record_peak, args=(has_ended,))
        sampler.start()
        stack.callback(sampler.join)
        stack.callback(has_ended.set)

    def run(self, *command: str | Path, **options: Any) -> subprocess.CompletedProcess[bytes]:
        """Run a program on this machine, and capture its output. The options are those of ``subprocess.run``."""
        return subprocess.run([*self._prefix, *command], capture_output=True, check=False, **options)

    def spawn(self, *command: str | Path, **options: Any) -> Process:
        """Start a program on this machine. It is killed at the end."""
        process = self._stack.enter_context(Process([*self._prefix, *command], **options))
        self._stack.callback(process.kill)
        return process

    def prepare(self, *arguments: str | Path) -> subprocess.CompletedProcess[bytes]:
        """Run ``init`` or ``join`` on this machine, so that it sees how little memory there is."""
        command, *others = arguments
        place = "--dir", self.directory, "--host", "127.0.0.1", "--port", str(self.port)
        return self.run(sys.executable, "-m", "fileserver.cli", "fileserver", command, *place, *others)

    def start(self, prefix: tuple[str, ...] = ()) -> None:
        super().start((*self._prefix, *prefix))

    def used_bytes(self) -> int:
        """Return the memory of all programs, without the server's cache, which it gives up when memory is short."""
        return self.group.anonymous_bytes() - self.status()["content"]["cached_bytes"]

    def _record_peak(self, has_ended: Event) -> None:
        while not has_ended.wait(_SAMPLE_SECONDS):
            self.peak_bytes = max(self.peak_bytes, self.group.anonymous_bytes() + self.group.socket_bytes())


@contextmanager
def small_cluster(count: int = 1, memory_bytes: int = MEMORY_BYTES) -> Iterator[Site]:
    """Run a cluster with TLS and the user admin. The site's machines are this many of `SmallMachine`."""
    # Other users can't enter pytest's temporary directories.
    with TemporaryDirectory(prefix="quintet-small-") as top, Site(Path(top)) as site:
        Path(top).chmod(0o755)
        site.machines = [SmallMachine(each.directory, each.port, site, memory_bytes) for each in site.machines[:count]]
        first, *others = site.machines
        site.found(is_patient=False)
        first.start()
        for machine in others:
            done = machine.prepare("join", site.invite(first))
            assert done.returncode == 0, done.stderr
            machine.start()
        for machine in site.machines:
            machine.wait_for_voters(*range(1, count + 1))
        yield site


@contextmanager
def surviving(site: Site, growth_bytes_max: int = 32 * MIB) -> Iterator[None]:
    """Expect that the block gets no process killed, and that each server then takes writes and returns its memory."""
    for machine in site.machines:
        _start_gateway(site, machine)
    before = {machine: (machine.group.pids(), machine.used_bytes()) for machine in site.machines}
    yield
    for machine, (pids, used_bytes) in before.items():
        assert machine.group.oom_kills() == 0
        assert machine.peak_bytes <= machine.memory_bytes, "cgroup v2, which counts sockets, would have run out"
        assert pids <= machine.group.pids(), "a process has exited"
        with site.admin(machine) as admin:
            admin.write("written-afterwards", b"hello")
        _wait_for_memory(machine, used_bytes + growth_bytes_max)


def _start_gateway(site: Site, machine: SmallMachine) -> None:
    """Send a request, since a server starts its gateway on demand. That memory never comes back."""
    context = ssl.create_default_context(cafile=site.tls.ca)
    with closing(HTTPSConnection("127.0.0.1", machine.port + 100, context=context)) as http:
        http.request("GET", "/files")
        assert http.getresponse().status == HTTPStatus.UNAUTHORIZED


def _wait_for_memory(machine: SmallMachine, bytes_max: int) -> None:
    deadline = time.monotonic() + _RETURN_SECONDS
    while (kept_bytes := machine.used_bytes()) > bytes_max and time.monotonic() < deadline:
        time.sleep(0.5)
    figures = f"{machine.address} had {machine.peak_bytes // MIB} MiB at its peak, and keeps {kept_bytes // MIB}"
    assert kept_bytes <= bytes_max, f"{figures} instead of at most {bytes_max // MIB}"
