"""Checks that a full disk is never a dead end.

A new cluster gets small files, files that expire, a lock, kept versions, a multipart upload and an idempotency key.
Then its disks fill up: with uploads, with files that travel in the log, or because another program takes all space,
including whatever is freed later. They stay full while the log turns over, servers restart and leaders change.

* Reads, expiry, renewals, deletes, purges, the repeated key and changes of users and rules keep working.
* A mass delete under a rule is refused before it outgrows the allowance, and continues after a purge.
* A mass expiry under a rule can outgrow the allowance. It loses nothing, and the advice of `health` resolves it.
* Deleting files makes the cluster writable, once the other program has stopped.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Mapping
from random import Random
from typing import Final

from fileserver.model.errors import Reason
from fileserver.model.health.problems import problems_of
from fileserver.model.health.status import ServerStatus
from lab.replies import Reply
from lab.simulation.checks.requests import Violation
from lab.simulation.clients.line_client import gives_reason
from lab.simulation.cluster.network import LinkQuality
from lab.simulation.cluster.server import AS_OPERATOR, SimulatedServer
from lab.simulation.cluster.simulated_disk import Survival
from lab.simulation.environment import Environment
from lab.simulation.options import Load, RunOptions
from lab.simulation.trial_client import PATIENCE_US, SECOND_US, TrialClient
from statemachine.interface.options import Options

RETRY_US: Final = 250_000
RECLAIMING_US: Final = 12 * SECOND_US
TAKING_PAUSE_US: Final = 20_000
DISK_BYTES: Final = 20 << 20
ROUNDS: Final = 6
RENEWALS_PER_ROUND: Final = 12
RENEWAL_CHECKS: Final = 50
CHECKED_NAME_BYTES: Final = 1_000
"""The checks make a renewal as large as hundreds of plain ones, so that a few of them fill a segment."""
LONG_FOLDERS: Final = 14
LONG_FOLDER_FILES: Final = 50
"""The files with long names get a rule only on the full disks, so that removing them enlarges the snapshots."""
NEGLECTED_RENEWALS: Final = 100
REFUSALS_WHEN_FULL: Final = 8
LOAD: Final = Load(
    clients=0, think_us=1, patience_us=1, files=1, weights=(1,) * 7, expires=0, pipelined=0, big=1, medium=1, keepers=1
)
"""No client of this load runs. It only makes the servers start all their background tasks."""

_ORDER: Final = b"keyed order-17 attempt-%d append orders 2\r\n17\r\n"
_NO_ROOM: Final = b"no room on the disk"
_ADVISED_MIB: Final = re.compile(r"once (\d+) MiB are free")


class _Filling(enum.Enum):
    """What fills the disks. The value is the size of the files that are written until the cluster refuses them."""

    UPLOADS = 300_000
    LOGGED_FILES = 50_000
    ANOTHER_PROGRAM = 200_000


class _Removal(enum.Enum):
    """How the files with long names go."""

    DELETE = enum.auto()
    EXPIRY = enum.auto()
    NEGLECTED_EXPIRY = enum.auto()
    """Nobody reacts until the renewals have used up the reserve."""


def options_for(seed: int, *, released_only: bool) -> RunOptions:
    """Draw the options of the cluster whose disks fill up. Its segments and its reserve have their real sizes."""
    rng = Random(f"full disks {seed}")
    return RunOptions(
        servers=rng.choice((1, 3, 3)),
        raft=Options(heartbeat_us=100_000, election_timeout_us_min=400_000, election_timeout_us_max=800_000),
        snapshot_log_bytes=rng.choice((500_000, 64 << 20)),
        request_timeout_us=15 * SECOND_US,
        link_quality=LinkQuality(delay_us_max=1_000),
        faults=(),
        pause_between_faults_us=1,
        notices_crashes=1.0,
        survivals=tuple(Survival),
        state_checked_every=100,
        released_only=released_only,
    )


def check_full_disks(environment: Environment, servers: Mapping[int, SimulatedServer]) -> None:
    """Start the servers of a new cluster, fill their disks, and keep them full for a while.

    Raises:
        Violation: the full disks are a dead end.
    """
    _Trial(environment, list(servers.values())).run()


def _long_names(folder: int) -> list[bytes]:
    return [b"long/%02d/%0900d" % (folder, number) for number in range(LONG_FOLDER_FILES)]


class _Trial:
    def __init__(self, environment: Environment, servers: list[SimulatedServer]) -> None:
        self._loop = environment.loop
        self._servers = servers
        self._rng = Random(f"filling {environment.seed}")
        self._filling = self._rng.choice(list(_Filling))
        self._removal = self._rng.choice((None, *_Removal))
        self._is_taking_space = False
        self._is_set_up = False
        self._written = 0
        self._client = TrialClient(environment, "on a full disk")

    def run(self) -> None:
        for server in self._servers:
            server.disk.space_bytes = DISK_BYTES + self._rng.choice((0, 0, 300_000))
            server.blob_files.has_been_full = True
            server.start()
        self._store_state()
        self._is_set_up = True
        self._fill()
        for number in range(ROUNDS):
            for _ in range(RENEWALS_PER_ROUND):
                self._renew()
            self._use_full_cluster(number)
            self._disturb()
            self._try_to_write()
        if self._removal is _Removal.DELETE:
            self._delete_under_rule()
        elif self._removal is not None:
            self._expire_under_rule()
        self._change_users()
        self._is_taking_space = False
        self._delete_and_write()

    # The phases

    def _store_state(self) -> None:
        self._demand(b"keep 1 0 0 kept/\r\n")
        small_files = 2_400 if self._removal is None else self._rng.choice((100, 400))
        for folder in range(0 if self._removal is None else LONG_FOLDERS):
            writes = [self._write(name, 1_000) for name in _long_names(folder)]
            self._demand(b"begin\r\n", *writes, b"commit\r\n")
        for first in range(0, small_files, 100):
            writes = [self._write(b"small/%d" % number, 1_000) for number in range(first, first + 100)]
            self._demand(b"begin\r\n", *writes, b"commit\r\n")
        for number in range(ROUNDS):
            self._demand(self._write(b"kept/%d" % number, 100))
            self._demand(self._write(b"kept/%d" % number, 100))
            self._demand(self._write(b"session/%d" % number, 100, seconds=3_600))
        self._demand(self._write(b"lock", 10, seconds=3_600))
        self._demand(b"once uploader 1 upload-begin unfinished id\r\n")
        self._demand(b"once uploader 2 upload-part unfinished id 1 4\r\npart\r\n")
        self._demand(_ORDER % 0)
        self._demand(self._write(b"bulk/first", 900_000))

    def _fill(self) -> None:
        if self._filling is _Filling.ANOTHER_PROGRAM:
            self._is_taking_space = True
            self._take_free_space()
        refusals = 0
        while refusals < REFUSALS_WHEN_FULL:
            refusals = 0 if self._try_to_write() else refusals + 1

    def _take_free_space(self) -> None:
        if self._is_taking_space:
            for server in self._servers:
                server.disk.space_bytes = server.disk.used_bytes()
            self._loop.after(TAKING_PAUSE_US, self._take_free_space)

    def _renew(self) -> None:
        self._demand(*self._renewal())

    def _renewal(self) -> list[bytes]:
        names = (self._rng.randbytes(CHECKED_NAME_BYTES // 2).hex().encode() for _ in range(RENEWAL_CHECKS))
        checks = [b"check %b 0\r\n" % name for name in names]
        return [b"begin\r\n", *checks, b"touch lock 3600\r\n", b"commit\r\n"]

    def _use_full_cluster(self, number: int) -> None:
        self._demand(b"read small/0\r\n", words=(b"CONTENTS",))
        # The query makes the server catch up. The HTTP gateway asks the log instead.
        self._demand(b"stat orders\r\n", _ORDER % (number + 1), words=(b"RECEIPT",))
        self._demand(b"keep 1 0 %d kept/\r\n" % (10 + number))
        self._demand(b"once purger %d purge * 0 kept/%d\r\n" % (number + 1, number))
        self._demand(b"touch session/%d 1\r\n" % number, words=(b"OK", b"ERR_FILE_NOT_FOUND"))
        self._client.pause(2 * SECOND_US)
        self._demand(b"read session/%d\r\n" % number, words=(b"ERR_FILE_NOT_FOUND",))

    def _disturb(self) -> None:
        """Start the server that has missed a round. Then stop one for the next round, or restart all."""
        self._start_all()
        self._client.pause(2 * SECOND_US)
        leaders = [server for server in self._servers if server.is_leader]
        victims = self._rng.choice((leaders, [self._rng.choice(self._servers)], self._servers))
        for server in victims:
            if self._rng.random() < 0.5:
                server.stop()
            else:
                server.crash("on a full disk", power_cut=self._rng.random() < 0.5)
        if 2 * len(victims) > len(self._servers):
            self._client.pause(SECOND_US)
            self._start_all()

    def _delete_under_rule(self) -> None:
        self._start_all()
        self._demand(b"keep 1 0 0 long/\r\n")
        for folder in range(LONG_FOLDERS):
            deadline_us = self._loop.now_us + PATIENCE_US
            while (reply := self._ask(b"delete-all long/%02d/\r\n" % folder)).word != b"OK":
                if self._loop.now_us >= deadline_us:
                    raise Violation(f"deleting files under a rule gets {reply.line!r}, even after a purge")
                if gives_reason(reply, Reason.ALLOWANCE_USED_UP):
                    self._renew()
                    self._purge_long_names()
                self._client.pause(SECOND_US)
            self._demand_versions(folder)
        self._purge_long_names()

    def _expire_under_rule(self) -> None:
        self._start_all()
        self._demand(b"keep 1 0 0 long/\r\n")
        for folder in range(LONG_FOLDERS):
            self._demand(b"begin\r\n", *(b"touch %b 3\r\n" % name for name in _long_names(folder)), b"commit\r\n")
        self._client.pause(5 * SECOND_US)
        if self._removal is _Removal.NEGLECTED_EXPIRY:
            for _ in range(NEGLECTED_RENEWALS):
                if self._ask(*self._renewal()).word != b"OK":
                    break
            self._free_advised_space()
        for folder in range(LONG_FOLDERS):
            self._demand_versions(folder)
        self._purge_long_names()
        self._client.pause(RECLAIMING_US)
        for _ in range(3 * RENEWALS_PER_ROUND):
            self._renew()

    def _demand_versions(self, folder: int) -> None:
        name = self._rng.choice(_long_names(folder))
        self._demand(b"read %b\r\n" % name, words=(b"ERR_FILE_NOT_FOUND",))
        self._demand(b"versions %b\r\n" % name, words=(b"VERSIONS",))

    def _purge_long_names(self) -> None:
        for folder in range(LONG_FOLDERS):
            # One request purges a limited number of versions, which is tiny in some runs.
            while self._demand(b"purge * 1 long/%02d/\r\n" % folder).line != b"OK 0":
                pass

    def _free_advised_space(self) -> None:
        """Enlarge each disk by as much as its server asks for."""
        self._is_taking_space = False
        for server in self._servers:
            status = ServerStatus.parse(server.backend.status())
            advice = " ".join(problem.advice for problem in problems_of(status))
            if found := _ADVISED_MIB.search(advice):
                server.disk.space_bytes = server.disk.used_bytes() + (int(found[1]) << 20)
        self._client.pause(RECLAIMING_US)

    def _change_users(self) -> None:
        self._client.sign_in = AS_OPERATOR
        self._demand(b"once admin 1 add-user root 6\r\nadmin \r\n")
        self._demand(b"once admin 2 add-user guest 5\r\nread \r\n")
        self._demand(b"once admin 3 remove-user guest\r\n")

    def _delete_and_write(self) -> None:
        self._start_all()
        self._demand(b"delete-all bulk/\r\n")
        if self._filling is _Filling.ANOTHER_PROGRAM:  # It has left too little, even for the reserve.
            for server in self._servers:
                server.disk.space_bytes = max(server.disk.space_bytes or 0, DISK_BYTES)
        deadline_us = self._loop.now_us + PATIENCE_US
        while not self._try_to_write():
            if self._loop.now_us >= deadline_us:
                raise Violation(f"after {self._filling.name} filled the disks, deleting files makes no room")

    # Requests

    def _write(self, name: bytes, size_bytes: int, seconds: int = 0) -> bytes:
        return b"write %b %d %d\r\n%b\r\n" % (name, size_bytes, seconds, self._rng.randbytes(size_bytes))

    def _try_to_write(self) -> bool:
        self._written += 1
        reply = self._ask(self._write(b"bulk/%d" % self._written, self._filling.value))
        if reply.word != b"OK":
            self._client.pause(SECOND_US)
        return reply.word == b"OK"

    def _demand(self, *requests: bytes, words: tuple[bytes, ...] = (b"OK",)) -> Reply:
        """Repeat requests until the last one gets one of these replies, and return that.

        A lack of space is no excuse, except that the set-up's writes may have to wait for the first snapshot.
        """
        deadline_us = self._loop.now_us + PATIENCE_US
        while (reply := self._ask(*requests)).word not in words:
            is_refused = self._is_set_up and reply.word == b"ERR_INTERNAL" and _NO_ROOM in reply.line
            may_pass = reply.word in (b"ERR_BUSY", b"ERR_INTERNAL") and not is_refused
            if not may_pass or self._loop.now_us >= deadline_us:
                what = requests[-2:][0][:40]
                raise Violation(f"on disks that fill with {self._filling.name}, {what!r} gets {reply.line!r}")
            self._client.pause(RETRY_US)
        return reply

    def _ask(self, *requests: bytes) -> Reply:
        """Send requests to any running server, and return the last reply."""
        server = self._rng.choice([server for server in self._servers if server.up])
        return self._client.ask(server, *requests)[-1]

    # Servers

    def _start_all(self) -> None:
        for server in self._servers:
            if not server.up:
                server.start()
            if not server.up:
                raise Violation(f"server {server.server_id} doesn't start on a full disk")
