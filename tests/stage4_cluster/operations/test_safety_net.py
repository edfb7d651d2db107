"""The safety net on real servers without a history, so that nothing else can bring a file back."""

import json
import os
from unittest.mock import patch

import pytest

from fileserver.client import Client, ClientError
from fileserver.client.undo import batches
from fileserver.model.health.status import public_part
from fileserver.testing import cluster
from tests.support.programs import invoke

pytestmark = pytest.mark.full


@pytest.fixture
def servers():
    with cluster(history_bytes=0) as running:
        yield running


@pytest.fixture
def client(servers):
    with Client(servers.servers, name="anna") as own:
        yield own


@pytest.fixture
def fs(servers):
    return lambda *arguments: invoke("fs", "--servers", ",".join(servers.servers), *map(str, arguments))


def contents(client):
    return {each.text_name: each.content for each in client.read_all("photos/")}


def test_rm_is_undone_after_a_restart_and_so_is_the_undo(servers, client, fs):
    for number, size in enumerate((100, 50_000, 2 << 20)):
        client.write(f"photos/{number}", os.urandom(size))
    before = contents(client)
    assert fs("rm", "-r", "photos/").returncode == 0
    servers.kill()
    servers.restart()

    assert len(fs("ls", "--deleted", "photos/").stdout.splitlines()) == 3
    assert len(fs("ls", "--deleted", "photos/1").stdout.splitlines()) == 1
    assert fs("read", "photos/1", "--version", 2).stdout == before["photos/1"]
    listed = [*map(json.loads, fs("versions", "photos/1", "--json").stdout.splitlines())]
    assert [(each.get("deleted"), each.get("kept"), each["size"]) for each in listed] == [
        (True, None, 0),
        (None, None, 50_000),
    ]
    assert listed[1]["client"] == "anna"
    assert fs("log", "photos/", "--since", "1h").stdout.count(b"delete") == 3

    assert (fs("undo", "photos/", "--since", 4).returncode, contents(client)) == (0, before)
    assert (fs("undo", "photos/", "--since", 7).returncode, contents(client)) == (0, {})
    assert fs("verify").returncode == 0


def test_a_deleted_file_is_found_although_a_longer_name_sorts_before_it(client, fs):
    for name in b"sale/50%", b"sale/50%20off":
        client.write(name, "x")
        client.delete(name)
    listed = fs("ls", "--deleted", "sale/50%", "--json").stdout.splitlines()
    assert [json.loads(each)["name"] for each in listed] == ["sale/50%"]


def test_everybody_sees_how_far_back_the_net_reaches(client):
    status = client.status()
    assert public_part(status)["safety_net"] == status["safety_net"]


def test_a_counter_is_named_and_left_alone_while_the_rest_is_undone(client, fs):
    client.write("photos/a", "good")
    since = client.write("photos/a", "bad")
    for _ in range(12):
        client.increment("photos/views")
    done = fs("undo", "photos/", "--since", since)
    assert (done.returncode, contents(client)) == (5, {"photos/a": b"good", "photos/views": b"12"})
    assert b"photos/views" in done.stderr


def test_revert_brings_back_the_ttl_without_a_warning(client, fs):
    version = client.write("token", "x", expires_in_seconds=9000)
    client.delete("token")
    done = fs("revert", "token", "--version", version)
    assert (done.returncode, b"permanent" in done.stderr) == (0, False)
    assert client.read("token").expires_in_seconds > 8000


def test_purge_erases_and_names_the_former_name(client, fs):
    version = client.write("draft", "secret")
    client.rename("draft", "password")
    client.delete("password")
    assert b"draft" in fs("purge", "password").stderr
    fs("purge", "draft")
    with pytest.raises(ClientError):
        client.read("draft", version=version)
    assert client.status()["safety_net"]["versions"] == 0


def test_purge_finds_a_folder_that_only_the_net_has(client, fs):
    client.write("team/a", "secret")
    client.delete("team/a")
    assert fs("purge", "-r", "team").returncode == 0
    assert client.status()["safety_net"]["versions"] == 0


def test_the_days_are_shown_changed_with_consent_and_backed_up(client, fs, tmp_path):
    client.write("a", "one")
    client.write("a", "two")
    assert b"for 7 days, as space permits; it holds 1 version, 3 bytes" in fs("keep").stderr
    assert b"versions in the safety net: 1, with 3 bytes" in fs("status").stdout
    refused = fs("keep", "--net-days", 0)
    assert (refused.returncode, client.status()["safety_net"]["versions"]) == (2, 1)
    assert fs("keep", "--net-days", 30).returncode == 0
    assert fs("backup", tmp_path / "backup").returncode == 0
    assert fs("keep", "--net-days", 0, "--yes").returncode == 0
    assert client.status()["safety_net"] == {"days": 0, "bytes": 0, "versions": 0}
    assert b"safety net" not in fs("status").stdout

    with cluster() as new, Client(new.servers) as restored:
        assert invoke("fs", "--servers", new.servers[0], "restore", str(tmp_path / "backup")).returncode == 0
        net = restored.status()["safety_net"]
        assert (net["days"], net["versions"]) == (30, 0)


def test_an_undo_that_a_quota_stops_says_to_raise_it(client, fs):
    since = client.write("photos/old", bytes(1000)) + 1
    client.copy("photos/old", "photos/new")
    client.delete("photos/old")
    client.users.set_quota("photos/", bytes_max=1500)
    with patch.object(batches, "BATCH_FILES", 1):
        assert b"raise the quota until it is done" in fs("undo", "photos/", "--since", since).stderr
        client.users.set_quota("photos/", bytes_max=3000)
        assert fs("undo", "photos/", "--since", since).returncode == 0
    assert [each.path for each in client.list("photos/")] == ["photos/old"]


def test_a_folder_can_be_left_out_without_any_rule(client, fs):
    assert fs("keep", "cache/", "--leave-out").returncode == 0
    client.write("cache/a", "one")
    client.delete("cache/a")
    assert client.status()["safety_net"]["versions"] == 0


def test_a_released_cluster_version_has_no_net(released_only, servers, fs):
    done = fs("keep", "--net-days", 3)
    assert (done.returncode, b"cluster version 12" in done.stderr) == (2, True)
    with Client(servers.servers) as client:
        assert client.status()["safety_net"] is None
