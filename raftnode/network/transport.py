"""Sends messages to the other servers of a cluster, and receives theirs.

Each server dials every other one. It sends on the connections that it dialled, and receives on those that it accepted.
So servers don't have to agree on who dials whom, and each connection has one writer and one reader. A connection begins
with a handshake (:mod:`raftnode.network.handshake`); after that, messages go one way, in frames
(:mod:`raftnode.network.frames`).

* One task per peer keeps the outgoing connection: it dials, and sends what ``send`` couldn't. When the connection is
  lost it dials again, after a pause that doubles from 50 ms to 1 s. The pause ends early if the peer dials this server.
  It tries the peer's addresses in turn (:mod:`raftnode.network.address_book`). After each failure, it also
  sends a hello for that peer to one of the connected servers, which refuses it and says where the peer is.
* Two more connections keep heartbeats and bulk data apart (:mod:`raftnode.network.lanes`).
* A process that claims the id of a running member is refused (:mod:`raftnode.network.copies`).
* One task receives from all peers (:class:`raftnode.network.links.Poller`).
* Threads send and receive large background messages (:mod:`raftnode.network.bulk_sending` and
  :mod:`raftnode.network.bulk_receiving`).
* ``send`` never waits. If nothing is queued, the message goes to the network immediately. What the network doesn't take
  is queued (:class:`raftnode.network.outbox.Outbox`), and the peer's task sends it.

**Guarantees.** Messages arrive at most once, and all of them arrive if ``send`` returned True and the connections hold.
Ordinary messages to one peer arrive in order. So do background messages, except when their lane opens after a failure.
After any connection broke, the sender can't tell which messages arrived; ``on_connect`` says when to send them again.

**Invariants.** A sender's ``link`` is set exactly while the handshake is complete and the connection isn't known to be
broken. Only a peer's latest main connection is read, and its lanes. Callbacks are called by the transport's own tasks
or the event loop, never in another thread or within ``send``.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import closing, suppress
from functools import partial
from random import Random

import attrs
import trio

from raftnode.buffers import Chunk
from raftnode.eventloop.workers import Worker, Workers
from raftnode.network.address_book import AddressBook
from raftnode.network.bulk_receiving import Batch, BulkReceiver
from raftnode.network.copies import REPORT_SECONDS, Copies, Recovery, is_member
from raftnode.network.frames import BadFrame, FrameDecoder
from raftnode.network.handshake import (
    NOBODY,
    BadHello,
    Hello,
    Lane,
    answer_to,
    common_version,
    ends,
    is_ahead,
    receive_hello,
    refusal_reason,
    send_hello,
    supersedes,
    turn_away,
)
from raftnode.network.inflow import Inflow
from raftnode.network.lanes import LaneKeeper
from raftnode.network.links import Address, Link, Listener, Network, Poller, ThreadableLink, peer_address
from raftnode.network.outbox import Outbox
from raftnode.network.peer import Incoming, Peer, TransportLimits
from raftnode.network.sender import LinkSender
from raftnode.network.sockets.connection_limiter import ConnectionLimiter
from raftnode.network.sockets.os_network import OsNetwork
from raftnode.versions import ClusterVersion

_log = logging.getLogger("raftnode.network.transport")

_WARNINGS_MAX = 256
"""How many subjects to remember the last warning of."""
_RIVALS_MAX = 16
_ANNOUNCE_SECONDS = 1
_PROBE_SECONDS = 2
"""Well below the timeout of the handshake that waits for the probe."""
_COPY = "server {} is a copy that was started while the original was running: stop it, and move its directory away"
_DISPUTE = "server {} knows another process as server {}: stop the one that is a copy, and move its directory away"
_DRILL = "`recover` seems to have run on a copy of a server that is still a member, so the original cluster carries on"
_FORK = "a majority of the members doesn't know this server: it was added just now, or to a copy of the cluster"


class _RefusedError(Exception):
    """This server or its peer refused the connection; the text says why."""


def _ignore(_peer: int) -> None:
    pass


@attrs.define(slots=True, eq=False, kw_only=True)
class Transport:
    """Sends messages to the other servers, and receives theirs, while ``run`` is running."""

    identity: Hello
    """What this server says in handshakes."""
    listen: Address
    peers: Mapping[int, Address]
    """The other servers. Addresses are looked up here each time before dialling. See also :meth:`set_peers`."""
    deliver: Callable[[int, list[Chunk]], None]
    """Gets a sender's id and its messages, in order. It must not block, and exceptions end ``run``. A message may be a
    view of a buffer that is used again after this call: copy what you keep."""
    configured: Mapping[int, Address] = attrs.Factory(dict)
    """Further addresses to try, also of servers that aren't peers yet."""
    has_moved: bool = False
    """Whether the members have another address for this server. Then the others may have moved as well."""
    on_connect: Callable[[int], None] = _ignore
    """Called when a connection to a peer was made, or a lane broke. Messages sent earlier may be lost."""
    on_disconnect: Callable[[int], None] = _ignore
    """Called when a connection to or from a peer was lost: up to twice if the peer went down."""
    on_greeted: Callable[[Hello], None] = lambda _theirs: None
    """Called with a peer's hello after each successful handshake, before any message passes."""
    on_peers_set: Callable[[], None] = lambda: None
    """Called at the end of :meth:`set_peers`."""
    on_refused_as_removed: Callable[[int], None] = _ignore
    """Called when a peer knows of a later change of the members, and says that this server isn't one any more."""
    is_quorum: Callable[[set[int]], bool] | None = None
    """Returns whether these servers certainly form a majority. Without it, any later member is accepted."""
    before_receive: Callable[[], Awaitable[None]] | None = None
    """Awaited each time before receiving. While it waits nothing is received, and senders experience back-pressure."""
    keep_for_absent: bool = False
    """Whether to queue messages while a peer isn't connected. If not, they are dropped, and so is the queue when the
    connection is lost: Raft has no use for old messages."""
    opens_lanes: bool = False
    """Whether urgent and background messages get connections of their own (:mod:`raftnode.network.lanes`)."""
    workers: Workers | None = None
    """If set, threads move the bulk data of background lanes. They don't wait for ``before_receive``."""
    inflows: defaultdict[int, Inflow] = attrs.Factory(lambda: defaultdict(Inflow))
    """The progress of background data, by sender."""
    network: Network = attrs.Factory(OsNetwork)
    refusals: dict[int, str] = attrs.Factory(dict)
    """Peers that are running, but refuse connections or are refused, with the reason."""
    not_member_for: set[int] = attrs.Factory(set)
    """The peers whose latest refusal said that this server isn't a member."""
    superseded: trio.Event = attrs.Factory(trio.Event)
    """Set when a server of an older cluster of this name has dialled this one as a member."""
    ended: trio.Event = attrs.Factory(trio.Event)
    """Set when this server has learned that its cluster has been replaced. It refuses all peers from then on."""
    copies: Copies = attrs.Factory(Copies)
    random: Random = attrs.Factory(Random)
    """For the jitter of pauses."""
    limits: TransportLimits = attrs.Factory(TransportLimits)

    _peers: dict[int, Peer] = attrs.field(init=False)
    _poller: Poller = attrs.field(init=False)
    _nursery: trio.Nursery | None = attrs.field(default=None, init=False)
    _members_index: int = attrs.field(init=False)
    """A change of the members that this server is sure of, although its log may not have it yet."""
    _first_peers: Mapping[int, Address] = attrs.field(init=False)
    """The other members as of that change."""
    _book: AddressBook = attrs.field(init=False)
    _strangers: ConnectionLimiter = attrs.field(init=False)
    """Incoming connections before their handshake."""
    _warnings: dict[str, str] = attrs.field(factory=dict, init=False)
    """The last warning about each subject, so that it isn't repeated."""
    _rivals: dict[tuple[int, str], float] = attrs.field(factory=dict, init=False)
    """When each of the `rivals` dialled last, by its id and host. The latest comes last."""

    def __attrs_post_init__(self) -> None:
        if self.identity.server_id in self.peers:
            raise ValueError(f"server {self.identity.server_id} can't be a peer of itself")
        self._strangers = ConnectionLimiter(self.limits.strangers_count_max)
        self._book = AddressBook({**self.peers, **self.configured})
        self._members_index = self.identity.members_index
        self._first_peers = dict(self.peers)
        self._peers = {}
        for server_id in self.peers:
            self._add_peer(server_id)

    # ------------------------------------------------------------------------------------------ sending

    def set_peers(self, addresses: Mapping[int, str], members_index: int) -> None:
        """Exchange messages with these servers from now on, and disconnect from all others.

        Args:
            addresses: see :func:`raftnode.network.links.peer_address`.
            members_index: what to say in handshakes.
        """
        self.identity = attrs.evolve(self.identity, members_index=max(members_index, self._members_index))
        found = {server_id: peer_address(each) for server_id, each in addresses.items()}
        if members_index < self._members_index:  # A damaged log may have lost the servers that can repair it.
            found.update(self._first_peers)
        self.peers = {server_id: address for server_id, address in found.items() if address is not None}
        for server_id in self._peers.keys() - found.keys():
            peer = self._peers.pop(server_id)
            self.refusals.pop(server_id, None)
            self._disconnect(peer)
            peer.scope.cancel()
        for server_id in found.keys() - self._peers.keys():
            self._add_peer(server_id)
        self.on_peers_set()

    def _new_sender(self, *, keeps_messages: bool = False, workers: Workers | None = None) -> LinkSender:
        outbox = Outbox(self.limits.outbox_bytes_max, self.limits.outbox_urgent_count_max)
        return LinkSender(outbox, self.limits.message_bytes_max, keeps_messages, workers)

    def _add_peer(self, server_id: int) -> Peer:
        main = self._new_sender(keeps_messages=self.keep_for_absent)
        lanes = {lane: self._new_sender(workers=self.workers if lane is Lane.BACKGROUND else None) for lane in Lane}
        peer = Peer(server_id, main, lanes)
        self._peers[server_id] = peer
        if self._nursery is not None:
            self._nursery.start_soon(self._keep_connection, peer)
        return peer

    @property
    def connected(self) -> frozenset[int]:
        """The peers that messages can be sent to."""
        return frozenset(server_id for server_id, peer in self._peers.items() if peer.main.link is not None)

    def announced(self) -> dict[int, str]:
        """Return what this server and those connected to it say about their addresses."""
        said = {peer.server_id: peer.addresses for peer in self._peers.values() if peer.main.link or peer.incoming}
        said[self.identity.server_id] = self.identity.addresses
        return {server_id: addresses for server_id, addresses in said.items() if addresses}

    def hosts(self) -> set[str]:
        """Return the hosts on which the peers may be."""
        return {each.host for server_id in self.peers for each in self._book.addresses(server_id, self.peers)}

    def duplicates(self) -> list[dict[str, object]]:
        """Return the ``id`` and the ``addresses`` of each peer that runs twice, such as on a cloned machine."""
        return self.copies.running()

    def rivals(self) -> list[dict[str, object]]:
        """Return the ``id`` and ``host`` of each running server of another cluster that counts this one as a member."""
        return [
            {"id": server_id, "host": host}
            for (server_id, host), dialled_at in sorted(self._rivals.items())
            if trio.current_time() < dialled_at + REPORT_SECONDS
        ]

    def supported_version(self, server_id: int) -> int | None:
        """Return the highest cluster version that a peer supports; None if it isn't connected."""
        peer = self._peers.get(server_id)
        return None if peer is None or peer.main.link is None else peer.supported_version

    def require_version(self, version: ClusterVersion) -> None:
        """Refuse servers that don't support this cluster version, and disconnect from them."""
        self.identity = attrs.evolve(self.identity, cluster_version=version.number, needed_release=version.release)
        for peer in self._peers.values():
            if peer.supported_version < version.number:
                self._disconnect(peer)

    def send(self, to: int, message: bytes, *, urgent: bool = False) -> bool:
        """Send a message now, or as soon as the network has room.

        Urgent messages overtake others; they should be small.

        Returns:
            False if the message was dropped, because there is no such peer, it isn't connected (see
            ``keep_for_absent``), or its queue is full.

        Raises:
            ValueError: the message is larger than the limit.
        """
        peer = self._peers.get(to)
        if peer is None:
            return False
        sender = peer.main
        if urgent and sender.offered_bytes > peer.uncongested_until_bytes:
            sender = peer.route_urgent()
        return sender.send(message, urgent=urgent)

    def send_in_background(self, to: int, *parts: bytes) -> bool:
        """Send the parts as one message like `send`, but let all later messages of other kinds overtake it."""
        peer = self._peers.get(to)
        return peer is not None and peer.send_in_background(parts)

    def queued_bytes(self, to: int) -> int:
        """Return how many bytes of messages are queued for a peer, without those handed to the network."""
        peer = self._peers[to]
        return sum(sender.queued_bytes for sender in (peer.main, *peer.lanes.values()))

    async def wait_for_room(self, to: int, size_bytes: int) -> None:
        """Wait until a message of this size can be queued for a peer, or the peer isn't connected."""
        await self._peers[to].main.wait_for_room(size_bytes)

    # -------------------------------------------------------------------------------------- connections

    async def run(self, *, task_status: trio.TaskStatus[Address] = trio.TASK_STATUS_IGNORED) -> None:
        """Listen, and keep connections to all peers, until cancelled. Reports the address once it is listening.

        Raises:
            OSError: listening on the address failed.
        """
        listener = await self.network.listen(self.listen)
        self._poller = self.network.open_poller()
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self._receive_from_all)
                for peer in self._peers.values():
                    nursery.start_soon(self._keep_connection, peer)
                nursery.start_soon(self._accept_all, listener, nursery)
                task_status.started(listener.address)
        finally:
            self._nursery = None
            listener.close()
            for peer in self._peers.values():
                if peer.incoming is not None:
                    self._close_incoming(peer.incoming)
            self._poller.close()

    def set_cluster_id(self, cluster_id: int, ended: Iterable[int] = ()) -> None:
        """Use a cluster id that has become known, also name these ended clusters, and disconnect from refused peers."""
        ended_clusters = " ".join([*self.identity.ended_clusters.split(), *map(str, ended)])
        self.identity = attrs.evolve(self.identity, cluster_id=cluster_id, ended_clusters=ended_clusters)
        for peer in self._peers.values():
            if peer.cluster_id not in (0, cluster_id) or self.ended.is_set():
                self._disconnect(peer)

    async def announce_end(self) -> None:
        """Dial each peer once more after `ended` is set, since the peers may have a majority without this server."""

        async def tell(peer: Peer) -> None:
            with suppress(OSError, _RefusedError), trio.move_on_after(_ANNOUNCE_SECONDS):
                await self._dial(peer, peer.dialled or self._address_of(peer))

        async with trio.open_nursery() as nursery:
            for peer in self._peers.values():
                nursery.start_soon(tell, peer)

    def _disconnect(self, peer: Peer) -> None:
        if peer.incoming is not None:
            self._close_incoming(peer.incoming)
        if peer.main.link is not None:
            peer.main.lose(peer.main.link)

    def _warn(self, subject: str, why: str) -> None:
        """Log a warning, unless it is the same as the last one about the subject."""
        if self._warnings.get(subject) == why:
            return
        if subject not in self._warnings and len(self._warnings) >= _WARNINGS_MAX:
            del self._warnings[next(iter(self._warnings))]
        self._warnings[subject] = why
        _log.warning(subject, extra={"why": why})

    # ---- copies and successors

    def _hello(self) -> Hello:
        return self.copies.stamp(self.identity)

    def _home_of(self, server_id: int) -> Address | None:
        """Return where a server is connected, or else where the members expect it."""
        if server_id == self.identity.server_id:
            return peer_address(self.identity.addresses)
        peer = self._peers.get(server_id)
        if peer is not None and peer.main.link is not None:
            return peer.dialled
        if peer is not None and peer.incoming is not None and peer.addresses:
            return peer_address(peer.addresses)
        return self.peers.get(server_id)

    async def _probe(self, address: Address, members_index: int = 0) -> Hello | None:
        """Ask who is at an address, without disturbing that server's connections. Raises trio.TooSlowError."""
        question = attrs.evolve(self._hello(), recipient=NOBODY, is_guess=1, ended_clusters="")
        if members_index:  # An answer reveals no later index than the question has.
            question = attrs.evolve(question, members_index=members_index)
        with trio.fail_after(_PROBE_SECONDS), suppress(OSError, BadFrame, BadHello):
            link = await self.network.dial(address)
            with closing(link):
                send_hello(link, question)
                return await receive_hello(link)
        return None

    async def _is_clone(self, theirs: Hello) -> bool:
        """Return whether the server that has dialled is a copy of a member. Raises trio.TooSlowError if in doubt."""
        ours = self.identity
        is_foreign = 0 != theirs.cluster_id != ours.cluster_id != 0
        if is_foreign or theirs.cluster != ours.cluster:
            return False
        if self.copies.is_known(theirs):
            return True
        peer = self._peers.get(theirs.server_id)
        if peer is None or theirs.recipient == NOBODY:  # Probes mustn't cause further probes.
            return False
        return await self.copies.is_clone(theirs, ours, peer, self._home_of(peer.server_id), self._probe)

    async def _is_from_fork(self, theirs: Hello) -> bool:
        """Return whether an unknown server claims a change of the members that this cluster hasn't committed.

        Every majority includes a server that knows of a committed change. Unlike the presence of a leader, this can
        also be checked during an election or right after a restart. The change may still commit, so nothing is saved.
        """
        ours = self.identity
        is_later_member = theirs.server_id not in self._peers and is_ahead(theirs, ours)
        if self.is_quorum is None or not is_later_member or not ours.cluster_id:
            return False
        unaware = {ours.server_id}

        async def ask(server_id: int, home: Address) -> None:
            with suppress(trio.TooSlowError):
                answer = await self._probe(home, theirs.members_index)
                if answer is not None and is_member(answer, server_id, ours) and not is_ahead(answer, ours):
                    unaware.add(server_id)

        async with trio.open_nursery() as nursery:
            for server_id, address in self.peers.items():
                nursery.start_soon(ask, server_id, self._home_of(server_id) or address)
        return self.is_quorum(unaware)

    def _refuse_copies(self, theirs: Hello, *, is_trusted: bool) -> None:
        """Raise an error if an answer shows that either side is a copy, and isolate this server if it is the one."""
        has_same_data = theirs.cluster_id == self.identity.cluster_id != 0
        if theirs.found_original and is_trusted and has_same_data and not self.copies.is_copy:
            if self._may_outvote(theirs.server_id):
                raise _RefusedError(_DISPUTE.format(theirs.server_id, self.identity.server_id))
            self.copies.is_copy = True
            self.copies.changed.set()
            for peer in self._peers.values():
                self._disconnect(peer)
        if theirs.found_original or self.copies.is_copy:
            raise _RefusedError(_COPY.format(self.identity.server_id))
        if theirs.is_copy or (has_same_data and self.copies.is_known(theirs)):
            raise OSError(f"only a copy of server {theirs.server_id} answers")

    def _may_outvote(self, witness: int) -> bool:
        """Return whether a majority may accept this server, although one witness takes it for a copy."""
        supporters = {self.identity.server_id, *self.connected}
        if not self.has_moved:  # After a restart, the witness may just be the first to answer.
            for peer in self._peers.values():
                if peer.dialled is None and not self._book.attempts[peer.server_id]:
                    supporters.add(peer.server_id)
        return self.is_quorum is not None and self.is_quorum(supporters - {witness})

    async def _heed_end(self, theirs: Hello, *, is_trusted: bool) -> None:
        """End this server if the other one knows of a real successor. Raises _RefusedError if it may be a drill."""
        if not ends(theirs, self.identity) or self.ended.is_set():
            return
        if await self._may_be_drill(theirs, is_trusted=is_trusted):
            raise _RefusedError(_DRILL)
        if not self.ended.is_set():
            self.copies.recovery = Recovery.named_in(theirs)  # Those who hear the news from here check it too.
            self.ended.set()
            self.set_cluster_id(self.identity.cluster_id, [self.identity.cluster_id])

    async def _may_be_drill(self, theirs: Hello, *, is_trusted: bool) -> bool:
        ours = self.identity
        if theirs.recovered_cluster == ours.cluster_id:
            origin = theirs.recovered_server
        elif is_trusted:
            return False
        elif theirs.is_guess:
            return True
        else:  # The hello doesn't say which of this cluster's servers was recovered.
            origin = theirs.server_id
        if origin == ours.server_id:
            return True
        peer = self._peers.get(origin)
        if peer is None:  # If no member is missing, none of them was recovered.
            return not is_trusted and bool(self.peers) and self.connected >= self.peers.keys()
        home = self._home_of(origin)
        return await self.copies.may_be_drill(theirs, ours, peer, home, self._probe, is_trusted=is_trusted)

    def _is_fellow(self, theirs: Hello) -> bool:
        """Return whether a hello comes from the process that this server has last accepted as that member."""
        peer = self._peers.get(theirs.server_id)
        return peer is not None and peer.process == theirs.process and theirs.cluster_id == self.identity.cluster_id

    def _greet(self, peer: Peer, theirs: Hello) -> None:
        peer.greeted(theirs)
        self.on_greeted(theirs)
        if self.copies.recovery is None:
            self.copies.recovery = Recovery.named_in(theirs)

    # ---- outgoing connections

    async def _keep_connection(self, peer: Peer) -> None:
        with peer.scope:
            async with trio.open_nursery() as questions:
                await self._keep_dialling(peer, questions)

    async def _keep_dialling(self, peer: Peer, questions: trio.Nursery) -> None:
        subject = f"no connection to server {peer.server_id}"
        pause_us = self.limits.retry_min_us
        while True:
            self.not_member_for.discard(peer.server_id)
            try:
                link = await self._dial(peer, self._address_of(peer))
            except (_RefusedError, OSError) as why:
                self._book.attempts[peer.server_id] += 1
                self.refusals.pop(peer.server_id, None)
                if isinstance(why, _RefusedError):
                    self.refusals[peer.server_id] = str(why)
                self._warn(subject, str(why))
                questions.start_soon(self._ask_for_directions, peer)  # A server that hangs mustn't delay dialling.
            else:
                self.refusals.pop(peer.server_id, None)
                self._warnings.pop(subject, None)
                pause_us = self.limits.retry_min_us
                await self._use(peer, link)
            with trio.move_on_after(pause_us * self.random.uniform(0.5, 1.0) / 1e6):
                await peer.main.work.park()
            pause_us = min(2 * pause_us, self.limits.retry_max_us)

    def _address_of(self, peer: Peer) -> Address:
        # An address at which another server answers can't be this peer's.
        taken = {each.dialled for each in self._peers.values() if each.main.link and each.dialled}
        address = self._book.choose(peer.server_id, self.peers, taken | {self.listen})
        if address is None:
            raise OSError("its address isn't known")
        return address

    async def _ask_for_directions(self, peer: Peer) -> None:
        """Ask one of the connected servers where a peer is."""
        if addresses := [each.dialled for each in self._peers.values() if each.main.link and each.dialled]:
            with suppress(_RefusedError, OSError):
                address = addresses[self._book.attempts[peer.server_id] % len(addresses)]
                link = await self._dial(peer, address)
                link.close()

    async def _dial(self, peer: Peer, address: Address) -> Link:
        """Connect to a peer and complete the handshake.

        Raises:
            _RefusedError: one of the servers refuses the connection, or the address isn't that of a server.
            OSError: the peer isn't reachable, or doesn't answer in time.
        """
        is_members_address = address == self.peers.get(peer.server_id)
        is_guess = int(self.has_moved or not is_members_address)
        why_late = "no answer in time"
        with trio.move_on_after(self.limits.hello_timeout_us / 1e6):
            link = await self.network.dial(address)
            why_late = (
                f"{address} accepts connections, but doesn't answer: "
                f"server {peer.server_id} hangs, or this isn't its peer port"
            )
            try:
                # A copy dials only to be reported.
                recipient = NOBODY if self.copies.is_copy else peer.server_id
                send_hello(link, attrs.evolve(self._hello(), recipient=recipient, is_guess=is_guess))
                theirs = await receive_hello(link)
                if is_members_address and theirs.server_id == peer.server_id and not peer.is_connected:
                    self.copies.acquit(theirs)
                self._refuse_copies(theirs, is_trusted=is_members_address or self.has_moved)
                await self._heed_end(theirs, is_trusted=is_members_address or self._is_fellow(theirs))
                # Learn addresses from any member. A server without a cluster id may belong to another cluster.
                may_be_foreign = self.identity.cluster_id and not theirs.cluster_id
                if not may_be_foreign and refusal_reason(theirs, self.identity, self._peers) is None:
                    self._book.hear(theirs.server_id, peer_address(theirs.addresses), source=theirs.server_id)
                    self._book.hear(peer.server_id, peer_address(theirs.directions), source=theirs.server_id)
                if is_guess and 0 != theirs.cluster_id != self.identity.cluster_id != 0:
                    raise OSError(f"another cluster has the address {address}")
                if theirs.refusal in (_DRILL, _FORK):
                    raise _RefusedError(theirs.refusal)
                if refusal := refusal_reason(theirs, self.identity, {peer.server_id}):
                    raise _RefusedError(refusal)
                if theirs.refusal:  # Versions and clusters agree, so it doesn't count this server as a member.
                    self.not_member_for.add(peer.server_id)
                    if is_ahead(theirs, self.identity):
                        self.on_refused_as_removed(peer.server_id)
                    raise _RefusedError(theirs.refusal)
            except (BadFrame, BadHello) as why:
                link.close()
                raise _RefusedError(f"{address} isn't the peer port of server {peer.server_id}: {why}") from why
            except BaseException:
                link.close()
                raise
            peer.protocol_version = common_version(theirs, self.identity)
            peer.dialled = address
            self._greet(peer, theirs)
            return link
        raise TimeoutError(why_late)

    async def _use(self, peer: Peer, link: Link) -> None:
        """Send what is queued for the peer until the connection is lost."""
        try:
            peer.main.connected(link, self._poller)
        except OSError as why:
            self._warn(f"can't watch the connection to server {peer.server_id}", str(why))
            return
        _log.info("peer connected", extra={"peer": peer.server_id, "protocol_version": peer.protocol_version})
        try:
            async with trio.open_nursery() as lanes:
                if self.opens_lanes:
                    LaneKeeper(peer, self.network, self._poller, self.limits, self._hello, self.on_connect).start(lanes)
                self.on_connect(peer.server_id)
                await peer.main.send_queued(link)
                lanes.cancel_scope.cancel()
        finally:
            peer.main.lose(link)
        self.inflows[peer.server_id].interrupted()
        _log.info("peer disconnected", extra={"peer": peer.server_id})
        self.on_disconnect(peer.server_id)

    # ---- incoming connections

    async def _accept_all(self, listener: Listener, nursery: trio.Nursery) -> None:
        while True:
            try:
                link = await listener.accept()
            except OSError as why:  # For example too many open files, which may pass.
                self._warn("can't accept connections", str(why))
                await trio.sleep(0.1)
                continue
            nursery.start_soon(self._welcome, link)

    async def _welcome(self, link: Link) -> None:
        """Complete the handshake on an accepted connection, and begin to receive on it."""
        stays_open = False
        subject = f"refused a connection from {link.remote}"
        try:
            with self._strangers.occupy() as slot, trio.fail_after(self.limits.hello_timeout_us / 1e6):
                theirs = await receive_hello(link)
            if slot.cancelled_caught:
                self._warn("closed the oldest incoming connection", "too many without a handshake")
                return
            if theirs.lane:
                stays_open = self._accept_lane(link, theirs)
                return
            if answer := await self._screen(theirs, link):
                send_hello(link, answer)
                if theirs.recipient != NOBODY:
                    self._warn(subject, answer.refusal)
                return
            refusal = self._why_refused(theirs)
            if refusal is None:
                self._book.hear(theirs.server_id, peer_address(theirs.addresses), source=theirs.server_id)
                if theirs.recipient not in (0, self.identity.server_id):
                    directions = self.announced().get(theirs.recipient, "")
                    send_hello(link, attrs.evolve(self.identity, refusal="wrong server", directions=directions))
                    return
            send_hello(link, answer_to(theirs, self._hello(), refusal))
            if refusal is None:
                self._warnings.pop(subject, None)
                peer = self._peers.get(theirs.server_id) or self._add_peer(theirs.server_id)
                self._receive_on(link, peer, theirs)
                stays_open = True
            else:
                self._warn(subject, refusal)
                self._note_rival(theirs, link.remote)
                if self._is_superseded_by(theirs):
                    self.superseded.set()
        except trio.TooSlowError:
            self._warn(subject, "no handshake in time")
        except (BadFrame, BadHello) as why:
            self._warn(subject, f"{why}, but this port is only for servers of the cluster")
        except OSError:
            pass  # Closed before the handshake, as by a port scan or a health check.
        except Exception:  # noqa: BLE001 - anybody can connect, so that must not stop the server
            _log.exception("a handshake has failed")
        finally:
            if not stays_open:
                link.close()

    async def _screen(self, theirs: Hello, link: Link) -> Hello | None:
        """Return the answer to a clone, a drill or a probe; None if the handshake may go on. Raises OSError."""
        sender = theirs.server_id
        try:
            is_clone = not self.copies.is_copy and await self._is_clone(theirs)
        except trio.TooSlowError:
            return turn_away(theirs, self._hello(), f"another process is still connected as server {sender}")
        if self.copies.is_copy:
            return turn_away(theirs, self._hello(), _COPY.format(self.identity.server_id))
        if is_clone:
            # A hello can wait in the backlog for so long that the probe finds its sender's next process.
            if link.receive_into(memoryview(bytearray(1))) is not None:
                raise ConnectionAbortedError("closed during the handshake")
            self.copies.note(theirs, link.remote, self._home_of(sender))
            refusal = f"server {sender} runs twice, and the copy is refused"
            return attrs.evolve(turn_away(theirs, self._hello(), refusal), found_original=1)
        if theirs.recipient == NOBODY:
            return turn_away(theirs, self._hello(), "wrong server")
        # Heed only those who could be members, and could thus change anything.
        if sender in self.peers or theirs.members_index > self.identity.members_index:
            try:
                await self._heed_end(theirs, is_trusted=self._is_fellow(theirs))
            except _RefusedError as why:
                if theirs.cluster_id != self.identity.cluster_id:  # A member that a drill has misled is no copy.
                    self.copies.note(theirs, link.remote, self._home_of(sender))
                return turn_away(theirs, self._hello(), str(why))
        if await self._is_from_fork(theirs):
            return turn_away(theirs, self._hello(), _FORK)
        return None

    def _why_refused(self, theirs: Hello) -> str | None:
        """Return why the server that has dialled can't be a peer; None if it can."""
        ours = self.identity
        sender = theirs.server_id
        is_later_member = is_ahead(theirs, ours) and sender != ours.server_id
        # Without an id, this server can't tell its own cluster from one that had its address before.
        if theirs.cluster_id and not ours.cluster_id and sender in self.peers and self._is_astray(theirs):
            return f"server {ours.server_id} has no data, and another address for server {sender}: correct its list"
        accepted = set(self.peers)
        if is_later_member:
            accepted.add(sender)
        return refusal_reason(theirs, ours, accepted)

    def _is_superseded_by(self, theirs: Hello) -> bool:
        ours = self.identity
        # The id of a recovered cluster counts as older than all others, even than that of the cluster it stems from.
        is_descendant = ends(theirs, ours) or theirs.recovered_cluster == ours.cluster_id
        if is_descendant or self.ended.is_set():
            return False
        # The survivor of a second founding is missing from the new cluster, so no member can be running in its place.
        namesake = self._peers.get(theirs.server_id)
        if namesake is not None and namesake.is_connected and namesake.cluster_id == ours.cluster_id:
            return False
        return supersedes(theirs, ours) and not self._is_astray(theirs)

    def _is_astray(self, theirs: Hello) -> bool:
        """Return whether a server of another cluster seems to have dialled an address that its cluster has left."""
        if peer_address(theirs.addresses) in self._book.addresses(theirs.server_id, self.peers):
            return False
        namesake = self._peers.get(theirs.server_id)
        return bool(theirs.is_guess or (namesake and namesake.addresses))

    def _note_rival(self, theirs: Hello, host: str) -> None:
        """Remember a refused server if it belongs to another cluster of this name, and meant to dial this server."""
        ours = self.identity
        is_for_us = theirs.cluster == ours.cluster and theirs.recipient in (0, ours.server_id)
        if is_for_us and not self._is_astray(theirs) and 0 != theirs.cluster_id != ours.cluster_id != 0:
            self._rivals.pop((theirs.server_id, host), None)
            self._rivals[theirs.server_id, host] = trio.current_time()
            if len(self._rivals) > _RIVALS_MAX:
                del self._rivals[next(iter(self._rivals))]

    def _receive_on(self, link: Link, peer: Peer, hello: Hello) -> None:
        if peer.incoming is not None:  # The peer noticed earlier than this server that the old connection broke.
            self._close_incoming(peer.incoming)
        self._greet(peer, hello)
        self.inflows[peer.server_id].has_lane = True
        decoder = FrameDecoder(self.limits.message_bytes_max)
        incoming = Incoming(peer, link, decoder, hello, None)
        self._poller.add(link, partial(self._receive, incoming))  # This fails if the system can't watch one more.
        peer.incoming = incoming
        if peer.main.link is None:
            peer.main.work.unpark_all()

    def _accept_lane(self, link: Link, theirs: Hello) -> bool:
        """Receive on a lane if the same process has a main connection, and return whether it has. Raises OSError."""
        peer = self._peers.get(theirs.server_id)
        main = None if peer is None else peer.incoming
        is_valid = theirs.lane in set(Lane) and theirs.recipient == self.identity.server_id
        if main is None or main.hello.process != theirs.process or not is_valid or self._why_refused(theirs):
            send_hello(link, turn_away(theirs, self._hello(), "the lane belongs to no connection"))
            return False
        send_hello(link, attrs.evolve(self._hello(), lane=theirs.lane))
        if previous := main.peer.incoming_lanes.get(theirs.lane):
            self._close_incoming(previous)
        inflow = None
        if theirs.lane == Lane.BACKGROUND:
            inflow = self.inflows[theirs.server_id]
            if main.had_background_lane:  # The peer may have noticed the break later, and lost messages until then.
                inflow.interrupted()
            main.had_background_lane = True
        lane = Incoming(main.peer, link, FrameDecoder(self.limits.message_bytes_max), theirs, inflow)
        if theirs.lane == Lane.URGENT:
            self._poller.add(link, partial(self._receive_urgent, main, lane))
        else:
            self._poller.add(link, partial(self._receive, lane))
            if self.workers is not None and isinstance(link, ThreadableLink):
                lane.bulk = BulkReceiver(link, Worker(self.workers), lane.decoder)
        main.peer.incoming_lanes[theirs.lane] = lane
        return True

    def _close_incoming(self, incoming: Incoming) -> None:
        peer = incoming.peer
        if incoming.is_polled:
            self._poller.remove(incoming.link)
        if incoming.bulk is not None:
            incoming.bulk.stop()
        incoming.link.close()
        incoming.is_open = False
        if incoming.hello.lane != Lane.URGENT:
            self.inflows[peer.server_id].interrupted()
        if incoming.hello.lane:
            del peer.incoming_lanes[incoming.hello.lane]
            return
        peer.incoming = None
        for lane in [*peer.incoming_lanes.values()]:
            self._close_incoming(lane)

    async def _receive_from_all(self) -> None:
        if self.before_receive is None:
            await self._poller.run(self._serve)
            return
        while True:
            await self.before_receive()
            self._serve(await self._poller.wait())

    def _serve(self, ready: list[Callable[[], None]]) -> None:
        """Receive from links that are readable; the poller's token for each is a function that does so."""
        for receive in ready:
            receive()

    def _receive_urgent(self, main: Incoming, lane: Incoming) -> None:
        """Receive urgent messages without needless overtaking: news of a commit is useless before its entry."""
        if main.is_active:  # Reads leave the main connection idle, and shouldn't pay for this system call.
            main.is_active = False
            self._receive(main)
        self._receive(lane)

    def _receive(self, incoming: Incoming) -> None:
        """Receive and deliver what has arrived from a peer."""
        peer = incoming.peer
        if not incoming.is_open:
            return  # Closed after the poller reported it.
        decoder = incoming.decoder
        messages: list[Chunk] = []
        try:
            size_bytes = incoming.link.receive_into(decoder.room())
            if size_bytes is None:
                return
            messages = decoder.received(size_bytes)
        except OSError:
            size_bytes = 0
        except BadFrame as why:
            self._warn(f"closed the connection from server {peer.server_id}", str(why))
            size_bytes = 0
        incoming.note_progress(size_bytes)
        if messages:
            incoming.is_active = True
            self.deliver(peer.server_id, messages)
        if not size_bytes:
            self._end_incoming(incoming)
        elif incoming.bulk is not None and incoming.bulk.takes_next(messages):
            self._poller.remove(incoming.link)
            incoming.is_polled = False
            incoming.bulk.receive(partial(self._deliver_batch, incoming, incoming.bulk))

    def _deliver_batch(self, lane: Incoming, bulk: BulkReceiver, batch: Batch) -> None:
        """Deliver what a worker has received, and let the worker or the poller continue."""
        if not lane.is_open:
            return
        sender = lane.peer.server_id
        if batch.bad_frame:
            self._warn(f"closed the connection from server {sender}", batch.bad_frame)
        if not batch.size_bytes:
            self._close_incoming(lane)
            return
        lane.note_progress(batch.size_bytes)
        if batch.messages:
            self.deliver(sender, batch.messages)
        if bulk.takes_next(batch.messages):
            bulk.receive(partial(self._deliver_batch, lane, bulk))
        elif lane.is_open:
            try:
                self._poller.add(lane.link, partial(self._receive, lane))
                lane.is_polled = True
            except OSError:  # The system can't watch one more. The peer will dial again.
                self._close_incoming(lane)

    def _end_incoming(self, incoming: Incoming) -> None:
        peer = incoming.peer
        if incoming.hello.lane:
            self._close_incoming(incoming)
            return
        if urgent := peer.incoming_lanes.get(Lane.URGENT):  # A leader's last message may hand over to this server.
            self._receive(urgent)
        peer.left_at = trio.current_time()
        self._close_incoming(incoming)
        self.on_disconnect(peer.server_id)
