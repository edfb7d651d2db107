"""Makes join tokens, and admits the machines that have one (:mod:`fileserver.setup.joining` is the other side).

The leader first connects to the new machine's peer port, which has to answer with a nonce from the request. So a host
that the cluster can't reach never becomes a member. It then adds a learner, and hands over the authority's key and the
configuration. Until that is done, the request is answered with `Busy`, and the client repeats it.

The learner gets its vote when it connects (:mod:`fileserver.server.directory.member_watch`), so a machine that never
starts delays nobody. A request for the address of a member gets that member's id, which makes it safe to repeat.
"""

from __future__ import annotations

import json
import logging
import math
import os
import time
from collections.abc import Callable
from contextlib import suppress
from itertools import starmap
from typing import Final

import attrs
import trio

from fileserver.config import Address, ClusterConfig, ConfigError, ServerConfig, server_at
from fileserver.config.servers import check_servers
from fileserver.model.access.join_tokens import VALID_SECONDS_MAX, JoinToken, Terms, maker_of, pin_of
from fileserver.model.access.users import ANONYMOUS, Author
from fileserver.model.admin import Invite, Join
from fileserver.model.answers import Status
from fileserver.model.commands import Proposal, ReserveServerId
from fileserver.model.errors import Busy, Denied, Error, Reason, invalid
from fileserver.model.health.protection import DeclaredProtection
from fileserver.server.backend.members import configuration_of, members_of, to_document
from fileserver.server.backend.unavailability import redirect_to_leader
from fileserver.server.certificates.authority import Authority, own_files
from fileserver.server.resources.own_batches import execute_batch
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from raftnode.containment import contained
from raftnode.network.tls.files import CertificateError, TlsFiles
from raftnode.node.node import Node
from raftnode.runtime import Runtime
from statemachine.interface.configuration import Configuration
from statemachine.roles.leader.membership import VOTERS_MAX

SKEW_SECONDS_MAX: Final = 60
PROBE_SECONDS: Final = 5.0
CHANGE_SECONDS: Final = 15.0
_POLL_SECONDS: Final = 0.05
_ATTEMPTS_MAX: Final = 32
"""How many attempts to remember. Their machines may have given up."""
_IN_PROGRESS: Final = Busy(Reason.JOINING)
_FAILED: Final = invalid("the leader has failed to add this server; its log says why", Reason.JOIN_REFUSED)

_log: Final = logging.getLogger(__name__)


class _RefusedError(Exception):
    """The text says why a machine can't join, and what to do."""


@attrs.frozen
class _Applicant:
    """What a machine says about itself."""

    client: Address
    nonce: bytes
    replaces: int
    clock_seconds: float = attrs.field(eq=False)
    supported_version: int = attrs.field(eq=False)
    encrypted_disks: bool

    @classmethod
    def parse(cls, document: bytes) -> _Applicant:
        """Raises _RefusedError."""
        try:
            fields = json.loads(document)
            client = Address.parse(fields["client"])
            nonce = bytes.fromhex(fields["nonce"])
            return cls(
                client,
                nonce,
                replaces=int(fields["replaces"]),
                clock_seconds=int(fields["clock"]),
                supported_version=int(fields["supported_version"]),
                encrypted_disks=fields.get("encrypted_disks") is True,
            )
        except (ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError) as error:
            raise _RefusedError("the request to join can't be read") from error


