"""What the client does when a server fails: try another one, wait, or give up."""

import socket
import time
from collections.abc import Iterator
from functools import partial
from types import SimpleNamespace

import pytest

from fileserver import client as library
from fileserver.client import Client, File
from fileserver.client.core import retries
from fileserver.client.drivers import system
from fileserver.client.drivers.asynchronous import AnyioDriver
from fileserver.client.drivers.blocking import BlockingDriver
from fileserver.config import Address
from tests.support.scripted_server import HEALTHY, HastyServer, Script, SlowServer, in_thread, scripted

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("every_kind")]

NO_LEADER = b'STATUS 16\r\n{"leader": null}\r\n'
DISKS_FULL = b'STATUS 32\r\n{"leader": 1, "read_only": true}\r\n'
MEMORY_FULL = b'STATUS 34\r\n{"leader": 1, "memory_full": true}\r\n'
LARGE = bytes(64 << 20)
"""More than sockets buffer."""
WRITE = b"write a 1\r\nx\r\n"


class Clock:
    """The time of day for the client; sleeping takes none of the test's."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.pauses: list[float] = []

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.pauses.append(seconds)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()

    async def sleep(_driver, seconds):
        clock.sleep(seconds)

    monkeypatch.setattr(system, "time", SimpleNamespace(monotonic=clock.monotonic))
    for driver in (BlockingDriver, AnyioDriver):
        monkeypatch.setattr(driver, "sleep", sleep)
    return clock


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let clients ask the next server soon."""
    monkeypatch.setattr(retries, "PATIENCE_SECONDS", 0.1)


@pytest.fixture
def nobody() -> Iterator[Address]:
    """An address that refuses connections. It is bound, so that no other program gets it."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield Address("127.0.0.1", bound.getsockname()[1])


@pytest.fixture
def switched_off() -> Iterator[Address]:
    """An address that never answers attempts to connect, because its queue is full."""
    with socket.socket() as listener, socket.socket() as queued:
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        queued.connect(listener.getsockname())
        yield Address("127.0.0.1", listener.getsockname()[1])


# ------------------------------------------------------------------------------------- other servers


async def test_a_server_that_refuses_connections_is_skipped(nobody: Address) -> None:
    async with scripted(Script(b"OK 7\r\n")) as (address,):
        with Client([nobody, address]) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 7


async def test_a_server_that_is_switched_off_is_skipped(switched_off: Address) -> None:
    async with scripted(Script(b"OK 7\r\n")) as (address,):
        with Client([switched_off, switched_off, switched_off, address]) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 7


async def test_a_frozen_server_gets_no_change() -> None:
    frozen = Script(b"OK 6\r\n", statuses=[b""])
    async with scripted(frozen, Script(b"OK 7\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 7
    assert frozen.requests == []


async def test_a_server_without_a_leader_gets_no_change() -> None:
    """It could wait for a leader for longer than the client does, and the outcome would be unknown."""
    leaderless = Script(statuses=[NO_LEADER])
    nonsense, gone = Script(statuses=[b"STATUS 1\r\n{\r\n"]), Script(statuses=[None])
    async with scripted(leaderless, nonsense, gone, Script(b"OK 8\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 8
    assert leaderless.requests == nonsense.requests == gone.requests == []


async def test_a_read_is_repeated_when_the_connection_breaks() -> None:
    first, second = Script(None), Script(b"CONTENTS 3 2 0\r\nhi\r\n")
    async with scripted(first, second) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.read("a")) == File(3, 2, 0, b"hi")
    assert first.requests == second.requests == [b"read a\r\n"]


async def test_a_read_is_repeated_when_the_reply_is_incomplete() -> None:
    async with scripted(Script(b"CONTENTS 3 200 0\r\ncloses\r\n"), Script(b"STAT 3 2 0\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)


async def test_a_read_is_repeated_after_an_internal_error() -> None:
    async with scripted(Script(b"ERR_INTERNAL no leader\r\n"), Script(b"STAT 3 2 0\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)


@pytest.mark.usefixtures("impatient")
async def test_a_read_is_repeated_when_the_server_is_silent() -> None:
    async with scripted(Script(b""), Script(b"STAT 3 2 0\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)


async def test_a_redirect_is_followed() -> None:
    leader = Script(b"OK 8\r\n", b"OK\r\n")
    async with (
        scripted(leader) as (elsewhere,),
        scripted(Script(b"ERR_REDIRECT %s\r\n" % str(elsewhere).encode())) as known,
    ):
        with Client(known) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 8
            await in_thread(lambda: client.delete("a"))  # on the same connection


async def test_an_invalid_redirect_is_ignored() -> None:
    async with scripted(Script(b"ERR_REDIRECT nowhere\r\n"), Script(b"OK 8\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 8


# --------------------------------------------------------------------------------------- changes


@pytest.mark.parametrize("reply", [None, b"", b"ERR_INTERNAL outcome unknown\r\n"], ids=["broken", "silent", "unknown"])
@pytest.mark.usefixtures("impatient")
async def test_a_change_without_a_reply_is_sent_again_under_the_same_identity(reply: bytes | None) -> None:
    """So the cluster recognises it."""
    first, second = Script(reply), Script(b"OK 8\r\n")
    async with scripted(first, second) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 8
    assert first.requests == second.requests == [WRITE]
    assert first.identities == second.identities


async def test_every_change_has_an_identity_of_its_own() -> None:
    script = Script(*[b"OK 8\r\n"] * 3)
    async with scripted(script) as addresses:
        with Client(addresses) as client, Client(addresses) as other:
            for each in (client, other, client):
                await in_thread(partial(each.touch, "a", 5))
    (name, number), (other_name, other_number), last = (identity.split() for identity in script.identities)
    assert number == other_number == b"1"
    assert name != other_name
    assert last == [name, b"2"]


async def test_a_client_takes_another_name_before_the_cluster_forgets_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Even if the computer has slept, which stops the clock for timeouts."""
    script = Script(*[b"OK 8\r\n"] * 2)
    async with scripted(script) as addresses:
        with Client(addresses) as client:
            await in_thread(lambda: client.delete("a"))
            awake = time.clock_gettime
            monkeypatch.setattr(time, "clock_gettime", lambda clock: awake(clock) + 1800)
            await in_thread(lambda: client.delete("a"))
    first, second = (identity.split() for identity in script.identities)
    assert first[0] != second[0]
    assert first[1] == second[1] == b"1"


