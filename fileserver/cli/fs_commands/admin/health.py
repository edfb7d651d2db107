"""``bin/fs health``: say whether all is well, and whether it is safe to stop a server."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import Final

import attrs
import click

from fileserver.cli.common import fail
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.errors import how_to_reach
from fileserver.cli.fs_commands.json_output import print_json
from fileserver.cli.terminal import visible
from fileserver.cli.units import Duration
from fileserver.client import Client, ClientError, UnreachableError
from fileserver.client.operating.survey import Row
from fileserver.client.operating.verdict import Verdict, cluster_id_of, goal_index_of, judge
from fileserver.config import Address
from fileserver.host.process.exit_status import Exit
from fileserver.host.process.programs import advice_as_typed
from fileserver.local_cluster.registry import USUAL_SERVERS
from fileserver.model.health.problems import late_webhooks, named
from fileserver.model.health.status import HIDDEN, RuleGrowth, ServerStatus

POLL_SECONDS: Final = 0.25
ANSWER_SECONDS: Final = 2.0
CATCH_UP_SECONDS: Final = 3.0
_WITH_HIDDEN_NAMES: Final = frozenset(
    {"tls_policy_broken", "versions_growing", "keys_missing", "users_expiring", "webhook_behind"}
)
_SIGNIFICANT_SHARE: Final = 1 / 10


@click.command()
@click.option(
    "--wait",
    type=Duration(min=0),
    metavar="TIME",
    help="Retry for up to this long until the check passes, in seconds or with a unit, such as 5m.",
)
@click.option(
    "--without",
    type=click.IntRange(1),
    multiple=True,
    metavar="ID",
    help="Check instead whether the cluster would stay available without this server. Can be repeated.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON: ok, obstacles and warnings.")
@click.pass_obj
def health(cluster: ClusterAccess, wait: float | None, without: tuple[int, ...], as_json: bool) -> None:
    """Check that all servers are healthy, and suggest fixes.

    The exit status is 0 if all members are running, have caught up and accept changes, and 4 otherwise. It is also 4
    if no server can repair damaged content, the backup is overdue in a cluster with a backup user, a standby has
    stopped or lags, or a gateway hasn't answered for 15 seconds. Warnings, such as a wrong clock or a quota that is 90%
    full, are printed but don't change it.

    Use --without before you stop a server, and --wait after you start it. With either, damaged content, backups,
    standbys and gateways only cause warnings, so monitor the cluster without these options.
    """
    guards_restart = wait is not None or bool(without)
    deadline = time.monotonic() + (wait or 0)
    verdict = _await_verdict(cluster, deadline, frozenset(without), with_risks=not guards_restart)
    if not _WITH_HIDDEN_NAMES.isdisjoint(verdict.problem_kinds):
        verdict = _with_names(cluster, verdict)
    if as_json:
        print_json(ok=not verdict.obstacles, obstacles=verdict.obstacles, warnings=verdict.warnings)
    else:
        print(_headline(verdict, frozenset(without)))
        for label, lines in (("problem", verdict.obstacles), ("warning", verdict.warnings)):
            for line in lines:
                print(f"{label}: {visible(advice_as_typed(line))}")
    if verdict.obstacles:
        sys.exit(Exit.NOT_APPLIED)


def _with_names(cluster: ClusterAccess, verdict: Verdict) -> Verdict:
    """Add the names that the public status hides, if the user may see them. Nothing else here needs a sign-in."""
    cluster.act_as_admin()
    options = cluster.client_options()._replace(timeout_seconds=CATCH_UP_SECONDS)
    try:
        with Client(**options._asdict()) as client:
            status = ServerStatus.parse(client.status())
    except ClientError:
        return verdict
    warnings = [*verdict.warnings]
    buckets = status.tls_only_buckets
    if "tls_policy_broken" in verdict.problem_kinds and buckets and HIDDEN not in buckets:
        warnings.append(f"the TLS-only policies of these buckets are no longer true: {', '.join(buckets)}")
    if "versions_growing" in verdict.problem_kinds:
        warnings += _describe_growth(status.growing_rules)
    for webhook in late_webhooks(status):
        if webhook.prefix != HIDDEN:
            warnings.append(f"the webhook {webhook.id} posts the changes under {webhook.prefix}")
    users = status.users_awaiting_keys
    if users and HIDDEN not in users:
        warnings.append(f"these users need an S3 key: {', '.join(users)}")
    expiring = status.users_expiring
    if expiring and HIDDEN not in expiring:
        warnings.append(f"these users expire within a week: {', '.join(expiring)}")
    return attrs.evolve(verdict, warnings=warnings)


def _describe_growth(rules: Sequence[RuleGrowth]) -> Iterator[str]:
    """Describe the rules that have a significant share in the growth."""
    memory_bytes_min = _SIGNIFICANT_SHARE * max((each.memory_bytes for each in rules), default=0)
    disk_bytes_min = _SIGNIFICANT_SHARE * max((each.disk_bytes for each in rules), default=0)
    for rule in rules:
        if rule.prefix != HIDDEN and (rule.memory_bytes > memory_bytes_min or rule.disk_bytes > disk_bytes_min):
            cost = f"{rule.memory_bytes >> 20:,} MiB of memory and {rule.disk_bytes >> 20:,} MiB of disk space"
            where = "" if rule.busiest == rule.prefix else f"; most recent changes are in {rule.busiest}"
            yield f"at this rate, the retention rule for {rule.prefix or 'all files'} will take another {cost}{where}"


def _await_verdict(cluster: ClusterAccess, deadline: float, without: Collection[int], *, with_risks: bool) -> Verdict:
    while not (cluster.servers or cluster.look_again()) and time.monotonic() < deadline:
        time.sleep(POLL_SECONDS)
    servers: Sequence[Address] = cluster.servers
    cluster_id = None
    while True:
        rows = cluster.find_members(servers, cluster_id, ANSWER_SECONDS)
        judge_rows = partial(judge, goal_index=goal_index_of(rows), without=without, with_risks=with_risks)
        verdict = judge_rows(rows)
        if any(row.answers for row in rows):
            # Remember all members, since the named server may be the next to stop.
            servers = [*dict.fromkeys([*cluster.servers, *(row.address for row in rows)])]
            cluster_id = cluster_id_of(rows) or cluster_id
            if verdict.obstacles or verdict.is_provisional:
                survey = partial(cluster.find_members, servers, cluster_id, ANSWER_SECONDS)
                verdict = _judge_again(survey, judge_rows)
        elif cluster.is_guess:
            if len({row.status for row in rows}) == 1 and tuple(servers) == USUAL_SERVERS:
                verdict = Verdict([f"{UnreachableError(servers, str(rows[0].status))}: {how_to_reach(servers)}"])
            # A server that is starting on this machine may not have registered yet.
            servers = cluster.look_again() or servers
        unknown = set(without).difference(verdict.members)
        if verdict.members and unknown:
            fail(f"--without: the cluster has no {named(unknown)}, only {named(verdict.members)}")
        if not verdict.obstacles or time.monotonic() >= deadline:
            return verdict
        time.sleep(POLL_SECONDS)


def _judge_again(survey: Callable[[], Sequence[Row]], judge_rows: Callable[[Sequence[Row]], Verdict]) -> Verdict:
    """Give the servers a moment to reach the goal. Clients keep writing, so the goal must not move."""
    deadline = time.monotonic() + CATCH_UP_SECONDS
    while True:
        verdict = judge_rows(survey())
        if not verdict.is_provisional or time.monotonic() >= deadline:
            return verdict
        time.sleep(POLL_SECONDS)


def _headline(verdict: Verdict, without: Collection[int]) -> str:
    if without:
        return f"the cluster {'needs' if verdict.obstacles else 'would keep serving without'} {named(without)}"
    if verdict.obstacles:
        return "the cluster isn't healthy"
    return f"the cluster is healthy, with {named(verdict.members)}"
