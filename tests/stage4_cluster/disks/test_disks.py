"""Damaged, full and lost disks, and servers that don't belong to the cluster."""

from __future__ import annotations

import hashlib
import json
import shutil
import sysconfig
from pathlib import Path

import pytest
import trio

from lab.torture.preload import Controls, build_library
from raftnode.storage.log_end import LOG_END_NAME
from tests.support import ports
from tests.support.clusters import (
    QUICK_ELECTIONS,
    RARE_ELECTIONS,
    READY_SECONDS,
    Figure,
    MakeCluster,
    Mount,
    ProcessCluster,
    configuration,
    eventually,
    noise,
    run_program,
)
from tests.support.line_client import LineClient, change, connected, version_in

MIB = 1 << 20
HOUR_US = 3_600_000_000


def end_of_data(segment: Path) -> int:
    """Return where the last record of a segment ends. Zeros may follow."""
    return len(segment.read_bytes().rstrip(b"\0"))


def fingerprint(directory: Path) -> dict[str, str]:
    """Return a hash of each data file in a server's directory."""
    return {
        path.name: hashlib.sha256(path.read_bytes()).hexdigest()
        for path in sorted(directory.iterdir())
        if path.name not in {"server.log", "output", "pid", "lock"}
    }


def flip(segment: Path, position: int) -> None:
    """Flip a bit in a file."""
    with segment.open("r+b") as file:
        file.seek(position)
        (byte,) = file.read(1)
        file.seek(position)
        file.write(bytes([byte ^ 0x10]))


async def fill(cluster: ProcessCluster, count: int = 60) -> dict[str, bytes]:
    """Write files one by one. Waiting for the slower servers keeps them from saving many in one record."""
    files = {f"file-{number}": f"content {number}".encode() * 20 for number in range(count)}
    async with connected(cluster.port(await cluster.leader())) as client:
        for number, (name, content) in enumerate(files.items()):
            await client.write(name, content)
            if number % 3 == 0:
                await cluster.same_everywhere()
    return files


