"""Users, their permissions, and quotas, as an admin manages them.

with Client(servers, auth=("root", token)) as client:
print(client.users.add("anna", read=["conf/"], write=["conf/app/"]))
"""

from __future__ import annotations

import builtins
import secrets
from collections.abc import Iterable, Sequence
from contextlib import suppress

import attrs

from fileserver.client.access.chosen_secrets import check_secret
from fileserver.client.access.expiries import parse_expiry, with_expiry
from fileserver.client.access.prefix_mistakes import is_ordinary, new_prefix
from fileserver.client.arguments import AnyName, encode_client, encode_prefix, whole_number
from fileserver.client.core.driver import run
from fileserver.client.core.messages import expect
from fileserver.client.errors import BadRequestError, DeniedError
from fileserver.client.explicit_prefixes import prefix_to_remove
from fileserver.client.history.past import AnySession
from fileserver.client.session import rule_set_in
from fileserver.model import answers
from fileserver.model.access import users
from fileserver.model.access.token_hashes import hash_token
from fileserver.model.access.users import BACKUP, BACKUP_KEYS, BACKUP_LEVELS, LEVELS, REQUESTS, TOKEN, Permission
from fileserver.model.commands import Proposal, RemoveUser, ReplaceSecret, RevokeSecrets, SetKey, SetQuota, SetUser
from fileserver.model.names import text_of
from fileserver.model.queries import CheckSecret, ListQuotas, ListRules, ListUsers

Prefixes = Iterable[AnyName]
ANYONE_HAS_NO_SECRET = "the user anyone stands for clients that don't sign in, so it can't have a secret"
_TOKEN_BYTES = 24
"""Too many to guess, even with the hash."""
_KEY_BYTES = 20
"""In hexadecimal, as long as Amazon's keys."""


@attrs.frozen(slots=True)
class User:
    """A user. All prefixes are of names of files; the empty one stands for all files."""

    name: str
    read: tuple[bytes, ...]
    write: tuple[bytes, ...]
    admin: tuple[bytes, ...]
    has_token: bool
    requests_per_second: int
    """0 for any number."""
    backup: bool = False
    """Whether the user was allowed to make backups. An admin of all files can make them anyway."""
    backup_keys: bool = False
    """Whether the user was allowed to make backups that have the secret keys for S3."""


@attrs.frozen(slots=True)
class Quota:
    """The limits for all files whose names begin with a prefix, and what they take."""

    prefix: bytes
    bytes_max: int
    """0 for any number."""
    files_max: int
    """0 for any number."""
    used_bytes: int
    used_files: int