@pytest.mark.parametrize("reply", [None, b"", b"ERR_INTERNAL outcome unknown\r\n"], ids=["broken", "silent", "unknown"])
async def test_the_outcome_is_unknown_if_the_time_runs_out(reply: bytes | None) -> None:
    """Even if other servers are certain that they didn't make the change."""
    scripts = Script(reply, *[b"ERR_INTERNAL not applied: no leader\r\n"] * 100), Script(statuses=[NO_LEADER] * 100)
    async with scripted(*scripts) as addresses:
        with Client(addresses, timeout_seconds=0.5) as client, pytest.raises(library.OutcomeUnknownError):
            await in_thread(lambda: client.write("a", b"x"))


async def test_the_outcome_is_unknown_if_a_repetition_is_denied() -> None:
    """The first attempt may have been made before the token was replaced."""
    first, second = Script(None), Script(b"ERR_DENIED sign in first\r\n")
    async with scripted(first, second) as addresses:
        with Client(addresses) as client, pytest.raises(library.OutcomeUnknownError, match="repetition was refused"):
            await in_thread(lambda: client.write("a", b"x"))
    assert first.requests == second.requests == [WRITE]


async def test_nothing_is_unknown_if_every_server_has_refused_a_change() -> None:
    script = Script(*[b"ERR_INTERNAL not applied: no leader\r\n"] * 100)
    async with scripted(script) as addresses:
        with Client(addresses, timeout_seconds=0.5) as client, pytest.raises(library.NotAppliedError):
            await in_thread(lambda: client.write("a", b"x"))


