"""A network in memory, on Trio's clock, with faults on demand.

Each server is a named host, and addresses contain that name. A link consists of two pipes, one for each direction.
Data sent into a pipe gets a time of arrival, and can be read from then on. There are no tasks: a reader waits for the
next arrival. So with :class:`trio.testing.MockClock` a cluster runs as fast as the processor allows.

Faults apply to one direction between two hosts, and to existing and new links:

* cut: nothing arrives until ``heal``, but as with TCP, nothing is lost either. Dialling fails.
* delay: data takes a random time to arrive, but stays in order.
* loss: single messages disappear. TCP doesn't do that; it stands for everything that can happen to a message in the
  layers above. Pipes recognise messages by their frames (:mod:`raftnode.network.frames`), and never lose the
  hello.
* ``reset`` breaks existing links: both sides get ConnectionResetError.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from math import inf
from random import Random
from typing import Any

import attrs
import trio

from raftnode.buffers import Chunk
from raftnode.network.frames import FRAME_BYTES_MAX, HEAD_BYTES
from raftnode.network.links import Address, Link
from tests.support.frames import parse_head

PIPE_BYTES_MAX = 4 * 1024 * 1024
"""Most bytes in transit in one direction of a link."""


@attrs.define(slots=True)
class _Direction:
    """The faults in one direction between two hosts."""

    delay_min_us: int = 0
    delay_max_us: int = 0
    loss: float = 0.0
    """The probability that a message is lost."""
    is_cut: bool = False


@attrs.define(slots=True, eq=False)
class _Pipe:
    """One direction of one link. Invariant: times of arrival in ``chunks`` never decrease."""

    direction: _Direction
    random: Random
    chunks: deque[tuple[float, bytes]] = attrs.Factory(deque)
    """Times of arrival (infinite while the direction is cut), and data; ``b""`` is the end of the stream."""
    size_bytes: int = 0
    """Of all chunks, and of the incomplete frame."""
    incomplete: bytes = b""
    """A frame that hasn't been sent completely."""
    frames_count: int = 0
    losing: dict[int, bool] = attrs.Factory(dict)
    """For each channel with an unfinished message: whether its other pieces are lost too."""
    is_reset: bool = False
    readers: trio.lowlevel.ParkingLot = attrs.Factory(trio.lowlevel.ParkingLot)
    writers: trio.lowlevel.ParkingLot = attrs.Factory(trio.lowlevel.ParkingLot)
    poller: MemoryPoller | None = None

    @property
    def is_finished(self) -> bool:
        """Whether everything but the end of the stream has been read."""
        return self.is_reset or (len(self.chunks) == 1 and not self.chunks[0][1])

    def next_arrival(self) -> float:
        """Return when there will be something to read."""
        if self.is_reset:
            return -inf
        return self.chunks[0][0] if self.chunks else inf

    def wake_reader(self) -> None:
        """Tell the reader that the next arrival may have changed."""
        self.readers.unpark_all()
        if self.poller is not None:
            self.poller.expect(self.next_arrival())

    def put(self, data: bytes) -> None:
        """Take sent data, and forward its complete frames."""
        self.size_bytes += len(data)
        data = self.incomplete + data
        offset = 0
        while len(data) - offset >= HEAD_BYTES:
            piece_bytes, channel, more = parse_head(data, offset)
            if piece_bytes > FRAME_BYTES_MAX:  # A test sends invalid data.
                self.put_chunk(data[offset:])
                offset = len(data)
                break
            stop = offset + HEAD_BYTES + piece_bytes
            if stop > len(data):
                break
            self._put_frame(data[offset:stop], channel, more=bool(more))
            offset = stop
        self.incomplete = data[offset:]

    def _put_frame(self, data: bytes, channel: int, *, more: bool) -> None:
        is_lost = self.losing.pop(channel, None)
        if is_lost is None:
            is_lost = self.frames_count > 0 and self.random.random() < self.direction.loss
        if more:
            self.losing[channel] = is_lost
        self.frames_count += 1
        if is_lost:
            self.size_bytes -= len(data)
        else:
            self.put_chunk(data)

    def put_chunk(self, data: bytes) -> None:
        """Forward data without looking at frames."""
        self.chunks.append((self._arrival(), data))
        self.wake_reader()

    def _arrival(self) -> float:
        if self.direction.is_cut:
            return inf
        delay_us = self.random.randint(self.direction.delay_min_us, self.direction.delay_max_us)
        last_arrival = self.chunks[-1][0] if self.chunks else -inf
        return max(last_arrival, trio.current_time() + delay_us / 1e6)

    def hold(self) -> None:
        """Delay everything that hasn't arrived until ``release``."""
        now = trio.current_time()
        self.chunks = deque((arrival if arrival <= now else inf, data) for arrival, data in self.chunks)

    def release(self) -> None:
        """Let data arrive that was held."""
        held = [data for arrival, data in self.chunks if arrival == inf]
        self.chunks = deque((arrival, data) for arrival, data in self.chunks if arrival < inf)
        for data in held:
            self.put_chunk(data)

    def take(self, bytes_max: int) -> bytes | None:
        """Return at most ``bytes_max`` bytes that have arrived: None if nothing has, ``b""`` at the end."""
        now = trio.current_time()
        taken: list[bytes] = []
        taken_bytes = 0
        while self.chunks and self.chunks[0][0] <= now and taken_bytes < bytes_max:
            arrival, data = self.chunks[0]
            if not data:  # The end of the stream, which can be read again.
                return b"".join(taken)
            self.chunks.popleft()
            if taken_bytes + len(data) > bytes_max:
                size_bytes = bytes_max - taken_bytes
                self.chunks.appendleft((arrival, data[size_bytes:]))
                data = data[:size_bytes]
            taken.append(data)
            taken_bytes += len(data)
        if not taken:
            return None
        self.size_bytes -= taken_bytes
        self.writers.unpark_all()
        return b"".join(taken)

    def end(self) -> None:
        """End the stream: the sender has closed the link."""
        if self.incomplete:
            self.put_chunk(self.incomplete)
            self.incomplete = b""
        self.put_chunk(b"")

    def reset(self) -> None:
        """Break the pipe, and drop what is in it."""
        self.is_reset = True
        self.chunks.clear()
        self.wake_reader()
        self.writers.unpark_all()


