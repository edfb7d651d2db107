"""The lifecycle rules of S3's buckets, which expire objects, noncurrent versions, tombstones and unfinished uploads.

A rule is one line of JSON with the fields of `LifecycleRule` that differ from their defaults. Objects and uploads are
due by their dates, because S3 announces the date of an expiry. Versions and tombstones are due by the cluster clock.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from fileserver.model.contents import PIECE_BYTES
from fileserver.model.files import PATH_BYTES_MAX, VERSION_MAX, Name
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.names import path_of

LIFECYCLE_RULES_MAX: Final = 1000
"""For one bucket."""
LIFECYCLE_BYTES_MAX: Final = PIECE_BYTES
"""For the encoded rules of one bucket."""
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


_FIELD_TYPES: Final = [*map(type, LifecycleRule(""))]
_unsigned_numbers: Final = attrgetter(*(key for key, it in LifecycleRule._field_defaults.items() if it == 0))
_ENCODER: Final = json.JSONEncoder(separators=(",", ":"))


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
    expiries = [DueDate(rule.expiry_us(created_us), rule.id) for rule in rules if rule.covers(key, size)]
    return min([each for each in expiries if each.date_us], default=None)


def first_abort(rules: Iterable[LifecycleRule], key: bytes, began_us: int) -> DueDate | None:
    """Return the date at which a multipart upload is aborted, and the id of that rule; None if no rule applies."""
    aborting = (rule for rule in rules if rule.abort_days and rule.covers(key))
    return min([DueDate(midnight_after(began_us, rule.abort_days), rule.id) for rule in aborting], default=None)


def encode_lifecycle(rules: Iterable[LifecycleRule]) -> bytes:
    """Return a line for each rule."""
    defaults = LifecycleRule._field_defaults
    objects = ({key: it for key, it in rule._asdict().items() if it != defaults.get(key)} for rule in rules)
    return "".join(_ENCODER.encode(each) + "\n" for each in objects).encode()


def text_bytes(lifecycles: Mapping[Name, Sequence[LifecycleRule]]) -> int:
    """Return how much the buckets and the texts of their rules take in a backup. This is far faster than encoding."""
    texts = "".join([rule.id + rule.prefix + rule.spelling for rules in lifecycles.values() for rule in rules])
    return len(json.dumps(texts)) + sum(len(bucket) * len(rules) for bucket, rules in lifecycles.items())


def parse_lifecycle(lines: bytes) -> tuple[LifecycleRule, ...]:
    """Read what `encode_lifecycle` returned. Raises ValueError."""
    try:
        rules = tuple(LifecycleRule(**json.loads(line)) for line in lines.splitlines())
    except (TypeError, RecursionError) as error:
        raise ValueError(f"not a lifecycle rule: {error}") from error
    if len(rules) > LIFECYCLE_RULES_MAX or not all(map(_is_valid, rules)):
        raise ValueError("there are too many lifecycle rules, or a field is out of range")
    return rules


def _is_valid(rule: LifecycleRule) -> bool:
    if [*map(type, rule)] != _FIELD_TYPES:
        return False
    numbers = (rule.size_above + 1, *_unsigned_numbers(rule))
    return (
        min(numbers) >= 0
        and max(numbers) <= VERSION_MAX
        and len(rule.prefix.encode()) <= PATH_BYTES_MAX
        and max(len(rule.id), len(rule.spelling)) <= ID_LENGTH_MAX
    )
