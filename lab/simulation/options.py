"""The options of one run, drawn from its seed.

Each seed combines only a few faults, each in its own strength ("swarm testing": Groce et al., ISSTA 2012). A run with
every fault at once would make little progress, and would never show what, say, a good network and a failing disk do
together.
"""

from __future__ import annotations

import enum
from random import Random
from typing import Final

import attrs

from fileserver.model.content.blobs import BLOB_BYTES_MAX, BLOCK_BYTES
from fileserver.model.files import MAX_FILE_BYTES_DEFAULT
from fileserver.server.blobs.options import BlobOptions
from fileserver.store.tables.history.history import CHANGES_MIN, HISTORY_BYTES_DEFAULT
from lab.simulation.checks.names import APART, SHARED, Names
from lab.simulation.cluster.network import LinkQuality
from lab.simulation.cluster.simulated_disk import Survival
from statemachine.interface.options import Options

CHUNK_BYTES_MIN_FOR_LARGE_SNAPSHOTS = 10_000
"""Sent in smaller chunks, a large snapshot would take longer than clients wait, and most of a run's time."""
MANY_FILES = 1_000
"""With this many files, comparing the state after every entry would take most of a run's time."""
SMALL_WINDOW_BYTES = 1_000
"""With less in flight to a follower, long turns would keep it from ever catching up with busy clients."""
WEIGHTS = 7
"""The length of ``Load.weights``."""
MOUNT_WEIGHTS = ((8, 2, 5, 3, 3, 1), (30, 8, 5, 0, 0, 0), (1, 0, 1, 0, 8, 1), (1, 1, 4, 8, 1, 3))
"""The choices for ``Load.mount_weights``. Processes race more often if most of them do the same."""


