"""A client that sends each change over HTTP several times, with one idempotency key.

All copies count as one operation of the history, which ends with the first response. So the checker finds a copy that
is applied again, or after its failure was reported. Each step of a transaction is an operation of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from random import Random
from typing import Final, NamedTuple

import h11
import trio

from fileserver.config import Address
from lab.linearizability.history import Operation, Outcome
from lab.replies import BadReply
from lab.torture import http_wire
from lab.torture.clients import (
    BACK_OFF_SECONDS,
    REPLY_SECONDS,
    HttpConnection,
    Lost,
    Pacer,
    Record,
    connect,
    now_us,
)
from lab.torture.http_wire import Change, Changes, Step
from lab.torture.workload import Workload

_COPIES: Final = 2
_ATTEMPTS_MAX: Final = 5


class _Answer(NamedTuple):
    returned_us: int
    status: int
    outcomes: list[Outcome]


class RepeatingClient:
    """Sends the copies of a request to random servers, either at once or one after the other."""

    def __init__(self, record: Record, servers: Sequence[Address], seed: str) -> None:
        self._record: Final = record
        self._servers: Final = servers
        self._random: Final = Random(seed)

    async def work(self, workload: Workload, pacer: Pacer, is_over: Callable[[], bool]) -> None:
        """See `Client.work`."""
        while not is_over():
            await pacer.permission()
            changes = self._draw(workload)
            called_us = now_us()
            answers = await self._send_copies(changes)
            if len({(each.status, *each.outcomes) for each in answers}) > 1:
                self._record.bad_replies.append(f"copies of {changes!r:.300} got different responses: {answers}")
            if not answers:
                pacer.give_back()
            for position, (file, change) in enumerate(changes):
                ending = (answers[0].returned_us, answers[0].outcomes[position]) if answers else (None, None)
                operation = Operation(next(self._record.numbers), file, change, called_us, *ending)
                self._record.add(operation, kind="keyed HTTP" if len(changes) == 1 else "HTTP step")
                workload.note(operation)

    def _draw(self, workload: Workload) -> Changes:
        count = self._random.choice((1, 1, 2, 3))
        changes: dict[str, Change] = {}
        while len(changes) < count:
            file, action = workload.draw()
            if isinstance(action, Step) or (count == 1 and isinstance(action, Change)):
                changes[file] = action
        return [*changes.items()]

    async def _send_copies(self, changes: Changes) -> list[_Answer]:
        """Return the final responses, in the order of their arrival."""
        request = http_wire.encode(changes, key=self._random.randbytes(16).hex())
        answers: list[_Answer] = []

        async def send_until_answered() -> None:
            for _ in range(_ATTEMPTS_MAX):
                if answer := await self._attempt(changes, request):
                    answers.append(answer)
                    return
                await trio.sleep(BACK_OFF_SECONDS)

        is_simultaneous = self._random.choice((True, False))
        with trio.move_on_after(REPLY_SECONDS):
            async with trio.open_nursery() as nursery:
                for _ in range(_COPIES):
                    if is_simultaneous:
                        nursery.start_soon(send_until_answered)
                    else:
                        await send_until_answered()
            if not answers:  # Many operations with unknown outcomes would slow down the checker.
                await trio.sleep_forever()
        return answers

    async def _attempt(self, changes: Changes, request: Sequence[h11.Event]) -> _Answer | None:
        stream = await connect(self._random.choice(self._servers))
        if stream is None:
            return None
        with stream.socket, trio.move_on_after(REPLY_SECONDS / 2), suppress(Lost):
            try:
                head, body = await HttpConnection(stream).exchange(request)
                if outcomes := http_wire.outcomes_of(changes, head, body):
                    return _Answer(now_us(), head.status_code, outcomes)
            except BadReply as error:
                self._record.bad_replies.append(str(error))
        return None