@attrs.define(slots=True, eq=False)
class MemoryLink:
    """One end of a connection in memory."""

    _remote: str
    _incoming: _Pipe
    _outgoing: _Pipe
    _is_closed: bool = False

    @property
    def remote(self) -> str:
        """The other host's name."""
        return self._remote

    @property
    def incoming(self) -> _Pipe:
        """The pipe that this end reads."""
        return self._incoming

    def receive_into(self, room: memoryview) -> int | None:
        """See :class:`raftnode.network.links.Link`."""
        if self._incoming.is_reset:
            raise ConnectionResetError("reset")
        data = self._incoming.take(len(room))
        if data is None:
            return None
        room[: len(data)] = data
        return len(data)

    def send(self, data: bytes | memoryview) -> int:
        """See :class:`raftnode.network.links.Link`."""
        pipe = self._outgoing
        if pipe.is_reset or self._is_closed:
            raise ConnectionResetError("reset")
        room_bytes = PIPE_BYTES_MAX - pipe.size_bytes
        if room_bytes <= 0:
            return 0
        accepted = bytes(data[:room_bytes])
        pipe.put(accepted)
        return len(accepted)

    def send_parts(self, parts: Sequence[Chunk]) -> int:
        """See :class:`raftnode.network.links.Link`."""
        return self.send(b"".join(parts))

    def unacknowledged_bytes(self) -> int:
        """See :class:`raftnode.network.links.Link`."""
        return self._outgoing.size_bytes

    async def wait_readable(self) -> None:
        """See :class:`raftnode.network.links.Link`."""
        pipe = self._incoming
        await trio.lowlevel.checkpoint()
        while not self._is_closed and (arrival := pipe.next_arrival()) > trio.current_time():
            with trio.move_on_at(arrival):
                await pipe.readers.park()
        self._check_open()

    async def wait_writable(self) -> None:
        """See :class:`raftnode.network.links.Link`."""
        pipe = self._outgoing
        await trio.lowlevel.checkpoint()
        while not (self._is_closed or pipe.is_reset or pipe.size_bytes < PIPE_BYTES_MAX):
            await pipe.writers.park()
        self._check_open()

    def close(self) -> None:
        """See :class:`raftnode.network.links.Link`."""
        if self._is_closed:
            return
        self._is_closed = True
        self._outgoing.end()
        self._outgoing.writers.unpark_all()
        self._incoming.readers.unpark_all()

    def _check_open(self) -> None:
        if self._is_closed:
            raise trio.ClosedResourceError


