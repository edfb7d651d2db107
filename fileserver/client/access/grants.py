"""Give several users some permissions, or take those away, and leave their other permissions alone."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from fileserver.client.access.own_rights import rights_of
from fileserver.client.access.provisioning import promotion_warnings_among
from fileserver.client.access.users import explicit_permissions, users_by_name
from fileserver.client.arguments import encode_client
from fileserver.client.errors import BadRequestError
from fileserver.client.history.past import AnySession
from fileserver.model.access.users import ANYONE, LEVELS, Permission, User
from fileserver.model.commands import Grant, Proposal


class Granted(NamedTuple):
    """What `grant_permissions` has done."""

    has_changed: bool
    warnings: list[str]
    remaining: list[tuple[bytes, Permission]]
    """The users who still have what was to be taken away, each with the permission that includes it."""


async def grant_permissions(
    session: AnySession, names: Sequence[str], typed: Sequence[Permission], *, is_removal: bool
) -> Granted:
    """Change each user that needs it. Raises BadRequestError before any change if a user or a prefix is wrong."""
    users = await users_by_name(session)
    commands = []
    warnings = []
    remaining = []
    for name in dict.fromkeys(names):
        encoded = encode_client(name)
        # The list omits anyone if it has no permission, but also if it has some that the caller doesn't manage.
        if encoded not in users and (encoded != ANYONE or (await rights_of(session))["anyone_reads"]):
            raise BadRequestError(f"nothing was changed: {name} isn't a user that you may manage")
        held = users.get(encoded, User(encoded, 0, b"", ())).permissions
        wanted = await explicit_permissions(session, name, typed)
        if is_removal:
            kept = [each for each in held if each not in wanted]
            remaining += [(encoded, each) for each in kept if any(_includes(each, other) for other in wanted)]
            changes = [each for each in wanted if each in held]
        else:
            changes = [each for each in wanted if each not in held]
            warnings += promotion_warnings_among(users, encoded, [*held, *changes])
        if changes:
            commands.append(Grant(encoded, b"\n".join(b"%b %b" % each for each in changes), is_removal))
    for command in commands:
        await session.call(Proposal((command,)))
    return Granted(bool(commands), warnings, remaining)


def _includes(permission: Permission, other: Permission) -> bool:
    level, prefix = permission
    other_level, other_prefix = other
    return level in LEVELS[LEVELS.index(other_level) :] and other_prefix.startswith(prefix)
