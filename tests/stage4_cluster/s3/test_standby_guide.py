"""Follow docs/standby.md with the real restic, quotas and a locked rule, while sessions keep changing."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from threading import Event

import pytest

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.clusters import ROOT, noise
from tests.support.markers import needs
from tests.support.programs import awaited
from tests.support.s3.guide import Reader

GUIDE = (ROOT / "docs" / "standby.md").read_text().replace("quintet-fs", "bin/fs")


def command(text):
    """Return the guide's first command with this text."""
    return next(line for line in re.findall(r"(?m)^ *(bin/fs .*)$", GUIDE) if text in line)


@contextmanager
def changing_sessions(servers):
    is_done = Event()

    def write():
        with Client(servers.servers) as client:
            for number in count():
                client.write(f"sessions/{number % 20}", noise(number, 1000), expires_in_seconds=1800)
                if is_done.wait(0.05):
                    return

    with ThreadPoolExecutor() as threads:
        writer = threads.submit(write)
        try:
            yield
        finally:
            is_done.set()
        writer.result()


@pytest.mark.slow
@pytest.mark.timeout(280)
@needs("restic")
def test_a_restic_repository_fails_over_from_a_busy_cluster(tmp_path):
    with cluster() as main, cluster() as standby, Client(main.servers) as source, Client(standby.servers) as target:
        here = Reader(main, tmp_path / "main")
        there = Reader(standby, tmp_path / "standby")
        addresses = f"MAIN={main.servers[0]} STANDBY={standby.servers[0]}\n"
        (here.home / "docs" / "data").write_bytes(noise(1, 3 << 20))
        here.run(addresses + 'bin/fs --servers "$MAIN" quota backups/ --bytes 5M')
        there.run(addresses + 'bin/fs --servers "$STANDBY" quota backups/ --bytes 10M')
        there.run(addresses + command("--lock").replace("orders/", "backups/"))

        def restic(reader, arguments):
            return reader.run(f"{reader.restic_settings()}\nrestic {arguments}")

        def catch_up(marker):
            source.write(marker, "")
            awaited(lambda: target.exists(marker), copy)

        with here.start(addresses + "exec " + command('--to "$STANDBY" --follow')) as copy:
            with changing_sessions(main):
                restic(here, "init")
                restic(here, "backup docs")
                catch_up("backed-up")
                assert "no errors were found" in restic(there, "check --no-lock --read-data")
            catch_up("stopped-writing")
            here.run(addresses + command("--check"))

            # The forgotten copy must leave the work in the standby alone.
            assert "saved" in restic(there, "backup --tag later docs")
            assert copy.wait(120) == 2

        assert "later" in restic(there, "snapshots")
        here.run(addresses + command('--to "$MAIN" --delete'))
        assert "no errors were found" in restic(here, "check --read-data")
        assert "later" in restic(here, "snapshots")
