"""What a server reports about itself, in the `status` reply and over HTTP."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Sequence
from typing import Final

import attrs

from fileserver import __version__
from fileserver.build import build_id
from fileserver.config import Address, ClusterConfig
from fileserver.model.access.domain import Domain
from fileserver.model.errors import IMPORTING, Explained, NotApplied, Reason
from fileserver.model.health.problems import describe_hung_disk
from fileserver.model.health.protection import DeclaredProtection
from fileserver.model.health.status import ContentStatus, MemberStatus, Overhead, Room, ServerStatus
from fileserver.model.names import path_of
from fileserver.model.s3.links import Endpoint
from fileserver.protocol.details import format_date
from fileserver.server.backend.domain_status import domain_fields
from fileserver.server.backend.members import members_of
from fileserver.server.backend.unavailability import election_obstacle
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.states import BlobState
from fileserver.server.resources.disk_usage import DiskUsage
from fileserver.server.resources.memory_watch import MemoryWatch
from fileserver.server.service.accounting.answer_times import AnswerTimes
from fileserver.store.store import Store
from raftnode.histogram import Histogram
from raftnode.node.node import Node
from raftnode.node.peer_status import PeerStatus
from raftnode.storage.shortage import Shortage
from statemachine.raft import Raft
from statemachine.roles.role import Role

_NAMED_BUCKETS_MAX: Final = 100


def status_of(
    config: ClusterConfig,
    node: Node,
    store: Store,
    blobs: BlobStore,
    clock_us: int,
    memory: MemoryWatch,
    disk: DiskUsage,
    times: AnswerTimes,
    status_times: Histogram,
    protection_of: Callable[[int], DeclaredProtection],
) -> ServerStatus:
    """Return most of the status. ``clock_us`` is the cluster clock as this server extrapolates it."""
    raft = node.raft
    disk_wait_seconds = max(node.disk_wait_us, blobs.disk_wait_us) / 1_000_000
    failure = describe_hung_disk(raft.server_id, disk_wait_seconds)
    error = None if failure else _failure(node, store, blobs)
    if error is not None:
        failure = error.message
    servers = _status_of_members(node, config, protection_of)
    reserve = node.disk_space.reserve
    if node.disk_space.is_full and failure is None:  # The advice adds up the reserve's figures and the disk's.
        disk.refresh()
    return ServerStatus(
        id=raft.server_id,
        cluster=config.cluster,
        cluster_id=f"{node.replica.cluster_id:x}" if node.replica.cluster_id else None,
        predecessors=[f"{each:x}" for each in node.replica.predecessors],
        release=__version__,
        build=build_id(),
        supported_version=node.options.versions[-1].number,
        cluster_version=store.cluster_version,
        role=_role(raft),
        leader=raft.leader_id,
        term=raft.current_term,
        commit_index=raft.commit_index,
        applied_index=node.replica.applied_index,
        first_index=raft.log.first_index,
        last_index=raft.log.last_index,
        behind_entries=max(raft.known_commit_index - node.replica.applied_index, 0),
        may_have_forgotten=raft.may_have_forgotten,
        version=store.version,
        files=store.files,
        bytes=store.bytes,
        max_file_bytes=config.max_file_bytes,
        history_limit_bytes=store.history.limit_bytes,
        clock=clock_us / 1_000_000,
        state_hash=store.state_hash(node.replica.history),
        disk_full=node.disk_space.is_full,
        read_only=node.refuses_changes,
        refuses_deletes=node.disk_space.refuses_deletes,
        allowance_used_up=node.refuses_changes and node.disk_space.allowance_left_bytes <= 0,
        memory_full=memory.refusal is not None and not node.disk_space.may_fall_behind,
        failure=failure,
        failure_code=None if error is None else error.reason.code,
        users=len(store.users.by_name),
        # A server that has just joined has never had users.
        open_to_anyone=bool(config.authority_key and store.users and store.users.rights(None).write),
        members_restricted=store.admissions.members_restricted,
        encrypted_disks=config.encrypted_disks,
        tls_only_buckets=_tls_only_buckets(store),
        last_restore=format_date(store.last_restore_us),
        users_awaiting_keys=store.users.first_awaiting_keys(),
        users_expiring=store.users.first_expiring(store.guarded_time_at(clock_us).date_us),
        last_backup=format_date(store.last_backup_us),
        backup_user_since=format_date(store.users.oldest_backup_token_us()),
        has_backup_user=store.users.has_backup_user,
        backup_age_max_seconds=config.backup_age_max_seconds,
        save_us=round(node.disk_speed.average_us),
        disk_wait_seconds=disk_wait_seconds,
        reads={  # Requests for the status don't count.
            "count": times.reads.count - status_times.count,
            "seconds": round(times.reads.sum_seconds - status_times.sum_seconds, 6),
        },
        changes={
            "count": times.changes.count + times.big_changes.count,
            "seconds": round(times.changes.sum_seconds + times.big_changes.sum_seconds, 6),
        },
        disk=Room(
            free_bytes=disk.free_bytes, size_bytes=disk.size_bytes, free_inodes=disk.free_inodes, inodes=disk.inodes
        ),
        memory=Room(free_bytes=memory.free_bytes, reserve_bytes=memory.reserve_bytes),
        memory_use=memory.use_if_low(),
        space=Overhead(
            history_bytes=store.history.size_bytes,
            kept_versions=store.kept.versions,
            kept_bytes=store.kept.charged_bytes,
            upload_bytes=store.multipart.content_bytes + sum(staged.size for staged in store.stagings.staged()),
            log_bytes=node.log_bytes,
            snapshot_bytes=reserve.saved_snapshot_bytes,
            reserve_bytes=reserve.size_bytes,
            missing_reserve_bytes=reserve.missing_bytes if node.disk_space.shortage() >= Shortage.RESERVE else 0,
            root_deficit_bytes=disk.root_deficit_bytes,
            **_protected_space(store, is_disk_full=node.disk_space.is_full).json,
        ),
        content=ContentStatus(
            disk_bytes=blobs.states.size_bytes[BlobState.SAVED],
            cached_bytes=blobs.cache.size_bytes,
            unsaved_bytes=blobs.states.size_bytes[BlobState.UNSAVED],
            missing_bytes=blobs.fetcher.missing_bytes,
            damaged_files=len(blobs.states.damaged),
            replicating_bytes=blobs.distributor.replicating_bytes,
        ),
        damaged=[damage.path.name for damage in node.scrubber.unrepaired],
        awaits_vote=config.wants_vote and raft.server_id not in raft.configuration.electors,
        members_index=node.members_index,
        servers=servers,
        refusals=[{"id": server_id, "why": why} for server_id, why in sorted(node.inbox.refusals.items())],
        s3_url=_s3_url(config, servers, raft.server_id if config.forward else raft.leader_id, store.served_domains),
        **domain_fields(store.domains),
    )


def _protected_space(store: Store, *, is_disk_full: bool) -> Overhead:
    """Describe locked retention. Summing its bytes takes too long to do it for every status."""
    protected = store.kept.rules.protected
    if not protected:
        return Overhead()
    if not is_disk_full:
        return Overhead(locked_rules=len(protected))
    outermost: list[bytes] = []
    for prefix in sorted(protected):
        if not outermost or not prefix.startswith(outermost[-1]):
            outermost.append(prefix)
    usages = store.kept.usages(outermost).values()
    return Overhead(locked_rules=len(protected), locked_bytes=sum(size for _, size in usages))


def _tls_only_buckets(store: Store) -> list[str]:
    markers = heapq.nsmallest(_NAMED_BUCKETS_MAX, store.buckets.tls_only)
    return [path_of(marker).removesuffix(b"/").decode(errors="replace") for marker in markers]


def _s3_url(
    config: ClusterConfig, servers: Sequence[MemberStatus], preferred_id: int | None, domains: Sequence[Domain]
) -> str | None:
    """Return the URL of an S3 port. A signature names its host, so a link doesn't survive a redirect to the leader."""
    addresses = [each.s3 for each in sorted(servers, key=lambda each: each.id != preferred_id) if each.s3]
    if not addresses:
        return None
    scheme = "https" if config.tls_of("s3") else "http"
    if domains:
        return str(Endpoint(scheme, Address(domains[-1].name, Address.parse(addresses[0]).port)))
    return f"{scheme}://{addresses[0]}"


