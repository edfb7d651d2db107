"""Rules and the settings of buckets as text, in snapshots and backups up to cluster version 7.

The reply to ``rules`` has these lines in every cluster version. There are six kinds::

    keep <state> <age> <versions> <known since: version> <date> <ended> <kept versions> <kept bytes> <prefix>
    lifecycle <bucket>/ <rule as JSON>
    restored <date> <bucket>/
    bucket <bucket>/ <settings as JSON>
    gap <start: version> <date> <end: version> <date> <name>
    gaps <start: version> <date> <end: version> <date> <prefix of a rule, or `SKIPPED`>
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Final

from fileserver.model.files import NAME_BYTES_MAX, VERSION_MAX, Name
from fileserver.model.formats.released import LAST_CLUSTER_VERSION
from fileserver.model.keeping.kept import Gap, Instant, KeepRule, RuleState
from fileserver.model.keeping.lifecycle import LifecycleRule, parse_lifecycle
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.schema import to_json

BACKUP_WORDS: Final = (b"keep", b"lifecycle", b"bucket", b"gap", b"gaps")
"""The kinds of line that a backup can have."""


def rule_lines(rule_set: RuleSet) -> Iterator[bytes]:
    """Yield the lines, with their line ends."""
    for rule in rule_set.rules:
        limits = rule.state, rule.age_us, rule.versions
        usage = rule.kept_versions, rule.kept_bytes
        yield b"keep %d %d %d %d %d %d %d %d %b\n" % (*limits, *rule.known_since, rule.ended, *usage, rule.prefix)
    for bucket, rules in rule_set.lifecycles.items():
        for each in rules:
            yield b"lifecycle %b %b\n" % (bucket, to_json(each, LAST_CLUSTER_VERSION))
    for bucket, date_us in rule_set.restored_us.items():
        yield b"restored %d %b\n" % (date_us, bucket)
    for bucket, settings in rule_set.buckets.items():
        encoded = to_json(settings, LAST_CLUSTER_VERSION) if settings else b""
        yield b"bucket %b %b\n" % (bucket, encoded)
    for word, gaps in ((b"gaps", rule_set.rule_gaps), (b"gap", rule_set.gaps)):
        for name, (start, end) in gaps:
            yield b"%b %d %d %d %d %b\n" % (word, *start, *end, name)


def parse_rule_lines(text: bytes) -> RuleSet:
    """Read what `rule_lines` yielded. Raises ValueError."""
    rules = []
    gaps: dict[bytes, list[tuple[Name, Gap]]] = {b"gap": [], b"gaps": []}
    lifecycles: dict[Name, list[LifecycleRule]] = {}
    buckets = {}
    restored_us = {}
    for line in filter(None, text.split(b"\n")):
        word, _, rest = line.partition(b" ")
        if word == b"keep":
            rules.append(_keep_rule(rest))
        elif word == b"lifecycle":
            bucket, rule = rest.split(b" ", 1)
            _, bucket = _fields(bucket, 0)  # Checks its length.
            lifecycles.setdefault(bucket, []).extend(parse_lifecycle(rule, LAST_CLUSTER_VERSION))
        elif word == b"restored":
            (date_us,), bucket = _fields(rest, 1)
            restored_us[bucket] = date_us
        elif word == b"bucket":
            bucket, encoded = rest.split(b" ", 1)
            buckets[bucket] = parse_bucket_settings(encoded)
            if not buckets[bucket].belong_to(bucket):
                raise ValueError("settings aren't those of their bucket")
        elif word in gaps:
            numbers, name = _fields(rest, 4)
            gaps[word].append((name, Gap(Instant(*numbers[:2]), Instant(*numbers[2:]))))
        else:
            raise ValueError("a line isn't about a rule")
    return RuleSet(rules, lifecycles, gaps[b"gap"], gaps[b"gaps"], buckets, restored_us)


def parse_bucket_settings(encoded: bytes) -> BucketSettings:
    """Read the settings of a bucket, and accept exactly what release 0.8.0 accepts. Raises ValueError."""
    try:
        values = json.loads(encoded.decode() or "{}")
        documents = values.pop("documents", {})
        public = tuple((level.encode(), prefix.encode()) for level, prefix in values.pop("public", ()))
        is_valid = not values and all(isinstance(text, str) for text in documents.values())
    except (AttributeError, TypeError, RecursionError) as error:
        raise ValueError("the settings of a bucket have a wrong type") from error
    if not is_valid:
        raise ValueError("the settings of a bucket have an unknown key or a wrong value")
    settings = BucketSettings(documents=documents, public=public)
    settings.check()
    return settings


def _keep_rule(text: bytes) -> KeepRule:
    numbers, prefix = _fields(text, 8)
    state, age_us, versions, since, since_us, ended, kept_versions, kept_bytes = numbers
    return KeepRule(
        prefix=prefix,
        state=RuleState(state),
        age_us=age_us,
        versions=versions,
        known_since=Instant(since, since_us),
        ended=ended,
        kept_versions=kept_versions,
        kept_bytes=kept_bytes,
    )


def _fields(text: bytes, count: int) -> tuple[list[int], Name]:
    """Return ``count`` numbers, and the name that follows them."""
    *words, name = text.split(b" ", count)
    numbers = [*map(int, words)]
    if len(numbers) < count or not all(0 <= each <= VERSION_MAX for each in numbers) or len(name) > NAME_BYTES_MAX:
        raise ValueError("a field of a rule is missing or out of range")
    return numbers, name
