"""A network for each server, a router between them, and faults on the way from one server to another.

This process is in a network of its own, the hub. Each server's network is connected only to the hub, by a pair of
virtual interfaces. The kernel forwards packets between them, and clients in the hub reach every server. While a link
from a to b is impaired, a routing rule sends its packets to a TUN device, and so to this process. It drops each packet,
or returns it after a delay, and counts it. To the servers this looks like a bad cable: packets are missing or late, and
no error says why. A returned packet comes from the TUN device, so the rule, which looks at the source interface,
doesn't apply again.

The counts prove that a fault had an effect. Probes, which are datagrams between the servers' networks, make sure that
there are packets to count.

This needs the permissions of `namespaces`, the program ``ip`` and /dev/net/tun. Everything it creates vanishes when the
process ends.
"""

from __future__ import annotations

import fcntl
import os
import socket
import struct
from collections.abc import Iterable
from contextlib import AbstractContextManager
from heapq import heappop, heappush
from pathlib import Path
from random import Random

import trio

from fileserver.config import Address, ServerConfig
from lab.system_tools import run_tool
from lab.torture.network import namespaces
from lab.torture.network.networks import FaultyNetwork
from lab.torture.network.shapes import Link

DEVICE = Path("/dev/net/tun")
_CLIENT_PORT = 8080
_HTTP_PORT = 8180
_PEER_PORT = 9080
_S3_PORT = 8380
_PROBE_PORT = 7
_TABLE = 77
_SET_INTERFACE = 0x400454CA
_TUN_WITHOUT_HEADER = 0x0001 | 0x1000
_PACKET_BYTES_MAX = 65536
_PACKETS_AT_A_TIME = 256
_TOKEN_BYTES = 16
_IPV4 = 4


def host_of(server: int) -> str:
    """Return a server's IP address."""
    return f"10.77.{server}.2"


def link_of(packet: bytes) -> Link | None:
    """Return the link of an IPv4 packet; None for any other packet."""
    if len(packet) < 20 or packet[0] >> 4 != _IPV4 or packet[12:14] != b"\x0a\x4d" or packet[16:18] != b"\x0a\x4d":
        return None
    return packet[14], packet[18]


def can_be_used() -> bool:
    """Return whether this process is isolated and can use a TUN device."""
    try:
        os.close(os.open(DEVICE, os.O_RDWR))
    except OSError:
        return False
    return namespaces.is_isolated()


