"""Who may do what: the users of a cluster, and the names of files that each may read and change.

Theory of operation
    A permission has a level and a prefix, and holds for all names that begin with the prefix. `READ` is for looking at
    files and their history, `WRITE` also for changing them, and `ADMIN` also for giving such permissions to others.

    Every change comes with the user who makes it (`BY` in :mod:`fileserver.store.commands`) and with what proves that:
    a *credential*. Each new token gets the next number, which is the credential of the connections that have signed in
    with it. So they lose their permissions with the very log entry that removes the user or replaces the token.

    What `ANYONE` may do is allowed to all clients, signed in or not. The first user comes with such a user, who may
    write everything. So programs go on while they get their credentials, until an admin removes it.

    Tokens are random and long, so a single round of a fast hash is enough to protect them.

Invariants
    Either there are no users, and everything is allowed, or there is one who has `ADMIN` for all names.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterable, Mapping, Sequence
from hashlib import blake2b, sha256
from typing import Final, NamedTuple, TypeAlias

import attrs

from fileserver.store.commands import (
    ANY_VERSION,
    CHECK,
    CHECKPOINT,
    DIGEST,
    DROP,
    FLUSH,
    IMPORT,
    IMPORT_END,
    IMPORT_FILE,
    PART,
    REMOVE_USER,
    SET_QUOTA,
    SET_USER,
    Name,
    Refusal,
)

READ: Final = b"read"
WRITE: Final = b"write"
ADMIN: Final = b"admin"
LEVELS: Final = (READ, WRITE, ADMIN)
"""Each includes those before it."""
TOKEN: Final = b"token"
REQUESTS: Final = b"requests"
ANYONE: Final = b"anyone"
OPERATOR: Final = b"operator"
"""Whoever can read the files of a server."""

NOT_SIGNED_IN: Final = 0
BY_CERTIFICATE: Final = -1
BY_SERVER: Final = -2
"""The credential of the operator. Those of tokens are greater than 0."""

USER_BYTES_MAX: Final = 64
SETTINGS_BYTES_MAX: Final = 64 * 1024
_REQUESTS_MAX: Final = 10**9
_NUMBER_BYTES_MAX: Final = 10
_EVERYTHING: Final = b""

Permission: TypeAlias = tuple[bytes, Name]
"""Level and prefix."""


class Rights(NamedTuple):
    """What a client may do: the prefixes for each level."""

    read: tuple[Name, ...]
    write: tuple[Name, ...]
    admin: tuple[Name, ...]

    @classmethod
    def of(cls, permissions: Iterable[Permission]) -> Rights:
        """Return the rights that come with these permissions."""
        return cls(
            *(
                _without_repetitions(prefix for level, prefix in permissions if LEVELS.index(level) >= least)
                for least in range(len(LEVELS))
            )
        )

    @property
    def has_all(self) -> bool:
        """Whether nothing is forbidden."""
        return _EVERYTHING in self.admin

    def allow(self, operation: int, name: Name) -> bool:
        """Return whether a command may be carried out. Those that change users decide themselves."""
        if operation in (PART, DROP, DIGEST, SET_USER, REMOVE_USER):
            return True
        if operation in (FLUSH, IMPORT, IMPORT_FILE, IMPORT_END, SET_QUOTA, CHECKPOINT):
            return self.has_all
        return name.startswith(self.read if operation == CHECK else self.write)

    def readable(self, prefix: Name) -> tuple[Name, ...]:
        """Return the prefixes of the names that begin with ``prefix`` and may be read. No name has two of them."""
        if prefix.startswith(self.read):
            return (prefix,)
        return tuple(each for each in self.read if each.startswith(prefix))

    def cover(self, permissions: Sequence[Permission]) -> bool:
        """Return whether these may be given to somebody, or taken away."""
        return self.has_all or (
            bool(permissions) and all(bool(self.admin) and prefix.startswith(self.admin) for _, prefix in permissions)
        )


ALL_RIGHTS: Final = Rights((_EVERYTHING,), (_EVERYTHING,), (_EVERYTHING,))
NO_RIGHTS: Final = Rights((), (), ())


def _without_repetitions(prefixes: Iterable[Name]) -> tuple[Name, ...]:
    """Leave out prefixes that begin with another one."""
    kept: list[Name] = []
    for prefix in sorted(prefixes):
        if not kept or not prefix.startswith(kept[-1]):
            kept.append(prefix)
    return tuple(kept)


@attrs.frozen(slots=True)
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
            word, _, value = line.partition(b" ")
            if b" " in value and word != TOKEN:
                raise ValueError("a value contains a space")
            if word in LEVELS:
                permissions.append((word, value))
            elif word == TOKEN:
                token = value
            elif word == REQUESTS and value.isdigit() and len(value) <= _NUMBER_BYTES_MAX:
                requests_per_second = min(int(value), _REQUESTS_MAX)
            else:
                raise ValueError("a line has an unknown word or a wrong value")
        return cls(token, tuple(permissions) or None, requests_per_second)


@attrs.frozen(slots=True)
class User:
    """A user. Replaced as a whole when anything changes."""

    name: Name
    credential: int
    """That of the token; 0 if there never was one."""
    token: bytes
    permissions: tuple[Permission, ...]
    requests_per_second: int = 0
    """How many this user may send through each server; 0 for any number."""

    @property
    def settings(self) -> bytes:
        """All settings as lines, which `Settings.parse` can read."""
        lines = [b"%b %b" % permission for permission in self.permissions]
        if self.requests_per_second:
            lines.append(b"%b %d" % (REQUESTS, self.requests_per_second))
        if self.token:
            lines.append(b"%b %b" % (TOKEN, self.token))
        return b"\n".join(lines)

    def accepts(self, token: bytes) -> bool:
        """Return whether this is the user's token. This takes the same time for any token."""
        salt, _, hashed = self.token.partition(b" ")
        return hmac.compare_digest(hash_token(salt, token), hashed) and bool(hashed)

    @property
    def fingerprint(self) -> int:
        """What the user adds to the digest of all users."""
        text = b"%b %d\n%b" % (self.name, self.credential, self.settings)
        return int.from_bytes(blake2b(text, digest_size=16).digest(), "little")


