"""The status of a server."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from fileserver.client.core.failures import NoReplyError
from fileserver.gateway.line_client import LineClient, LineConnection, Refused, Requester
from fileserver.model.answers import Status
from fileserver.model.queries import GetStatus

_ANSWER_SECONDS: Final = 2.0


class ClusterVersion:
    """The cluster version. It never falls, so the server is asked only until it is high enough."""

    def __init__(self) -> None:
        self._known = 1

    async def has_reached(self, version: int, server: LineConnection) -> bool:
        """Return whether requests that need this version can be executed. Raises like `LineConnection.ask`."""
        if self._known < version:
            current = (await server.ask(GetStatus(), Status)).values.get("cluster_version")
            self._known = max(self._known, current if isinstance(current, int) else 1)
        return self._known >= version


async def ask_status(client: LineClient) -> dict[str, Any]:
    """Return the server's ``status``, or None for it and ``why`` the server didn't send one."""
    try:
        async with asyncio.timeout(_ANSWER_SECONDS), client.connection(Requester()) as connection:
            return {"status": (await connection.ask(GetStatus(), Status)).values}
    except TimeoutError:
        return {"status": None, "why": f"no answer within {_ANSWER_SECONDS:g} s"}
    except NoReplyError:
        return {"status": None, "why": "it can't be reached"}
    except Refused as error:
        return {"status": None, "why": str(error)}
