"""Killed and paused servers: no acknowledged change is lost, and clients of other servers notice only a pause."""

from __future__ import annotations

from contextlib import AsyncExitStack

import pytest
import trio
import trio.testing

from tests.support.clusters import QUICK_ELECTIONS, RARE_ELECTIONS, Figure, MakeCluster, ProcessCluster, eventually
from tests.support.effort import effort
from tests.support.line_client import LineClient, change, connected, version_in

UNANSWERED_SECONDS = 0.7
"""A request without a reply for this long is considered to be waiting. Commits take half of that at most."""
DEFAULT_TIMEOUT_SECONDS = 15
STATUS_SECONDS = 10
"""Long enough for a status on a busy machine, and shorter than the request timeout."""


async def write_some(cluster: ProcessCluster, server_id: int, prefix: str, count: int = 20) -> dict[str, bytes]:
    """Write files through one server, and return them."""
    files = {f"{prefix}/{number}": f"{prefix} {number}".encode() for number in range(count)}
    async with connected(cluster.port(server_id)) as client:
        await client.send(b"".join(change("write", name, content) for name, content in files.items()))
        for reply in await client.replies(count):
            version_in(reply)
    return files


async def check_files(cluster: ProcessCluster, files: dict[str, bytes]) -> None:
    """Check that every running server returns these files."""
    for server_id in cluster.running:
        async with connected(cluster.port(server_id)) as client:
            await client.send(b"".join(b"read %b\r\n" % name.encode() for name in files))
            for name, content in files.items():
                reply = await client.reply()
                assert reply.endswith(b" 0\r\n%b\r\n" % content), f"server {server_id}, {name}: {reply!r}"


