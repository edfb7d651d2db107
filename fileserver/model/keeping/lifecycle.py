"""The lifecycle rules of S3's buckets, which expire objects, noncurrent versions, tombstones and unfinished uploads.

A rule is one line of JSON with the fields of `LifecycleRule` that differ from their defaults. Objects and uploads are
due by their dates, because S3 announces the date of an expiry. Versions and tombstones are due by the cluster clock.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from fileserver.model.files import PATH_BYTES_MAX, VERSION_MAX, Name
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.names import path_of
from fileserver.model.schema import from_json, to_json
from fileserver.model.versions import SUPPORTED_VERSION

LIFECYCLE_RULES_MAX: Final = 1000
"""For one bucket."""
ID_LENGTH_MAX: Final = 255


class LifecycleRule(NamedTuple):
    """A filter and its actions. 0 leaves out an action or a bound."""

    id: str
    is_enabled: bool = True
    prefix: str = ""
    """Of keys, so without the bucket."""
    size_above: int = -1
    size_below: int = 0
    days: int = 0
    date_us: int = 0
    noncurrent_days: int = 0
    newer_versions: int = 0
    """How many noncurrent versions stay in spite of `noncurrent_days`."""
    expires_markers: bool = False
    """Whether to remove a tombstone once it is the only version."""
    abort_days: int = 0
    spelling: str = ""
    """For the gateway, which has to return a rule in the form in which it was given."""

    def covers(self, key: bytes, size: int | None = None) -> bool:
        """Return whether the rule applies to an object. Tombstones and uploads have no size."""
        if not (self.is_enabled and key and key.startswith(self.prefix.encode())):
            return False
        if size is None:
            return self.size_above < 0
        return self.size_above < size and not 0 < self.size_below <= size

    def expiry_us(self, created_us: int) -> int:
        """Return the date at which an object expires; 0 if never."""
        return midnight_after(created_us, self.days) if self.days else self.date_us


class DueDate(NamedTuple):
    """When a lifecycle rule removes an object or an upload."""

    date_us: int
    rule_id: str


class LifecycleIndex:
    """The rules of one bucket by prefix."""

    def __init__(self, rules: Sequence[LifecycleRule] = ()) -> None:
        self.rules: Final = rules
        self._by_prefix: Final[dict[bytes, list[LifecycleRule]]] = {}
        for rule in rules:
            self._by_prefix.setdefault(rule.prefix.encode(), []).append(rule)
        self._lengths: Final = sorted({*map(len, self._by_prefix)})

    def matching(self, key: bytes) -> list[LifecycleRule]:
        """Return the rules whose prefix a key begins with."""
        return [rule for size in self._lengths if size <= len(key) for rule in self._by_prefix.get(key[:size], ())]


def key_of(name: Name) -> bytes:
    """Return the path of a file within its bucket."""
    return path_of(name.partition(b"/")[2])


def midnight_after(date_us: int, days: int) -> int:
    """Add days to a date, and round up to midnight in UTC, as Amazon does."""
    whole_days = (date_us + DAY_US - 1) // DAY_US
    return (whole_days + days) * DAY_US


def first_expiry(rules: Iterable[LifecycleRule], key: bytes, size: int, created_us: int) -> DueDate | None:
    """Return the date at which an object expires, and the id of that rule; None if it never does."""
    first = None
    for rule in rules:
        date_us = rule.expiry_us(created_us)
        if date_us and rule.covers(key, size) and (first is None or (date_us, rule.id) < first):
            first = DueDate(date_us, rule.id)
    return first


def first_abort(rules: Iterable[LifecycleRule], key: bytes, began_us: int) -> DueDate | None:
    """Return the date at which a multipart upload is aborted, and the id of that rule; None if no rule applies."""
    aborting = (rule for rule in rules if rule.abort_days and rule.covers(key))
    return min([DueDate(midnight_after(began_us, rule.abort_days), rule.id) for rule in aborting], default=None)


def encode_lifecycle(rules: Iterable[LifecycleRule]) -> bytes:
    """Return a line for each rule."""
    return b"".join(to_json(rule) + b"\n" for rule in rules)


def lifecycle_checksum(rules: Iterable[LifecycleRule]) -> int:
    """Return what a change has to name, so that it doesn't undo a concurrent one; 0 if there are no rules."""
    return zlib.crc32(encode_lifecycle(rules))


def text_bytes(lifecycles: Mapping[Name, Sequence[LifecycleRule]]) -> int:
    """Return how much the buckets and the texts of their rules take in a backup. This is far faster than encoding."""
    texts = "".join([rule.id + rule.prefix + rule.spelling for rules in lifecycles.values() for rule in rules])
    return len(json.dumps(texts)) + sum(len(bucket) * len(rules) for bucket, rules in lifecycles.items())


def parse_lifecycle(lines: bytes, cluster_version: int = SUPPORTED_VERSION) -> tuple[LifecycleRule, ...]:
    """Read what `encode_lifecycle` returned, with the fields that a cluster version has. Raises ValueError."""
    rules = tuple(from_json(LifecycleRule, line, cluster_version) for line in lines.splitlines())
    if len(rules) > LIFECYCLE_RULES_MAX or not all(map(is_valid_rule, rules)):
        raise ValueError("there are too many lifecycle rules, or a field is out of range")
    return rules


def is_valid_rule(rule: LifecycleRule) -> bool:
    """Return whether a rule is within the limits. Raises ValueError if its prefix isn't valid Unicode."""
    if rule.size_above == VERSION_MAX or len(rule.prefix.encode()) > PATH_BYTES_MAX:
        return False
    return max(len(rule.id), len(rule.spelling)) <= ID_LENGTH_MAX
