"""A simulated cluster that is controlled by a script: only its faults and its requests happen.

Theory of operation
    :class:`SimulatedCluster` wraps a :class:`~lab.simulation.simulation.Simulation`: real servers on a
    simulated network, disks and clocks. A scenario lets time pass (`run_for`, `wait`), cuts and repairs links, crashes,
    restarts and pauses servers, sends requests, and looks at the state of servers. The simulation checks Raft's
    properties at every step, and every reply, so a scenario asserts only what is particular to it.

    `finish` ends all faults and checks that the cluster recovers (:mod:`lab.simulation.recovery`).

Invariants
    The same seed and script give the same run, so scripts must draw all random numbers from `SimulatedCluster.rng`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from random import Random
from typing import TypeAlias

import attrs

from fileserver.model.commands import Proposal, Write
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.tables.history.history import HISTORY_BYTES_DEFAULT
from lab.simulation.checks.requests import Request
from lab.simulation.cluster.faults import FaultInjector
from lab.simulation.cluster.network import LinkQuality, SimulatedNetwork
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.cluster.simulated_disk import Survival
from lab.simulation.cluster.tcp import Channel
from lab.simulation.options import Load, RunOptions
from lab.simulation.simulation import Simulation
from lab.simulation.watcher import Watcher
from lab.torture.network.shapes import Link
from raftnode.network import codec
from raftnode.sessions.replica import Results
from raftnode.sessions.submissions import Submission
from statemachine.interface.messages import RequestVote
from statemachine.interface.options import Options
from statemachine.raft import Raft
from tests.stage5_evidence.simulation.scenarios.requests import Ask, Asker, Reply, Want, nothing, write

MILLISECOND_US = 1_000
SECOND_US = 1_000_000
PATIENCE_US = 30 * SECOND_US
LEADER_WITHIN_US = 10 * SECOND_US
REPLY_WITHIN_US = 10 * SECOND_US
LOOKS_EVERY_US = 5 * MILLISECOND_US
"""How often `SimulatedCluster.wait` checks its condition."""

RAFT = Options(heartbeat_us=100_000, election_timeout_us_min=400_000, election_timeout_us_max=800_000)
NO_LOAD = Load(
    clients=0, think_us=1, patience_us=1, files=1, weights=(1, 1, 1, 1, 1, 1, 1), expires=0.0, pipelined=0.0, big=0.0
)

LetsPass: TypeAlias = Callable[[int, int, codec.PeerMessage], bool]
"""``lets_pass(sender, receiver, message)``"""


def reliable(rng: Random) -> LinkQuality:
    """Every message arrives, once, in order."""
    return LinkQuality(delay_us_max=rng.choice((500, 1_000, 5_000)))


def near(_rng: Random) -> LinkQuality:
    """All messages arrive quickly."""
    return LinkQuality(delay_us_max=300)


def unreliable(_rng: Random) -> LinkQuality:
    """A tenth of the messages is lost, some come twice, and all of them in any order within 26 ms."""
    return LinkQuality(delay_us_max=26_000, loss=0.1, repeats=0.03, in_order=False)


def far_apart(_rng: Random) -> LinkQuality:
    """Messages take so long that much can happen between two of them."""
    return LinkQuality(delay_us_max=20_000)


def reordering(_rng: Random) -> LinkQuality:
    """As unreliable, and many messages are overtaken by what was sent up to two seconds later."""
    return LinkQuality(
        delay_us_max=26_000, loss=0.1, repeats=0.03, in_order=False, long_delays=0.3, long_delay_us_max=2_200_000
    )


DrawQuality: TypeAlias = Callable[[Random], LinkQuality]


@attrs.frozen(slots=True, kw_only=True)
class Settings:
    """The options of a scenario's cluster."""

    servers: int = 3
    link_quality: DrawQuality = reliable
    snapshot_log_bytes: int = 64 << 20
    history_bytes: int = HISTORY_BYTES_DEFAULT
    raft: Options = RAFT
    request_timeout_us: int = 15 * SECOND_US
    turn_us: int = 0
    """How long a server collects messages before it handles them."""
    in_place_bytes_max: int = 1 << 20
    """Bigger saves are made in a thread."""
    load: Load = NO_LOAD
    """Clients that send requests of their own."""
    starts: bool = True
    """Whether the servers run when the script begins."""
    paper_only: bool = False
    """Demand only what the paper promises, and wait longer: the Raft is a student's."""


