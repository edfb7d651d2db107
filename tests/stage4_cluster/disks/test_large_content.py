"""Content that is read from disk: restarts, catching up, damage, and the programs that look for it."""

from __future__ import annotations

import fcntl
import json
import os
import re
import shlex
import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from statistics import median

import pytest
import trio

from fileserver.config import load_config
from fileserver.local_cluster.readiness import why_not_ready
from tests.stage4_cluster.memcached.text_client import memcached_port, set_request, text_client
from tests.support.clusters import (
    QUICK_ELECTIONS,
    ROOT,
    MakeCluster,
    ProcessCluster,
    eventually,
    noise,
    program_command,
    run_program,
)
from tests.support.disks.blobs import MIB, ON_DISK, blobs_of, check_files, fs, until_content
from tests.support.line_client import connected
from tests.support.net import turn_off_net
from tests.support.operations.configuration import configure
from tests.support.scraping import scrape

FIBMAP = 1
"""Asks where a block of a file is on its disk."""
FILES = {f"file-{number}": noise(number, size) for number, size in enumerate((200_000, 5 * MIB, MIB + 1))}
FILES_BYTES = sum(map(len, FILES.values()))


def damage(blob: Path) -> None:
    with blob.open("r+b") as file:
        file.seek(150_000)
        file.write(b"damaged!")


async def write_out_of_the_log(cluster: ProcessCluster, files: dict[str, bytes]) -> None:
    """Write files, and then others until the log of no server has them any more."""
    async with connected(cluster.port(1)) as client:
        for name, content in files.items():
            await client.write(name, content)
        index = (await client.status())["applied_index"]

        async def is_covered() -> bool:
            # Longer content would be sealed into a blob of its own.
            await client.send(b"".join(b"write filler 4000\r\n%b\r\n" % noise(seed, 4000) for seed in range(25)))
            await client.replies(25)
            statuses = await cluster.statuses()
            return statuses is not None and all(each["first_index"] > index for each in statuses.values())

        await eventually("snapshots cover the files", is_covered, poll=0)


async def test_more_content_than_memory_survives_and_deleting_frees_it(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **ON_DISK)
    await cluster.start()
    turn_off_net(f"127.0.0.1:{cluster.port(1)}")
    await write_out_of_the_log(cluster, FILES)
    files = FILES | {"last": noise(9, 300_000)}
    async with connected(cluster.port(2)) as client:
        await client.write("last", files["last"])
    cluster.kill(*cluster.ids)
    await cluster.start()
    for server_id in cluster.ids:
        await check_files(cluster, server_id, files)
        assert max(path.stat().st_size for path in cluster.place(server_id).glob("*.snap")) < FILES_BYTES
    await until_content(cluster, disk_bytes=FILES_BYTES + 300_000, cached_bytes=0, unsaved_bytes=0)
    assert fs(cluster, "verify") == (0, "servers 1, 2, 3 hold the same files (5)\n")

    async with connected(cluster.port(3)) as client:
        for name in files:
            await client.delete(name)
    await until_no_blobs(cluster)
    await cluster.stop(*cluster.ids)
    assert run_program("fileserver", "check", cluster.directory).returncode == 0
    await cluster.start()
    await cluster.same_everywhere()
    assert not any("damaged" in cluster.log(server_id) for server_id in cluster.ids)


async def until_no_blobs(cluster: ProcessCluster) -> None:
    async def are_removed() -> bool:
        return not any(blobs_of(cluster, server_id) for server_id in cluster.running)

    await eventually("all files of content are removed", are_removed)


async def test_the_last_reply_of_a_dead_server_does_not_keep_deleted_content(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **ON_DISK)
    await cluster.start()
    turn_off_net(f"127.0.0.1:{cluster.port(1)}")
    with text_client(memcached_port(cluster, 3)) as client:  # Unlike a read, `gat` goes through the log.
        client.ask(set_request(b"large", FILES["file-0"]))
        assert FILES["file-0"] in client.ask(b"gat 100 large\r\n")
    await until_content(cluster, disk_bytes=len(FILES["file-0"]))
    cluster.kill(3)
    assert fs(cluster, "delete", "large")[0] == 0
    await until_no_blobs(cluster)