@attrs.frozen(slots=True)
class Load:
    """What the clients of a run do. Fractions are between 0 and 1."""

    clients: int
    think_us: int
    """The longest pause between two requests."""
    patience_us: int
    files: int
    weights: tuple[int, ...]
    """Weights of read, stat, write, cas, delete, append and touch."""
    expires: float
    """The fraction of writes with an expiry."""
    pipelined: float
    """How often a client sends a few requests in a row."""
    big: float
    """The fraction of changes whose content is too large for one log entry."""
    medium: float = 0.0
    """The fraction of changes whose content is large enough for the leader to seal it later."""
    greedy: float = 0.0
    """How often a client sends enough writes in a row to be throttled."""
    lists: float = 0.0
    """The fraction of requests that list files."""
    initial_files: int = 0
    """How many files the clients write in bulk when the run begins."""
    insistent: float = 0.0
    """The fraction of clients that send a change again, to any server, until they know its outcome."""
    transactions: float = 0.0
    """The fraction of requests that are transactions."""
    watchers: int = 0
    """The number of clients that watch changes."""
    past: float = 0.0
    """The fraction of requests for earlier changes and earlier versions."""
    users: int = 0
    """The number of clients that sign in, while their permissions and the quotas change."""
    flagged: float = 0.0
    """The fraction of writes that give the file flags, as memcached's clients do, unless the client is insistent."""
    folders: float = 0.0
    """The fraction of requests that copy, rename, or use folders; and of files with odd names, or with attributes."""
    edits: float = 0.0
    """The fraction of requests that patch or truncate files."""
    marks: float = 0.0
    """The fraction of requests that write the mark of a lock, or change a file that has it."""
    programs: int = 0
    """The number of programs that make requests with the product's client, and cancel some."""
    tunnel: bool = False
    """Whether they are given only a tunnel, and sometimes find another cluster at the members' addresses."""
    followers: int = 0
    """The number of programs that follow changes with the product's client: a mirror, a watch, and so on in turn."""
    lockers: int = 0
    """The number of programs that compete for a lock. Every third one does that with plain commands."""
    updaters: int = 0
    """The number of programs that update, increment, touch and revert expiring files with the product's client."""
    undoers: int = 0
    """The number of programs that undo the recent changes of all others. No seed draws any."""
    services: int = 0
    """The number of programs that announce themselves, campaign, and write in fenced transactions."""
    racers: int = 0
    """The number of clients that send bursts of overlapping reads and writes, spread over the servers."""
    keyed: int = 0
    """The number of clients that send changes with idempotency keys, and repeat them."""
    memcached: int = 0
    """The number of clients that speak memcached's protocol."""
    careless: int = 0
    """The number of clients that fail to sign in, and make other mistakes."""
    verifiers: int = 0
    """The number of clients that compare the servers, as bin/fs verify does."""
    uploaders: int = 0
    """The number of clients that make multipart uploads."""
    keepers: int = 0
    """The number of clients that make rules for keeping versions, bring versions back, and read the past."""
    protectors: int = 0
    """The number of clients that lock rules, and set retentions and legal holds. They need `keepers`."""
    publishers: int = 0
    """The number of clients that change tags and the settings of buckets, and read public files as strangers."""
    mounts: int = 0
    """The number of machines that mount a folder, and are paused and killed."""
    cached_mounts: int = 0
    """How many of them use ``--cached``."""
    mount_weights: tuple[int, ...] = MOUNT_WEIGHTS[0]
    """How often their processes change the tree, share a directory, edit, log, lock, and follow a file."""
    failovers: bool = False
    """Whether applications write to a standby while its copy is stopped or paused."""
    standbys: int = 0
    """Programs that keep a spare server equal to the cluster, as ``copy --follow --delete`` does."""
    webhooks: int = 0
    """Programs that change the records of webhooks. They run only without users."""
    shared: float = 0.0
    """The fraction of requests for the lock and the mounted files. With 0, each feature has names of its own."""
    corner_cases: bool = False
    """Whether clients stall within uploads and do other rare things, and a few files cross the limits of batches."""

    @property
    def names(self) -> Names:
        """The names of the lock, the mounted folder and memcached's keys."""
        return SHARED if self.shared else APART

    @property
    def contested(self) -> tuple[bytes, ...]:
        """The files of lockers and mounts that all other clients use too."""
        if not self.shared:
            return ()
        return (SHARED.lock,) * min(self.lockers, 2) + (SHARED.mounted_files if self.mounts else ())

    @property
    def limits_mounts(self) -> bool:
        """Whether the operator sets a quota for the mounted folder."""
        return bool(self.shared and self.mounts and self.users)

    @property
    def has_large_state(self) -> bool:
        """Whether there are large files, or many."""
        return bool(self.big or self.medium or self.initial_files)

    @classmethod
    def draw(cls, rng: Random) -> Load:
        """Draw the load of a run."""
        return cls(
            clients=rng.randint(2, 6),
            think_us=rng.choice((300_000, 1_500_000, 4_000_000)),
            patience_us=rng.choice((1_000_000, 4_000_000, 20_000_000)),
            files=(files := rng.choice((1, 1, 3, 3, 3, 10, 10, 10, 3_000))),
            initial_files=files if files >= MANY_FILES else 0,
            weights=tuple(rng.randint(1, 6) for _ in range(WEIGHTS)),
            expires=rng.choice((0.0, 0.2, 0.5)),
            pipelined=rng.choice((0.0, 0.2)),
            big=rng.choice((0.0, 0.0, 0.01)),
            lists=rng.choice((0.0, 0.0, 0.0, 0.2)),
            insistent=rng.choice((0.0, 0.5, 1.0)),
            transactions=rng.choice((0.0, 0.2)),
            watchers=rng.choice((0, 1, 2)),
            past=rng.choice((0.0, 0.1, 0.5)),
            users=rng.choice((0, 0, 2)),
            flagged=rng.choice((0.0, 0.3)),
            lockers=rng.choice((0, 0, 3)),
            memcached=rng.choice((0, 0, 2)),
            careless=rng.choice((0, 0, 1)),
            verifiers=rng.choice((0, 0, 0, 1)),
        )


