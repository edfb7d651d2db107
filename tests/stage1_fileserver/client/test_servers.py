"""Which servers the client connects to, and how it finds their addresses."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress

import pytest

from fileserver import client as library
from fileserver.client import Address, Client, File
from fileserver.client.core import retries
from fileserver.client.drivers import lookups
from tests.support.scripted_server import Script, in_thread, scripted

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("every_kind")]

FOUND = b"STAT 3 2 0\r\n"


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let clients ask the next server soon."""
    monkeypatch.setattr(retries, "PATIENCE_SECONDS", 0.2)


class Frozen:
    """A server at 127.0.0.1 that accepts connections and never replies."""

    def __init__(self, listener: socket.socket) -> None:
        self.address = Address("127.0.0.1", listener.getsockname()[1])
        self._listener = listener
        self._listener.setblocking(False)

    def connections(self) -> int:
        """Count the connections since the last call."""
        count = 0
        with suppress(BlockingIOError):
            while True:
                self._listener.accept()[0].close()
                count += 1
        return count


@pytest.fixture
def frozen() -> Iterator[Frozen]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield Frozen(listener)


Hosts = dict[str, Callable[[], list[str]]]


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> Hosts:
    """The names that can be looked up, each with a function that returns its IP addresses."""
    names: Hosts = {}
    look_up = socket.getaddrinfo

    def getaddrinfo(host: str, port: int | None, *rest: int, **options: int):
        if host not in names:
            return look_up(host, port, *rest, **options)
        return [place for each in names[host]() for place in look_up(each, port, *rest, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return names


def no_address() -> list[str]:
    raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")


@pytest.fixture
def silent_dns_server(hosts: Hosts) -> Iterator[None]:
    """The lookup of lost.example takes as long as the test."""
    is_over = threading.Event()

    def wait() -> list[str]:
        is_over.wait()
        return no_address()

    hosts["lost.example"] = wait
    yield
    is_over.set()


@pytest.mark.linux("several loopback addresses")
async def test_a_name_can_stand_for_several_servers(hosts: Hosts, frozen: Frozen) -> None:
    """If one of them fails, the next connection leads to another."""
    port = frozen.address.port
    hosts["all.example"] = lambda: ["127.0.0.1", "127.0.0.2"]
    async with scripted(Script(*[FOUND] * 2), host="127.0.0.2", port=port):
        with Client(f"all.example:{port}") as client:
            for expected_connections in (1, 0):
                assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)
                assert frozen.connections() == expected_connections
                client.close()


@pytest.mark.usefixtures("silent_dns_server")
async def test_a_silent_dns_server_does_not_hide_other_servers() -> None:
    async with scripted(Script(FOUND)) as (address,):
        with Client([Address("lost.example", 1), address]) as client:
            assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)


async def test_a_slow_lookup_is_awaited_if_there_is_no_other_server(hosts: Hosts) -> None:
    """For longer than the client is patient with a server."""
    hosts["slow.example"] = lambda: time.sleep(0.5) or ["127.0.0.1"]
    async with scripted(Script(FOUND)) as (address,):
        with Client(Address("slow.example", address.port)) as client:
            assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)


@pytest.mark.usefixtures("silent_dns_server")
async def test_the_timeout_includes_lookups() -> None:
    client = Client("lost.example:1", timeout_seconds=0.5)
    with pytest.raises(library.UnreachableError, match=r"lost\.example:1 \(the lookup of lost\.example takes too"):
        await in_thread(lambda: client.stat("a"))


async def test_a_name_without_an_address(hosts: Hosts) -> None:
    hosts["lost.example"] = no_address
    client = Client("lost.example:1", timeout_seconds=0.5)
    with pytest.raises(library.UnreachableError, match="Temporary failure in name resolution"):
        await in_thread(lambda: client.stat("a"))


async def test_known_addresses_are_used_while_dns_servers_fail(hosts: Hosts, monkeypatch: pytest.MonkeyPatch) -> None:
    hosts["server.example"] = lambda: ["127.0.0.1"]
    async with scripted(Script(*[FOUND] * 2)) as (address,):
        with Client(Address("server.example", address.port)) as client:
            assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)
            hosts["server.example"] = no_address
            monkeypatch.setattr(lookups, "FRESH_SECONDS", 0)
            client.close()
            assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)


async def test_servers_take_turns() -> None:
    """So the connections of many threads are spread over all of them."""
    scripts = [Script(FOUND), Script(FOUND), Script(FOUND)]
    async with scripted(*scripts) as servers:
        with Client(servers) as client:
            for _ in servers:
                await in_thread(lambda: client.stat("a"))
                client.close()
    assert [len(script.requests) for script in scripts] == [1, 1, 1]


async def test_a_server_that_failed_is_avoided(frozen: Frozen) -> None:
    async with scripted(Script(*[FOUND] * 4)) as (address,):
        with Client([frozen.address, address]) as client:
            for expected_connections in (1, 0, 0, 0):
                await in_thread(lambda: client.stat("a"))
                assert frozen.connections() == expected_connections
                client.close()


@pytest.mark.linux("several loopback addresses")
@pytest.mark.parametrize("count", [1, 8])
async def test_silent_and_closed_addresses_do_not_hide_a_working_one(hosts: Hosts, count: int) -> None:
    silent = [f"127.0.1.{number + 1}" for number in range(count)]
    hosts["server.example"] = lambda: ["127.0.2.1", *silent, "127.0.0.1"]
    async with scripted(Script(FOUND)) as (address,):
        with ExitStack() as stack:
            stack.enter_context(socket.socket()).bind(("127.0.2.1", address.port))
            for host in silent:  # A listener with a full queue ignores new connections.
                stack.enter_context(socket.create_server((host, address.port), backlog=0))
                stack.enter_context(socket.create_connection((host, address.port)))
            with Client(Address("server.example", address.port), retry=False, timeout_seconds=4) as client:
                assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)
            hosts["server.example"] = lambda: ["127.0.2.1", *silent]
            client = Client(Address("server.example", address.port), timeout_seconds=0.2)
            with pytest.raises(library.UnreachableError):
                await in_thread(lambda: client.stat("a"))
