"""Judge a cluster by the statuses of its servers: whether it is healthy, can do without some, or agrees. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from ssl import SSLCertVerificationError

import attrs

from fileserver.client.operating.members import ANOTHER_SERVER
from fileserver.client.operating.survey import Row, newest_of, of_one_cluster
from fileserver.model.health.problems import CRITICAL, named, problems_of
from fileserver.model.health.status import MemberStatus, ServerStatus
from raftnode.network.tls.certificates import is_refusal

_STOP_ALL_CHANGES = frozenset({"read_only", "memory_full", "restoring"})
"""The kinds of problems that a majority of healthy servers doesn't make up for."""
_ALWAYS_RISKS = frozenset({"standby_behind", "gateway_down"})


@attrs.frozen
class Verdict:
    """The answer of ``quintet-fs health``."""

    obstacles: Sequence[str]
    """Why the answer is no; empty if it is yes."""
    warnings: Sequence[str] = ()
    """What is wrong besides."""
    members: Collection[int] = ()
    is_provisional: bool = False
    """Whether a moment may change the answer: a server is merely behind, or damage may be about to be repaired."""
    problem_kinds: Collection[str] = ()


def goal_index_of(rows: Sequence[Row]) -> int:
    """Return the log index that a server must reach to count as caught up.

    This includes the leader's uncommitted entries: if most disks hang, the commit index stops at what they have saved.
    """
    statuses = of_one_cluster(rows)
    if not statuses:
        return 0
    commit_index = max(status.commit_index for status in statuses)
    return max(commit_index, newest_of(statuses).last_index)


def cluster_id_of(rows: Sequence[Row]) -> str | None:
    """Return the id of the cluster that `judge` would judge, if a server knows it."""
    return next((each.cluster_id for each in of_one_cluster(rows) if each.cluster_id), None)


def majority_digest(digests: Mapping[int, str], members: Collection[MemberStatus]) -> str | None:
    """Return the digest that most voters have, counting the silent ones too; None without a majority."""
    voters = [each.id for each in members if each.voter]
    votes = Counter(digests[each] for each in voters if each in digests)
    return next((digest for digest, count in votes.items() if 2 * count > len(voters)), None)


def judge(rows: Sequence[Row], goal_index: int, without: Collection[int] = (), *, with_risks: bool = False) -> Verdict:
    """Judge the cluster. A server has caught up if it has saved and applied the log up to ``goal_index``.

    ``with_risks`` makes obstacles of the `_risks`, which otherwise are warnings, since they mustn't block a restart.
    """
    statuses = {status.id: status for status in of_one_cluster(rows)}
    if not statuses:
        return Verdict([f"{row.address} {_why_unusable(row)}" for row in rows])
    newest = newest_of(statuses.values())
    members = {each.id: each for each in newest.servers}
    statuses = {server_id: statuses[server_id] for server_id in members if server_id in statuses}
    unfit: dict[int, list[str]] = {}
    is_provisional = False
    for server_id, member in members.items():
        if server_id in statuses:
            unfit[server_id] = [*_why_unfit(member, statuses[server_id], newest)]
            if not unfit[server_id]:
                unfit[server_id] = [*_why_behind(member, statuses[server_id], goal_index)]
                is_provisional |= bool(unfit[server_id])
        else:
            unfit[server_id] = [_why_silent(member, rows, newest)]
    reasons = [why for each in unfit.values() for why in each] + [*_rivals(rows, newest)]
    if without:
        obstacles = [*_why_needed(without, members, statuses, unfit)]
    else:
        obstacles = [*reasons, *_differences(statuses), *_changing_members(members)]
    if with_risks:
        obstacles += _risks(statuses)
        is_provisional |= _is_damaged_everywhere(statuses)
    problems = [str(problem) for status in statuses.values() for problem in problems_of(status)]
    findings = [*_unrestricted_members(newest), *reasons, *problems, *_uneven_ports(statuses)]
    warnings = [each for each in dict.fromkeys(findings) if each not in obstacles]
    kinds = {problem.kind for status in statuses.values() for problem in problems_of(status)}
    return Verdict([*dict.fromkeys(obstacles)], warnings, members.keys(), is_provisional, kinds)


