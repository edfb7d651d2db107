"""Clusters as ``init`` and ``join`` make them, with TLS and users.

A cluster's directory has all that a client needs, so a shell can use the cluster too:

* ``1/``, ``2/`` and so on: the machines
* ``ca.pem``, and ``USER.token`` and ``USER.key`` for each user
* ``mnt/``: the mount, if there is one
"""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, TypeVar

from fileserver.client import Client, ClientError, TlsFiles
from tests.product.limits import PROGRAM
from tests.product.model import MAX_FILE_BYTES, Broken, Model, require
from tests.support import forks, prepared_servers
from tests.support.clusters import program_environment
from tests.support.mounts import Mounted
from tests.support.processes import Process, state_of

PATIENCE_SECONDS = int(os.environ.get("PRODUCT_PATIENCE", "90"))
"""Only a failure waits this long."""
SETTINGS = {
    "max_file_bytes": MAX_FILE_BYTES,
    "snapshot_log_bytes": 1 << 20,
    "election_timeout_ms": [1000, 1500],
    "heartbeat_ms": 200,
    "request_timeout": PATIENCE_SECONDS,
    "allow_stop": True,
    "encrypted_disks": True,
}
CONTENT_MEMORY_BYTES = {"main": 2000, "other": 50_000}
"""The main cluster seals small files too. The other one has a cache."""
HISTORY_BYTES = {"main": 20_000, "other": 300_000}
"""A few steps overflow the main cluster's history. The other cluster's has room for a large file."""
Value = TypeVar("Value")


def settings_of(cluster: str) -> dict[str, object]:
    """Return the keys of cluster.json for the cluster with this name."""
    return SETTINGS | {"history_bytes": HISTORY_BYTES[cluster], "content_memory_bytes": CONTENT_MEMORY_BYTES[cluster]}


def eventually(look: Callable[[], Value], complaint: str, seconds: float = PATIENCE_SECONDS) -> Value:
    """Wait until ``look`` returns a true value, and return that value. `Broken` counts as false."""
    deadline, pause = time.monotonic() + seconds, 0.01
    while True:
        try:
            if value := look():
                return value
            detail = ""
        except Broken as error:
            detail = f": {error}"
        require(time.monotonic() < deadline, complaint + detail)
        time.sleep(pause)
        pause = min(1.3 * pause, 0.25)


def environment() -> dict[str, str]:
    """Return the variables with which `PROGRAM` starts as a fork."""
    return program_environment() | forks.FORKED


def spawn(*words: object, output: Path) -> Process:
    """Start a program of ``bin/``. Its standard error goes to a file beside ``output``."""
    with output.open("wb") as out, output.with_suffix(".err").open("wb") as err:
        command = [*PROGRAM, *map(str, words)]
        return Process(command, env=environment(), stdin=subprocess.DEVNULL, stdout=out, stderr=err)


class Login(NamedTuple):
    """How one user reaches a cluster."""

    directory: Path
    servers: tuple[str, ...]
    user: str
    token: str
    key: str

    @classmethod
    def read(cls, directory: Path, account: str, servers: Sequence[str]) -> "Login":
        """Read the secrets of an account, such as ``anna`` or ``anna.old``."""
        secrets = (directory / f"{account}.{kind}" for kind in ("token", "key"))
        token, key = (path.read_text().strip() if path.exists() else "" for path in secrets)
        return cls(directory, tuple(servers), account.partition(".")[0], token, key)

    @property
    def authority(self) -> Path:
        return self.directory / "ca.pem"

    def address(self, offset: int) -> tuple[str, int]:
        """Return another port of the first server."""
        host, port = self.servers[0].split(":")
        return host, int(port) + offset

    def client(self, kind: type = Client) -> Client:
        auth = (self.user, self.token) if self.token else None
        return kind(self.servers, timeout_seconds=PATIENCE_SECONDS, tls=TlsFiles(ca=self.authority), auth=auth)

    def options(self) -> list[str]:
        """Return the options of ``bin/fs``."""
        words = ["--servers", ",".join(self.servers), "--ca", str(self.authority), "--timeout", str(PATIENCE_SECONDS)]
        if not self.token:
            return words
        file = next(each for each in self.directory.glob("*.token") if each.read_text().strip() == self.token)
        return [*words, "--user", self.user, "--token-file", str(file)]


