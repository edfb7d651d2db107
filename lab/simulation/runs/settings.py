"""The options of a run as text: ``servers=5 faults=kill,power-cut loss=0.1``.

Such a line replaces some of what is drawn from the seed. Every field of
:class:`~lab.simulation.options.RunOptions` and :class:`~lab.simulation.options.Load` has a name,
so any run can be written down and repeated.

Invariants:

* ``parse(show(values)) == values``.
* ``changed(anything, values_of(scenario)) == scenario``.
"""

from __future__ import annotations

import difflib
import enum
from collections.abc import Mapping
from random import Random
from typing import Any, Final, Protocol, TypeAlias

import attrs

from fileserver.model.content.blobs import BLOB_BYTES_MAX
from fileserver.model.keeping.safety_net import DEFAULT_AGE_US
from lab.simulation.cluster.simulated_disk import Survival
from lab.simulation.options import MOUNT_WEIGHTS, WEIGHTS, BadLink, FaultKind, Load, RunOptions
from lab.sites import Sites

Value: TypeAlias = int | float | bool | tuple[int, ...] | tuple[enum.Enum, ...] | None

Values: TypeAlias = Mapping[str, Value]
"""By the names of settings."""
_NONE = "none"
MORE_FAULTS: Final = {FaultKind.MEMBERS: 0.3, FaultKind.RECOVERY: 0.2, FaultKind.SETTINGS: 0.3}
"""In this share of the runs, these happen under whatever other faults there are."""
MOVES: Final = 0.2
FIRST_SEED_WITH_MOVES: Final = 100
"""In this share of the runs from this seed on, machines move. Tests have chosen lower seeds for what they do."""
DAMAGE: Final = 0.25
"""In this share of the same runs, any file may be damaged."""
LARGE_CONTENT: Final = 0.4
"""In this share of the runs, much of the content is large."""
KEPT_VERSIONS: Final = 0.28
"""In this share of the runs that don't have thousands of files, rules keep versions."""
EDITS: Final = 0.2
"""In this share of them, files are patched."""
MEDIUM_CONTENT: Final = 0.15
"""In this share of them, the leader seals files of medium size."""
BUCKETS: Final = 0.25
"""In this share of those that have folders, buckets have settings and files have tags."""
MOUNTS: Final = 0.25
"""In this share of the runs without thousands of files and without old servers, machines mount a folder."""
FIRST_SEED_WITH_FAILOVERS: Final = 100
STANDBYS: Final = 0.15
"""In this share of the runs without thousands of files, a standby follows the cluster."""
UPDATERS: Final = 0.3
FIRST_SEED_WITH_UPDATERS: Final = 100
"""In this share of the runs without thousands of files, from this seed on, programs race to update expiring files."""
SERVICES: Final = 0.25
FIRST_SEED_WITH_SERVICES: Final = 100
"""In this share of the runs without thousands of files, from this seed on, programs announce and campaign."""
KEYS: Final = 0.3
FIRST_SEED_WITH_KEYS: Final = 100
"""In this share of the runs without thousands of files, from this seed on, clients use idempotency keys."""
SITES: Final = 0.3
FIRST_SEED_WITH_SITES: Final = 100
"""In this share of the runs with several servers, from this seed on, the servers are far apart and requests overlap."""
TCP: Final = 0.3
BAD_LINKS: Final = 0.5
FIRST_SEED_WITH_TCP: Final = 100
"""From this seed on, links behave like TCP in the first share of the runs. The second share ends with a bad link, of
the runs whose limits allow bulk data on one."""
PACKING: Final = 0.8
FIRST_SEED_WITH_PACKING: Final = 100
"""In this share of the runs from this seed on, servers pack even a few files."""
PROTECTION: Final = 0.5
FIRST_SEED_WITH_PROTECTION: Final = 100
"""In this share of the runs with rules, from this seed on, a client protects versions."""
MARKS: Final = 0.5
FIRST_SEED_WITH_MARKS: Final = 100
"""In this share of the runs with rules, from this seed on, ordinary clients write locks and change them."""
FULL_DISKS: Final = 0.1
FIRST_SEED_WITH_FULL_DISKS: Final = 100
"""This share of the runs, from this seed on, ends with disks that stay full."""
FAILING_MINORITY: Final = 0.1
"""This share of the same runs ends with a minority that fails for a long time."""
UNDOERS: Final = 0.2
FIRST_SEED_WITH_UNDOERS: Final = 100
"""In this share of the runs without thousands of files, from this seed on, a program undoes the changes of others."""
WEBHOOKS: Final = 0.2
FIRST_SEED_WITH_WEBHOOKS: Final = 100
"""In this share of the runs without thousands of files, from this seed on, programs change webhook records."""
NET_AGES_US: Final = (DEFAULT_AGE_US, DEFAULT_AGE_US, DEFAULT_AGE_US, 20_000_000, 3_000_000, 0)
FIRST_SEED_WITH_NET: Final = 100
"""From this seed on, the safety net has one of these ages. The short ones pass during a run."""
RELEASED_ONLY: Final = 0.25
"""In this share of the runs, the servers stay at the previous cluster version."""
SHARED_NAMES: Final = 0.75
"""In this share of the runs, all features use the same names. Half of those with a lock or mounts also have rules."""


