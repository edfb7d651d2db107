"""Give several users some permissions, or take those away, and leave their other permissions alone."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from fileserver.client.access.own_rights import rights_of
from fileserver.client.access.provisioning import promotion_warnings_among
from fileserver.client.access.users import explicit_permissions, users_by_name
from fileserver.client.arguments import encode_client
from fileserver.client.core.messages import expect
from fileserver.client.errors import BadRequestError
from fileserver.client.history.past import AnySession
from fileserver.model.access.users import ADMIN, ANYONE, LEVELS, OPERATOR, Permission, User
from fileserver.model.answers import Status
from fileserver.model.commands import Grant, Proposal
from fileserver.model.names import text_of
from fileserver.model.queries import ListSecrets


class Granted(NamedTuple):
    """What `grant_permissions` has done."""

    has_changed: bool
    exposed: list[str]
    """The users whose new permissions reach beyond a folder admin who may know their secrets."""
    remaining: list[tuple[bytes, Permission]]
    """The permissions that still overlap a removed one, each with its user."""


async def grant_permissions(
    session: AnySession, names: Sequence[str], typed: Sequence[Permission], *, is_removal: bool
) -> Granted:
    """Change each user that needs it. Raises BadRequestError before any change if a user or a prefix is wrong."""
    users = await users_by_name(session)
    admins = {name: user for name, user in users.items() if ADMIN in dict(user.permissions)}
    commands = []
    promoted = []
    remaining = []
    for name in dict.fromkeys(names):
        encoded = encode_client(name)
        # The list omits anyone if it has no permission, but also if it has some that the caller doesn't manage.
        if encoded not in users and (encoded != ANYONE or (await rights_of(session))["anyone_reads"]):
            raise BadRequestError(f"nothing was changed: there is no user named {name}, or none that you manage")
        user = users.get(encoded, User(encoded, 0, b"", ()))
        held = user.permissions
        wanted = await explicit_permissions(session, name, typed)
        if is_removal:
            kept = [each for each in held if each not in wanted]
            public = users[ANYONE].permissions if ANYONE in users and encoded != ANYONE else ()
            for holder, permissions in ((encoded, kept), (ANYONE, public)):
                remaining += [(holder, each) for each in permissions if any(_overlaps(each, it) for it in wanted)]
            changes = [each for each in wanted if each in held]
        else:
            changes = [each for each in wanted if each not in held]
            if changes and promotion_warnings_among(admins | {encoded: user}, encoded, [*held, *changes]):
                promoted.append(name)
        if changes:
            commands.append(Grant(encoded, b"\n".join(b"%b %b" % each for each in changes), is_removal))
    exposed = await _set_by_folder_admins(session, users, promoted) if promoted else []
    for command in commands:
        try:
            await session.call(Proposal((command,)))
        except BadRequestError as error:
            if command is not commands[0]:
                error.args = (f"the users before {text_of(command.name)} were changed, but not that one: {error}",)
            raise
    return Granted(bool(commands), exposed, [*dict.fromkeys(remaining)])


async def _set_by_folder_admins(session: AnySession, users: Mapping[bytes, User], names: Sequence[str]) -> list[str]:
    """Return the users with a secret that isn't known to come from an admin of all files."""
    details: Mapping[str, Any] = expect(Status, await session.call(ListSecrets())).values
    admins = [user.name for user in users.values() if (ADMIN, b"") in user.permissions]
    trusted = {*map(text_of, (OPERATOR, *admins))}

    def is_exposed(name: str) -> bool:
        own = details.get(name, {})
        setters = [own.get("token_set_by")] if users[name.encode()].token else []
        if own.get("has_key"):
            setters.append(own.get("key_set_by"))
        return bool(own.get("old_secrets")) or not trusted.issuperset(setters)

    return [*filter(is_exposed, names)]


def _overlaps(permission: Permission, other: Permission) -> bool:
    level, prefix = permission
    other_level, other_prefix = other
    return level in LEVELS[LEVELS.index(other_level) :] and (
        other_prefix.startswith(prefix) or prefix.startswith(other_prefix)
    )
