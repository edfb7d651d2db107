"""Chooses the server for each new connection, and follows the cluster to new servers.

The servers take turns. One that has failed lately is avoided, as long as there are others.

A client keeps to the addresses that it was given, which may be proxies or the servers in one data centre. Once it sees
the members change, or is redirected, it uses all members as well, since those that it knows may be about to leave.

The given addresses say which cluster is meant. Any other address may lead elsewhere from here, as through a tunnel, so
its server gets nothing but ``status`` until it has shown that it belongs to that cluster or to a successor.

After ``recover``, the addresses may reach both the old cluster and its successor. The successor wins, unless the server
that it was recovered from is still working in the old cluster: then it is only a copy, as in a drill.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import closing, suppress
from typing import Final, Self, TypeAlias, cast

from fileserver.client.core.connection import Connection, cluster_in, lacks_leader
from fileserver.client.core.driver import Channel, Driver, RacingDriver
from fileserver.client.core.failures import AttemptError, NoConnectionError, NotAServerError, OtherClusterError
from fileserver.client.errors import DeniedError, ProtocolError
from fileserver.config import Address
from fileserver.model.access.users import NOT_SIGNED_IN
from fileserver.model.errors import Reason
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import SignIn
from fileserver.protocol.requests import ActAs, Request

Auth: TypeAlias = tuple[str, str] | Callable[[Address], tuple[str, str] | None]
"""A user and a token; or a function that returns these for a server, or None not to sign in there."""
_AVOIDED_SECONDS: Final = 30.0
_SIGN_IN_SECONDS: Final = 5.0
"""How long a server may take to refuse a token. It waits on purpose."""
_INQUIRY_SECONDS: Final = 2.0
"""The longest search for a successor's old cluster, whose machines are usually dead."""


class RenewableAuth(ABC):
    """Credentials whose token can be replaced while the client runs. Refused requests wait for the new token."""

    @abstractmethod
    def __call__(self, server: Address) -> tuple[str, str]:
        """Return the user and the current token."""

    @abstractmethod
    def note_sign_in(self, token: str, *, is_accepted: bool) -> None:
        """Record a server's answer to a token."""

    @abstractmethod
    def renew(self) -> bool:
        """Look for a new token after a refusal, and return whether another attempt may succeed."""


class KnownServers(tuple[Address, ...]):  # noqa: SLOT001 - a tuple can't have slots for its attributes
    """Addresses for a new client, of which some were learned earlier. They can stand wherever given addresses do."""

    given: Sequence[Address]
    cluster_id: str | None
    """The cluster that was at the `given` addresses. It counts while they don't answer."""
    former_members: Sequence[Address]
    """Stands in for the id, which logins of 0.5.0 lack: the cluster is the one that still has some of these members."""

    def __new__(
        cls,
        addresses: Iterable[Address],
        given: Iterable[Address] = (),
        cluster_id: str | None = None,
        former_members: Sequence[Address] = (),
    ) -> Self:
        """Without ``given`` addresses, only servers of the cluster with this id are used."""
        known = super().__new__(cls, addresses)
        known.given = tuple(given)
        known.cluster_id = cluster_id
        known.former_members = former_members
        return known


