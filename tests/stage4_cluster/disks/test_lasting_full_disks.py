"""Disks that stay full, on real file systems."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TypeAlias

import pytest
import trio

from fileserver.client import Client, ClientError, NotAppliedError
from fileserver.server.directory import state_files
from tests.support.clusters import RARE_ELECTIONS, MakeCluster, Mount, ProcessCluster, eventually, noise, run_program
from tests.support.disks.ext4 import mounted_ext4
from tests.support.s3_clients import s3_client

MIB = 1 << 20
DISK_BYTES = 16 * MIB
TURNOVERS = 10
UPLOAD_BYTES = 300_000
LONG_FOLDERS = 50
FLOOD_BATCHES = 200
SPACE_CHECKS = 20
SPACE_CHECK_SECONDS = 0.01

MountDisk: TypeAlias = Callable[[Path], None]

pytestmark = pytest.mark.slow


@pytest.fixture(params=["tmpfs", "ext4"])
def mount_disk(request: pytest.FixtureRequest, mount: Mount, tmp_path: Path) -> Iterator[MountDisk]:
    with ExitStack() as disks:

        def mount_ext4(place: Path) -> None:
            disks.enter_context(mounted_ext4(place, DISK_BYTES, tmp_path / f"{place.name}.image"))

        yield mount_ext4 if request.param == "ext4" else lambda place: mount(place, DISK_BYTES)


async def start_with_state(mount_disk: MountDisk, cluster: ProcessCluster) -> Client:
    for server_id in cluster.ids:
        cluster.place(server_id).mkdir()
        mount_disk(cluster.place(server_id))
    await cluster.start()
    client = Client([f"127.0.0.1:{cluster.port(each)}" for each in cluster.ids], timeout_seconds=60)
    client.write("lock", "holder", expires_in_seconds=600)
    for first in range(0, 1500, 100):
        with client.transaction() as batch:
            for number in range(first, first + 100):
                batch.write(f"small/{number}", noise(number, 1000), expires_in_seconds=600)
    return client


def is_uploaded(cluster: ProcessCluster, name: str) -> bool:
    with Client(f"127.0.0.1:{cluster.port(1)}", retry=False) as client, suppress(ClientError):
        return bool(client.write(name, os.urandom(UPLOAD_BYTES)))
    return False


async def fill_with_uploads(cluster: ProcessCluster) -> None:
    uploads = refusals = 0
    while refusals < 5:
        uploads += 1
        refusals = 0 if is_uploaded(cluster, f"uploads/{uploads}") else refusals + 1
        await trio.sleep(0.2 * refusals)


def renew(client: Client) -> None:
    with client.transaction() as batch:
        for _ in range(50):  # The checks make this renewal as large as 200 plain ones.
            batch.check(os.urandom(500).hex(), 0)
        batch.touch("lock", 600)


def turn_log_over(cluster: ProcessCluster, client: Client, meanwhile: Callable[[], object]) -> None:
    """Renew the lock until every server has removed all segments that it has now."""
    segments = [path for server_id in cluster.ids for path in cluster.place(server_id).glob("log-*.seg")]
    for _ in range(1000):
        if not any(map(Path.exists, segments)):
            return
        renew(client)
        meanwhile()
    pytest.fail("the log isn't shortened")


@pytest.mark.parametrize("size", [1, 3])
async def test_a_full_cluster_keeps_working(mount_disk: MountDisk, make_cluster: MakeCluster, size: int) -> None:
    cluster = make_cluster(size)
    with await start_with_state(mount_disk, cluster) as client:
        await fill_with_uploads(cluster)
        for number in range(TURNOVERS):
            client.touch(f"small/{number}", 1)
            turn_log_over(cluster, client, lambda: None)
            is_uploaded(cluster, f"uploads/late-{number}")  # Use up any space that has become free.
        cluster.kill(*cluster.ids)
        await cluster.start()
        turn_log_over(cluster, client, lambda: None)
        assert client.read("lock").content == b"holder"

        async def have_expired() -> bool:
            return len([*client.list("small/")]) == 1500 - TURNOVERS

        await eventually("the files expire", have_expired)
        client.delete_all("uploads/")

        async def is_writable() -> bool:
            return all(is_uploaded(cluster, f"again/{number}") for number in range(5))

        await eventually("deleting has made room", is_writable, 60, poll=0.5)
    for server_id in cluster.ids:
        assert "the disk is full" in cluster.log(server_id)
        assert "no room for a snapshot" not in cluster.log(server_id)


async def test_deletes_make_room_on_a_disk_that_an_earlier_release_has_filled(
    mount_disk: MountDisk, make_cluster: MakeCluster, main_after_0_9: Path
) -> None:
    cluster = make_cluster(1)
    cluster.variables = {"QUINTET_UNRELEASED": "0"}
    current = cluster.checkout
    cluster.checkout = main_after_0_9
    with await start_with_state(mount_disk, cluster) as client:
        await fill_with_uploads(cluster)
        await cluster.stop(1)
        cluster.checkout = current
        await cluster.start()
        renew(client)
        assert client.read("lock").content == b"holder"
        client.delete_all("uploads/")

        async def is_writable() -> bool:
            return is_uploaded(cluster, "again")

        await eventually("deleting has made room", is_writable, 60, poll=0.5)


async def test_another_program_takes_all_space_and_inodes(mount_disk: MountDisk, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    with await start_with_state(mount_disk, cluster) as client:
        await cluster.stop(1)  # This creates the file last-state.
        await cluster.start()
        place = cluster.place(1)
        other = place / "other"
        other.mkdir()
        if shutil.disk_usage(place).total == DISK_BYTES:  # tmpfs has millions of inodes by default.
            await trio.run_process(["mount", "-o", "remount,nr_inodes=200", place])

        with (other / "data").open("ab", buffering=0) as data:

            def take_the_rest() -> None:
                with suppress(OSError):
                    while True:
                        (other / os.urandom(4).hex()).touch()
                with suppress(OSError):
                    while True:
                        data.write(bytes(1 << 16))

            for _ in range(TURNOVERS):
                turn_log_over(cluster, client, take_the_rest)
            await cluster.stop(1)
            take_the_rest()
            state_files.write(place / "last-state", "a small file")
            assert state_files.read(place / "last-state") == b"a small file"
            await cluster.start()
            turn_log_over(cluster, client, take_the_rest)
        assert client.read("lock").content == b"holder"


def has_lasting_space(place: Path) -> bool:
    """Return whether space stays free for longer than a server takes to move it from one file to another.

    A program that wins that race does shrink the reserve, which the manual lists as an exception.
    """
    for _ in range(SPACE_CHECKS):
        if not shutil.disk_usage(place).free:
            return False
        time.sleep(SPACE_CHECK_SECONDS)
    return True


def take_free_space(cluster: ProcessCluster) -> None:
    for server_id in cluster.ids:
        place = cluster.place(server_id)
        if has_lasting_space(place):
            with (place / "other").open("ab", buffering=0) as data, suppress(OSError):
                while True:
                    data.write(bytes(1 << 16))


async def keep_full(cluster: ProcessCluster, client: Client) -> None:
    """Let another program take all space, including what two turnovers of the log free."""
    for _ in range(2):
        take_free_space(cluster)
        turn_log_over(cluster, client, lambda: None)

    async def refuses_changes() -> bool:
        take_free_space(cluster)
        renew(client)
        return bool(client.status()["read_only"])

    await eventually("the disks are full", refuses_changes)


async def leave_free(cluster: ProcessCluster, client: Client, free_bytes: int) -> None:
    """Let another program take the rest of a single server's disk."""
    place = cluster.place(1)
    (place / "other").write_bytes(bytes(shutil.disk_usage(place).free - free_bytes))

    async def has_noticed() -> bool:
        return bool(client.status()["disk"]["free_bytes"] <= free_bytes)

    await eventually("the server sees how little is free", has_noticed)


