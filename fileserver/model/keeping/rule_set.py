"""A cluster's retention rules with their gaps, its lifecycle rules, and the settings of its buckets."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from fileserver.model.access.users import Permission
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.kept import Gap, Instant, KeepRule
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.model.s3.buckets import BucketSettings
from fileserver.model.values import frozen

SKIPPED: Final = b"skipped versions"
"""In place of a prefix, marks the versions that a restore or a recovery has skipped. No real prefix has a space."""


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
    are_gaps_copied: bool = False
    """Whether narrower rules have their own copy of the `rule_gaps` that concern them. Otherwise they inherit all."""

    def __bool__(self) -> bool:
        return bool(self.rules or self.lifecycles or self.buckets or self.restored_us)

    def summarized_permissions(self) -> list[Permission]:
        """Return what everybody may do, according to a reply to ``rules``."""
        buckets = map(BucketSettings.from_summary, self.buckets.values())
        return [permission for each in buckets for permission in each.shown_permissions]

    @classmethod
    def joined(cls, parts: Sequence[RuleSet]) -> RuleSet:
        """Return the rules of several parts. The lifecycle rules of a bucket can continue in the next part."""
        lifecycles: dict[Name, list[LifecycleRule]] = {}
        for part in parts:
            for bucket, rules in part.lifecycles.items():
                lifecycles.setdefault(bucket, []).extend(rules)
        return cls(
            rules=[rule for part in parts for rule in part.rules],
            lifecycles=lifecycles,
            gaps=[gap for part in parts for gap in part.gaps],
            rule_gaps=[gap for part in parts for gap in part.rule_gaps],
            buckets={bucket: settings for part in parts for bucket, settings in part.buckets.items()},
            restored_us={bucket: date_us for part in parts for bucket, date_us in part.restored_us.items()},
            are_gaps_copied=any(part.are_gaps_copied for part in parts),
        )
