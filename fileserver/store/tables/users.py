"""Who may do what: the users of a cluster, and the names of files that each may read and change.

Theory of operation
    Every proposal has an author, with a *credential* that proves who it is. Each new token or key gets the next
    number, which is the credential of the connections that have signed in with it. So they lose their permissions with
    the very log entry that removes the user or replaces the token or key. A replaced secret can also be kept for a
    while, with its credential. It then ends like a file that expires, at one position of the log.

    A user who has expired keeps all secrets and permissions, but gets no rights from them. The servers propose each
    expiry (:mod:`fileserver.server.resources.user_dates`), so that too takes effect at one position of the log.

Invariants
    Either there are no users, and everything is allowed, or there is one who has `ADMIN` for all names.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import islice, takewhile
from typing import Final, NamedTuple

import attrs
from sortedcontainers import SortedList

from fileserver.model.access.revocations import is_salted_hash
from fileserver.model.access.token_hashes import credential_of
from fileserver.model.access.users import (
    ADMIN,
    ALL_RIGHTS,
    ANONYMOUS,
    ANYONE,
    BACKUP,
    BACKUP_KEYS,
    BY_CERTIFICATE,
    BY_SERVER,
    NO_RIGHTS,
    NOT_SIGNED_IN,
    OLD_SECRET_BYTES_MAX,
    OLD_SECRETS_MAX,
    OPERATOR,
    OWN_REPLACEMENTS_MAX,
    SETTINGS_BYTES_MAX,
    USER_BYTES_MAX,
    WRITE,
    Author,
    OldSecret,
    Permission,
    Rights,
    Settings,
    User,
    is_valid_key,
)
from fileserver.model.errors import DENIED, Invalid, Reason
from fileserver.model.files import Name
from fileserver.model.fingerprints import fingerprint_of
from fileserver.model.keeping.kept import DAY_US
from fileserver.model.names import text_of
from fileserver.model.versions import (
    EMPTY_PERMISSIONS_SINCE,
    FIRST_USER_SHUTS_OUT_SINCE,
    REVOCATIONS_RECORDED_SINCE,
    USER_LIFECYCLE_SINCE,
)
from fileserver.store.refused import Refused
from fileserver.store.tables.revocation_table import RevocationTable

_SHOWN_USERS_MAX: Final = 20
_WARNING_US: Final = 7 * DAY_US
_EVERYTHING: Final = b""
_NOBODY: Final = User(b"", 0, b" " + b"0" * 64, ())
TOO_MANY_REPLACEMENTS: Final = Invalid(Reason.TOO_MANY_REPLACEMENTS, (OWN_REPLACEMENTS_MAX,))


class Stamp(NamedTuple):
    """When a secret is set, and by which user. They are unknown before the cluster versions 5 and 12."""

    date_us: int = 0
    author: Name = b""


_NO_STAMP: Final = Stamp()


def _is_admin(user: User) -> bool:
    return user.name != ANYONE and (ADMIN, _EVERYTHING) in user.permissions


def _next_invites_us(user: User, date_us: int) -> int:
    """Return a value that revokes the user's join tokens, even if the date stands still."""
    return max(date_us, user.invites_since_us + 1)


def _with_permissions(user: User, permissions: tuple[Permission, ...], date_us: int) -> User:
    """Return a user with other permissions. A promotion mustn't revive the join tokens of an earlier term as admin."""
    is_promoted = date_us and (ADMIN, _EVERYTHING) not in user.permissions and (ADMIN, _EVERYTHING) in permissions
    since_us = _next_invites_us(user, date_us) if is_promoted else user.invites_since_us
    return attrs.evolve(user, permissions=permissions, invites_since_us=since_us)


