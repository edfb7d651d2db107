"""What all servers have to agree on in order to let new ones join (:mod:`fileserver.model.access.join_tokens`)."""

from __future__ import annotations

from typing import Annotated, Final, NamedTuple

from fileserver.model.schema import Since
from fileserver.model.versions import MEMBERS_RESTRICTED_SINCE


class Admissions(NamedTuple):
    """The numbers only rise. Backups omit them, since they belong to the servers and not to the files."""

    revocations: int = 0
    """How often all join tokens have been revoked."""
    last_server_id: int = 0
    """No id is given out twice. If a removed machine came back, two servers with one id could both vote."""
    revoked_us: int = 0
    """The date of the last revocation; 0 if that was before cluster version 5."""
    members_restricted: Annotated[bool, Since(MEMBERS_RESTRICTED_SINCE)] = False
    """Whether only the operator may create join tokens, change the members, and lift this restriction.

    A new server receives the CA's key, and its owner becomes an operator, who can lift protection. Without the
    restriction, the token of an admin of all files is therefore enough to erase protected versions.
    """


RESTRICTION: Final = Admissions(members_restricted=True)
"""The part that a backup contains, because the protection of the restored versions depends on it."""
