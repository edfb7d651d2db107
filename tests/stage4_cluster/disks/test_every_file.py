"""Damage each file that a real server has created, so that a new kind of file is covered without a new test.

No wrong or older data is served, no healthy server stops, and ``check`` agrees with what the start does.
"""

from __future__ import annotations

import re
import shutil
from functools import partial
from pathlib import Path

import pytest
import trio

from fileserver.client import Client
from fileserver.host.state_format import content_of
from fileserver.testing import Cluster, cluster
from tests.support.clusters import MakeCluster, eventually, noise, run_program
from tests.support.disks.damage import Harm, delete, flip, shorten
from tests.support.mounts import until
from tests.support.operations.upgrades import AT_PREVIOUS_VERSION
from tests.support.prepared_servers import Site

LARGE = noise(1, 300_000)
WITHOUT_STATE = re.compile(r".*\.log|.*\.tmp|pid|reserve.*|scrub|scrub-log").fullmatch
"""Files whose content nothing relies on, so their damage needs no report."""
REWRITTEN_ANYWAY = re.compile(r"clock|lock|end-of-log").fullmatch
"""Files that are empty, or that the next write may repair before they are checked."""


HARMS = (flip, shorten, delete)


def files_in(place: Path) -> list[Path]:
    return sorted(path for path in place.rglob("*") if path.is_file())


def is_log_or_content(path: Path) -> bool:
    return path.suffix in (".seg", ".snap", ".blob")


class Subject:
    """A cluster whose first server has been restarted, and has segments, snapshots and blobs."""

    def __init__(self, servers: Cluster) -> None:
        self.servers = servers
        self.place = servers.directory / "server-1"
        self.writes = 0
        with Client(servers.servers) as client:
            client.write("large", LARGE)
            while len([*self.place.glob("*.snap")]) < 2:
                client.write("filler", noise(self.writes, 2000))
        self.write()
        servers.stop(1)
        servers.restart(1)

    def write(self) -> None:
        self.writes += 1
        with Client(self.servers.servers) as client:
            client.write("counter", str(self.writes))

    def assert_everybody_serves_everything(self) -> None:
        for server_id, address in zip(self.servers.ids, self.servers.servers, strict=True):
            with Client(address) as client:
                assert client.read("counter").content == str(self.writes).encode()
                assert client.read("large").content == LARGE
            assert not re.search("can't serve|Traceback|move .* away", self.servers.log(server_id))
        self.write()

    def damage_while_running(self, paths: list[Path], harm: Harm) -> None:
        expected = [path.name for path in paths if not WITHOUT_STATE(path.name) and not REWRITTEN_ANYWAY(path.name)]
        for path in paths:
            harm(path)
        done = run_program("fs", "--servers", ",".join(self.servers.servers), "verify")
        assert done.returncode == 0, done.stderr
        log = self.servers.log(1) if (self.place / "server.log").exists() else ""
        for name in expected:
            # The server may have been quicker than verify. Blobs are only reported in the log.
            assert name in done.stderr or name in log or name.endswith(".blob"), done.stderr
        (self.place / "server.log").touch()
        self.assert_everybody_serves_everything()
        self.servers.stop(1)
        self.assert_intact()
        self.servers.restart(1)
        self.assert_everybody_serves_everything()

    def damage_while_stopped(self, names: list[str], harm: Harm) -> None:
        self.servers.stop(1)
        for name in names:
            harm(self.place / name)
        done = run_program("fileserver", "check", self.place)
        assert "away" not in done.stdout
        assert (done.returncode, "just start the server" in done.stdout) in ((0, False), (1, True)), done.stdout
        if harm is not delete:
            for name in {*names} & {"birth-mark", "members.json", "last-state", "contact.json"}:
                assert f"{name} is damaged" in done.stdout
        if harm is flip and "end-of-log" in names:
            assert "end-of-log is damaged" in done.stdout
        self.servers.restart(1)
        self.assert_everybody_serves_everything()

    def small_files(self) -> list[str]:
        """Return the files of the stopped server, other than its log and its content."""
        self.servers.stop(1)
        names = [path.name for path in files_in(self.place) if not is_log_or_content(path)]
        self.servers.restart(1)
        return names

    def assert_intact(self) -> None:
        done = run_program("fileserver", "check", self.place)
        assert done.returncode == 0, done.stdout


def three_servers():
    return cluster(3, snapshot_log_bytes=20_000, encrypted_disks=True)


@pytest.mark.parametrize("harm", [flip, *(pytest.param(each, marks=pytest.mark.slow) for each in (shorten, delete))])
def test_all_files_at_once(harm: Harm) -> None:
    with three_servers() as servers:
        subject = Subject(servers)
        subject.assert_everybody_serves_everything()
        subject.damage_while_running(files_in(subject.place), harm)
        subject.damage_while_stopped(subject.small_files(), harm)