class FaultKind(enum.Enum):
    """What can be done to a cluster, apart from the quality of its links."""

    KILL = "kill"
    """A process ends; what it wrote stays."""
    POWER_CUT = "power-cut"
    """A machine ends. Any part of what wasn't flushed survives, torn anywhere."""
    CRASH_IN_CALL = "crash-in-call"
    """A power cut in the middle of a call to the disk."""
    KILL_ALL = "kill-all"
    ROLLING_RESTART = "rolling-restart"
    PARTITION = "partition"
    ONE_WAY = "one-way"
    PAUSE = "pause"
    CLOCK_RATE = "clock-rate"
    CLOCK_JUMP = "clock-jump"
    FULL_DISK = "full-disk"
    DISK_ERROR = "disk-error"
    SLOW_DISK = "slow-disk"
    ROT = "rot"
    HAND_OVER = "hand-over"
    LOST_DISK = "lost-disk"
    """A server ends and starts again with an empty disk."""
    MEMBERS = "members"
    """Servers leave the cluster and come back."""
    RECOVERY = "recovery"
    """A majority is lost for good. A new cluster is made of one server that is left, and others join it."""
    SETTINGS = "settings"
    """One server or all restart with other settings, and later with the usual ones."""
    CONTENT_ROT = "content-rot"
    """The file of a blob is damaged or removed, on any number of servers."""
    MOVE = "move"
    """Some machines or all restart with new addresses, or with each other's."""
    DAMAGE = "damage"
    """Any file of a running or stopped server is corrupted, shortened or deleted."""
    ROLLBACK = "rollback"
    """A server goes back to an earlier copy of its disk, while all others have what it forgets."""
    LAST_DISK = "last-disk"
    """All servers end, and all but one lose their disks. That one returns last."""


class BadLink(enum.Enum):
    """A kind of link that may only slow a cluster down."""

    SLOW = "slow"
    LOSSY = "lossy"
    DISTANT = "distant"


RARE: Final = (
    FaultKind.LOST_DISK,
    FaultKind.MEMBERS,
    FaultKind.RECOVERY,
    FaultKind.SETTINGS,
    FaultKind.CONTENT_ROT,
    FaultKind.MOVE,
    FaultKind.DAMAGE,
    FaultKind.ROLLBACK,
    FaultKind.LAST_DISK,
)
"""Whether these happen is drawn separately."""
DISK_LOSSES: Final = (FaultKind.LOST_DISK, FaultKind.ROLLBACK, FaultKind.LAST_DISK)


