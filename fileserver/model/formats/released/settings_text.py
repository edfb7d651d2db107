"""Users, quotas and rules in the backups of formats 1 to 4.

Each line is ``user <name> <setting>``, where the setting is one that :class:`~fileserver.model.access.users.Settings`
reads, ``key <name> <secret>``, ``old-token`` or ``old-key`` with ``<name> <microseconds left> <secret>``, ``quota
<bytes> <files> <prefix>``, or one of :mod:`~fileserver.model.formats.released.rule_lines`. A line ``rows <count>`` says
how many of the backup's files stand for kept versions and tombstones. Such a line can go on with ``dates <name>`` and
the dates of that user's token, key and old secrets.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import count
from typing import Final

import attrs

from fileserver.model.access.users import (
    ANYONE,
    OLD_SECRET_BYTES_MAX,
    OLD_SECRETS_MAX,
    REQUESTS,
    SETTINGS_BYTES_MAX,
    USER_BYTES_MAX,
    OldSecret,
    User,
    grants_backups,
    is_valid_key,
)
from fileserver.model.errors import Reason
from fileserver.model.files import MAX_EXPTIME_SECONDS, QUOTA_PREFIX_BYTES_MAX, Name
from fileserver.model.formats.released.rule_lines import BACKUP_WORDS, parse_rule_lines, rule_lines
from fileserver.model.formats.released.users import user_from, user_settings, with_dates
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.quotas import Quota
from fileserver.model.settings import ClusterSettings
from fileserver.model.versions import BACKUP_USERS_SINCE, SECRET_DATES_SINCE

_OLD_WORDS: Final = (b"old-token", b"old-key")
_LEFT_US_MAX: Final = 10**18
_DATES: Final = rb"dates (\S+)((?: [0-9]{1,18})+)"
_NO_SETTING: Final = REQUESTS + b" 0"
"""Stands for a user without token and permissions."""


class BadUsers(ValueError):
    """The users are refused for another reason than a malformed line. Old logs must replay with the same reason."""

    def __init__(self, reason: Reason) -> None:
        super().__init__("a secret is invalid, or belongs to no user")
        self.reason: Final = reason


def settings_lines(settings: ClusterSettings) -> Iterator[bytes]:
    """Yield a line for each setting."""
    users = settings.users
    for user in users:
        for line in user_settings(user).splitlines() or [_NO_SETTING]:
            yield b"user %b %b\n" % (user.name, line)
    for user in users:
        if user.key:
            yield b"key %b %b\n" % (user.name, user.key)
    for user in users:
        for old in user.old_secrets:
            word = b"old-key" if old.is_key else b"old-token"
            yield b"%b %b %d %b\n" % (word, user.name, old.deadline_us, old.secret)
    for user in users:
        dates = user.token_set_us, user.key_set_us, *(old.set_us for old in user.old_secrets)
        if any(dates):
            yield b"rows %d dates %b %b\n" % (settings.rows, user.name, b" ".join(b"%d" % each for each in dates))
    for quota in settings.quotas:
        yield b"quota %d %d %b\n" % (quota.bytes_max, quota.files_max, quota.prefix)
    yield from rule_lines(settings.rule_set)
    if settings.rows:
        yield b"rows %d\n" % settings.rows


def parse_settings_text(text: bytes, cluster_version: int) -> ClusterSettings:
    """Read what `settings_lines` yielded, as an import in this cluster version does. Raises ValueError."""
    lines = _Lines.parse(text)
    if cluster_version < BACKUP_USERS_SINCE and lines.has_keys_or_backup_users:
        raise ValueError("the cluster version is too low for these users")
    users = lines.to_users() if lines.users else {}
    if cluster_version >= SECRET_DATES_SINCE:
        for name in users.keys() & lines.dates.keys():
            user = users[name]
            users[name] = with_dates(user, dict(zip(user.credentials, lines.dates[name], strict=False)))
    return ClusterSettings([*users.values()], lines.quotas, lines.rule_set, lines.rows)


def without_empty_settings(text: bytes) -> bytes:
    """Repair the line that release 0.2.0 wrote for a user without any settings, which an import refuses."""
    return re.sub(rb"(?m)^(user [^ \n]+ )$", rb"\1" + _NO_SETTING, text)


def why_not_storable(text: bytes) -> str | None:
    """Return why settings must not enter the log, if so: the store accepts some that no snapshot can hold."""
    try:
        lines = _Lines.parse(text)
    except ValueError:
        return "a line describes neither"
    # Token and permissions are set separately, each up to the limit.
    if any(len(name) > USER_BYTES_MAX or len(own) > 3 * SETTINGS_BYTES_MAX for name, own in lines.users.items()):
        return "the name or the settings of a user are too long"
    for own in lines.old_secrets.values():
        if len(own) > 2 * OLD_SECRETS_MAX or any(len(each.secret) > OLD_SECRET_BYTES_MAX for each in own):
            return "a user has too many old secrets, or one is too long"
    for quota in lines.quotas:
        is_in_range = all(0 <= most <= MAX_EXPTIME_SECONDS for most in (quota.bytes_max, quota.files_max))
        if not is_in_range or len(quota.prefix) > QUOTA_PREFIX_BYTES_MAX:
            return "a quota is out of range, or its prefix is too long"
    return None


@attrs.define
class _Lines:
    """The lines by kind, and those of users by name."""

    users: dict[Name, bytes] = attrs.Factory(dict)
    keys: dict[Name, bytes] = attrs.Factory(dict)
    old_secrets: dict[Name, list[OldSecret]] = attrs.Factory(dict)
    dates: dict[Name, list[int]] = attrs.Factory(dict)
    quotas: list[Quota] = attrs.Factory(list)
    rule_set: RuleSet = attrs.Factory(RuleSet)
    rows: int = 0

    @classmethod
    def parse(cls, text: bytes) -> _Lines:
        lines = cls()
        users: dict[Name, list[bytes]] = {}
        rules = []
        for line in text.splitlines():
            word, name, *value = line.split(b" ", 2)
            if word == b"user" and value:
                users.setdefault(name, []).append(value[0] + b"\n")
            elif word == b"key" and value:
                lines.keys[name] = value[0]
            elif word in _OLD_WORDS and value:
                lines.old_secrets.setdefault(name, []).append(_old_secret(word, value[0]))
            elif word == b"quota" and value:
                files, prefix = value[0].split(b" ")
                lines.quotas.append(Quota(prefix, int(name), int(files)))
            elif word in BACKUP_WORDS:
                rules.append(line)
            elif word == b"rows":
                lines.rows = int(name)
                if value and (match := re.fullmatch(_DATES, value[0])):
                    lines.dates[match[1]] = [*map(int, match[2].split())]
            else:
                raise ValueError("a line is about neither a user nor a quota")
        lines.users = {name: b"".join(own) for name, own in users.items()}
        lines.rule_set = parse_rule_lines(b"\n".join(rules))
        return lines

    @property
    def has_keys_or_backup_users(self) -> bool:
        return bool(self.keys or self.old_secrets) or any(map(grants_backups, self.users.values()))

    def to_users(self) -> dict[Name, User]:
        """Return the users. The text has no credentials, so number the tokens, the keys and the old secrets in turn."""
        credentials = count(1)
        users = {name: user_from(name, next(credentials), text) for name, text in self.users.items()}
        for name, key in self.keys.items():
            if name not in users:
                raise BadUsers(Reason.NO_USER)
            if not key:
                continue
            if name == ANYONE or not is_valid_key(key):
                raise BadUsers(Reason.BAD_KEY)
            users[name] = attrs.evolve(users[name], key=key, key_credential=next(credentials))
        for name, saved in self.old_secrets.items():
            if name not in users:
                raise BadUsers(Reason.NO_USER)
            old_secrets = tuple(attrs.evolve(each, credential=next(credentials)) for each in saved)
            users[name] = attrs.evolve(users[name], old_secrets=old_secrets)
        return users


def _old_secret(word: bytes, text: bytes) -> OldSecret:
    left_us, secret = text.split(b" ", 1)
    if not 0 < int(left_us) <= _LEFT_US_MAX:
        raise ValueError("the time of an old secret is out of range")
    return OldSecret(is_key=word == b"old-key", credential=0, deadline_us=int(left_us), secret=secret)