def _risks(statuses: Mapping[int, ServerStatus]) -> Iterator[str]:
    """Yield the problems that endanger data or shut out clients, although the servers accept changes."""
    kinds = {*_ALWAYS_RISKS}
    # Without a backup user, somebody may have taken a single backup by hand. Release 0.13.0 only sends the date.
    if any(status.has_backup_user or status.backup_user_since for status in statuses.values()):
        kinds.add("backup_old")
    if _is_damaged_everywhere(statuses):
        kinds.add("content_damaged")
    for status in statuses.values():
        yield from (str(problem) for problem in problems_of(status) if problem.kind in kinds)


def _is_damaged_everywhere(statuses: Mapping[int, ServerStatus]) -> bool:
    """Return whether there may be content that no server can repair.

    A server with damage asks all others for a copy, and each of them reads its own to answer. So if no copy is intact,
    they all report damage, and a server that reports none can repair the others.
    """
    return all(status.content.damaged_files for status in statuses.values())


def _differences(statuses: Mapping[int, ServerStatus]) -> Iterator[str]:
    """Yield the servers that differ. That is no obstacle to stopping one of them, which is part of the repair."""
    for status in statuses.values():
        yield from (str(problem) for problem in problems_of(status) if problem.kind == "servers_differ")


def _rivals(rows: Sequence[Row], ours: ServerStatus) -> Iterator[str]:
    """Yield the given addresses of another cluster, and the servers of a working one that claims one of our members."""
    addresses = {each.client for each in ours.servers}
    same = of_one_cluster(rows)
    for row in rows:
        if isinstance(row.status, str) or row.status in same:
            continue
        claims_member = row.status.leader is not None and any(it.client in addresses for it in row.status.servers)
        if row.is_named or claims_member:
            yield (
                f"{row.address} serves another cluster, so clients may use either. Name the servers of only one. "
                "After `recover`, stop the servers of the old cluster, and move their directories away."
            )


def _unrestricted_members(status: ServerStatus) -> Iterator[str]:
    """Warn if an admin's token is enough to lift protection."""
    if status.space.locked_rules and status.members_restricted is False:
        yield (
            "the members aren't restricted, so an admin of all files can add a server, and lift all protection as its "
            "operator. Run `quintet-fs members restrict`."
        )


def _uneven_ports(statuses: Mapping[int, ServerStatus]) -> Iterator[str]:
    """Warn if only some servers offer the domain on port 443. Each server knows only its own S3 port for certain."""
    domain = newest_of(statuses.values()).domain if statuses else None
    if domain is None:
        return
    members = [each for status in statuses.values() for each in status.servers if each.id == status.id]
    for key in ("http", "s3"):
        elsewhere = [each.id for each in members if not str(each.json.get(key)).endswith(":443")]
        if 0 < len(elsewhere) < len(members):
            yield (
                f"https://{domain.name} doesn't lead to the {key.upper()} port of {named(elsewhere)}. "
                f'Give "{key}" port 443 in cluster.json there too, and restart one server at a time.'
            )


def _why_unusable(row: Row) -> str:
    if row.status == ANOTHER_SERVER:
        return "leads to another cluster. Name a server of yours, or log in again."
    return f"doesn't answer: {row.status}. Start it, check the network, or log in again if its address or CA is new."


