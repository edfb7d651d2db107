"""Puts the dates of users into the log: when their secrets are used, and when they expire.

An expiry is a date, which only the servers' clocks can judge. So the leader proposes it once the guarded date has
reached it, and the user loses all rights at one position of the log.

A use is known only to the server that the client is connected to. Each server proposes the uses that the store lacks
for the current day. The servers take turns, so that a user of several servers costs only one entry.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

import attrs

from fileserver.model.access.users import Author
from fileserver.model.commands import ExpireUser, NoteUse, Proposal
from fileserver.model.versions import USER_LIFECYCLE_SINCE
from fileserver.server.resources.cluster_date import ClusterDate
from fileserver.server.resources.own_batches import execute_batch
from fileserver.server.service.service import Service
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime

TURN_US: Final = 500_000
"""Long enough for the other servers to apply a server's entry before the next turn begins."""
_PAUSE_US_MIN: Final = 50_000
"""The cluster clock can stand still just before a turn."""
_COMMANDS_AT_ONCE: Final = 200


@attrs.frozen
class UserDates:
    """Runs on every server."""

    _store: Store
    _uses: set[Author]
    """Who has been active at this server. The service adds to it, and this empties it."""
    _execute: Callable[[bytes], Awaitable[object]]
    """Returns once a batch has been applied."""
    _sleep: Callable[[int], Awaitable[None]]
    _clock_us: Callable[[], int]
    _date: ClusterDate
    _is_leader: Callable[[], bool] = lambda: True
    _has_turn: Callable[[int], bool] = lambda _turn: True

    async def run(self) -> None:
        """Propose expiries and uses until cancelled."""
        while True:
            until_next_turn_us = TURN_US - self._clock_us() % TURN_US
            await self._sleep(max(until_next_turn_us, _PAUSE_US_MIN))
            if self._store.cluster_version < USER_LIFECYCLE_SINCE:
                self._uses.clear()
            elif self._date.is_known:  # Until then, this server's own date may be wrong.
                if self._store.users.expiries and self._is_leader():
                    await self._expire()
                if self._uses and self._has_turn(self._clock_us() // TURN_US):
                    await self._note_uses()

    async def _expire(self) -> None:
        due = self._store.users.expiring_by(self._date.guarded_us())
        await self._propose([ExpireUser(user.name, user.expires_us) for user in due])

    async def _note_uses(self) -> None:
        date_us = self._date.read_us()
        new = [author for author in self._uses if self._store.users.is_new_use(author, date_us)]
        self._uses.clear()
        new.sort(key=lambda author: (author.name, author.credential))  # A simulation has to be repeatable.
        await self._propose([NoteUse(author.name, author.credential) for author in new])

    async def _propose(self, commands: Sequence[ExpireUser | NoteUse]) -> None:
        for start in range(0, len(commands), _COMMANDS_AT_ONCE):
            proposals = [Proposal((each,)) for each in commands[start : start + _COMMANDS_AT_ONCE]]
            await self._execute(encode_batch(proposals, self._store.cluster_version, date_us=self._date.read_us()))


def user_dates_for(service: Service, node: Node, runtime: Runtime, date: ClusterDate) -> UserDates:
    """Return the task of a server in a cluster."""

    def has_turn(turn: int) -> bool:
        members = sorted(node.raft.configuration.members)
        return bool(members) and members[turn % len(members)] == node.raft.server_id

    execute = partial(execute_batch, node, runtime)
    functions = execute, runtime.sleep, service.clock_us
    return UserDates(service.store, service.access.uses, *functions, date, lambda: node.is_up_to_date_leader, has_turn)
