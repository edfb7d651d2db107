"""The kinds of record that snapshots and backups store one by one, each as a line with a word and JSON.

A `RuleSet` is taken apart, so that no record grows with the number of rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Annotated, Final, NamedTuple

from fileserver.model.access.admissions import Admissions
from fileserver.model.access.domain import Domain
from fileserver.model.access.revocations import RevokedSecrets
from fileserver.model.access.users import User
from fileserver.model.copies.copy_records import CopyRecord
from fileserver.model.copies.progress import ProgressRecord
from fileserver.model.files import Name
from fileserver.model.keeping.kept import Gap, KeepRule
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.model.keeping.rule_set import SKIPPED, RuleSet
from fileserver.model.keeping.safety_net import NetSetting
from fileserver.model.quotas import Quota
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.schema import Since, UnknownField, from_json, to_json
from fileserver.model.versions import OWN_GAPS_SINCE, SUPPORTED_VERSION


class BucketLifecycle(NamedTuple):
    """One lifecycle rule of a bucket."""

    bucket: Name
    rule: LifecycleRule


class RestoredBucket(NamedTuple):
    """When a restore has restarted the days of a bucket's lifecycle rules."""

    bucket: Name
    date_us: int


class ConfiguredBucket(NamedTuple):
    """The settings of a bucket."""

    bucket: Name
    settings: BucketSettings


class RuleGaps(NamedTuple):
    """The gaps that count for all files of a rule."""

    prefix: Name
    gaps: tuple[Gap, ...]
    are_copied: Annotated[bool, Since(OWN_GAPS_SINCE)] = False
    """See `RuleSet.are_gaps_copied`."""


class FileGaps(NamedTuple):
    """The gaps of one file."""

    name: Name
    gaps: tuple[Gap, ...]


KINDS: Final[dict[str, type]] = {
    "user": User,
    "revoked": RevokedSecrets,
    "admissions": Admissions,
    "quota": Quota,
    "rule": KeepRule,
    "lifecycle": BucketLifecycle,
    "restored": RestoredBucket,
    "bucket": ConfiguredBucket,
    "rule-gaps": RuleGaps,
    "file-gaps": FileGaps,
    "standby": ProgressRecord,
    "copy": CopyRecord,
    "domain": Domain,
    "net": NetSetting,
}
_WORDS: Final = {kind: word.encode() for word, kind in KINDS.items()}


def record_lines(records: Iterable[object], cluster_version: int = SUPPORTED_VERSION) -> Iterator[bytes]:
    """Yield a line for each record. Unlike CBOR, JSON can hold every string that a command accepts."""
    for record in records:
        yield b"%b %b\n" % (_WORDS[type(record)], to_json(record, cluster_version))


def parse_record(line: bytes, cluster_version: int = SUPPORTED_VERSION) -> object:
    """Read one of the `record_lines`. Raises ValueError."""
    first, _, encoded = line.partition(b" ")
    word = first.decode()
    if word not in KINDS:
        raise UnknownField(f"a stored record has the unknown kind {word!r:.50}")
    return from_json(KINDS[word], encoded, cluster_version)


def records_of(rule_set: RuleSet) -> Iterator[object]:
    """Yield the records of a rule set. The rules come before their gaps, which a store can't add without them."""
    yield from rule_set.rules
    for bucket, rules in rule_set.lifecycles.items():
        for rule in rules:
            yield BucketLifecycle(bucket, rule)
    for bucket, date_us in rule_set.restored_us.items():
        yield RestoredBucket(bucket, date_us)
    for bucket, settings in rule_set.buckets.items():
        yield ConfiguredBucket(bucket, settings)
    for prefix, gaps in _by_name(rule_set.rule_gaps):
        yield RuleGaps(prefix, gaps, rule_set.are_gaps_copied and prefix != SKIPPED)
    for name, gaps in _by_name(rule_set.gaps):
        yield FileGaps(name, gaps)


def rule_set_among(records: Iterable[object]) -> RuleSet:
    """Return what `records_of` was given, and ignore records of other kinds."""
    rules = []
    lifecycles: dict[Name, list[LifecycleRule]] = {}
    restored_us = {}
    buckets = {}
    rule_gaps: list[tuple[Name, Gap]] = []
    file_gaps: list[tuple[Name, Gap]] = []
    are_gaps_copied = False
    for record in records:
        match record:
            case KeepRule():
                rules.append(record)
            case BucketLifecycle():
                lifecycles.setdefault(record.bucket, []).append(record.rule)
            case RestoredBucket():
                restored_us[record.bucket] = record.date_us
            case ConfiguredBucket():
                buckets[record.bucket] = record.settings
            case RuleGaps():
                rule_gaps += [(record.prefix, gap) for gap in record.gaps]
                are_gaps_copied |= record.are_copied
            case FileGaps():
                file_gaps += [(record.name, gap) for gap in record.gaps]
    return RuleSet(rules, lifecycles, file_gaps, rule_gaps, buckets, restored_us, are_gaps_copied)


def _by_name(gaps: Sequence[tuple[Name, Gap]]) -> Iterator[tuple[Name, tuple[Gap, ...]]]:
    for name, own in groupby(gaps, itemgetter(0)):
        yield name, tuple(gap for _, gap in own)
