"""What all servers have to agree on in order to let new ones join (:mod:`fileserver.model.access.join_tokens`)."""

from __future__ import annotations

from typing import NamedTuple


class Admissions(NamedTuple):
    """The numbers only rise. Backups don't have them, since they belong to the servers and not to the files."""

    revocations: int = 0
    """How often all join tokens have been revoked."""
    last_server_id: int = 0
    """No id is given out twice. If a removed machine came back, two servers with one id could both vote."""
    revoked_us: int = 0
    """The date of the last revocation; 0 if that was before cluster version 5."""