def _failure(node: Node, store: Store, blobs: BlobStore) -> Explained | None:
    """Return what keeps this server from serving, if it knows of anything."""
    if node.is_left_behind:
        return NotApplied(Reason.LEFT_BEHIND)
    if node.catching_up.look():
        if (progress := blobs.fetcher.progress) is not None:
            fetched_bytes = progress.total_bytes - progress.missing_bytes
            return NotApplied(Reason.FETCHING, (fetched_bytes >> 20, math.ceil(progress.total_bytes / (1 << 20))))
        return NotApplied(Reason.CATCHING_UP)
    if node.raft.leader_id is None and (obstacle := election_obstacle(node)):
        return obstacle
    return None if store.unfinished_import is None else IMPORTING


def _role(raft: Raft) -> str:
    if raft.server_id not in raft.configuration.electors:
        return "learner"
    return "candidate" if raft.role is Role.PRE_CANDIDATE else raft.role.value


def _status_of_members(
    node: Node, config: ClusterConfig, protection_of: Callable[[int], DeclaredProtection]
) -> list[MemberStatus]:
    """Return what the status of this server says about each member."""
    raft = node.raft
    present = raft.configuration
    return [
        MemberStatus(
            id=server.server_id,
            client=str(server.client),
            peer=str(server.peer),
            http=str(server.http),
            memcached=None if server.memcached is None else str(server.memcached),
            s3=None if server.s3 is None else str(server.s3),
            voter=server.server_id in present.electors,
            wanted=server.server_id in present.wanted,
            supported_version=node.supported_version(server.server_id),
            **attrs.asdict(PeerStatus.as_seen_by(raft, server.server_id)),
            **attrs.asdict(protection_of(server.server_id)),
        )
        for server in map(config.completed, members_of(present).values())
    ]