class TunNetwork(FaultyNetwork):
    """See the module's docstring."""

    kind = "network namespaces"

    def __init__(self, servers: Iterable[int], random: Random) -> None:
        """Create the networks. Raises OSError if that isn't allowed."""
        super().__init__(random)
        self._diverted: frozenset[Link] = frozenset()
        self._held: list[tuple[float, int, bytes]] = []
        """Delayed packets: when to return each, a number that preserves the order, and the packet."""
        self._held_count = 0
        self._news = trio.Event()
        self._probes: dict[int, socket.socket] = {}
        self._awaited: dict[bytes, trio.Event] = {}
        """The probes that are in flight."""
        self._namespaces: dict[int, int] = {}
        try:
            self._tun = self._make_hub()
            for server in servers:
                self._namespaces[server] = self._make_namespace(server)
                self._probes[server] = self._open_probe(server)
        except BaseException:
            self.close()
            raise

    def _make_hub(self) -> int:
        tun = os.open(DEVICE, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        self._open.callback(os.close, tun)
        fcntl.ioctl(tun, _SET_INTERFACE, struct.pack("16sH22x", b"faults", _TUN_WITHOUT_HEADER))
        settings = Path("/proc/sys/net/ipv4")
        (settings / "ip_forward").write_text("1")
        for name in ("all", "default", "faults"):
            (settings / "conf" / name / "rp_filter").write_text("0")
            (settings / "conf" / name / "send_redirects").write_text("0")
        run_tool("ip", "link", "set", "faults", "txqueuelen", "10000", "up")
        run_tool("ip", "route", "add", "default", "dev", "faults", "table", str(_TABLE))
        return tun

    def _make_namespace(self, server: int) -> int:
        hub = namespaces.this_network()
        space = namespaces.new_network()
        self._open.callback(os.close, space)
        name = f"server{server}"
        with namespaces.inside(space):
            run_tool(
                *("ip", "link", "add", "out", "type", "veth", "peer", "name", name),
                *("netns", f"/proc/{os.getpid()}/fd/{hub}"),
            )
            run_tool("ip", "link", "set", "lo", "up")
            run_tool("ip", "addr", "add", f"{host_of(server)}/24", "dev", "out")
            run_tool("ip", "link", "set", "out", "up")
            run_tool("ip", "route", "add", "default", "via", f"10.77.{server}.1")
        run_tool("ip", "addr", "add", f"10.77.{server}.1/24", "dev", name)
        run_tool("ip", "link", "set", name, "up")
        os.close(hub)
        return space

    def _open_probe(self, server: int) -> socket.socket:
        with namespaces.inside(self._namespaces[server]):
            probe = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._open.callback(probe.close)
        probe.setblocking(False)
        probe.bind((host_of(server), _PROBE_PORT))
        return probe

    def addresses(self, server: int) -> ServerConfig:
        """See FaultyNetwork."""
        host = host_of(server)
        client, http, peer, s3 = (Address(host, port) for port in (_CLIENT_PORT, _HTTP_PORT, _PEER_PORT, _S3_PORT))
        return ServerConfig(server, client, http, peer, s3=s3)

    def peer_address(self, link: Link) -> Address:
        """See FaultyNetwork."""
        return self.addresses(link[1]).peer

    def network_of(self, server: int) -> AbstractContextManager[None]:
        """See FaultyNetwork."""
        return namespaces.inside(self._namespaces[server])

    def _adapt(self) -> None:
        """Route exactly the packets of impaired links to this process, with one call of ``ip``."""
        wanted = frozenset(self._impairments.now)
        lines = [
            f"rule {verb} iif server{source} to {host_of(to)} lookup {_TABLE}"
            for verb, links in (("add", wanted - self._diverted), ("del", self._diverted - wanted))
            for source, to in sorted(links)
        ]
        self._diverted = wanted
        if lines:
            run_tool("ip", "-batch", "-", text="\n".join(lines) + "\n")

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """See FaultyNetwork."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._receive)
            nursery.start_soon(self._hand_back)
            for probe in self._probes.values():
                nursery.start_soon(self._receive_probes, probe)
            task_status.started()

    async def _receive(self) -> None:
        while True:
            await trio.lowlevel.wait_readable(self._tun)
            try:
                for _ in range(_PACKETS_AT_A_TIME):
                    self._take(os.read(self._tun, _PACKET_BYTES_MAX))
            except BlockingIOError:
                pass

    def _take(self, packet: bytes) -> None:
        link = link_of(packet)
        if link is None:
            return
        impairment = self._impairments.of(link)
        is_lost = impairment.cut or (impairment.loss and self._random.random() < impairment.loss)
        if is_lost or self._overflow_seconds(link):
            self._traffic[link].dropped += 1
            return
        self._held_count += 1
        heappush(self._held, (self._due_at(link, len(packet)), self._held_count, packet))
        self._news.set()

    async def _hand_back(self) -> None:
        while True:
            self._news = trio.Event()
            if self._held and (wait := self._held[0][0] - trio.current_time()) > 0:
                with trio.move_on_after(wait):
                    await self._news.wait()
            elif not self._held:
                await self._news.wait()
            now = trio.current_time()
            while self._held and self._held[0][0] <= now:
                try:
                    os.write(self._tun, heappop(self._held)[2])
                except OSError:
                    pass  # The kernel's buffer is full, so the packet is lost.
            await trio.lowlevel.checkpoint()

    async def probe(self, link: Link, seconds: float) -> float | None:
        """See FaultyNetwork."""
        source, to = link
        token = os.urandom(_TOKEN_BYTES)
        arrival = self._awaited[token] = trio.Event()
        sent_at = trio.current_time()
        try:
            self._probes[source].sendto(token, (host_of(to), _PROBE_PORT))
            with trio.move_on_after(seconds):
                await arrival.wait()
                return trio.current_time() - sent_at
        except OSError:
            pass  # The probe couldn't be sent.
        finally:
            del self._awaited[token]
        return None

    async def _receive_probes(self, receiver: socket.socket) -> None:
        while True:
            await trio.lowlevel.wait_readable(receiver)
            arrival = self._awaited.get(receiver.recv(_TOKEN_BYTES))
            if arrival is not None:  # Otherwise it is too late.
                arrival.set()