class Servers:
    """The servers of one client. Each can have several IP addresses, which may even be different servers."""

    def __init__(
        self, driver: Driver, addresses: Sequence[Address], auth: Auth | None = None, greeting: Sequence[Request] = ()
    ) -> None:
        self.addresses = tuple(addresses)
        """The given addresses, followed by the learned ones."""
        self._driver: Final = driver
        self._auth: Final = auth
        self.greeting = greeting
        self.has_greeted = False
        """Whether any server has accepted the credentials and the greeting."""
        self.cluster_id: str | None = None
        """The cluster that is in use; None until a server has told, and empty for one that runs alone."""
        self.replacements = 0
        """How often another cluster has taken its place. It may lack changes that the client has seen."""
        self.breaks = 0
        """How often that wasn't a successor, and may thus have given the same versions to other changes."""
        self._first: Final = addresses if isinstance(addresses, KnownServers) else KnownServers(addresses, addresses)
        self._given: Final = self._first.given
        self._has_tried_given = {*self._given}.isdisjoint(addresses)
        self.members: frozenset[Address] = frozenset()
        """The members according to the latest status; empty if there was none."""
        self._members_index = 0
        self._status = ServerStatus()
        """The latest status of the cluster that is in use."""
        self._copies: Final[set[str | None]] = set()
        """The ids of successors that proved to be copies. They stay refused during an outage of the original."""
        self._follows_members = False
        self._turn = 0
        self._preferred: tuple[Address, ...] = ()
        self._failed_at: Final[dict[Address, float]] = {}
        """When a server failed last, by its address as the user has given it, and by its IP address."""

    @property
    def known(self) -> KnownServers:
        """The addresses for another client of the same cluster."""
        return KnownServers(self.addresses, self._given, self._expected, self._first.former_members)

    async def connect(self, server: Address | None, until: float) -> Connection:
        """Connect to a server, or else to the next one, and sign in. Raises AttemptError, DeniedError."""
        server = server or self._next()
        try:
            connection = await self._connect(server, until)
        except (NoConnectionError, NotAServerError):
            self._failed_at[server] = self._driver.now()
            if server in self._given:
                self._has_tried_given = True
            raise
        try:
            connection.replacements = self.replacements
            if server not in self._given:
                await self._verify(connection, until)
            # Wait for each reply: a request that follows a wrong token would be executed as that of `anyone`.
            await self._authenticate(connection, until)
            for request in self.greeting:
                await connection.request(request, until - self._driver.now(), _SIGN_IN_SECONDS)
                if isinstance(request, ActAs) and request.credential != NOT_SIGNED_IN:
                    connection.is_signed_in = True
        except BaseException as error:
            if isinstance(error, AttemptError) and error.redirect is None:
                self.avoid(connection)
            connection.close()
            raise
        self.has_greeted = True
        return connection

    async def _authenticate(self, connection: Connection, until: float) -> None:
        auth = self._auth
        credentials = auth(connection.server) if callable(auth) else auth
        if not credentials:
            return
        user, token = credentials
        try:
            await connection.request(_sign_in(user, token), until - self._driver.now(), _SIGN_IN_SECONDS)
        except ProtocolError as error:
            raise NotAServerError(f"{connection.server} isn't the client port of a server: {error}") from error
        except DeniedError:
            if isinstance(auth, RenewableAuth):
                auth.note_sign_in(token, is_accepted=False)
            raise
        connection.is_signed_in = True
        if isinstance(auth, RenewableAuth):
            auth.note_sign_in(token, is_accepted=True)
            connection.token = token

    def renew_token_after(self, error: Exception) -> bool:
        """Look for a new token if an error calls for one. Return whether to try again on a new connection."""
        is_refused = isinstance(error, DeniedError) and error.reason is Reason.WRONG_TOKEN
        return is_refused and isinstance(self._auth, RenewableAuth) and self._auth.renew()

    def avoid(self, connection: Connection) -> None:
        """Prefer other servers to the one that this connection leads to."""
        self._failed_at[connection.server] = self._failed_at[connection.endpoint] = self._driver.now()

    def prefer_leader(self, status: ServerStatus) -> None:
        """Connect to the leader in a status while it works, if it is one of the `addresses`."""
        self._preferred = tuple(each for each in _leader_in(status) if each in self.addresses)

    def learn_redirect(self, server: Address) -> None:
        """Add a server that another one has named, and from now on all members."""
        if server not in self.addresses:
            self.addresses += (server,)
            self._follows_members = True

    async def refuse_rival(self, status: ServerStatus, connection: Connection, until: float) -> None:
        """Raise OtherClusterError if a status comes from a cluster that was replaced, or from a recovered copy."""
        found = cluster_in(status)
        if found in (None, self._expected):
            return
        is_member = any(member.client == str(connection.server) for member in self._status.servers)
        if is_member and found not in self._copies:
            return  # The member itself was recovered, or that was undone.
        if found in self._status.predecessors:
            if await self._is_copy(self._status, [connection.server, *self._given], until):
                return
            why = f"which `recover` has replaced with {self.cluster_id}"
        elif status.predecessors and await self._is_copy(status, self._witnesses(status, connection), until):
            why = "which was recovered from a copy of a running server"
        else:
            return
        raise OtherClusterError(
            f"{connection.server} leads to the cluster {found}, {why}: to use it, give a client only its addresses"
        )

    def _witnesses(self, successor: ServerStatus, connection: Connection) -> list[Address]:
        """Return the addresses at which a successor's old cluster may still be running."""
        addresses = self._given if connection.server in self._given else self.addresses
        own = {member.client for member in successor.servers}
        if own.issuperset(map(str, addresses)):
            return []
        return sorted((each for each in addresses if each != connection.server), key=self._last_failure)

    async def _is_copy(self, successor: ServerStatus, witnesses: Sequence[Address], until: float) -> bool:
        """Return whether the recovered server is still working in the old cluster. Use at most half of the time."""
        if successor.cluster_id in self._copies:
            return True
        now = self._driver.now
        until = min((now() + until) / 2, now() + _INQUIRY_SECONDS)
        member_ids = {member.id for member in successor.servers}
        alive: set[int] = set()
        asked: set[Address] = set()
        pending = list(witnesses)
        while member_ids and pending:
            server = pending.pop(0)
            if server in asked:
                continue
            asked.add(server)
            old = await self._status_of(server, (now() + until) / 2)
            if old is None or old.cluster_id not in successor.predecessors or lacks_leader(old):
                continue
            alive.add(old.id)
            alive.update(member.id for member in old.servers if member.alive)
            # The status doesn't say which member was recovered, and those added since may reuse the old servers' ids.
            shared_ids = member_ids.intersection(member.id for member in old.servers)
            if shared_ids and shared_ids <= alive:
                self._copies.add(successor.cluster_id)
                return True
            pending += _leader_in(old)  # Only the leader knows about all members.
        return False

    async def _status_of(self, server: Address, until: float) -> ServerStatus | None:
        with suppress(AttemptError), closing(await self._connect(server, until)) as connection:
            await connection.check(until, needs_leader=False)
            return connection.status
        return None

    def learn_cluster(self, status: ServerStatus, connection: Connection) -> None:
        """Follow the cluster in a status from a given address. Leftover servers without a leader replace no cluster."""
        found = cluster_in(status)
        is_given = connection.server in self._given
        if found is None or not is_given:
            return
        self._has_tried_given = True
        # Another connection may have discovered a new cluster while this status was in flight. Following the status
        # would then switch the client back to the old cluster.
        may_be_late = connection.replacements != self.replacements
        if found != self.cluster_id and may_be_late:
            raise AttemptError(f"{connection.server}: the cluster was replaced while this connection was open")
        if self.cluster_id is None or not lacks_leader(status):
            self._follow(status, connection)

    def learn_members(self, status: ServerStatus, connection: Connection) -> None:
        """Take note of the cluster and the members in a server's status."""
        self.learn_cluster(status, connection)
        try:
            members = [Address.parse(each.client) for each in status.servers]
            index = int(status.members_index)
        except (TypeError, ValueError, AttributeError):
            return
        if not members or cluster_in(status) not in (None, self.cluster_id):
            return
        if self.members and self.members != frozenset(members):
            self._follows_members = True
        if self._follows_members:
            kept = self._first if index >= self._members_index else self.addresses  # The server may be behind.
            self.addresses = tuple(dict.fromkeys((*kept, connection.server, *members)))
        self.members = frozenset(members)
        self._members_index = max(index, self._members_index)

    def _follow(self, status: ServerStatus, connection: Connection) -> None:
        """Adopt the cluster in a status, and count a replacement if it differs from the current one."""
        cluster_id = cluster_in(status)
        if self.cluster_id not in (None, cluster_id):
            self.replacements += 1
            if self.cluster_id not in status.predecessors:
                self.breaks += 1
            self._members_index = 0
        self.cluster_id = cluster_id
        self._status = status
        connection.replacements = self.replacements

    async def _verify(self, connection: Connection, until: float) -> None:
        """Raise AttemptError unless the server at a learned address belongs to the cluster or to a successor."""
        await connection.check(until, needs_leader=False)
        status = connection.status
        found = cluster_in(status)
        if found is None:
            raise AttemptError(f"{connection.server}: the server doesn't know its cluster yet: is a majority running?")
        lineage = (found, *status.predecessors)
        if not self._has_tried_given or self._expected not in lineage:
            await self._ask_given(until)
        expected = self._expected
        if expected is None:
            former = {str(each) for each in self._first.former_members} - {str(connection.server)}
            is_ours = any(each.client in former for each in status.servers)
        else:
            is_ours = expected in lineage
        if not is_ours:
            meant = f"the cluster of {', '.join(map(str, self._given)) or 'this client'} is {expected or 'unknown'}"
            raise OtherClusterError(
                f"{connection.server} leads to the cluster {found or 'of a single server'}, but {meant}: "
                "name addresses that reach your cluster's servers and its leader from here, or log in again"
            )
        await self.refuse_rival(status, connection, until)
        if self._expected not in (None, *lineage):
            raise AttemptError(f"{connection.server}: the cluster was replaced while this connection was open")
        self._follow(status, connection)
        self.learn_members(status, connection)

    @property
    def _expected(self) -> str | None:
        return self._first.cluster_id if self.cluster_id is None else self.cluster_id

    async def _ask_given(self, until: float) -> None:
        """Find out which cluster is at the given addresses now. Leave some of the time for signing in."""
        for server in sorted(self._given, key=self._last_failure):
            half_time = (self._driver.now() + until) / 2
            with suppress(AttemptError), closing(await self._connect(server, half_time)) as connection:
                connection.replacements = self.replacements
                await connection.check(half_time, needs_leader=False)
                await self.refuse_rival(connection.status, connection, half_time)
                self.learn_cluster(connection.status, connection)
                if connection.status.cluster_id:
                    break
        self._has_tried_given = True

    def _next(self) -> Address:
        """Return the next server in turn that hasn't failed lately, or else the one whose failure is oldest."""
        addresses = self.addresses  # Another thread may replace them.
        turn = self._turn % len(addresses)
        self._turn += 1
        return min([*self._preferred, *addresses[turn:], *addresses[:turn]], key=self._last_failure)

    async def _connect(self, server: Address, until: float) -> Connection:
        driver = self._driver
        endpoints = [Address(host, server.port) for host in await driver.resolve(server.host, until)]
        failure = NoConnectionError("the host has no address")
        endpoints.sort(key=self._last_failure)
        while endpoints:
            endpoint, opening = await self._choose(server, endpoints, until)
            endpoints.remove(endpoint)
            try:
                return Connection(driver, await opening, server, endpoint)
            except NoConnectionError as error:
                failure = error
                self._failed_at[endpoint] = driver.now()
                if driver.now() >= until:
                    break
        raise failure

    async def _choose(
        self, server: Address, endpoints: list[Address], until: float
    ) -> tuple[Address, Awaitable[Channel]]:
        """Return the fastest endpoint, and what opens its channel. Avoid those that it has overtaken from now on."""
        if len(endpoints) == 1:
            return endpoints[0], self._driver.connect(server, endpoints[0], until)
        winner, opening = await cast("RacingDriver", self._driver).race(server, endpoints, until)
        for overtaken in endpoints[: endpoints.index(winner)]:
            self._failed_at[overtaken] = self._driver.now()
        return winner, opening

    def _last_failure(self, address: Address) -> float:
        """Return when a server failed; what was long ago doesn't count."""
        failed_at = self._failed_at.get(address, -math.inf)
        return failed_at if self._driver.now() < failed_at + _AVOIDED_SECONDS else -math.inf


def _leader_in(status: ServerStatus) -> list[Address]:
    """Return the leader's address, if the status names one."""
    try:
        return [Address.parse(each.client) for each in status.servers if each.id == status.leader]
    except (TypeError, ValueError, AttributeError):
        return []


def _sign_in(user: str, token: str) -> SignIn:
    credentials = [f"{each}".encode() for each in (user, token)]
    if any(each.split() != [each] for each in credentials):
        raise DeniedError("the user and the token can't be empty or contain white space")
    return SignIn(*credentials)
