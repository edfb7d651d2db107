"""What must be true of a cluster once its faults have ended.

Every server soon works again. When clients stop, all servers come to the same state, with every acknowledged change in
it. Nothing is left in memory or on disk of requests, uploads and snapshots that are over. Every blob has an
intact file on every server.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import starmap
from typing import TypeAlias

import cbor2

from fileserver.host.blob_format import file_name
from fileserver.model.content.blobs import BlobId
from fileserver.model.content.contents import size_of
from fileserver.model.files import StoredFile, as_file, attributes_bytes
from fileserver.server.blobs.directory import DAMAGE_LIST_NAME, SCRUB_SCHEDULE_NAME
from fileserver.store.formats.snapshot_chunks import (
    CLIENTS,
    ERASED,
    NET,
    NET_CREATIONS,
    NET_HORIZON,
    PURGED,
    QUOTAS,
    RECORDS,
    RULES,
    USERS,
)
from fileserver.store.store import Store
from fileserver.store.tables.history.history import EDITED_SHARE
from fileserver.store.tables.history.slots import CHANGE_BYTES
from lab.simulation.checks.requests import Violation
from lab.simulation.clients.line_client import Probe, SimulatedClient
from lab.simulation.clients.scripted_client import ScriptedClient
from lab.simulation.clients.users import Operator
from lab.simulation.clients.watching_client import WatchingClient
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.program import Program
from raftnode.disk_tasks.scrubber import SCHEDULE_NAME
from raftnode.disk_tasks.snapshot_keeper import NO_ROOM_PAUSE_US
from raftnode.storage import reserve, reserved_inodes
from raftnode.storage.clock_file import CLOCK_NAME
from raftnode.storage.errors import EntriesGone, LogCorrupt
from raftnode.storage.log_end import LOG_END_NAME
from raftnode.storage.segments import SPARES_MAX
from raftnode.storage.storage import LOCK_NAME
from statemachine.state.election_timer import LENGTHENED_MAX

AnyClient: TypeAlias = SimulatedClient | WatchingClient | Operator | ScriptedClient | Program

RESTART_US = 2_000_000
ELECTIONS = 3
RECOVERY_US_MAX = 10_000_000
"""Every server must work again after a restart and a few elections, and within this time at most. Snapshots that have
to be sent take longer."""
INTERRUPTED_US_MAX = 60_000_000
"""How much the simulator's interruptions may add to that. An entry that never ends must still fail the run."""
ROUND_TRIP_US = 10_000
"""How long a message and its answer may take, apart from the network and the turns."""
ENTRY_BYTES = 200
"""The usual size of a log entry."""
SETTLED_US = 60_000_000
"""How long servers may take to become equal, including the time until the last file or kept version expires."""
ERASED_US = 30_000_000
DELETED_US = 5_000_000
"""How long servers may take to delete what they no longer need."""
REPAIRED_US = 15_000_000
"""How long a pass of the scrubber may take, or the pause before it."""
SNAPSHOTS_MAX = 6
"""Two, and those that a power cut or a disk error kept from being deleted: the next one that is made removes them."""
FIXED_NAMES = frozenset(
    {LOCK_NAME, DAMAGE_LIST_NAME, SCRUB_SCHEDULE_NAME, CLOCK_NAME, LOG_END_NAME, SCHEDULE_NAME, *reserve.NAMES}
)
"""A healthy server may have each of these files, however short its log is."""
RECYCLED_MAX = SPARES_MAX + 1
"""The spare segments, and the file that is prepared as the next segment."""
LOG_GROWTH_MAX = 8
"""How many times as large as a snapshot, or as the log that leads to one, the log may become."""
SEGMENTS_MAX = 6
"""How many segments there may be beyond that."""
SEGMENT_BYTES = 1 << 18
FILE_BYTES_MAX = 100
"""The size of a file in a snapshot, apart from its content, its attributes and a long name."""
ROW_BYTES_MAX = 200
"""The size of a version under a rule in a snapshot, apart from its content, its attributes and its name."""
CLIENT_BYTES_MAX = 200
"""What a snapshot has of one client, so that it can send its last change again."""
_ZEROS = bytes(4096)


