"""The base class of all planted bugs, and how to look for one."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import ClassVar
from unittest.mock import patch

import attrs

from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.cluster.tcp import Channel
from lab.simulation.runs import settings
from lab.simulation.runs.run import Failure, Trial, run
from lab.simulation.runs.settings import Values
from raftnode.network import codec
from raftnode.network.codec import PeerMessage
from statemachine.interface.events import Event
from statemachine.interface.ready import Ready
from statemachine.raft import Raft

SEEDS_MAX = 20
"""Every bug must be found by one of this many runs."""
CPU_SECONDS_MAX = 20.0
USUAL = settings.parse(
    "servers=3 fault-pause-us=2000000 notices-crashes=1.0 survivals=nothing request-timeout-us=15000000 "
    "heartbeat-us=60000 election-us-min=300000 election-us-max=600000 append-bytes=1048576 inflight-messages=256 "
    "snapshot-log-bytes=67108864 snapshot-chunk-bytes=245760 segment-bytes=none state-checked-every=1 "
    "delay-us-max=1000 loss=0.0 repeats=0.0 long-delays=0.0 in-order=yes apply-us=0 turn-us=0 pass-us=0 halfway=0.0 "
    "clients=5 think-us=300000 patience-us=4000000 files=3 initial-files=0 weights=4,1,6,2,1,2,1 "
    "expires=0.0 pipelined=0.0 greedy=0.0 big=0.0 medium=0.0 lists=0.0 folders=0.0 edits=0.0 "
    "programs=0 followers=0 lockers=0 memcached=0 careless=0 verifiers=0 uploaders=0 keepers=0 publishers=0 "
    "mounts=0 cached-mounts=0 old-servers=0.0 shared=0.0 corner-cases=no old-majority=no tunnel=no standbys=0 "
    "released-only=no updaters=0 services=0 sites=none racers=0 keyed=0 protectors=0 bandwidth=none bad-links=none "
    "marks=0.0 undoers=0 fills-disks=no fails-minority=no net-age-us=0"
)
"""The conditions of all runs that look for a bug. Each bug changes a few of them, so that it shows soon."""


class BuggyServer(SimulatedServer):
    """A server with a bug. Subclasses override one of the methods below, or a part that the server is made of."""

    known_from: ClassVar[str] = ""
    """A system that had such a bug: a GitHub thread (project#number), or a paper."""
    conditions: ClassVar[str] = ""
    """Settings of the simulator under which the bug shows."""
    seconds: ClassVar[int] = 20
    """How long faults last in each run."""
    crashes_with: ClassVar[tuple[str, ...]] = ()
    """Exceptions of the product that count as finding the bug, if it makes a server crash."""
    first_seed: ClassVar[int] = 1
    """Where to begin to look. Another seed than the one that finds the bug only takes longer."""

    def patched(self) -> AbstractContextManager[object]:
        """Return a patch that lasts for the whole run, for a bug that no interface of a server can express."""
        return nullcontext()

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Return what is sent instead of this message."""
        return (message,)

    def receives(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Return what arrives instead of this message."""
        return (message,)

    def steps(self, event: Event) -> Iterable[Event]:
        """Return what the Raft core is told instead of this event."""
        return (event,)

    def drained(self, ready: Ready) -> Ready:
        """Return what the node is told to do instead of this."""
        return ready

    def transmit(self, to: int, message: bytes, channel: Channel) -> None:
        """See SimulatedServer."""
        for data in _changed(message, self.sends):
            super().transmit(to, data, channel)

    def receive(self, sender: int, message: bytes) -> None:
        """See SimulatedServer."""
        for data in _changed(message, self.receives):
            super().receive(sender, data)


def _changed(data: bytes, change: Callable[[PeerMessage], Iterable[PeerMessage]]) -> list[bytes]:
    envelope = codec.decode(data)
    return [
        data if message is envelope.message else codec.encode(message, envelope.clock_us, envelope.flags)
        for message in change(envelope.message)
    ]


def name_of(bug: type[BuggyServer]) -> str:
    """Return the bug's name: ``vote-for-everybody`` for ``VoteForEverybody``."""
    return re.sub(r"(?<!^)(?=[A-Z])", "-", bug.__name__).lower()


def meaning_of(bug: type[BuggyServer]) -> str:
    """Return the sentence that says what the bug means for users."""
    return " ".join((bug.__doc__ or "").split())


def conditions_of(bug: type[BuggyServer]) -> Values:
    """Return the settings of the runs that look for a bug."""
    return {**USUAL, **settings.parse(bug.conditions)}


def run_with(
    bug: type[BuggyServer], seed: int, *, is_planted: bool = True, seconds: int | None = None
) -> Failure | None:
    """Run the simulator once, with or without the bug, under the bug's conditions."""
    trial = Trial(seed=seed, duration_us=(seconds or bug.seconds) * 1_000_000, values=conditions_of(bug))
    if not is_planted:
        return run(trial, cpu_seconds_max=CPU_SECONDS_MAX).failure
    with _raft_observed_by_servers() as servers, ExitStack() as patches:

        class Registered(bug):  # type: ignore[misc, valid-type]
            def start(self) -> None:
                if not servers:
                    patches.enter_context(self.patched())
                servers[self.server_id] = self
                super().start()

        return run(trial, server_class=Registered, cpu_seconds_max=CPU_SECONDS_MAX).failure


@attrs.frozen(slots=True)
class Finding:
    """The run that found a bug."""

    runs: int
    """How many runs it took."""
    failure: Failure


def find(bug: type[BuggyServer], seeds_max: int = SEEDS_MAX) -> Finding | None:
    """Run the simulator with the bug, one seed after the other, until it finds something."""
    for runs in range(1, seeds_max + 1):
        failure = run_with(bug, bug.first_seed + runs - 1)
        if failure is not None:
            return Finding(runs, failure)
    return None


@contextmanager
def _raft_observed_by_servers() -> Iterator[dict[int, BuggyServer]]:
    """Pass the events and the output of each server's Raft core through that server."""
    servers: dict[int, BuggyServer] = {}
    step, ready = Raft.step, Raft.ready

    def changed_step(raft: Raft, event: Event, now_us: int) -> None:
        for each in servers[raft.server_id].steps(event):
            step(raft, each, now_us)

    def changed_ready(raft: Raft) -> Ready:
        return servers[raft.server_id].drained(ready(raft))

    with patch.object(Raft, "step", changed_step), patch.object(Raft, "ready", changed_ready):
        yield servers
