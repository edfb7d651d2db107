"""Servers that ``init`` and ``join`` prepare, each in a directory of its own on loopback."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

from fileserver.client import Client, ClientError, TlsFiles
from tests.support import ports
from tests.support.mounts import until
from tests.support.processes import Process
from tests.support.programs import invoke

PATIENCE_SECONDS = 90


class Machine:
    """A directory and a port."""

    def __init__(self, directory: Path, port: int, stack: ExitStack) -> None:
        self.directory, self.port, self.address = directory, port, f"127.0.0.1:{port}"
        self.process: Process | None = None
        self._stack = stack

    def prepare(self, *arguments: str | Path) -> subprocess.CompletedProcess[bytes]:
        """Run ``init`` or ``join``. Later options override this machine's."""
        command, *others = arguments
        return invoke(
            "fileserver", command, "--dir", self.directory, "--host", "127.0.0.1", "--port", str(self.port), *others
        )

    def operate(self, *arguments: str) -> subprocess.CompletedProcess[bytes]:
        """Run ``bin/fs`` on this machine, as its operator."""
        with patch.dict(os.environ, QUINTET_DIR=str(self.directory)):
            os.environ.pop("QUINTET_TOKEN", None)
            return invoke("fs", "--user", "operator", "--timeout", "60", *arguments)

    def configure(self, **settings: object) -> None:
        file = self.directory / "cluster.json"
        file.write_text(json.dumps(json.loads(file.read_text()) | settings))

    def start(self, prefix: tuple[str, ...] = ()) -> None:
        """Start the server. ``prefix`` is a command that runs it, such as ``prlimit`` with its options."""
        command = [*prefix, sys.executable, "-m", "fileserver.cli", "fileserver", "--dir", str(self.directory)]
        self.process = self._stack.enter_context(Process(command))
        self._stack.callback(self.process.kill)
        until(lambda: self.process.poll() is not None or self.status(), PATIENCE_SECONDS)
        assert self.process.poll() is None

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def status(self) -> dict:
        """Return the status; nothing if the server doesn't answer."""
        try:
            with Client(self.address, timeout_seconds=5, tls=TlsFiles(ca=self.directory / "ca.pem")) as client:
                return client.status()
        except ClientError:
            return {}

    def wait_for_voters(self, *ids: int) -> None:
        """Wait until these are the members, all have a vote, and that is committed."""

        def has_them() -> bool:
            status = self.status()
            found = [(each["id"], each["voter"], each["wanted"]) for each in status.get("servers", ())]
            return found == [(each, True, True) for each in ids] and status["members_index"] <= status["commit_index"]

        until(has_them, PATIENCE_SECONDS)


class Site(ExitStack):
    """Machines, of which the first has a new cluster. Their servers are killed at the end."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._ports = ports.reserve()
        self.callback(self._ports.release)
        self.machines = [
            Machine(directory / f"machine-{n + 1}", self._ports.first + n, self) for n in range(ports.WIDTH)
        ]

    def found(self, *options: str | Path, is_patient: bool = True) -> Machine:
        """Run ``init``. A patient cluster has longer election timeouts, as the other tests keep the machine busy."""
        first = self.machines[0]
        done = first.prepare("init", *options)
        assert done.returncode == 0, done.stderr
        self.admin_token, self.join_token = re.findall(r"(?m)^(?:admin|join) token: (.*)$", done.stdout.decode())
        self.tls = TlsFiles(ca=first.directory.parent / "ca.pem")
        self.tls.ca.write_bytes((first.directory / "ca.pem").read_bytes())
        if is_patient:
            first.configure(election_timeout_ms=[1000, 2000])
        return first

    def admin(self, *machines: Machine) -> Client:
        servers = [each.address for each in machines]
        return Client(servers, timeout_seconds=60, tls=self.tls, auth=("admin", self.admin_token))

    def fs(self, machine: Machine, *arguments: str) -> subprocess.CompletedProcess[bytes]:
        """Run ``bin/fs`` as the admin."""
        file = self.tls.ca.with_name("admin-token")
        file.write_text(self.admin_token)
        options = "--servers", machine.address, "--ca", self.tls.ca, "--user", "admin", "--token-file", file
        return invoke("fs", *options, *arguments)

    def invite(self, machine: Machine, *options: str) -> str:
        done = machine.operate("members", "invite", *options)
        assert done.returncode == 0, done.stderr
        return done.stdout.decode().split()[-1]