@attrs.frozen(slots=True, kw_only=True)
class RunOptions:
    """Everything about a run except its clients (:class:`Load`)."""

    servers: int
    raft: Options
    snapshot_log_bytes: int
    request_timeout_us: int
    link_quality: LinkQuality
    faults: tuple[FaultKind, ...]
    pause_between_faults_us: int
    """The longest pause."""
    notices_crashes: float
    """The probability that a server notices at once that another one has ended."""
    survivals: tuple[Survival, ...]
    """What a power cut may leave of unflushed writes."""
    segment_bytes: int | None = None
    """The size of the log's segments. None: that of real servers, which is more than a run fills."""
    in_place_bytes_max: int = 1 << 20
    """Larger saves are made in a thread even if the disk is fast."""
    round_bytes_enough: int = 64 << 10
    """A batch of this size doesn't wait for the one before it."""
    pass_us: int = 0
    """How long a server collects requests of its clients before it handles them."""
    turn_us: int = 0
    """How long a server collects messages before it handles them."""
    apply_us: int = 0
    """The processor time that applying an entry takes."""
    halfway: float = 0.0
    """The probability that the application needs another step before an entry can be applied."""
    history_bytes: int = HISTORY_BYTES_DEFAULT
    """How much content of earlier changes servers keep."""
    history_changes: int = CHANGES_MIN
    """How many of the last changes they know in any case."""
    net_age_us: int = 0
    """How long the safety net keeps a version; 0 turns it off."""
    max_file_bytes: int = MAX_FILE_BYTES_DEFAULT
    state_checked_every: int = 1
    """The state is compared at every index that this divides. Reading it completes writes that the store has put off,
    so comparing it after every entry would hide bugs in those."""
    founders: bool = True
    """Whether servers know that their cluster is new, as with bin/start_cluster."""
    old_servers: float = 0.0
    """The fraction of servers that support only an earlier cluster version, until a restart upgrades them."""
    released_only: bool = False
    """Whether the servers stay at the oldest released cluster version in which they serve."""
    packs_files: bool = False
    """Whether each server draws tiny limits at each start, so that the servers pack different files."""
    old_majority: bool = False
    """Whether the majority comes back with its files after the fault ``recovery``."""
    bad_links: tuple[BadLink, ...] = ()
    """The links on which the cluster has to stay live after its recovery."""
    fills_disks: bool = False
    """Whether the run ends with a cluster whose disks fill up and stay full."""
    fails_minority: bool = False
    """Whether the run ends with a cluster that is short of memory, and whose minority fails for a long time."""
    blobs: BlobOptions = BlobOptions(memory_bytes=1 << 30)  # noqa: RUF009 - it is frozen
    blob_bytes: int = BLOB_BYTES_MAX
    """How much of an upload goes into each blob."""

    @classmethod
    def draw(cls, rng: Random) -> RunOptions:
        """Draw the options of a run."""
        kinds = [kind for kind in FaultKind if kind not in RARE]
        loses_disks = rng.random() < 0.25
        heartbeat_us = rng.choice((60_000, 150_000, 250_000, 400_000))
        election_us = heartbeat_us * rng.randint(5, 10)
        chunk_bytes = rng.choice((64, 1_000, 240 << 10))
        drawn = cls(
            servers=rng.choice((1, 2, 3, 3, 3, 4, 5, 5, 5, 5, 6, 7)),
            raft=Options(
                election_timeout_us_min=election_us,
                election_timeout_us_max=2 * election_us,
                heartbeat_us=heartbeat_us,
                # Simulated clients are too slow to make a leader busy, so a quarter of the runs lower the bar.
                busy_round_us=200_000 if heartbeat_us == 150_000 else Options().busy_round_us,
                append_bytes_max=rng.choice((200, 1 << 20)),
                inflight_messages_max=rng.choice((1, 4, 256)),
                snapshot_chunk_bytes=chunk_bytes,
            ),
            snapshot_log_bytes=rng.choice((70, 330, 1_700, 64 << 20)),
            request_timeout_us=rng.choice((2_000_000, 15_000_000)),
            link_quality=LinkQuality(
                delay_us_max=rng.choice((500, 2_000, 20_000)),
                loss=rng.choice((0.0, 0.0, 0.01, 0.1, 0.4)),
                repeats=rng.choice((0.0, 0.0, 0.05, 0.3)),
                long_delays=rng.choice((0.0, 0.0, 0.005, 0.05)),
                long_delay_us_max=rng.choice((200_000, 10_000_000)),
                in_order=rng.random() < 0.5,
            ),
            faults=(*rng.sample(kinds, rng.randint(1, 6)), *(DISK_LOSSES if loses_disks else ())),
            pause_between_faults_us=rng.choice((2_000_000, 6_000_000, 15_000_000)),
            notices_crashes=rng.choice((0.0, 0.5, 1.0)),
            survivals=rng.choice(((Survival.NOTHING,), (Survival.RANDOM,), tuple(Survival))),
            segment_bytes=rng.choice((1_000, 4_000, 30_000, None)),
            in_place_bytes_max=rng.choice((0, 500, 1 << 20)),
            round_bytes_enough=rng.choice((1, 100, 64 << 10)),
            pass_us=rng.choice((0, 0, 30_000, 500_000)),
            turn_us=rng.choice((0, 0, 1_000, 20_000)),
            apply_us=rng.choice((0, 0, 100, 3_000)),
            halfway=rng.choice((0.0, 0.0, 0.5)),
            state_checked_every=rng.choice((1, 1, 7, 100)),
            founders=not loses_disks or rng.random() < 0.5,
            # Sent in small chunks, a history would take minutes.
            history_bytes=(history_bytes := 2_000 if chunk_bytes == 64 else rng.choice((2_000, HISTORY_BYTES_DEFAULT))),
            history_changes=20 if history_bytes == 2_000 else CHANGES_MIN,
        )
        if drawn.raft.append_bytes_max * drawn.raft.inflight_messages_max < SMALL_WINDOW_BYTES:
            return attrs.evolve(drawn, turn_us=min(drawn.turn_us, 1_000))
        return drawn

    @property
    def suits_bad_links(self) -> bool:
        """Whether large writes can cross a bad link before they time out, and snapshots in a moderate time."""
        has_large_chunks = self.raft.snapshot_chunk_bytes >= CHUNK_BYTES_MIN_FOR_LARGE_SNAPSHOTS
        return has_large_chunks and self.request_timeout_us >= 15_000_000

    def reconfigured(self, rng: Random, *, has_large_state: bool) -> RunOptions:
        """Draw other values for what an operator can set in cluster.json."""
        raft = self.raft
        faster = rng.choice((1, 2))
        return attrs.evolve(
            self,
            history_bytes=rng.choice((0, 0, 500, self.history_bytes)),
            max_file_bytes=rng.choice((20, 200_000, self.max_file_bytes)),
            snapshot_log_bytes=rng.choice((100_000 if has_large_state else 70, self.snapshot_log_bytes, 64 << 20)),
            request_timeout_us=rng.choice((1_000_000, self.request_timeout_us)),
            raft=attrs.evolve(
                raft,
                heartbeat_us=raft.heartbeat_us // faster,
                election_timeout_us_min=raft.election_timeout_us_min // faster,
                election_timeout_us_max=raft.election_timeout_us_max // faster,
            ),
        )

    def with_tiny_blobs(self, rng: Random) -> RunOptions:
        """Draw limits for blobs that a few large files exceed."""
        blobs = BlobOptions(
            memory_bytes=rng.choice((0, 0, 4 * BLOCK_BYTES, 1 << 30)),
            unsaved_bytes_max=rng.choice((0, 3 * BLOCK_BYTES, 64 << 20)),
            written_at_once_bytes=rng.choice((1, 16 << 20)),
            scrubbed_bytes_per_second=rng.choice((4 << 20, 1 << 30)),
            scrub_period_us=rng.choice((2_000_000, 10_000_000, 3600_000_000)),
            repair_pause_us=rng.choice((300_000, 3_000_000)),
        )
        if blobs.scrub_period_us == 10_000_000:
            blobs = attrs.evolve(blobs, scrubbed_at_once_bytes=1)
        return attrs.evolve(self, blobs=blobs, blob_bytes=rng.choice((BLOCK_BYTES, 2 * BLOCK_BYTES, BLOB_BYTES_MAX)))

    def with_much_large_content(self) -> RunOptions:
        """Return options under which the history soon frees blobs."""
        return attrs.evolve(self, history_bytes=min(self.history_bytes, 1_000_000))

    def with_large_state(self, files: int) -> RunOptions:
        """Return options that suit large files, or many: no tiny chunks, and no snapshot every few entries."""
        chunk_bytes = max(self.raft.snapshot_chunk_bytes, CHUNK_BYTES_MIN_FOR_LARGE_SNAPSHOTS)
        options = attrs.evolve(self, raft=attrs.evolve(self.raft, snapshot_chunk_bytes=chunk_bytes))
        if files < MANY_FILES:
            return options
        return attrs.evolve(
            options,
            state_checked_every=max(self.state_checked_every, 100),
            snapshot_log_bytes=max(self.snapshot_log_bytes, 100_000),
        )
