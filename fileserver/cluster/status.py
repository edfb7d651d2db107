"""What a server reports about itself, in the `status` reply and over HTTP, and why it can't answer requests."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from fileserver import __version__
from fileserver.build import build_id
from fileserver.cluster.answer_times import AnswerTimes
from fileserver.cluster.disk_usage import DiskUsage
from fileserver.cluster.members import members_of, status_of_members
from fileserver.cluster.memory_watch import MemoryWatch
from fileserver.config import ClusterConfig
from fileserver.connections.backend import Failure, FailureKind
from fileserver.store.store import Store
from fileserver.store.versions import FIRST_RELEASES
from raftnode.histogram import Histogram
from raftnode.node.node import Node
from statemachine.raft import Raft
from statemachine.roles.role import Role

CATCHING_UP: Final = "this server is still catching up with the log"
IMPORTING: Final = "a backup is being restored; if that was interrupted, restore it again"
LEFT_BEHIND: Final = "this server's disk is full, and the others have gone on without it: ask one of them"
SURELY_TOO_LONG: Final = 2
"""Requests are refused at once if catching up will take more than this many times `request_timeout`."""


def status_of(
    config: ClusterConfig,
    node: Node,
    store: Store,
    clock_us: int,
    memory: MemoryWatch,
    usage: Mapping[str, object],
) -> Mapping[str, object]:
    """Return the values, ready for JSON. ``clock_us`` is the cluster clock as this server extrapolates it."""
    raft = node.raft
    failure = LEFT_BEHIND if node.disk_space.is_left_behind else CATCHING_UP if node.catching_up.look() else None
    waits = not raft.options.may_found and not raft.log.last_index
    if failure is None and raft.leader_id is None and (node.inbox.refusals or _may_have_forgotten(raft) or waits):
        failure = _why_no_leader(node)
    if failure is None and store.unfinished_import is not None:
        failure = IMPORTING
    return {
        "id": raft.server_id,
        "cluster": config.cluster,
        **versions_of(store, node.options.supported_version.number),
        "role": _role(raft),
        "leader": raft.leader_id,
        "term": raft.current_term,
        "commit_index": raft.commit_index,
        "applied_index": node.replica.applied_index,
        "first_index": raft.log.first_index,
        "last_index": raft.log.last_index,
        "version": store.version,
        "files": store.files,
        "bytes": store.bytes,
        "clock": clock_us / 1_000_000,
        "state_hash": store.state_hash(node.replica.history),
        "disk_full": node.disk_space.is_full,
        "read_only": node.refuses_changes,
        "memory_full": memory.refusal is not None,
        "failure": failure,
        "users": len(store.users.by_name),
        "save_us": round(node.average_save_us),
        **usage,
        "members_index": raft.configuration_index,
        "servers": status_of_members(node),
    }


def versions_of(store: Store, supported_version: int) -> Mapping[str, object]:
    """Return which software this server runs, and which cluster version is in use."""
    return {
        "release": __version__,
        "build": build_id(),
        "supported_version": supported_version,
        "cluster_version": store.cluster_version,
    }


def why_unsupported(node: Node, cluster_version: int) -> str | None:
    """Explain why a request that needs this cluster version can't be executed yet; None if it can."""
    if node.replica.version.number >= cluster_version:
        return None
    members = sorted(node.raft.configuration.members)
    old = [f"server {server}" for server in members if (node.supported_version(server) or 0) < cluster_version]
    advice = f"start {', '.join(old)} with release {FIRST_RELEASES[cluster_version]} or later" if old else "try again"
    return f"this needs cluster version {cluster_version}, and the cluster uses {node.replica.version.number}: {advice}"


def usage_of(
    times: AnswerTimes, statuses: Histogram, disk: DiskUsage, memory: MemoryWatch
) -> Mapping[str, Mapping[str, float | None]]:
    """Return how busy and how full this server is. ``statuses`` are the reads that don't count as such."""
    return {
        "reads": {
            "count": times.reads.count - statuses.count,
            "seconds": round(times.reads.sum_seconds - statuses.sum_seconds, 6),
        },
        "changes": {
            "count": times.changes.count + times.big_changes.count,
            "seconds": round(times.changes.sum_seconds + times.big_changes.sum_seconds, 6),
        },
        "disk": {"free_bytes": disk.free_bytes, "size_bytes": disk.size_bytes},
        "memory": {"free_bytes": memory.free_bytes, "reserve_bytes": memory.reserve_bytes},
    }


def why_late(node: Node) -> str:
    """Explain why a request wasn't answered in time."""
    if node.raft.leader_id is None:
        return _why_no_leader(node)
    if node.catching_up.is_far_behind or node.catching_up.look():
        return CATCHING_UP
    return "the leader can't reach a majority in time"


def why_in_vain(node: Node, now_us: int, timeout_us: int) -> str | None:
    """Explain why this server can't answer any request in time; None if it probably can."""
    if node.disk_space.is_left_behind:
        return LEFT_BEHIND
    left_us = node.catching_up.left_us(now_us)
    if left_us <= SURELY_TOO_LONG * timeout_us:
        return None
    return f"{CATCHING_UP}, for about {left_us // 1_000_000} s more: ask another one"


def redirect(config: ClusterConfig, raft: Raft) -> Failure | None:
    """Send clients to the leader if the configuration says so and another server leads."""
    if config.forward or raft.is_leader or raft.leader_id is None:
        return None
    return redirect_to_leader(raft)


def redirect_to_leader(raft: Raft) -> Failure:
    """Tell a client to ask the leader."""
    leader = None if raft.leader_id is None else members_of(raft.configuration).get(raft.leader_id)
    if leader is None:
        return Failure(FailureKind.NOT_APPLIED, "no leader is known")
    return Failure(FailureKind.REDIRECT, address=str(leader.client))


def _why_no_leader(node: Node) -> str:
    """Explain why there is no leader although a majority may be running."""
    if node.inbox.refusals:
        return f"no leader is known: {'; '.join(sorted(set(node.inbox.refusals.values())))}"
    if not node.raft.options.may_found and not node.raft.log.last_index:
        return 'no leader is known: this server has no data, and waits for its cluster because "new_cluster" is false'
    servers = _may_have_forgotten(node.raft)
    if not servers:
        return "no leader is known"
    began = ", ".join(f"server {server}" for server in servers)
    return f"no leader is known: {began} began without data and can't help to elect one yet, so start the others"


def _may_have_forgotten(raft: Raft) -> list[int]:
    """Return the known servers whose votes don't count yet, because they began without data."""
    return sorted(raft.forgetful | ({raft.server_id} if raft.may_have_forgotten else set()))


def _role(raft: Raft) -> str:
    if raft.server_id not in raft.configuration.electors:
        return "learner"
    return "candidate" if raft.role is Role.PRE_CANDIDATE else raft.role.value