def check_recovery(
    environment: Environment,
    servers: Mapping[int, SimulatedServer],
    clients: Sequence[AnyClient],
) -> int:
    """Check all of it, and return how many microseconds it took until every server worked again.

    Raises:
        Violation: something isn't as it should be.
    """
    return _Recovery(environment, servers, clients).check()


class _Recovery:
    def __init__(
        self,
        environment: Environment,
        servers: Mapping[int, SimulatedServer],
        clients: Sequence[AnyClient],
    ) -> None:
        self._environment = environment
        self._loop = environment.loop
        self._options = environment.options
        self._servers = list(servers.values())
        self._probes = [Probe(environment, server) for server in self._servers]
        self._clients: list[AnyClient] = [*clients, *self._probes]

    def check(self) -> int:
        recovery_us = self._check_servers_work()
        for client in self._clients:
            client.stopped = True
        bound_us = SETTLED_US + self._snapshot_us()
        if not self._loop.run_while(lambda: not self._is_settled(), self._loop.now_us + bound_us):
            waiting = [each for each in self._clients if not each.is_idle]
            if waiting:
                names = [each.name if isinstance(each, Program) else type(each).__name__ for each in waiting]
                raise Violation(f"{names} still wait after {bound_us / 1e6:g} s without faults: {self._describe()}")
            if self._awaits_removal():
                raise Violation(f"kept versions or ended rules are overdue: {self._describe()}")
            if due := self._due_users():
                raise Violation(f"the users {due} are overdue to expire: {self._describe()}")
            raise Violation(f"the servers were not equal within {bound_us / 1e6:g} s: {self._describe()}")
        running = [server for server in self._servers if server.up]
        for server in running:
            self._environment.consistency.check_store(server.server_id, server.node.replica.applied_index, server.store)
            if len(running) == len(self._servers) and server.store.cluster_version != server.release.number:
                raise Violation(f"server {server.server_id} uses cluster version {server.store.cluster_version}")
        self._check_blobs(running)
        self._check_leftovers(running)
        return recovery_us

    def _check_servers_work(self) -> int:
        """Wait until every server has made a change and shown it."""
        for probe in self._probes:
            probe.think()
        begun_us = self._loop.now_us
        election_us = self._options.raft.election_timeout_us_max
        bound_us = min(RESTART_US + ELECTIONS * election_us, RECOVERY_US_MAX)
        bound_us = max(bound_us, 2 * election_us)  # However long the timeouts are, the votes may be split once.
        bound_us += self._snapshot_us() + self._entries_us() + self._replay_us() + self._room_us()
        # A save that began while the disk was slow still takes as long as that. So does a message that waits for it,
        # even if its sender has restarted since.
        ends_us = [self._environment.network.last_departure_us, *(server.calls_done_us for server in self._servers)]
        bound_us += max(begun_us, *ends_us) - begun_us
        bound_us += self._lengthened_timeout_us()
        self._wait_for_probes(bound_us)
        return self._loop.now_us - begun_us

    def _wait_for_probes(self, bound_us: int) -> None:
        """Wait for a limited time, which doesn't include the simulator's own interruptions of long entries.

        Those add seconds to a command on thousands of files, and the clients may send such commands at any time.
        """
        begun_us = self._loop.now_us
        before_us = [(server, server.interrupted_us) for server in self._servers]
        until_us = begun_us + bound_us
        while not self._loop.run_while(lambda: not all(probe.is_done for probe in self._probes), until_us):
            interrupted_us = max(server.interrupted_us - earlier_us for server, earlier_us in before_us)
            allowed_us = bound_us + min(interrupted_us, INTERRUPTED_US_MAX)
            if begun_us + allowed_us == until_us:
                waiting = [probe.server.server_id for probe in self._probes if not probe.is_done]
                raise Violation(f"servers {waiting} did not work within {allowed_us / 1e6:g} s: {self._describe()}")
            until_us = begun_us + allowed_us

    def _lengthened_timeout_us(self) -> int:
        """Return what is left of an election timeout that a slow vote has lengthened during the faults."""
        slow = [server for server in self._servers if server.up and server.node.raft.votes_are_slow]
        ends_us = [each.clock.true_us(each.node.raft.election_timer.deadline_us) for each in slow]
        left_us = max([self._loop.now_us, *ends_us]) - self._loop.now_us
        return min(left_us, LENGTHENED_MAX * self._options.raft.election_timeout_us_max)

    def _snapshot_us(self) -> int:
        """Return how long it may take to send a snapshot to a server that needs one.

        The one that is in flight may be older and larger than the newest.
        """
        nodes = [server.node.raft for server in self._servers if server.up]
        snapshots = [raft.snapshot for raft in nodes]
        snapshots += [progress.snapshot for raft in nodes for progress in raft.progress.values()]
        size = max((snapshot.size for snapshot in snapshots if snapshot is not None), default=0)
        return size // self._options.raft.snapshot_chunk_bytes * self._round_trip_us

    def _room_us(self) -> int:
        """Return how long a server may wait that had no room for a snapshot, before it makes or asks for it again."""
        running = [server for server in self._servers if server.up]
        may_wait = any(it.node.raft.incoming is not None or it.storage.shortage() for it in running)
        return NO_ROOM_PAUSE_US if may_wait else 0

    def _entries_us(self) -> int:
        """Return how long it may take to send the entries that a server lacks."""
        raft = self._options.raft
        ends = [server.node.raft.log.last_index for server in self._servers if server.up]
        size = (max(ends, default=0) - min(ends, default=0)) * ENTRY_BYTES
        return size // (raft.append_bytes_max * raft.inflight_messages_max) * self._round_trip_us

    @property
    def _round_trip_us(self) -> int:
        return ROUND_TRIP_US + 2 * (self._options.turn_us + self._options.link_quality.delay_us_max)

    def _replay_us(self) -> int:
        """Return how long servers that have just started may need to apply their logs."""
        logs = [server.node.raft.log for server in self._servers if server.up]
        return max((log.last_index - log.base_index for log in logs), default=0) * self._options.apply_us

    def _is_settled(self) -> bool:
        """Return whether no client waits, and all servers that can run have applied the same log."""
        running = [server for server in self._servers if server.retired is None]
        leader = next((server for server in running if server.is_leader), None)
        if leader is None or any(not client.is_idle for client in self._clients):
            return False
        last_index = leader.node.raft.log.last_index
        return (
            all(
                server.up and server.node.replica.applied_index == last_index and not server.has_pending_changes
                for server in running
            )
            and leader.store.next_deadline_us() is None
            and not self._awaits_removal()
            and not self._due_users()
        )

    def _awaits_removal(self) -> bool:
        environment = self._environment
        return environment.consistency.model.kept.awaits_removal(environment.wall_clocks.earliest_us())

    def _due_users(self) -> list[bytes]:
        model = self._environment.consistency.model
        return model.users.due_by(min(model.passed_date_us, self._environment.wall_clocks.earliest_us()))

    def _describe(self) -> str:
        return "; ".join(f"server {server.server_id}: {_describe(server)}" for server in self._servers)

    def _check_blobs(self, servers: list[SimulatedServer]) -> None:
        """Wait until all damage is repaired. If the scrubber would take too long to find it, read everything."""
        options = self._options.blobs
        is_scrubbed = options.scrub_period_us < REPAIRED_US
        for server in () if is_scrubbed else servers:
            server.runtime.start(partial(_read_blobs, server))
        until_us = self._loop.now_us + 2 * REPAIRED_US + options.repair_pause_us
        while found := [what for server in servers if (what := _wrong_blobs(server)) is not None]:
            if self._loop.now_us >= until_us:
                raise Violation("; ".join(found))
            self._loop.run_until(self._loop.now_us + REPAIRED_US // 20)

    def _check_leftovers(self, servers: list[SimulatedServer]) -> None:
        until_us = self._loop.now_us + ERASED_US
        while late := [it for it in servers if it.store.purges.erased.get(it.server_id, 0) < it.store.purges.count]:
            if self._loop.now_us >= until_us:
                raise Violation(f"server {late[0].server_id} hasn't erased what was purged")
            self._loop.run_until(self._loop.now_us + DELETED_US // 10)
        until_us = self._loop.now_us + DELETED_US
        while found := [what for server in servers if (what := self._leftovers(server)) is not None]:
            if self._loop.now_us >= until_us:
                raise Violation("; ".join(found))
            self._loop.run_until(self._loop.now_us + DELETED_US // 10)

    def _leftovers(self, server: SimulatedServer) -> str | None:
        """Return what a server should have deleted, or None."""
        if server.service.scheduler.has_work:
            return f"the scheduler of server {server.server_id} waits for something, although all clients are done"
        stagings = server.store.stagings
        if server.service.stagings.travelling_bytes or (stagings.promised and not stagings.reservations):
            return f"server {server.server_id} still counts the blobs of uploads that have ended"
        chunks = [*server.machine.snapshot()]
        if any(server.store.stagings.staged()):
            return f"server {server.server_id} keeps an upload that nobody completes"
        clients = self._environment.consistency.model.clients
        client_bytes = sum(len(chunk) for chunk in chunks if cbor2.loads(chunk)[0] == CLIENTS)
        if client_bytes > CLIENT_BYTES_MAX * clients:
            return f"server {server.server_id} keeps {client_bytes} bytes for the numbers of {clients} clients"
        # Only the operator removes users, quotas and rules.
        lasting = CLIENTS, USERS, QUOTAS, RULES, RECORDS, PURGED, ERASED, NET, NET_CREATIONS, NET_HORIZON
        state_bytes = sum(len(chunk) for chunk in chunks if cbor2.loads(chunk)[0] not in lasting)
        needed_bytes = server.store.bytes + FILE_BYTES_MAX * (server.store.files + 1)
        needed_bytes += sum(starmap(_details_bytes, server.store.table.files.items()))
        needed_bytes += sum(staged.size + FILE_BYTES_MAX for staged in server.store.stagings.staged())
        for row in (row for table in server.store.version_tables for row in table.index.all_rows()):
            needed_bytes += ROW_BYTES_MAX + len(row.name) + attributes_bytes(row.attributes) + size_of(row.content)
        history = server.store.history
        needed_bytes += history.small_bytes + CHANGE_BYTES * (history.next_version - history.first_version + 1)
        # The lineage of a current file repeats its name.
        needed_bytes += sum(len(name) for name in history.lineages.current if name in server.store.table.files)
        needed_bytes += min(history.lineages.large_bytes, history.limit_bytes)
        needed_bytes += min(history.lineages.edited_bytes, history.limit_bytes // EDITED_SHARE)
        # Replaced content may be older than the history, and has a budget of its own.
        needed_bytes += min(history.replaced.size_bytes, history.limit_bytes + history.small_bytes)
        if state_bytes > needed_bytes:
            return f"server {server.server_id} keeps {state_bytes} bytes for files of {needed_bytes} bytes"
        names = server.disk.names(server.directory)
        # A log that was closed is filled up with zeros when it is opened again.
        sizes = {name: _filled_bytes(server.disk.content(server.directory / name)) for name in names}
        snapshots = [size for name, size in sizes.items() if name.endswith(".snap")]
        segments = sorted(size for name, size in sizes.items() if name.endswith(".seg"))
        log_bytes = sum(segments[:-1])  # The largest may be as large as the log once was.
        options = self._options
        log_bytes_max = LOG_GROWTH_MAX * max([options.snapshot_log_bytes, *snapshots])
        log_bytes_max += SEGMENTS_MAX * max(options.segment_bytes or 0, SEGMENT_BYTES)
        if server.blob_files.has_been_full:  # That may have delayed the newest snapshot for any length of time.
            log_bytes_max += _bytes_between_snapshots(server)
        varying = [name for name in names if name not in FIXED_NAMES and not name.startswith(reserved_inodes.PREFIX)]
        recycled_files = sum(name.startswith("log-") and name.endswith(".tmp") for name in varying)
        other_files = len(varying) - len(snapshots) - recycled_files
        if (
            len(snapshots) > SNAPSHOTS_MAX
            or recycled_files > RECYCLED_MAX
            or other_files > log_bytes_max // (options.segment_bytes or SEGMENT_BYTES)
            or log_bytes > log_bytes_max
        ):
            return f"server {server.server_id} keeps files that it doesn't need: {sizes}"
        return None


def _filled_bytes(content: bytearray) -> int:
    """Return the size without the zeros at the end. Comparing blocks is a hundred times as fast as ``rstrip``."""
    end = len(content)
    while content.endswith(_ZEROS, 0, end):
        end -= len(_ZEROS)
    return len(content[:end].rstrip(b"\0"))


def _bytes_between_snapshots(server: SimulatedServer) -> int:
    """Return the size of the entries that are kept in case the newest snapshot is damaged."""
    names = server.disk.names(server.directory)
    snapshots = sorted(int(name.split("-")[1]) for name in names if name.endswith(".snap"))
    newest = snapshots[-1] if snapshots else 0
    index = snapshots[-2] if len(snapshots) > 1 else 0
    size_bytes = 0
    try:
        while index < newest:
            entries = server.storage.read_entries(index + 1, newest)
            index += len(entries)
            size_bytes += sum(map(len, entries))
    except EntriesGone:
        pass  # The newest one was received.
    except LogCorrupt:
        if not server.has_rot:
            raise
        return server.storage.log_bytes  # A fault has damaged a record that the server never had to read.
    return size_bytes


def _details_bytes(name: bytes, stored: StoredFile) -> int:
    """Return what a file's attributes and a long name add to a snapshot. The attributes repeat the name."""
    file = as_file(stored)
    name_bytes = len(name) if len(name) > FILE_BYTES_MAX else 0
    return attributes_bytes(file.attributes) + name_bytes * (2 if file.attributes or file.origin else 1)


async def _read_blobs(server: SimulatedServer) -> None:
    for blob_id in server.store.sealer.table.ids():
        if (blob := server.store.sealer.table.get(blob_id)) is not None:
            await server.blobs.load_and_check(blob.whole())


def _had_last_copy(server: SimulatedServer, blob_id: BlobId) -> bool:
    """Return whether the run has damaged a blob that only this server's history needs, which is longer than others."""
    environment = server.environment
    return (
        environment.consistency.past.limits_vary
        and blob_id in environment.harmed_blobs
        and not server.cluster.blobs.is_needed(blob_id)
        and not any(other.blob_files.is_intact(blob_id) for other in server.others_up())
    )


def _wrong_blobs(server: SimulatedServer) -> str | None:
    """Return what is wrong with a server's blobs, or None. A snapshot of its state says which it should have."""
    table = server.store.sealer.table
    names = server.blob_files.names()
    who = f"server {server.server_id}"
    if not (names or table.ids()):
        return None
    restore = Store().begin_restore()
    for chunk in server.store.snapshot():
        restore.feed(chunk)
    needed = [blob.id for blob in restore.blobs]
    lacking = [blob_id for blob_id in needed if not server.blob_files.is_intact(blob_id)]
    if (
        damaged := [blob_id for blob_id in lacking if not _had_last_copy(server, blob_id)]
        or server.blobs.states.damaged
    ):
        return f"{who} hasn't repaired {[*damaged]}"
    if unneeded := {*names} - {*map(file_name, (*needed, *restore.promised))}:
        return f"{who} keeps content that it doesn't need: {sorted(unneeded)}"
    cached_bytes = sum(len(block) for blob in map(table.get, needed) if blob for block in blob.blocks.values())
    if cached_bytes > server.options.blobs.memory_bytes:
        return f"{who} has {cached_bytes} bytes of blobs in memory"
    return None


def _describe(server: SimulatedServer) -> str:
    if not server.up:
        return f"down ({server.retired})"
    raft = server.node.raft
    return (
        f"{raft.role.value} of term {raft.current_term}, applied {server.node.replica.applied_index}, "
        f"commit {raft.commit_index}, last {raft.log.last_index}"
        + (", pending changes" if server.has_pending_changes else "")
    )