async def test_an_abandoned_upload_leaves_nothing(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **ON_DISK)
    await cluster.start()
    for kills_server in (False, True):
        async with connected(cluster.port(3)) as client:
            await client.send(b"write abandoned %d\r\n%b" % (9 * MIB, noise(1, 5 * MIB)))
            await until_content(cluster, disk_bytes=4 * MIB)
            if kills_server:
                cluster.kill(3)
                await cluster.start(3)
        await until_no_blobs(cluster)
    assert (await cluster.same_everywhere())["files"] == 0

    async with connected(cluster.port(3)) as client:
        await client.send(b"write abandoned %d\r\n%b" % (9 * MIB, noise(1, 5 * MIB)))
        await until_content(cluster, disk_bytes=4 * MIB)
        cluster.kill(3)
    assert fs(cluster, "members", "remove", 3)[0] == 0
    await until_no_blobs(cluster)


async def test_a_longer_history_does_not_bring_back_removed_content(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, **ON_DISK)
    await cluster.start()
    turn_off_net(f"127.0.0.1:{cluster.port(1)}")
    await write_out_of_the_log(cluster, {"deleted": noise(1, 200_000)})
    await cluster.stop(1)
    configure(cluster, snapshot_log_bytes=64 * MIB)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.delete("deleted")
    await until_no_blobs(cluster)
    await cluster.stop(1)
    configure(cluster, history_bytes=MIB)
    snapshots = cluster.log(1).count("snapshot made")
    await cluster.start()

    async def has_new_snapshot() -> bool:
        return cluster.log(1).count("snapshot made") > snapshots

    async with connected(cluster.port(1)) as client:
        assert (await client.ask(b"read deleted 1\r\n")).startswith(b"ERR_GONE")
        version = await client.write("new", b"1")
        await client.delete("new")
    await eventually("a snapshot has the new limit", has_new_snapshot)
    for _ in range(2):
        async with connected(cluster.port(1)) as client:
            assert await client.ask(b"read new %d\r\n" % version) == b"CONTENTS %d 1 0\r\n1\r\n" % version
        await cluster.stop(1)
        await cluster.start()
    assert "damaged" not in cluster.log(1)


async def test_reading_from_disk_does_not_wait_for_timers(make_cluster: MakeCluster) -> None:
    """Each range needs a read of its own. A server without clients or work wakes up four times a second."""
    cluster = make_cluster(1, content_memory_bytes=0, heartbeat_ms=250, election_timeout_ms=[600, 700])
    await cluster.start()

    async def has_blobs() -> bool:
        statuses = await cluster.statuses()
        return statuses is not None and why_not_ready(statuses) is None

    await eventually("the cluster version has risen", has_blobs)  # Content that arrives meanwhile may stay in memory.
    async with connected(cluster.port(1)) as client:
        await client.write("file", FILES["file-0"])
        await until_content(cluster, disk_bytes=200_000, cached_bytes=0)
        seconds = []
        for first in range(21):
            begun_at = trio.current_time()
            assert (await client.ask(b"range file %d 1\r\n" % first))[-3] == FILES["file-0"][first]
            seconds.append(trio.current_time() - begun_at)
    assert median(seconds) < 0.1


