"""A program whose tasks share one session, and are cancelled at any moment.

Its results are checked like the replies of all other clients. So a change must be made exactly once however often the
session sends it, never after NotAppliedError, and no task may get the reply of another.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Final

from fileserver.client.errors import (
    BadRequestError,
    LockHeldError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.client.session import Reply, expect
from fileserver.model.answers import Contents, Details, Done, FilePage, Metadata
from fileserver.model.commands import Proposal
from fileserver.model.content.contents import bytes_of
from fileserver.model.errors import Invalid
from fileserver.model.files import MICROSECONDS
from fileserver.model.queries import Info, ListFiles, Read, ReadRange, Stat
from fileserver.protocol.details import encode_entry
from fileserver.protocol.replies import RELEASED_SENTENCES
from lab import replies
from lab.simulation.checks.requests import ANY_IDENTITY, Request
from lab.simulation.clients.line_client import judge
from lab.simulation.clients.request_source import RequestSource
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.driver import SimulatedDriver
from lab.simulation.programs.program import Program
from lab.simulation.programs.tunnel import TunnelledDriver

FIRST_NUMBER: Final = 2_000
CANCELLED: Final = 0.2
"""The fraction of requests whose task is cancelled, unless it has ended by then."""


class RequestingProgram(Program):
    """Makes a few requests at a time, each in a task of its own."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        driver = TunnelledDriver if environment.load.tunnel else SimulatedDriver
        super().__init__(environment, servers, f"program-{number}", driver=driver)
        self._source = RequestSource(environment, self._rng, FIRST_NUMBER + number, b"", insistent=True)

    async def _round(self) -> None:
        rng = self._rng
        driver = self._driver
        requests = [each for _ in range(rng.randint(1, 4)) for each in self._source.next_requests()]
        requests = [each for each in requests if not (each.is_about_the_past or isinstance(each.operation, ReadRange))]
        tasks = [driver.spawn(partial(self._ask, each), "request") for each in requests]
        for task in tasks:
            if rng.random() < CANCELLED:
                driver.loop.after(int(2e6 ** rng.random()) - 1, task.cancel)
        for task in tasks:
            await task.join()

    async def _ask(self, request: Request) -> None:
        environment = self._environment
        cluster = self._environment.cluster
        request.once = ANY_IDENTITY if request.commands else None
        request.known_index = environment.consistency.known_index
        environment.asks(request, self._driver.server_id)
        reply = None
        try:
            reply = await self._reply_to(request)
        finally:
            if reply is None or cluster is not environment.cluster:  # What the earlier cluster has said may be lost.
                environment.never_answered(request)
                reply = None
        if reply is not None:
            environment.note("told", request.client, reply.line)
            judge(environment, self._source, request, reply)

    async def _reply_to(self, request: Request) -> replies.Reply | None:
        """Return the result as a reply of the line protocol, or None if the outcome is unknown."""
        what = request.operation
        change = Proposal(request.commands, is_transaction=isinstance(what, tuple))
        try:
            result = await self._session.call(what if isinstance(what, (Read, Stat, Info, ListFiles)) else change)
            return _as_line(result, with_details=isinstance(what, ListFiles) and what.with_details)
        except OutcomeUnknownError:
            return None
        except NotAppliedError:
            return replies.Reply(b"ERR_INTERNAL not applied:")
        except NoSuchFileError:
            return replies.Reply(b"ERR_FILE_NOT_FOUND")
        except VersionError as error:
            return replies.Reply(b"ERR_VERSION %d" % error.version)
        except (BadRequestError, LockHeldError) as error:
            text = str(error)
            if isinstance(error.error, Invalid):  # The checks expect the sentence of a reply without a code.
                text = RELEASED_SENTENCES.get(error.error.reason, error.error.message)
            return replies.Reply(f"ERR_CMD_ERR {text}".encode())


def _as_line(result: Reply, *, with_details: bool) -> replies.Reply:
    match result:
        case Contents(file) | Metadata(file):
            word = b"CONTENTS" if isinstance(result, Contents) else b"STAT"
            line = b"%b %d %d %d" % (word, file.version, file.size, file.deadline_us // MICROSECONDS)
            return replies.Reply(line, bytes_of(file.content))
        case Details(name, file):
            return replies.Reply(b"INFO", encode_entry(name, file, 0))
        case list():
            files = [each for page in result if isinstance(page, FilePage) for each in page.files]
            if with_details:
                return replies.Reply(b"DIR", b"\n".join(encode_entry(name, file, 0) for name, file in files))
            fields = [(name, file.version, file.size, file.deadline_us // MICROSECONDS) for name, file in files]
            return replies.Reply(b"LIST", b"\n".join(b"%b %d %d %d" % each for each in fields))
    return replies.Reply(b"OK" if isinstance(result, Done) else b"OK %d" % expect(int, result))
