"""Refuse requests that pages of other sites have caused; ``host.http.origins`` says why, and has the rules."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final

from fileserver.host.http.errors import Problem
from fileserver.host.http.origins import Origins
from fileserver.model.health.status import ServerStatus

_LEARN_AGAIN_SECONDS: Final = 1.0
_log: Final = logging.getLogger(__name__)


class Guard:
    """Keeps the origins of a cluster up to date for both ports."""

    def __init__(self, origins: Origins, ask_status: Callable[[], Awaitable[ServerStatus | None]]) -> None:
        """``ask_status`` returns that of this server, which names the present members; None if it doesn't answer."""
        self.origins: Final = origins
        self._ask_status: Final = ask_status
        self._learning: Final = asyncio.Lock()
        self._learned_at = -math.inf

    async def check(self, refusal: Callable[[], str | None], status: HTTPStatus = HTTPStatus.FORBIDDEN) -> None:
        """Raise Problem if a rule of `origins` refuses a request, even with the servers that have joined lately."""
        if refusal() is None:
            return
        async with self._learning:
            if time.monotonic() > self._learned_at + _LEARN_AGAIN_SECONDS:
                if (server_status := await self._ask_status()) is not None:
                    self.origins.learn(server_status)
                self._learned_at = time.monotonic()
        if why := refusal():
            if status == HTTPStatus.FORBIDDEN:  # A response to HEAD has no body, so this looks like a wrong key.
                _log.warning("refused a request because of its host or origin", extra={"why": why})
            raise Problem(status, why)