@attrs.define(eq=False, repr=False)
class UserTable:
    """The users of one store, by name. The attributes are for reading only."""

    by_name: dict[Name, User] = attrs.field(factory=dict)
    last_credential: int = 0
    """None is used twice, even if all users have been removed in between."""
    digest: int = 0
    """The sum of the fingerprints of all users."""
    fingerprint: Callable[[User], int] = fingerprint_of
    next_deadline_us: int | None = None
    """No old secret ends earlier. This may be the deadline of one that has been removed."""
    size_bytes: int = 0
    """The sum over all users."""
    revoked: RevocationTable = attrs.field(factory=RevocationTable)
    cluster_version: int = 1
    names: SortedList = attrs.field(factory=SortedList, init=False)
    awaiting_keys: dict[Name, None] = attrs.field(factory=dict, init=False)
    """The users with `User.awaits_key`."""
    expiries: SortedList = attrs.field(factory=SortedList, init=False)
    """The date and the name of each user who has yet to expire."""
    _backup_users: dict[Name, None] = attrs.field(factory=dict, init=False)
    """The users who were given the permission for backups itself."""
    _rights: dict[Name, Rights] = attrs.field(factory=dict, init=False)
    """A cache."""
    _admins: dict[Name, None] = attrs.field(factory=dict)
    """The users other than `ANYONE` who may do everything."""

    def __bool__(self) -> bool:
        """Return whether there are users, or have ever been."""
        return bool(self.by_name or self.last_credential or self.revoked.by_name)

    def rights(self, author: Author | None) -> Rights:
        """Return what a client may do; the object `NO_RIGHTS` itself only if its credential isn't valid any more."""
        if not self.by_name:
            return ALL_RIGHTS
        author = author or ANONYMOUS
        name = author.name
        credential = author.credential
        if credential == BY_SERVER:
            return ALL_RIGHTS
        user = self.by_name.get(name) if credential else None
        if credential > 0 and (user is None or not user.has_credential(credential)):
            return NO_RIGHTS
        key = ANYONE if user is None else name
        rights = self._rights.get(key)
        if rights is None:
            if user is not None and user.is_expired:
                return NO_RIGHTS
            anyone = self.by_name.get(ANYONE, _NOBODY)
            rights = self._rights[key] = Rights.of((*anyone.permissions, *(user or _NOBODY).permissions))
        return rights

    def full_admins(self) -> Iterator[tuple[Author, int]]:
        """Yield each credential that may do everything, with the `User.invites_since_us` that applies to it."""
        yield Author(OPERATOR, BY_SERVER), 0
        if self.rights(None).has_all:
            since_us = self.by_name[ANYONE].invites_since_us if self.by_name else self.last_credential
            yield ANONYMOUS, since_us
        for user in map(self.by_name.__getitem__, self._admins):
            if user.is_expired:
                continue
            for credential in filter(None, (BY_CERTIFICATE, *user.credentials)):
                yield Author(user.name, credential), user.invites_since_us

    def first_awaiting_keys(self) -> list[str]:
        """Return some of the `awaiting_keys`, for the status."""
        return [text_of(name) for name in islice(self.awaiting_keys, _SHOWN_USERS_MAX)]

    def expiring_by(self, date_us: int) -> Iterator[User]:
        """Yield the users who have yet to expire, and are due by a date."""
        for _, name in takewhile(lambda expiry: expiry[0] <= date_us, self.expiries):
            yield self.by_name[name]

    def first_expiring(self, date_us: int) -> list[str]:
        """Return some of the users who expire within a week and were active during the last one, for the status."""
        active = (user for user in self.expiring_by(date_us + _WARNING_US) if user.active_us)
        # The recorded date is the day's first use, so the last one may be up to a day later.
        recent = (user for user in active if user.active_us + DAY_US > date_us - _WARNING_US)
        return [text_of(user.name) for user in islice(recent, _SHOWN_USERS_MAX)]

    def is_new_use(self, author: Author, date_us: int) -> bool:
        """Return whether no use of a valid credential is on record for a date's day."""
        user = self.signed_in(author)
        return user is not None and user.used_us(author.credential) // DAY_US < date_us // DAY_US

    def signed_in(self, author: Author | None) -> User | None:
        """Return the user that a client has signed in as, if its credential is still valid."""
        if author is None or author.credential in (NOT_SIGNED_IN, BY_SERVER):
            return None
        user = self.by_name.get(author.name)
        if user is None or user.is_expired:
            return None
        return user if author.credential == BY_CERTIFICATE or user.has_credential(author.credential) else None

    def has_current_token(self, author: Author | None, name: Name) -> bool:
        """Return whether a client has signed in with this user's current token, and so may replace its secrets."""
        if author is None or author.name != name or self.cluster_version < USER_LIFECYCLE_SINCE:
            return False
        user = self.signed_in(author)
        return user is not None and author.credential == user.credential

    @property
    def has_backup_user(self) -> bool:
        """Whether a user was given the permission for backups itself."""
        return bool(self._backup_users)

    def oldest_backup_token_us(self) -> int:
        """Return since when a backup user has had its token; 0 without such a user or a known date."""
        dates = (self.by_name[name].token_set_us for name in self._backup_users)
        return min(filter(None, dates), default=0)

    def limit_of(self, name: Name) -> int:
        """Return a user's request limit; 0 means unlimited."""
        return self.by_name.get(name, _NOBODY).requests_per_second

    def sign_in(self, name: Name, token: bytes) -> int:
        """Return the credential of a token, even if its user has expired; 0 for a wrong token."""
        return credential_of(self.by_name.get(name, _NOBODY), token)

    # Changes. They raise Refused.

    def set(
        self, rights: Rights, name: Name, text: bytes, stamp: Stamp, own_limit: int | None, *, exists: bool
    ) -> None:
        """Add a user with these settings, or change one that exists. Only the admin of a folder has ``own_limit``."""
        old = self.by_name.get(name)
        try:
            settings = Settings.parse(text, may_clear=self.cluster_version >= EMPTY_PERMISSIONS_SINCE)
        except ValueError as error:
            raise Refused(Invalid(Reason.BAD_USER)) from error
        if not 0 < len(name) <= USER_BYTES_MAX or name == OPERATOR or (name == ANYONE and settings.token):
            raise Refused(Invalid(Reason.BAD_USER))
        if (old is not None) != exists:
            # A client that may not list the users mustn't learn which ones exist.
            reason = Reason.NO_USER if exists else Reason.USER_EXISTS
            raise Refused(Invalid(reason) if rights.admin else DENIED)
        if old is None:
            inherited_limit = 0 if name == ANYONE or own_limit is None else own_limit
            old = User(name, 0, b"", (), inherited_limit)
        permissions = old.permissions if settings.permissions is None else settings.permissions
        if not rights.cover(permissions) or (exists and not rights.cover(old.permissions)):
            raise Refused(DENIED)
        credential = old.credential if settings.token is None else self.last_credential + 1
        limit = old.requests_per_second if settings.requests_per_second is None else settings.requests_per_second
        if name == ANYONE and limit != old.requests_per_second and own_limit is not None:
            raise Refused(DENIED)  # The limit also applies to the public files of other folders.
        if own_limit and limit != old.requests_per_second and not 0 < limit <= own_limit:
            raise Refused(DENIED)  # Also for other users, since the author could act as them.
        token = old.token if settings.token is None else settings.token
        kept = tuple(each for each in old.old_secrets if each.is_key or settings.token is None)
        user = attrs.evolve(old, credential=credential, token=token, requests_per_second=limit, old_secrets=kept)
        user = _with_permissions(user, permissions, stamp.date_us)
        if not self._has_admin_with(name, user):
            raise Refused(Invalid(Reason.NO_ADMIN))
        if not self.by_name and self.cluster_version < FIRST_USER_SHUTS_OUT_SINCE:
            self.put(User(ANYONE, 0, b"", ((WRITE, _EVERYTHING),)))
        self.last_credential = max(self.last_credential, credential)
        self._change(user, stamp)

    def grant(
        self, rights: Rights, name: Name, listed: Sequence[Permission], date_us: int, *, is_removal: bool
    ) -> bool:
        """Add or remove some of a user's permissions. Return whether that has changed anything."""
        if name == ANYONE and self.by_name and not self.by_name.get(name, _NOBODY).permissions:
            old = self.by_name.get(name, User(name, 0, b"", ()))
        else:
            old = self._to_change(rights, name)
        if not rights.cover(listed):
            raise Refused(DENIED)
        if is_removal:
            removed = {*listed}
            permissions = tuple(each for each in old.permissions if each not in removed)
        else:
            permissions = tuple(dict.fromkeys((*old.permissions, *listed)))
        if permissions == old.permissions:
            return False
        if name == ANYONE and not (permissions or old.requests_per_second):
            self.remove(rights, name)
            return True
        if name != ANYONE and not rights.cover(permissions):
            raise Refused(Invalid(Reason.LAST_PERMISSION))
        user = _with_permissions(old, permissions, date_us)
        if not is_removal and len(user.settings) > SETTINGS_BYTES_MAX:
            raise Refused(Invalid(Reason.TOO_MANY_PERMISSIONS, (SETTINGS_BYTES_MAX,)))
        if not self._has_admin_with(name, user):
            raise Refused(Invalid(Reason.NO_ADMIN))
        self.put(user)
        return True

    def set_expiry(self, name: Name, expires_us: int, passed_us: int) -> None:
        """Set the expiry of a user who exists, without any check. ``passed_us`` is the guarded date."""
        self.put(attrs.evolve(self.by_name[name], expires_us=expires_us, is_expired=0 < expires_us <= passed_us))

    def note_use(self, author: Author, date_us: int) -> None:
        """Record a use of a credential, unless that is no longer valid or the day is on record."""
        if not self.is_new_use(author, date_us):
            return
        user = attrs.evolve(self.by_name[author.name], active_us=date_us)
        if author.credential == user.credential:
            user = attrs.evolve(user, token_used_us=date_us)
        elif author.credential == user.key_credential:
            user = attrs.evolve(user, key_used_us=date_us)
        self.put(user)

    def set_key(
        self, rights: Rights, name: Name, key: bytes, stamp: Stamp = _NO_STAMP, *, replaces: bool = True
    ) -> None:
        """Set a user's key; with an empty one, remove it. Unless this ``replaces``, an existing key stays."""
        old = self._to_change(rights, name)
        if key and (name == ANYONE or not is_valid_key(key)):
            raise Refused(Invalid(Reason.BAD_KEY))
        if old.key and not replaces:
            return
        credential = 0
        if key:
            self.last_credential += 1
            credential = self.last_credential
        kept = tuple(each for each in old.old_secrets if not each.is_key)
        self._change(attrs.evolve(old, key_credential=credential, key=key, awaits_key=False, old_secrets=kept), stamp)

    def replace_secret(
        self, rights: Rights, name: Name, secret: bytes, deadline_us: int, stamp: Stamp, *, is_key: bool
    ) -> None:
        """Set a token or key. The user's other ones end by the deadline, or at once if that is 0.

        A secret that works already keeps its credential, so that repeating this signs nobody out.
        """
        user = self._to_change(rights, name)
        is_well_formed = is_valid_key(secret) if is_key else is_salted_hash(secret)
        if name == ANYONE or not is_well_formed:
            raise Refused(Invalid(Reason.BAD_KEY if is_key else Reason.BAD_USER))
        credential = user.key_credential if is_key else user.credential
        current = user.key if is_key else user.token
        working = [each for each in user.old_secrets if each.is_key == is_key]
        if current:
            working.append(OldSecret(is_key, credential, deadline_us, current))
        credential = next((each.credential for each in working if each.secret == secret), self.last_credential + 1)
        kept = [
            attrs.evolve(each, deadline_us=min(each.deadline_us, deadline_us))
            for each in working
            if deadline_us and each.secret != secret and len(each.secret) <= OLD_SECRET_BYTES_MAX
        ]
        of_other_kind = [each for each in user.old_secrets if each.is_key != is_key]
        old_secrets = (*of_other_kind, *kept[-OLD_SECRETS_MAX:])
        self.last_credential = max(self.last_credential, credential)
        if is_key:
            user = attrs.evolve(user, awaits_key=False)
            self._change(attrs.evolve(user, key_credential=credential, key=secret, old_secrets=old_secrets), stamp)
        else:
            self._change(attrs.evolve(user, credential=credential, token=secret, old_secrets=old_secrets), stamp)

    def replace_own_secret(
        self, name: Name, secret: bytes, deadline_us: int, stamp: Stamp, passed_us: int, *, is_key: bool
    ) -> None:
        """Do `replace_secret` for a user who `has_current_token`, but isn't their own admin."""
        user = self.by_name[name]
        if is_key and not user.key:
            raise Refused(DENIED)
        recent = tuple(each for each in user.own_replacements_us if each > passed_us - DAY_US)
        if len(recent) >= OWN_REPLACEMENTS_MAX:
            raise Refused(TOO_MANY_REPLACEMENTS)
        self.replace_secret(ALL_RIGHTS, name, secret, deadline_us, stamp, is_key=is_key)
        self.put(attrs.evolve(self.by_name[name], own_replacements_us=(*recent, passed_us)))

    def revoke(self, rights: Rights, name: Name, date_us: int) -> None:
        """Revoke a user's key, old secrets and join tokens."""
        user = attrs.evolve(self._to_change(rights, name), awaits_key=False)
        since_us = _next_invites_us(user, date_us)
        self._change(attrs.evolve(user, key_credential=0, key=b"", old_secrets=(), invites_since_us=since_us))

    def expire(self, clock_us: int) -> None:
        """Remove the old secrets that have expired."""
        deadlines = [(each.deadline_us, name) for name, user in self.by_name.items() for each in user.old_secrets]
        for name in sorted({name for deadline_us, name in deadlines if deadline_us <= clock_us}):
            user = self.by_name[name]
            remaining = tuple(secret for secret in user.old_secrets if secret.deadline_us > clock_us)
            self.put(attrs.evolve(user, old_secrets=remaining))
        self.next_deadline_us = min(
            (deadline_us for deadline_us, _ in deadlines if deadline_us > clock_us), default=None
        )

    def remove(self, rights: Rights, name: Name) -> None:
        """Remove a user; with an empty name, all of them."""
        if not name:
            if not rights.has_all:
                raise Refused(DENIED)
            self.by_name = {}
            self.names = SortedList()
            self._admins = {}
            self.awaiting_keys = {}
            self.expiries = SortedList()
            self._backup_users = {}
            self.digest = 0
            self.size_bytes = 0
            self._rights.clear()
            return
        self._to_change(rights, name)
        if not self._has_admin_with(name, None):
            raise Refused(Invalid(Reason.NO_ADMIN))
        removed = self.by_name.pop(name)
        self.names.remove(name)
        self.expiries.discard((removed.expires_us, name))
        self.digest -= self.fingerprint(removed)
        self.size_bytes -= removed.size_bytes
        self._forget(name)

    def replace_all(self, saved: Sequence[User], clock_us: int) -> None:
        """Replace all users by those of a backup. They get new credentials, so nobody stays signed in."""
        new = UserTable(last_credential=self.last_credential, fingerprint=self.fingerprint)
        for each in saved:
            user = each.restored(clock_us, self.last_credential)
            new.put(user)
            new.last_credential = max(new.last_credential, *user.credentials)
        if not new._has_admin_with(b"", None):
            raise Refused(Invalid(Reason.NO_ADMIN))
        self.by_name = new.by_name
        self.names = new.names
        self.last_credential = new.last_credential
        self.digest = new.digest
        self.next_deadline_us = new.next_deadline_us
        self.size_bytes = new.size_bytes
        self._admins = new._admins
        self.awaiting_keys = new.awaiting_keys
        self.expiries = new.expiries
        self._backup_users = new._backup_users
        self._rights.clear()

    def _to_change(self, rights: Rights, name: Name) -> User:
        """Return a user whom a client with these rights may change."""
        user = self.by_name.get(name)
        if user is None:
            raise Refused(Invalid(Reason.NO_USER) if rights.admin else DENIED)
        if not rights.cover(user.permissions):
            raise Refused(DENIED)
        return user

    def _has_admin_with(self, name: Name, user: User | None) -> bool:
        """Return whether somebody may do everything after this user has been replaced."""
        if user is not None and _is_admin(user):
            return True
        others = (self.by_name[each] for each in self._admins if each != name)
        if name in self._admins and not self.by_name[name].is_expired:  # An expired admin can't take over.
            return any(not each.is_expired for each in others)
        return any(others)

    def _change(self, user: User, stamp: Stamp = _NO_STAMP) -> None:
        """Replace a user. New secrets get the stamp, and the others keep their dates, also as old secrets."""
        old = self.by_name.get(user.name, _NOBODY)
        if user.credential != old.credential:
            user = attrs.evolve(user, token_set_by=stamp.author if user.token else b"", token_used_us=0)
        if user.key_credential != old.key_credential:
            user = attrs.evolve(user, key_set_by=stamp.author if user.key else b"", key_used_us=0)
        dates = dict.fromkeys(old.credentials, 0) | old.dates
        self.put(user.dated(lambda credential: dates.get(credential, stamp.date_us)))

    def put(self, user: User) -> None:
        """Add or replace a user, without any check."""
        old = self.by_name.get(user.name)
        self.digest += self.fingerprint(user)
        self.size_bytes += user.size_bytes
        self.by_name[user.name] = user
        if old is None:
            self.names.add(user.name)
        else:
            self.digest -= self.fingerprint(old)
            self.size_bytes -= old.size_bytes
            self.expiries.discard((old.expires_us, old.name))
            if self.cluster_version >= REVOCATIONS_RECORDED_SINCE:
                self.revoked.note_change(old, user)
        self._forget(user.name)
        if user.expires_us and not user.is_expired:
            self.expiries.add((user.expires_us, user.name))
        if user.awaits_key:
            self.awaiting_keys[user.name] = None
        if any(level in (BACKUP, BACKUP_KEYS) for level, _ in user.permissions):
            self._backup_users[user.name] = None
        if _is_admin(user):
            self._admins[user.name] = None
        for each in user.old_secrets:
            self.next_deadline_us = min(each.deadline_us, self.next_deadline_us or each.deadline_us)

    def _forget(self, name: Name) -> None:
        """Drop what was derived from a user's permissions."""
        self._admins.pop(name, None)
        self.awaiting_keys.pop(name, None)
        self._backup_users.pop(name, None)
        self._rights.pop(name, None)
        if name == ANYONE:
            self._rights.clear()

    # Snapshots and upgrades

    def copy(self) -> UserTable:
        """Return a copy."""
        return attrs.evolve(self, by_name=self.by_name.copy(), admins=self._admins.copy(), revoked=self.revoked.copy())

    def use_fingerprint(self, fingerprint: Callable[[User], int]) -> None:
        """Compute the digest with this function from now on."""
        if fingerprint is not self.fingerprint:
            self.fingerprint = fingerprint
            self.digest = sum(map(fingerprint, self.by_name.values()))