def hash_token(salt: bytes, token: bytes) -> bytes:
    """Return the hexadecimal hash that is stored instead of a token."""
    return sha256(salt + b" " + token).hexdigest().encode()


_NOBODY: Final = User(b"", 0, b" " + b"0" * 64, ())


@attrs.define(eq=False, repr=False)
class UserTable:
    """The users of one store, by name. The attributes are for reading only."""

    by_name: dict[Name, User] = attrs.field(factory=dict)
    last_credential: int = 0
    """None is used twice, even if all users have been removed in between."""
    digest: int = 0
    _rights: dict[Name, Rights] = attrs.field(factory=dict, init=False)
    """Those that were asked for since the last change."""

    def __bool__(self) -> bool:
        """Return whether there are users, or have ever been."""
        return bool(self.by_name or self.last_credential)

    def rights(self, name: Name, credential: int) -> Rights:
        """Return what a client may do; nothing if its credential isn't valid any more."""
        if not self.by_name or credential == BY_SERVER:
            return ALL_RIGHTS
        user = self.by_name.get(name) if credential else None
        if credential > 0 and (user is None or user.credential != credential):
            return NO_RIGHTS
        key = ANYONE if user is None else name
        rights = self._rights.get(key)
        if rights is None:
            anyone = self.by_name.get(ANYONE, _NOBODY)
            rights = self._rights[key] = Rights.of((*anyone.permissions, *(user or _NOBODY).permissions))
        return rights

    def sign_in(self, name: Name, token: bytes) -> int:
        """Return the credential of a user with this token; 0 if there is none."""
        user = self.by_name.get(name, _NOBODY)
        return user.credential if user.accepts(token) else 0

    # Changes. Each returns why it is refused, or None.

    def set(self, rights: Rights, name: Name, version: int, text: bytes) -> Refusal | None:
        """Add a user with these settings if ``version`` is 0; with `ANY_VERSION`, change one."""
        old = self.by_name.get(name)
        try:
            settings = Settings.parse(text)
        except ValueError:
            return Refusal.BAD_USER
        if not 0 < len(name) <= USER_BYTES_MAX or name == OPERATOR or (name == ANYONE and settings.token):
            return Refusal.BAD_USER
        is_change = version == ANY_VERSION
        if (old is not None) != is_change:
            # Whoever may not see the users can't find out either who exists.
            known = Refusal.NO_USER if is_change else Refusal.USER_EXISTS
            return known if rights.admin else Refusal.DENIED
        old = old or User(name, 0, b"", ())
        permissions = old.permissions if settings.permissions is None else settings.permissions
        if not rights.cover(permissions) or (is_change and not rights.cover(old.permissions)):
            return Refusal.DENIED
        credential = old.credential if settings.token is None else self.last_credential + 1
        limit = old.requests_per_second if settings.requests_per_second is None else settings.requests_per_second
        token = old.token if settings.token is None else settings.token
        user = User(name, credential, token, permissions, limit)
        if not self._has_admin_with(name, user):
            return Refusal.NO_ADMIN
        if not self.by_name:
            self._put(User(ANYONE, 0, b"", ((WRITE, _EVERYTHING),)))
        self.last_credential = max(self.last_credential, credential)
        self._put(user)
        return None

    def remove(self, rights: Rights, name: Name) -> Refusal | None:
        """Remove a user; with an empty name, all of them."""
        if not name:
            if not rights.has_all:
                return Refusal.DENIED
            self.by_name, self.digest = {}, 0
            self._rights.clear()
            return None
        old = self.by_name.get(name)
        if old is None:
            return Refusal.NO_USER if rights.admin else Refusal.DENIED
        if not rights.cover(old.permissions):
            return Refusal.DENIED
        if not self._has_admin_with(name, None):
            return Refusal.NO_ADMIN
        self.digest -= self.by_name.pop(name).fingerprint
        self._rights.clear()
        return None

    def replace_all(self, settings: Mapping[Name, bytes]) -> Refusal | None:
        """Replace all users by those of a backup. Nobody stays signed in."""
        new = UserTable(last_credential=self.last_credential)
        try:
            for name, text in settings.items():
                new.last_credential += 1
                new.load(name, new.last_credential, text)
        except ValueError:
            return Refusal.BAD_USER
        if not new._has_admin_with(b"", None):
            return Refusal.NO_ADMIN
        self.by_name, self.last_credential, self.digest = new.by_name, new.last_credential, new.digest
        self._rights.clear()
        return None

    def _has_admin_with(self, name: Name, user: User | None) -> bool:
        """Return whether somebody may do everything after this user has been replaced."""
        others = (each for each in self.by_name.values() if each.name != name)
        admins = (
            each.name for each in (*others, *([user] if user else [])) if (ADMIN, _EVERYTHING) in each.permissions
        )
        return any(each != ANYONE for each in admins)

    def _put(self, user: User) -> None:
        old = self.by_name.get(user.name)
        self.digest += user.fingerprint - (0 if old is None else old.fingerprint)
        self.by_name[user.name] = user
        self._rights.clear()

    # Snapshots

    def copy(self) -> UserTable:
        """Return a copy."""
        return UserTable(self.by_name.copy(), self.last_credential, self.digest)

    def load(self, name: Name, credential: int, text: bytes) -> None:
        """Add a user from a snapshot. Raises ValueError."""
        settings = Settings.parse(text)
        limit = settings.requests_per_second or 0
        self._put(User(name, credential, settings.token or b"", settings.permissions or (), limit))