class BadSetting(ValueError):
    """Text that isn't a setting, or a value that no run can have."""


@attrs.frozen(slots=True)
class Scenario:
    """Everything that is drawn for a run."""

    options: RunOptions
    load: Load


class _Form(Protocol):
    """How a value is written."""

    def parse(self, text: str) -> Value:
        """Return the value. Raise ValueError that says what it should be."""

    def show(self, value: Any) -> str:
        """Return the text, without white space."""


@attrs.frozen(slots=True)
class _Whole:
    least: int
    most: int

    def parse(self, text: str) -> Value:
        if not text.isascii() or not text.isdigit() or not self.least <= int(text) <= self.most:
            raise ValueError(f"a whole number from {self.least} to {self.most}")
        return int(text)

    def show(self, value: Any) -> str:
        return str(value)


@attrs.frozen(slots=True)
class _WholeOrNone(_Whole):
    def parse(self, text: str) -> Value:
        return None if text == _NONE else super().parse(text)

    def show(self, value: Any) -> str:
        return _NONE if value is None else str(value)


@attrs.frozen(slots=True)
class _Share:
    def parse(self, text: str) -> Value:
        try:
            share = float(text)
        except ValueError:
            share = -1.0
        if not 0 <= share <= 1:
            raise ValueError("a number from 0 to 1")
        return share

    def show(self, value: Any) -> str:
        return repr(value)


@attrs.frozen(slots=True)
class _YesOrNo:
    def parse(self, text: str) -> Value:
        if text not in ("yes", "no"):
            raise ValueError("yes or no")
        return text == "yes"

    def show(self, value: Any) -> str:
        return "yes" if value else "no"


@attrs.frozen(slots=True)
class _Names:
    names: Mapping[str, enum.Enum]
    may_be_none: bool

    def parse(self, text: str) -> Value:
        words = [] if self.may_be_none and text == _NONE else text.split(",")
        if any(word not in self.names for word in words):
            none = f"{_NONE}, or some of " if self.may_be_none else "some of "
            raise ValueError(none + ",".join(self.names))
        return tuple(self.names[word] for word in words)

    def show(self, value: Any) -> str:
        name_of = {member: name for name, member in self.names.items()}
        return ",".join(name_of[member] for member in value) or _NONE


@attrs.frozen(slots=True)
class _Weights:
    count: int

    def parse(self, text: str) -> Value:
        words = text.split(",")
        if len(words) != self.count or not all(word.isascii() and word.isdigit() for word in words):
            raise ValueError(f"{self.count} whole numbers with commas between")
        weights = tuple(map(int, words))
        if not any(weights):
            raise ValueError("numbers that are not all 0")
        return weights

    def show(self, value: Any) -> str:
        return ",".join(map(str, value))


class _Part(enum.Enum):
    """The object that has a setting's field."""

    OPTIONS = enum.auto()
    RAFT = enum.auto()
    LINKS = enum.auto()
    BLOBS = enum.auto()
    LOAD = enum.auto()


