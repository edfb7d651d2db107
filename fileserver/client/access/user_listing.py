"""The users as ``quintet-fs users --json`` and ``GET /users`` describe them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import attrs

from fileserver.client.access.own_rights import rights_of
from fileserver.client.access.users import AsyncUsers, User
from fileserver.client.core.messages import expect
from fileserver.client.history.past import AnySession
from fileserver.model.access.users import ANYONE
from fileserver.model.answers import Status
from fileserver.model.files import Name
from fileserver.model.names import text_of
from fileserver.model.queries import ListSecrets

_ANYONE: Final = User(ANYONE.decode(), (), (), (), has_token=False, requests_per_second=0)
_LEVELS: Final = ("read", "write", "admin")
_OMITTED_IF_FALSE: Final = ("backup", "backup_keys")


class UserListing(NamedTuple):
    """The users that a caller may see."""

    users: Sequence[User]
    secrets: Mapping[str, Any]
    """What is known about each user's expiry and secrets, without their values."""
    public: Sequence[tuple[str, bytes]]
    """The levels and prefixes that bucket policies grant to everybody."""

    def as_json(self) -> list[dict[str, Any]]:
        """Return an object for each user. The public permissions are listed under ``anyone``."""
        rows = {user.name: _as_json(user) | self.secrets.get(user.name, {}) for user in self.users}
        for level, prefix in self.public:
            anyone = rows.setdefault(_ANYONE.name, _as_json(_ANYONE) | {"has_key": False, "old_secrets": []})
            anyone.setdefault(level, []).append(_text(prefix))
        return [*rows.values()]

    def readers_of(self, name: Name) -> UserListing:
        """Return only the permissions that allow reading a file, or any file in a folder of that name."""
        prefix = name.removesuffix(b"/") + b"/" if name else b""

        def overlaps(granted: Name) -> bool:
            return prefix.startswith(granted) or granted.startswith(prefix)

        readers = []
        for user in self.users:
            levels = {level: tuple(filter(overlaps, getattr(user, level))) for level in _LEVELS}
            is_expired = self.secrets.get(user.name, {}).get("is_expired")
            if (user.backup or any(levels.values())) and not is_expired:
                readers.append(attrs.evolve(user, read=levels["read"], write=levels["write"], admin=levels["admin"]))
        public = [
            (level, granted)
            for level, granted in self.public
            if (level == "get" and overlaps(granted))
            or (level == "get-file" and (granted == name or granted.startswith(prefix)))
        ]
        return UserListing(readers, self.secrets, public)

    def secrets_set_by(self, setter: str) -> list[str]:
        """Return the other users whose current token or key a user has set."""
        return [
            name
            for name, details in self.secrets.items()
            if name != setter and setter in (details.get("token_set_by"), details.get("key_set_by"))
        ]


async def list_users(session: AnySession) -> UserListing:
    """Return the users whose permissions the caller could change, and the caller itself."""
    users = AsyncUsers(session)
    found = await users.list()
    may_read = bool((await rights_of(session))["read"])  # A user without any permission can still list itself.
    public = await users.public() if may_read else ()
    secrets = expect(Status, await session.call(ListSecrets())).values
    return UserListing(found, secrets, public)


async def list_readers(session: AnySession, name: Name) -> UserListing:
    """Return those of the caller's users who can read a file, or any file in a folder."""
    listing = await list_users(session)
    if not listing.users:  # Without users, everybody may do everything.
        return UserListing([attrs.evolve(_ANYONE, admin=(b"",))], {}, ())
    return listing.readers_of(name)


def _as_json(user: User) -> dict[str, Any]:
    row = {key: value for key, value in attrs.asdict(user).items() if value or key not in _OMITTED_IF_FALSE}
    return row | {level: [*map(_text, row[level])] for level in _LEVELS}


def _text(prefix: bytes) -> str:
    return text_of(prefix)