async def test_a_killed_follower_catches_up(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(5, **RARE_ELECTIONS)
    await cluster.start()
    follower = await cluster.follower()
    term = (await cluster.same_everywhere())["term"]
    files = await write_some(cluster, follower, "before-follower")
    cluster.kill(follower)
    leader = await cluster.leader()
    files |= await write_some(cluster, leader, "without-follower")
    await check_files(cluster, files)
    await cluster.start(follower)
    await check_files(cluster, files)
    assert (await cluster.same_everywhere())["term"] == term, "the leader has stayed"


@pytest.mark.core
async def test_killed_leaders_are_replaced(five: ProcessCluster, figure: Figure) -> None:
    """A client of another server only has to wait. ``bin/bench suite --only failover`` has the limit for how long."""
    files: dict[str, bytes] = {}
    took_seconds = []
    for turn in range(effort(2, thorough=3)):
        leader = await five.leader()
        survivor = next(server_id for server_id in five.ids if server_id != leader)
        files |= await write_some(five, leader, f"turn-{turn}")
        async with connected(five.port(survivor)) as client:
            await client.write(f"turn-{turn}/last", b"last")
            five.kill(leader)
            killed_at = trio.current_time()
            await client.write(f"turn-{turn}/next", b"next")
            took_seconds.append(trio.current_time() - killed_at)
        await check_files(five, files)
        await five.start(leader)
    await five.same_everywhere()
    await check_files(five, files)
    figure(f"writes continued {', '.join(f'{each:.2f}' for each in took_seconds)} s after the leader was killed")


@pytest.mark.core
async def test_two_of_five_are_killed_at_once(five: ProcessCluster) -> None:
    """First the leader and a follower, then two followers. Writes through a third server succeed all the time."""
    acknowledged: dict[str, bytes] = {}
    for with_leader in (True, False):
        leader = await five.leader()
        followers = [server_id for server_id in five.ids if server_id != leader]
        pair = (leader, followers[0]) if with_leader else (followers[0], followers[1])
        survivors = [server_id for server_id in five.ids if server_id not in pair]
        async with connected(five.port(survivors[0])) as client:
            for number in range(30):
                if number == 15:
                    five.kill(*pair)
                name = f"pair-{pair[0]}{pair[1]}/{number}"
                await client.write(name, name.encode())
                acknowledged[name] = name.encode()
        await five.start(*pair)
    await check_files(five, acknowledged)
    await five.same_everywhere()


@pytest.mark.core
async def test_a_paused_leader_returns_nothing_outdated_when_it_continues(five: ProcessCluster) -> None:
    """It still believes that it leads, but must not answer reads from its old state."""
    leader = await five.leader()
    other = await five.follower()
    async with AsyncExitStack() as stack:
        paused = await stack.enter_async_context(connected(five.port(leader)))
        running = await stack.enter_async_context(connected(five.port(other)))
        await running.write("asleep", b"old")
        assert (await paused.read("asleep")) is not None
        five.pause(leader)
        # The paused server finds these requests in its socket when it continues.
        await paused.send(b"read asleep\r\n" + change("append", "asleep", b"+"))
        version = await running.write("asleep", b"new")
        five.resume(leader)
        assert await paused.reply() == b"CONTENTS %d 3 0\r\nnew\r\n" % version
        assert version_in(await paused.reply()) == version + 1
        file = await running.read("asleep")
        assert file is not None
        assert file.content == b"new+"
    await five.same_everywhere()


async def test_requests_wait_for_a_majority(five: ProcessCluster) -> None:
    for kept_leader in (False, True):
        leader = await five.leader()
        followers = [server_id for server_id in five.ids if server_id != leader]
        lost = followers[:3] if kept_leader else [leader, *followers[:2]]
        asked = leader if kept_leader else followers[3]
        five.kill(*lost)
        name = f"majority-{kept_leader}"
        async with connected(five.port(asked)) as writer, connected(five.port(asked)) as reader:
            await writer.send(change("write", name, b"patience"))
            await reader.send(b"read before\r\n")
            for client in (writer, reader):
                with trio.move_on_after(UNANSWERED_SECONDS) as scope:
                    await client.reply()
                assert scope.cancelled_caught, "no reply is safe without a majority"
            async with connected(five.port(asked)) as observer:
                with trio.fail_after(STATUS_SECONDS):
                    assert (await observer.status())["id"] == asked
            five.launch(lost[0])
            version = version_in(await writer.reply())
            assert await reader.reply() == b"ERR_FILE_NOT_FOUND\r\n"
            file = await reader.read(name)
            assert file is not None
            assert (file.version, file.content) == (version, b"patience")
        await five.mend()
    await five.same_everywhere()


async def test_without_a_majority_requests_fail_after_the_request_timeout(make_cluster: MakeCluster) -> None:
    """The error says that the change was not applied, or that its outcome is unknown. That must be true later, too."""
    cluster = make_cluster(3, request_timeout=1.5, **QUICK_ELECTIONS)
    leader = await cluster.start()
    followers = [server_id for server_id in cluster.ids if server_id != leader]
    async with AsyncExitStack() as stack:
        clients = {
            server_id: await stack.enter_async_context(connected(cluster.port(server_id))) for server_id in cluster.ids
        }
        last_version = await clients[leader].write("before", b"x")

        async def fails(client: LineClient, request: bytes) -> bytes:
            started_at = trio.current_time()
            reply = await client.ask(request)
            took_seconds = trio.current_time() - started_at
            assert reply.startswith(b"ERR_INTERNAL "), reply
            assert 1.4 <= took_seconds < DEFAULT_TIMEOUT_SECONDS, "the configured timeout applies"
            return reply

        # First at a leader without followers, then at a follower without the others.
        cluster.kill(*followers)
        reply = await fails(clients[leader], change("append", "at-leader", b"+"))
        assert b"outcome unknown" in reply or b"not applied" in reply
        is_unknown = b"outcome unknown" in reply
        reply = await fails(clients[leader], b"read before\r\n")
        await cluster.start(*followers)

        async def outcome_is_as_reported() -> bool:
            file = await clients[leader].read("at-leader")
            return is_unknown or file is None

        assert await outcome_is_as_reported(), "a change that was reported as not applied must never be applied"
        version = await clients[leader].write("after", b"x")
        assert version - last_version in (1, 2)
        file = await clients[leader].read("at-leader")
        # A change with an unknown outcome may be applied at any time, even after that write, but only once.
        assert file is None or file.size_bytes == 1
        assert (version - last_version == 2) == (file is not None and file.version < version)

    leader = await cluster.leader()
    asked = next(server_id for server_id in cluster.ids if server_id != leader)
    async with connected(cluster.port(asked)) as client:
        last_version = await client.write("before", b"y")
        cluster.kill(*(server_id for server_id in cluster.ids if server_id != asked))
        reply = await fails(client, change("append", "at-follower", b"+"))
        is_unknown = b"outcome unknown" in reply
        assert is_unknown or b"not applied" in reply
        await cluster.mend()
        file = await client.read("at-follower")
        assert is_unknown or file is None
        applied = 0 if file is None else file.size_bytes
        assert applied <= 1
        assert await client.write("after", b"y") == last_version + 1 + applied
    await cluster.same_everywhere()


async def test_changes_go_on_after_many_have_run_out_of_time(make_cluster: MakeCluster) -> None:
    """Requests that timed out must not block later ones once there is a majority again."""
    cluster = make_cluster(3, request_timeout=1.0, **QUICK_ELECTIONS)
    asked = await cluster.start()
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connected(cluster.port(asked))) for _ in range(6)]
        cluster.kill(*(server_id for server_id in cluster.ids if server_id != asked))

        async def times_out(number: int) -> None:
            for attempt in range(2):
                reply = await clients[number].ask(change("append", f"file-{number}", b"%d" % attempt))
                assert reply.startswith(b"ERR_INTERNAL "), reply

        async with trio.open_nursery() as nursery:
            for number in range(len(clients)):
                nursery.start_soon(times_out, number)
                await trio.testing.wait_all_tasks_blocked()
        await cluster.mend()
        for number, client in enumerate(clients):
            await client.write(f"after-{number}", b"x")
    await cluster.same_everywhere()