@attrs.frozen(slots=True)
class Setting:
    """A name, the field that it stands for, and how values are written."""

    name: str
    part: _Part
    field: str
    form: _Form


_TIME = _Whole(1, 10**10)
_SIZE = _Whole(1, 1 << 40)
SERVERS_MAX = 9

SETTINGS: Mapping[str, Setting] = {
    setting.name: setting
    for setting in (
        Setting("servers", _Part.OPTIONS, "servers", _Whole(1, SERVERS_MAX)),
        Setting("faults", _Part.OPTIONS, "faults", _Names({kind.value: kind for kind in FaultKind}, may_be_none=True)),
        Setting("fault-pause-us", _Part.OPTIONS, "pause_between_faults_us", _TIME),
        Setting("notices-crashes", _Part.OPTIONS, "notices_crashes", _Share()),
        Setting(
            "survivals",
            _Part.OPTIONS,
            "survivals",
            _Names({each.name.lower(): each for each in Survival}, may_be_none=False),
        ),
        Setting("request-timeout-us", _Part.OPTIONS, "request_timeout_us", _TIME),
        Setting("snapshot-log-bytes", _Part.OPTIONS, "snapshot_log_bytes", _SIZE),
        Setting("segment-bytes", _Part.OPTIONS, "segment_bytes", _WholeOrNone(500, 1 << 30)),
        Setting("in-place-bytes", _Part.OPTIONS, "in_place_bytes_max", _Whole(0, 1 << 40)),
        Setting("round-bytes", _Part.OPTIONS, "round_bytes_enough", _SIZE),
        Setting("pass-us", _Part.OPTIONS, "pass_us", _Whole(0, 10_000_000)),
        Setting("turn-us", _Part.OPTIONS, "turn_us", _Whole(0, 10_000_000)),
        Setting("apply-us", _Part.OPTIONS, "apply_us", _Whole(0, 10_000_000)),
        Setting("halfway", _Part.OPTIONS, "halfway", _Share()),
        Setting("state-checked-every", _Part.OPTIONS, "state_checked_every", _SIZE),
        Setting("founders", _Part.OPTIONS, "founders", _YesOrNo()),
        Setting("old-servers", _Part.OPTIONS, "old_servers", _Share()),
        Setting("released-only", _Part.OPTIONS, "released_only", _YesOrNo()),
        Setting("packs-files", _Part.OPTIONS, "packs_files", _YesOrNo()),
        Setting("old-majority", _Part.OPTIONS, "old_majority", _YesOrNo()),
        Setting("fills-disks", _Part.OPTIONS, "fills_disks", _YesOrNo()),
        Setting("fails-minority", _Part.OPTIONS, "fails_minority", _YesOrNo()),
        Setting("net-age-us", _Part.OPTIONS, "net_age_us", _Whole(0, 1 << 40)),
        Setting("history-bytes", _Part.OPTIONS, "history_bytes", _Whole(0, 1 << 40)),
        Setting("history-changes", _Part.OPTIONS, "history_changes", _SIZE),
        Setting("max-file-bytes", _Part.OPTIONS, "max_file_bytes", _Whole(1_000_000, 1 << 30)),
        Setting("blob-bytes", _Part.OPTIONS, "blob_bytes", _Whole(1, BLOB_BYTES_MAX)),
        Setting("content-memory-bytes", _Part.BLOBS, "memory_bytes", _Whole(0, 1 << 40)),
        Setting("unsaved-bytes", _Part.BLOBS, "unsaved_bytes_max", _Whole(0, 1 << 40)),
        Setting("written-bytes", _Part.BLOBS, "written_at_once_bytes", _SIZE),
        Setting("scrub-rate", _Part.BLOBS, "scrubbed_bytes_per_second", _SIZE),
        Setting("scrub-bytes", _Part.BLOBS, "scrubbed_at_once_bytes", _Whole(1, 1 << 40)),
        Setting("scrub-pause-us", _Part.BLOBS, "scrub_period_us", _TIME),
        Setting("repair-pause-us", _Part.BLOBS, "repair_pause_us", _TIME),
        Setting("heartbeat-us", _Part.RAFT, "heartbeat_us", _TIME),
        Setting("election-us-min", _Part.RAFT, "election_timeout_us_min", _TIME),
        Setting("election-us-max", _Part.RAFT, "election_timeout_us_max", _TIME),
        Setting("busy-round-us", _Part.RAFT, "busy_round_us", _TIME),
        Setting("append-bytes", _Part.RAFT, "append_bytes_max", _SIZE),
        Setting("inflight-messages", _Part.RAFT, "inflight_messages_max", _SIZE),
        Setting("snapshot-chunk-bytes", _Part.RAFT, "snapshot_chunk_bytes", _SIZE),
        Setting("delay-us-min", _Part.LINKS, "delay_us_min", _Whole(0, 10**10)),
        Setting("delay-us-max", _Part.LINKS, "delay_us_max", _TIME),
        Setting("sites", _Part.LINKS, "sites", _Names({each.value: each for each in Sites}, may_be_none=True)),
        Setting("loss", _Part.LINKS, "loss", _Share()),
        Setting("repeats", _Part.LINKS, "repeats", _Share()),
        Setting("long-delays", _Part.LINKS, "long_delays", _Share()),
        Setting("long-delay-us", _Part.LINKS, "long_delay_us_max", _TIME),
        Setting("in-order", _Part.LINKS, "in_order", _YesOrNo()),
        Setting("bandwidth", _Part.LINKS, "bytes_per_second", _WholeOrNone(1_000, 1 << 40)),
        Setting("packet-loss", _Part.LINKS, "packet_loss", _Share()),
        Setting(
            "bad-links", _Part.OPTIONS, "bad_links", _Names({each.value: each for each in BadLink}, may_be_none=True)
        ),
        Setting("clients", _Part.LOAD, "clients", _Whole(1, 10_000)),
        Setting("think-us", _Part.LOAD, "think_us", _TIME),
        Setting("patience-us", _Part.LOAD, "patience_us", _TIME),
        Setting("files", _Part.LOAD, "files", _Whole(1, 1_000_000)),
        Setting("initial-files", _Part.LOAD, "initial_files", _Whole(0, 1_000_000)),
        Setting("weights", _Part.LOAD, "weights", _Weights(WEIGHTS)),
        Setting("expires", _Part.LOAD, "expires", _Share()),
        Setting("pipelined", _Part.LOAD, "pipelined", _Share()),
        Setting("greedy", _Part.LOAD, "greedy", _Share()),
        Setting("big", _Part.LOAD, "big", _Share()),
        Setting("medium", _Part.LOAD, "medium", _Share()),
        Setting("lists", _Part.LOAD, "lists", _Share()),
        Setting("insistent", _Part.LOAD, "insistent", _Share()),
        Setting("transactions", _Part.LOAD, "transactions", _Share()),
        Setting("watchers", _Part.LOAD, "watchers", _Whole(0, 1_000)),
        Setting("past", _Part.LOAD, "past", _Share()),
        Setting("users", _Part.LOAD, "users", _Whole(0, 1_000)),
        Setting("flagged", _Part.LOAD, "flagged", _Share()),
        Setting("folders", _Part.LOAD, "folders", _Share()),
        Setting("edits", _Part.LOAD, "edits", _Share()),
        Setting("marks", _Part.LOAD, "marks", _Share()),
        Setting("programs", _Part.LOAD, "programs", _Whole(0, 1_000)),
        Setting("tunnel", _Part.LOAD, "tunnel", _YesOrNo()),
        Setting("followers", _Part.LOAD, "followers", _Whole(0, 1_000)),
        Setting("lockers", _Part.LOAD, "lockers", _Whole(0, 1_000)),
        Setting("updaters", _Part.LOAD, "updaters", _Whole(0, 1_000)),
        Setting("undoers", _Part.LOAD, "undoers", _Whole(0, 1_000)),
        Setting("services", _Part.LOAD, "services", _Whole(0, 1_000)),
        Setting("racers", _Part.LOAD, "racers", _Whole(0, 1_000)),
        Setting("keyed", _Part.LOAD, "keyed", _Whole(0, 100)),
        Setting("memcached", _Part.LOAD, "memcached", _Whole(0, 1_000)),
        Setting("careless", _Part.LOAD, "careless", _Whole(0, 1_000)),
        Setting("uploaders", _Part.LOAD, "uploaders", _Whole(0, 1_000)),
        Setting("keepers", _Part.LOAD, "keepers", _Whole(0, 1_000)),
        Setting("protectors", _Part.LOAD, "protectors", _Whole(0, 1_000)),
        Setting("publishers", _Part.LOAD, "publishers", _Whole(0, 1_000)),
        Setting("mounts", _Part.LOAD, "mounts", _Whole(0, 1_000)),
        Setting("cached-mounts", _Part.LOAD, "cached_mounts", _Whole(0, 1_000)),
        Setting("mount-weights", _Part.LOAD, "mount_weights", _Weights(len(MOUNT_WEIGHTS[0]))),
        Setting("verifiers", _Part.LOAD, "verifiers", _Whole(0, 1_000)),
        Setting("failovers", _Part.LOAD, "failovers", _YesOrNo()),
        Setting("standbys", _Part.LOAD, "standbys", _Whole(0, 1_000)),
        Setting("webhooks", _Part.LOAD, "webhooks", _Whole(0, 1_000)),
        Setting("shared", _Part.LOAD, "shared", _Share()),
        Setting("corner-cases", _Part.LOAD, "corner_cases", _YesOrNo()),
    )
}


