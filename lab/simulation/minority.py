"""Checks that a minority can't stop the cluster, however long it is down or short of disk space.

A new cluster gets more small files than fit into memory, so they have to keep moving to disk. Then a minority of the
servers fails, often including the leader, and a client overwrites the files again and again. That takes no further
space, but it creates more blobs than any disk ever had room for at once.

* The majority refuses no write.
* If another server stalls for a while too, a deleted file stays in the history.
* Once the failures have ended, every server catches up and has all content.

Memory and disks are scaled down, and the trial reports them to the servers in place of the operating system.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from random import Random
from typing import Final
from unittest.mock import patch

import attrs

from fileserver.host.process.free_memory import Memory
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.resources import headroom
from fileserver.server.resources.memory_use import resident_bytes
from fileserver.server.resources.memory_watch import leaving_bytes
from lab.replies import Reply
from lab.simulation import full_disks
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.options import RunOptions
from lab.simulation.trial_client import PATIENCE_US, SECOND_US, TrialClient

FILES: Final = 400
FILE_BYTES: Final = 4096
LARGE_BYTES: Final = 150_000
PIPELINED_WRITES: Final = 10
THINK_US: Final = 150_000
ROUNDS: Final = 3
MEMORY_BYTES: Final = 2 << 20
"""Less the reserve, this holds three quarters of the files."""
DISK_BYTES: Final = 96 << 20
SMALL_DISK_FREE_BYTES: Final = 2 << 20
"""With a quarter of the disk left free, this takes a fraction of the blobs of one round."""
MEASURING_PAUSE_US: Final = 100_000
HANGING_US: Final = 24 * 3600 * SECOND_US
STALE_REPORT_US: Final = 8 * SECOND_US
"""Longer than a server trusts the report of another one."""
LOAD: Final = full_disks.LOAD


class _Failure(enum.Enum):
    """What happens to a server of the minority. Until then, all have little disk space to spare."""

    DOWN = enum.auto()
    HANGS_WITHOUT_MEMORY = enum.auto()
    """Its connections stay open, and its last message has said that its memory is full."""
    NEARLY_FULL_DISK = enum.auto()
    FULL_DISK = enum.auto()
    FULL_DISK_AND_MEMORY = enum.auto()
    """Even the space that it frees is gone, as on an ext4 that root has filled. Later its memory is full too."""


def options_for(seed: int, *, released_only: bool) -> RunOptions:
    """Draw the options of the cluster whose minority fails."""
    rng = Random(f"minority {seed}")
    return attrs.evolve(
        full_disks.options_for(seed, released_only=released_only),
        servers=rng.choice((3, 3, 5)),
        history_bytes=2 * LARGE_BYTES,
        history_changes=20,
        blobs=BlobOptions(memory_bytes=MEMORY_BYTES // 2, unsaved_bytes_max=MEMORY_BYTES // 16),
    )


def check_minority(environment: Environment, servers: Mapping[int, SimulatedServer]) -> None:
    """Start the servers of a new cluster, and let a minority of them fail for a long time.

    Raises:
        Violation: the majority refuses a write, or the minority doesn't catch up.
    """
    with patch.object(headroom, "STORE_BYTES_MIN", 0):
        _Trial(environment, list(servers.values())).run()


class _Trial:
    def __init__(self, environment: Environment, servers: list[SimulatedServer]) -> None:
        self._loop = environment.loop
        self._servers = servers
        self._rng = Random(f"failing minority {environment.seed}")
        self._client = TrialClient(environment, "after a minority has failed")
        self._failures: dict[SimulatedServer, _Failure] = {}
        self._without_memory: set[SimulatedServer] = set()
        self._contents: dict[bytes, bytes] = {}

    def run(self) -> None:
        for server in self._servers:
            server.disk.space_bytes = DISK_BYTES
            server.blob_files.has_been_full = True
            server.start()
        self._measure()
        self._client.wait(lambda: all(each.node.has_caught_up_once for each in self._servers), "no leader is elected")
        self._write_all()
        self._fail()
        self._stall_another_server()
        for _ in range(ROUNDS):
            self._write_all()
        self._heal()
        self._check_contents()

    def _measure(self) -> None:
        for server in self._servers:
            if server.up:
                self._measure_memory(server)
                disk = server.backend.disk
                disk.size_bytes = server.disk.space_bytes or 0
                disk.free_bytes = max(disk.size_bytes - server.disk.used_bytes(), 0)
        self._loop.after(MEASURING_PAUSE_US, self._measure)

    def _measure_memory(self, server: SimulatedServer) -> None:
        files_bytes = resident_bytes(server.store, has_disk=True)
        content_bytes = leaving_bytes(server.blobs)
        free_bytes = MEMORY_BYTES - files_bytes - content_bytes
        if server in self._without_memory:
            free_bytes -= MEMORY_BYTES
        server.backend.memory.update(Memory(free_bytes, MEMORY_BYTES), files_bytes, content_bytes)

    # The phases

    def _fail(self) -> None:
        victims = self._rng.sample(self._servers, len(self._servers) // 2)
        if self._rng.random() < 0.5:
            leader = next(server for server in self._servers if server.is_leader)
            victims = [leader, *(server for server in victims[1:] if server is not leader)]
        for server in victims:
            server.disk.space_bytes = server.disk.used_bytes() * 4 // 3 + SMALL_DISK_FREE_BYTES
        self._write_all()  # Their reports are now about to run out.
        for server in victims:
            self._failures[server] = self._rng.choice(list(_Failure))
            self._bring_about(self._failures[server], server)
        self._client.pause(STALE_REPORT_US)

    def _bring_about(self, failure: _Failure, server: SimulatedServer) -> None:
        match failure:
            case _Failure.DOWN:
                server.crash("for a long time", power_cut=False)
            case _Failure.HANGS_WITHOUT_MEMORY:
                self._without_memory.add(server)
                self._client.pause(SECOND_US)
                server.pause(HANGING_US)
            case _Failure.NEARLY_FULL_DISK:
                server.disk.space_bytes = server.disk.used_bytes() * 5 // 4
            case _Failure.FULL_DISK:
                server.disk.space_bytes = server.disk.used_bytes()
            case _Failure.FULL_DISK_AND_MEMORY:
                server.disk.space_bytes = 1

    def _stall_another_server(self) -> None:
        server, stalling = self._rng.sample([each for each in self._servers if self._is_healthy(each)], 2)
        content = self._rng.randbytes(LARGE_BYTES)
        written = self._change(server, b"write large %d\r\n%b\r\n" % (LARGE_BYTES, content))
        self._client.pause(SECOND_US)
        self._change(server, b"delete large\r\n")
        stalling.pause(STALE_REPORT_US)
        self._client.pause(STALE_REPORT_US + full_disks.RECLAIMING_US)
        (reply,) = self._client.ask(server, b"read large %b\r\n" % written.fields[0])
        if reply.content != content:
            raise Violation(f"a deleted file gets {reply.line!r} after a stall, with {self._describe()}")

    def _change(self, server: SimulatedServer, *requests: bytes) -> Reply:
        """Pipeline changes that must all succeed, and return the last reply."""
        replies = self._client.ask(server, *requests)
        for reply in replies:
            if reply.word != b"OK":
                raise Violation(f"server {server.server_id} answers {reply.line!r}, with {self._describe()}")
        return replies[-1]

    def _write_all(self) -> None:
        for first in range(0, FILES, PIPELINED_WRITES):
            names = (b"docs/%d" % number for number in range(first, first + PIPELINED_WRITES))
            files = {name: self._rng.randbytes(FILE_BYTES) for name in names}
            writes = [b"write %b %d\r\n%b\r\n" % (name, FILE_BYTES, content) for name, content in files.items()]
            server = self._rng.choice([server for server in self._servers if self._is_healthy(server)])
            self._change(server, *writes)
            self._contents |= files
            self._client.pause(THINK_US)
            self._exhaust_memory_of_full_servers()

    def _is_healthy(self, server: SimulatedServer) -> bool:
        return server.disk.space_bytes == DISK_BYTES

    def _exhaust_memory_of_full_servers(self) -> None:
        """Wait until a disk is known to be full, since a lack of memory alone does stop the cluster."""
        for server, failure in self._failures.items():
            if failure is _Failure.FULL_DISK_AND_MEMORY and server.node.disk_space.is_full:
                self._without_memory.add(server)

    def _describe(self) -> str:
        failures = [f"{failure.name} at server {server.server_id}" for server, failure in self._failures.items()]
        return " and ".join(failures) or "no failure yet"

    def _heal(self) -> None:
        self._without_memory.clear()
        for server in self._servers:
            server.disk.space_bytes = DISK_BYTES
            if server.up:
                server.resume()
            else:
                server.start()

    def _check_contents(self) -> None:
        version = max(server.store.version for server in self._servers if server.up)
        for server in self._servers:
            deadline_us = self._loop.now_us + 2 * PATIENCE_US
            while not _has_caught_up(server, version):
                if self._loop.now_us >= deadline_us:
                    raise Violation(f"server {server.server_id} doesn't catch up after {self._describe()}")
                self._client.pause(SECOND_US)
            names = self._rng.sample(sorted(self._contents), PIPELINED_WRITES)
            replies = self._client.ask(server, *(b"read %b\r\n" % name for name in names))
            if [reply.content for reply in replies] != [self._contents[name] for name in names]:
                raise Violation(f"server {server.server_id} answers {replies[0].line!r} after {self._describe()}")


def _has_caught_up(server: SimulatedServer, version: int) -> bool:
    disk_space = server.node.disk_space
    return server.up and server.store.version == version and not (disk_space.is_full or disk_space.is_incomplete)
