"""A simulated cluster that tells its story, and in which a test can play some of the servers itself."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import Event, HardState, Receive, Timeout
from statemachine.interface.messages import (
    AppendEntries,
    AppendEntriesResult,
    Message,
    RequestVote,
    RequestVoteResult,
)
from statemachine.interface.options import Options
from statemachine.raft import Raft
from tests.course import rules
from tests.course.mistakes import Mistake, demand
from tests.course.rules import Rule
from tests.course.story import Story, terms_as_text
from tests.stage2_statemachine.harness import MS, RaftCluster, Weather
from tests.stage2_statemachine.simulated import Disk, Server

SECOND = 1_000 * MS
OPTIONS = Options(heartbeat_us=100 * MS, snapshot_chunk_bytes=100)
PATIENCE = 30 * SECOND
"""Enough for a leader that goes back one entry with each heartbeat."""


def command_at(index: int, term: int) -> bytes:
    return b"%d.%d" % (term, index)


def disk_with(log: Sequence[int] = (), term: int = 0, voted_for: int | None = None) -> Disk:
    """Return a disk whose entries have these terms."""
    commands = [command_at(index, each) for index, each in enumerate(log, 1)]
    return Disk(HardState(max((term, *log)), voted_for), terms=[*log], entries=commands)


def terms_of(raft: Raft) -> list[int]:
    return [raft.log.term_at(index) for index in range(raft.log.first_index, raft.log.last_index + 1)]


def log_of(raft: Raft) -> str:
    return terms_as_text(terms_of(raft), raft.log.base_index)


class Stage(RaftCluster):
    """The servers that have a disk run the student's code. Messages to the others are only kept."""

    def __init__(
        self,
        story: Story,
        disks: Mapping[int, Disk],
        configuration: Configuration | None = None,
        *,
        weather: Weather | None = None,
        seed: int = 0,
    ) -> None:
        configuration = configuration or Configuration(disks)
        story.begin(len(configuration.members))
        self.story = story
        self.sent: list[tuple[int, Message]] = []
        """What the test's own servers have received, and which of them."""
        self.lets_pass: Callable[[int, int, Message], bool] = lambda _sender, _to, _message: True
        self.asleep: set[int] = set()
        """Servers whose timers don't fire."""
        self._told: dict[int, tuple[str, ...]] = {}
        super().__init__(configuration, options=OPTIONS, weather=weather, seed=seed, disks=dict(disks))

    @property
    def now_us(self) -> int:
        return self.story.now_us

    @now_us.setter
    def now_us(self, value: int) -> None:
        self.story.now_us = value

    @property
    def raft(self) -> Raft:
        """Server 1, which most tests are about."""
        return self.servers[1].raft

    # What a test does to the cluster

    def wait(self, holds: Callable[[], object], failure: str, rule: Rule | None = None) -> None:
        limit_us = self.now_us + PATIENCE
        while not holds():
            demand(self.now_us < limit_us, f"After {PATIENCE // SECOND} s, {failure}.", rule)
            self.run(MS if self.now_us < limit_us - PATIENCE + 2 * SECOND else 10 * MS)

    def make_leader(self, server: int = 1) -> None:
        """Let only one server's timers run, so that it is elected and stays the leader."""
        self.asleep = self.disks.keys() - {server}
        self.story.narrate(f"only the timers of server {server} run")
        self._schedule_turn(self.servers[server])
        self.wait(lambda: self.servers[server].raft.is_leader, f"server {server} hasn't been elected", rules.MAJORITY)

    def wake_all(self) -> None:
        self.asleep = set()
        for server in self.servers.values():
            self._schedule_turn(server)

    def wait_for_leader(self, among: Collection[int]) -> int:
        """Return the leader that all these servers follow."""

        def leaders() -> set[int | None]:
            return {self.servers[server].raft.leader_id for server in among}

        failure = f"the servers {sorted(among)} haven't agreed on a leader"
        self.wait(lambda: len(leaders()) == 1 and leaders() <= {*among}, failure, rules.AVAILABILITY)
        return leaders().pop()

    def wait_for_equal_logs(self) -> None:
        def ends() -> set[tuple[int, int]]:
            return {(server.raft.log.last_index, server.raft.log.last_term) for server in self.servers.values()}

        try:
            self.wait(lambda: len(ends()) == 1, "the logs still differ")
        except Mistake as mistake:
            logs = [f"\n    server {number}: {log_of(self.servers[number].raft)}" for number in sorted(self.servers)]
            raise Mistake(f"{mistake}{''.join(logs)}") from None

    def command(self, *commands: bytes, server: int = 1) -> int:
        """Give commands to a leader, and return the index of the last one."""
        raft = self.servers[server].raft
        demand(raft.is_leader, f"Server {server} has stopped leading for no reason.", rules.HEARTBEATS)
        before = raft.log.last_index
        self.submit(server, *commands)
        self.run(0)
        appended = raft.log.entries(before + 1, raft.log.last_index)
        is_right = appended == [*commands] and raft.log.last_term == raft.current_term
        demand(is_right, "Your leader didn't append each command once, with its current term.", rules.REPLICATION)
        return raft.log.last_index

    def submit(self, server_id: int, *entries: bytes) -> None:
        self.story.narrate(f"server {server_id} gets {len(entries)} command{'s' * (len(entries) > 1)}")
        super().submit(server_id, *entries)

    def start(self, server_id: int) -> None:
        self.story.draw("started", server_id)
        super().start(server_id)
        self._told[server_id] = state = _state(self.servers[server_id].raft)
        self.story.say(f"server {server_id}", f"starts as {state[0]}, {state[1]}")

    def crash(self, server_id: int) -> None:
        self.story.say(f"server {server_id}", "crashes")
        self.story.draw("ended", server_id, "crashed")
        super().crash(server_id)

    def separate(self, groups: Iterable[Iterable[int]]) -> None:
        together = {(a, b) for group in map(list, groups) for a in group for b in group}
        super().heal()
        self.cut = {(a, b) for a in self.disks for b in self.disks if a != b} - together
        self.story.cut(self.cut)

    def heal(self) -> None:
        super().heal()
        self.story.cut(())

    def hold_disk(self, server_id: int = 1) -> None:
        self.story.narrate(f"the disk of server {server_id} stalls")
        super().hold_disk(server_id)

    def release_disk(self, server_id: int = 1) -> None:
        self.story.narrate(f"the disk of server {server_id} goes on")
        super().release_disk(server_id)

    def take_snapshot(self, server_id: int, kept: int = 0) -> None:
        self.story.narrate(f"server {server_id} takes a snapshot")
        super().take_snapshot(server_id, kept)

    # The harness, with a story

    def _turn(self, server: Server) -> None:
        if server.server_id not in self.asleep:
            super()._turn(server)
            return
        server.turn_scheduled, server.timer_us = False, -1
        if self._is_up(server):
            inbox, self._inboxes[server.server_id] = self._inboxes[server.server_id], []
            for event in inbox:
                self._step(server, event)
            self._drain(server)

    def _step(self, server: Server, event: Event) -> None:
        try:
            super()._step(server, event)
        finally:
            self._tell_changes(server.raft)
        if isinstance(event, Timeout):
            is_restarted = server.raft.deadline_us > self.now_us
            demand(is_restarted, "Your server's timeout has ended, but it didn't restart the timer.", rules.CAMPAIGN)

    def _tell_changes(self, raft: Raft) -> None:
        before, now = self._told[raft.server_id], _state(raft)
        self._told[raft.server_id] = now
        if changes := [new for old, new in zip(before, now, strict=True) if old != new]:
            self.story.say(f"server {raft.server_id}", ", ".join(changes))
        if before[0] != now[0]:
            self.story.draw("follows", raft.server_id, raft.role, raft.current_term, raft.leader_id)

    def _send(self, sender: int, to: int, message: Message) -> None:
        weather, left_us = self.weather, self.now_us
        if to not in self.disks:
            self.story.carried(left_us, left_us + MS, sender, to, message, is_lost=False)
            self._receive_for_test(to, message)
        elif not self.lets_pass(sender, to, message) or self.generator.random() < weather.loss:
            self.story.carried(left_us, left_us, sender, to, message, is_lost=True)
        else:
            for _ in range(2 if self.generator.random() < weather.repeats else 1):
                self._at(left_us + self._draw(weather.delay_us), lambda: self._arrive(left_us, sender, to, message))
        self.checker.sent(sender, to, message)

    def _receive_for_test(self, to: int, message: Message) -> None:
        self.sent.append((to, message))

    def _arrive(self, left_us: int, sender: int, to: int, message: Message) -> None:
        is_lost = (sender, to) in self.cut or to not in self.servers
        self.story.carried(left_us, self.now_us, sender, to, message, is_lost=is_lost)
        if not is_lost:
            self.take(to, Receive(sender, message))

    def post(self, sender: int, to: int, message: Message) -> None:
        """Send a message in a server's name."""
        left_us = self.now_us
        self._at(left_us + MS, lambda: self._arrive(left_us, sender, to, message))


