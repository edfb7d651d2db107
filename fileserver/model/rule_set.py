"""Rules and the settings of buckets as text, which is the same in snapshots, in backups and in the reply to ``rules``.

There are six kinds of line::

    keep <state> <age> <versions> <known since: version> <date> <ended> <kept versions> <kept bytes> <prefix>
    lifecycle <bucket>/ <rule as JSON>
    restored <date> <bucket>/
    bucket <bucket>/ <settings as JSON>
    gap <start: version> <date> <end: version> <date> <name>
    gaps <start: version> <date> <end: version> <date> <prefix of a rule, or `SKIPPED`>
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import attrs

from fileserver.model.files import NAME_BYTES_MAX, VERSION_MAX, Name
from fileserver.model.keeping.kept import Gap, Instant, KeepRule, RuleState
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle, parse_lifecycle
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.values import frozen

RULE_SET_WORDS: Final = (b"keep", b"lifecycle", b"bucket", b"gap", b"gaps")
SKIPPED: Final = b"skipped versions"
"""In place of a prefix, marks the versions that a restore or a recovery has skipped. No real prefix has a space.

A new kind of line would keep release 0.4.0 from making backups.
"""


def skipped_between(before: int, after: int) -> tuple[Name, Gap]:
    """Return the entry of `RuleSet.rule_gaps` for a jump from one version to another. No date falls into its gap."""
    return SKIPPED, Gap(Instant(before + 1, VERSION_MAX), Instant(after, VERSION_MAX))


@frozen
class RuleSet:
    """Some or all of a cluster's rules."""

    rules: Sequence[KeepRule] = ()
    lifecycles: Mapping[Name, Sequence[LifecycleRule]] = attrs.field(factory=dict)
    """By the prefix of the bucket."""
    gaps: Sequence[tuple[Name, Gap]] = ()
    """The gaps of single files, beginning with the file whose last gap was added first."""
    rule_gaps: Sequence[tuple[Name, Gap]] = ()
    """The gaps that count for all files of a rule."""
    buckets: Mapping[Name, BucketSettings] = attrs.field(factory=dict)
    restored_us: Mapping[Name, int] = attrs.field(factory=dict)
    """When a restore has restarted the days of a bucket's lifecycle rules. Neither backups nor clients get this."""

    def __bool__(self) -> bool:
        return bool(self.rules or self.lifecycles or self.buckets or self.restored_us)

    def lines(self) -> Iterator[bytes]:
        """Yield the lines, with their line ends."""
        for prefix, state, age_us, versions, since, ended, kept, kept_bytes in self.rules:
            numbers = state, age_us, versions, *since, ended, kept, kept_bytes
            yield b"keep %d %d %d %d %d %d %d %d %b\n" % (*numbers, prefix)
        for bucket, rules in self.lifecycles.items():
            yield from (b"lifecycle %b %b" % (bucket, encode_lifecycle((rule,))) for rule in rules)
        yield from (b"restored %d %b\n" % (date_us, bucket) for bucket, date_us in self.restored_us.items())
        yield from (b"bucket %b %b\n" % (bucket, settings.encoded) for bucket, settings in self.buckets.items())
        for word, gaps in ((b"gaps", self.rule_gaps), (b"gap", self.gaps)):
            yield from (b"%b %d %d %d %d %b\n" % (word, *start, *end, name) for name, (start, end) in gaps)

    @classmethod
    def parse(cls, text: bytes) -> RuleSet:
        """Read what `lines` yielded. Raises ValueError."""
        rules = []
        gaps: dict[bytes, list[tuple[Name, Gap]]] = {b"gap": [], b"gaps": []}
        lifecycles: dict[Name, list[LifecycleRule]] = {}
        buckets = {}
        restored_us = {}
        for line in filter(None, text.split(b"\n")):
            word, _, rest = line.partition(b" ")
            if word == b"keep":
                (state, age_us, versions, version, date_us, *others), prefix = _fields(rest, 8)
                rules.append(KeepRule(prefix, RuleState(state), age_us, versions, Instant(version, date_us), *others))
            elif word == b"lifecycle":
                bucket, rule = rest.split(b" ", 1)
                _, bucket = _fields(bucket, 0)  # Checks its length.
                lifecycles.setdefault(bucket, []).extend(parse_lifecycle(rule))
            elif word == b"restored":
                (date_us,), bucket = _fields(rest, 1)
                restored_us[bucket] = date_us
            elif word == b"bucket":
                bucket, encoded = rest.split(b" ", 1)
                buckets[bucket] = BucketSettings.parse(encoded)
                if not buckets[bucket].belong_to(bucket):
                    raise ValueError("settings aren't those of their bucket")
            elif word in gaps:
                numbers, name = _fields(rest, 4)
                gaps[word].append((name, Gap(Instant(*numbers[:2]), Instant(*numbers[2:]))))
            else:
                raise ValueError("a line isn't about a rule")
        return cls(rules, lifecycles, gaps[b"gap"], gaps[b"gaps"], buckets, restored_us)


def _fields(text: bytes, count: int) -> tuple[list[int], Name]:
    """Return ``count`` numbers, and the name that follows them."""
    *words, name = text.split(b" ", count)
    numbers = [*map(int, words)]
    if len(numbers) < count or not all(0 <= each <= VERSION_MAX for each in numbers) or len(name) > NAME_BYTES_MAX:
        raise ValueError("a field of a rule is missing or out of range")
    return numbers, name
