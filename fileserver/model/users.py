"""Users, their permissions, and the authors of requests.

A permission has a level and a prefix, and holds for all names that begin with the prefix. `READ` is for looking at
files and their history, `WRITE` also for changing them, and `ADMIN` also for giving such permissions to others. What
`ANYONE` may do is allowed to all clients, signed in or not.

`BACKUP` and `BACKUP_KEYS` have no prefix, and include none of these. They only allow making a backup, and noting that.

A bucket's settings can give all clients two weaker permissions (:mod:`fileserver.model.s3.buckets`): `GET` for reading
a file's current version by name, and `LIST` for listing. Neither includes watches, the log or earlier versions.

Tokens are random and long, so a single round of a fast hash is enough to protect them. S3's signatures can only be
checked with the secret itself, so keys are stored as they are. Whoever has a key can act as its user, so a backup has
them only on request, and `BACKUP` isn't enough for that.
"""

from __future__ import annotations

import hmac
import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from hashlib import blake2b, sha256
from typing import Final, NamedTuple, TypeAlias

import attrs

from fileserver.model.files import Name
from fileserver.model.values import frozen, value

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
        if is_within(prefix, self.read):
            return (prefix,)
        start = bisect_left(self.read, prefix)
        return self.read[start : bisect_right(self.read, prefix, start, key=lambda each: each[: len(prefix)])]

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
    def parse(cls, text: bytes) -> Settings:
        """Read lines of a word and a value. Raises ValueError."""
        token = requests_per_second = None
        permissions: list[Permission] = []
        for line in text.splitlines():
            word, _, setting = line.partition(b" ")
            if b" " in setting and word != TOKEN:
                raise ValueError("a value contains a space")
            if word in LEVELS or (word in BACKUP_LEVELS and not setting):
                permissions.append((word, setting))
            elif word == TOKEN:
                token = setting
            elif word == REQUESTS and setting.isdigit() and len(setting) <= _NUMBER_BYTES_MAX:
                requests_per_second = min(int(setting), _REQUESTS_MAX)
            else:
                raise ValueError("a line has an unknown word or a wrong value")
        return cls(token, tuple(permissions) or None, requests_per_second)


def grants_backups(text: bytes) -> bool:
    """Return whether a user's settings include a permission to make backups."""
    return any(line.partition(b" ")[0] in BACKUP_LEVELS for line in text.splitlines())


@frozen
class OldSecret:
    """A token or key that has been replaced, and works until its deadline."""

    is_key: bool
    credential: int
    deadline_us: int
    """On the cluster clock. In a backup, the time that was left."""
    secret: bytes = attrs.field(repr=False)
    """As in `User`: the key, or the token's salt and hash."""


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
    dates: Mapping[int, int] = attrs.field(factory=dict)
    """When each secret was set, by its credential. Secrets from before cluster version 5 have no date."""
    invites_since_us: int = 0
    """The user's join tokens from before this date have ended. Each token is signed for one value of this field."""

    @property
    def credentials(self) -> tuple[int, ...]:
        """The credentials of the token, the key and the old secrets, in this order. The first two can be 0."""
        return self.credential, self.key_credential, *(each.credential for each in self.old_secrets)

    def has_credential(self, credential: int) -> bool:
        """Return whether a credential greater than 0 is that of a token or key that works."""
        is_present = credential in (self.credential, self.key_credential)
        return is_present or any(each.credential == credential for each in self.old_secrets)

    @property
    def settings(self) -> bytes:
        """All settings except the key as lines, which `Settings.parse` can read."""
        lines = [b"%b %b" % permission for permission in self.permissions]
        if self.requests_per_second:
            lines.append(b"%b %d" % (REQUESTS, self.requests_per_second))
        if self.token:
            lines.append(b"%b %b" % (TOKEN, self.token))
        return b"\n".join(lines)

    @property
    def size_bytes(self) -> int:
        """At least the size of the user's lines in a backup."""
        values = self.token, self.key, *(each.secret for each in self.old_secrets)
        values += tuple(prefix for _, prefix in self.permissions)
        return sum(map(len, values)) + (len(values) + 2 * len(self.dates)) * (len(self.name) + _LINE_BYTES)

    @property
    def salt(self) -> bytes:
        """The salt of the token."""
        return self.token.partition(b" ")[0]

    def credential_of(self, token: bytes) -> int:
        """Return the credential of a token that works, or else 0. This takes the same time for any wrong token."""
        if _matches(self.token, token):
            return self.credential
        return next((it.credential for it in self.old_secrets if not it.is_key and _matches(it.secret, token)), 0)

    @property
    def fingerprint(self) -> int:
        """What the user adds to the digest of all users."""
        text = b"%b %d\n%b" % (self.name, self.credential, self.settings)
        if self.key:
            text += b"\nkey %d %b" % (self.key_credential, self.key)
        for each in self.old_secrets:
            text += b"\nold %d %d %d %b" % attrs.astuple(each)
        if self.dates or self.invites_since_us:
            text += b"\ndates %a %d" % (sorted(self.dates.items()), self.invites_since_us)
        return int.from_bytes(blake2b(text, digest_size=16).digest(), "little")


def _matches(stored: bytes, token: bytes) -> bool:
    salt, _, hashed = stored.partition(b" ")
    return hmac.compare_digest(hash_token(salt, token), hashed) and bool(hashed)


def hash_token(salt: bytes, token: bytes) -> bytes:
    """Return the hexadecimal hash that is stored instead of a token."""
    return sha256(salt + b" " + token).hexdigest().encode()
