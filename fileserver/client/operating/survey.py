"""Finds all members of a cluster from the address of any, and gets their statuses. This needs no token or majority."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

import attrs

from fileserver.client.client import Client
from fileserver.client.errors import ClientError, UnreachableError
from fileserver.client.operating.members import ANOTHER_SERVER, Members, is_linked, why_silent
from fileserver.client.session import BlockingDriver, NoConnectionError, run, status_in
from fileserver.config import Address
from fileserver.model.admin import RELAY_SECONDS
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import GetStatus
from raftnode.network.tls.files import TlsFiles

_LOOKUP_SECONDS: Final = 1.0
_driver: Final = BlockingDriver()


@attrs.frozen(slots=True)
class Row:
    """A server and its status."""

    address: Address
    status: ServerStatus | str
    """The status, or why it is unavailable."""
    server_id: int | None = None
    """The member that the row describes, if any."""
    is_named: bool = True
    """Whether the user has given the address, rather than a server or the login."""
    via: Address | None = None
    """The address that has supplied the status, unless that is the member's own."""
    cause: BaseException | None = None
    """The error at the root of why the status is unavailable, such as a ConnectionRefusedError."""
    is_out_of_reach: bool = False
    """Whether the member can't be asked from here, although another one has a link to it."""

    @property
    def answers(self) -> bool:
        """Whether the server has sent its status."""
        return not isinstance(self.status, str)


def find_members(
    addresses: Sequence[Address],
    given: Collection[Address],
    cluster_id: str | None = None,
    *,
    is_guess: bool = False,
    tls: TlsFiles | None = None,
    seconds: float = 1.0,
) -> list[Row]:
    """Return a row for each member, in the cluster's order, and then for the other addresses that matter.

    The cluster is the one at the ``given`` addresses. While none of them answers, it is the one with ``cluster_id``, or
    its successor. With ``is_guess`` the addresses are defaults, and silent ones matter only if no server answers.
    """
    rows = [attrs.evolve(row, is_named=row.address in given) for row in _ask(addresses, tls, seconds)]
    if cluster_id and not any(row.is_named and row.answers for row in rows):
        rows = [row if _descends_from(cluster_id, row) else attrs.evolve(row, status=ANOTHER_SERVER) for row in rows]
    if not (ours := of_one_cluster(rows)):
        return rows
    entry = next(row.address for row in rows if row.status is ours[0])
    members = max(ours, key=lambda status: status.members_index).addresses_from(entry.host)
    found = []
    rest = []
    for row in rows:
        if isinstance(row.status, ServerStatus) and row.status in ours and row.status.id in members:
            via = None if _is_same(members[row.status.id], row.address) else row.address
            found.append(attrs.evolve(row, server_id=row.status.id, via=via))
        elif (row.is_named and row.answers) or not any(_is_same(it, row.address) for it in members.values()):
            rest.append(row)
    missing = {key: it for key, it in members.items() if all(row.server_id != key for row in found)}
    asked = {key: row for key, it in missing.items() for row in reversed(rows) if _is_same(it, row.address)}
    unasked = {key: it for key, it in missing.items() if key not in asked}
    asked |= zip(unasked, _ask([*unasked.values()], tls, seconds), strict=True)
    found += _complete([attrs.evolve(asked[key], server_id=key, is_named=False) for key in missing], rows, entry, tls)
    found.sort(key=lambda row: [*members].index(row.server_id or 0))
    return found + [row for row in rest if row.answers or (row.is_named and not is_guess)]


def of_one_cluster(rows: Iterable[Row]) -> list[ServerStatus]:
    """Return the statuses of the cluster that was asked for. Another one may have taken over a member's address."""
    answers = [row.status for row in sorted(rows, key=lambda row: not row.is_named) if not isinstance(row.status, str)]
    cluster_id = next((each.cluster_id for each in answers if each.cluster_id), None)
    return [each for each in answers if each.cluster == answers[0].cluster and each.cluster_id in (None, cluster_id)]


def newest_of(statuses: Iterable[ServerStatus]) -> ServerStatus:
    """Return the status that knows most about the members: the leader's, if there is one."""
    return max(statuses, key=lambda status: (status.leader == status.id, status.term, status.applied_index))


def _descends_from(cluster_id: str, row: Row) -> bool:
    status = row.status
    return isinstance(status, str) or status.cluster_id in (None, cluster_id) or cluster_id in status.predecessors


def _complete(rows: Sequence[Row], earlier: Sequence[Row], entry: Address, tls: TlsFiles | None) -> list[Row]:
    """Ask the server at ``entry`` for the statuses of the members that haven't answered at their own addresses."""
    ours = of_one_cluster([*earlier, *rows])
    completed = []
    with Members(Client([entry], timeout_seconds=3 * RELAY_SECONDS, tls=tls), newest_of(ours)) as members:
        for row in rows:
            server_id = row.server_id or 0
            status = row.status
            via = None
            is_out_of_reach = False
            if isinstance(status, str) or status.id != server_id or status not in ours:
                if not isinstance(status, str):
                    status = ANOTHER_SERVER
                try:
                    reply = members.relay(server_id, GetStatus())
                    status = status_in(reply) if reply else why_silent(members.status, server_id, status)
                    is_out_of_reach = not reply and is_linked(members.status, server_id)
                    via = entry
                except ClientError as error:  # A refusal at its own address would suggest that it is down.
                    status = str(error)
            completed.append(attrs.evolve(row, status=status, via=via, is_out_of_reach=is_out_of_reach))
    return completed


def _ask(addresses: Sequence[Address], tls: TlsFiles | None, seconds: float) -> list[Row]:
    """Ask all servers at the same time, since each that is unreachable takes the whole time."""
    with ThreadPoolExecutor(max(len(addresses), 1)) as threads:
        return [*threads.map(partial(_row_of, tls=tls, seconds=seconds), addresses)]


def _row_of(address: Address, tls: TlsFiles | None, seconds: float) -> Row:
    """Return the server's status, or why it is unavailable."""
    try:
        with Client([address], timeout_seconds=seconds, tls=tls) as client:
            return Row(address, ServerStatus.parse(client.status()))
    except ClientError as error:
        why = error.why if isinstance(error, UnreachableError) else str(error).removeprefix(f"{address}: ")
        cause: BaseException = error
        while cause.__cause__ is not None and not isinstance(cause, OSError):
            cause = cause.__cause__
        return Row(address, why, cause=cause)


def _is_same(one: Address, other: Address) -> bool:
    """Whether two addresses lead to the same port, as localhost:8080 and 127.0.0.1:8080 do."""
    return one == other or (one.port == other.port and not _hosts_of(one).isdisjoint(_hosts_of(other)))


def _hosts_of(address: Address) -> set[str]:
    try:
        return set(run(_driver.resolve(address.host, _driver.now() + _LOOKUP_SECONDS)))
    except NoConnectionError:
        return set()
