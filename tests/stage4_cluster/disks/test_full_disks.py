"""Deletes on full disks, which make room for further changes."""

from __future__ import annotations

import json
import shutil
from contextlib import closing, suppress
from pathlib import Path

import boto3
import pytest
import trio
from botocore.config import Config
from botocore.exceptions import ClientError

from fileserver.client import Client
from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, Mount, ProcessCluster, eventually, noise, run_program
from tests.support.disks.filling import MIB, NO_ROOM, fill, on_small_disks, until_accepted
from tests.support.effort import first
from tests.support.gateway import Web
from tests.support.line_client import change, connected
from tests.support.scraping import scrape


def take_the_rest(directory: Path) -> None:
    """Use up the free space, as another program would."""
    with (directory / "other").open("ab", buffering=0) as file, suppress(OSError):
        while True:
            file.write(bytes(MIB))


async def until_read_only(cluster: ProcessCluster) -> None:
    """Write until the cluster refuses changes for good: at first, it finds some space by itself."""
    async with connected(cluster.port(1)) as client:

        async def is_read_only() -> bool:
            for server_id in cluster.ids:
                take_the_rest(cluster.place(server_id))
            await client.ask(change("append", "filler", noise(0, 20_000)))
            statuses = [*(await cluster.statuses() or {}).values()]
            # Once a majority is full, nothing more is written that could fill the last server's log.
            full = sum(each["disk_full"] for each in statuses)
            return full > len(cluster.ids) // 2 and all(each["read_only"] for each in statuses)

        await eventually("the disks are full", is_read_only, poll=0)


@pytest.mark.parametrize(("file_bytes", "restarts"), first(1, [(4 * MIB, True), (100_000, False)]))
async def test_deletes_make_room(mount: Mount, make_cluster: MakeCluster, file_bytes: int, *, restarts: bool) -> None:
    """All deleted content fits into the history, and the log is too short for a snapshot."""
    cluster = on_small_disks(mount, make_cluster(3, **QUICK_ELECTIONS), 56 * MIB)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        good = await client.write("state", b"good")
        await client.write("state", b"bad")
    names = await fill(cluster, file_bytes)
    assert len(names) * file_bytes >= 10 * MIB
    if restarts:
        await until_read_only(cluster)
        cluster.kill(*cluster.ids)
        await cluster.start()
        await until_read_only(cluster)
    async with connected(cluster.port(3)) as client:
        await client.send(b"".join(b"delete %b\r\n" % name.encode() for name in names[1:]))
        assert {*await client.replies(len(names) - 1)} == {b"OK\r\n"}
        await until_accepted(cluster, noise(0, 2 * MIB))
        await cluster.same_everywhere()
        cluster.kill(*cluster.ids)
    await cluster.start()
    async with connected(cluster.port(3)) as client:
        assert [*await client.list("f/")] == names[:1]
        assert (await client.ask(b"read state %d\r\n" % good)).endswith(b"\r\ngood\r\n")
        assert (await client.read(names[0])).content == noise(0, file_bytes)
    assert not any("content is damaged" in cluster.log(server_id) for server_id in cluster.ids)


