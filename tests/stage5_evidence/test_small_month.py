"""A compressed month on the cheapest machine: 512 MiB, of which the system takes 150, and every default.

rclone, restic and the application run on other computers. The nightly backup, the undo and the restore run on the
server's own machine, and count towards its memory.
"""

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from random import Random
from threading import Event

import pytest

from tests.support.full_machines import fill, fs_on, hold_memory, numbered, report, write_until_refused
from tests.support.markers import needs
from tests.support.s3.public_bucket import S3_OFFSET
from tests.support.s3_clients import s3_client
from tests.support.small_machines import MIB, small_cluster

pytestmark = [pytest.mark.linux("cgroups"), pytest.mark.timeout(1800)]

SYSTEM_BYTES = 150 * MIB
WEEKS = 4
"""Each ends with one night's jobs."""
PHOTOS_PER_WEEK = 500
ORIGINALS_PER_WEEK = 20
"""So many of the photos have a camera's size. The rest are scaled down, to spare the test's disk."""
NOTES_PER_WEEK = 750
REWRITES_PER_WEEK = 5000
"""Of 2 KiB each, so that the month overflows the history more than twice."""


class Laptop:
    """A computer with photos and notes, which rclone syncs and restic backs up."""

    def __init__(self, site, secret_key, home):
        self.home = home
        self._noise = Random(0)
        endpoint = f"https://127.0.0.1:{site.machines[0].port + S3_OFFSET}"
        self._environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "SSL_CERT_FILE": str(site.tls.ca),
            "AWS_ACCESS_KEY_ID": "admin",
            "AWS_SECRET_ACCESS_KEY": secret_key,
            "AWS_EC2_METADATA_DISABLED": "true",
            "RCLONE_CONFIG_QUINTET_TYPE": "s3",
            "RCLONE_CONFIG_QUINTET_PROVIDER": "Other",
            "RCLONE_CONFIG_QUINTET_ACCESS_KEY_ID": "admin",
            "RCLONE_CONFIG_QUINTET_SECRET_ACCESS_KEY": secret_key,
            "RCLONE_CONFIG_QUINTET_ENDPOINT": endpoint,
            "RESTIC_REPOSITORY": f"s3:{endpoint}/restic",
            "RESTIC_PASSWORD": "choose-one",
        }

    def run(self, *command):
        done = subprocess.run(command, cwd=self.home, env=self._environment, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr[-2000:]

    def add_week(self, week):
        sizes = {f"photos/{week}/{n}.jpg": (20_000, 300_000) for n in range(ORIGINALS_PER_WEEK, PHOTOS_PER_WEEK)}
        sizes |= {f"photos/{week}/{n}.jpg": (2_000_000, 6_000_000) for n in range(ORIGINALS_PER_WEEK)}
        sizes |= {f"notes/{week}/{n}.txt": (100, 4000) for n in range(NOTES_PER_WEEK)}
        for name, limits in sizes.items():
            file = self.home / "files" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(self._noise.randbytes(self._noise.randint(*limits)))


@contextmanager
def application_running(s3):
    """Rewrite a few objects during the block, without retries, and expect every write to succeed."""
    has_ended = Event()

    def rewrite():
        noise = Random(1)
        while not has_ended.wait(0.1):
            s3.put_object(Bucket="app", Key=f"state/{noise.randrange(10)}", Body=noise.randbytes(30_000))

    with ThreadPoolExecutor(1) as thread:
        writes = thread.submit(rewrite)
        try:
            yield
        finally:
            has_ended.set()
        writes.result()


def live_a_month(site, machine, home):
    with site.admin(machine) as admin:
        secret_key = admin.users.new_key("admin")
    s3 = site.enter_context(s3_client(machine.port + S3_OFFSET, "admin", secret_key, site.tls.ca))
    for bucket in ("family", "app"):
        s3.create_bucket(Bucket=bucket)
    fs_on(site, machine, "keep", "family/", "--days", "30")
    laptop = Laptop(site, secret_key, home)
    laptop.run("restic", "init")

    with application_running(s3):
        for week in range(WEEKS):
            laptop.add_week(week)
            laptop.run("rclone", "sync", "files", "quintet:family")
            laptop.run("restic", "backup", "files/notes", f"files/photos/{week}")
            sessions = (f"app/sessions/{number % 200}" for number in range(REWRITES_PER_WEEK))
            assert write_until_refused(site, machine, sessions, 2048) == REWRITES_PER_WEEK
            report(f"week {week + 1}", machine)
            fs_on(site, machine, "backup", "--into", machine.home / "backups", "--keep", "2")
            report("its backup", machine)
        laptop.run("restic", "forget", "--keep-last", "2", "--group-by", "host", "--prune")

        with site.admin(machine) as admin:
            last_good_version = admin.write("app/marker", b"")
        laptop.run("rclone", "delete", "quintet:family")
        assert s3.list_objects_v2(Bucket="family")["KeyCount"] == 0
        report("the mass delete", machine)
        fs_on(site, machine, "undo", "family/", "--since", str(last_good_version + 1))
        report("its undo", machine)
        laptop.run("rclone", "check", "--download", "files", "quintet:family")
        laptop.run("restic", "check")

    # rclone and restic retry, so only the server knows whether it has refused them.
    log = "".join(each.read_text() for each in machine.directory.rglob("server.log"))
    assert log
    assert "memory is short" not in log


def contents(site, machine):
    with site.admin(machine) as admin:
        return [(each.name, each.version, each.size_bytes) for each in admin.list("")]


@needs("rclone")
@needs("restic")
def test_a_month_fits_and_the_full_server_restores_on_a_machine_of_the_same_size(tmp_path):
    with small_cluster() as old_site, small_cluster() as new_site:
        (old,) = old_site.machines
        hold_memory(old, SYSTEM_BYTES)
        live_a_month(old_site, old, tmp_path)
        shutil.rmtree(tmp_path / "files")

        added = fill(old_site, old, numbered("archive"))
        report(f"{added:,} more files of 4 KiB", old)
        fs_on(old_site, old, "backup", "--into", old.home / "backups", "--keep", "2")
        report("the full server's backup", old)

        (new,) = new_site.machines
        hold_memory(new, SYSTEM_BYTES)
        fs_on(new_site, new, "restore", old.home / "backups/latest")
        report("its restore", new)
        new_site.admin_token = old_site.admin_token
        assert contents(new_site, new) == contents(old_site, old)
