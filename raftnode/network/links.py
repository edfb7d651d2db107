"""The interface between the transport and a network.

:class:`raftnode.network.sockets.os_network.OsNetwork` implements it with TCP; tests have a network in memory.

Links never wait by themselves. Callers receive or send as much as is possible at once, and wait only when that is
nothing. So in the common case (there is data, or room for it) a message costs one system call and no scheduling. A
:class:`Poller` lets one task watch all links.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

from raftnode.buffers import Chunk

BULK_BYTES_MIN: Final = 448 * 1024
"""Less data than this isn't worth a switch to another thread."""


class Address(NamedTuple):
    """A host and port to listen on or to connect to."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return ``host:port``, with an IPv6 address in brackets."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parse ``host:port`` or ``[host]:port``.

        Raises:
            ValueError: the text has another form, or the port is not in 0 to 65535.
        """
        host, colon, port = text.rpartition(":")
        if host.startswith("[") and host.endswith("]"):
            host = host[1:-1]
        elif ":" in host:
            raise ValueError(f"{text!r}: write an IPv6 address in brackets, as in [::1]:9080")
        is_number = port.isascii() and port.isdigit() and len(port) <= 5
        is_port = is_number and int(port) <= 65535
        if not (host and colon and is_port):
            raise ValueError(f"{text!r} is not host:port")
        return cls(host, int(port))


def peer_address(addresses: str) -> Address | None:
    """Return where other servers reach a server, from its addresses as the log and handshakes carry them.

    That is a JSON object, in which ``peer`` is ``host:port``. The others are the application's. None if there is none.
    """
    try:
        return Address.parse(json.loads(addresses)["peer"])
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError):
        return None


class Link(Protocol):
    """A connection: an ordered byte stream in each direction."""

    @property
    def remote(self) -> str:
        """The peer's host, for log messages."""

    def receive_into(self, room: memoryview) -> int | None:
        """Receive what has arrived, and return its size: None if nothing has, 0 at the end of the stream.

        Raises:
            OSError: the connection is broken.
        """

    def send(self, data: bytes | memoryview) -> int:
        """Send as much of ``data`` as there is room for, and return how many bytes that was.

        Raises:
            OSError: the connection is broken.
        """

    def send_parts(self, parts: Sequence[Chunk]) -> int:
        """Send the parts as one message, without copying them."""

    def unacknowledged_bytes(self) -> int:
        """Return how much of the sent data isn't known to have arrived."""

    async def wait_readable(self) -> None:
        """Wait until ``receive_into`` has something to return. Don't use this on a link that a poller watches.

        Raises:
            trio.ClosedResourceError: the link was closed meanwhile.
        """

    async def wait_writable(self) -> None:
        """Wait until there is room to send.

        Raises:
            trio.ClosedResourceError: the link was closed meanwhile.
        """

    def close(self) -> None:
        """Close the link; data already sent still arrives. Closing it again has no effect."""


@runtime_checkable
class ThreadableLink(Link, Protocol):
    """A link that a worker thread can use too, though never at the same time as the loop."""

    def expect_bulk(self) -> None:
        """Use larger buffers from now on."""

    def block_until(self, event: int, seconds: float = ...) -> None:
        """Block this thread until the link is ``READABLE`` or ``WRITABLE``. This may return early."""

    def shut_down(self) -> None:
        """End both directions, which wakes a thread in `block_until`. Closing the link doesn't."""


class Listener(Protocol):
    """Accepts links."""

    @property
    def address(self) -> Address:
        """The address with its actual port, also if port 0 was asked for."""

    async def accept(self) -> Link:
        """Wait for the next link.

        Raises:
            OSError: accepting failed, for example because too many files are open. It may work later.
        """

    def close(self) -> None:
        """Stop listening."""


class Poller(Protocol):
    """Waits for data on any of several links."""

    def add(self, link: Link, token: Any) -> None:
        """Watch a link, and report it as ``token``."""

    def remove(self, link: Link) -> None:
        """Stop watching a link. Call this before closing it."""

    async def wait(self) -> list[Any]:
        """Wait until links are readable, and return their tokens."""

    async def run(self, serve: Callable[[list[Any]], None]) -> None:
        """Call ``serve`` with the tokens of readable links, again and again until cancelled."""

    def close(self) -> None:
        """Release the poller's resources; the links stay open."""


class Network(Protocol):
    """Connects to addresses and listens on them."""

    async def dial(self, address: Address) -> Link:
        """Connect to an address.

        Raises:
            OSError: connecting failed.
        """

    async def listen(self, address: Address) -> Listener:
        """Listen on an address; port 0 picks a free port.

        Raises:
            OSError: the address is in use, or doesn't belong to this machine.
        """

    def open_poller(self) -> Poller:
        """Open a poller for this network's links."""
