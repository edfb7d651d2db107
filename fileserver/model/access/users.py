"""Users, their permissions, and the authors of requests.

A permission has a level and a prefix, and holds for all names that begin with the prefix. `READ` is for looking at
files and their history, `WRITE` also for changing them, and `ADMIN` also for giving such permissions to others. What
`ANYONE` may do is allowed to all clients, signed in or not.

`BACKUP` and `BACKUP_KEYS` have no prefix, and include none of these. They only allow making a backup, and noting that.

A bucket's settings can give all clients two weaker permissions (:mod:`fileserver.model.s3.buckets`): `GET` for reading
a file's current version by name, and `LIST` for listing. Neither includes watches, the log or earlier versions.

Tokens are stored as hashes (:mod:`fileserver.model.access.token_hashes`). S3's signatures can only be checked with the
secret itself, so keys are stored as they are. A key grants all rights of its user, so a backup has them only on
request, and `BACKUP` isn't enough for that.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Annotated, Final, NamedTuple, TypeAlias

import attrs

from fileserver.model.files import Name
from fileserver.model.schema import ClockUs, Since, schema_of
from fileserver.model.values import frozen, value
from fileserver.model.versions import RESTORES_RECORDED_SINCE, USER_LIFECYCLE_SINCE

READ: Final = b"read"
WRITE: Final = b"write"
ADMIN: Final = b"admin"
LEVELS: Final = (READ, WRITE, ADMIN)
"""Each includes those before it."""
BACKUP: Final = b"backup"
BACKUP_KEYS: Final = b"backup-keys"
BACKUP_LEVELS: Final = (BACKUP, BACKUP_KEYS)
"""The second includes the first. Both need cluster version 4."""
GET: Final = b"get"
LIST: Final = b"list"
PUBLIC_LEVELS: Final = (GET, LIST)
TOKEN: Final = b"token"
REQUESTS: Final = b"requests"
NO_PERMISSIONS: Final = b"no-permissions"
ANYONE: Final = b"anyone"
OPERATOR: Final = b"operator"
"""Anyone who can read the files of a server."""

NOT_SIGNED_IN: Final = 0
BY_CERTIFICATE: Final = -1
BY_SERVER: Final = -2
"""The credential of the operator. Those of tokens and keys are greater than 0."""
WITHOUT_USERS: Final = 2**62
"""The credential of a signature that nobody has checked because there were no users. No user ever has it."""

USER_BYTES_MAX: Final = 64
"""The longest name of a user or client."""
KEY_BYTES_MAX: Final = 128
OLD_SECRET_BYTES_MAX: Final = 256
"""Enough for every key, and for the salt and the hash that a client makes of a token."""
OLD_SECRETS_MAX: Final = 4
"""How many replaced tokens of a user can work at a time, and how many replaced keys."""
OWN_REPLACEMENTS_MAX: Final = 5
"""How often in a day a user may replace their own secrets. That is too rarely to push a revoked one out of memory."""
SETTINGS_BYTES_MAX: Final = 64 * 1024
_REQUESTS_MAX: Final = 10**9
_NUMBER_BYTES_MAX: Final = 10
_LINE_BYTES: Final = 32
"""The words and numbers in a line of a backup."""
_EVERYTHING: Final = b""

is_deceptive: Final = partial(  # Compiling it here would slow down the start of every client.
    re.search,
    r"[\x80-\xa0\xad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2000-\u200b\u200e\u200f\u2028-\u202f\u205f-\u206f"
    r"\u2800\u3000\u3164\ufe00-\ufe0e\ufeff\uffa0\U000e0000-\U000e0fff\u2100-\u217f\uff01-\uff5e\U0001d400-\U0001d7ff]"
    r"|[A-Za-z][\u0251\u0261\u0370-\u058f]|[\u0251\u0261\u0370-\u058f][A-Za-z]"
    r"|[!-~][\u200c\u200d\ufe0f]|[\u200c\u200d\ufe0f][!-~]",
)
"""Finds invisible characters, restyled Latin letters, and Latin ones next to lookalikes such as Greek or Cyrillic.