@pytest.mark.slow
async def test_a_server_that_was_left_behind_notices_deletes(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, history_bytes=0, snapshot_log_bytes=4 * MIB, **QUICK_ELECTIONS)
    cluster.place(3).mkdir()
    mount(cluster.place(3), 96 * MIB)
    await cluster.start()
    content = noise(0, 4 * MIB)
    async with connected(cluster.port(1)) as client:

        async def is_far_behind() -> bool:
            others = await client.status()
            await client.ask(change("write", f"f/{others['version']}", content))  # It fails while server 3 hands over.
            status = await cluster.status(3)
            if status is not None and status["disk_full"]:
                # Server 3 keeps up without the blobs, and even with overwrites, until new files outgrow its reserve.
                for number in range(others["version"], others["version"] + 40):
                    await client.send(change("write", f"f/medium-{number}", noise(number, 100_000)))
                await client.replies(40)
            is_left_behind = status is not None and "have gone on without it" in (status["failure"] or "")
            return is_left_behind and status["last_index"] < others["first_index"]

        await eventually("the others go on", is_far_behind, poll=0)
        await client.write("kept", content)
        assert (await client.ask(b"delete-all f/\r\n")).startswith(b"OK")
    async with connected(cluster.port(3)) as client:

        async def has_caught_up() -> bool:
            is_found = (await client.ask(b"stat kept\r\n")).startswith(b"STAT ")
            return is_found and not (await client.status())["disk_full"]

        await eventually("the server has room, and serves", has_caught_up)
        assert (await client.read("kept")).content == content
    assert (await scrape(cluster, 3)).value("quintet_content_damage_total") == 0


