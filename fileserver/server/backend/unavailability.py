"""Why a server can't execute requests, as errors for its clients."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from fileserver.model.commands import Proposal
from fileserver.model.errors import Invalid, NotApplied, Reason, Redirect
from fileserver.model.versions import FIRST_RELEASES, RELEASED_VERSION
from fileserver.server.backend.members import members_of
from raftnode.node.node import Node
from statemachine.raft import Raft

SURELY_TOO_LONG: Final = 2
"""Requests are refused at once if catching up will take more than this many times `request_timeout`."""


def unavailability(node: Node, now_us: int, timeout_us: int) -> NotApplied | None:
    """Return why this server can't answer any request in time; None if it probably can."""
    if node.is_left_behind:
        return NotApplied(Reason.LEFT_BEHIND)
    left_us = node.catching_up.left_us(now_us)
    if left_us <= SURELY_TOO_LONG * timeout_us:
        return None
    return NotApplied(Reason.CATCHING_UP_FOR, (left_us // 1_000_000,))


def timeout_cause(node: Node) -> NotApplied:
    """Return why a request wasn't answered in time."""
    if node.raft.leader_id is None:
        return election_obstacle(node) or NotApplied(Reason.NO_LEADER)
    # A few large entries can take long too. A leader without a majority would have applied all committed ones by now.
    is_applying = node.raft.is_leader and node.replica.applied_index < node.raft.commit_index
    is_behind = node.catching_up.is_far_behind or node.catching_up.look() or is_applying
    return NotApplied(Reason.CATCHING_UP if is_behind else Reason.NO_MAJORITY)


def election_obstacle(node: Node) -> NotApplied | None:
    """Return what may keep the servers from electing a leader although a majority is running."""
    raft = node.raft
    if node.inbox.refusals:
        return NotApplied(Reason.NO_LEADER_REFUSED, ("; ".join(sorted(set(node.inbox.refusals.values()))),))
    if not raft.options.may_found and not raft.log.last_index:
        return NotApplied(Reason.NO_LEADER_NO_DATA)
    if raft.awaited:
        return NotApplied(Reason.NO_LEADER_AWAITED, (_listed(raft.awaited),))
    forgetful = raft.forgetful
    if raft.may_have_forgotten:
        forgetful |= {raft.server_id}
    return NotApplied(Reason.NO_LEADER_FORGETFUL, (_listed(forgetful),)) if forgetful else None


def redirect_to_leader(raft: Raft) -> Redirect | NotApplied:
    """Tell a client to ask the leader."""
    leader = None if raft.leader_id is None else members_of(raft.configuration).get(raft.leader_id)
    return NotApplied(Reason.NO_LEADER) if leader is None else Redirect(str(leader.client))


def redirect_to_successor(raft: Raft) -> Redirect | NotApplied:
    """Tell a client of a removed server to ask the leader, or else any member. It may know no other address."""
    others = members_of(raft.configuration)
    others.pop(raft.server_id, None)
    ranked = sorted(others, key=lambda member: (member != raft.leader_id, member not in raft.configuration.voters))
    return Redirect(str(others[ranked[0]].client)) if ranked else NotApplied(Reason.NO_LEADER)


def upgrade_needed(node: Node, proposal: Proposal) -> Invalid | NotApplied | None:
    """Return an error if a proposal needs a higher cluster version than this server has applied.

    Clients give up after `Invalid`, so a server that may have missed the upgrade sends them on with `NotApplied`.
    """
    if not proposal.is_too_new_for(node.replica.version.number):
        return None
    raft = node.raft
    needed = proposal.needed_version
    old = [each for each in raft.configuration.members if (node.supported_version(each) or 0) < needed]
    is_old_one_connected = any(map(node.supported_version, old))
    is_current = raft.leader_id is not None and node.replica.applied_index >= raft.known_commit_index
    if not (node.has_caught_up_once and (is_old_one_connected or is_current)):
        return timeout_cause(node) if raft.leader_id is None else NotApplied(Reason.CATCHING_UP)
    versions = needed, node.replica.version.number
    if not old:
        return Invalid(Reason.UPGRADING, versions)
    if needed > RELEASED_VERSION:
        return Invalid(Reason.UNRELEASED, (*versions, _listed(old)))
    return Invalid(Reason.NEEDS_UPGRADE, (*versions, _listed(old), FIRST_RELEASES[needed]))


def _listed(servers: Iterable[int]) -> str:
    return ", ".join(f"server {server}" for server in sorted(servers))