Joiners count only next to ASCII, since Persian names and emoji need them.
The ranges are spelt out because all servers have to agree, whatever the Unicode version of their Python.
"""

Permission: TypeAlias = tuple[bytes, Name]
"""Level and prefix."""


@value
class Author:
    """Who makes a request."""

    name: bytes
    """The signed-in user, or else the name that the client has given itself."""
    credential: int = NOT_SIGNED_IN
    """How the client has proved that it is this user."""


ANONYMOUS: Final = Author(b"")
"""Equivalent to no author."""


def without_repetitions(prefixes: Iterable[Name]) -> tuple[Name, ...]:
    """Leave out prefixes that begin with another one."""
    kept: list[Name] = []
    for prefix in sorted(prefixes):
        if not kept or not prefix.startswith(kept[-1]):
            kept.append(prefix)
    return tuple(kept)


def is_within(name: Name, prefixes: Sequence[Name]) -> bool:
    """Return whether a name begins with one of some prefixes from `without_repetitions`. There may be thousands."""
    at = bisect_right(prefixes, name)
    return at > 0 and name.startswith(prefixes[at - 1])


def part_within(prefix: Name, prefixes: tuple[Name, ...]) -> tuple[Name, ...]:
    """Return the prefixes of the names that begin with ``prefix`` and with one from `without_repetitions`."""
    if is_within(prefix, prefixes):
        return (prefix,)
    start = bisect_left(prefixes, prefix)
    return prefixes[start : bisect_right(prefixes, prefix, start, key=lambda each: each[: len(prefix)])]


class Rights(NamedTuple):
    """What a client may do: the prefixes for each level, from `without_repetitions`."""

    read: tuple[Name, ...]
    write: tuple[Name, ...]
    admin: tuple[Name, ...]
    may_back_up: bool = False
    may_back_up_keys: bool = False

    @classmethod
    def of(cls, permissions: Sequence[Permission]) -> Rights:
        """Return the rights that come with these permissions."""
        read, write, admin = (
            without_repetitions(prefix for level, prefix in permissions if level in LEVELS[least:])
            for least in range(len(LEVELS))
        )
        has_keys = _EVERYTHING in admin or (BACKUP_KEYS, _EVERYTHING) in permissions
        return cls(read, write, admin, has_keys or (BACKUP, _EVERYTHING) in permissions, has_keys)

    @property
    def has_all(self) -> bool:
        """Whether nothing is forbidden."""
        return _EVERYTHING in self.admin

    def readable(self, prefix: Name) -> tuple[Name, ...]:
        """Return the prefixes of the names that begin with ``prefix`` and may be read. No name has two of them."""
        return part_within(prefix, self.read)

    def cover(self, permissions: Sequence[Permission]) -> bool:
        """Return whether these may be given to somebody, or taken away."""
        return self.has_all or (bool(permissions) and all(is_within(prefix, self.admin) for _, prefix in permissions))


ALL_RIGHTS: Final = Rights.of(((ADMIN, _EVERYTHING),))
NO_RIGHTS: Final = Rights((), (), ())


@frozen
class Settings:
    """What a client asks to change about a user; None to leave it as it is."""

    token: bytes | None = None
    """Salt and hash; empty for a user who signs in with a certificate only."""
    permissions: tuple[Permission, ...] | None = None
    requests_per_second: int | None = None

    @classmethod
    def parse(cls, text: bytes, *, may_clear: bool = False) -> Settings:
        """Read lines of a word and a value. ``may_clear`` allows `NO_PERMISSIONS`. Raises ValueError."""
        token = requests_per_second = None
        permissions: list[Permission] = []
        clears = False
        for line in text.splitlines():
            word, _, setting = line.partition(b" ")
            if b" " in setting and word != TOKEN:
                raise ValueError("a value contains a space")
            if word in LEVELS or (word in BACKUP_LEVELS and not setting):
                permissions.append((word, setting))
            elif line == NO_PERMISSIONS and may_clear:
                clears = True
            elif word == TOKEN:
                token = setting
            elif word == REQUESTS and setting.isdigit() and len(setting) <= _NUMBER_BYTES_MAX:
                requests_per_second = min(int(setting), _REQUESTS_MAX)
            else:
                raise ValueError("a line has an unknown word or a wrong value")
        return cls(token, tuple(permissions) if permissions or clears else None, requests_per_second)


def is_valid_key(key: bytes) -> bool:
    """Return whether a secret can be a user's key for S3."""
    return re.fullmatch(rb"[!-~]{16,%d}" % KEY_BYTES_MAX, key) is not None


def grants_backups(text: bytes) -> bool:
    """Return whether a user's settings include a permission to make backups."""
    return any(line.partition(b" ")[0] in BACKUP_LEVELS for line in text.splitlines())


@frozen
class OldSecret:
    """A token or key that has been replaced, and works until its deadline."""

    is_key: bool
    credential: int
    deadline_us: ClockUs
    secret: bytes = attrs.field(repr=False)
    """As in `User`: the key, or the token's salt and hash."""
    set_us: int = 0
    """The date at which it was set; 0 if that was before cluster version 5."""


