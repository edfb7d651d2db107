"""A restore has several large files in flight, although its server fails or allows few connections."""

from __future__ import annotations

from io import BytesIO

from fileserver import testing
from fileserver.backup.restoring import restore
from fileserver.backup.saving import EVERYTHING, save
from fileserver.client import Client
from tests.support.backups.progress import Count
from tests.support.clusters import noise
from tests.support.standalone import standalone_server


def backup_of(files: dict[str, bytes]) -> BytesIO:
    backup = BytesIO()
    with standalone_server() as address, Client([address]) as source:
        for name, content in files.items():
            source.write(name, content)
        save(source, backup, Count(), EVERYTHING)
    backup.seek(0)
    return backup


def test_large_files_arrive_although_the_server_limits_connections() -> None:
    files = {f"photos/{number:02}": noise(number, 300_000) for number in range(12)}
    with testing.cluster(1, connections_per_address=3) as one, Client(one.servers, timeout_seconds=20) as client:
        assert restore(client, backup_of(files), Count()).missing_files == 0
        assert {name: client.read(name).content for name in files} == files


def test_large_files_arrive_although_the_leader_is_killed() -> None:
    files = {f"photos/{number:02}": noise(number, 300_000 if number % 5 else 10) for number in range(30)}
    backup = backup_of(files)

    class Killing(Count):
        def add(self, size_bytes: int) -> None:
            super().add(size_bytes)
            if self.files == 3:
                three.kill(three.leader())

    progress = Killing()
    with testing.cluster(3) as three, Client(three.servers, timeout_seconds=60) as client:
        assert restore(client, backup, progress).missing_files == 0
        assert progress.files == len(files)
        assert {name: client.read(name).content for name in files} == files
