"""The copies that real tools make through ``backup --then`` are good, night after night."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver.client import Client
from tests.support.backups.series import everything, restored
from tests.support.clusters import program_command
from tests.support.deployment.manual import RESTIC_PASSWORD, local_restic_recipe, manual
from tests.support.programs import invoke
from tests.support.standalone import standalone_server
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

RCLONE = "rclone sync --no-unicode-normalization --delete-before . offsite:quintet"


def needs(program: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(not shutil.which(program), reason=f"{program} isn't installed")


class Office:
    """A cluster whose files all have the same size and date, and its nightly backup."""

    def __init__(self, address: object, client: Client, directory: Path) -> None:
        self.client, self._directory = client, directory
        self.fs = shlex.join(program_command("fs", "--servers", str(address)))
        self.copy = directory / "copy"
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "AWS_EC2_METADATA_DISABLED": "true"}
        self.environment["PYTHONPATH"] = str(Path(__file__).parents[3])
        client.keep("docs/", days=30)
        with client.transaction() as changes:
            for name in "abcdefg":
                changes.write(f"docs/{name}", name * 10)
                changes.write(f"plain/{name}", name * 10)

    def run(self, lines: str) -> None:
        lines = lines.replace("/backups/", f"{self._directory}/").replace("quintet-fs", self.fs)
        subprocess.run(["sh", "-ec", lines], env=self.environment, check=True)

    def back_up(self, command: str) -> None:
        self.run(f"quintet-fs backup --into /backups/quintet --keep 2 --then {shlex.quote(command)}")

    def swap(self, first: str, second: str) -> None:
        for old, new in (first, "aside"), (second, first), ("aside", second):
            self.client.rename(old, new)

    def nights(self, *, with_renames: bool = True) -> Iterator[None]:
        """Yield each night, after a day's changes."""
        for name in "bcd":
            self.client.write(f"docs/{name}", "new")
        yield
        for edited, pruned, moved in ("abe", "fcg"):
            self.client.write(f"docs/{edited}", "new")
            self.client.purge(f"docs/{pruned}")
            self.client.delete(f"plain/{pruned}")
            if with_renames:
                self.swap("plain/a", f"plain/{moved}")
                self.swap("docs/e", "docs/g")
            yield

    def check_copy(self) -> None:
        done = invoke("fs", "restore", "--check", self.copy)
        assert done.returncode == 0, done.stderr
        assert restored(self.copy) == everything(self.client)


@pytest.fixture
def office(tmp_path: Path) -> Iterator[Office]:
    with standalone_server() as address, Client([address]) as client:
        yield Office(address, client, tmp_path)


@pytest.fixture
def s3(office: Office) -> Iterator[str]:
    """The URL of another Quintet, which has the bucket ``quintet``."""
    with server_without_raft() as server, Client(server.servers) as client:
        client.write("quintet/", b"")
        office.environment |= {"AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any"}
        yield f"http://{server.address(1, 's3')}"


def rsync_to(copy: Path) -> str:
    line = manual("rsync -a --delete ./ backup@offsite.example.com:quintet/")
    return line.replace("backup@offsite.example.com:quintet", str(copy))


def rclone_to(copy: Path) -> str:
    return manual(RCLONE).replace("offsite:quintet", str(copy))


@needs("rsync")
def test_rsync(office: Office) -> None:
    for _ in office.nights():
        office.back_up(rsync_to(office.copy))
        office.check_copy()


@needs("rsync")
def test_rsync_after_a_night_on_which_it_has_failed(office: Office) -> None:
    office.back_up(rsync_to(office.copy))
    office.client.delete("plain/a")
    with pytest.raises(subprocess.CalledProcessError):
        office.back_up("false")
    office.client.rename("plain/b", "plain/a")
    office.back_up(rsync_to(office.copy))
    office.check_copy()


@pytest.mark.slow
@needs("rclone")
def test_rclone_to_a_disk(office: Office) -> None:
    for _ in office.nights():
        office.back_up(rclone_to(office.copy))
        office.check_copy()


@pytest.mark.slow
@needs("rclone")
def test_rclone_with_names_that_it_could_confuse(office: Office) -> None:
    composed = "caf\u00e9"
    decomposed = "cafe\u0301"
    for names in ([decomposed, "a", "b/c"], [composed, "a/c", "b"], [composed, decomposed]):
        for name in names:
            office.client.write(f"odd/{name}", name)
        office.back_up(rclone_to(office.copy))
        office.check_copy()
        for name in names:
            office.client.delete(f"odd/{name}")


@pytest.mark.slow
@needs("rclone")
def test_rclone_to_s3(office: Office, s3: str) -> None:
    settings = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": s3, "ACCESS_KEY_ID": "any", "SECRET_ACCESS_KEY": "any"}
    office.environment |= {f"RCLONE_CONFIG_OFFSITE_{name}": value for name, value in settings.items()}
    for _ in office.nights():
        office.back_up(manual(RCLONE))
        office.run(f"rm -rf {office.copy}; rclone copy offsite:quintet {office.copy}")
        office.check_copy()


@pytest.mark.slow
@needs("restic")
def test_restic(office: Office, tmp_path: Path) -> None:
    creating, saving, restoring = local_restic_recipe(tmp_path)
    fetching = restoring.splitlines()[0].replace("/backups/recovered", str(office.copy))
    office.run(creating)
    office.run(f"RESTIC_PASSWORD={shlex.quote(RESTIC_PASSWORD)} restic --repo /backups/restic snapshots")
    for _ in office.nights():
        office.run(f"{saving}\nrm -rf {office.copy}; {fetching}")
        office.check_copy()


@pytest.mark.slow
@needs("aws")
def test_aws_s3_sync_copies_kept_versions_but_misses_renames_as_the_manual_says(office: Office, s3: str) -> None:
    sync = f"aws --endpoint-url {s3} --region us-east-1 s3 sync --delete"

    def send_and_fetch() -> None:
        office.back_up(f"{sync} . s3://quintet")
        office.run(f"rm -rf {office.copy}; {sync} s3://quintet {office.copy}")

    for _ in office.nights(with_renames=False):
        send_and_fetch()
        office.check_copy()
    office.client.write("plain/new", "n" * 10)
    send_and_fetch()
    office.client.rename("plain/g", "plain/new")
    send_and_fetch()
    assert (office.copy / "files/plain/new").read_text() == "n" * 10
    manual("**Don't use `aws s3 sync`.**")