@frozen
class User:
    """A user. Replaced as a whole when anything changes."""

    name: Name
    credential: int
    """That of the token; 0 if there never was one."""
    token: bytes
    permissions: tuple[Permission, ...]
    requests_per_second: int = 0
    """How many this user may send through each server; 0 for any number."""
    key_credential: int = 0
    """The key's credential; 0 without a key."""
    key: bytes = attrs.field(default=b"", repr=False)
    """The secret key for S3."""
    old_secrets: tuple[OldSecret, ...] = ()
    """Of each kind, the most recently replaced one is last."""
    token_set_us: int = 0
    key_set_us: int = 0
    """The dates at which the token and the key were set; 0 without one, or if that was before cluster version 5."""
    invites_since_us: int = 0
    """The user's join tokens from before this date have ended. Each token is signed for one value of this field."""
    awaits_key: Annotated[bool, Since(RESTORES_RECORDED_SINCE)] = False
    """Whether a backup has omitted the user's key, and no key has been set or revoked since."""
    expires_us: Annotated[int, Since(USER_LIFECYCLE_SINCE)] = 0
    """The date from which the user can't sign in; 0 for never."""
    is_expired: Annotated[bool, Since(USER_LIFECYCLE_SINCE)] = False
    """Whether the guarded date has reached `expires_us`. The secrets stay, so a later expiry lets the user back in."""
    token_set_by: Annotated[Name, Since(USER_LIFECYCLE_SINCE)] = b""
    key_set_by: Annotated[Name, Since(USER_LIFECYCLE_SINCE)] = b""
    """The users who have set the current secrets, and so may know them; empty if unknown."""
    token_used_us: Annotated[int, Since(USER_LIFECYCLE_SINCE)] = 0
    key_used_us: Annotated[int, Since(USER_LIFECYCLE_SINCE)] = 0
    """A date on the last day on which each current secret was used; 0 if no use is on record."""
    active_us: Annotated[int, Since(USER_LIFECYCLE_SINCE)] = 0
    """The same for any way of signing in, including a certificate or a secret that has been replaced since."""
    own_replacements_us: Annotated[tuple[int, ...], Since(USER_LIFECYCLE_SINCE)] = ()
    """The dates at which the user has recently replaced a secret without being their own admin."""

    def used_us(self, credential: int) -> int:
        """Return the last recorded use of a credential. Only the current secrets have dates of their own."""
        dates = {self.credential: self.token_used_us, self.key_credential: self.key_used_us}
        return dates.get(credential, self.active_us)

    @property
    def credentials(self) -> tuple[int, ...]:
        """The credentials of the token, the key and the old secrets, in this order. The first two can be 0."""
        return self.credential, self.key_credential, *(each.credential for each in self.old_secrets)

    @property
    def dates(self) -> dict[int, int]:
        """When each secret was set, by its credential, without those from before cluster version 5."""
        dates = self.token_set_us, self.key_set_us, *(old.set_us for old in self.old_secrets)
        return {credential: set_us for credential, set_us in zip(self.credentials, dates, strict=True) if set_us}

    def dated(self, date_of: Callable[[int], int]) -> User:
        """Return the user with a date for each secret, which a function gives for its credential."""
        return attrs.evolve(
            self,
            token_set_us=date_of(self.credential) if self.credential else 0,
            key_set_us=date_of(self.key_credential) if self.key_credential else 0,
            old_secrets=tuple(attrs.evolve(old, set_us=date_of(old.credential)) for old in self.old_secrets),
        )

    def for_backup(self, clock_us: int, *, with_keys: bool) -> User:
        """Return the user as a backup at ``clock_us`` saves it, without the secrets that have expired by then."""
        user = self
        if user.key and not with_keys:
            user = attrs.evolve(user, key=b"", key_credential=0, key_set_us=0, awaits_key=True)
            user = attrs.evolve(user, key_set_by=b"", key_used_us=0)
        if user.old_secrets:
            working = [old for old in user.old_secrets if old.deadline_us > clock_us]
            saved = tuple(old for old in working if with_keys or not old.is_key)
            user = attrs.evolve(user, old_secrets=saved)
        return schema_of(User).shift_clock(user, -clock_us)

    def restored(self, clock_us: int, last_credential: int) -> User:
        """Return a backup's user for a cluster that has given out credentials already, and has another clock."""

        def renumbered(credential: int) -> int:
            return last_credential + credential if credential else 0

        user = schema_of(User).shift_clock(self, clock_us)
        return attrs.evolve(
            user,
            credential=renumbered(user.credential),
            key_credential=renumbered(user.key_credential),
            old_secrets=tuple(attrs.evolve(old, credential=renumbered(old.credential)) for old in user.old_secrets),
        )

    def has_credential(self, credential: int) -> bool:
        """Return whether a credential greater than 0 is that of a token or key that works."""
        is_present = credential in (self.credential, self.key_credential)
        return is_present or any(each.credential == credential for each in self.old_secrets)

    @property
    def settings(self) -> bytes:
        """What ``add-user`` sets, as lines that `Settings.parse` can read."""
        lines = [b"%b %b" % permission for permission in self.permissions]
        if self.requests_per_second:
            lines.append(b"%b %d" % (REQUESTS, self.requests_per_second))
        if self.token:
            lines.append(b"%b %b" % (TOKEN, self.token))
        return b"\n".join(lines)

    @property
    def size_bytes(self) -> int:
        """What the user counts against `USERS_BYTES_MAX`. This decides results, so a change needs a cluster version."""
        values = self.token, self.key, *(each.secret for each in self.old_secrets)
        values += tuple(prefix for _, prefix in self.permissions)
        setter_bytes = len(self.token_set_by) + len(self.key_set_by)
        return (
            sum(map(len, values)) + setter_bytes + (len(values) + 2 * len(self.dates)) * (len(self.name) + _LINE_BYTES)
        )

    @property
    def salt(self) -> bytes:
        """The salt of the token."""
        return self.token.partition(b" ")[0]
