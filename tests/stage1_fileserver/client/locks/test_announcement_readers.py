"""Mirrors and ``get`` deliver announcements, and bridge the gap that an outage leaves."""

from queue import Queue

import pytest

from fileserver.client import Client
from fileserver.client.watches import grace
from fileserver.client.watches.watch import Watcher
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

ANNOUNCED = {"quintet-lock": "1", "quintet-announcer": "0"}


@pytest.fixture
def server():
    with server_without_raft() as server:
        yield server


@pytest.fixture
def client(server):
    with Client(server.servers) as client:
        yield client


def expire(client, name):
    with client.watch(name) as changes:
        client.touch(name, 1)
        return changes.wait(60).version


@pytest.fixture
def after_an_outage(monkeypatch):
    monkeypatch.setattr(grace, "OUTAGE_SECONDS", 0)
    monkeypatch.setattr(grace, "GRACE_SECONDS", 600)


@pytest.mark.usefixtures("after_an_outage")
def test_a_mirror_waits_for_announcements_but_not_for_data(client, server, make_client):
    client.write("web/a", "host", attributes=ANNOUNCED)
    client.write("web/note", "")
    with make_client(server.servers) as reader, reader.mirror("web/") as mirror:
        assert mirror.wait_for_version(expire(client, "web/note"), 60)
        assert not mirror.wait_for_version(expire(client, "web/a"), 0.3)
        assert list(mirror) == ["web/a"]
        assert mirror.wait_for_version(client.write("web/a", "host", attributes=ANNOUNCED), 60)


@pytest.mark.usefixtures("after_an_outage")
def test_a_mirror_stops_waiting_for_an_announcement_that_it_finds_when_it_starts_over(client, monkeypatch):
    client.write("web/a b", "host", attributes=ANNOUNCED)
    with client.mirror("web/") as mirror:
        assert not mirror.wait_for_version(expire(client, "web/a b"), 0.3)
        receive = Watcher.receive
        versions = Queue()

        async def miss_the_announcement(watcher):
            monkeypatch.setattr(Watcher, "receive", receive)
            watcher.reload()
            versions.put(client.write("web/a b", "back", attributes=ANNOUNCED))
            return await receive(watcher)

        monkeypatch.setattr(Watcher, "receive", miss_the_announcement)
        assert mirror.wait_for_version(versions.get(timeout=60), 60)
        assert dict(mirror) == {"web/a b": b"back"}


@pytest.mark.usefixtures("after_an_outage")
def test_a_crashed_instance_leaves_the_mirror(client, monkeypatch):
    monkeypatch.setattr(grace, "GRACE_SECONDS", 0.2)
    client.write("web/a", "host", attributes=ANNOUNCED)
    with client.mirror("web/") as mirror:
        assert mirror.wait_for_version(expire(client, "web/a"), 60)
        assert not mirror


def test_get_follows_the_instances_without_deleting_local_data(client, tmp_path):
    def local_files():
        client.get("web/", tmp_path, delete=True, exclude="excluded")
        return sorted(path.name for path in tmp_path.rglob("*") if path.is_file())

    (tmp_path / "unrestored").write_text("the last copy")
    for name in "a", "excluded", "deeper/c":
        client.write(f"web/{name}", "host", expires_in_seconds=600, attributes=ANNOUNCED)
    with client.announce("web/b", "host", lease_seconds=600), client.lock("web/lock", lease_seconds=600):
        assert local_files() == ["a", "b", "unrestored"]
    assert local_files() == ["a", "unrestored"]
