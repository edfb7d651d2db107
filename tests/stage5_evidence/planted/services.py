"""Bugs in the client's fenced transactions, announcements and campaigns."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.client.errors import NotAppliedError, OutcomeUnknownError
from fileserver.client.locks import campaign, fence
from fileserver.client.locks.announcer import Announcer
from fileserver.model.commands import Check
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_SERVICES = "servers=1 faults=none clients=1 watchers=0 users=0 past=0 services=3"


class FenceTrustsTheLease(BuggyServer):
    """A deposed leader overwrites its successor's results."""

    conditions = _SERVICES

    def patched(self) -> AbstractContextManager[object]:
        """Send a condition that always holds, which leaves only the holder's own check."""
        return patch.object(fence, "Check", lambda name, _version: Check(name + b"-absent", 0))


class AnnouncerRemovesSuccessor(BuggyServer):
    """A restarted service disappears from discovery when its predecessor exits."""

    conditions = _SERVICES

    def patched(self) -> AbstractContextManager[object]:
        """Claim any file with the announced name."""
        return patch.object(Announcer, "_owns", return_value=True)


class CampaignEndsWithItsTerm(BuggyServer):
    """A singleton job stops for good once each candidate has lost a term."""

    conditions = _SERVICES

    def patched(self) -> AbstractContextManager[object]:
        """Retry only after an outage."""
        outages = NotAppliedError, OutcomeUnknownError
        return patch.object(campaign, "_is_temporary", lambda error: isinstance(error, outages))