@attrs.define(slots=True, eq=False)
class MemoryListener:
    """Accepts links to a host in memory."""

    _address: Address
    _waiting: deque[MemoryLink] = attrs.Factory(deque)
    _arrived: trio.lowlevel.ParkingLot = attrs.Factory(trio.lowlevel.ParkingLot)
    is_closed: bool = False

    @property
    def address(self) -> Address:
        """See :class:`raftnode.network.links.Listener`."""
        return self._address

    def put(self, link: MemoryLink) -> None:
        """Queue a new link."""
        self._waiting.append(link)
        self._arrived.unpark()

    async def accept(self) -> MemoryLink:
        """See :class:`raftnode.network.links.Listener`."""
        await trio.lowlevel.checkpoint()
        while not self._waiting:
            await self._arrived.park()
        return self._waiting.popleft()

    def close(self) -> None:
        """See :class:`raftnode.network.links.Listener`."""
        self.is_closed = True
        while self._waiting:
            self._waiting.popleft().close()


@attrs.define(slots=True, eq=False)
class MemoryPoller:
    """Waits for the earliest arrival on any of its links."""

    _tokens: dict[MemoryLink, Any] = attrs.Factory(dict)
    _sleep: trio.CancelScope = attrs.Factory(trio.CancelScope)

    def expect(self, arrival: float) -> None:
        """Wake the waiting task by this time. Moving its deadline is much cheaper than letting it look for itself."""
        if arrival < self._sleep.deadline:
            self._sleep.deadline = arrival

    def add(self, link: Link, token: Any) -> None:
        """See :class:`raftnode.network.links.Poller`."""
        assert isinstance(link, MemoryLink)
        self._tokens[link] = token
        link.incoming.poller = self
        self.expect(link.incoming.next_arrival())

    def remove(self, link: Link) -> None:
        """See :class:`raftnode.network.links.Poller`."""
        assert isinstance(link, MemoryLink)
        del self._tokens[link]
        link.incoming.poller = None

    async def wait(self) -> list[Any]:
        """See :class:`raftnode.network.links.Poller`."""
        while True:
            earliest = min((link.incoming.next_arrival() for link in self._tokens), default=inf)
            with trio.move_on_at(earliest) as self._sleep:
                await trio.sleep_forever()
            if ready := self.ready_now():
                return ready

    def ready_now(self) -> list[Any]:
        """Return the tokens of readable links."""
        now = trio.current_time()
        return [token for link, token in self._tokens.items() if link.incoming.next_arrival() <= now]

    async def run(self, serve: Callable[[list[Any]], None]) -> None:
        """See :class:`raftnode.network.links.Poller`."""
        while True:
            serve(await self.wait())

    def close(self) -> None:
        """See :class:`raftnode.network.links.Poller`."""
        for link in list(self._tokens):
            self.remove(link)


@attrs.frozen(slots=True, eq=False)
class MemoryHost:
    """The network from one host's point of view."""

    name: str
    _network: MemoryNetwork

    async def dial(self, address: Address) -> Link:
        """See :class:`raftnode.network.links.Network`."""
        return await self._network.dial(self.name, address)

    async def listen(self, address: Address) -> MemoryListener:
        """See :class:`raftnode.network.links.Network`. The address has to be this host's."""
        await trio.lowlevel.checkpoint()
        return self._network.listen(self.name, address)

    def open_poller(self) -> MemoryPoller:
        """See :class:`raftnode.network.links.Network`."""
        return MemoryPoller()


