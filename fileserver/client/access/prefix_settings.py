"""The settings that belong to prefixes, as far as a caller may see them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from fileserver.client.access.own_rights import rights_of
from fileserver.client.core.messages import expect
from fileserver.client.errors import DeniedError
from fileserver.client.history.past import AnySession
from fileserver.client.history.rules import list_rules
from fileserver.model import answers
from fileserver.model.access.users import Rights, User
from fileserver.model.files import Name
from fileserver.model.keeping.kept import KeepRule, RuleState, rule_in_force
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.names import name_of
from fileserver.model.queries import ListQuotas, ListUsers
from fileserver.model.quotas import Quota
from fileserver.model.s3.buckets import NO_SETTINGS, BucketSettings, bucket_of


class PrefixSettings:
    """Rules, public permissions, quotas and users, with look-ups by prefix."""

    def __init__(
        self,
        rule_set: RuleSet,
        quotas: Sequence[Quota],
        users: Sequence[User],
        *,
        anyone_reads: Sequence[Name],
        sees_all: bool,
    ) -> None:
        self.rules: Final = {rule.prefix: rule for rule in rule_set.rules}
        self.public: Final = {bucket: BucketSettings.from_summary(each) for bucket, each in rule_set.buckets.items()}
        self.lifecycles: Final = rule_set.lifecycles
        self.quotas: Final = {quota.prefix: quota for quota in quotas}
        self.users: Final = {user.name: user for user in users}
        self.anyone_reads: Final = tuple(anyone_reads)
        """The prefixes that the user ``anyone`` may read. Unlike `users`, every caller sees them."""
        self.sees_all: Final = sees_all
        """Whether the caller is an admin of all files."""
        self._lengths: Final = sorted({*map(len, self.rules), *map(len, self.quotas)}, reverse=True)
        # A caller sees only users whose permissions it has itself.
        self._admin: Final = Rights.of([each for user in users for each in user.permissions]).admin

    def is_admin_of(self, prefix: Name) -> bool:
        """Return whether the caller is known to be an admin of a prefix."""
        return self.sees_all or prefix.startswith(self._admin)

    def deciding_rule(self, prefix: Name) -> KeepRule | None:
        """Return the rule that decides whether new versions under a prefix are kept, if there is one."""
        return rule_in_force(self.rules, self._lengths, prefix)

    def keeping_rule(self, prefix: Name) -> KeepRule | None:
        """Return the rule that keeps the versions under a prefix, if any does."""
        rule = self.deciding_rule(prefix)
        return rule if rule is not None and rule.state is RuleState.KEEPING else None

    def locked_rule(self, prefix: Name) -> KeepRule | None:
        """Return the locked rule that protects the versions under a prefix for longest, if any does."""
        covering = filter(None, map(self.rules.get, self._beginnings(prefix)))
        locked = [rule for rule in covering if rule.protection.is_locked_for(prefix)]
        return max(locked, key=lambda rule: rule.age_us, default=None)

    def object_lock_rule(self, prefix: Name) -> KeepRule | None:
        """Return the rule of a prefix's bucket, if that has Object Lock."""
        rule = self.rules.get(bucket_of(prefix))
        return rule if rule is not None and rule.protection.has_object_lock else None

    def quotas_of(self, prefix: Name) -> list[Quota]:
        """Return the quotas that cover a prefix, narrowest first."""
        return [*filter(None, map(self.quotas.get, self._beginnings(prefix)))]

    def public_in(self, prefix: Name) -> BucketSettings:
        """Return the public permissions of a prefix's bucket."""
        return self.public.get(bucket_of(prefix), NO_SETTINGS)

    def lifecycle_in(self, prefix: Name) -> list[tuple[Name, LifecycleRule]]:
        """Return the enabled lifecycle rules of a prefix's bucket, each with the prefix of the names that it covers."""
        bucket = bucket_of(prefix)
        rules = self.lifecycles.get(bucket, ())
        return [(bucket + name_of(rule.prefix.encode()), rule) for rule in rules if rule.is_enabled]

    def _beginnings(self, prefix: Name) -> Iterator[Name]:
        return (prefix[:length] for length in self._lengths if length <= len(prefix))


async def read_settings(session: AnySession, prefix: Name = b"") -> PrefixSettings:
    """Return the rules that overlap a prefix, and all quotas and users. Raises ClientError."""
    rule_set = await list_rules(session, prefix)
    quotas = expect(answers.Quotas, await session.call(ListQuotas())).quotas
    rights = await rights_of(session)
    users: Sequence[User] = ()
    if rights["is_admin"] or not rights["is_signed_out"]:  # A denial would end up in the audit log.
        with suppress(DeniedError):  # A certificate can name a user that doesn't exist.
            users = expect(answers.Users, await session.call(ListUsers())).users
    anyone_reads = [each.encode() for each in rights["anyone_reads"]]
    return PrefixSettings(rule_set, quotas, users, anyone_reads=anyone_reads, sees_all=bool(rights["is_admin"]))