@attrs.define(slots=True)
class Traffic:
    """The messages between servers since `SimulatedCluster.count` was called."""

    messages: Counter[type] = attrs.field(factory=Counter)
    """By kind."""
    bytes_to: Counter[int] = attrs.field(factory=Counter)
    """By receiver."""
    sent: list[tuple[int, int, codec.PeerMessage]] = attrs.field(factory=list)
    """Sender, receiver, message."""


class ScriptedNetwork(SimulatedNetwork):
    """A network whose messages can be counted and filtered."""

    lets_pass: LetsPass | None = None
    traffic: Traffic | None = None

    def send(self, sender: int, receiver: int, message: bytes, leaves_us: int, channel: Channel = Channel.MAIN) -> None:
        """See SimulatedNetwork."""
        if self.lets_pass is not None or self.traffic is not None:
            decoded = codec.decode(message).message
            if self.traffic is not None:
                self.traffic.messages[type(decoded)] += 1
                self.traffic.bytes_to[receiver] += len(message)
                self.traffic.sent.append((sender, receiver, decoded))
            if self.lets_pass is not None and not self.lets_pass(sender, receiver, decoded):
                return
        super().send(sender, receiver, message, leaves_us, channel)


class _Hands(FaultInjector):
    """Causes no faults. A crashed server stays down until the script restarts it, or the scenario ends."""

    def restart(self, server: SimulatedServer) -> None:
        if self._stopped:
            super().restart(server)


class ScriptedSimulation(Simulation):
    """A simulation that is controlled by a script."""

    network_class = ScriptedNetwork
    faults_class = _Hands


