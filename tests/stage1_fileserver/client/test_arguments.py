"""What callers may pass to the client, and what they are told otherwise."""

import math
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

from fileserver import client as library
from fileserver.client import Client
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("every_kind")]

NOBODY = "127.0.0.1:1"


@pytest.mark.parametrize(
    "describe",
    [
        lambda address: address,
        lambda address: [address],
        str,
        lambda address: [str(address)],
        lambda address: f"{address},{address}",
        lambda address: f" {address} {address} ",
        lambda address: iter([f"{address}, {address}", address]),
    ],
)
async def test_ways_to_name_servers(describe) -> None:
    async with scripted(Script(b"OK 7\r\n")) as (address,):
        with Client(describe(address)) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 7


@pytest.mark.parametrize("servers", [[], "", ", ", iter([])])
def test_a_client_needs_a_server(servers) -> None:
    with pytest.raises(ValueError, match="at least one server"):
        Client(servers)


@pytest.mark.parametrize(
    ("servers", "why"),
    [
        ("8080", "'8080' is not host:port"),
        (["127.0.0.1:8080", "x:y"], "'x:y' needs a port"),
        ("http://127.0.0.1:8080/", "leave out what is before and after it"),
    ],
)
def test_malformed_addresses(servers, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        Client(servers)


@pytest.mark.parametrize("servers", [8080, b"127.0.0.1:8080", ("127.0.0.1:1", 8080), [("127.0.0.1", 8080)]])
def test_servers_of_a_wrong_type(servers) -> None:
    with pytest.raises(TypeError, match="a server must be given as 'host:port' or as an Address, not as"):
        Client(servers)


@pytest.mark.parametrize(("timeout", "error"), [(None, TypeError), ("5", TypeError), (-1, ValueError)])
def test_invalid_timeouts(timeout, error: type[Exception]) -> None:
    with pytest.raises(error, match=f"timeout_seconds .* {timeout!r}"):
        Client(NOBODY, timeout_seconds=timeout)


@pytest.mark.parametrize(
    "content", ["Grüße", "Grüße".encode(), bytearray("Grüße".encode()), memoryview("Grüße".encode())]
)
async def test_content_is_bytes_or_text(content) -> None:
    script = Script(b"OK 7\r\n")
    async with scripted(script) as servers:
        with Client(servers) as client:
            await in_thread(lambda: client.write("a", content))
    assert script.requests == ["write a 7\r\nGrüße\r\n".encode()]


async def test_the_size_of_other_buffers_is_counted_in_bytes() -> None:
    script = Script(b"OK 7\r\n")
    async with scripted(script) as servers:
        with Client(servers) as client:
            await in_thread(lambda: client.write("a", memoryview(b"12345678").cast("I")))
    assert script.requests == [b"write a 8\r\n12345678\r\n"]


@pytest.mark.parametrize("seconds", [60.0, timedelta(minutes=1), timedelta(seconds=59.1)])
async def test_an_expiry_can_be_a_float_or_a_timedelta(seconds) -> None:
    script = Script(b"OK 7\r\n", b"OK 7\r\n")
    async with scripted(script) as servers:
        with Client(servers, timeout_seconds=seconds) as client:
            await in_thread(lambda: client.write("a", b"x", expires_in_seconds=seconds))
            await in_thread(lambda: client.touch("a", seconds))
    assert script.requests == [b"write a 1 60\r\nx\r\n", b"touch a 60\r\n"]


CLIENT = Client(NOBODY)


@pytest.mark.parametrize(
    ("call", "why"),
    [
        (partial(CLIENT.write, "a", None), "content must be str or bytes, not NoneType"),
        (partial(CLIENT.append, "a", 5), "content must be str or bytes, not int"),
        (partial(CLIENT.cas, "a", 0, None), "content must be str or bytes, not NoneType"),
        (partial(CLIENT.read, None), "a name must be str or bytes, not NoneType"),
        (partial(CLIENT.list, 5), "a name must be str or bytes, not int"),
        (partial(CLIENT.delete, "a", "7"), "the version must be a whole number, not '7'"),
        # Rounded down, this would mean that the file never expires.
        (partial(CLIENT.write, "a", b"", expires_in_seconds=0.5), "expires_in_seconds must be a whole number, not 0.5"),
        (partial(CLIENT.touch, "a", math.inf), "expires_in_seconds must be a whole number"),
        (partial(CLIENT.lock, "a", wait_seconds="5"), "wait_seconds must be a number or a timedelta"),
    ],
)
def test_arguments_of_a_wrong_type(call, why: str) -> None:
    with pytest.raises(TypeError, match=why):
        call()


@pytest.mark.parametrize(
    ("call", "why"),
    [
        (partial(CLIENT.delete, "a", -1), "the version is not a whole number"),
        (partial(CLIENT.cas, "a", -1, b""), "the version is not a whole number"),
        (partial(CLIENT.transaction().check, "a", -1), "the version is not a whole number"),
        (partial(CLIENT.append, "a", b"", expires_in_seconds=-1), "the exptime is not a whole number of seconds"),
        (partial(CLIENT.touch, "a", timedelta(seconds=-0.5)), "the exptime is not a whole number of seconds"),
    ],
)
def test_a_negative_number_does_not_stand_for_any(call, why: str) -> None:
    with pytest.raises(library.BadRequestError, match=why):
        call()


def test_a_name_that_is_not_text() -> None:
    """As file names on a disk can be."""
    with pytest.raises(library.BadRequestError, match="valid UTF-8"):
        CLIENT.read("\udcff")


@pytest.mark.parametrize("tls", [True, False, "ca.pem", Path("ca.pem"), {"ca": "ca.pem"}])
def test_tls_needs_files_or_a_context(tls) -> None:
    with pytest.raises(TypeError, match=r"TlsFiles\(ca="):
        Client(NOBODY, tls=tls)
