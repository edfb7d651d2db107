"""The worst moments of a server whose files fill a machine of 512 MiB, and whether the advice of ``health`` helps."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle, islice
from random import Random
from threading import Barrier

import pytest

from tests.support.full_machines import (
    accepts_writes,
    fill,
    fs_on,
    hold_memory,
    memory_problem,
    numbered,
    report,
    try_fs_on,
    write_until_refused,
)
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS
from tests.support.s3.public_bucket import PublicBucket, response_on, status_on
from tests.support.small_machines import MIB, small_cluster

pytestmark = [pytest.mark.linux("cgroups"), pytest.mark.timeout(900)]

SYSTEM_BYTES = 150 * MIB
VISITORS = 1000
UPLOADERS = 100
PHOTO = Random(0).randbytes(500_000)


def send_crowd(bucket):
    """Connect all at once, then download or upload a photo. Count the outcomes."""
    have_connected = Barrier(VISITORS, timeout=2 * PATIENCE_SECONDS)
    upload = bucket.put("uploaded", len(PHOTO)) + PHOTO

    def visit(number):
        with bucket.connect() as connection:
            have_connected.wait()
            if number < UPLOADERS:
                try:
                    connection.sendall(upload)
                    return f"upload {status_on(connection)}"
                except OSError:  # A refusal may come before the body has been sent.
                    return "upload cut short"
            connection.sendall(bucket.head("GET", "/pub/photo"))
            with response_on(connection) as response:
                return "download" if response.read() == PHOTO else f"download {response.status}"

    with ThreadPoolExecutor(VISITORS) as threads:
        return Counter(threads.map(visit, range(VISITORS)))


def take_snapshot(site, machine):
    """Purge a file. To erase it, the servers take a snapshot and drop their log."""
    before_index = machine.status()["commit_index"]
    with site.admin(machine) as admin:
        admin.delete("secret")
        admin.purge("secret")
    until(lambda: machine.status()["first_index"] > before_index + 1, 2 * PATIENCE_SECONDS)


def take_snapshot_and_restart(site, machine):
    """Return the memory of the content that has moved to disk."""
    with site.admin(machine) as admin:
        admin.write("secret", b"text")
    take_snapshot(site, machine)
    machine.kill()
    machine.start()
    until(lambda: accepts_writes(site, machine), PATIENCE_SECONDS)
    with site.admin(machine) as admin:
        admin.delete("note")


def delete_a_fifth(site, machine):
    with site.admin(machine) as admin:
        for folder in range(machine.status()["files"] // 5000 + 1):
            admin.delete_all(f"docs/{folder}/")


@pytest.mark.parametrize("system_mib", [4, 150])
def test_a_full_server_survives_a_snapshot_a_crowd_and_a_restart(system_mib):
    with small_cluster() as site:
        (machine,) = site.machines
        hold_memory(machine, system_mib * MIB)
        with site.admin(machine) as admin:
            admin.write("secret", b"text")
        bucket = PublicBucket(site)
        bucket.store("photo", PHOTO)
        written = fill(site, machine, numbered("docs"))
        report(f"{written:,} files", machine)
        files = machine.status()["files"]

        take_snapshot(site, machine)
        report("a snapshot", machine)

        outcomes = send_crowd(bucket)
        report(f"a crowd with {dict(outcomes)}", machine)
        assert outcomes["download"] == VISITORS - UPLOADERS

        machine.kill()
        machine.start()
        assert bucket.read("photo") == PHOTO
        report("a restart", machine)
        assert machine.status()["files"] >= files - 1

        fill(site, machine, numbered("more"))
        report("full again", machine)
        assert "Delete files" in memory_problem(machine)["advice"]
        delete_a_fifth(site, machine)
        until(lambda: accepts_writes(site, machine), PATIENCE_SECONDS)
        report("deleting files", machine)


def test_a_follower_with_a_full_state_catches_up_from_a_snapshot():
    with small_cluster(3) as site:
        leader = next(each for each in site.machines if each.status()["role"] == "leader")
        follower = next(each for each in site.machines if each is not leader)
        with site.admin(leader) as admin:
            admin.write("secret", b"text")
        written = fill(site, leader, numbered("docs"))
        report(f"{written:,} files", leader)

        follower.kill()
        take_snapshot(site, leader)
        report("a snapshot without the follower", leader)

        commit_index = leader.status()["commit_index"]
        follower.start()
        until(lambda: follower.process.poll() or follower.status().get("applied_index", 0) >= commit_index, 300)
        report("the follower that caught up", follower)
        report("its leader", leader)
        assert follower.status()["files"] == leader.status()["files"]

        assert "Delete files" in memory_problem(leader)["advice"]
        delete_a_fifth(site, leader)
        until(lambda: accepts_writes(site, follower), PATIENCE_SECONDS)
        for machine in site.machines:
            report("deleting files", machine)


def test_a_mass_delete_on_a_full_server_can_be_undone():
    with small_cluster() as site:
        (machine,) = site.machines
        hold_memory(machine, SYSTEM_BYTES)
        fs_on(site, machine, "keep", "docs/", "--days", "30")
        written = fill(site, machine, numbered("docs"))
        last_good_version = machine.status()["version"]
        fs_on(site, machine, "rm", "-r", "docs")
        report(f"deleting {written:,} files under a rule", machine)
        assert machine.status()["files"] == 0
        assert "history_bytes" not in str(memory_problem(machine))
        undo = "undo", "docs/", "--since", str(last_good_version + 1)
        done = try_fs_on(site, machine, *undo)
        if done.returncode:  # The command's own memory only just fits. Otherwise the advice is to run it elsewhere.
            assert b"memory is nearly full" in done.stderr
            done = site.fs(machine, *undo)
        assert done.returncode == 0, done.stderr
        report("the undo", machine)
        assert machine.status()["files"] == written
        use = machine.status()["memory_use"]
        assert use["files_bytes"] > written * 4096 > use["kept_bytes"], "the files share their versions' content"


def test_deleting_all_files_ends_the_warning_of_an_idle_server():
    with small_cluster() as site:
        (machine,) = site.machines
        hold_memory(machine, SYSTEM_BYTES)
        fill(site, machine, numbered("docs"))
        fs_on(site, machine, "rm", "-r", "docs")
        report("deleting all files", machine)
        assert "history_bytes" not in str(memory_problem(machine))
        until(lambda: memory_problem(machine) is None, PATIENCE_SECONDS)


def test_purging_ends_a_refusal_that_kept_versions_have_caused():
    with small_cluster() as site:
        (machine,) = site.machines
        fs_on(site, machine, "keep", "app/", "--days", "30")
        fill(site, machine, cycle(islice(numbered("app"), 100)))
        report("kept versions", machine)
        problem = memory_problem(machine)
        assert "(in use: kept versions " in problem["message"]
        assert problem["advice"].startswith("Purge kept versions")

        fs_on(site, machine, "purge", "-r", "app")
        until(lambda: accepts_writes(site, machine), PATIENCE_SECONDS)
        report("their purge", machine)
        assert machine.status()["files"] == 101


def test_a_smaller_history_ends_a_refusal_that_the_history_has_caused():
    with small_cluster() as site:
        (machine,) = site.machines
        machine.kill()
        machine.configure(history_bytes=512 * MIB)
        machine.start()
        fill(site, machine, cycle(islice(numbered("app"), 100)))
        report("a large history", machine)
        problem = memory_problem(machine)
        assert "(in use: the history " in problem["message"]
        assert problem["advice"].startswith("Lower history_bytes")

        machine.kill()
        machine.configure(history_bytes=16 * MIB)
        machine.start()
        until(lambda: accepts_writes(site, machine), PATIENCE_SECONDS)
        report("a smaller history", machine)


@pytest.mark.parametrize(("memory_mib", "files_min"), [(512, 25_000), (1024, 105_000)])
def test_a_machine_holds_as_many_files_in_memory_as_the_manual_says(memory_mib, files_min):
    with small_cluster(memory_bytes=memory_mib * MIB) as site:
        (machine,) = site.machines
        hold_memory(machine, SYSTEM_BYTES)
        PublicBucket(site)  # Starts the gateway.
        written = fill(site, machine, numbered("docs"), 4096)
        report(f"{written:,} files in {memory_mib} MiB", machine)
        assert written >= files_min

        use = machine.status()["memory_use"]
        assert sum(use.values()) == pytest.approx(machine.used_bytes(), abs=16 * MIB)
        assert use["other_programs_bytes"] == pytest.approx(SYSTEM_BYTES, abs=16 * MIB)
        assert written * 4096 < use["files_bytes"] < written * (4096 + 1024)


def test_an_upload_of_more_than_fits_into_memory_is_never_refused_and_its_backup_restores(tmp_path):
    files = 30_000
    with small_cluster() as site:
        (machine,) = site.machines
        hold_memory(machine, SYSTEM_BYTES + 60 * MIB)
        assert write_until_refused(site, machine, islice(numbered("docs"), files), 4096) == files
        report("the upload", machine)
        assert site.fs(machine, "backup", tmp_path / "backup").returncode == 0
    with small_cluster() as site:
        (machine,) = site.machines
        hold_memory(machine, SYSTEM_BYTES + 60 * MIB)
        done = site.fs(machine, "restore", tmp_path / "backup")
        assert done.returncode == 0, done.stderr
        report("the restore", machine)
        assert machine.status()["files"] == files


def store_sealed_versioned_files(site, machine, files):
    machine.kill()
    machine.configure(content_memory_bytes=0)
    machine.start()
    fs_on(site, machine, "keep", "docs/", "--days", "30")
    assert write_until_refused(site, machine, islice(numbered("docs"), files), 2048) == files
    until(lambda: machine.status()["content"]["disk_bytes"] > files * 2047, 300)
    take_snapshot_and_restart(site, machine)


def delete_and_undo(site, machine, files):
    last_good_version = machine.status()["version"]
    done = site.fs(machine, "rm", "-r", "docs")
    report(f"deleting {files - machine.status()['files']:,} files", machine)
    assert b"too little memory to keep more deleted files" in done.stderr
    assert 0 < machine.status()["files"] < files
    done = site.fs(machine, "undo", "docs/", "--since", str(last_good_version + 1))
    assert done.returncode == 0, done.stderr
    report("the undo", machine)
    assert machine.status()["files"] == files


def test_deleting_a_versioned_folder_of_sealed_files_stops_in_time_to_be_undone():
    files = 25_000
    with small_cluster() as site:
        (machine,) = site.machines
        store_sealed_versioned_files(site, machine, files)
        hold_memory(machine, machine.memory_bytes - machine.used_bytes() - 78 * MIB)
        delete_and_undo(site, machine, files)


def test_a_server_accepts_writes_after_the_undo_of_a_delete_that_it_has_stopped():
    files = 25_000
    with small_cluster() as site:
        (machine,) = site.machines
        store_sealed_versioned_files(site, machine, files)
        hold_memory(machine, machine.memory_bytes - machine.used_bytes() - 165 * MIB)
        assert accepts_writes(site, machine)
        delete_and_undo(site, machine, files + 1)
        until(lambda: accepts_writes(site, machine), PATIENCE_SECONDS)
