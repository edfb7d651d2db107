"""What an administrator can tell a server to do. These requests need all permissions, or a join token."""

from __future__ import annotations

from typing import Final, TypeAlias

from fileserver.model.answers import Status
from fileserver.model.files import Name
from fileserver.model.queries import GetStatus
from fileserver.model.values import value


@value
class Stop:
    """Shut this server down."""


@value
class ChangeMembers:
    """Begin to change the members of the cluster."""

    members_index: int
    """Identifies the current members, as the status does."""
    document: bytes
    """The new members in JSON (:mod:`fileserver.server.backend.members`)."""


@value
class MoveLeader:
    """Begin to hand leadership to another server."""

    server_id: int


@value
class Compare:
    """Stop this server if most servers have this digest at a checkpoint, and it hasn't."""

    name: Name
    digest: bytes


@value
class Invite:
    """Make a join token (:mod:`fileserver.model.access.join_tokens`). The answer is a JSON object, like the status."""

    seconds: int


@value
class Join:
    """Let a machine join (:mod:`fileserver.server.backend.admissions`). The answer is a JSON object too."""

    ticket: bytes
    """The ticket of a join token, in hexadecimal."""
    document: bytes


@value
class Top:
    """Ask for the recent traffic of this server's clients. The answer is a JSON object."""


AdminRequest: TypeAlias = Top | Stop | ChangeMembers | MoveLeader | Compare | Invite | Join
Relayable: TypeAlias = GetStatus | Top | Stop | ChangeMembers | MoveLeader | Compare
LEADER: Final = 0
"""Stands for the id of whichever server leads, in a request to relay."""
RELAY_SECONDS: Final = 2.0
NO_REPLY: Final = Status({"relayed": True})
"""The member hasn't replied within `RELAY_SECONDS`."""
NOT_RELAYED: Final = Status({"relayed": False})
"""There is no link to the member."""
