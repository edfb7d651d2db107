"""Machines that get new addresses, and how their servers find each other again.

Until the first move, all servers are connected. From then on a message needs a connection, which its sender dials in
imitation of :mod:`raftnode.network.transport`. The address books and the leader's corrections are the product's. Only
the peer addresses change, so that clients go on.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from random import Random
from typing import Final, cast

import attrs

from fileserver import config
from fileserver.config import ServerConfig
from fileserver.server.backend.members import addresses_of
from fileserver.server.directory.member_watch import correct_addresses
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from raftnode.network.address_book import AddressBook
from raftnode.network.links import Address, peer_address
from raftnode.network.transport import Transport

DIAL_US: Final = 50_000
RECORDED_WITHIN_US: Final = 10_000_000


@attrs.define
class _Connections:
    """What a server knows and has dialled since its last start."""

    boots: int
    book: AddressBook
    own: str
    links: dict[int, _Connections] = attrs.Factory(dict)

    def announced(self) -> dict[int, str]:
        return {server_id: other.own for server_id, other in self.links.items()}


class Moves:
    """Moves simulated servers to other addresses."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer]) -> None:
        """Begin with the addresses of the configuration."""
        self._environment: Final = environment
        self._servers: Final = servers
        self._places: dict[int, ServerConfig] = {each.server_id: each for each in environment.config.servers}
        self._lists: Final = dict.fromkeys(self._places, self._places)
        """What each machine's ``cluster.json`` says. All lists but one may be outdated."""
        self._lister = 0
        self._moves = 0
        self._connections: Final[dict[int, _Connections]] = {}

    def move(self, rng: Random) -> str:
        """Stop some machines, and give them new addresses or each other's. One of them gets the list of all."""
        if not self._moves:
            self._environment.loop.after(DIAL_US, self._tick)
        self._moves += 1
        moving = rng.sample(sorted(self._places), rng.choice((len(self._places), rng.randint(1, len(self._places)))))
        old = [self._places[each].peer for each in moving]
        free = rng.sample([*old, *(config.Address(f"move-{self._moves}", each) for each in moving)], len(moving))
        moved = {each: attrs.evolve(self._places[each], peer=peer) for each, peer in zip(moving, free, strict=True)}
        self._places = self._places | moved
        for each in moving:
            self._servers[each].crash("it moves", power_cut=False)
        self._give_list(moving[0])
        return ", ".join(f"server {each} to {place.peer}" for each, place in moved.items())

    def _give_list(self, server_id: int) -> None:
        self._lister = server_id
        self._lists[server_id] = self._places

    def connects(self, sender: int, receiver: int) -> bool:
        """Return whether a server can send to another one."""
        if not self._moves:
            return True
        ours = self._connections.get(sender)
        theirs = self._of(receiver)
        return ours is not None and theirs is not None and ours.links.get(receiver) is theirs

    def _of(self, server_id: int) -> _Connections | None:
        server = self._servers[server_id]
        known = self._connections.get(server_id)
        if not server.up:
            return None
        if known is None or known.boots != server.boots:
            book = AddressBook({each: _peer_of(place) for each, place in self._lists[server_id].items()})
            known = self._connections[server_id] = _Connections(
                server.boots, book, addresses_of(self._places[server_id])
            )
        return known

    def _tick(self) -> None:
        self._environment.loop.after(DIAL_US, self._tick)
        running = [each for each in self._servers.values() if each.up]
        lister = self._servers[self._lister]
        if running and (lister.retired is not None or lister.has_left):  # The operator chooses another machine.
            self._give_list(running[0].server_id)
            self._connections.pop(self._lister, None)
        for server in running:
            ours = self._of(server.server_id)
            assert ours is not None, "it runs"
            ours.links = {each: other for each, other in ours.links.items() if other is self._of(each)}
            for peer in sorted(self._servers.keys() - ours.links.keys() - {server.server_id}):
                self._look_for(peer, server, ours)
            if server.is_leader:
                server.soon(partial(self._correct, server, ours))

    def _look_for(self, peer: int, server: SimulatedServer, ours: _Connections) -> None:
        logged = server.node.raft.configuration.addresses
        members = {each: address for each, text in logged.items() if (address := peer_address(text))}
        address = ours.book.choose(peer, members, [_peer_of(self._places[each]) for each in ours.links])
        found = next((each for each, place in self._places.items() if _peer_of(place) == address), None)
        if found is not None and (theirs := self._greet(server, ours, found, peer)) and found == peer:
            ours.links[peer] = theirs
            server.soon(partial(server.node.inbox.connected, peer))
            return
        ours.book.attempts[peer] += 1
        if ours.links:
            self._greet(server, ours, [*ours.links][ours.book.attempts[peer] % len(ours.links)], peer)

    def _greet(self, server: SimulatedServer, ours: _Connections, found: int, meant: int) -> _Connections | None:
        """Exchange hellos with the server at an address. Return None if that fails."""
        own_id = server.server_id
        other = self._servers[found]
        theirs = self._of(found)
        is_cut = {(own_id, found), (found, own_id)} & self._environment.network.cut
        if theirs is None or other is server or is_cut or server.refuses(other) or other.refuses(server):
            return None
        theirs.book.hear(own_id, peer_address(ours.own), source=own_id)
        ours.book.hear(found, peer_address(theirs.own), source=found)
        ours.book.hear(meant, peer_address(theirs.announced().get(meant, "")), source=found)
        return theirs

    def _correct(self, leader: SimulatedServer, ours: _Connections) -> None:
        if leader.is_leader and leader.node.raft.configuration.is_settled:
            with_itself = attrs.evolve(ours, links={**ours.links, leader.server_id: ours})
            correct_addresses(leader.node, cast("Transport", with_itself))

    def check_recorded(self) -> None:
        """Check that every server learns all new addresses, if all run. Raises Violation."""
        if not self._moves or not all(server.up for server in self._servers.values()):
            return
        loop = self._environment.loop
        true = {each: addresses_of(place) for each, place in self._places.items()}

        def is_outdated() -> bool:
            return any(server.node.raft.committed_configuration.addresses != true for server in self._servers.values())

        if is_outdated() and not loop.run_while(is_outdated, loop.now_us + RECORDED_WITHIN_US):
            raise Violation("the members still have old addresses")


def _peer_of(place: ServerConfig) -> Address:
    return Address(place.peer.host, place.peer.port)