def _rare_faults(seed: int) -> list[FaultKind]:
    faults = [kind for kind, share in MORE_FAULTS.items() if Random(f"{kind.value} {seed}").random() < share]
    if seed >= FIRST_SEED_WITH_MOVES and Random(f"moves {seed}").random() < MOVES:
        faults.append(FaultKind.MOVE)
    if seed >= FIRST_SEED_WITH_MOVES and Random(f"damage {seed}").random() < DAMAGE:
        faults.append(FaultKind.DAMAGE)
    return faults


def draw(seed: int) -> Scenario:
    """Draw everything from a seed."""
    rng = Random(f"options {seed}")
    options = RunOptions.draw(rng)
    load = Load.draw(rng)
    options = attrs.evolve(options, old_servers=rng.choice((0.0, 0.0, 0.5, 1.0)))
    load = attrs.evolve(load, greedy=rng.choice((0.0, 0.0, 0.03)))
    load = attrs.evolve(load, programs=rng.choice((0, 0, 0, 1)), followers=rng.choice((0, 0, 0, 2)))
    load = attrs.evolve(load, folders=rng.choice((0.0, 0.1, 0.4)), uploaders=rng.choice((0, 0, 2)))
    options = attrs.evolve(options, faults=(*options.faults, *_rare_faults(seed)))
    if Random(f"kept versions {seed}").random() < KEPT_VERSIONS and not load.initial_files:
        load = attrs.evolve(load, keepers=2)
    if Random(f"buckets {seed}").random() < BUCKETS and load.folders and not load.initial_files:
        load = attrs.evolve(load, publishers=2)
    if Random(f"edits {seed}").random() < EDITS and not load.initial_files:
        load = attrs.evolve(load, edits=0.3)
    rng = Random(f"mounts {seed}")
    load = attrs.evolve(load, mount_weights=rng.choice(MOUNT_WEIGHTS))
    if rng.random() < MOUNTS and not load.initial_files:
        load = attrs.evolve(load, mounts=3, cached_mounts=rng.choice((0, 2)))
    load = _with_shared_names(load, Random(f"shared names {seed}"))
    load = attrs.evolve(load, corner_cases=Random(f"corner cases {seed}").random() < 0.5 and not load.initial_files)
    options = attrs.evolve(options, old_majority=Random(f"old majority {seed}").random() < 0.5)
    options = attrs.evolve(options, released_only=Random(f"released only {seed}").random() < RELEASED_ONLY)
    packs_files = seed >= FIRST_SEED_WITH_PACKING and Random(f"packing {seed}").random() < PACKING
    options = _with_full_disks(attrs.evolve(options, packs_files=packs_files), seed)
    if seed >= FIRST_SEED_WITH_NET:
        options = attrs.evolve(options, net_age_us=Random(f"safety net {seed}").choice(NET_AGES_US))
    load = attrs.evolve(load, tunnel=Random(f"tunnel {seed}").random() < 0.5)
    if Random(f"standbys {seed}").random() < STANDBYS and not load.initial_files:
        load = attrs.evolve(load, standbys=1)
        if seed >= FIRST_SEED_WITH_FAILOVERS:
            load = attrs.evolve(load, failovers=Random(f"failovers {seed}").random() < 0.5)
    if seed >= FIRST_SEED_WITH_UPDATERS and Random(f"updaters {seed}").random() < UPDATERS and not load.initial_files:
        load = attrs.evolve(load, updaters=3)
    if seed >= FIRST_SEED_WITH_SERVICES and Random(f"services {seed}").random() < SERVICES and not load.initial_files:
        load = attrs.evolve(load, services=3)
    load = _with_marks(_with_protection(_with_keys(load, seed), seed), seed)
    load = _with_webhooks(_with_undoers(load, seed), seed)
    options, load = _with_sites(options, load, seed)
    rng = Random(f"blobs {seed}")
    options = options.with_tiny_blobs(rng)
    if rng.random() < LARGE_CONTENT and not load.initial_files:
        # The faster the clients are, the smaller the share that a run has time for.
        load = attrs.evolve(load, big=rng.choice((0.03, 0.06)) * (1 if load.think_us < 1_000_000 else 5))
        options = options.with_much_large_content()
    if Random(f"medium content {seed}").random() < MEDIUM_CONTENT and not load.initial_files:
        load = attrs.evolve(load, medium=0.3)
        options = options.with_much_large_content()
    if (load.big or load.medium) and rng.random() < 0.5:
        options = attrs.evolve(options, faults=(*options.faults, FaultKind.CONTENT_ROT))
    options = options.with_large_state(load.initial_files) if load.has_large_state else options
    return Scenario(_with_tcp(options, seed), load)