class AsyncUsers:
    """The users of a cluster. All methods can raise DeniedError, and BadRequestError for wrong names."""

    def __init__(self, session: AnySession) -> None:
        self._session = session

    async def list(self) -> Sequence[User]:
        """Return the users whose permissions the caller could change, and the caller itself."""
        return [*map(_user, (await self._list()).users)]

    async def _list(self) -> answers.Users:
        return expect(answers.Users, await self._session.call(ListUsers(is_complete=True)))

    async def public(self) -> Sequence[tuple[str, bytes]]:
        """Return what bucket policies allow everybody: ``get`` or ``list`` a prefix, or ``get-file`` a name."""
        rule_set = rule_set_in(await self._session.call(ListRules()))
        return [(level.decode(), prefix) for level, prefix in rule_set.summarized_permissions()]

    async def add(
        self,
        name: str,
        *,
        read: Prefixes = (),
        write: Prefixes = (),
        admin: Prefixes = (),
        backup: bool = False,
        backup_keys: bool = False,
        requests_per_second: int = 0,
        has_token: bool = True,
        token: str | None = None,
        expires: str | None = None,
    ) -> str:
        """Add a user and return the token, which is random unless one is given, and can't be retrieved later.

        ``read``, ``write`` and ``admin`` are lists of prefixes, such as ``"photos/"`` or ``"nightly*"``. Without a
        token, the user needs a certificate. ``expires`` is a date, a time from now such as ``"90d"``, or ``"never"``.
        """
        if token is not None:
            await self._checked(name, token, is_key=False)
        elif has_token:
            token = random_token()
        else:
            token = ""
        permissions = requested_permissions(read, write, admin, backup=backup, backup_keys=backup_keys)
        settings = [*await self._permission_lines(name, permissions), token_setting(token)]
        if requests_per_second:
            settings.append(b"%b %d" % (REQUESTS, whole_number("requests_per_second", requests_per_second)))
        await self._set(name, settings, expires, exists=False)
        return token

    async def change(
        self,
        name: str,
        *,
        read: Prefixes = (),
        write: Prefixes = (),
        admin: Prefixes = (),
        backup: bool = False,
        backup_keys: bool = False,
        requests_per_second: int | None = None,
        expires: str | None = None,
    ) -> None:
        """Replace all permissions if any are given, and likewise the limit and the expiry."""
        permissions = requested_permissions(read, write, admin, backup=backup, backup_keys=backup_keys)
        settings = await self._permission_lines(name, permissions)
        if requests_per_second is not None:
            settings.append(b"%b %d" % (REQUESTS, whole_number("requests_per_second", requests_per_second)))
        await self._set(name, settings, expires, exists=True)

    async def _permission_lines(self, name: str, typed: Sequence[Permission]) -> builtins.list[bytes]:
        permissions = await explicit_permissions(self._session, name, typed)
        return [level if level in BACKUP_LEVELS else b"%b %b" % (level, prefix) for level, prefix in permissions]

    async def new_token(self, name: str, *, token: str | None = None, keep_old_seconds: int = 0) -> str:
        """Replace a user's token by a given or random one, and return that. The old one works for some more seconds."""
        salt = None
        if token is None:
            token = random_token()
        else:
            await self._checked(name, token, is_key=False)
            salt = (await self._list()).salts.get(encode_client(name))  # The same token then has the same hash.
        setting = token_setting(token, salt)
        await self._replace_secret(name, setting.partition(b" ")[2], keep_old_seconds, is_key=False)
        return token

    async def new_key(self, name: str, *, key: str | None = None, keep_old_seconds: int = 0) -> str:
        """Replace a user's secret key for S3, as `new_token` does. The access key is the user's name."""
        key = random_key() if key is None else await self._checked(name, key, is_key=True)
        await self._replace_secret(name, key.encode(), keep_old_seconds, is_key=True)
        return key

    async def _checked(self, name: str, secret: str, *, is_key: bool) -> str:
        """Return a chosen secret. Raises BadRequestError if it is malformed, weak or revoked."""
        with suppress(DeniedError):  # The change needs the same permission, and its refusal says more.
            await is_current_secret(self._session, name, secret, is_key=is_key)
        return secret

    async def _replace_secret(self, name: str, secret: bytes, keep_old_seconds: int, *, is_key: bool) -> None:
        seconds = whole_number("keep_old_seconds", keep_old_seconds)
        await self._session.call(Proposal((ReplaceSecret(encode_client(name), secret, is_key, seconds),)))

    async def remove_key(self, name: str) -> None:
        """Remove a user's secret key for S3, if there is one."""
        await self._session.call(Proposal((SetKey(encode_client(name), b""),)))

    async def remove(self, name: str) -> None:
        """Remove a user."""
        if name == "*":
            raise BadRequestError("* stands for all users: use remove_all, or users remove --all, if you mean that")
        await self._session.call(Proposal((RemoveUser(encode_client(name)),)))

    async def remove_all(self) -> None:
        """Remove all users, so that everything is allowed to everybody."""
        await self._session.call(Proposal((RemoveUser(b""),)))

    async def _set(self, name: str, settings: Sequence[bytes], expires: str | None, *, exists: bool) -> None:
        command = SetUser(encode_client(name), b"\n".join(settings), exists)
        expiry = None if expires is None else parse_expiry(expires)
        await self._session.call(Proposal((with_expiry(command, expiry),)))

    # Quotas

    async def quotas(self) -> Sequence[Quota]:
        """Return all quotas."""
        quotas = expect(answers.Quotas, await self._session.call(ListQuotas())).quotas
        return [Quota(each.prefix, each.bytes_max, each.files_max, each.used_bytes, each.used_files) for each in quotas]

    async def set_quota(self, prefix: AnyName, *, bytes_max: int = 0, files_max: int = 0) -> None:
        """Replace both limits for the files with a prefix. A limit that is 0 or omitted is removed."""
        limits = whole_number("bytes_max", bytes_max), whole_number("files_max", files_max)
        typed = encode_prefix(prefix)
        stored = () if is_ordinary(typed) else [each.prefix for each in await self.quotas()]
        encoded = await new_prefix(self._session, typed, stored) if any(limits) else prefix_to_remove(typed, stored)
        await self._session.call(Proposal((SetQuota(encoded, *limits),)))


