"""Names with several addresses, and ports that something else uses."""

import errno
import os
import socket
from collections.abc import Iterator
from threading import Timer

import pytest

from raftnode.network.sockets import listening
from raftnode.network.sockets.listening import open_sockets, overlap

MISSING = (socket.AF_INET6, ("2001:db8::1", 0, 0, 0))
"""An address that isn't this machine's, as ::1 isn't while IPv6 is off."""


@pytest.mark.parametrize(
    ("one", "other", "do_overlap"),
    [
        (("127.0.0.1", 80), ("127.0.0.1", 80), True),
        (("127.0.0.1", 80), ("127.0.0.1", 81), False),
        (("127.0.0.1", 80), ("127.0.0.2", 80), False),
        (("127.0.0.1", 80), ("0.0.0.0", 80), True),
        (("::1", 80, 0, 0), ("::", 80, 0, 0), True),
        (("::1", 80, 0, 0), ("::2", 80, 0, 0), False),
        (("127.0.0.1", 80), ("::", 80, 0, 0), False),
    ],
)
def test_overlapping_addresses(one: tuple[str | int, ...], other: tuple[str | int, ...], do_overlap: bool) -> None:
    assert (overlap(one, other), overlap(other, one)) == (do_overlap, do_overlap)


def addresses_are(patch: pytest.MonkeyPatch, *found: tuple[int, tuple[object, ...]]) -> None:
    """Let every name have these addresses."""

    def look_up(_host: str, port: int, **_: object) -> list[tuple[object, ...]]:
        return [(family, socket.SOCK_STREAM, 6, "", (host, port, *rest)) for family, (host, _, *rest) in found]

    patch.setattr(socket, "getaddrinfo", look_up)


def local(host: str) -> tuple[int, tuple[object, ...]]:
    return socket.AF_INET, (host, 0)


@pytest.mark.linux("several loopback addresses")
def test_addresses_that_are_repeated_or_missing_are_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    addresses_are(monkeypatch, MISSING, local("127.0.0.1"), local("127.0.0.1"), local("127.0.0.2"))
    sockets = open_sockets("name", 0, backlog=1)
    assert [each.getsockname()[0] for each in sockets] == ["127.0.0.1", "127.0.0.2"]
    for each in sockets:
        each.close()


def test_a_name_without_a_working_address_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    addresses_are(monkeypatch, MISSING)
    with pytest.raises(OSError, match="assign requested address"):
        open_sockets("name", 0, backlog=1)


def test_the_address_that_is_not_missing_decides_about_the_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_socket: socket.socket, where: tuple[object, ...]) -> None:
        error = errno.EADDRNOTAVAIL if where[0] == MISSING[1][0] else errno.EACCES
        raise OSError(error, os.strerror(error))

    monkeypatch.setattr(socket.socket, "bind", refuse)
    for found in ((MISSING, local("127.0.0.1")), (local("127.0.0.1"), MISSING)):
        addresses_are(monkeypatch, *found)
        with pytest.raises(PermissionError):
            open_sockets("name", 80, backlog=1)


@pytest.mark.linux("several loopback addresses")
def test_a_port_in_use_on_one_of_the_addresses_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise some clients would reach the other program."""
    with socket.create_server(("127.0.0.2", 0)) as other:
        port = other.getsockname()[1]
        addresses_are(monkeypatch, local("127.0.0.1"), local("127.0.0.2"))
        with pytest.raises(OSError, match=f"port {port} is in use$"):
            open_sockets("name", port, backlog=1)


@pytest.fixture
def outgoing() -> Iterator[socket.socket]:
    """An outgoing connection from a port that no other connection shares."""
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname(), source_address=("127.0.0.1", 0)) as connection,
    ):
        # Close it without TIME_WAIT, in which it would keep its port for a minute.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        yield connection


@pytest.mark.linux("/proc")
def test_an_outgoing_connection_is_waited_for(outgoing: socket.socket) -> None:
    port = outgoing.getsockname()[1]
    closing = Timer(0.2, outgoing.close)
    closing.start()
    (listener,) = open_sockets("127.0.0.1", port, backlog=1)
    listener.close()
    closing.join()


@pytest.mark.linux("/proc")
def test_an_outgoing_connection_that_stays_is_explained(
    outgoing: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listening, "RETRY_SECONDS", 0.1)
    with pytest.raises(OSError, match=r"in use by an outgoing connection: .* below 32768") as caught:
        open_sockets("127.0.0.1", outgoing.getsockname()[1], backlog=1)
    assert caught.value.errno == errno.EADDRINUSE
