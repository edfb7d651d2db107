"""Faults, drawn from the seed. They may overlap, and each ends after a while.

All of them happen to real servers, and Raft has to survive them. Disks keep what was flushed, except where other
servers still have it: any file may be damaged, and whole disks may be lost or rolled back. Blobs may
rot on any number of servers. If no copy of one is left when the faults end, the operator puts its file back.
"""

from __future__ import annotations

import errno
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from random import Random

from fileserver.model.content.blobs import BlobId
from fileserver.server.backend.members import configuration_of
from lab.simulation.cluster.file_damage import damage_any_file
from lab.simulation.cluster.lost_majority import DIAL_US, keep_dialling, recover, servers_left, sound_servers
from lab.simulation.cluster.moves import Moves
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.cluster.simulated_disk import Call
from lab.simulation.environment import Environment
from lab.simulation.options import FaultKind, RunOptions
from lab.torture.network.shapes import Links, Shape, stages

SECOND_US = 1_000_000
LONGEST_OUTAGE_US = 8 * SECOND_US
OLD_MAJORITY_US = 6 * SECOND_US
"""How long it takes at least until the operator erases an old majority that has come back."""
LONGEST_PAUSE_US = 60 * SECOND_US
LONGEST_JUMP_US = 300 * SECOND_US
CLOCK_DRIFT_PPM = 100_000
SLOWEST_FLUSH_US = 5 * SECOND_US
LAST_DISK_US = 8 * SECOND_US
"""How long the only server with data stays down."""
ROOM_LEFT_BYTES = 2_000
RECONFIGURED = ("history_bytes", "max_file_bytes", "snapshot_log_bytes", "request_timeout_us")
_UNSETTLING = frozenset({FaultKind.MEMBERS, FaultKind.RECOVERY, FaultKind.MOVE, FaultKind.CONTENT_ROT})
"""With these faults, one server's log doesn't tell whether it can stand in for the others."""


