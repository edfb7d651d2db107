"""One run of a simulated cluster, with its clients, faults and checks.

A run has two phases. During the first, faults happen; the cluster may be slow, but never wrong. Then all faults end,
and the cluster has to recover (:mod:`lab.simulation.recovery`). In the end, a backup of the cluster is
restored (:mod:`lab.simulation.backup`), and some runs go on over bad links
(:mod:`lab.simulation.bad_links`). Runs with protected versions also follow them through weeks of wrong
clocks (:mod:`lab.simulation.protection_periods`). Some runs also fill the disks of a new cluster, and keep
them full (:mod:`lab.simulation.full_disks`), or let a minority of a new cluster fail for a long time
(:mod:`lab.simulation.minority`).
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from itertools import cycle
from typing import ClassVar
from unittest.mock import patch

from fileserver.client.undo.planning import UndoPlan
from fileserver.model.content.blobs import BLOCK_BYTES
from fileserver.server.resources import compactor, reclaimer, sealing
from fileserver.server.service.uploads import staging
from fileserver.store.commands import changes, compaction, kept_handlers
from fileserver.store.tables import purges, staging_table
from fileserver.store.tables.history import name_index
from fileserver.store.tables.kept import protection, rule_table, version_table
from lab.simulation import full_disks, minority
from lab.simulation.backup import check_backup
from lab.simulation.bad_links import check_bad_links
from lab.simulation.checks import kept, purging
from lab.simulation.checks.model import IDLE_SECONDS
from lab.simulation.checks.multipart import ABANDONED_SECONDS
from lab.simulation.checks.protection import DEFAULT_DAY_US
from lab.simulation.clients.careless_client import CarelessClient
from lab.simulation.clients.keeping_client import KeepingClient
from lab.simulation.clients.keyed_client import KeyedClient
from lab.simulation.clients.line_client import SimulatedClient
from lab.simulation.clients.memcached_client import MemcachedClient
from lab.simulation.clients.protecting_client import ProtectingClient
from lab.simulation.clients.publishing_client import PublishingClient
from lab.simulation.clients.racing_client import RacingClient
from lab.simulation.clients.stray_client import StrayClient
from lab.simulation.clients.uploading_client import UploadingClient
from lab.simulation.clients.users import Operator, UserClient
from lab.simulation.clients.verifying_client import VerifyingClient
from lab.simulation.clients.watching_client import WatchingClient
from lab.simulation.cluster.faults import FaultInjector
from lab.simulation.cluster.network import SimulatedNetwork
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.options import FaultKind, Load, RunOptions
from lab.simulation.programs.followers import MirroringProgram, ObservingProgram, WatchingProgram
from lab.simulation.programs.locks import LockingProgram, PlainLockingProgram
from lab.simulation.programs.mounts import MountingProgram
from lab.simulation.programs.program import Program
from lab.simulation.programs.requests import RequestingProgram
from lab.simulation.programs.services import ServiceProgram
from lab.simulation.programs.standby import StandbyProgram
from lab.simulation.programs.undoing import UndoingProgram
from lab.simulation.programs.updates import UpdatingProgram
from lab.simulation.programs.webhooks import WebhookProgram
from lab.simulation.protection_periods import check_protection_periods
from lab.simulation.recovery import AnyClient, check_recovery
from lab.simulation.runs import settings
from lab.simulation.watcher import Watcher
from raftnode.network.inflow import Inflow
from raftnode.node import entry_gate

WINDOW_BYTES = 150_000
"""What compaction rewrites at once: enough for a blob, and less than most large files."""


@contextmanager
def _tiny_batches() -> Iterator[None]:
    """Let a few versions fill a purge, and a few deleted bytes be worth forgetting."""
    with ExitStack() as patches:
        for module in (kept_handlers, version_table, kept, purging):
            patches.enter_context(patch.object(module, "PURGED_AT_ONCE", 3))
        patches.enter_context(patch.object(reclaimer, "SMALL_BYTES_MIN", 1))
        yield


class Simulation:
    """See the module's docstring."""

    network_class: ClassVar[type[SimulatedNetwork]] = SimulatedNetwork
    faults_class: ClassVar[type[FaultInjector]] = FaultInjector

    def __init__(
        self,
        seed: int,
        options: RunOptions | None = None,
        load: Load | None = None,
        watcher: Watcher | None = None,
        server_class: type[SimulatedServer] = SimulatedServer,
    ) -> None:
        """Draw from the seed whatever isn't given."""
        drawn = settings.draw(seed)
        self.environment = Environment(
            seed, options or drawn.options, load or drawn.load, watcher or Watcher(), self._deliver, self.network_class
        )
        self.loop = self.environment.loop
        self.network = self.environment.network
        self.network.on_background_data = self._note_inflow
        self.network.on_connected = self._note_connection
        self.network.on_reset = self._note_reset
        self.consistency = self.environment.consistency
        self.servers: dict[int, SimulatedServer] = {}
        for server_id in range(1, self.environment.options.servers + 1):
            self.servers[server_id] = server_class(self.environment, server_id, self.servers, self._restart)
        load = self.environment.load
        self.clients: list[AnyClient] = [
            # Every other client gives its name, unless that would mean nothing.
            SimulatedClient(
                self.environment, self.servers, number, b"" if number % 2 or load.users else b"client-%d" % number
            )
            for number in range(1, load.clients + 1)
        ]
        self.clients += [
            # The first one watches all files, and the others some.
            WatchingClient(self.environment, self.servers, number, b"" if number == 1 else b"file-1")
            for number in range(1, load.watchers + 1)
        ]
        self.clients += [RacingClient(self.environment, self.servers, number) for number in range(load.racers)]
        self.clients += [KeyedClient(self.environment, self.servers, number) for number in range(load.keyed)]
        self.clients += [UserClient(self.environment, self.servers, user) for user in range(load.users)]
        if load.users:
            self.clients.append(Operator(self.environment, self.servers, load.users))
        for kind, name, count in (
            (MemcachedClient, "memcached", load.memcached),
            (CarelessClient, "careless", load.careless),
            (VerifyingClient, "verifier", load.verifiers),
            (UploadingClient, "uploader", load.uploaders),
            (KeepingClient, "keeper", load.keepers),
            (ProtectingClient, "protector", load.protectors if load.keepers else 0),
            (PublishingClient, "publisher", load.publishers),
        ):
            self.clients += [kind(self.environment, self.servers, f"{name}-{number}") for number in range(count)]
        if self.environment.options.old_majority and FaultKind.RECOVERY in self.environment.options.faults:
            self.clients.append(StrayClient(self.environment, self.servers))
        self.programs: list[Program] = [
            kind(self.environment, self.servers, number)
            for kinds, count in (
                ((RequestingProgram,), load.programs),
                ((LockingProgram, LockingProgram, PlainLockingProgram), load.lockers),
                ((ObservingProgram,), min(load.lockers, 1)),
                ((MirroringProgram, WatchingProgram), load.followers),
                ((MountingProgram,), load.mounts),
                ((StandbyProgram,), load.standbys),
                ((UpdatingProgram,), load.updaters),
                ((ServiceProgram,), load.services),
                ((UndoingProgram,), load.undoers),
                ((WebhookProgram,), 0 if load.users else load.webhooks),
            )
            for number, kind in zip(range(count), cycle(kinds))
        ]
        self.clients += self.programs
        self.faults = self.faults_class(self.environment, self.servers)
        self.recovery_us = 0
        """How long after the end of all faults the last server worked again."""

    def run(self, duration_us: int) -> None:
        """Run both phases, the first for ``duration_us``.

        Raises:
            Violation, InvariantViolation: a promise was broken.
        """
        # No setting, since all replicas must agree on it, and so must the tools that replay their logs.
        with (
            patch.object(changes, "ABANDONED_SECONDS", ABANDONED_SECONDS),
            patch.object(compaction, "MEMORY_BYTES_MAX", 4000),  # A patch or two make a file due.
            patch.multiple(compaction, WASTE_BYTES_MIN=1000, WINDOW_BYTES=WINDOW_BYTES),
            patch.object(compactor, "WINDOW_BYTES", WINDOW_BYTES),
            patch.object(version_table, "DELTAS_MAX", 3),
            patch.object(changes, "LOOSE_PARTS_BYTES_MAX", 0 if self.environment.load.medium else 1 << 30),
            patch.object(sealing, "POLLS_UNCHANGED", 10),
            patch.multiple(purges, STEP_COST=100, DEFERRED_US=3_000_000),
            patch.object(name_index, "CHUNK_CHANGES", 32),
            patch.object(staging_table, "IDLE_SECONDS", IDLE_SECONDS),
            patch.object(protection, "DAY_US", DEFAULT_DAY_US),
            # The model knows all gaps exactly.
            patch.multiple(rule_table, GAPS_MAX=1 << 30, NAMES_WITH_GAPS_MAX=1 << 30),
            # Simulated files have only a few blobs.
            patch.multiple(staging, RECHECKED_BLOBS=2, TRAVELLING_BYTES_MAX=3 * BLOCK_BYTES),
            patch.object(entry_gate, "LOOKAHEAD", 2),
            patch.object(logging.getLogger("fileserver.client"), "disabled", new=True),  # Clients log warnings.
            patch.object(UndoPlan, "log_warnings", side_effect=self._note_warnings, autospec=True),
            _tiny_batches() if self.environment.load.corner_cases else nullcontext(),
        ):
            self.start()
            self.faults.begin()
            self.loop.run_until(duration_us)
            self.heal_and_check()
            check_backup(next(server for server in self.servers.values() if server.up))
            check_bad_links(self.environment, self.servers)
            if self.environment.options.fills_disks:
                self._check_full_disks()
            if self.environment.options.fails_minority:
                self._check_minority()
        if self.environment.load.protectors:
            cluster_version = self.environment.consistency.model.cluster_version
            check_protection_periods(self.environment.seed, cluster_version)

    def _note_warnings(self, plan: UndoPlan) -> None:
        self.environment.unknown_to_undo = plan.unknown.names

    def _check_full_disks(self) -> None:
        seed = self.environment.seed
        options = full_disks.options_for(seed, released_only=self.environment.options.released_only)
        other = _WithoutRestarts(seed, options, full_disks.LOAD)
        try:
            full_disks.check_full_disks(other.environment, other.servers)
        finally:
            other.drop()

    def _check_minority(self) -> None:
        seed = self.environment.seed
        options = minority.options_for(seed, released_only=self.environment.options.released_only)
        other = _WithoutRestarts(seed, options, minority.LOAD)
        try:
            minority.check_minority(other.environment, other.servers)
        finally:
            other.drop()

    def start(self) -> None:
        """Start all servers and clients."""
        for server in self.servers.values():
            server.start()
        for client in self.clients:
            client.think()

    def heal_and_check(self) -> None:
        """End all faults, and check that the cluster recovers."""
        self.environment.tell("phase", "healed", "")
        self.faults.heal()
        for client in self.clients:
            client.hurry()
        self.recovery_us = check_recovery(self.environment, self.servers, self.clients)
        self.faults.moves.check_recorded()

    def drop(self) -> None:
        """End all servers and programs without further checks."""
        for program in self.programs:
            program.drop()
        for server in self.servers.values():
            server.drop()

    def _deliver(self, sender: int, receiver: int, message: bytes) -> bool:
        server = self.servers[receiver]
        if not server.up or server.refuses(self.servers[sender]) or self.servers[sender].refuses(server):
            return False
        if not self.faults.moves.connects(sender, receiver):
            return False
        server.receive(sender, message)
        return True

    def _note_inflow(self, sender: int, receiver: int, size_bytes: int, is_halfway: bool) -> None:
        server = self.servers[receiver]
        if server.up:
            server.node.inbox.inflows[sender].received(size_bytes, is_halfway=is_halfway)

    def _note_connection(self, sender: int, receiver: int) -> None:
        for inflow in self._inflows_between(sender, receiver):
            inflow.has_lane = True

    def _note_reset(self, sender: int, receiver: int) -> None:
        for inflow in self._inflows_between(sender, receiver):
            inflow.has_lane = False  # The next link may be one that loses messages silently.
            inflow.interrupted()

    def _inflows_between(self, sender: int, receiver: int) -> Iterator[Inflow]:
        for one, other in ((sender, receiver), (receiver, sender)):
            if self.servers[one].up:
                yield self.servers[one].node.inbox.inflows[other]

    def _restart(self, server: SimulatedServer) -> None:
        self.faults.restart(server)


class _WithoutRestarts(Simulation):
    def _restart(self, server: SimulatedServer) -> None:
        """Leave the server down until the check starts it."""