class SimulatedCluster:
    """See the module's docstring. Servers are named by their ids, 1 to n."""

    def __init__(self, seed: int, settings: Settings, watcher: Watcher | None = None) -> None:
        """Nothing runs yet."""
        self.seed = seed
        self.rng = rng = Random(f"scenario {seed}")
        options = RunOptions(
            servers=settings.servers,
            raft=settings.raft,
            snapshot_log_bytes=settings.snapshot_log_bytes,
            request_timeout_us=settings.request_timeout_us,
            turn_us=settings.turn_us,
            in_place_bytes_max=settings.in_place_bytes_max,
            link_quality=settings.link_quality(rng),
            faults=(),
            pause_between_faults_us=1,
            notices_crashes=rng.choice((0.0, 0.5, 1.0)),
            survivals=rng.choice(((Survival.NOTHING,), (Survival.RANDOM,), tuple(Survival))),
            history_bytes=settings.history_bytes,
        )
        self.simulation = ScriptedSimulation(seed, options, settings.load, watcher)
        self.loop = self.simulation.loop
        assert isinstance(self.simulation.network, ScriptedNetwork), "the class of this simulation"
        self.network = self.simulation.network
        self.ids = list(self.simulation.servers)
        self.majority = len(self.ids) // 2 + 1
        self._away: set[int] = set()
        self._askers: list[Asker] = []
        self.paper_only = settings.paper_only
        self._patience = 6 if settings.paper_only else 1
        self._starts = settings.starts
        self._finished = False

    def begin(self) -> None:
        """Start servers and clients, unless the settings leave it to the script."""
        if self._starts:
            self.simulation.start()

    # Time

    def run_for(self, duration_us: int) -> None:
        """Let time pass."""
        self.loop.run_until(self.loop.now_us + duration_us)

    def wait(self, until: Callable[[], bool], within_us: int, what: str) -> None:
        """Let time pass until something holds, which is looked at every few milliseconds.

        Raises:
            AssertionError: it doesn't come about in that time.
        """
        within_us *= self._patience
        limit_us = self.loop.now_us + within_us
        while not until():
            assert self.loop.now_us < limit_us, f"not within {within_us / SECOND_US:g} s: {what}"
            self.run_for(LOOKS_EVERY_US)

    # Links

    def disconnect(self, *servers: int) -> None:
        """Cut each of these servers off from all others."""
        self._away.update(servers)
        self._cut_away()

    def connect(self, *servers: int) -> None:
        """Connect these servers again."""
        self._away.difference_update(servers)
        self._cut_away()

    def _cut_away(self) -> None:
        self.cut_exactly(
            (one, other) for one in self.ids for other in self.ids if one != other and self._away & {one, other}
        )

    def split(self, *groups: Collection[int]) -> None:
        """Cut all links except those within a group."""
        together = {(one, other) for group in groups for one in group for other in group}
        self.cut_exactly((one, other) for one in self.ids for other in self.ids if (one, other) not in together)

    def cut_exactly(self, links: Iterable[Link]) -> None:
        """Cut these directed links, and mend all others."""
        self.network.cut_exactly(frozenset(links))

    def mend(self) -> None:
        """Repair all links."""
        self._away.clear()
        self.cut_exactly(())

    def set_link_quality(self, link_quality: DrawQuality) -> None:
        """Change how links treat messages."""
        self.network.link_quality = link_quality(self.rng)

    def only_candidate(self, server: int | None) -> None:
        """Drop the vote requests of all other servers."""
        self.network.lets_pass = None if server is None else only_candidate(server)

    def send(self, sender: int, receiver: int, message: codec.PeerMessage) -> None:
        """Send a message from a server."""
        clock_us = self.server(sender).node.clock.now_us()
        self.network.send(sender, receiver, codec.encode(message, clock_us, 0), self.loop.now_us)

    def count(self) -> Traffic:
        """Begin to count what is sent."""
        self.network.traffic = Traffic()
        return self.network.traffic

    # Servers

    def server(self, server: int) -> SimulatedServer:
        """One of them, running or not."""
        return self.simulation.servers[server]

    @property
    def up(self) -> list[int]:
        """Those that run."""
        return [server for server in self.ids if self.server(server).up]

    @property
    def present(self) -> list[int]:
        """Those that run and aren't cut off by `disconnect`."""
        return [server for server in self.up if server not in self._away]

    def crash(self, *servers: int, power_cut: bool | None = None) -> None:
        """End servers at once, by a power cut or by kill -9; at random unless given."""
        for server in servers:
            cut = self.rng.random() < 0.5 if power_cut is None else power_cut
            self.server(server).crash("crash of the script", power_cut=cut)

    def restart(self, *servers: int) -> None:
        """Start servers again."""
        for server in servers:
            self.server(server).start()

    def pause(self, server: int, duration_us: int) -> None:
        """Pause a server as SIGSTOP does."""
        self.server(server).pause(duration_us)

    def raft(self, server: int) -> Raft:
        """Return a running server's Raft core."""
        assert self.server(server).up, f"server {server} is down"
        return self.server(server).node.raft

    def store(self, server: int) -> Store:
        """Return a running server's store."""
        assert self.server(server).up, f"server {server} is down"
        return self.server(server).store

    def applied_index(self, server: int) -> int:
        """Return a running server's applied index."""
        return self.server(server).node.replica.applied_index

    def log_terms(self, server: int) -> list[int | None]:
        """The terms of a server's log from index 1 on; None where it is compacted."""
        log = self.raft(server).log
        return [log.term_at(index) for index in range(1, log.last_index + 1)]

    def others(self, *servers: int) -> list[int]:
        """All but these."""
        return [server for server in self.ids if server not in servers]

    # Leaders

    def leader(self, among: Collection[int] | None = None) -> int | None:
        """Return the leader that a majority follows and that has committed an entry of its term, or None."""
        for server in self.up if among is None else among:
            if self.server(server).is_leader and self._is_followed(server):
                return server
        return None

    def _is_followed(self, leader: int) -> bool:
        raft = self.raft(leader)
        followers = sum(
            other.up
            and other.node.raft.leader_id == leader
            and other.node.raft.current_term == raft.current_term
            and not self.network.cut & {(other.server_id, leader), (leader, other.server_id)}
            for other in self.simulation.servers.values()
        )
        return followers >= self.majority and raft.committed_in_term

    def wait_for_leader(self, among: Collection[int] | None = None, within_us: int = LEADER_WITHIN_US) -> int:
        """Let time pass until one leads, of those named or of those that are there."""
        wanted = self.present if among is None else among
        self.wait(lambda: self.leader(wanted) is not None, within_us, f"a leader among {sorted(wanted)}")
        leader = self.leader(wanted)
        assert leader is not None, "waited for"
        return leader

    def nobody_leads_for(self, duration_us: int) -> None:
        """Let time pass, and check that no leader has a majority."""
        until_us = self.loop.now_us + duration_us
        while self.loop.now_us < until_us:
            self.run_for(50 * MILLISECOND_US)
            assert self.leader() is None, f"server {self.leader()} leads without a majority"

    def wait_until_equal(self, among: Collection[int] | None = None, within_us: int = 5 * SECOND_US) -> None:
        """Let time pass until these servers have the same log and have applied all of it."""
        wanted = self.up if among is None else among
        self.wait(lambda: self._are_equal(wanted), within_us, f"servers {sorted(wanted)} equal")

    def _are_equal(self, servers: Collection[int]) -> bool:
        ends = {(self.raft(each).log.last_index, self.raft(each).log.last_term) for each in servers}
        return len(ends) == 1 and all(self.applied_index(each) == self.raft(each).log.last_index for each in servers)

    # Requests

    def ask(
        self,
        server: int,
        *wants: Want,
        patience_us: int = PATIENCE_US,
        pieces: int = 1,
        done: Callable[[Ask], None] = nothing,
        reconnects: bool = False,
    ) -> Ask:
        """Send requests to a server from an idle client, without waiting for replies."""
        asker = next((each for each in self._askers if each.server.server_id == server and each.is_free), None)
        if asker is None:
            asker = Asker(self.simulation.environment, 1_000 + len(self._askers), self.server(server))
            self._askers.append(asker)
        if reconnects:
            asker.hang_up()
        return asker.ask(wants, patience_us, pieces, done)

    def finish_asks(self, *asks: Ask, within_us: int = REPLY_WITHIN_US) -> None:
        """Let time pass until these are answered, or lost."""
        within_us *= self._patience
        limit_us = self.loop.now_us + within_us
        done = self.loop.run_while(lambda: not all(ask.is_done for ask in asks), limit_us)
        assert done, f"{sum(not ask.is_done for ask in asks)} not answered within {within_us / SECOND_US:g} s"

    def get(self, server: int, *wants: Want, within_us: int = REPLY_WITHIN_US, pieces: int = 1) -> list[Reply]:
        """Send requests and wait for the replies."""
        ask = self.ask(server, *wants, pieces=pieces)
        self.finish_asks(ask, within_us=within_us)
        assert not ask.lost, f"server {server} has gone"
        return ask.replies

    def change(self, server: int, want: Want | None = None, within_us: int = REPLY_WITHIN_US) -> int:
        """Make a change, and return its version."""
        (reply,) = self.get(server, write(b"file") if want is None else want, within_us=within_us)
        assert reply.word == b"OK", f"{want}: {reply.line!r}"
        return reply.version

    def propose(self, server: int, count: int, name: bytes = b"proposed") -> None:
        """Submit writes at a server, each as an entry of its own. Writes of clients would share entries."""
        running = self.server(server)
        node = running.node

        def submit() -> None:
            for _ in range(count):
                content = b"proposed %d;" % self.rng.getrandbits(62)
                known_index = self.simulation.consistency.known_index
                request = Request(0, Write(name, content), self.loop.now_us, known_index)
                self.simulation.environment.asks(request, server)
                payload = encode_batch([Proposal(request.commands)], running.store.cluster_version)
                node.submit(Submission(payload, _ignore))

        running.soon(submit)

    # The end

    def finish(self) -> None:
        """Heal everything; all must be served, and all servers equal (`Simulation.heal_and_check`)."""
        if self._finished:
            return
        self._finished = True
        self.network.lets_pass = None
        self.network.traffic = None
        self._away.clear()
        self.simulation.clients += self._askers
        self.simulation.heal_and_check()


def only_candidate(server: int) -> LetsPass:
    """Lets pass requests for votes of that server only, and all else."""

    def lets_pass(sender: int, _receiver: int, message: codec.PeerMessage) -> bool:
        return sender == server or not isinstance(message, RequestVote)

    return lets_pass


def contents_of(replies: Sequence[Reply]) -> list[bytes]:
    """What reads have shown."""
    return [reply.content for reply in replies]


def _ignore(_results: Results) -> None:
    """Do nothing."""
