"""The users as ``quintet-fs users --json`` and ``GET /users`` describe them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import attrs

from fileserver.client.access.users import AsyncUsers, User
from fileserver.client.core.messages import expect
from fileserver.client.errors import DeniedError
from fileserver.client.history.past import AnySession
from fileserver.model.access.users import ANYONE
from fileserver.model.answers import Status
from fileserver.model.names import text_of
from fileserver.model.queries import ListSecrets

_ANYONE: Final = User(ANYONE.decode(), (), (), (), has_token=False, requests_per_second=0)
_OMITTED_IF_FALSE: Final = ("backup", "backup_keys")


class UserListing(NamedTuple):
    """The users that a caller may see."""

    users: Sequence[User]
    secrets: Mapping[str, Any]
    """What is known about each user's secrets, without their values."""
    public: Sequence[tuple[str, bytes]]
    """The levels and prefixes that bucket policies grant to everybody."""

    def as_json(self) -> list[dict[str, Any]]:
        """Return an object for each user. The public permissions are listed under ``anyone``."""
        rows = {user.name: _as_json(user) | self.secrets.get(user.name, {}) for user in self.users}
        for level, prefix in self.public:
            anyone = rows.setdefault(_ANYONE.name, _as_json(_ANYONE) | {"has_key": False, "old_secrets": []})
            anyone.setdefault(level, []).append(_text(prefix))
        return [*rows.values()]


async def list_users(session: AnySession) -> UserListing:
    """Return the users whose permissions the caller could change, and the caller itself."""
    users = AsyncUsers(session)
    found = await users.list()
    public: Sequence[tuple[str, bytes]] = ()
    with suppress(DeniedError):  # A user without any permission can still list itself.
        public = await users.public()
    secrets = expect(Status, await session.call(ListSecrets())).values
    return UserListing(found, secrets, public)


def _as_json(user: User) -> dict[str, Any]:
    row = {key: value for key, value in attrs.asdict(user).items() if value or key not in _OMITTED_IF_FALSE}
    return row | {level: [*map(_text, row[level])] for level in ("read", "write", "admin")}


def _text(prefix: bytes) -> str:
    return text_of(prefix)