class AdmissionDesk:
    """Answers `Invite` and `Join` on a server that has the authority's key. Its owner runs `run`."""

    def __init__(
        self,
        config: ClusterConfig,
        node: Node,
        store: Store,
        runtime: Runtime,
        record_protection: Callable[[int, DeclaredProtection], None],
    ) -> None:
        self._config: Final = config
        self._node: Final = node
        self._store: Final = store
        self._runtime: Final = runtime
        self._record_protection: Final = record_protection
        self._outcomes: Final[dict[_Applicant, int | Error]] = {}
        """The id of each admitted machine, or why it hasn't been admitted."""
        self._queue, self._arrivals = trio.open_memory_channel[_Applicant](math.inf)

    def answer(self, request: Invite | Join, author: Author) -> Status | Error:
        """Answer a request. The store is recent, and the caller of `Invite` has all permissions."""
        try:
            authority = Authority.of(self._config, self._node.raft.server_id)
            if isinstance(request, Invite):
                return self._invite(authority, request.seconds, author)
            if why := self._why_invalid(authority, request.ticket):
                return Denied(Reason.BAD_JOIN_TOKEN, text=f"{why}: get a new one with quintet-fs members invite")
            return self._admit(authority, _Applicant.parse(request.document))
        except _RefusedError as error:
            return invalid(str(error), Reason.JOIN_REFUSED)
        except CertificateError as error:
            _log.error("no server can join through this one", extra={"why": error.why})
            why = f"server {self._node.raft.server_id} can't use the authority's key; its log says why"
            return invalid(why, Reason.JOIN_REFUSED)

    def _invite(self, authority: Authority, seconds: int, author: Author) -> Status:
        if not 0 < seconds <= VALID_SECONDS_MAX:
            raise _RefusedError("a join token has to be valid for between a second and 7 days")
        admins = dict(self._store.users.full_admins())
        if author not in admins:
            author = ANONYMOUS  # The client has the permissions of anyone.
        maker = maker_of(author, admins.get(author, 0))
        terms = Terms(math.ceil(time.time()) + seconds, self._store.admissions.revocations, maker)
        servers = tuple(each.client for each in members_of(self._node.raft.configuration).values())
        return Status({"token": JoinToken(pin_of(authority.der), terms.signed(authority.secret), servers).text()})

    def _why_invalid(self, authority: Authority, ticket: bytes) -> str | None:
        terms = None
        with suppress(ValueError):
            terms = Terms.of(bytes.fromhex(ticket.decode()), authority.secret)
        if terms is None:
            return "the join token isn't one of this cluster"
        if terms.revocations != self._store.admissions.revocations:
            return "the join token was revoked"
        if terms.maker not in starmap(maker_of, self._store.users.full_admins()):
            return "the admin who made the join token was removed, or has since lost a secret or a permission"
        return "the join token has expired" if time.time() > terms.expires_at else None

    def _admit(self, authority: Authority, applicant: _Applicant) -> Status | Error:
        outcome = self._outcomes.get(applicant)
        if outcome is None:
            if not self._node.raft.is_leader:
                return redirect_to_leader(self._node.raft)
            self._check(applicant)
            if len(self._outcomes) >= _ATTEMPTS_MAX:
                del self._outcomes[next(iter(self._outcomes))]
            outcome = self._outcomes[applicant] = _IN_PROGRESS
            self._queue.send_nowait(applicant)
        elif outcome is not _IN_PROGRESS:
            del self._outcomes[applicant]
        return self._welcome(authority, outcome) if isinstance(outcome, int) else outcome

    def _check(self, applicant: _Applicant) -> None:
        skew = applicant.clock_seconds - int(time.time())
        if abs(skew) > SKEW_SECONDS_MAX:
            direction = "ahead of" if skew > 0 else "behind"
            raise _RefusedError(
                f"this machine's clock is {abs(skew)} seconds {direction} that of server "
                f"{self._node.raft.server_id}: synchronize the clocks, for example with timedatectl set-ntp true"
            )
        version = self._node.replica.version
        if applicant.supported_version < version.number:
            raise _RefusedError(f"the cluster needs release {version.release} or later: upgrade this machine")
        if self._config.encrypted_disks and not applicant.encrypted_disks:
            raise _RefusedError(
                "the cluster declares encrypted_disks, and every server stores every file: "
                "put --dir on an encrypted disk, and join with --encrypted-disks"
            )

    def _welcome(self, authority: Authority, server_id: int) -> Status:
        node = self._node
        return Status(
            {
                "id": server_id,
                "cluster_id": node.replica.cluster_id,
                "members_index": node.members_index,
                "members": to_document(node.raft.configuration),
                "configuration": self._config.to_json(),
                "authorities": TlsFiles(ca=own_files(self._config, node.raft.server_id).ca).read().ca,
                "authority_key": authority.pem.key,
            }
        )

    async def run(self) -> None:
        """Add the machines that have asked, one at a time, until cancelled."""
        async for applicant in self._arrivals:
            if applicant in self._outcomes:
                outcome: int | Error = _FAILED
                with contained("adding a server"):
                    try:
                        outcome = await self._add(applicant)
                    except _RefusedError as error:
                        _log.warning("a server can't join", extra={"client": str(applicant.client), "why": str(error)})
                        outcome = invalid(str(error), Reason.JOIN_REFUSED)
                if applicant in self._outcomes:
                    self._outcomes[applicant] = outcome

    async def _add(self, applicant: _Applicant) -> int | Error:
        node = self._node
        await _probe(self._place(applicant).peer, applicant.nonce, node.raft.server_id)
        server_id = 0
        why = "the change wasn't committed in time"
        with trio.move_on_after(CHANGE_SECONDS):
            while node.raft.is_leader:
                server = self._place(applicant)
                present = node.raft.configuration
                if server.server_id in present.members:
                    if node.raft.configuration_index <= node.raft.commit_index:
                        return server.server_id
                elif not server_id:
                    server_id = await self._reserve_id(server.server_id)
                    # Otherwise encrypted uploads would be refused until the new server starts.
                    self._record_protection(server_id, DeclaredProtection(encrypted_disks=applicant.encrypted_disks))
                    continue
                else:
                    why = node.change_members(_with_learner(present, attrs.evolve(server, server_id=server_id))) or why
                    node.wake()
                await trio.sleep(_POLL_SECONDS)
            return redirect_to_leader(node.raft)
        raise _RefusedError(f"the cluster can't add a server now: {why}")

    def _place(self, applicant: _Applicant) -> ServerConfig:
        """Return the member that has the applicant's address, or else a new one. Raises _RefusedError."""
        present = self._node.raft.configuration
        members = members_of(present)
        replaced = applicant.replaces
        if replaced and replaced not in members:
            known = ", ".join(map(str, members))
            raise _RefusedError(f"server {replaced} can't be replaced, as it isn't a member; these are: {known}")
        same = next((each for each in members.values() if each.client == applicant.client), None)
        if same is not None:
            if replaced not in (0, same.server_id) and same.server_id in present.wanted:
                raise _RefusedError(
                    f"{same.client} is the address of server {same.server_id}, so it can't replace server {replaced}: "
                    "leave out --replace, or choose another --port"
                )
            return same
        if len(present.wanted - {replaced}) >= VOTERS_MAX:
            raise _RefusedError(f"the cluster has {VOTERS_MAX} voters, which is the limit: use --replace")
        try:
            server = server_at(max(members) + 1, applicant.client, has_memcached=True)
            check_servers((*members.values(), server))
        except ConfigError as error:
            raise _RefusedError(f"{error.why}: choose another --port") from error
        return server

    async def _reserve_id(self, at_least: int) -> int:
        batch = encode_batch([Proposal((ReserveServerId(at_least),))], self._store.cluster_version)
        (result,) = await execute_batch(self._node, self._runtime, batch)
        if not isinstance(result, int):
            raise _RefusedError("the cluster accepts no changes now: see status")
        return result