@pytest.mark.slow
async def test_an_erased_server_keeps_what_it_has_fetched(make_cluster: MakeCluster) -> None:
    files = {f"file-{number}": noise(number, 200_000) for number in range(40)}
    cluster = make_cluster(3, **ON_DISK)
    await cluster.start()
    await write_out_of_the_log(cluster, files)
    cluster.kill(3)
    shutil.rmtree(cluster.place(3))
    # The others can't send one file while opening it blocks.
    held = [blobs_of(cluster, server_id)[20] for server_id in (1, 2)]
    for blob in held:
        blob.rename(blob.with_suffix(".held"))
        os.mkfifo(blob)
    cluster.launch(3)

    async def is_halfway() -> bool:
        status = await cluster.status(3)
        failure = "" if status is None else status["failure"] or ""
        return len(blobs_of(cluster, 3)) >= 20 and bool(re.search(r"catching up.* it has \d of 8 MiB", failure))

    async def is_shown() -> bool:
        return bool(re.search(r"server 3 is catching up: it has \d MiB of content left", fs(cluster, "status")[1]))

    await eventually("the server says how far it has got", is_halfway)
    await eventually("bin/fs status says so too", is_shown)  # It doesn't between two attempts to fetch.
    cluster.kill(*cluster.ids)
    kept = len(blobs_of(cluster, 3))
    assert 'event="fetching content" files=40 bytes=8000000' in cluster.log(3)
    for blob in held:
        blob.with_suffix(".held").replace(blob)
    await cluster.start()
    await cluster.same_everywhere()
    await check_files(cluster, 3, files)
    assert (await scrape(cluster, 3)).value("quintet_content_fetched_bytes_total") == (40 - kept) * 200_000


async def test_damaged_and_removed_files_are_repaired(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **ON_DISK)
    await cluster.start()
    await write_out_of_the_log(cluster, FILES)
    damaged, removed, _, unread = blobs = blobs_of(cluster, 2)
    intact = [blob.read_bytes() for blob in blobs]
    damage(damaged)
    removed.unlink()
    await check_files(cluster, 2, FILES)
    samples = await scrape(cluster, 2)
    assert samples.value("quintet_content_damage_total") == samples.value("quintet_content_repairs_total") == 2
    for blob in (damaged, removed):
        assert re.search(f"level=warning .*content is damaged.*{blob.name}", cluster.log(2))
        assert re.search(f"content repaired.*{blob.name}", cluster.log(2))
    await until_content(cluster, disk_bytes=FILES_BYTES, damaged_files=0)

    await cluster.stop(2)
    damage(unread)
    done = run_program("fileserver", "check", cluster.place(2))
    assert done.returncode == 1
    assert f"{unread}: the checksum of block 1 is wrong\n    part of file-2\n  Just start the server" in done.stdout
    await cluster.start(2)

    async def is_repaired() -> bool:
        return [blob.read_bytes() for blob in blobs] == intact

    await eventually("the file is repaired although no client reads it", is_repaired)

    async def has_scrubbed() -> bool:
        return (await scrape(cluster, 2)).value("quintet_content_scrubs_total") == 1

    await eventually("the next scrub is a week away", has_scrubbed)
    await cluster.stop(2)
    damage(unread)
    assert "fs verify" in run_program("fileserver", "check", cluster.place(2)).stdout
    await cluster.start(2)
    fs(cluster, "verify")
    await eventually("the advice repairs the file", is_repaired)
    assert (await scrape(cluster, 2)).value("quintet_content_scrubs_total") == 0


