"""The safety net with the defaults of ``init``: a large mistake is undone, and a busy queue harms nothing."""

import os
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from itertools import islice

import pytest

from tests.support.effort import effort
from tests.support.mounts import until
from tests.support.prepared_servers import Site
from tests.support.processes import Process
from tests.support.s3_clients import s3_client
from tests.support.small_machines import MIB, small_cluster

pytestmark = pytest.mark.timeout(1800)

FILES = effort(3000, thorough=20_000)
TTL_SECONDS = 100_000


def chunks(items, size):
    items = iter(items)
    while chunk := [*islice(items, size)]:
        yield chunk


def store_scans(files):
    chance = random.Random(1)
    for numbers in chunks(range(FILES), 200):
        with files.transaction() as changes:
            for number in numbers:
                size = chance.choices([100, 3000, 20_000, 300_000, 2 * MIB], [600, 300, 90, 8, 2])[0]
                attributes = {"mode": chance.choice(["33152", "33188"])}
                # An overwrite would remove the TTL, and an undo leaves an existing file's deadline alone.
                ttl = chance.choice([0, TTL_SECONDS]) if number % 5 else 0
                content = chance.randbytes(size)
                changes.write(f"scans/{number}", content, expires_in_seconds=ttl, attributes=attributes)


def state_of(files):
    """Return each scan's checksum and mode, and whether it expires."""

    def describe(path):
        info = files.info(path)
        return path, (sha256(files.read(path).content).digest(), info.attributes.get("mode"), info.expires_in_seconds)

    with ThreadPoolExecutor(8) as pool:
        described = dict(pool.map(describe, [each.path for each in files.list("scans/")]))
    assert all(TTL_SECONDS - 1800 < ttl <= TTL_SECONDS for _, _, ttl in described.values() if ttl)
    return {path: (checksum, mode, bool(ttl)) for path, (checksum, mode, ttl) in described.items()}


def damage_through_s3(site, machine):
    key = site.fs(machine, "users", "key", "admin").stdout.decode().split()[-1]
    with s3_client(machine.port + 300, "admin", key, site.tls.ca) as s3, ThreadPoolExecutor(8) as pool:
        for numbers in chunks((each for each in range(FILES) if each % 5), 1000):
            s3.delete_objects(Bucket="scans", Delete={"Objects": [{"Key": str(each)} for each in numbers]})
        [*pool.map(lambda number: s3.put_object(Bucket="scans", Key=str(number), Body=b"bad"), range(0, FILES, 5))]


def test_an_undo_that_is_killed_with_the_leader_is_repeated_and_undone_exactly(tmp_path):
    with Site(tmp_path) as site:
        machines = site.machines[:3]
        site.found().start()
        for machine in machines[1:]:
            assert machine.prepare("join", site.invite(machines[0])).returncode == 0
            machine.start()
        machines[0].wait_for_voters(1, 2, 3)
        files = site.enter_context(site.admin(*machines))
        store_scans(files)
        good = state_of(files)
        since = files.stat(f"scans/{FILES - 1}").version + 1
        damage_through_s3(site, machines[0])
        bad = state_of(files)
        for number in range(1000):
            last = files.write(f"other/{number}", os.urandom(100_000))

        leader = machines[files.status()["leader"] - 1]
        options = "--servers", leader.address, "--ca", site.tls.ca, "--user", "admin"
        command = sys.executable, "-m", "fileserver.cli", "fs", *options, "undo", "scans/", "--since", str(since)
        with Process(command, env=os.environ | {"QUINTET_TOKEN": site.admin_token}, stdin=subprocess.DEVNULL) as undo:
            until(lambda: files.status()["version"] > last, 300)
            undo.kill()
            leader.kill()
        assert len(files.list("scans/")) < FILES

        survivor = next(each for each in machines if each is not leader)
        repeated = site.fs(survivor, "undo", "scans/", "--since", str(since))
        assert repeated.returncode == 0, repeated.stderr
        assert state_of(files) == good
        reversed_ = site.fs(survivor, "undo", "scans/", "--since", str(last + 1))
        assert reversed_.returncode == 0, reversed_.stderr
        assert state_of(files) == bad


@pytest.mark.linux("cgroups")
def test_a_queue_in_512_mib_causes_no_warning_and_spares_deleted_photos():
    with small_cluster() as site, site.admin(site.machines[0]) as files:
        photos = {f"photos/{number}": os.urandom(300_000 if number < 20 else 2000) for number in range(500)}
        for path, content in photos.items():
            since = files.write(path, content) + 1
        files.delete_all("photos/")
        for jobs in chunks(range(80_000), 400):
            with files.transaction() as changes:
                for job in jobs:
                    changes.write(f"queue/{job:07}", os.urandom(3000))
            files.delete_all("queue/")
            assert files.status()["problems"] == []
        assert files.status()["safety_net"]["versions"] < 80_000
        assert files.undo("photos/", since) == len(photos)
        assert {each.path: each.content for each in files.read_all("photos/")} == photos