def _state(raft: Raft) -> tuple[str, ...]:
    vote = "" if raft.voted_for is None else f" (voted for {raft.voted_for})"
    return f"{raft.role.value} in term {raft.current_term}{vote}", f"log {log_of(raft)}", f"commit {raft.commit_index}"


def cluster_of(story: Story, servers: int, **settings: object) -> Stage:
    """Start a new cluster in which every server runs the student's code."""
    return Stage(story, {server: Disk() for server in range(1, servers + 1)}, **settings)


class Solo(Stage):
    """Server 1 runs the student's code, and the test plays the others. They grant every pre-vote."""

    def __init__(
        self,
        story: Story,
        log: Sequence[int] = (),
        *,
        term: int = 0,
        voted_for: int | None = None,
        servers: int | Configuration = 3,
    ) -> None:
        configuration = Configuration(range(1, servers + 1)) if isinstance(servers, int) else servers
        self._round_number = 0
        super().__init__(story, {1: disk_with(log, term, voted_for)}, configuration)
        story.narrate("the test plays all servers but 1")

    def _receive_for_test(self, to: int, message: Message) -> None:
        super()._receive_for_test(to, message)
        if isinstance(message, RequestVote) and message.pre_vote:
            self.post(to, 1, RequestVoteResult(message.term, vote_granted=True, pre_vote=True))

    def tell(self, sender: int, message: Message) -> list[Message]:
        """Deliver a message, and return what its sender gets in the next moments."""
        before = len(self.sent)
        self.post(sender, 1, message)
        self.run(3 * MS)
        return [each for to, each in self.sent[before:] if to == sender]

    def ask(self, sender: int, request: Message) -> Message:
        """Deliver a request, and return the reply."""
        name = type(request).__name__
        replies = [each for each in self.tell(sender, request) if type(each).__name__ == f"{name}Result"]
        demand(replies, f"Your server didn't reply to {name}.")
        term = max(request.term, self.raft.current_term)
        text = f"Your server replied with term {replies[0].term}, although it knows of term {term}."
        demand(replies[0].term == term, text, rules.LATER_TERM if request.term == term else rules.EARLIER_TERM)
        return replies[0]

    def gets_vote(self, candidate: int, term: int, last_index: int = 0, last_term: int = 0) -> bool:
        return self.ask(candidate, RequestVote(term, candidate, last_index, last_term)).vote_granted

    def entries(
        self, term: int, after: tuple[int, int] = (0, 0), terms: Sequence[int] = (), *, commit: int = 0, leader: int = 2
    ) -> AppendEntries:
        """Return a request with entries of one term that follow an index and a term."""
        self._round_number += 1
        commands = tuple(command_at(index, each) for index, each in enumerate(terms, after[0] + 1))
        return AppendEntries(term, leader, *after, terms[0] if terms else 0, commands, commit, self._round_number)

    def accepts(self, request: AppendEntries) -> bool:
        return self.ask(request.leader_id, request).success

    def requests_for_votes(self) -> list[tuple[int, RequestVote]]:
        return [(to, each) for to, each in self.sent if isinstance(each, RequestVote) and not each.pre_vote]

    def campaigns_despite(self, message_of: Callable[[int], Message], sender: int = 2) -> bool:
        """Deliver a message every 50 ms, for longer than any election timeout."""
        for number in range(60):
            self.tell(sender, message_of(number))
            self.run(47 * MS)
            if self.requests_for_votes():
                return True
        return False

    def campaign(self) -> int:
        """Wait for the next election, and return its term."""
        known = max((self.raft.current_term, *(each.term for _, each in self.requests_for_votes())))
        self.sent.clear()
        self.wait(
            lambda: any(each.term > known for _, each in self.requests_for_votes()),
            f"your server, which hears from no leader, hasn't asked for votes in a term after {known}",
            rules.CAMPAIGN,
        )
        return self.requests_for_votes()[-1][1].term

    def grant(self, term: int, *voters: int) -> None:
        for voter in voters:
            self.tell(voter, RequestVoteResult(term, vote_granted=True))

    def elect(self) -> int:
        """Make server 1 the leader, and return its term."""
        term = self.campaign()
        self.grant(term, *range(2, len(self.configuration.voters) // 2 + 2))
        demand(self.raft.is_leader, "Your candidate has the votes of a majority, but doesn't lead.", rules.MAJORITY)
        return term

    def acknowledge(self, follower: int, term: int, index: int) -> None:
        self.tell(follower, AppendEntriesResult(term, True, index, 0, 0, max(self.raft.round_number, 1)))
