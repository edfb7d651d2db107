"""The requests of a load, and a minimal parser for replies. Pure, except that contents may come from sample files.

Requests are made in advance and sent again and again, because making one costs as much as sending it.
"""

from __future__ import annotations

import enum
import random
import socket
import ssl
from collections.abc import Iterator, Sequence
from pathlib import Path

import attrs

from fileserver.config import Address
from lab.bench.load.contents import contents

READ_PERCENT_MIXED = 80
_PREPARED_BYTES = 256 * 1024 * 1024
_PREPARED_REQUESTS_MIN = 4
_PREPARED_REQUESTS_MAX = 65_536
_FILL_CLIENTS_MAX = 16
_FILL_IN_FLIGHT_MAX = 32
_FILL_BYTES = 4 * 1024 * 1024


class Kind(enum.IntEnum):
    """The kind of a request."""

    WRITE = 0
    """A write or a delete."""
    READ = 1


Request = tuple[Kind, bytes]

_GOOD_REPLIES = {Kind.WRITE: b"OK", Kind.READ: b"CONTENTS "}
_SHOWN_OF_ERROR = 40
_SIGN_IN_REPLY_BYTES = 4096


@attrs.frozen(slots=True)
class SignIn:
    """How a client gets into a cluster with TLS and users."""

    tls: ssl.SSLContext
    request: bytes

    def at(self, connected: socket.socket, server: Address) -> ssl.SSLSocket:
        """Take over a blocking socket, and return it encrypted and signed in. Raises OSError."""
        encrypted = self.tls.wrap_socket(connected, server_hostname=server.host)
        try:
            encrypted.sendall(self.request)
            if not (reply := encrypted.recv(_SIGN_IN_REPLY_BYTES)).startswith(b"OK"):
                raise PermissionError(f"can't sign in: {first_word(reply, 0)}")
        except OSError:
            encrypted.close()
            raise
        return encrypted


@attrs.frozen(slots=True, kw_only=True)
class Load:
    """What clients do to a cluster."""

    servers: tuple[Address, ...]
    """The clients are spread evenly over them."""
    read_percent: int = 0
    clients: int = 64
    in_flight: int = 1
    """The requests that each client has in flight; with a rate, at most."""
    rate: float | None = None
    """The requests that become due per second. None: each client sends its next request when it gets a reply."""
    size_bytes: int = 256
    files: int = 10_000
    """The number of files. Each request chooses one at random."""
    warm_seconds: float = 0.0
    """How long the load lasts before anything is counted."""
    seconds: float = 10.0
    seed: int = 1
    sample: Path | None = None
    """Where contents come from (:func:`lab.bench.load.contents.contents`); None for random bytes."""
    once: bool = False
    """Whether clients number their writes, as `fileserver.client` does."""
    folder: str = "bench"
    """The first part of all file names."""
    sign_in: SignIn | None = None
    """None for an open cluster without TLS."""

    def at(self, servers: Sequence[Address]) -> Load:
        """Return the same load for other servers."""
        return attrs.evolve(self, servers=tuple(servers))

    def to_fill(self) -> Load:
        """Return a load that writes all files as fast as possible."""
        at_a_time = max(1, _FILL_BYTES // (self.size_bytes + 1))
        return attrs.evolve(
            self,
            read_percent=0,
            once=False,
            clients=min(_FILL_CLIENTS_MAX, at_a_time),
            in_flight=min(_FILL_IN_FLIGHT_MAX, at_a_time),
            rate=None,
            warm_seconds=0.0,
            seconds=float("inf"),
        )


def filling(load: Load) -> Iterator[Request]:
    """Return a write of every file."""
    new_contents = contents(load.size_bytes, load.seed, load.sample)
    return ((Kind.WRITE, _write(load, number, next(new_contents))) for number in range(load.files))


def prepared(load: Load) -> list[Request]:
    """Return requests to repeat, in a random order that is the same in each run."""
    random_source = random.Random(load.seed)
    new_contents = contents(load.size_bytes, load.seed, load.sample)
    wanted = max(load.files, _PREPARED_REQUESTS_MAX)
    requests: list[Request] = []
    for _ in range(max(min(_PREPARED_BYTES // (load.size_bytes + 256), wanted), _PREPARED_REQUESTS_MIN)):
        number = random_source.randrange(load.files)
        if random_source.randrange(100) < load.read_percent:
            requests.append((Kind.READ, b"read %b\r\n" % _file_name(load, number)))
        else:
            requests.append((Kind.WRITE, _write(load, number, next(new_contents))))
    return requests


def is_of(load: Load, name: bytes) -> bool:
    """Return whether the load writes a file with this name."""
    number = name.rpartition(b"/")[2]
    return number.isdigit() and int(number) < load.files and name == _file_name(load, int(number))


def _file_name(load: Load, number: int) -> bytes:
    return b"%b/%d" % (load.folder.encode(), number)


def _write(load: Load, number: int, content: bytes) -> bytes:
    return b"write %b %d\r\n%b\r\n" % (_file_name(load, number), len(content), content)


# ------------------------------------------------------------------------------------------ replies


class NotAReply(Exception):
    """What a server has sent is not a reply. The text shows it."""


def end_of_reply(data: bytes, start: int) -> int:
    """Return where the reply that begins at ``start`` ends; if it is incomplete, a position after the end of the data.

    Raises:
        NotAReply: the size of its content isn't a number.
    """
    line_end = data.find(b"\n", start)
    if line_end < 0:
        return len(data) + 1
    if not data.startswith(b"CONTENTS ", start):
        return line_end + 1
    words = data[start:line_end].split()
    if len(words) < 3 or not words[2].isdigit():
        raise NotAReply(f"not a reply: {first_word(data, start)} without a size")
    return line_end + 1 + int(words[2]) + 2


def is_good(kind: Kind, data: bytes, start: int) -> bool:
    """Return whether the reply that begins at ``start`` reports success."""
    return data.startswith(_GOOD_REPLIES[kind], start)


def first_word(data: bytes, start: int) -> str:
    """Return the first word of a reply, by which errors are counted."""
    words = data[start : start + 2 * _SHOWN_OF_ERROR].split(None, 1)
    return words[0][:_SHOWN_OF_ERROR].decode("ascii", "backslashreplace") if words else "an empty reply"
