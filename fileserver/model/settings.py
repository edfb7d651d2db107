"""Users, quotas and rules as text, as backups have them.

Each line is ``user <name> <setting>``, where the setting is one that :class:`~fileserver.model.users.Settings` reads,
``key <name> <secret>``, ``old-token`` or ``old-key`` with ``<name> <microseconds left> <secret>``,
``quota <bytes> <files> <prefix>``, or one of :mod:`fileserver.model.rule_set`. A line ``rows <count>`` says
how many of the backup's files stand for kept versions and tombstones. Such a line can go on with ``dates <name>``
and the dates of that user's secrets. Earlier releases ignore that rest, so they can still read and restore the backup.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import chain
from typing import Final

import attrs

from fileserver.model.files import MAX_EXPTIME_SECONDS, QUOTA_PREFIX_BYTES_MAX, Name
from fileserver.model.quotas import Quota
from fileserver.model.rule_set import RULE_SET_WORDS, RuleSet
from fileserver.model.users import (
    OLD_SECRET_BYTES_MAX,
    OLD_SECRETS_MAX,
    REQUESTS,
    SETTINGS_BYTES_MAX,
    USER_BYTES_MAX,
    OldSecret,
    User,
    grants_backups,
)
from fileserver.model.values import frozen

ALL_SETTINGS_BYTES_MAX: Final = 64 << 20
"""What a restore accepts. Only an admin of all files can bring about more.