class FaultInjector:
    """See the module's docstring."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer]) -> None:
        """Begin without faults."""
        self._environment = environment
        self._servers = servers
        self._rng = Random(f"faults {environment.seed}")
        self._stopped = False
        self._damaged_boots: set[tuple[int, int]] = set()
        self._kept_down: set[int] = set()
        self.moves = Moves(environment, servers)
        self.struck: Counter[str] = Counter()
        """The number of faults by kind."""
        self._strike_by: dict[FaultKind, Callable[[], str | None]] = {
            FaultKind.KILL: self._kill,
            FaultKind.POWER_CUT: self._power_cut,
            FaultKind.CRASH_IN_CALL: self._crash_in_call,
            FaultKind.KILL_ALL: self._kill_all,
            FaultKind.ROLLING_RESTART: self._rolling_restart,
            FaultKind.PARTITION: self._partition,
            FaultKind.ONE_WAY: self._one_way,
            FaultKind.PAUSE: self._pause,
            FaultKind.CLOCK_RATE: self._clock_rate,
            FaultKind.CLOCK_JUMP: self._clock_jump,
            FaultKind.FULL_DISK: self._full_disk,
            FaultKind.DISK_ERROR: self._disk_error,
            FaultKind.SLOW_DISK: self._slow_disk,
            FaultKind.ROT: self._rot,
            FaultKind.HAND_OVER: self._hand_over,
            FaultKind.LOST_DISK: self._lost_disk,
            FaultKind.MEMBERS: self._members,
            FaultKind.RECOVERY: self._recovery,
            FaultKind.SETTINGS: self._settings,
            FaultKind.CONTENT_ROT: self._content_rot,
            FaultKind.MOVE: partial(self.moves.move, self._rng),
            FaultKind.DAMAGE: self._damage,
            FaultKind.ROLLBACK: self._rollback,
            FaultKind.LAST_DISK: self._last_disk,
        }

    @property
    def faults(self) -> int:
        """The number of faults."""
        return self.struck.total()

    def begin(self) -> None:
        """Cause the next fault after a pause."""
        if not self._environment.options.faults:
            return
        pause_us = self._rng.randrange(self._environment.options.pause_between_faults_us) + 1
        self._environment.next_fault_us = self._environment.loop.now_us + pause_us
        self._environment.loop.after(pause_us, self._strike)

    def _strike(self) -> None:
        if self._stopped:
            return
        kind = self._rng.choice(self._environment.options.faults)
        what = self._strike_by[kind]()
        if what is not None:
            self.struck[kind.value] += 1
            self._environment.tell("fault", kind.value, what)
        self.begin()

    def heal(self) -> None:
        """End all faults. Servers with damaged disks stay down."""
        self._stopped = True
        self._kept_down.clear()
        self._environment.network.cut_exactly(frozenset())
        self._environment.network.calm()
        for server in self._servers.values():
            self._replace_old_files(server)
            server.disk.space_bytes = None
            server.disk.heal()
            server.disk.crash_at_call = None
            server.disk.flush_us_min = 100
            server.disk.flush_us_max = 1_000
            server.resume()
            self._reconfigure(server, self._environment.options)
            if server.release != server.final_release:
                server.crash("upgraded", power_cut=False)
                server.release = server.final_release
            self._start(server)
        self._restore_lost_blobs()
        if {FaultKind.MEMBERS, FaultKind.RECOVERY} & {*self._environment.options.faults}:
            self._restore_members()

    # Victims and durations

    def _some(self) -> SimulatedServer | None:
        """Return a running server, often the leader."""
        up = [server for server in self._servers.values() if server.up]
        leaders = [server for server in up if server.is_leader]
        if leaders and self._rng.random() < 0.4:
            return self._rng.choice(leaders)
        return self._rng.choice(up) if up else None

    def _leader(self) -> SimulatedServer | None:
        """Return a server of the latest cluster that believes that it leads."""
        return next((server for server in self._servers.values() if server.is_leader and not server.is_abandoned), None)

    def _while_us(self, longest_us: int = LONGEST_OUTAGE_US) -> int:
        """Draw a duration, more often a short one."""
        return int(longest_us * self._rng.random() ** 3) + 1_000

    def _start_later(self, server: SimulatedServer) -> None:
        self._environment.loop.after(self._while_us(), lambda: self._start(server))

    def _start(self, server: SimulatedServer) -> None:
        if server.server_id in self._kept_down:
            return
        if not server.up and server.retired is None and not server.has_left:
            server.start()

    def restart(self, server: SimulatedServer) -> None:
        """Restart a server that has ended."""
        if not self._stopped:
            self._start_later(server)
        else:
            self._environment.loop.after(SECOND_US, lambda: self._start(server))

    # Ends of servers

    def _kill(self) -> str | None:
        server = self._some()
        if server is None:
            return None
        server.crash("killed", power_cut=False)
        return f"server {server.server_id}"

    def _power_cut(self) -> str | None:
        server = self._some()
        if server is None:
            return None
        server.crash("power cut", power_cut=True)
        return f"server {server.server_id}"

    def _crash_in_call(self) -> str | None:
        server = self._some()
        if server is None:
            return None
        server.disk.crash_at_call = server.disk.call_count + self._rng.randint(1, 12)
        return f"server {server.server_id}, at call {server.disk.crash_at_call}"

    def _kill_all(self) -> str | None:
        power_cut = self._rng.random() < 0.5
        for server in self._servers.values():
            server.crash("all end", power_cut=power_cut)
        return "power cut" if power_cut else "killed"

    def _rolling_restart(self) -> str | None:
        when_us = 0
        for server in self._servers.values():
            self._environment.loop.after(when_us, lambda server=server: self._stop_cleanly(server))  # type: ignore[misc]
            when_us += self._while_us(2 * SECOND_US)
        return f"over {when_us / SECOND_US:.1f} s"

    def _stop_cleanly(self, server: SimulatedServer) -> None:
        if server.up and not self._stopped:
            server.stop()

    # Settings

    def _settings(self) -> str | None:
        environment = self._environment
        servers = list(self._servers.values())
        options = environment.options.reconfigured(self._rng, has_large_state=environment.load.has_large_state)
        environment.consistency.past.limits_vary |= options.history_bytes != environment.options.history_bytes
        environment.consistency.max_file_bytes.add(options.max_file_bytes)
        chosen = self._rng.choice((servers, [self._rng.choice(servers)]))
        lasts_us = self._while_us(4 * LONGEST_OUTAGE_US)
        for server in chosen:
            environment.loop.after(lasts_us, partial(self._reconfigure, server, environment.options))
            self._reconfigure(server, options)
        values = ", ".join(f"{name} {getattr(options, name)}" for name in RECONFIGURED)
        return f"servers {[server.server_id for server in chosen]} for {lasts_us / SECOND_US:.1f} s: {values}"

    def _reconfigure(self, server: SimulatedServer, options: RunOptions) -> None:
        if server.options != options:
            server.options = options
            if server.up:
                server.stop()

    # The network

    def _partition(self) -> str | None:
        return self._cut_by(self._rng.choice([shape for shape in Shape if "one-way" not in shape.value]))

    def _one_way(self) -> str | None:
        return self._cut_by(self._rng.choice([shape for shape in Shape if "one-way" in shape.value]))

    def _cut_by(self, shape: Shape) -> str | None:
        servers = list(self._servers)
        if len(servers) < 3:
            return None
        self._rng.shuffle(servers)
        leader = next((server.server_id for server in self._servers.values() if server.is_leader), None)
        if leader is not None and self._rng.random() < 0.5:
            servers.remove(leader)
            servers.insert(0, leader)
        total_us = self._while_us() * 2
        parts = stages(shape, len(servers), self._rng)
        for number, part in enumerate((*parts, frozenset[tuple[int, int]]())):
            links = frozenset((servers[source], servers[to]) for source, to in part)
            self._environment.loop.after(number * total_us // len(parts), lambda links=links: self._cut_exactly(links))  # type: ignore[misc]
        return f"{shape.value} of {servers} for {total_us / SECOND_US:.1f} s"

    def _cut_exactly(self, links: Links) -> None:
        """Cut these links instead of those of an earlier partition."""
        if not self._stopped:
            self._environment.network.cut_exactly(links)

    def _hand_over(self) -> str | None:
        leader = next((server for server in self._servers.values() if server.is_leader), None)
        if leader is None:
            return None
        leader.soon(lambda: leader.runtime.start(lambda: leader.node.hand_over(1.0)))
        return f"server {leader.server_id}"

    # The members

    def _members(self) -> str | None:
        """Change the members to some of the servers. Those that have left before return with their old disks."""
        leader = self._leader()
        sound = [server for server in self._servers.values() if server.retired is None and not self._is_unsure(server)]
        if leader is None or not sound:
            return None
        chosen = self._rng.sample(sound, self._rng.randint(1, len(sound)))
        if self._change_members(leader, chosen) is not None:
            return None
        for server in chosen:
            server.has_left = False
            self._start(server)
        return f"servers {sorted(server.server_id for server in chosen)}"

    def _change_members(self, leader: SimulatedServer, voters: list[SimulatedServer]) -> str | None:
        """Ask the leader for these voters; return why it refuses."""
        config = self._environment.config
        target = configuration_of(config.server(server.server_id) for server in voters)
        return leader.node.change_members(target)

    def _restore_members(self) -> None:
        """Make all servers members again, apart from those that are down for good."""
        wanted = [server for server in self._servers.values() if server.retired is None]
        leader = next((server for server in wanted if server.is_leader), None)
        if leader is not None:
            present = leader.node.raft.configuration
            is_complete = present.is_settled and present.voters == {server.server_id for server in wanted}
            is_deposed = any(it.up and it.node.raft.current_term > leader.node.raft.current_term for it in wanted)
            if is_complete and not is_deposed and not any(server.has_left for server in wanted):
                return
            self._change_members(leader, wanted)
        for server in wanted:
            server.has_left = False
            self._start(server)
        self._environment.loop.after(SECOND_US // 10, self._restore_members)

    # A majority is lost for good

    def _recovery(self) -> str | None:
        left = servers_left(self._environment, self._servers, self._rng)
        if not left:
            return None
        survivor = self._servers[self._rng.choice(sorted(left))]
        has_returned = self._environment.options.old_majority
        with_files = {*sound_servers(self._servers)} if has_returned else left
        power_cut = self._rng.random() < 0.5
        for server in self._servers.values():
            server.crash("a majority is lost", power_cut=power_cut)
        self._environment.network.hang_up_all()
        recover(self._environment, survivor, self._rng)
        for server in self._servers.values():
            if server.server_id not in with_files:
                server.exchange_disk()
            elif server is not survivor:
                noticed_us = self._while_us() + OLD_MAJORITY_US * has_returned
                self._environment.loop.after(noticed_us, partial(self._replace_old_files, server))
            self._start_later(server)
        self._environment.loop.after(self._while_us(), self._add_members)
        if has_returned:
            self._environment.loop.after(DIAL_US, partial(keep_dialling, self._environment, self._servers))
        what = f"only {sorted(left)} are left, and server {survivor.server_id} begins a new cluster"
        return f"{what}; {sorted(with_files - left)} come back" if has_returned else what

    def _replace_old_files(self, server: SimulatedServer) -> None:
        """Let a server that can't rejoin with its old files start without them."""
        if server.has_old_files:
            server.crash("its old files are moved away", power_cut=False)
            if server.is_abandoned:  # Its messages would pass for those of an erased server.
                self._environment.network.hang_up(server.server_id, server.calls_done_us)
            server.exchange_disk()
            self._start_later(server)

    def _add_members(self) -> None:
        """Add all servers to the new cluster. Those with old files can't join before these are moved away."""
        if self._stopped:
            return
        leader = self._leader()
        adds_all = self._rng.random() < 0.5
        sound = [server for server in self._servers.values() if server.retired is None and not server.has_rot]
        joining = [server for server in sound if adds_all or not server.has_old_files]
        if leader is None or self._change_members(leader, joining) is not None:
            self._environment.loop.after(self._while_us(), self._add_members)
            return
        for server in joining:
            server.has_left = False
            self._start_later(server)

    # What the cluster can bear

    def _is_unsure(self, server: SimulatedServer) -> bool:
        """Return whether a server may not come back with all that it had."""
        return server.has_rot or server.has_old_files or (server.up and server.node.raft.may_have_forgotten)

    def _can_lose(self, server: SimulatedServer, lost: set[int]) -> bool:
        """Return whether the cluster works without a server and those lost, with any members that a server knows of.

        If they are changing, it must work with those to come, too.
        """
        left = self._servers.keys() - lost - {server.server_id}
        known = self._environment.cluster.durability.configurations()
        return all(members.is_quorum(left) and members.joint().is_quorum(left) for members in known)

    # Time

    def _pause(self) -> str | None:
        server = self._some()
        if server is None:
            return None
        duration_us = self._while_us(LONGEST_PAUSE_US)
        server.pause(duration_us)
        return f"server {server.server_id} for {duration_us / SECOND_US:.1f} s"

    def _clock_rate(self) -> str | None:
        server = self._rng.choice(list(self._servers.values()))
        rate_ppm = SECOND_US + self._rng.randint(-CLOCK_DRIFT_PPM, CLOCK_DRIFT_PPM)
        self._environment.clocks.set_rate(server.clock, rate_ppm)
        self._environment.consistency.distrust_clocks()
        return f"server {server.server_id}: {rate_ppm / 10_000:.1f} %"

    def _clock_jump(self) -> str | None:
        server = self._rng.choice(list(self._servers.values()))
        ahead_us = self._while_us(LONGEST_JUMP_US)
        self._environment.clocks.jump(server.clock, ahead_us)
        self._environment.consistency.distrust_clocks()
        return f"server {server.server_id}: {ahead_us / SECOND_US:.1f} s ahead"

    # Disks

    def _full_disk(self) -> str | None:
        server = self._some()
        if server is None:
            return None
        disk = server.disk
        disk.space_bytes = disk.used_bytes() + self._rng.randrange(ROOM_LEFT_BYTES)
        server.blob_files.has_been_full = True

        def empty() -> None:
            disk.space_bytes = None

        self._environment.loop.after(self._while_us(), empty)
        return f"server {server.server_id}"

    def _disk_error(self) -> str | None:
        server = self._some()
        if server is None:
            return None
        call = self._rng.choice((Call.WRITE, Call.FLUSH, Call.FLUSH_DIRECTORY, Call.RENAME))
        server.disk.fail(call, errno.EIO, skip=self._rng.randrange(4))
        return f"server {server.server_id}: {call.name.lower()}"

    def _slow_disk(self) -> str | None:
        server = self._some()
        if server is None:
            return None
        disk = server.disk
        disk.flush_us_max = 1_000 + self._while_us(SLOWEST_FLUSH_US)
        disk.flush_us_min = disk.flush_us_max // 2

        def recover() -> None:
            disk.flush_us_min = 100
            disk.flush_us_max = 1_000

        self._environment.loop.after(self._while_us(), recover)
        return f"server {server.server_id}: up to {disk.flush_us_max / 1_000:.0f} ms"

    def _rot(self) -> str | None:
        """Flip a bit in an old record or a snapshot, on a minority of servers.

        The last records are left alone: a server can't tell a damaged last record from one that a power cut left
        unfinished.
        """
        victims = [server for server in self._servers.values() if self._may_rot(server)]
        if not victims:
            return None
        server = self._rng.choice(victims)
        old_files = server.old_bytes()
        if not old_files:
            return None
        path, size = self._rng.choice(old_files)
        offset = self._rng.randrange(size)
        server.has_rot = True
        server.disk.damage(path, offset, 1 << self._rng.randrange(8))
        return f"server {server.server_id}: {path.name} at {offset}"

    def _damage(self) -> str | None:
        """Damage one file on a minority of servers, while the server runs or after it has ended."""
        victims = [server for server in self._servers.values() if self._may_damage(server)]
        if not victims:
            return None
        server = self._rng.choice(victims)
        state = self._rng.choice(("running", "stopped", "crashed"))
        if state == "stopped":
            server.stop()
        else:
            server.record_log_end()  # Damage to the last second before a crash may pass for a torn write.
        if state == "crashed":
            server.crash("ended before its files are damaged", power_cut=self._rng.random() < 0.5)
        server.has_rot = True
        self._damaged_boots.add((server.server_id, server.boots))
        return f"server {server.server_id}, {state}: {damage_any_file(server.disk, server.directory, self._rng)}"

    def _may_damage(self, server: SimulatedServer) -> bool:
        """Return whether a server can notice damage. It can't if its log and the record of the end are both lost."""
        if not self._may_rot(server) or server.node.raft.may_have_forgotten:
            return False
        return (server.server_id, server.boots) not in self._damaged_boots and server.disk.is_reliable

    def _content_rot(self) -> str | None:
        victims = self._rng.choices(list(self._servers.values()), k=self._rng.randint(1, 6))
        done = [f"server {it.server_id}: {what}" for it in victims if (what := it.blob_files.damage(self._rng))]
        return ", ".join(done) or None

    def _restore_lost_blobs(self) -> None:
        servers = [server for server in self._servers.values() if server.retired is None]
        for server in servers:
            lost = [
                blob_id
                for blob_id in sorted(server.blob_files.excused & server.environment.consistency.blob_bytes.keys())
                if any(_may_use(it, blob_id) for it in servers)
                and not any(other.blob_files.is_intact(blob_id) and not other.has_rot for other in servers)
            ]
            if lost:
                server.crash("its blobs are restored", power_cut=False)
                for blob_id in lost:
                    server.blob_files.restore(blob_id)
                self._start(server)

    def _may_rot(self, server: SimulatedServer) -> bool:
        """Return whether the cluster works without this server, and without those whose votes may not count."""
        doomed = {
            other.server_id
            for other in self._others(server)
            if other.retired is not None or not other.up or self._is_unsure(other)
        }
        return server.up and server.retired is None and self._can_lose(server, doomed)

    def _others(self, server: SimulatedServer) -> list[SimulatedServer]:
        return [other for other in self._servers.values() if other is not server]

    def _lost_disk(self) -> str | None:
        """End a server and replace its disk, once any deposed leader has noticed that it doesn't lead."""
        server = self._some()
        if server is None or not self._may_lose_disk(server):
            return None
        server.crash("its disk is lost", power_cut=True)
        boots = server.boots

        def exchange() -> None:
            if not self._stopped and server.boots == boots and self._may_lose_disk(server):
                server.exchange_disk()
                self._environment.network.hang_up(server.server_id)
            self._start(server)

        noticed_us = 2 * self._environment.options.raft.election_timeout_us_max
        self._environment.loop.after(noticed_us + self._while_us(), exchange)
        return f"server {server.server_id}"

    def _last_disk(self) -> str | None:
        """Erase all servers but the leader. They have to wait for it, instead of founding an empty cluster."""
        leader = self._leader()
        if leader is None or not self._is_calm() or not self._has_saved_all(leader):
            return None
        for server in self._servers.values():
            server.crash("most disks are lost", power_cut=False)
        self._environment.network.hang_up_all()
        for server in self._others(leader):
            server.exchange_disk()
        self._kept_down.add(leader.server_id)
        self._environment.loop.after(LAST_DISK_US, partial(self._let_return, leader))
        return f"only server {leader.server_id} keeps its disk"

    def _let_return(self, server: SimulatedServer) -> None:
        self._kept_down.discard(server.server_id)
        self._start(server)

    def _rollback(self) -> str | None:
        """Copy the disk of a server, and put that copy back a little later."""
        server = self._some()
        if server is None or not self._is_calm():
            return None
        server.stop()
        image = server.take_image()
        self._start(server)
        raft = server.node.raft
        vote = raft.current_term, raft.voted_for

        def put_back() -> None:
            # Raft can't survive the loss of a vote, or of an entry that a majority needs.
            raft = server.node.raft
            if self._stopped or not self._is_calm() or server.is_leader or (raft.current_term, raft.voted_for) != vote:
                return
            if all(map(self._has_saved_all, self._others(server))):
                server.crash("its disk is rolled back", power_cut=False)
                server.roll_back(image)
                self._environment.network.hang_up(server.server_id)
                self._environment.tell("fault", FaultKind.ROLLBACK.value, f"server {server.server_id} is rolled back")

        self._environment.loop.after(self._while_us(), put_back)
        return f"the disk of server {server.server_id} is copied"

    def _is_calm(self) -> bool:
        """Return whether the first members all run with sound disks, and no fault will change the members."""
        if len(self._servers) < 2 or {*self._environment.options.faults} & _UNSETTLING:
            return False
        return all(server.up and not self._is_unsure(server) for server in self._servers.values())

    def _has_saved_all(self, server: SimulatedServer) -> bool:
        """Return whether a server has the latest term, and has saved the log of every other."""
        own = server.node.raft
        return own.hard_state_is_saved and all(
            other.current_term <= own.current_term
            and other.log.last_index <= own.persisted_index
            and other.log.last_term == own.log.last_term
            for other in (each.node.raft for each in self._servers.values())
        )

    def _may_lose_disk(self, server: SimulatedServer) -> bool:
        """Return whether Raft allows it: a minority at a time, and while no deposed leader is paused."""
        others = self._others(server)
        unsure = {other.server_id for other in others if not other.up or self._is_unsure(other)}
        is_any_paused = any(other.ready_us > self._environment.loop.now_us for other in others)
        return server.retired is None and not is_any_paused and self._can_lose(server, unsure)


def _may_use(server: SimulatedServer, blob_id: BlobId) -> bool:
    """Return whether a server refers to a blob, or may do so once it has replayed its log."""
    sealer = server.store.sealer
    blobs = server.cluster.blobs
    is_ahead = blob_id.number >= sealer.next_number and blobs.has_created(blob_id)
    return sealer.table.get(blob_id) is not None or blobs.is_needed(blob_id) or is_ahead
