"""A line renews its waiters' entries while those waiters leave and join the queue."""

import asyncio
import itertools
import os
from time import monotonic
from types import SimpleNamespace

from fileserver.client import NoSuchFileError
from fileserver.client.locks.queue import Place
from fileserver.gateway.rest.lock_lines import ENTRY_SECONDS, Line, Waiter
from fileserver.model.commands import Proposal, Write


async def pass_turns(count):
    for _ in range(count):
        await asyncio.sleep(0)


class SlowQueue:
    """Stores entries, and replies a fixed number of the event loop's turns later."""

    def __init__(self, turns):
        self.entries = {}
        self._turns = turns
        self._versions = itertools.count(1)

    async def call(self, proposal):
        first = proposal.commands[0]
        if isinstance(first, Write):
            self.entries[first.name] = next(self._versions)
        version = self.entries.get(first.name)
        await pass_turns(self._turns)
        if version is None:
            raise NoSuchFileError
        return version

    async def change(self, *commands):
        return await self.call(Proposal(commands))


async def rejoin_during_renewal(reply_turns, rejoin_turn):
    queue = SlowQueue(reply_turns)
    place = Place(SimpleNamespace(random_bytes=os.urandom, lease_time=monotonic), queue.call, b"lock", ENTRY_SECONDS)
    await place.join()
    line = Line()
    line.add(Waiter(place))
    queue.entries.clear()

    renewal = asyncio.create_task(line.renew(queue))
    await pass_turns(rejoin_turn)
    place.forget()
    await place.join()
    await renewal

    assert {place.entry: place.version} == queue.entries, (reply_turns, rejoin_turn)


def test_a_late_reply_about_an_expired_entry_leaves_the_new_entry_alone():
    for reply_turns, rejoin_turn in itertools.product(range(1, 4), range(12)):
        asyncio.run(rejoin_during_renewal(reply_turns, rejoin_turn))
