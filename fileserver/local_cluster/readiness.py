"""Decide when a local cluster is ready, from the status of each server.

The cluster can serve as soon as all servers know the same leader. A server that sends its status accepts connections on
all ports, so there is no need to try them. After a restart some servers may still be applying their logs, and would
show an older state. The cluster isn't called ready before they have caught up, or for `CATCH_UP_SECONDS` at most, since
a long log can take minutes. That includes the entry which raises the cluster version: until then, a new cluster would
refuse newer commands.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from typing import Any, Final

import attrs
import trio

from fileserver.client.errors import ClientError
from fileserver.client.session import Driver, Session, async_driver, expect
from fileserver.config import Address, ClusterConfig
from fileserver.host.ports.perimeter import is_open
from fileserver.local_cluster.certificates import client_files
from fileserver.model.answers import Status
from fileserver.model.errors import Reason
from fileserver.model.health.problems import awaiting_upgrade, named
from fileserver.model.queries import GetStatus
from fileserver.protocol.requests import Quit
from fileserver.server.exposure import why_exposed

PROBE_SECONDS: Final = 2.0
POLL_SECONDS: Final = 0.05
CATCH_UP_SECONDS: Final = 10.0
SLOW_START_SECONDS: Final = 20.0
"""When to say what a cluster is waiting for."""

Statuses = Mapping[int, Mapping[str, Any]]
"""The `status` reply of each server, by id; an empty mapping if the server didn't answer."""


async def wait_until_ready(config: ClusterConfig, report: Callable[[str], None]) -> str:
    """Wait until the cluster is ready; return the line that says so. If that takes long, report once why."""
    started_at = trio.current_time()
    slow_at = started_at + SLOW_START_SECONDS
    catch_up = CatchUp()
    while True:
        statuses = await ask_statuses(config, [server.server_id for server in config.servers])
        obstacle = why_no_leader(statuses) or catch_up.obstacle(statuses, trio.current_time())
        seconds = trio.current_time() - started_at
        if obstacle is None:
            break
        if trio.current_time() >= slow_at:
            report(f"not ready after {seconds:.0f} s: {obstacle}")
            slow_at = math.inf
        await trio.sleep(POLL_SECONDS)
    leader = next(iter(statuses.values()))["leader"]
    clients = " ".join(str(server.client) for server in config.servers)
    # The number of files shows the user whether these are the right data.
    details = [f"server {leader} leads", f"files: {statuses[leader]['files']}"]
    if behind := catch_up.described():
        details.append(behind)
    if not is_open():
        has_users = bool(statuses[leader].get("users"))
        if why := why_exposed(config, has_users=has_users):
            report(f"warning: {why}")
    return f"cluster ready after {seconds:.1f} s: {clients} ({'; '.join(details)})"


def why_no_leader(statuses: Statuses) -> str | None:
    """Return why the servers don't all know the same leader; None if they do."""
    for server_id, status in statuses.items():
        if not status:
            return f"server {server_id} doesn't answer"
        if status.get("leader") is None:
            if str(status.get("failure_code")).startswith(Reason.NO_LEADER.code):  # Such codes name the obstacle.
                return f"server {server_id} can't serve: {status['failure']}"
            return f"server {server_id} knows no leader"
    if len({(status["leader"], status.get("term")) for status in statuses.values()}) > 1:
        return "the servers don't agree on a leader"
    return None


def why_no_running_leader(statuses: Statuses) -> str | None:
    """Like `why_no_leader`, but don't accept a dead leader that the other servers haven't missed yet."""
    if obstacle := why_no_leader(statuses):
        return obstacle
    if not any(status.get("leader") in statuses for status in statuses.values()):
        return "no running server leads"
    return None


def why_not_ready(statuses: Statuses) -> str | None:
    """Like `why_no_running_leader`, but also wait for the cluster's version and id."""
    if obstacle := why_no_running_leader(statuses):
        return obstacle
    if any(status.get("cluster_id") is None for status in statuses.values()):
        return "a server doesn't know its cluster's id"
    if awaiting_upgrade(statuses):
        return "the cluster version hasn't risen"
    return None


def awaits_other_servers(statuses: Statuses) -> bool:
    """Return whether all these servers say that there can be no leader until every server runs."""
    return all(status.get("failure_code") == Reason.NO_LEADER_AWAITED.code for status in statuses.values())


@attrs.define(slots=True)
class CatchUp:
    """Which servers have yet to apply the entries that the leader's log had when all servers first knew it."""

    behind: tuple[int, ...] = ()
    """The ids of these servers."""
    _leader: tuple[int, int] | None = None
    _last_index: int = 0
    _began_at: float | None = None

    def obstacle(self, statuses: Statuses, now_seconds: float) -> str | None:
        """Return which servers to wait for; None if there are none, or if it has taken too long.

        Args:
            statuses: of all servers, which know the same leader.
            now_seconds: a monotonic time.
        """
        first = next(iter(statuses.values()))
        leader = (first["leader"], first["term"])
        if self._began_at is None:
            self._began_at = now_seconds
        if leader != self._leader:  # A new leader may lack entries of the old one that were never committed.
            self._leader = leader
            self._last_index = statuses[first["leader"]]["last_index"]
        outdated = awaiting_upgrade(statuses)
        self.behind = tuple(
            each for each, status in statuses.items() if status["applied_index"] < self._last_index or each in outdated
        )
        return None if now_seconds >= self._began_at + CATCH_UP_SECONDS else self.described()

    def described(self) -> str | None:
        """Return which servers are behind, as a phrase for people; None if there are none."""
        if not self.behind:
            return None
        return f"{named(self.behind)} {'is' if len(self.behind) == 1 else 'are'} still catching up"


async def ask_statuses(config: ClusterConfig, server_ids: Iterable[int]) -> Statuses:
    """Ask several servers at the same time."""
    statuses: dict[int, dict[str, Any]] = {server_id: {} for server_id in server_ids}
    driver = async_driver(client_files(config))

    async def ask(server_id: int) -> None:
        with trio.move_on_after(PROBE_SECONDS):
            statuses[server_id] = await ask_status(driver, config.server(server_id).client)

    async with trio.open_nursery() as nursery:
        for server_id in statuses:
            nursery.start_soon(ask, server_id)
    return statuses


async def ask_status(driver: Driver, address: Address) -> dict[str, Any]:
    """Ask a server for its status; return an empty dictionary if it doesn't send one.

    This makes one attempt. A client would back off and retry, and notice late that the server has come up.
    """
    values: dict[str, Any] = {}
    session = Session(driver, (address,), PROBE_SECONDS, retry=False)
    with suppress(ClientError), ExitStack() as stack:
        stack.callback(session.close_idle)
        values.update(expect(Status, await session.call(GetStatus())).values)
        # The side that closes first keeps its port for a minute, and another server may be about to listen on ours.
        await session.call(Quit())
    return values