def _why_silent(member: MemberStatus, rows: Sequence[Row], newest: ServerStatus) -> str:
    server = f"server {member.id} at {member.client}"
    row = next((row for row in rows if row.server_id == member.id), None)
    why = str(row.status) if row else ""
    cause = row.cause if row else None
    if why == ANOTHER_SERVER:
        return f"{server} isn't running: {why}. Check the configuration on that machine."
    if isinstance(cause, SSLCertVerificationError) or (isinstance(cause, OSError) and is_refusal(cause)):
        return f"{server} can't be asked: {why}. Compare its certificates with those on this machine."
    if row and row.is_out_of_reach:
        return f"{server} {why}. Name an address that leads to it, or check its links and its release."
    advice = "Start it, or see its server.log."
    if newest.leader is None:
        advice += f" If it has a new address, list it in the cluster.json of server {newest.id}."
    elif not member.voter:
        advice += f" If its join was interrupted, run that again, or `quintet-fs members remove {member.id}`."
    if not isinstance(cause, ConnectionRefusedError):
        # A fast disk is flushed by the event loop, so a sudden hang silences the whole server.
        advice += " If it is running, check whether its disk hangs."
    detail = f": {why}" if why else ""
    return f"{server} doesn't answer{detail}. {advice}"


def _why_unfit(member: MemberStatus, status: ServerStatus, newest: ServerStatus) -> Iterator[str]:
    """Yield why a server that answers can't be relied on."""
    server = f"server {member.id}"
    if critical := [str(problem) for problem in problems_of(status) if problem.severity == CRITICAL]:
        yield from critical
    elif newest.leader != newest.id:
        yield f"{server} follows server {status.leader}, which doesn't answer as the leader. Wait for an election."
    elif (status.leader, status.term) != (newest.id, newest.term) or not member.alive:
        yield f"{server} has no contact with the leader, server {newest.id}. Check the network between them."


def _why_behind(member: MemberStatus, status: ServerStatus, goal_index: int) -> Iterator[str]:
    """Yield what a server has yet to save or apply. ``member`` is the leader's view of it.

    A server applies whatever a majority has saved, even if its own disk hangs. But it acknowledges entries only after
    flushing them, so the leader knows what is on each disk.
    """
    server = f"server {member.id}"
    if member.match_index is not None and member.match_index < goal_index:
        unsaved = goal_index - member.match_index
        yield f"{server} hasn't caught up on disk (unsaved log entries: {unsaved:,}). Wait, or check its disk."
    elif (entries := goal_index - status.applied_index) > 0:
        yield f"{server} hasn't caught up (log entries left: {entries:,}). Wait, or check its disk and processor."


def _changing_members(members: dict[int, MemberStatus]) -> Iterator[str]:
    for server_id, member in members.items():
        if member.wanted not in (None, member.voter):
            change = "still has its vote" if member.voter else "has no vote yet"
            yield f"server {server_id} {change}. Wait for the change of members, which `quintet-fs members` shows."


def _will_vote(member: MemberStatus) -> bool:
    """Return whether a member votes once the current membership change, if any, is complete."""
    return member.voter if member.wanted is None else member.wanted


def _why_needed(
    without: Collection[int],
    members: dict[int, MemberStatus],
    statuses: dict[int, ServerStatus],
    unfit: dict[int, list[str]],
) -> Iterator[str]:
    """Yield why the cluster wouldn't serve reads and changes without these servers."""
    voters = {server_id for server_id, member in members.items() if member.voter}
    others = sorted(voters.difference(without))
    fit = [server_id for server_id in others if not unfit[server_id]]
    majority = len(voters) // 2 + 1
    if len(members) == 1:
        yield f"{named(members)} is the only server, so the cluster is unavailable while it is stopped."
    elif len(fit) < majority:
        left = f"{len(fit)} of {len(voters)} voters would be left, and a majority is {majority}"
        yield f"without {named(without)}, {left}."
        yield from (why for server_id in others for why in unfit[server_id])
    wanted = {server_id for server_id, member in members.items() if _will_vote(member)}
    if wanted < voters:  # The old and the new voters each need a majority, and a status doesn't tell them apart.
        yield from _changing_members(members)
    problems = {server_id: problems_of(status) for server_id, status in statuses.items()}
    for server_id in sorted(problems.keys() - without):
        yield from (str(problem) for problem in problems[server_id] if problem.kind in _STOP_ALL_CHANGES)
    intact = {server_id for server_id, found in problems.items() if all(it.kind != "content_damaged" for it in found)}
    if intact and intact <= set(without) and problems.keys() - without:
        yield f"all servers except {named(intact)} have damaged content. Wait until they have repaired it."