@pytest.mark.slow
@pytest.mark.parametrize("harm", HARMS)
def test_each_file_of_a_running_server(harm: Harm) -> None:
    with three_servers() as servers:
        subject = Subject(servers)
        subject.assert_everybody_serves_everything()
        for path in files_in(subject.place):
            # Earlier repairs replace segments and snapshots, so take the oldest or the newest that is there now.
            alike = sorted(subject.place.glob(f"*{path.suffix}")) if path.suffix in (".seg", ".snap") else [path]
            for position in (0, -1)[: len(alike)]:
                alike = sorted(subject.place.glob(f"*{path.suffix}")) if len(alike) > 1 else alike
                if alike[position].exists():
                    subject.damage_while_running([alike[position]], harm)


@pytest.mark.slow
@pytest.mark.parametrize("harm", HARMS)
def test_each_small_file_of_a_stopped_server(harm: Harm) -> None:
    with three_servers() as servers:
        subject = Subject(servers)
        for name in subject.small_files():
            subject.damage_while_stopped([name], harm)
        servers.stop(1)
        subject.assert_intact()


@pytest.mark.parametrize("has_snapshot", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_wrong_cluster_id_without_a_checksum_is_corrected_from_the_log(has_snapshot: bool) -> None:
    """Earlier releases wrote no checksum, and an odd id counts as that of an older cluster."""
    with three_servers() if has_snapshot else cluster(3) as servers:
        if has_snapshot:
            Subject(servers)
        with Client(servers.servers[0]) as client:
            client.write("greeting", "hello")
        servers.stop(1)
        mark = servers.directory / "server-1/birth-mark"
        cluster_id = int(content_of(mark.read_bytes()))
        mark.write_text(f"{cluster_id ^ 1}\n")
        servers.restart(1)
        for server_id, address in zip(servers.ids, servers.servers, strict=True):
            with Client(address) as client:
                client.write("greeting", "again")
            assert "another cluster" not in servers.log(server_id)
        until(lambda: int(mark.read_text()) == cluster_id, 30)


def test_verify_and_health_report_damage_until_it_is_repaired() -> None:
    with cluster(1) as servers:
        fs = partial(run_program, "fs", "--servers", servers.servers[0], "--timeout", 3)
        path = servers.directory / "server-1/members.json"
        path.unlink()
        path.mkdir()
        done = fs("verify")
        assert done.returncode == 1
        assert "server 1 has found damaged files (members.json), and hasn't repaired them yet" in done.stderr
        done = fs("health")
        assert "server 1 has damaged files that it hasn't rewritten yet: members.json" in done.stdout + done.stderr
        path.rmdir()
        done = fs("verify")
        assert done.returncode == 0
        assert "server 1 has found damaged files (members.json), and has repaired them" in done.stderr
        done = fs("health")
        assert "damaged" not in done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.usefixtures("released_only")
async def test_the_previous_release_reads_these_files(make_cluster: MakeCluster, previous_release: Path) -> None:
    servers = make_cluster(3)
    servers.prefix = AT_PREVIOUS_VERSION
    await servers.start()
    await eventually("the cluster id is recorded", trio.Path(servers.place(1) / "birth-mark").exists)
    cluster_id = (await servers.status(1))["cluster_id"]
    servers.prefix = ()
    for checkout in (previous_release, servers.checkout):
        await servers.stop(1)
        mark = (servers.place(1) / "birth-mark").read_bytes()
        servers.checkout = checkout
        await servers.start(1)
        assert (await servers.same_everywhere())["cluster_id"] == cluster_id
        assert (servers.place(1) / "birth-mark").read_bytes() == mark, "an unreadable mark would be replaced"
    assert "damaged" not in servers.log(1)


@pytest.mark.slow
@pytest.mark.parametrize("harm", HARMS)
def test_each_file_of_a_joined_server(tmp_path: Path, harm: Harm) -> None:
    """Its configuration names no other server. Files that people edit are named in an error, and never replaced."""
    with Site(tmp_path / "site") as site:
        first, second = site.machines[:2]
        site.found().start()
        assert second.prepare("join", site.invite(first)).returncode == 0
        second.start()
        second.wait_for_voters(1, 2)
        second.kill()
        for path in files_in(second.directory):
            if is_log_or_content(path) or not path.exists():
                continue
            original = shutil.copy2(path, tmp_path / "original")
            harm(path)
            checked = run_program("fileserver", "check", second.directory)
            is_edited = path.name in ("cluster.json", "ca.pem", "ca.key")
            assert ("UNUSABLE" in checked.stdout and path.name in checked.stdout) == is_edited, path
            if is_edited and path.name != "ca.key":  # Only the next certificate needs the key.
                started = run_program("fileserver", "--dir", second.directory)
                assert started.returncode != 0
                assert path.name in started.stderr
                assert "away" not in started.stderr + checked.stdout
            else:
                second.start()
                with site.admin(second) as client:
                    client.write("name", path.name)
                second.wait_for_voters(1, 2)
                second.kill()
            if path.parent == second.directory:
                shutil.copy2(original, path)
        assert first.process.poll() is None