async def check_files(client: LineClient, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        file = await client.read(name)
        assert file is not None, name
        assert file.content == content


async def test_a_torn_last_record_is_dropped_and_sent_again(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    files = await fill(cluster)
    victim = await cluster.follower()
    await cluster.same_everywhere()
    cluster.kill(victim)
    segment = cluster.segments(victim)[-1]
    end = end_of_data(segment)
    with segment.open("r+b") as file:
        file.seek(end - 5)
        file.write(b"\x5a\xa5\x5a\xa5\x5a")
    (cluster.place(victim) / LOG_END_NAME).unlink()  # No record covers a save that a crash has interrupted.
    await cluster.start(victim)
    await cluster.same_everywhere()
    async with connected(cluster.port(victim)) as client:
        await check_files(client, files)
    assert "level=warning" in cluster.log(victim)
    assert segment.name in cluster.log(victim)
    # The log has been repaired.
    await cluster.stop(victim)
    await cluster.start(victim)
    await cluster.same_everywhere()


async def test_a_lost_directory_loses_no_acknowledged_change(make_cluster: MakeCluster) -> None:
    """Two of three servers had the change, and one of them lost its data. It must not elect a leader with the third."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    late = await cluster.follower()
    cluster.kill(late)
    keeper = await cluster.leader()
    async with connected(cluster.port(keeper)) as client:
        version = await client.write("precious", b"acknowledged")
    (lost,) = set(cluster.ids) - {late, keeper}
    cluster.kill(lost, keeper)
    shutil.rmtree(cluster.place(lost))
    cluster.launch(lost, late)
    with trio.move_on_after(2):
        leader = await cluster.leader()
        pytest.fail(f"server {leader} became the leader")

    async def is_told() -> bool:
        status = await cluster.status(late)
        return status is not None and f"server {lost} began without data" in (status["failure"] or "")

    await eventually("the status says why two of three servers are not enough", is_told)
    await cluster.start(keeper)
    await cluster.same_everywhere()
    async with connected(cluster.port(lost)) as client:
        file = await client.read("precious")
        assert file is not None
        assert (file.version, file.content) == (version, b"acknowledged")
    cluster.kill(keeper)
    await cluster.leader()


async def test_data_of_an_earlier_cluster_is_not_mixed_with_a_new_one(make_cluster: MakeCluster) -> None:
    """All servers start without data, and found a new cluster. Later, one of them gets its old disk back."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("precious", b"acknowledged")
    await cluster.same_everywhere()
    await cluster.stop(1, 2, 3)
    old_disk = cluster.place(2).rename(cluster.place(2).with_name("old-disk"))
    for server_id in (1, 3):
        shutil.rmtree(cluster.place(server_id))
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("precious", b"of another cluster")
    await cluster.same_everywhere()
    await cluster.stop(2)
    shutil.rmtree(cluster.place(2))
    old_disk.rename(cluster.place(2))
    cluster.launch(2)
    for server_id in (1, 3):
        assert await cluster.exit_status(server_id) == 1
        assert "an older cluster of this name counts this server as a member" in cluster.log(server_id)
    assert "data of another cluster" in cluster.log(2)
    cluster.kill(2)
    cluster.launch(1)
    assert await cluster.exit_status(1) == 1
    # To keep the new data, delete the marks.
    for server_id in (1, 3):
        (cluster.place(server_id) / "superseded").unlink()
    await cluster.start(1, 3)
    await cluster.same_everywhere()
    # To restore the old data, remove the new data and start all servers.
    cluster.kill(1, 3)
    for server_id in (1, 3):
        shutil.rmtree(cluster.place(server_id))
    await cluster.start()
    await cluster.same_everywhere()
    async with connected(cluster.port(3)) as client:
        await check_files(client, {"precious": b"acknowledged"})


async def test_an_empty_server_waits_for_its_cluster_even_if_the_configuration_names_no_other(
    make_cluster: MakeCluster,
) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    everyone = json.loads(cluster.config_file.read_text())
    alone = everyone | {"servers": everyone["servers"][:1]}
    cluster.config_file.write_text(json.dumps(alone))
    await cluster.start(1)
    async with connected(cluster.port(1)) as client:
        await client.write("precious", b"acknowledged")
        members = json.dumps({"voters": everyone["servers"], "learners": []}).encode()
        assert await client.ask(b"members 0 %d\r\n%b\r\n" % (len(members), members)) == b"OK\r\n"
    cluster.config_file.write_text(json.dumps(alone | {"new_cluster": False, "request_timeout": 1}))
    await cluster.start(2, 3)

    async def do_all_vote() -> bool:
        statuses = (await cluster.statuses() or {}).values()
        return [server["voter"] for status in statuses for server in status["servers"]] == [True] * 9

    await eventually("the cluster has grown", do_all_vote)
    await cluster.same_everywhere()
    await cluster.stop(1, 2, 3)
    shutil.rmtree(cluster.place(1))
    cluster.launch(1)
    status = await eventually("server 1 runs", lambda: cluster.status(1))
    assert '"new_cluster" is false' in status["failure"]
    async with connected(cluster.port(1)) as client:
        assert (await client.ask(b"write precious 4\r\nlost\r\n")).startswith(b"ERR_INTERNAL not applied")
    await cluster.start(2, 3)
    await cluster.same_everywhere()
    async with connected(cluster.port(1)) as client:
        await check_files(client, {"precious": b"acknowledged"})


async def test_a_server_with_a_damaged_log_gets_the_rest_from_the_others(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    files = await fill(cluster)
    victim = await cluster.follower()
    await cluster.stop(victim)
    segment = cluster.segments(victim)[0]
    position = end_of_data(segment) // 2
    flip(segment, position)
    await cluster.start(victim)
    await cluster.same_everywhere()
    assert f"{segment} is damaged at offset" in cluster.log(victim)
    async with connected(cluster.port(victim)) as client:
        await check_files(client, files)


async def test_a_leader_that_finds_its_log_damaged_repairs_it(make_cluster: MakeCluster) -> None:
    """It notices when it reads old entries for a follower that was down."""
    cluster = make_cluster(3, snapshot_log_bytes=4 * MIB, **RARE_ELECTIONS)
    leader = await cluster.start()
    follower = await cluster.follower()
    cluster.kill(follower)
    async with connected(cluster.port(leader)) as client:
        for number in range(50):
            await client.write(f"file-{number}", noise(number, 60_000))
    segment = cluster.segments(leader)[1]
    flip(segment, 5000)
    cluster.launch(follower)

    async def is_removed() -> bool:
        return not segment.exists()

    await eventually("the damaged segment is removed", is_removed)
    assert any(segment.name in line and "damaged" in line for line in cluster.log(leader).splitlines())
    await cluster.same_everywhere()
    assert await cluster.leader() == leader
    async with connected(cluster.port(follower)) as client:
        await check_files(client, {f"file-{number}": noise(number, 60_000) for number in range(50)})


async def test_a_server_with_a_damaged_snapshot_starts_from_the_previous_one(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, snapshot_log_bytes=64 * 1024, **QUICK_ELECTIONS)
    await cluster.start()
    files: dict[str, bytes] = {}
    victim = await cluster.follower()
    async with connected(cluster.port(victim)) as client:
        for turn in range(12):
            for number in range(10):
                name, content = f"{turn}-{number}", noise(100 * turn + number, 3000)
                files[name] = content
                await client.write(name, content)

    async def has_two() -> bool:
        return len(list(cluster.place(victim).glob("*.snap"))) == 2

    await eventually("there are two snapshots", has_two)
    await cluster.same_everywhere()
    cluster.kill(victim)
    newest = max(cluster.place(victim).glob("*.snap"))
    with newest.open("r+b") as file:
        file.seek(newest.stat().st_size // 2)
        file.write(b"damaged!")
    cluster.launch(victim)

    async def serves() -> bool:
        return await cluster.status(victim) is not None

    await eventually("the server starts from the previous snapshot", serves)
    async with connected(cluster.port(victim)) as client:
        await check_files(client, files)
    assert newest.name in cluster.log(victim)
    await cluster.same_everywhere()


# ----------------------------------------------------------------------------------------- full disk


@pytest.mark.parametrize("full", ["a majority", "all"])
async def test_full_disks(mount: Mount, make_cluster: MakeCluster, figure: Figure, full: str) -> None:
    """Changes are refused, reads work, and changes are accepted again once there is space."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    small = cluster.ids if full == "all" else cluster.ids[:2]
    for server_id in small:
        cluster.place(server_id).mkdir()
        mount(cluster.place(server_id), 6 * MIB)
    await cluster.start()
    acknowledged: dict[str, int] = {}
    last_version = 0
    async with connected(cluster.port(3)) as client:
        refusal = b""
        refusals = 0
        for number in range(200):
            reply = await client.ask(change("write", f"file-{number}", noise(number, 100_000)))
            if not reply.startswith(b"OK "):
                refusal = reply
                refusals += 1
                if refusals == 5:
                    break
                await trio.sleep(0.3 * refusals)  # The first snapshot makes the reserve smaller.
                continue
            refusals = 0
            last_version = acknowledged[f"file-{number}"] = version_in(reply)
        figure(f"disks of 6 MiB took {len(acknowledged)} files of 100,000 bytes")
        assert refusal.startswith(b"ERR_INTERNAL "), refusal
        assert b"not applied" in refusal or b"outcome unknown" in refusal
        assert 5 <= len(acknowledged) <= 60
        # Every server still answers reads.
        for server_id in cluster.ids:
            async with connected(cluster.port(server_id)) as reader:
                for name, version in acknowledged.items():
                    file = await reader.stat(name)
                    assert file is not None, (server_id, name)
                    assert file.version == version
                assert (await reader.status())["read_only"], server_id
        # Either the leader's disk was full or those of a majority, so at least one server has logged it.
        logs = {server_id: cluster.log(server_id) for server_id in small}
        logged = [line for log in logs.values() for line in log.splitlines() if "the disk is full" in line]
        assert logged
        assert all("level=warning" in line for line in logged)
        # Nothing changes after a restart.
        if full == "all":
            cluster.kill(*cluster.ids)
            await cluster.start()
            async with connected(cluster.port(1)) as reader:
                for name, version in acknowledged.items():
                    file = await reader.stat(name)
                    assert file is not None
                    assert file.version == version
                # Snapshots made at the start may have freed some space, but not enough for all of these.
                replies = [await reader.ask(change("append", "no-room", noise(turn, MIB))) for turn in range(6)]
                assert replies[-1].startswith(b"ERR_INTERNAL "), replies
        for server_id in small:
            mount(cluster.place(server_id), 200 * MIB)
    async with connected(cluster.port(3)) as client:

        async def is_accepted() -> int | None:
            reply = await client.ask(b"write room 1\r\nx\r\n")
            return version_in(reply) if reply.startswith(b"OK ") else None

        version = await eventually("changes are accepted again", is_accepted)
        assert version > last_version

        async def have_all_noticed() -> bool:
            statuses = await cluster.statuses()
            return bool(statuses) and not any(each["disk_full"] for each in statuses.values())

        # A majority suffices for a small write, but an upload also needs space on the server that receives it.
        await eventually("every server has found the free space", have_all_noticed)
        await client.write("more", bytes(MIB))
    await cluster.same_everywhere()
    cluster.kill(*cluster.ids)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        for name, version in acknowledged.items():
            file = await client.stat(name)
            assert file is not None
            assert file.version == version
    await cluster.same_everywhere()


def python_library() -> dict[str, bytes]:
    """Return the source files of Python's standard library, as text that every machine has."""
    return {path.name: path.read_bytes() for path in Path(sysconfig.get_path("stdlib")).glob("*.py")}


@pytest.mark.slow
async def test_text_takes_about_half_of_its_size_on_disk(make_cluster: MakeCluster, figure: Figure) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    files = python_library()
    async with connected(cluster.port(1)) as client:
        for name, content in files.items():
            await client.write(name, content)
    await cluster.same_everywhere()
    size_bytes = sum(map(len, files.values()))
    shares = [sum(map(end_of_data, cluster.segments(server_id))) / size_bytes for server_id in cluster.ids]
    figure(f"Python's standard library took {max(shares):.0%} of its size in the log")
    assert max(shares) < 0.6
    cluster.kill(*cluster.ids)
    await cluster.start()
    for server_id in cluster.ids:
        async with connected(cluster.port(server_id)) as client:
            await check_files(client, files)


async def test_one_full_disk_does_not_stop_the_cluster(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    cluster.place(2).mkdir()
    mount(cluster.place(2), 4 * MIB)
    await cluster.start()
    if await cluster.leader() == 2:
        # A leader with a full disk may refuse changes. No other server is guaranteed to replace it.
        await cluster.stop(2)
        await cluster.start(2)
    async with connected(cluster.port(1)) as client:
        for number in range(100):
            await client.write(f"file-{number}", noise(number, 100_000))
        mount(cluster.place(2), 200 * MIB)
    await cluster.same_everywhere()


# --------------------------------------------------------------------------------------- hanging disk


@pytest.mark.slow
@pytest.mark.parametrize("was_slow", [False, True])
async def test_a_leader_whose_disk_hangs_is_replaced(
    make_cluster: MakeCluster, tmp_path: Path, figure: Figure, *, was_slow: bool
) -> None:
    """A fast disk stops the whole server. If it was slow before, heartbeats go on, and the server has to hand over."""
    library = build_library(tmp_path)
    if library is None:
        pytest.skip("gcc isn't installed")
    cluster = make_cluster(3, request_timeout=READY_SECONDS, **RARE_ELECTIONS)
    disks = {server: Controls(library, tmp_path / f"disk-{server}") for server in cluster.ids}
    for server, disk in disks.items():
        cluster.prefix = "env", *(f"{name}={value}" for name, value in disk.environment().items())
        cluster.launch(server)
    leader = await cluster.leader()
    other = await cluster.follower()
    async with connected(cluster.port(other)) as client:
        if was_slow:
            disks[leader].set_flush_delay(20_000)

            async def is_known_to_be_slow() -> bool:
                await client.write("file", b"slow")
                status = await cluster.status(leader)
                return status is not None and status["save_us"] > 10_000

            await eventually("the leader knows that its disk is slow", is_known_to_be_slow)
        disks[leader].set_flush_delay(HOUR_US)
        begun = trio.current_time()

        async def has_another_leader() -> bool:
            await client.write("file", b"hanging")
            status = await cluster.status(other)
            return status is not None and status["leader"] not in (None, leader)

        await eventually("another server leads", has_another_leader)
        figure(f"another server led {trio.current_time() - begun:.1f} s after the leader's disk began to hang")
        if not was_slow:  # The others may have been quick, and a shorter flush isn't reported.
            await trio.sleep(RARE_ELECTIONS["election_timeout_ms"][1] / 1000)
        disks[leader].set_flush_delay(0)
        await client.write("file", b"mended")
    await cluster.same_everywhere()
    assert "its disk hangs: a flush has taken" in cluster.log(leader)


# -------------------------------------------------------------------------- servers that don't belong


async def test_a_second_server_on_the_same_directory_is_refused(five: ProcessCluster) -> None:
    done = await trio.to_thread.run_sync(run_program, "fileserver", "--config", five.config_file, "--id", 1)
    (line,) = done.stderr.splitlines()
    assert done.returncode == 2
    assert "server 1" in line
    async with connected(five.port(1)) as client:
        assert await client.write("unharmed", b"x") > 0


async def test_a_directory_of_another_server_or_cluster_is_refused(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    await cluster.stop(1)
    before = fingerprint(cluster.place(1))
    reserved = ports.reserve()
    try:
        for name, server_id in (("another", 1), ("under-test", 2)):
            config = {**configuration(reserved.first, 2), "cluster": name}
            path = tmp_path / f"{name}.json"
            path.write_text(json.dumps(config))
            place = tmp_path / f"server-{server_id}"
            if place.is_symlink():
                place.unlink()
            place.symlink_to(cluster.place(1))
            done = await trio.to_thread.run_sync(run_program, "fileserver", "--config", path, "--id", server_id)
            (line,) = done.stderr.splitlines()
            assert done.returncode == 2, line
            assert str(place) in line
    finally:
        reserved.release()
    assert fingerprint(cluster.place(1)) == before


async def start_and_erase(cluster: ProcessCluster, server_id: int) -> None:
    """Found a cluster, and leave one of its servers stopped and without data."""
    await cluster.start()
    await cluster.same_everywhere()
    await cluster.stop(server_id)
    shutil.rmtree(cluster.place(server_id))
    await cluster.leader()


async def test_a_peer_of_another_cluster_is_refused(make_cluster: MakeCluster) -> None:
    """Its messages have no effect on the cluster's term, and both sides log the reason once."""
    cluster = make_cluster(3, **RARE_ELECTIONS)
    await start_and_erase(cluster, 3)
    before = await cluster.same_everywhere()
    right = cluster.config_file.read_text()
    cluster.config_file.write_text(right.replace("under-test", "another-one"))
    try:
        cluster.launch(3)

        async def is_refused() -> bool:
            logs = [cluster.log(server_id) for server_id in (1, 2)]
            return all("another-one" in log for log in logs)

        await eventually("the servers log that they refuse it", is_refused)
        status = await eventually("the refused server answers", lambda: cluster.status(3))
        assert status["leader"] is None
        async with connected(cluster.port(1)) as client:
            for number in range(200):
                await client.write("unharmed", b"%d" % number)
        after = (await cluster.statuses((1, 2))) or {}
        assert {each["term"] for each in after.values()} == {before["term"]}
        for server_id in (1, 2):
            lines = [line for line in cluster.log(server_id).splitlines() if "another-one" in line]
            assert 1 <= len(lines) <= 2, lines
    finally:
        cluster.kill(3)
        cluster.config_file.write_text(right)
    for path in cluster.place(3).iterdir():
        path.unlink()
    await cluster.start(3)
    await cluster.same_everywhere()


async def test_servers_with_different_lists_of_servers_refuse_each_other(make_cluster: MakeCluster) -> None:
    """According to the first one's list, two servers are a majority. The other three could lack their changes."""
    cluster = make_cluster(5, **QUICK_ELECTIONS)
    await start_and_erase(cluster, 1)
    right = cluster.config_file.read_text()
    config = json.loads(right)
    cluster.config_file.write_text(json.dumps({**config, "servers": config["servers"][:3]}))
    cluster.launch(1)
    await eventually("server 1 has read its configuration", lambda: cluster.status(1))
    cluster.config_file.write_text(right)

    async def leader() -> int | None:
        statuses = await cluster.statuses((2, 3, 4, 5)) or {}
        leaders = {status["leader"] for status in statuses.values()}
        return leaders.pop() if len(leaders) == 1 else None

    assert await eventually("the others have a leader", leader) != 1
    assert "have different lists of servers" in cluster.log(1)

    async def is_told() -> bool:
        status = await cluster.status(1)
        return status is not None and "have different lists of servers" in (status["failure"] or "")

    await eventually("the status of server 1 says why it has no leader", is_told)
