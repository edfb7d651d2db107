"""Explains why a server of an earlier release refuses `keep` or a conditional `touch`."""

from __future__ import annotations

from collections.abc import Sequence

from fileserver.client.core.messages import status_in
from fileserver.client.core.session import Session
from fileserver.client.errors import BadRequestError, UnsupportedError
from fileserver.model.commands import CasKeepingExpiry, Command, TouchVersion, WriteKeepingExpiry
from fileserver.model.errors import Reason
from fileserver.model.queries import GetStatus
from fileserver.model.versions import VERSION_7


async def raise_if_unsupported(session: Session, commands: Sequence[Command], refusal: BadRequestError) -> None:
    """Raise UnsupportedError if a refusal is due to the server's release.

    Such a server knows the request but not its new field, so it reports a syntax error that the caller didn't make.
    """
    if type(refusal) is not BadRequestError or refusal.reason is not Reason.OTHER:
        return
    if any(isinstance(each, WriteKeepingExpiry | CasKeepingExpiry) for each in commands):
        feature = "keeping the expiry"
    elif any(isinstance(each, TouchVersion) for each in commands):
        feature = "touch with a version"
    else:
        return
    version = status_in(await session.call(GetStatus())).cluster_version
    if version < VERSION_7:
        unsupported = UnsupportedError(
            f"{feature} needs cluster version {VERSION_7}, and the cluster uses {version}: upgrade all servers"
        )
        unsupported.error = refusal.error
        unsupported.name = refusal.name
        raise unsupported from refusal