@attrs.define(slots=True, eq=False)
class MemoryNetwork:
    """All hosts, links and faults. Change faults only while Trio is running."""

    _random: Random
    """For delays and losses."""
    _listeners: dict[Address, MemoryListener] = attrs.Factory(dict)
    _directions: dict[tuple[str, str], _Direction] = attrs.Factory(dict)
    _pipes: dict[tuple[str, str], list[_Pipe]] = attrs.Factory(dict)
    """By direction. Finished pipes are removed when another link is made."""
    _everywhere: _Direction = attrs.Factory(_Direction)
    """The default for all directions."""

    def host(self, name: str) -> MemoryHost:
        """Return the network for the server on this host."""
        return MemoryHost(name, self)

    def set_delay(self, minimum_us: int, maximum_us: int, *hosts: str) -> None:
        """Delay data sent from now on between two hosts, or between all if none are named."""
        for direction in self._both(hosts):
            direction.delay_min_us = minimum_us
            direction.delay_max_us = maximum_us

    def set_loss(self, probability: float, *hosts: str) -> None:
        """Lose some messages sent from now on between two hosts, or between all if none are named."""
        for direction in self._both(hosts):
            direction.loss = probability

    def cut(self, one: str, other: str) -> None:
        """Cut both directions between two hosts."""
        self.cut_one_way(one, other)
        self.cut_one_way(other, one)

    def cut_one_way(self, sender: str, receiver: str) -> None:
        """Cut one direction between two hosts."""
        self._direction(sender, receiver).is_cut = True
        for pipe in self._pipes.get((sender, receiver), ()):
            pipe.hold()
            pipe.wake_reader()

    def partition(self, *groups: set[str]) -> None:
        """Cut all directions between hosts of different groups, and heal those within a group."""
        for group in groups:
            for other_group in groups:
                # Sorted, since the order decides who gets which of the random delays.
                for one in sorted(group):
                    for other in sorted(other_group - {one}):
                        if group is other_group:
                            self.heal_one_way(one, other)
                        else:
                            self.cut_one_way(one, other)

    def heal(self, one: str, other: str) -> None:
        """Heal both directions between two hosts. Data that was held arrives."""
        self.heal_one_way(one, other)
        self.heal_one_way(other, one)

    def heal_one_way(self, sender: str, receiver: str) -> None:
        """Heal one direction between two hosts."""
        direction = self._direction(sender, receiver)
        if direction.is_cut:
            direction.is_cut = False
            for pipe in self._pipes.get((sender, receiver), ()):
                pipe.release()

    def heal_all(self) -> None:
        """Heal all cuts; delays and losses stay."""
        for sender, receiver in list(self._directions):
            self.heal_one_way(sender, receiver)

    def reset(self, one: str, other: str) -> None:
        """Break all links between two hosts. They can dial each other again."""
        for direction in ((one, other), (other, one)):
            for pipe in self._pipes.pop(direction, []):
                pipe.reset()

    def listen(self, name: str, address: Address) -> MemoryListener:
        """See :meth:`MemoryHost.listen`."""
        if address.host != name:
            raise OSError(f"{address} isn't an address of {name}")
        old = self._listeners.get(address)
        if old is not None and not old.is_closed:
            raise OSError(f"{address} is in use")
        self._listeners[address] = listener = MemoryListener(address)
        return listener

    async def dial(self, name: str, address: Address) -> MemoryLink:
        """See :meth:`MemoryHost.dial`."""
        there, back = self._direction(name, address.host), self._direction(address.host, name)
        delay_us = self._random.randint(there.delay_min_us, there.delay_max_us)
        await trio.sleep(delay_us / 1e6)
        listener = self._listeners.get(address)
        if there.is_cut or back.is_cut:
            raise OSError(f"{address} can't be reached")
        if listener is None or listener.is_closed:
            raise ConnectionRefusedError(f"nobody listens at {address}")
        outgoing, incoming = _Pipe(there, self._random), _Pipe(back, self._random)
        self._keep((name, address.host), outgoing)
        self._keep((address.host, name), incoming)
        listener.put(MemoryLink(name, outgoing, incoming))
        return MemoryLink(address.host, incoming, outgoing)

    def _keep(self, direction: tuple[str, str], pipe: _Pipe) -> None:
        pipes = [kept for kept in self._pipes.get(direction, []) if not kept.is_finished]
        self._pipes[direction] = [*pipes, pipe]

    def _direction(self, sender: str, receiver: str) -> _Direction:
        key = (sender, receiver)
        if key not in self._directions:
            self._directions[key] = attrs.evolve(self._everywhere)
        return self._directions[key]

    def _both(self, hosts: tuple[str, ...]) -> Iterator[_Direction]:
        if not hosts:
            return iter([self._everywhere, *self._directions.values()])
        one, other = hosts
        return iter([self._direction(one, other), self._direction(other, one)])