class Users:
    """The users of a cluster, for blocking programs."""

    def __init__(self, session: AnySession) -> None:
        self._core = AsyncUsers(session)

    def list(self) -> Sequence[User]:
        """Return the users whose permissions the caller could change, and the caller itself."""
        return run(self._core.list())

    def public(self) -> Sequence[tuple[str, bytes]]:
        """Return what bucket policies allow everybody: ``get`` or ``list`` a prefix, or ``get-file`` a name."""
        return run(self._core.public())

    def add(
        self,
        name: str,
        *,
        read: Prefixes = (),
        write: Prefixes = (),
        admin: Prefixes = (),
        backup: bool = False,
        backup_keys: bool = False,
        requests_per_second: int = 0,
        has_token: bool = True,
        token: str | None = None,
        expires: str | None = None,
    ) -> str:
        """Add a user and return the token, which is random unless one is given, and can't be retrieved later.

        ``read``, ``write`` and ``admin`` are lists of prefixes, such as ``"photos/"`` or ``"nightly*"``. Without a
        token, the user needs a certificate. ``expires`` is a date, a time from now such as ``"90d"``, or ``"never"``.
        """
        return run(
            self._core.add(
                name,
                read=read,
                write=write,
                admin=admin,
                backup=backup,
                backup_keys=backup_keys,
                requests_per_second=requests_per_second,
                has_token=has_token,
                token=token,
                expires=expires,
            )
        )

    def change(
        self,
        name: str,
        *,
        read: Prefixes = (),
        write: Prefixes = (),
        admin: Prefixes = (),
        backup: bool = False,
        backup_keys: bool = False,
        requests_per_second: int | None = None,
        expires: str | None = None,
    ) -> None:
        """Replace all permissions if any are given, and likewise the limit and the expiry."""
        run(
            self._core.change(
                name,
                read=read,
                write=write,
                admin=admin,
                backup=backup,
                backup_keys=backup_keys,
                requests_per_second=requests_per_second,
                expires=expires,
            )
        )

    def new_token(self, name: str, *, token: str | None = None, keep_old_seconds: int = 0) -> str:
        """Replace a user's token by a given or random one, and return that. The old one works for some more seconds."""
        return run(self._core.new_token(name, token=token, keep_old_seconds=keep_old_seconds))

    def new_key(self, name: str, *, key: str | None = None, keep_old_seconds: int = 0) -> str:
        """Replace a user's secret key for S3, as `new_token` does. The access key is the user's name."""
        return run(self._core.new_key(name, key=key, keep_old_seconds=keep_old_seconds))

    def remove_key(self, name: str) -> None:
        """Remove a user's secret key for S3, if there is one."""
        run(self._core.remove_key(name))

    def remove(self, name: str) -> None:
        """Remove a user."""
        run(self._core.remove(name))

    def remove_all(self) -> None:
        """Remove all users, so that everything is allowed to everybody."""
        run(self._core.remove_all())

    def quotas(self) -> Sequence[Quota]:
        """Return all quotas."""
        return run(self._core.quotas())

    def set_quota(self, prefix: AnyName, *, bytes_max: int = 0, files_max: int = 0) -> None:
        """Replace both limits for the files with a prefix. A limit that is 0 or omitted is removed."""
        run(self._core.set_quota(prefix, bytes_max=bytes_max, files_max=files_max))