def _with_learner(present: Configuration, server: ServerConfig) -> Configuration:
    """Return the members that the cluster is heading for, and another one without a vote."""
    members = members_of(present)
    learners = [members[each] for each in present.learners - present.wanted]
    return configuration_of([members[each] for each in present.wanted], [*learners, server])


async def _probe(peer: Address, nonce: bytes, own_id: int) -> None:
    """Check that the applicant is what answers at its peer address. Raises _RefusedError."""
    why = "no answer in time"
    try:
        with trio.move_on_after(PROBE_SECONDS):
            async with await trio.open_tcp_stream(peer.host, peer.port) as stream:
                why = "another program answers there"
                received = b""
                while len(received) < len(nonce) and (more := await stream.receive_some(len(nonce))):
                    received += more
                if received == nonce:
                    return
    except UnicodeError:  # Trio is stricter about international names than `is_host`.
        why = "that isn't a valid host name"
    except (OSError, trio.BrokenResourceError) as error:
        cause = error.__cause__ or error
        first = cause.exceptions[0] if isinstance(cause, ExceptionGroup) else cause  # Trio has tried each address.
        number = getattr(first, "errno", None) or 0
        why = os.strerror(number) if number > 0 else str(first)
    raise _RefusedError(
        f"server {own_id} can't reach this machine at {peer} ({why}): "
        f"pass the address that the other servers can reach as --host, and let port {peer.port} through the firewall"
    )