def _with_tcp(options: RunOptions, seed: int) -> RunOptions:
    if seed < FIRST_SEED_WITH_TCP:
        return options
    rng = Random(f"tcp {seed}")
    if rng.random() < TCP:
        link_quality = attrs.evolve(
            options.link_quality,
            bytes_per_second=rng.choice((250_000, 1_250_000, 12_500_000)),
            packet_loss=rng.choice((0.0, 0.01, 0.08)),
        )
        options = attrs.evolve(options, link_quality=link_quality)
    if rng.random() < BAD_LINKS and options.suits_bad_links:
        options = attrs.evolve(options, bad_links=(rng.choice(list(BadLink)),))
    return options


def _with_full_disks(options: RunOptions, seed: int) -> RunOptions:
    if seed < FIRST_SEED_WITH_FULL_DISKS:
        return options
    fills_disks = Random(f"full disks at the end {seed}").random() < FULL_DISKS
    fails_minority = Random(f"failing minority at the end {seed}").random() < FAILING_MINORITY
    return attrs.evolve(options, fills_disks=fills_disks, fails_minority=fails_minority)


def _with_keys(load: Load, seed: int) -> Load:
    if seed < FIRST_SEED_WITH_KEYS or load.initial_files or Random(f"keys {seed}").random() >= KEYS:
        return load
    return attrs.evolve(load, keyed=2)