async def test_only_deletes_and_renewals_are_accepted(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = on_small_disks(mount, make_cluster(3, **QUICK_ELECTIONS), 4 * MIB)
    await cluster.start()
    port = cluster.port(await cluster.follower())
    async with connected(port) as client, connected(port + 200) as memcached:
        for name in ("line", "all/a", "together", "memcached", "http", "program", "kept"):
            await client.write(name, b"x")
        assert (await client.ask(b"upload-begin kept id\r\n")).startswith(b"OK")
        await until_read_only(cluster)
        for request in (change("write", "new", b""), b"copy kept new\r\n"):
            assert (await client.ask(request)).startswith(NO_ROOM)
        await client.send(b"begin\r\ndelete kept\r\n%bcommit\r\n" % change("write", "new", b""))
        assert (await client.replies(4))[-1].startswith(NO_ROOM)

        for request in (b"delete line\r\n", b"delete-all all/\r\n", b"upload-abort kept id\r\n", b"touch kept 100\r\n"):
            assert (await client.ask(request)).startswith(b"OK")
        await client.send(b"begin\r\ncheck new 0\r\ndelete together\r\ncommit\r\n")
        assert (await client.replies(4))[-1].startswith(b"OK ")
        assert await memcached.ask(b"delete memcached\r\n") == b"DELETED\r\n"
        assert Web(port + 100, port)("DELETE", "/files/http").status == 204
        done = run_program("fs", "--servers", f"127.0.0.1:{port}", "delete", "program")
        assert done.returncode == 0, done.stderr
        assert {*await client.list()} - {"filler"} == {"kept"}


async def test_whoever_fills_the_disks_can_be_removed(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = on_small_disks(mount, make_cluster(1, **QUICK_ELECTIONS), 4 * MIB)
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"
    with Client(address) as client:
        token = client.users.add("root", admin=[""])
    with Client(address, auth=("root", token)) as client:
        client.users.change("anyone", write=[""])
    await until_read_only(cluster)
    with Client(address, auth=("root", token)) as client:
        client.users.remove("anyone")
    async with connected(cluster.port(1)) as stranger:
        assert (await stranger.ask(b"delete filler\r\n")).startswith(b"ERR_DENIED")


async def test_locks_are_renewed(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = on_small_disks(mount, make_cluster(1, **QUICK_ELECTIONS), 4 * MIB)
    await cluster.start()
    async with connected(cluster.port(1)) as client, connected(cluster.port(1) + 200) as memcached:
        version = await client.write("lock", b"holder", 60)
        await until_read_only(cluster)
        for _ in range(1000):
            await client.send(b"begin\r\ncheck lock %d\r\ntouch lock 600\r\ncommit\r\n" % version)
            assert (await client.replies(4))[-1].startswith(b"OK ")
        assert await memcached.ask(b"touch lock 900\r\n") == b"TOUCHED\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("by_uploads", [True, False])
async def test_renewals_outlast_the_reserve(mount: Mount, make_cluster: MakeCluster, *, by_uploads: bool) -> None:
    cluster = on_small_disks(mount, make_cluster(3), 8 * MIB)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("lock", b"holder", 600)
        if by_uploads:
            await fill(cluster, 300_000)
        else:
            for server_id in cluster.ids:
                take_the_rest(cluster.place(server_id))
        for number in range(400):  # The checks make each renewal as large as a hundred plain ones.
            names = (noise(100 * number + each, 100).hex().encode() for each in range(50))
            checks = b"".join(b"check %b 0\r\n" % name for name in names)
            await client.send(b"begin\r\n%btouch lock 600\r\ncommit\r\n" % checks)
            assert (await client.replies(53))[-1].startswith(b"OK "), number
            await trio.sleep(0.05)  # A burst could use up the reserve between two snapshots.
    cluster.kill(*cluster.ids)
    await cluster.start()
    async with connected(cluster.port(2)) as client:
        assert (await client.read("lock")).content == b"holder"


async def test_a_file_that_cannot_fit_is_refused_before_it_is_sent(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = on_small_disks(mount, make_cluster(1, **QUICK_ELECTIONS), 16 * MIB)
    await cluster.start()
    port, content = cluster.port(1), bytes(20 * MIB)
    async with connected(port) as client, connected(port + 200) as memcached:
        assert (await client.ask(b"write large %d\r\n" % len(content))).startswith(NO_ROOM)
        await client.send(content + b"\r\n")
        assert await client.write("small", b"x") == 1
        await client.send(b"begin\r\n%bcommit\r\n" % change("write", "large", content))
        assert (await client.replies(3))[-1].startswith(NO_ROOM)
        assert (await memcached.ask(b"set large 0 0 %d\r\n%b\r\n" % (len(content), content))).startswith(
            b"SERVER_ERROR"
        )
        assert Web(port + 100, port)("PUT", "/files/large", content).status == 503
    assert "the disk is full" not in cluster.log(1)


async def test_s3_accepts_only_deletes(
    mount: Mount, make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    cluster = on_small_disks(mount, make_cluster(1), 4 * MIB)
    config, address = json.loads(cluster.config_file.read_text()), f"127.0.0.1:{cluster.port(1) + 300}"
    config["servers"][0]["s3"] = address
    cluster.config_file.write_text(json.dumps(config))
    await cluster.start()
    keys = {"aws_access_key_id": "any", "aws_secret_access_key": "any"}
    options = Config(retries={"total_max_attempts": 1}, proxies={})
    with closing(boto3.client("s3", "us-east-1", endpoint_url=f"http://{address}", config=options, **keys)) as s3:
        s3.create_bucket(Bucket="bucket")
        for key in "abc":
            s3.put_object(Bucket="bucket", Key=key, Body=b"x")
        upload = s3.create_multipart_upload(Bucket="bucket", Key="d")["UploadId"]
        await until_read_only(cluster)
        with pytest.raises(ClientError, match="not applied"):
            s3.put_object(Bucket="bucket", Key="new", Body=b"x")
        assert s3.get_object(Bucket="bucket", Key="a")["Body"].read() == b"x"
        s3.delete_object(Bucket="bucket", Key="a")
        assert "Errors" not in s3.delete_objects(Bucket="bucket", Delete={"Objects": [{"Key": "b"}, {"Key": "c"}]})
        s3.abort_multipart_upload(Bucket="bucket", Key="d", UploadId=upload)
        s3.delete_bucket(Bucket="bucket")
        assert not s3.list_buckets()["Buckets"]


async def test_a_repeated_key_gets_its_first_response(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = on_small_disks(mount, make_cluster(1, **QUICK_ELECTIONS), 6 * MIB)
    await cluster.start()
    web = Web(cluster.port(1) + 100, cluster.port(1))

    def put(key: str, size_bytes: int) -> tuple[int, str | None]:
        response = web("PUT", f"/files/{key}", noise(0, size_bytes), Idempotency_Key=key)
        return response.status, response.headers.get("etag")

    sizes = {"small": 10, "large": MIB}
    first_responses = {key: put(key, size_bytes) for key, size_bytes in sizes.items()}
    assert {status for status, _ in first_responses.values()} == {201}
    await until_read_only(cluster)
    assert {key: put(key, size_bytes) for key, size_bytes in sizes.items()} == first_responses
    assert put("new", 10)[0] == 503
    mount(cluster.place(1), 32 * MIB)

    async def is_accepted() -> bool:
        return put("new", 10)[0] == 201

    await eventually("the refusal hasn't used up the key", is_accepted, poll=0.2)


@pytest.mark.slow
async def test_servers_are_not_removed_in_favour_of_one_without_room(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    cluster.place(3).mkdir()
    mount(cluster.place(3), 56 * MIB)
    await cluster.start()
    take_the_rest(cluster.place(3))
    async with connected(cluster.port(1)) as client:

        async def is_written() -> bool:  # It fails while server 3 hands over.
            return (await client.ask(change("write", "large", noise(0, MIB)))).startswith(b"OK ")

        await eventually("a large file is written", is_written)
    async with connected(cluster.port(3)) as client:
        assert (await client.read("large")).content == noise(0, MIB)
    await cluster.same_everywhere()
    done = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "members", "remove", "1", "2")
    assert done.returncode != 0
    assert "only the servers that would be removed have all large files" in done.stderr
    assert "If the others have damaged content" in done.stderr


@pytest.mark.slow
async def test_deleting_some_small_files_makes_room_for_a_snapshot(mount: Mount, make_cluster: MakeCluster) -> None:
    """Only a snapshot frees their space, so the log must not take the room that the snapshot needs."""
    cluster = on_small_disks(mount, make_cluster(1, history_bytes=0, snapshot_log_bytes=2 * MIB), 192 * MIB)
    await cluster.start()
    names: list[str] = []
    async with connected(cluster.port(1)) as client:

        async def is_written() -> bool:
            name = f"f/{len(names)}"
            reply = await client.ask(change("write", name, noise(len(names), 100_000)))
            if reply.startswith(b"OK "):
                names.append(name)
            return reply.startswith(b"OK ")

        async def stays_full() -> bool:
            failures = cluster.log(1).count("no room for a snapshot")
            while not await is_written():
                if cluster.log(1).count("no room for a snapshot") > failures + 1 or trio.current_time() > deadline:
                    return True
                await trio.sleep(0.1)
            return False

        deadline = trio.current_time() + 20  # Cancelling instead would leave a reply unread.
        while not await stays_full() and trio.current_time() < deadline:
            pass
        for _ in range(len(names) // 2):
            assert await client.ask(b"delete %b\r\n" % names.pop().encode()) == b"OK\r\n"
        for _ in range(100):
            await eventually("changes are accepted again", is_written, 30)
    cluster.kill(1)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        assert {*await client.list()} == {*names}


async def test_recovering_from_a_full_server_names_the_files_that_it_lacks(
    mount: Mount, make_cluster: MakeCluster
) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    cluster.place(3).mkdir()
    mount(cluster.place(3), 8 * MIB)
    await cluster.start()
    take_the_rest(cluster.place(3))
    await until_accepted(cluster, noise(0, MIB))
    await cluster.same_everywhere()
    await cluster.stop(3)
    cluster.kill(1, 2)
    (cluster.place(3) / "other").unlink()
    done = run_program("fileserver", "recover", "--yes", cluster.place(3))
    assert "  again has lost content" in done.stderr
    assert "content is missing for 1 path" in done.stdout
    for server_id in (1, 2):
        shutil.copytree(cluster.place(server_id) / "content", cluster.place(3) / "content", dirs_exist_ok=True)
    await cluster.start(3)
    async with connected(cluster.port(3)) as client:
        assert (await client.read("again")).content == noise(0, MIB)
