"""Forecast how much more memory and disk space each retention rule is going to take.

Every few seconds, a server notes how much each rule has kept so far. A rule *keeps growing* if it has grown in each of
several consecutive intervals, and its rate is that of the slowest. So a burst that is over counts for nothing, however
large it was. There are several lengths of intervals, because sessions change all the time, and backups once a night.

At a steady rate, a rule ends up holding its days' worth of versions. The forecast is that minus what it holds already.
Nothing here is replicated or saved, so a restarted server has to observe the growth again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from heapq import nlargest
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

import attrs
import trio

from fileserver.model.files import MICROSECONDS, Name
from fileserver.model.health.status import RuleGrowth
from fileserver.model.keeping.kept import KeepRule, RuleState
from fileserver.model.names import path_of, text_of
from fileserver.server.resources.memory_use import BLOB_BYTES, ROW_BYTES
from fileserver.store.content.medium import LOOSE_BYTES_MAX, SEALED_BYTES_MIN
from fileserver.store.store import Store
from raftnode.eventloop.ticks import sleep_roughly

CHECK_SECONDS: Final = 5
_DAY_SECONDS: Final = 86_400
_REPORTED_RULES_MAX: Final = 10
_RULES_AT_ONCE: Final = 200
"""Measuring this many takes a few milliseconds."""
_DISK_COPIES: Final = 3
"""What is in memory is also in snapshots, and in the reserve for the next one."""
_SAMPLED_CHANGES: Final = 500


class _Scale(NamedTuple):
    interval_seconds: float
    intervals: int
    horizon_seconds: float = 30 * _DAY_SECONDS


_SCALES: Final = (
    _Scale(CHECK_SECONDS, 4, horizon_seconds=600),  # So short an observation only justifies an urgent warning.
    _Scale(10, 6),
    _Scale(600, 6),
    _Scale(2 * 3600, 4),
    _Scale(26 * 3600, 3),  # Each has a run of a nightly job, even one that is late.
    _Scale(7 * _DAY_SECONDS + 2 * 3600, 3),  # Likewise for a weekly one, and for folders that are idle on weekends.
)


class _Amount(NamedTuple):
    """Kept versions, in total or per second."""

    versions: float = 0
    content_bytes: float = 0
    memory_bytes: float = 0
    deletions: float = 0


class _Totals(NamedTuple):
    """What the store counts only for all rules together."""

    removed_rows: int = 0
    tombstones: int = 0
    small_bytes: int = 0


@attrs.define
class _Series:
    """What one rule has kept, including the versions that have since reached their age."""

    total: _Amount
    _samples: dict[_Scale, list[tuple[float, _Amount]]] = attrs.Factory(dict)

    def advance(self, versions: int, content_bytes: int, change: _Totals, now: float, loose_bytes_max: int) -> None:
        added_versions = versions - self.total.versions
        added_bytes = content_bytes - self.total.content_bytes
        deletions = max(min(change.tombstones, added_versions), 0)
        added_memory_bytes = _memory_for(added_versions, deletions, added_bytes, change, loose_bytes_max)
        memory_bytes = self.total.memory_bytes + added_memory_bytes
        self.total = _Amount(versions, content_bytes, memory_bytes, self.total.deletions + deletions)
        for scale in _SCALES:
            samples = self._samples.setdefault(scale, [])
            if not samples or now - samples[-1][0] >= scale.interval_seconds - CHECK_SECONDS / 2:
                samples.append((now, self.total))
                del samples[: -scale.intervals - 1]

    def rate(self, scale: _Scale) -> _Amount:
        """Return the growth per second that every interval has reached."""
        samples = self._samples[scale]
        if len(samples) <= scale.intervals or samples[-1][1] == samples[-2][1]:
            return _Amount()
        rates = [
            [(new - old) / (end - start) for old, new in zip(before, after, strict=True)]
            for (start, before), (end, after) in pairwise(samples)
        ]
        return _Amount(*(max(min(column), 0) for column in zip(*rates, strict=True)))


def _memory_for(
    versions: float, deletions: float, content_bytes: float, change: _Totals, loose_bytes_max: int
) -> float:
    """Estimate the memory of the versions that a rule has gained since the last check."""
    if versions <= 0:
        return 0
    are_small = content_bytes <= versions * loose_bytes_max
    small_bytes = min(content_bytes, versions * loose_bytes_max)
    if not change.removed_rows:  # Removals would hide how much small content was added.
        small_bytes = min(small_bytes, change.small_bytes)
    elif not are_small:
        small_bytes = 0
    rows = versions + deletions
    blobs = 0 if are_small else versions
    return rows * ROW_BYTES + blobs * BLOB_BYTES + max(small_bytes, 0)


@attrs.define
class GrowthWatch:
    """Knows the fastest growing rules, as long as `watch` runs."""

    _store: Store
    _can_seal_small: Callable[[], bool] = lambda: True
    """Whether the disk has room for small versions."""
    forecasts: Sequence[RuleGrowth] = attrs.field(default=(), init=False)
    _series: dict[Name, _Series] = attrs.field(factory=dict, init=False)
    _prefixes: set[Name] = attrs.field(factory=set, init=False)
    _totals: _Totals = attrs.field(factory=_Totals, init=False)

    async def watch(self) -> None:
        """Check the rules regularly until cancelled. Many rules are checked less often, to bound the CPU time."""
        while True:
            rules = len(self._store.kept.rules.by_prefix)
            await sleep_roughly(CHECK_SECONDS * max(rules / _RULES_AT_ONCE, 1))
            await self.check(trio.current_time())

    async def check(self, now: float) -> None:
        """Measure all rules at a time in seconds, and update the forecasts."""
        store = self._store
        if store.is_unloaded or store.unfinished_import is not None:  # A restore is no growth.
            self._series = {}
            self.forecasts = ()
            return
        kept = store.kept
        totals = _Totals(kept.removed, kept.tombstones, kept.resident_bytes - kept.sealable.size_bytes)
        change = _Totals(*(new - old for old, new in zip(self._totals, totals, strict=True)))
        self._totals = totals
        rules = {prefix: rule for prefix, rule in kept.rules.by_prefix.items() if rule.state is not RuleState.ENDED}
        self._forget_parents_of(rules.keys() - self._prefixes)
        self._prefixes = set(rules)
        aged = dict(kept.rules.aged_out)
        usages = await self._own_usages(sorted(rules))
        # Small versions move to disk before they fill the memory.
        loose_bytes_max = SEALED_BYTES_MIN - 1 if self._can_seal_small() else LOOSE_BYTES_MAX
        series = {}
        forecasts = []
        for prefix, (versions, content_bytes) in usages.items():
            if not versions or rules[prefix].state is not RuleState.KEEPING:
                continue
            aged_versions, aged_bytes = aged.get(prefix, (0, 0))
            total = versions + aged_versions, content_bytes + aged_bytes
            series[prefix] = self._series.get(prefix) or _Series(_Amount(*total))
            series[prefix].advance(*total, change, now, loose_bytes_max)
            forecast = self._forecast(rules[prefix], series[prefix], _Amount(versions, content_bytes))
            if forecast.disk_bytes:
                forecasts.append(forecast)
            await trio.lowlevel.checkpoint()
        self._series = series
        self.forecasts = self._reported(forecasts)

    def _forget_parents_of(self, new_prefixes: Iterable[Name]) -> None:
        """Observe the rules anew from which others have taken a folder, since that may have caused the growth."""
        if not self._series:
            return
        for prefix in new_prefixes:
            if parent := self._store.kept.rules.in_force(prefix[:-1]):
                self._series.pop(parent.prefix, None)

    async def _own_usages(self, prefixes: Sequence[Name]) -> dict[Name, tuple[int, int]]:
        """Return the versions and bytes under each of the sorted prefixes, without those under the longer ones."""
        usages: dict[Name, tuple[int, int]] = {}
        for start in range(0, len(prefixes), _RULES_AT_ONCE):
            usages |= self._store.kept.usages(prefixes[start : start + _RULES_AT_ONCE])
            await trio.lowlevel.checkpoint()
        parents: list[Name] = []
        for prefix in prefixes:
            while parents and not prefix.startswith(parents[-1]):
                parents.pop()
            if parents:
                versions, content_bytes = usages[prefix]
                parent_versions, parent_bytes = usages[parents[-1]]
                usages[parents[-1]] = parent_versions - versions, parent_bytes - content_bytes
            parents.append(prefix)
        return usages

    def _forecast(self, rule: KeepRule, series: _Series, held: _Amount) -> _Forecast:
        memory_bytes = content_bytes = 0.0
        for scale in _SCALES:
            rate = series.rate(scale)
            if not rate.versions:
                continue
            age_seconds = self._age_seconds(rule)
            seconds = scale.horizon_seconds
            # The limit is per name, so it doesn't bound files that come and go under ever new names.
            versions_max = self._versions_max(rule) + rule.versions * rate.deletions * seconds
            seconds = min(seconds, (versions_max - held.versions) / rate.versions)
            growing_seconds = min(seconds, age_seconds - held.versions / rate.versions)
            memory_bytes = max(memory_bytes, rate.memory_bytes * growing_seconds)
            if rate.content_bytes:
                growing_seconds = min(seconds, age_seconds - held.content_bytes / rate.content_bytes)
                content_bytes = max(content_bytes, rate.content_bytes * growing_seconds)
        return _Forecast(rule.prefix, int(memory_bytes), int(content_bytes + _DISK_COPIES * memory_bytes))

    def _age_seconds(self, rule: KeepRule) -> float:
        """Return for how long a version stays, under the rule and under lifecycle rules for all of its files."""
        rules = self._store.kept.rules
        ages = [rule.age_us / MICROSECONDS or inf]
        if not rules.is_locked(rule.prefix):
            for each in rules.lifecycle_of(rule.prefix):
                if each.is_enabled and each.noncurrent_days and each.size_above < 0 and not each.size_below:
                    days = max(each.noncurrent_days + 1, rule.protection.default_days)  # They end at midnight.
                    ages.append(days * _DAY_SECONDS)
        return min(ages)

    def _versions_max(self, rule: KeepRule) -> float:
        """Return at most how many versions the rule allows the present names. Each has a current row or a tombstone."""
        kept = self._store.kept
        return rule.versions * (kept.rows - kept.versions) or inf

    def _reported(self, forecasts: Sequence[_Forecast]) -> list[RuleGrowth]:
        by_memory = nlargest(_REPORTED_RULES_MAX, forecasts, key=lambda each: each.memory_bytes)
        by_disk = nlargest(_REPORTED_RULES_MAX, forecasts, key=lambda each: each.disk_bytes)
        history = self._store.history
        recent = range(max(history.first_version, history.next_version - _SAMPLED_CHANGES), history.next_version)
        names: dict[Name, list[Name]] = {}
        for name in history.names(recent) if recent and forecasts else ():
            if rule := self._store.kept.rules.in_force(name):
                names.setdefault(rule.prefix, []).append(name)
        return [
            RuleGrowth(
                prefix=_text(prefix),
                busiest=_text(_busiest_folder(prefix, names.get(prefix, ()))),
                memory_bytes=memory_bytes,
                disk_bytes=disk_bytes,
            )
            for prefix, memory_bytes, disk_bytes in dict.fromkeys(by_memory + by_disk)
        ]


class _Forecast(NamedTuple):
    prefix: Name
    memory_bytes: int
    disk_bytes: int


def _busiest_folder(prefix: Name, names: Iterable[Name]) -> Name:
    """Return the subfolder that has more than half of some changed names, or else the prefix."""
    folders = Counter(name[: name.find(b"/", len(prefix)) + 1] or prefix for name in names)
    return next((folder for folder, count in folders.most_common(1) if 2 * count > folders.total()), prefix)


def _text(prefix: Name) -> str:
    return text_of(path_of(prefix))
