"""What a running server knows of its cluster: record it, correct addresses, and give new servers their votes."""

from __future__ import annotations

import json
import logging
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs
import trio

from fileserver.config import ClusterConfig, ServerConfig
from fileserver.server.backend.members import Announcement, as_member, members_of, parse_announcement
from fileserver.server.directory import identity, members_file, stop_reason
from fileserver.server.directory.members_file import Members
from fileserver.server.directory.stop_reason import StopReason
from raftnode.eventloop.threads import run_in_thread
from raftnode.eventloop.ticks import sleep_roughly
from raftnode.network.transport import Transport
from raftnode.node.node import Node
from statemachine.interface.configuration import Configuration

LOOK_SECONDS: Final = 0.25

_log = logging.getLogger(__name__)


async def watch_members(
    directory: Path,
    config: ClusterConfig,
    node: Node,
    transport: Transport,
    stop_requested: trio.Event,
) -> None:
    """Record the cluster and its members until cancelled, and stop the server once it is removed. Raises DiskFailed."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(identity.announce_cluster_id, directory, node.replica, transport)
        nursery.start_soon(_follow_members, directory, config, node, transport)
        await node.removed.wait()
        _log.warning("stopping", extra={"why": "this server isn't a member of the cluster any more"})
        stop_reason.record(directory, StopReason.LEFT_CLUSTER)
        stop_requested.set()


async def _follow_members(directory: Path, config: ClusterConfig, node: Node, transport: Transport) -> None:
    recorded: Configuration | None = None
    compared: Configuration | None = None
    obstacle: str | None = None
    while True:
        present = node.raft.configuration
        if present == node.replica.members:
            transport.has_moved = has_moved(present, config.server(node.options.server_id))
        if _was_removed_before(node, transport):
            node.removed.set()
        # A damaged log may have lost changes of members that the file still has.
        is_log_complete = node.raft.lost_entry is None
        if is_log_complete and present == node.replica.members and present is not recorded:
            with suppress(OSError):
                await run_in_thread(members_file.write, directory, Members(present, node.members_index))
                recorded = present
        # The configuration of `init` and `join` needn't name the other servers.
        if present is not compared and node.raft.leader_id is not None and not config.authority_key:
            compared = present
            if present.is_settled and (difference := difference_of(config, present)):
                _log.warning("the configuration differs from the cluster", extra={"why": difference})
        if node.raft.is_leader and present.is_settled:
            correct_addresses(node, transport)
        if node.raft.is_leader and present.learners:
            why = give_votes(node, transport)
            if why is not None and why != obstacle:
                _log.warning("a new server has to wait for its vote", extra={"why": why})
            obstacle = why
        await sleep_roughly(LOOK_SECONDS)


def _was_removed_before(node: Node, transport: Transport) -> bool:
    """Return whether this server was removed, and stopped before the leader could tell it.

    Its log may end with the members that don't include it. They refuse it, but know no later change as a proof.
    """
    raft = node.raft
    is_named = node.members_index == 0 or node.options.server_id in raft.configuration.members
    return not is_named and raft.configuration.is_quorum(transport.not_member_for)


def difference_of(config: ClusterConfig, present: Configuration) -> str:
    """Return which servers the configuration names wrongly; an empty string if there are none."""
    members = members_of(present)
    configured = {server.server_id: as_member(server) for server in config.servers}
    differences = {
        "isn't a member": configured.keys() - members.keys(),
        "is missing": members.keys() - configured.keys(),
        "has another address": {each for each in configured if members.get(each, configured[each]) != configured[each]},
    }
    return "; ".join(f"server {server} {what}" for what, servers in differences.items() for server in sorted(servers))


def correct_addresses(node: Node, transport: Transport) -> None:
    """Let the log have the addresses that connected servers say they have, if those differ."""
    present = node.raft.configuration
    said = {member: each.addresses for member, each in _announcements(transport).items() if member in present.members}
    if (corrected := with_addresses(present, said)) != present:
        node.change_members(corrected)


def has_moved(configuration: Configuration, server: ServerConfig) -> bool:
    """Return whether the members have another peer address for this server."""
    return members_of(configuration).get(server.server_id, server).peer != server.peer


def with_addresses(present: Configuration, said: dict[int, str]) -> Configuration:
    """Return the members with the addresses that some say they have.

    One that has taken the address of another has to wait until that one says where it is, or is removed. No list of
    servers may have an address twice.
    """
    wanted = attrs.evolve(present, addresses={**present.addresses, **said})
    addresses = {member: {*map(str.lower, json.loads(text).values())} for member, text in wanted.addresses.items()}
    uses = Counter(address for each in addresses.values() for address in each)
    free = {member: text for member, text in said.items() if all(uses[each] == 1 for each in addresses[member])}
    return wanted if free == said else with_addresses(present, free)


def give_votes(node: Node, transport: Transport) -> str | None:
    """Begin the change that a connected learner asks for; return why that isn't possible now, if so."""
    present = node.raft.configuration
    announced = _announcements(transport)
    if present.outgoing or node.raft.configuration_index > node.raft.commit_index:
        return None
    learners = present.learners - present.wanted
    for member in sorted(learners & announced.keys() - present.voters):
        if (replaced := announced[member].replaces) is not None:
            voters = present.wanted - {replaced} | {member}
            others = learners - {replaced, member}
            return node.change_members(Configuration(voters, others, addresses=present.addresses))
    return None


def _announcements(transport: Transport) -> dict[int, Announcement]:
    return {member: each for member, text in transport.announced().items() if (each := parse_announcement(text))}