The settings of buckets take up to 8 MiB, the gaps of files 25 MiB, and the numbers in rules and their gaps 12 MiB. The
rest has the two limits below.
"""
USERS_BYTES_MAX: Final = 4 << 20
"""Once all users take more, admins of folders can only remove users and keys."""
RULE_TEXT_BYTES_MAX: Final = 1 << 20
"""The same for the text in the rules of either kind. Each gap of a rule repeats its prefix."""
_OLD_WORDS: Final = (b"old-token", b"old-key")
_LEFT_US_MAX: Final = 10**18
_DATES: Final = rb"dates (\S+)((?: [0-9]{1,18})+)"
_NO_SETTING: Final = REQUESTS + b" 0"
"""Stands for a user without token and permissions. Release 0.2.0 wrote nothing there, which an import refuses."""


@frozen
class ClusterSettings:
    """All users with their settings, which include the hashes of their tokens, all quotas and all rules."""

    users: Mapping[Name, bytes]
    quotas: Collection[Quota]
    rule_set: RuleSet = attrs.field(factory=RuleSet)
    rows: int = 0
    keys: Mapping[Name, bytes] = attrs.field(factory=dict, repr=False)
    """The users' secret keys for S3, if the backup was made with them."""
    old_secrets: Mapping[Name, Sequence[OldSecret]] = attrs.field(factory=dict)
    """These secrets have no credentials, and their deadlines count from the backup."""
    dates: Mapping[Name, Sequence[int]] = attrs.field(factory=dict)
    """When each user's token, key and old secrets were set, in this order; 0 if that is unknown."""

    @classmethod
    def of(
        cls, users: Mapping[Name, User], quotas: Collection[Quota], clock_us: int = 0, *, with_keys: bool = False
    ) -> ClusterSettings:
        """Return the settings of these users and quotas, as a backup at ``clock_us`` saves them."""
        in_order = sorted(users.items())
        keys = {name: user.key for name, user in in_order if with_keys and user.key}
        old_secrets: dict[Name, list[OldSecret]] = {}
        dates = {}
        for name, user in in_order:
            credentials = [user.credential, user.key_credential if with_keys else 0]
            for each in user.old_secrets:
                if each.deadline_us > clock_us and (with_keys or not each.is_key):
                    saved = attrs.evolve(each, credential=0, deadline_us=each.deadline_us - clock_us)
                    old_secrets.setdefault(name, []).append(saved)
                    credentials.append(each.credential)
            own = [user.dates.get(each, 0) for each in credentials]
            if any(own):
                dates[name] = own
        settings = {name: user.settings for name, user in in_order}
        return cls(settings, quotas, keys=keys, old_secrets=old_secrets, dates=dates)

    @property
    def has_keys_or_backup_users(self) -> bool:
        """Whether there are S3 keys, overlapping secrets, or users with a permission to make backups."""
        return bool(self.keys or self.old_secrets) or any(map(grants_backups, self.users.values()))

    @classmethod
    def parse(cls, text: bytes) -> ClusterSettings:
        """Read what `encode` returned. Raises ValueError."""
        users: dict[Name, list[bytes]] = {}
        quotas = []
        rules = []
        rows = 0
        keys = {}
        dates = {}
        old_secrets: dict[Name, list[OldSecret]] = {}
        for line in text.splitlines():
            word, name, *value = line.split(b" ", 2)
            if word == b"user" and value:
                users.setdefault(name, []).append(value[0] + b"\n")
            elif word == b"key" and value:
                keys[name] = value[0]
            elif word in _OLD_WORDS and value:
                old_secrets.setdefault(name, []).append(_old_secret(word, value[0]))
            elif word == b"quota" and value:
                files, prefix = value[0].split(b" ")
                quotas.append(Quota(prefix, int(name), int(files)))
            elif word in RULE_SET_WORDS:
                rules.append(line)
            elif word == b"rows":
                rows = int(name)
                if value and (match := re.fullmatch(_DATES, value[0])):
                    dates[match[1]] = [*map(int, match[2].split())]
            else:
                raise ValueError("a line is about neither a user nor a quota")
        joined = {name: b"".join(lines) for name, lines in users.items()}
        return cls(joined, quotas, RuleSet.parse(b"\n".join(rules)), rows, keys, old_secrets, dates)

    def encode(self) -> bytes:
        """Return a line for each setting."""
        return b"".join(self.lines())

    def lines(self) -> Iterator[bytes]:
        """Return these lines. The rules take long, so they are encoded on demand."""
        lines = [
            b"user %b %b\n" % (name, line or _NO_SETTING)
            for name, text in self.users.items()
            for line in text.splitlines() or [b""]
        ]
        lines += [b"key %b %b\n" % each for each in self.keys.items()]
        lines += [
            b"%b %b %d %b\n" % (b"old-key" if each.is_key else b"old-token", name, each.deadline_us, each.secret)
            for name, own in self.old_secrets.items()
            for each in own
        ]
        lines += [
            b"rows %d dates %b %b\n" % (self.rows, name, b" ".join(b"%d" % each for each in own))
            for name, own in self.dates.items()
        ]
        lines += [b"quota %d %d %b\n" % (each.bytes_max, each.files_max, each.prefix) for each in self.quotas]
        return chain(lines, self.rule_set.lines(), [b"rows %d\n" % self.rows] if self.rows else ())


def _old_secret(word: bytes, text: bytes) -> OldSecret:
    left_us, secret = text.split(b" ", 1)
    if not 0 < int(left_us) <= _LEFT_US_MAX:
        raise ValueError("the time of an old secret is out of range")
    return OldSecret(word == b"old-key", 0, int(left_us), secret)


def why_not_storable(text: bytes) -> str | None:
    """Return why settings must not enter the log, if so: the store accepts some that no snapshot can hold."""
    try:
        settings = ClusterSettings.parse(text)
    except ValueError:
        return "a line describes neither"
    # Token and permissions are set separately, each up to the limit.
    if any(len(name) > USER_BYTES_MAX or len(own) > 3 * SETTINGS_BYTES_MAX for name, own in settings.users.items()):
        return "the name or the settings of a user are too long"
    for own in settings.old_secrets.values():
        if len(own) > 2 * OLD_SECRETS_MAX or any(len(each.secret) > OLD_SECRET_BYTES_MAX for each in own):
            return "a user has too many old secrets, or one is too long"
    for quota in settings.quotas:
        is_in_range = all(0 <= most <= MAX_EXPTIME_SECONDS for most in (quota.bytes_max, quota.files_max))
        if not is_in_range or len(quota.prefix) > QUOTA_PREFIX_BYTES_MAX:
            return "a quota is out of range, or its prefix is too long"
    return None