async def test_large_files_fail_without_a_majority(make_cluster: MakeCluster) -> None:
    """They must not block later ones."""
    cluster = make_cluster(3, request_timeout=1.5, **QUICK_ELECTIONS)
    asked = await cluster.start()
    async with connected(cluster.port(asked)) as client:
        cluster.kill(*(server_id for server_id in cluster.ids if server_id != asked))
        outcomes = {}
        for size_bytes in (300_000, 5_000_000):
            reply = await client.ask(change("write", f"big-{size_bytes}", bytes(size_bytes)))
            assert reply.startswith(b"ERR_INTERNAL "), reply
            assert b"outcome unknown" in reply or b"not applied" in reply
            outcomes[f"big-{size_bytes}"] = reply
        await cluster.mend()
        for name, reply in outcomes.items():
            file = await client.read(name)
            assert file is None or (
                b"outcome unknown" in reply and file.content == bytes(int(name.removeprefix("big-")))
            )
        await client.write("big", b"\1" * 5_000_000)
        file = await client.read("big")
        assert file is not None
        assert file.content == b"\1" * 5_000_000
    await cluster.same_everywhere()


async def test_a_server_without_a_majority_can_be_stopped(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    leader = await cluster.start()
    cluster.kill(*(server_id for server_id in cluster.ids if server_id != leader))
    async with connected(cluster.port(leader)) as client:
        await client.send(change("write", "pending", b"x"))
        cluster.ask_to_stop(leader)
        assert await cluster.exit_status(leader) == 0
        reply = await client.reply()
        assert reply == b"" or reply.startswith(b"ERR_INTERNAL "), reply


@pytest.mark.core
async def test_all_are_killed_at_once_and_started_again(five: ProcessCluster) -> None:
    """Twice, with changes in progress. No acknowledged change is lost, and no version is skipped."""
    for turn in range(2):
        await five.leader()
        acknowledged: dict[str, int] = {}
        interrupted = 0

        async def keep_writing(server_id: int, turn: int = turn, found: dict[str, int] = acknowledged) -> None:
            nonlocal interrupted
            async with connected(five.port(server_id)) as client:
                for number in range(100_000):
                    name = f"power-cut-{turn}/{server_id}-{number}"
                    try:
                        reply = await client.ask(change("write", name, name.encode()))
                    except (OSError, trio.BrokenResourceError):
                        reply = b""
                    if not reply:
                        interrupted += 1
                        return
                    found[name] = version_in(reply)

        async with trio.open_nursery() as nursery:
            for server_id in five.ids:
                nursery.start_soon(keep_writing, server_id)

            async def enough(found: dict[str, int] = acknowledged) -> bool:
                return len(found) >= 300

            await eventually("300 writes are acknowledged", enough)
            five.kill(*five.ids)
        assert interrupted == 5
        await five.start()
        async with connected(five.port(1)) as client:
            listed = await client.list(f"power-cut-{turn}/")
            assert all(listed[name].version == version for name, version in acknowledged.items())
            # The five interrupted changes may or may not have been made.
            assert 0 <= len(listed) - len(acknowledged) <= 5
            versions = sorted(file.version for file in listed.values())
            assert versions == list(range(versions[0], versions[0] + len(listed))), "no gap and no repeat"
            assert await client.write("after-power-cut", b"") == versions[-1] + 1
        await five.same_everywhere()