async def users_by_name(session: AnySession) -> dict[bytes, users.User]:
    """Return the users whose permissions the caller could change, and the caller itself."""
    listed = expect(answers.Users, await session.call(ListUsers(is_complete=True)))
    return {user.name: user for user in listed.users}


async def revoke_secrets(session: AnySession, name: str, *, with_token: bool, is_own: bool = False) -> None:
    """Revoke a user's S3 key, share links, overlapping secrets and join tokens, and optionally the token."""
    encoded = encode_client(name)
    commands: list[SetUser | RevokeSecrets] = [RevokeSecrets(encoded)]
    if with_token:
        if encoded == users.ANYONE:
            raise BadRequestError(f"{ANYONE_HAS_NO_SECRET}: remove that user to end public access")
        # The token goes first, or its thief could create another key in between. But callers need their own to the end.
        commands.insert(1 if is_own else 0, SetUser(encoded, token_setting(""), exists=True))
    for command in commands:
        await session.call(Proposal((command,)))


async def is_current_secret(session: AnySession, name: str, secret: str, *, is_key: bool) -> bool:
    """Return whether a user has this token or key. Raises BadRequestError if it is malformed, weak or revoked."""
    query = CheckSecret(encode_client(name), check_secret(secret, is_key=is_key).encode())
    found = expect(answers.Status, await session.call(query)).values
    kind = "key" if is_key else "token"
    is_current = bool(found[f"is_{kind}"])
    if found["is_revoked"] and not is_current:
        raise BadRequestError(
            f"this {kind} of {name} was revoked, so nothing was changed: "
            f"leave it out to keep the current {kind}, or generate a new one, for example with openssl rand -hex 20"
        )
    return is_current


def random_token() -> str:
    """Return a new token."""
    return secrets.token_urlsafe(_TOKEN_BYTES)


def random_key() -> str:
    """Return a new secret key for S3."""
    return secrets.token_hex(_KEY_BYTES)


def requested_permissions(*levels: Prefixes, backup: bool, backup_keys: bool) -> list[Permission]:
    """Return the permissions for the prefixes of each level, as they were typed, and for backups."""
    permissions: list[Permission] = []
    for level, prefixes in zip(LEVELS, levels, strict=True):
        if isinstance(prefixes, str | bytes):
            raise BadRequestError(f"the prefixes must be a list, such as [{prefixes!r}]")
        permissions += ((level, encode_prefix(prefix)) for prefix in prefixes)
    if backup_keys:
        permissions.append((BACKUP_KEYS, b""))
    elif backup:
        permissions.append((BACKUP, b""))
    return permissions


async def explicit_permissions(session: AnySession, name: str, typed: Sequence[Permission]) -> tuple[Permission, ...]:
    """Return a user's new permissions as they will be stored. Raises BadRequestError if a prefix is unclear."""
    stored: set[bytes] = set()
    if not all(is_ordinary(prefix) for _, prefix in typed):
        user = (await users_by_name(session)).get(encode_client(name))
        stored = {prefix for _, prefix in user.permissions} if user else set()
    return tuple(dict.fromkeys([(level, await new_prefix(session, prefix, stored)) for level, prefix in typed]))


def token_setting(token: str, salt: bytes | None = None) -> bytes:
    """Return the line of a user's settings that has the hash of a token."""
    salt = salt or secrets.token_hex(16).encode()
    return b"%b %b %b" % (TOKEN, salt, hash_token(salt, token.encode())) if token else b"%b " % TOKEN


def _user(user: users.User) -> User:
    read, write, admin = (tuple(prefix for each, prefix in user.permissions if each == level) for level in LEVELS)
    name = text_of(user.name)
    levels = {level for level, _ in user.permissions}
    return User(
        name,
        read,
        write,
        admin,
        has_token=bool(user.token),
        requests_per_second=user.requests_per_second,
        backup=BACKUP in levels or BACKUP_KEYS in levels,
        backup_keys=BACKUP_KEYS in levels,
    )
