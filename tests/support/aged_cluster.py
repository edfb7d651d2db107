"""A cluster with a past, for whatever may work only on a new one. The fixture ``aged`` builds it once for each file.

It begins with the data of the first release. The previous release then adds users and kept versions, and replaces
server 1 by server 4. The running cluster is upgraded and switched to TLS. In the end, each server has come by its
state in another way: see `UPGRADED`, `RESTARTED` and `REFILLED`.

As on separate machines, a program can read the files of only one server.
"""

from __future__ import annotations

import json
import shlex
import shutil
import ssl
import subprocess
from pathlib import Path
from typing import Final

from fileserver.client import Client, TlsFiles
from fileserver.config import local_cluster
from fileserver.local_cluster.certificates import make_certificates
from fileserver.model.versions import PREVIOUS_VERSION, SUPPORTED_VERSION
from tests.support import ports
from tests.support.clusters import (
    READY_SECONDS,
    ROOT,
    ProcessCluster,
    configuration,
    eventually,
    noise,
    program_command,
    program_environment,
)
from tests.support.released_data import unpack

UPGRADED: Final = 2
"""This server has run since it started from a snapshot of the previous release."""
RESTARTED: Final = 3
"""This server was killed, and has started from a snapshot of this release."""
REFILLED: Final = 4
"""This server has lost its disk, and has installed the leader's snapshot. ``cluster.json`` doesn't list it."""
SERVERS: Final = {"upgraded": UPGRADED, "restarted": RESTARTED, "refilled": REFILLED}
FILES: Final = {"shop/prices.json": b"[1, 2]", "shop/video": noise(0, 300_000)}
"""Written by the previous release, under a rule."""
_FIRST_RELEASE: Final = Path(__file__).with_name("data-2aa1b7c.tar.xz")


class AgedCluster(ProcessCluster):
    """See the module's docstring. Only the operator and the admin ``root`` may do anything."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, 3)
        self.certificates: Final = directory / "certificates"
        self.token = ""
        """The token of ``root``."""
        self.variables = {"XDG_STATE_HOME": "/dev/null"}  # As for a service: other machines can't find the server.

    async def age_until_upgrade(self, previous_release: Path) -> None:
        """Go through the cluster's early past, and leave its servers running the previous release."""
        unpack(_FIRST_RELEASE, self.directory)
        self.configure(1, 2, 3)
        self.checkout = previous_release
        await self.start()
        await self._reach_version(PREVIOUS_VERSION)
        self.token = self.fs(1, "users add root --admin ''").strip()
        self.fs(1, "users remove anyone")
        self.fs(1, "keep shop/ --days 30")
        with self.client(1) as client:
            for name, content in FILES.items():
                client.write(name, b"earlier")
                client.write(name, content)
        self.expect_end(1)
        self.fs(2, f"members replace 1 {self.address(4)}")
        self.launch(4)
        assert await self.exit_status(1) == 0
        await self.shorten_logs()

    async def age(self, previous_release: Path) -> None:
        """Go through the cluster's whole past, and leave its servers running."""
        await self.age_until_upgrade(previous_release)
        self.checkout = ROOT
        self.make_certificates(self.certificates)
        for allow_plain in (True, False):
            self.configure(1, 2, 3, allow_plain=allow_plain)
            for server in SERVERS.values():
                await self.stop(server)
                await self.start(server)
            self.tls = ssl.create_default_context(cafile=self.certificates / "ca.pem")
        await self._reach_version(SUPPORTED_VERSION)
        await self.shorten_logs()
        self.kill(RESTARTED)
        await self.start(RESTARTED)
        await self.refill(REFILLED)
        assert "snapshot installed" in self.log(REFILLED)

    async def _reach_version(self, version: int) -> None:
        async def has_risen() -> bool:
            return {each["cluster_version"] for each in (await self.statuses() or {}).values()} == {version}

        await eventually(f"the cluster version is {version}", has_risen)

    def make_certificates(self, directory: Path) -> None:
        """Make an authority, and certificates for all ids that have ports."""
        make_certificates(directory, local_cluster(nodes=ports.WIDTH - 1, host="127.0.0.1", port=self.port(1)))

    def configure(self, *servers: int, allow_plain: bool = False) -> None:
        """Write a ``cluster.json`` that lists these servers."""
        tls = {"cert": "server-{id}.pem", "key": "server-{id}.key", "ca": "ca.pem"}
        document = configuration(self.port(1), max(servers), snapshot_log_bytes=1 << 20, history_bytes=200_000)
        document |= {
            "servers": [
                each | {"s3": f"127.0.0.1:{self.port(each['id']) + 300}"}
                for each in document["servers"]
                if each["id"] in servers
            ],
            "allow_stop": True,
            "new_cluster": False,
        }
        if self.certificates.exists():
            files = {key: str(self.certificates / name) for key, name in tls.items()}
            document["tls"] = files | {"allow_plain": allow_plain}
        self.config_file.write_text(json.dumps(document))

    async def shorten_logs(self) -> None:
        """Write until snapshots have replaced all present entries on all running servers."""
        index = (await self.same_everywhere())["applied_index"]
        with self.client(await self.leader()) as client:

            async def is_replaced() -> bool:
                for number in range(5):
                    client.write("filler", noise(number, 100_000))
                statuses = await self.statuses()
                return statuses is not None and all(each["first_index"] > index for each in statuses.values())

            await eventually("snapshots replace the logs", is_replaced, poll=0)

    async def refill(self, server: int) -> None:
        """Start a server with an empty disk, and wait until it has caught up."""
        self.kill(server)
        shutil.rmtree(self.place(server))
        await self.start(server)
        await self.settle()

    async def settle(self) -> None:
        """Wait until the running servers are the voters. Check that each serves `FILES` and takes changes."""

        async def is_settled() -> bool:
            self.check_alive()
            statuses = await self.statuses()
            return statuses is not None and all(
                {each["id"]: each["voter"] for each in status["servers"]} == dict.fromkeys(self.running, True)
                for status in statuses.values()
            )

        await eventually(f"servers {self.running} are the voters", is_settled)
        for server in self.running:
            with self.client(server) as client:
                client.write("filler", b"")
                assert {name: client.read(name).content for name in FILES} == FILES
        await self.same_everywhere()

    def address(self, server: int) -> str:
        """Return the client address of a server."""
        return f"127.0.0.1:{self.port(server)}"

    def client(self, server: int) -> Client:
        """Return a client of ``root`` that asks this server first."""
        tls = self.tls and TlsFiles(ca=self.certificates / "ca.pem")
        return Client(self.address(server), timeout_seconds=READY_SECONDS, tls=tls, auth=("root", self.token))

    def variables_for(self, server: int, line: str) -> dict[str, str]:
        """Return the environment of a command on a server's machine. ``--user root`` needs no further option."""
        variables = {"QUINTET_DIR": str(self.place(server)), "QUINTET_SERVERS": self.address(server)}
        if "--user root" in line:
            variables["QUINTET_TOKEN"] = self.token
        return variables

    def run(self, server: int, line: str) -> subprocess.CompletedProcess[str]:
        """Run a program of ``bin/`` on a server's machine."""
        return subprocess.run(
            program_command(*shlex.split(line)),
            cwd=self.directory,
            env=program_environment() | self.variables_for(server, line),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=READY_SECONDS,
        )

    def fs(self, server: int, arguments: str) -> str:
        """Run ``bin/fs`` on a server's machine, check that it succeeds, and return its output."""
        done = self.run(server, f"fs {arguments}")
        assert done.returncode == 0, f"{arguments} on server {server}: {done.stdout}{done.stderr}"
        return done.stdout