def _is_running(machine: Path) -> bool:
    with suppress(OSError, ValueError, StopIteration):
        pid = int(next(machine.glob("server-*/pid")).read_text())
        return state_of(pid) in {"R", "S", "D", "I", "U"}  # The last two are kinds of sleep on macOS.
    return False


class Machine(prepared_servers.Machine):
    """A directory, an address, and perhaps a process."""

    def __init__(self, directory: Path, port: int) -> None:
        super().__init__(directory, port, None)
        self.is_paused = False
        self.output = directory.parent.parent / f"output-{port}"
        self._client: Client | None = None
        """The client that polls the status, which stays connected to save a TLS handshake per poll."""

    @property
    def place(self) -> tuple[str, ...]:
        """The options of ``init`` and ``join``."""
        return "--dir", str(self.directory), "--host", self.address.split(":")[0], "--port", str(self.port)

    def settings(self) -> dict:
        return json.loads((self.directory / "cluster.json").read_text())

    @property
    def server_id(self) -> int:
        return self.settings()["servers"][0]["id"]

    @property
    def serves(self) -> bool:
        return self.process is not None and not self.is_paused

    def status(self) -> dict:
        """Return the status, or an empty one if the server doesn't answer."""
        if self._client is None:
            self._client = Client(self.address, timeout_seconds=5, tls=TlsFiles(ca=self.directory / "ca.pem"))
        with suppress(ClientError):
            status = self._client.status()
            if status["id"] == self.server_id:  # The client turns to other members if this one is down.
                return status
        self._disconnect()
        return {}

    def _disconnect(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            client.close()

    def launch(self, *words: object) -> None:
        """Start ``bin/fileserver``, by default as a server."""
        self._disconnect()
        self.process = spawn("fileserver", *(words or ("--dir", self.directory)), output=self.output)

    def finish(self) -> str:
        """Wait until the process has succeeded, and return its output."""
        self._disconnect()
        status, self.process = self.process.wait(PATIENCE_SECONDS), None
        require(status == 0, f"the exit status of a server is {status}: {self.complaints()}")
        return self.output.read_text()

    def kill(self) -> None:
        self._disconnect()
        if self.process is not None:
            super().kill()
        self.process, self.is_paused = None, False

    def send(self, number: signal.Signals) -> None:
        """Send a signal, and wait until it has taken effect."""
        self.process.send_signal(number)
        self.is_paused = number == signal.SIGSTOP
        if number == signal.SIGTERM:
            self.finish()
        elif number == signal.SIGKILL:
            self.kill()
        else:
            eventually(lambda: _is_running(self.directory) != self.is_paused, f"{number.name} has no effect")

    def complaints(self) -> str:
        return self.output.with_suffix(".err").read_text()[-3000:]


class DeployedCluster:
    """The machines of one cluster, and the model of what it has."""

    def __init__(self, directory: Path, first_port: int) -> None:
        self.directory, self.name, self._first_port = directory, directory.name, first_port
        self.image = directory.with_name(f"image-of-{self.name}")
        self.machines: list[Machine] = []
        """The members."""
        self.left_behind: list[Machine] = []
        """The members from before ``recover``."""
        self.model = Model()
        self.mount: Mounted | None = None
        self.is_spoilt = True
        """Whether the next example needs a new cluster."""
        self.generation = 0
        """How often the cluster was recovered or replaced in this example."""

    def machine(self, number: int) -> Machine:
        return Machine(self.directory / str(number), self._first_port + number - 1)

    def login(self, account: str = "admin") -> Login:
        machines = sorted(self.machines, key=lambda machine: not machine.serves)
        return Login.read(self.directory, account, [each.address for each in machines])

    def unmount(self) -> None:
        mount, self.mount = self.mount, None
        if mount is not None:
            mount.__exit__()

    def erase(self) -> None:
        """Kill all servers, and remove their directories."""
        for machine in (*self.machines, *self.left_behind):
            machine.kill()
            if os.path.ismount(machine.directory):
                subprocess.run(["umount", "--lazy", machine.directory], check=True)
        for directory in self.directory.glob("*[0-9]"):  # Also those of machines that have failed to join.
            shutil.rmtree(directory, ignore_errors=True)
        (self.directory / "clocks").unlink(missing_ok=True)
        self.machines, self.left_behind = [], []

    def save_image(self) -> None:
        """Copy the new cluster's files as a power cut would leave them. Starting those is cheaper than founding."""
        for machine in self.machines:
            machine.send(signal.SIGSTOP)
        subprocess.run(["cp", "-a", self.directory, self.image], check=True)
        for machine in self.machines:
            machine.send(signal.SIGCONT)

    def start_image(self) -> None:
        subprocess.run(["cp", "-aT", self.image, self.directory], check=True)
        self.machines = [self.machine(int(each.name)) for each in sorted(self.image.glob("[0-9]"))]
        for machine in self.machines:
            machine.launch()

    def check_processes(self) -> None:
        """Check that no member and no mount has ended by itself."""
        for machine in self.machines:
            if machine.process is not None and machine.process.poll() is not None:
                raise Broken(f"server {machine.directory.name} of {self.name} has ended: {machine.complaints()}")
        if self.mount is not None and self.mount.process.poll() is not None:
            raise Broken(f"the mount of {self.name} has ended: {self.mount.errors()[-3000:]}")

    def check_logs(self) -> None:
        for log in self.directory.glob("*[0-9]/server-*/server.log"):
            text = log.read_text()
            require("Traceback" not in text, f"{log} has a traceback: {text[text.find('Traceback') :][:3000]}")


def found(sizes: dict[DeployedCluster, int], token_file: Path, *, keeps_authority: bool = False) -> None:
    """Start new clusters with these numbers of servers. Programs run side by side, as each waits for a second."""
    for cluster, size in sizes.items():
        cluster.directory.mkdir(exist_ok=True)
        cluster.machines = [cluster.machine(number + 1) for number in range(size)]
        cluster.machines[0].launch("init", *cluster.machines[0].place, "--admin-token-file", token_file)
        shutil.copy(token_file, cluster.directory / "admin.token")
    tokens = {cluster: _start_first_server(cluster, keeps_authority) for cluster in sizes}
    others = [(machine, cluster) for cluster in sizes for machine in cluster.machines[1:]]
    for machine, cluster in others:
        await_servers(cluster.machines[:1])
        machine.launch("join", "--encrypted-disks", tokens[cluster], *machine.place)
    for machine, cluster in others:
        if machine.process.wait(PATIENCE_SECONDS):  # A busy server can miss the short timeout of join.
            machine.launch("join", "--encrypted-disks", tokens[cluster], *machine.place)
        machine.finish()
        machine.launch()
    for cluster in sizes:
        await_servers(cluster.machines)


def _start_first_server(cluster: DeployedCluster, keeps_authority: bool) -> str:
    first = cluster.machines[0]
    join_token = re.search(r"join token: (\S+)", first.finish())[1]
    for name in ("ca.pem", "ca.key"):
        ours, theirs = cluster.directory / name, first.directory / name
        shutil.copy(*((ours, theirs) if keeps_authority else (theirs, ours)))
    first.configure(**settings_of(cluster.name))
    first.launch()
    return join_token


def await_servers(members: Iterable[Machine]) -> None:
    """Wait until these are the members, all have a vote, and the running ones have caught up."""
    members = [*members]
    wanted = sorted((each.address, True, True) for each in members)

    goal_index = None

    def look() -> bool:
        nonlocal goal_index
        statuses = [each.status() for each in members if each.serves]
        for status in statuses:
            require(status.get("leader"), "a server has no leader")
            found = sorted((each["client"], each["voter"], each["wanted"]) for each in status["servers"])
            require(found == wanted, f"the members with their votes are {found}, but should be {wanted}")
            require(status["cluster_version"] == status["supported_version"], "the cluster version is old")
            require(not status["content"]["missing_bytes"] and not status["may_have_forgotten"], "data is missing")
        require(any(each["role"] == "leader" for each in statuses), "there is no leader")
        goal_index = goal_index or max(each["last_index"] for each in statuses if each["role"] == "leader")
        return all(each["applied_index"] >= max(goal_index, each["members_index"]) for each in statuses)

    eventually(look, "the servers don't settle")