def _with_protection(load: Load, seed: int) -> Load:
    if seed < FIRST_SEED_WITH_PROTECTION or not load.keepers or Random(f"protection {seed}").random() >= PROTECTION:
        return load
    return attrs.evolve(load, protectors=1)


def _with_marks(load: Load, seed: int) -> Load:
    if seed < FIRST_SEED_WITH_MARKS or not load.keepers or Random(f"marks {seed}").random() >= MARKS:
        return load
    return attrs.evolve(load, marks=0.3)


def _with_undoers(load: Load, seed: int) -> Load:
    if seed < FIRST_SEED_WITH_UNDOERS or load.initial_files or Random(f"undoers {seed}").random() >= UNDOERS:
        return load
    return attrs.evolve(load, undoers=1)


def _with_webhooks(load: Load, seed: int) -> Load:
    if seed < FIRST_SEED_WITH_WEBHOOKS or load.initial_files or Random(f"webhooks {seed}").random() >= WEBHOOKS:
        return load
    return attrs.evolve(load, webhooks=2)


def _with_sites(options: RunOptions, load: Load, seed: int) -> tuple[RunOptions, Load]:
    rng = Random(f"sites {seed}")
    if seed < FIRST_SEED_WITH_SITES or options.servers == 1 or rng.random() >= SITES:
        return options, load
    link_quality = attrs.evolve(options.link_quality, sites=(rng.choice(list(Sites)),))
    return attrs.evolve(options, link_quality=link_quality), attrs.evolve(load, racers=5)