def long_name(folder: int, number: int) -> str:
    return f"long/{folder}/{noise(100 * folder + number, 100).hex()}/{'folder/' * 60}file"


def write_long_names(client: Client) -> None:
    """Write files whose names take much space, since a snapshot has each name several times."""
    for folder in range(LONG_FOLDERS):
        with client.transaction() as batch:
            for number in range(100):
                batch.write(long_name(folder, number), b"content")


def advice_of(cluster: ProcessCluster) -> str:
    health = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "health")
    return " ".join((health.stdout + health.stderr).split())


async def test_deleting_long_names_fits_into_the_reserve(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    with await start_with_state(lambda place: mount(place, 8 * DISK_BYTES), cluster) as client:
        write_long_names(client)
        await keep_full(cluster, client)
        client.delete_all("long/")
        client.delete_all("small/")
        for _ in range(3):
            turn_log_over(cluster, client, lambda: None)
    assert "no room for a snapshot" not in cluster.log(1)


@pytest.mark.parametrize(("size", "is_rule_older"), [(1, True), (1, False), (3, False)])
async def test_a_mass_delete_under_a_rule_continues_after_a_purge(
    mount: Mount, make_cluster: MakeCluster, size: int, is_rule_older: bool
) -> None:
    cluster = make_cluster(size)
    with await start_with_state(lambda place: mount(place, 4 * DISK_BYTES), cluster) as client:
        if is_rule_older:
            client.keep("long/", versions=5)
        write_long_names(client)
        await keep_full(cluster, client)
        client.keep("long/", versions=5)
        with pytest.raises(NotAppliedError, match="delete fewer files"):
            client.delete_all("long/")
        folders = [*range(LONG_FOLDERS)]

        async def is_next_deleted() -> bool:
            try:
                assert client.delete_all(f"long/{folders[0]}/") == 100
            except NotAppliedError as error:
                assert "quintet-fs purge" in str(error)  # noqa: PT017 - the delete may succeed too
                return False
            folders.pop(0)
            return True

        while await is_next_deleted():
            take_free_space(cluster)
        assert 0 < folders[0] == LONG_FOLDERS - len(folders)
        for _ in range(2):
            turn_log_over(cluster, client, lambda: take_free_space(cluster))
        client.delete("small/0")
        name = long_name(folders[0] - 1, 99)
        assert client.read(name, version=client.versions(name)[-1].version).content == b"content"
        assert len([*client.list("long/")]) == 100 * len(folders)

        assert client.purge_all("long/") > 0
        await eventually("the purge has freed the allowance", is_next_deleted, 60, poll=0.5)
    for server_id in cluster.ids:
        assert "no room for a snapshot" not in cluster.log(server_id)


async def test_rm_deletes_a_folder_whose_versions_do_not_fit_at_once(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    with await start_with_state(lambda place: mount(place, 4 * DISK_BYTES), cluster) as client:
        client.keep("medium/", versions=5)
        for number in range(100):
            client.write(f"medium/{number}", noise(number, 60_000))
        await leave_free(cluster, client, 8 * MIB)
        with pytest.raises(NotAppliedError, match="too little disk space for the kept versions"):
            client.delete_all("medium/")
        assert not client.status()["read_only"]

        removal = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "rm", "-r", "medium")
        assert removal.returncode == 0, removal.stderr
        assert "one at a time" in removal.stderr
        assert not [*client.list("medium/")]
        assert client.read("medium/99", version=client.versions("medium/99")[-1].version).content == noise(99, 60_000)
    assert "no room for a snapshot" not in cluster.log(1)


@pytest.mark.parametrize(("size", "remedy"), [(1, "purge"), (1, "free space"), (3, "purge"), (3, "free space")])
async def test_the_advice_resolves_a_mass_expiry_under_a_rule(
    mount: Mount, make_cluster: MakeCluster, size: int, remedy: str, tmp_path: Path
) -> None:
    def mount_with_log_elsewhere(place: Path) -> None:
        mount(place, 4 * DISK_BYTES)
        (place / "server.log").symlink_to(tmp_path / f"{place.name}.log")  # A full disk would lose its last lines.

    cluster = make_cluster(size)
    with await start_with_state(mount_with_log_elsewhere, cluster) as client:
        write_long_names(client)
        await keep_full(cluster, client)
        client.keep("long/")
        for folder in range(LONG_FOLDERS):
            with client.transaction() as batch:
                for number in range(100):
                    batch.touch(long_name(folder, number), 5)

        async def has_outgrown_the_reserve() -> bool:
            take_free_space(cluster)
            lacks_room = any("no room for a snapshot" in cluster.log(each) for each in cluster.ids)
            return lacks_room and not [*client.list("long/")]

        await eventually("the kept versions don't fit", has_outgrown_the_reserve, 60, poll=0.5)
        client.touch("lock", 600)
        advice = advice_of(cluster)
        assert "fs purge -r" in advice
        if remedy == "purge":
            assert client.purge_all("long/") >= 100 * LONG_FOLDERS
        else:
            needed_mib = max(map(int, re.findall(r"once (\d+) MiB are free", advice)))
            for server_id in cluster.ids:
                mount(cluster.place(server_id), 4 * DISK_BYTES + needed_mib * MIB)

        async def has_recovered() -> bool:
            statuses = (await cluster.statuses() or {}).values()
            last_lines = [
                re.findall(r"snapshot made|no room for a snapshot", cluster.log(each))[-1] for each in cluster.ids
            ]
            is_read_only = any(each["read_only"] for each in statuses)
            return {*last_lines} == {"snapshot made"} and (remedy == "purge" or not is_read_only)

        await eventually("every server has saved a snapshot", has_recovered, 60, poll=0.5)
        cluster.kill(*cluster.ids)
        await cluster.start()
        if remedy == "purge":
            turn_log_over(cluster, client, lambda: take_free_space(cluster))
        else:
            for folder in range(LONG_FOLDERS):
                name = long_name(folder, folder)
                assert client.read(name, version=client.versions(name)[-1].version).content == b"content"
        assert len([*client.list("small/")]) == 1500


async def test_expiries_on_a_full_disk_cause_no_snapshots(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    with await start_with_state(lambda place: mount(place, DISK_BYTES), cluster) as client:
        await keep_full(cluster, client)
        for number in range(13):  # The reclaimer takes ten seconds to react to a series of deletes.
            client.touch(f"small/{number}", 1 + number)
        snapshots = cluster.log(1).count("snapshot made")

        async def have_expired() -> bool:
            take_free_space(cluster)
            return len([*client.list("small/")]) == 1500 - 13

        await eventually("the files expire", have_expired, poll=0.5)
        assert cluster.log(1).count("snapshot made") <= snapshots + 1


async def test_a_sparse_copy_gets_its_reserve_back(mount_disk: MountDisk, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    with await start_with_state(mount_disk, cluster) as client:
        await cluster.stop(1)
        for path in cluster.place(1).glob("reserve*"):
            size_bytes = path.stat().st_size
            os.truncate(path, 0)
            os.truncate(path, size_bytes)
        await cluster.start()
        await keep_full(cluster, client)
        turn_log_over(cluster, client, lambda: take_free_space(cluster))
    assert "no room for a snapshot" not in cluster.log(1)


def flood_until_refused(cluster: ProcessCluster) -> None:
    """Send changes from ever new clients, and stop at a moment when they have used up the allowance.

    The first refusal isn't final: each snapshot replaces an estimate with a real size, which may admit more clients.
    """
    was_refused_in_time = False
    with socket.create_connection(("127.0.0.1", cluster.port(1)), 60) as flood, flood.makefile("rb") as replies:
        for batch in range(2 * FLOOD_BATCHES):
            names = [os.urandom(32).hex().encode() for _ in range(200)]
            flood.sendall(b"".join(b"once %b 1 delete missing\r\n" % name for name in names))
            answers = b"".join(replies.readline() for _ in names)
            if b"kept versions or idempotency keys" in answers:
                if batch >= FLOOD_BATCHES:
                    assert was_refused_in_time
                    return
                was_refused_in_time = True
    pytest.fail("the flood isn't refused")


async def test_a_flood_of_new_clients_leaves_room_for_snapshots(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    with await start_with_state(lambda place: mount(place, DISK_BYTES), cluster) as client:
        await keep_full(cluster, client)
        for _ in range(2):
            flood_until_refused(cluster)
            turn_log_over(cluster, client, lambda: None)
            await cluster.stop(1)
            await cluster.start()
            await keep_full(cluster, client)
        client.delete("small/0")
    assert "no room for a snapshot" not in cluster.log(1)


async def test_blobs_from_the_log_have_inodes(mount: Mount, make_cluster: MakeCluster) -> None:
    """Medium files are accepted first, and need their inodes only when they move into blobs."""
    cluster = make_cluster(1, snapshot_log_bytes=MIB)
    with await start_with_state(lambda place: mount(place, 4 * DISK_BYTES), cluster) as client:
        await trio.run_process(["mount", "-o", "remount,nr_inodes=500", cluster.place(1)])
        with Client(f"127.0.0.1:{cluster.port(1)}", retry=False) as writer, suppress(ClientError):
            for number in range(2000):
                writer.write(f"medium/{number}", noise(number, 10_000))
                await trio.sleep(0.005)

        async def has_said_so() -> bool:
            return "the disk is full" in cluster.log(1)

        await eventually("the server says why it refuses", has_said_so, 5)
        for _ in range(3):
            turn_log_over(cluster, client, lambda: None)
        client.delete_all("medium/")

        async def is_writable() -> bool:
            return is_uploaded(cluster, "again")

        await eventually("deleting has freed inodes", is_writable, 60, poll=0.5)
    assert "no room for a snapshot" not in cluster.log(1)


async def test_s3_deletes_missing_keys_without_markers(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    s3_port = cluster.port(1) + 300
    config = json.loads(cluster.config_file.read_text())
    config["servers"][0]["s3"] = f"127.0.0.1:{s3_port}"
    cluster.config_file.write_text(json.dumps(config))
    with await start_with_state(lambda place: mount(place, 2 * DISK_BYTES), cluster) as client:
        client.keep("small/")
        await keep_full(cluster, client)
        await fill_with_uploads(cluster)
        with s3_client(s3_port, "any", "any") as s3:
            assert "DeleteMarker" not in s3.delete_object(Bucket="small", Key="missing")
            result = s3.delete_objects(Bucket="small", Delete={"Objects": [{"Key": "0"}, {"Key": "missing"}]})
            (marker,) = s3.list_object_versions(Bucket="small", Prefix="0")["DeleteMarkers"]
        outcomes = [(each["Key"], each.get("DeleteMarkerVersionId")) for each in result["Deleted"]]
        assert outcomes == [("0", marker["VersionId"]), ("missing", None)]


async def test_verify_replaces_a_deleted_log_on_a_full_disk(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    with await start_with_state(lambda place: mount(place, DISK_BYTES), cluster) as client:
        await keep_full(cluster, client)
        cluster.segments(1)[-1].unlink()
        verified = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "verify")
        assert "server 1 can read all of its files" in verified.stdout, verified.stderr
        turn_log_over(cluster, client, lambda: None)
        cluster.kill(1)
        await cluster.start()
        assert client.read("lock").content == b"holder"


async def test_a_full_follower_replaces_its_damaged_snapshots(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **RARE_ELECTIONS)
    with await start_with_state(lambda place: mount(place, DISK_BYTES), cluster) as client:
        await keep_full(cluster, client)
        follower = await cluster.follower()
        place = cluster.place(follower)

        async def has_whole_reserve() -> bool:
            return not [*place.glob("snapshot-*.tmp")] and len([*place.glob("snapshot-*.snap")]) == 1

        await eventually("the follower has finished its snapshot", has_whole_reserve)
        cluster.kill(follower)
        for path in place.glob("snapshot-*.snap"):
            with path.open("r+b") as file:
                file.write(b"damage")

        async def keep_taking() -> None:
            while True:
                take_free_space(cluster)
                await trio.sleep(0.05)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_taking)
            await cluster.start(follower)
            await cluster.same_everywhere()
            nursery.cancel_scope.cancel()
        for _ in range(2):
            turn_log_over(cluster, client, lambda: None)


async def test_recover_works_on_a_full_disk(mount: Mount, make_cluster: MakeCluster) -> None:
    """A single server with a damaged log doesn't start, so nobody can delete files first."""
    cluster = make_cluster(1)
    with await start_with_state(lambda place: mount(place, DISK_BYTES), cluster) as client:
        await keep_full(cluster, client)
    await cluster.stop(1)
    for path in cluster.place(1).glob("*log*"):
        path.unlink()
    take_free_space(cluster)
    recovered = run_program("fileserver", "recover", "--yes", cluster.place(1))
    assert recovered.returncode == 0, recovered.stderr
    await cluster.start()
    with Client(f"127.0.0.1:{cluster.port(1)}", timeout_seconds=60) as client:
        assert client.read("small/1499").content == noise(1499, 1000)
        client.delete_all("small/")


async def test_recover_writes_blobs_from_the_log_on_a_full_disk(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    pieces = [noise(number, 50_000) for number in range(12)]
    with await start_with_state(lambda place: mount(place, 2 * DISK_BYTES), cluster) as client:
        client.write("large", noise(0, UPLOAD_BYTES))

        async def has_snapshot() -> bool:
            return any(cluster.place(1).glob("*.snap"))

        await eventually("the first blob has caused a snapshot", has_snapshot)
        for piece in pieces:
            client.append("large", piece)
    await cluster.stop(1)
    take_free_space(cluster)
    recovered = run_program("fileserver", "recover", "--yes", cluster.place(1))
    assert recovered.returncode == 0, recovered.stderr
    await cluster.start()
    with Client(f"127.0.0.1:{cluster.port(1)}", timeout_seconds=60) as client:
        assert client.read("large").content[UPLOAD_BYTES:] == b"".join(pieces)


def take_inodes(place: Path) -> None:
    subprocess.run(["mount", "-o", "remount,nr_inodes=200", place], check=True)
    with suppress(OSError):
        while True:
            (place / os.urandom(4).hex()).touch()


@pytest.mark.parametrize(("deleted", "needs_recover"), [("last-state", True), ("*log*", True), ("lock", False)])
async def test_a_damaged_server_comes_back_without_free_inodes(
    mount: Mount, make_cluster: MakeCluster, deleted: str, needs_recover: bool
) -> None:
    cluster = make_cluster(1)
    place = cluster.place(1)
    with await start_with_state(lambda place: mount(place, 2 * DISK_BYTES), cluster) as client:
        client.write("large", noise(0, UPLOAD_BYTES))

        async def has_snapshot() -> bool:
            return any(place.glob("*.snap"))

        await eventually("the first blob has caused a snapshot", has_snapshot)
        for number in range(12):
            client.append("large", noise(number, 50_000))
    await cluster.stop(1)
    for path in place.glob(deleted):
        path.unlink()
    take_inodes(place)
    if needs_recover:
        recovered = run_program("fileserver", "recover", "--yes", place)
        assert recovered.returncode == 0, recovered.stderr
    await cluster.start()
    with Client(f"127.0.0.1:{cluster.port(1)}", timeout_seconds=60) as client:
        assert client.read("small/1499").content == noise(1499, 1000)
        client.delete_all("small/")


async def test_scrubbing_refills_a_truncated_reserve(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    verify = ("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "verify")
    assert run_program(*verify).returncode == 0
    reserve = cluster.place(1) / "reserve"
    os.truncate(reserve, 0)
    assert run_program(*verify).returncode == 0
    assert reserve.stat().st_size >= MIB