async def test_a_change_is_repeated_if_it_was_not_applied() -> None:
    first = Script(b"ERR_INTERNAL no leader, not applied\r\n")
    async with scripted(first, Script(b"OK 8\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 8


async def test_a_change_that_is_refused_while_it_is_being_sent() -> None:
    async with scripted(HastyServer(b"ERR_CMD_ERR content is too large\r\n")) as addresses:
        with Client(addresses) as client, pytest.raises(library.BadRequestError, match="too large"):
            await in_thread(lambda: client.append("a", LARGE))


@pytest.mark.parametrize("reply", [b"", b"ERR_BUSY 0 later\r\n"])
async def test_a_change_that_was_not_sent_completely_is_repeated(reply: bytes) -> None:
    async with scripted(HastyServer(reply), HastyServer(b"ERR_CMD_ERR enough\r\n")) as addresses:
        with Client(addresses) as client, pytest.raises(library.BadRequestError, match="enough"):
            await in_thread(lambda: client.append("a", LARGE))


async def test_a_change_that_succeeds_before_it_was_sent_completely() -> None:
    async with scripted(HastyServer(b"OK 8\r\n")) as addresses:
        with Client(addresses) as client, pytest.raises(library.ProtocolError, match="before it had the whole request"):
            await in_thread(lambda: client.append("a", LARGE))


# ---------------------------------------------------------------------------------- waiting, giving up


async def test_a_busy_server_is_asked_again_after_the_time_it_names(clock: Clock) -> None:
    script = Script(b"ERR_BUSY 3 too many requests\r\n", b"OK 8\r\n")
    async with scripted(script) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 8
    assert clock.pauses == [3]


async def test_other_servers_are_asked_instead_of_a_busy_one(clock: Clock) -> None:
    async with scripted(Script(b"ERR_BUSY 3 too many connections\r\n"), Script(b"OK 8\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 8
    assert clock.pauses == [0]


async def test_the_port_of_another_program_is_given_up_early(clock: Clock) -> None:
    async with scripted(Script(statuses=[b"HTTP/1.1 400 Bad Request\r\n"] * 100)) as addresses:
        with Client(addresses) as client, pytest.raises(library.NotAppliedError, match="isn't the client port"):
            await in_thread(lambda: client.write("a", b"x"))
    assert sum(clock.pauses) < 3


async def test_a_slow_cluster_gets_each_change_once(impatient: None) -> None:
    """When a client has noticed how slow it is; otherwise every repetition would make the cluster slower."""
    slow = SlowServer(0.3)
    async with scripted(slow, slow) as addresses:
        with Client(addresses) as client:
            for _ in range(5):
                assert await in_thread(lambda: client.write("a", b"x")) == 8
    assert len(slow.identities) == 6


@pytest.mark.usefixtures("impatient")
async def test_a_long_list_is_awaited() -> None:
    """Asking for it again would take twice as long."""
    slow = SlowServer(0.5, b"LIST 0\r\n\r\n")
    async with scripted(slow) as addresses:
        with Client(addresses) as client:
            assert await in_thread(client.list) == ()
    assert slow.requests == [b"list\r\n"]


@pytest.mark.usefixtures("impatient")
async def test_a_server_is_checked_before_a_long_request() -> None:
    """Even if it has just replied, because the client will be patient then."""
    frozen_soon = Script(b"STAT 3 2 0\r\n", statuses=[HEALTHY, b""])
    async with scripted(frozen_soon, Script(b"LIST 0\r\n\r\n")) as addresses:
        with Client(addresses) as client:
            await in_thread(lambda: client.stat("a"))
            assert await in_thread(client.list) == ()
    assert frozen_soon.requests == [b"stat a\r\n"]


async def test_a_server_that_is_busy_for_too_long() -> None:
    async with scripted(Script(b"ERR_BUSY 60 too many requests\r\n")) as addresses:
        with Client(addresses) as client, pytest.raises(library.NotAppliedError, match="busy: 60 too many requests"):
            await in_thread(lambda: client.write("a", b"x"))


async def test_pauses_grow_from_round_to_round(clock: Clock) -> None:
    async with scripted(*(Script(statuses=[NO_LEADER] * 100) for _ in range(3))) as addresses:
        with Client(addresses) as client, pytest.raises(library.NotAppliedError, match="no leader is known"):
            await in_thread(lambda: client.write("a", b"x"))
    rounds = clock.pauses[2::3]
    assert sum(clock.pauses) == sum(rounds)  # none within a round
    assert 0 < rounds[0] <= 0.05 <= rounds[2] <= 0.2
    assert 0.5 <= rounds[-1] <= 1
    assert 18 <= sum(rounds) <= 20


@pytest.mark.parametrize("size", [1, 3 << 20])
@pytest.mark.parametrize(("status", "why"), [(DISKS_FULL, "disks are full"), (MEMORY_FULL, "memory is nearly full")])
async def test_servers_without_space_are_given_up_early(clock: Clock, status: bytes, why: str, size: int) -> None:
    script = Script(statuses=[status] * 100)
    async with scripted(script) as addresses:
        with Client(addresses) as client, pytest.raises(library.NotAppliedError, match=why):
            await in_thread(lambda: client.write("a", bytes(size)))
    assert script.requests == []  # large content isn't sent in vain
    assert 5 <= sum(clock.pauses) <= 7


async def test_servers_get_a_change_when_they_have_space_again(clock: Clock) -> None:
    first = Script(b"OK 8\r\n", statuses=[DISKS_FULL, HEALTHY])
    second = Script(b"ERR_INTERNAL not applied: no room\r\n")
    async with scripted(first, second) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 8
    assert first.requests == second.requests == [WRITE]
    assert len(clock.pauses) == 2


async def test_files_can_be_deleted_when_memory_is_full() -> None:
    async with scripted(Script(b"OK\r\n", statuses=[MEMORY_FULL])) as addresses:
        with Client(addresses) as client:
            await in_thread(lambda: client.delete("a"))


async def test_files_can_be_read_when_disks_are_full() -> None:
    async with scripted(Script(b"STAT 3 2 0\r\n", statuses=[DISKS_FULL])) as addresses:
        with Client(addresses) as client:
            assert (await in_thread(lambda: client.stat("a"))).version == 3


async def test_unreachable_servers_are_given_up_early(nobody: Address) -> None:
    started_at = time.monotonic()
    with Client([nobody] * 3, timeout_seconds=60) as client, pytest.raises(library.UnreachableError) as caught:
        await in_thread(lambda: client.write("a", b"x"))
    assert str(caught.value) == f"no server answers at {nobody}, {nobody.port}, {nobody.port} (Connection refused)"
    assert time.monotonic() - started_at < 30


@pytest.mark.linux("several loopback addresses")
async def test_a_client_that_is_connected_to_itself_has_reached_no_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens if the system gives a client the port of the server that is down."""
    host = "127.0.0.77"  # No other program gets a port of this address by chance.
    with socket.create_server((host, 0)) as gone:
        port = gone.getsockname()[1]
    connect = socket.create_connection
    monkeypatch.setattr(
        socket, "create_connection", lambda address, timeout: connect(address, timeout, source_address=address)
    )
    with Client([Address(host, port)]) as client, pytest.raises(library.UnreachableError, match="refused"):
        await in_thread(lambda: client.write("a", b"x"))
    socket.create_server((host, port)).close()


async def test_a_very_long_timeout() -> None:
    async with scripted(Script(b"OK 7\r\n")) as addresses:
        with Client(addresses, timeout_seconds=1e10) as client:
            assert await in_thread(lambda: client.write("a", b"x")) == 7


UPGRADING = b"ERR_CMD_ERR:upgrading this needs cluster version 2, and the cluster uses 1: try again\r\n"
NEEDS_UPGRADE = b"ERR_CMD_ERR:needs_upgrade start server 3 with release 0.3.0 or later\r\n"


@pytest.mark.parametrize("refusals", [[UPGRADING], [b"ERR_INTERNAL outcome unknown: no leader\r\n", NEEDS_UPGRADE]])
async def test_a_server_that_is_behind_the_upgrade_is_asked_again(clock: Clock, refusals: list[bytes]) -> None:
    async with scripted(Script(*refusals, b"OK 8\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.truncate("a", 0)) == 8


@pytest.mark.parametrize("code", [b"", b":of_a_later_release"])
async def test_a_refusal_without_a_known_code_does_not_settle_an_earlier_attempt(clock: Clock, code: bytes) -> None:
    async with scripted(Script(None, *[b"ERR_CMD_ERR%b no\r\n" % code] * 100)) as addresses:
        with Client(addresses) as client, pytest.raises(library.OutcomeUnknownError):
            await in_thread(lambda: client.write("a", b"abc"))


@pytest.mark.parametrize("code", [b":content_too_large", b""])
async def test_a_lower_limit_does_not_settle_an_attempt_through_another_server(clock: Clock, code: bytes) -> None:
    replies = b"ERR_INTERNAL outcome unknown: no leader\r\n", b"ERR_CMD_ERR%b too large\r\n" % code
    async with scripted(Script(*replies, b"OK 8\r\n")) as addresses:
        with Client(addresses) as client:
            assert await in_thread(lambda: client.write("a", b"abc")) == 8


async def test_a_lost_reply_does_not_delay_the_refusal_of_content_over_the_limit(clock: Clock) -> None:
    status = b'STATUS 34\r\n{"leader": 1, "max_file_bytes": 2}\r\n'
    script = Script(None, b"ERR_CMD_ERR content is larger than 2 bytes\r\n", statuses=[status] * 2)
    async with scripted(script) as addresses:
        with Client(addresses) as client, pytest.raises(library.BadRequestError, match="larger than 2"):
            await in_thread(lambda: client.write("a", b"abc"))
    assert len(script.requests) == 2


async def test_a_change_that_needs_an_upgrade_is_refused_at_once(clock: Clock) -> None:
    async with scripted(Script(NEEDS_UPGRADE)) as addresses:
        with Client(addresses) as client, pytest.raises(library.BadRequestError, match="start server 3"):
            await in_thread(lambda: client.truncate("a", 0))