def _with_shared_names(load: Load, rng: Random) -> Load:
    if rng.random() >= SHARED_NAMES:
        return load
    load = attrs.evolve(load, shared=rng.choice((0.03, 0.2)))
    return attrs.evolve(load, keepers=2) if load.contested and not load.initial_files and rng.random() < 0.5 else load


def parse(text: str) -> dict[str, Value]:
    """Read ``name=value name=value ...``.

    Raises:
        BadSetting: a name is unknown, or a value isn't allowed.
    """
    values: dict[str, Value] = {}
    for word in text.split():
        name, equals, value = word.partition("=")
        setting = SETTINGS.get(name)
        if setting is None or not equals:
            near = difflib.get_close_matches(name, SETTINGS, 1)
            hint = f"perhaps {near[0]}=..." if near else f"there are {', '.join(SETTINGS)}"
            raise BadSetting(f"{word!r} is no setting: {hint}")
        if name in values:
            raise BadSetting(f"{name} is set twice")
        try:
            values[name] = setting.form.parse(value)
        except ValueError as error:
            raise BadSetting(f"{name} is {error}, not {value!r}") from error
    return values


def show(values: Values) -> str:
    """Return the text that :func:`parse` reads."""
    return " ".join(f"{name}={SETTINGS[name].form.show(values[name])}" for name in SETTINGS if name in values)


def values_of(scenario: Scenario) -> dict[str, Value]:
    """Return all settings of a run."""
    parts = {
        _Part.OPTIONS: scenario.options,
        _Part.RAFT: scenario.options.raft,
        _Part.LINKS: scenario.options.link_quality,
        _Part.BLOBS: scenario.options.blobs,
        _Part.LOAD: scenario.load,
    }
    return {setting.name: getattr(parts[setting.part], setting.field) for setting in SETTINGS.values()}


def changed(scenario: Scenario, values: Values) -> Scenario:
    """Return the same run with other values for these settings.

    Raises:
        BadSetting: the values contradict each other.
    """
    changes: dict[_Part, dict[str, Any]] = {part: {} for part in _Part}
    for name, value in values.items():
        changes[SETTINGS[name].part][SETTINGS[name].field] = value
    options = scenario.options
    try:
        options = attrs.evolve(
            options,
            raft=attrs.evolve(options.raft, **changes[_Part.RAFT]),
            link_quality=attrs.evolve(options.link_quality, **changes[_Part.LINKS]),
            blobs=attrs.evolve(options.blobs, **changes[_Part.BLOBS]),
            **changes[_Part.OPTIONS],
        )
    except ValueError as error:
        raise BadSetting(str(error)) from error
    if options.link_quality.delay_us_max < options.link_quality.delay_us_min:
        raise BadSetting("the delay's range is empty")
    return Scenario(options, attrs.evolve(scenario.load, **changes[_Part.LOAD]))


def differences(scenario: Scenario, other: Scenario) -> dict[str, Value]:
    """Return the settings of ``other`` that differ from those of ``scenario``."""
    mine = values_of(scenario)
    return {name: value for name, value in values_of(other).items() if mine[name] != value}