@pytest.fixture
def image(tmp_path: Path) -> Iterator[Path]:
    """The image of a disk, mounted where the first cluster will be. Request this before make_cluster."""
    image, place = tmp_path / "image", tmp_path / "cluster-1"
    image.touch()
    os.truncate(image, 256 * MIB)
    place.mkdir()
    for command in (["mkfs.ext4", "-q", str(image)], ["mount", "-o", "loop", str(image), str(place)]):
        try:
            subprocess.run(command, capture_output=True, text=True, check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            pytest.skip(f"needs e2fsprogs and the right to mount: {getattr(error, 'stderr', error)}")
    yield image
    subprocess.run(["umount", "--lazy", str(place)], check=True)


def damage_below_the_page_cache(image: Path, blob: Path) -> None:
    intact = blob.read_bytes()
    with blob.open("rb") as file:
        block_bytes = os.fstatvfs(file.fileno()).f_bsize
        (block,) = struct.unpack("i", fcntl.ioctl(file, FIBMAP, struct.pack("i", 3)))
    with image.open("r+b") as disk:
        disk.seek(block * block_bytes)
        disk.write(b"damaged!")
    assert blob.read_bytes() == intact


async def test_damage_is_found_although_the_page_cache_hides_it(image: Path, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, **ON_DISK)
    await cluster.start()
    await write_out_of_the_log(cluster, {f"file-{number}": noise(number, 200_000) for number in range(3)})
    verified, checked, scrubbed = blobs_of(cluster, 1)
    damage_below_the_page_cache(image, verified)
    assert "server 1 can't read file-0" in fs(cluster, "--timeout", 1, "verify")[1]
    await cluster.stop(1)
    damage_below_the_page_cache(image, checked)
    assert f"{checked}: the checksum of block 0 is wrong" in run_program("fileserver", "check", cluster.place(1)).stdout
    damage_below_the_page_cache(image, scrubbed)
    await cluster.start()
    await until_content(cluster, damaged_files=3)


async def test_the_status_says_what_takes_the_space(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("replaced", noise(1, MIB))
        await client.write("replaced", b"small")
        await client.ask(b"upload-begin unfinished id\r\n")
        await client.ask(b"upload-part unfinished id 1 %d\r\n%b\r\n" % (2 * MIB, noise(2, 2 * MIB)))
        for _ in range(11):
            await client.write("small", noise(3, 100_000))
        await client.delete("small")
        status = await client.status()
    assert status["bytes"] == len(b"small")
    assert MIB < status["space"].pop("reserve_bytes") < 32 * MIB  # It grows in steps that depend on the disk.
    assert {key: size // MIB for key, size in status["space"].items()} == {
        "kept_versions": 0,
        "kept_bytes": 0,
        "history_bytes": 2,
        "upload_bytes": 2,
        "log_bytes": 1,
        "snapshot_bytes": 0,
        "missing_reserve_bytes": 0,
        "root_deficit_bytes": 0,
    }


async def test_content_that_no_server_has_is_named_and_never_served(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1, **ON_DISK)
    await cluster.start()
    turn_off_net(f"127.0.0.1:{cluster.port(1)}")
    await write_out_of_the_log(cluster, FILES)
    blob = blobs_of(cluster, 1)[0]
    damage(blob)
    status, said = fs(cluster, "--timeout", 1, "read", "file-0")
    assert status != 0
    assert "the content is damaged on this server's disk" in said
    assert "server 1 has damaged content" in fs(cluster, "status")[1]
    status, said = fs(cluster, "--timeout", 1, "verify")
    assert status == 1
    assert "server 1 can't read file-0" in said
    status, said = fs(cluster, "backup", str(tmp_path / "backup"))
    assert status == 5
    assert "file-0: not saved" in said
    status, said = fs(cluster, "get", "", str(tmp_path / "got"))
    assert status != 0
    assert re.search("file-0: .*the content is damaged", said)
    assert {path.name for path in (tmp_path / "got").iterdir()} == {"file-1", "file-2", "filler"}

    await cluster.stop(1)
    done = run_program("fileserver", "recover", "--yes", cluster.place(1))
    assert done.returncode == 5, done.stderr
    assert f"{blob}: the checksum of block 1 is wrong\n  file-0 has lost content\nThese paths" in done.stderr
    await cluster.start()
    await until_content(cluster, damaged_files=1)
    async with connected(cluster.port(1)) as client:
        await client.write("file-0", FILES["file-0"])
    await until_content(cluster, damaged_files=0, disk_bytes=FILES_BYTES)
    await check_files(cluster, 1, FILES)


@pytest.mark.usefixtures("released_only")
async def test_purging_lost_files_clears_the_damage_report(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, **{**ON_DISK, "history_bytes": 64 * MIB})
    await cluster.start()
    await write_out_of_the_log(cluster, {"rewritten": noise(1, 200_000), "deleted": noise(2, 200_000)})
    await cluster.stop(1)
    for blob in blobs_of(cluster, 1)[:2]:
        blob.unlink()
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("rewritten", b"new")
        await client.delete("deleted")
    await until_content(cluster, damaged_files=2)
    for name in "rewritten", "deleted":
        status, said = fs(cluster, "purge", name)
        assert status == 0, said
    await until_content(cluster, damaged_files=0)
    await check_files(cluster, 1, {"rewritten": b"new"})


async def test_a_copy_replaces_the_lost_files_of_its_target(make_cluster: MakeCluster) -> None:
    source, target = make_cluster(1, **ON_DISK), make_cluster(1, **ON_DISK)
    files = {"a": noise(1, 200_000), "b": noise(2, 200_000)}
    for each in (source, target):
        await each.start()
        await write_out_of_the_log(each, files)
    for blob in blobs_of(target, 1)[:2]:
        damage(blob)
    status, said = fs(source, "copy", "--delete", "--to", f"127.0.0.1:{target.port(1)}")
    assert (status, "are equal" in said) == (0, True), said
    await check_files(target, 1, files)


def kept_beside(backup: Path) -> list[bytes]:
    return [each.read_bytes() for each in backup.parent.glob(f"{backup.name}.*")]


async def test_the_advice_on_a_lost_kept_version_spares_the_intact_ones(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster = make_cluster(1, **ON_DISK)
    await cluster.start()
    assert fs(cluster, "keep", "k/")[0] == 0
    intact = int(fs(cluster, "write", "k/a b", "intact")[1])
    await write_out_of_the_log(cluster, {"k/a%20b": noise(1, 200_000)})
    damage(blobs_of(cluster, 1)[0])
    assert fs(cluster, "write", "k/a b", "written again")[0] == 0
    backup = "backup", "--into", str(tmp_path / "series")
    status, said = fs(cluster, *backup)
    assert (status, "write the lost files again" in said) == (5, False)

    (advice,) = re.findall(" (purge --version .*)", said)
    assert fs(cluster, *shlex.split(advice))[0] == 0
    assert fs(cluster, *backup)[0] == 0
    assert fs(cluster, "read", "--version", str(intact), "k/a b") == (0, "intact")
    await until_content(cluster, damaged_files=0)


async def test_backups_and_copies_have_all_but_the_lost_files(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster, restored, copied = make_cluster(1, **ON_DISK), make_cluster(1), make_cluster(1)
    for each in (cluster, restored, copied):
        await each.start()
    files = {"a%20lost": noise(1, 200_000), "b": noise(2, 200_000), "c-lost": noise(3, 5 * MIB), "d": b"small"}
    await write_out_of_the_log(cluster, files)
    nightly, piped = tmp_path / "nightly", tmp_path / "piped"
    assert fs(cluster, "backup", str(nightly))[0] == 0
    complete = nightly.read_bytes()
    into = "backup", "--into", str(tmp_path / "series"), "--keep", "1"
    assert fs(cluster, *into)[0] == 0
    (tmp_path / "last").write_bytes(complete)
    assert fs(restored, "backup", "--overwrite", str(tmp_path / "last"))[0] == 0
    assert kept_beside(tmp_path / "last") == [complete], "a cluster that awaits its restore has no files"
    blobs_of(cluster, 1)[0].unlink()
    # This blob has the end of its file, and the server hasn't noticed.
    damage([it for it in blobs_of(cluster, 1) if it.stat().st_size > 200_000][-1])

    command = program_command("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "backup", "-")
    done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False, cwd=ROOT)
    assert (done.returncode, re.findall(b"(.*): not saved", done.stderr)) == (5, [b"a lost", b"c-lost"])
    piped.write_bytes(done.stdout)
    status, said = fs(restored, "restore", "--check", "--json", str(piped))
    assert (status, json.loads(said.splitlines()[0])["lost"]) == (0, ["a lost", "c-lost"])
    status, said = fs(restored, "restore", str(piped))
    assert (status, re.findall("(.*): not in this backup", said)) == (5, ["a lost", "c-lost"])
    assert "3 files restored" in said
    status, said = fs(cluster, "copy", "--to", f"127.0.0.1:{copied.port(1)}")
    assert (status, re.findall("(.*): not copied", said)) == (5, ["a lost", "c-lost"])
    for target in (restored, copied):
        await check_files(target, 1, {name: files[name] for name in "bd"})
        async with connected(target.port(1)) as client:
            assert [*await client.list()] == ["b", "d", "filler"]

    for _ in range(2):
        assert fs(cluster, "backup", "--overwrite", str(nightly))[0] == 5
        assert kept_beside(nightly) == [complete]
    assert fs(restored, "backup", str(piped), "--overwrite")[0] == 0
    assert not kept_beside(piped)
    ahead = piped.read_bytes()
    assert fs(copied, "backup", str(piped), "--overwrite")[0] == 0
    assert kept_beside(piped) == [ahead], "the copy is another cluster, with a lower version"

    assert fs(cluster, *into)[0] == 0, "the previous backup has the lost content"
    whole = (tmp_path / "series/latest").resolve()
    (whole / "files/a lost").unlink()
    assert (fs(cluster, *into)[0], whole.exists()) == (5, True)
    for name in ("b", "c-lost", "d"):
        assert (tmp_path / "series/latest/files" / name).read_bytes() == files[name]

    status, said = fs(copied, "restore", str(nightly), "--only", "a*")
    assert (status, "a lost: not in this backup" in said) == (5, True)
    (earlier := tmp_path / "earlier").write_bytes(complete)
    status, said = fs(cluster, "restore", str(earlier), "--only", "", "--overwrite")
    assert (status, re.findall("put (.*)", said)) == (0, ["a lost", "c-lost"])
    await check_files(cluster, 1, files)


async def test_content_that_is_still_in_the_log_needs_no_file(make_cluster: MakeCluster) -> None:
    """Small appends go through the log, which then makes blobs of them."""
    cluster, files = make_cluster(1, content_memory_bytes=0, **QUICK_ELECTIONS), {"a": noise(1, 200_000)}
    files["b"] = files["a"][::-1]
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        for name, content in files.items():
            await client.write(name, content[:100_000])
            await client.ask(b"append %b 100000\r\n%b\r\n" % (name.encode(), content[100_000:]))
    await until_content(cluster, disk_bytes=400_000)
    cluster.kill(1)
    damaged, removed, *_ = blobs_of(cluster, 1)
    removed.unlink()
    assert run_program("fileserver", "check", cluster.place(1)).returncode == 0
    damage(damaged)
    done = run_program("fileserver", "check", cluster.place(1))
    assert (done.returncode, "The log still has this content" in done.stdout) == (1, True)
    done = run_program("fileserver", "recover", "--yes", cluster.place(1))
    assert (done.returncode, "lost content" in done.stderr) == (0, False)
    await cluster.start()
    await check_files(cluster, 1, files)


@pytest.mark.slow
async def test_a_released_cluster_moves_its_content_out(make_cluster: MakeCluster, release_0_2: Path) -> None:
    cluster = make_cluster(3, snapshot_log_bytes=MIB, max_file_bytes=6 * MIB, **QUICK_ELECTIONS)
    cluster.config_file.write_text(load_config(cluster.config_file).to_json())
    cluster.checkout = release_0_2
    await cluster.start()
    await write_out_of_the_log(cluster, FILES)
    cluster.checkout = ROOT
    files = FILES | {"new": noise(9, MIB)}
    cluster.kill(*cluster.ids)
    await cluster.start()
    async with connected(cluster.port(await cluster.leader())) as client:
        await client.write("new", files["new"])
    await until_content(cluster, disk_bytes=FILES_BYTES + MIB)

    async def have_shrunk() -> bool:
        with suppress(FileNotFoundError):
            snapshots = [path.read_bytes() for path in cluster.directory.glob("server-*/*.snap")]
            return not any(content[150_000:150_100] in snapshot for content in files.values() for snapshot in snapshots)
        return False

    await eventually("no snapshot has the content any more", have_shrunk)
    cluster.kill(*cluster.ids)
    await cluster.start()
    for server_id in cluster.ids:
        await check_files(cluster, server_id, files)
    assert fs(cluster, "verify")[0] == 0
    async with connected(cluster.port(1)) as client:
        assert (await client.ask(b"write large %d\r\n" % (6 * MIB + 1))).startswith(b"ERR_CMD_ERR")
