"""A folder revert selects exactly the changes after its instant, although it is planned as an undo."""

from io import BytesIO

import pytest

from fileserver.backup.restoring import restore
from fileserver.backup.saving import save
from fileserver.client import Client, DeniedError
from fileserver.client.undo import applying
from tests.support.backups.progress import Count
from tests.support.programs import invoke
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

IN_BATCHES = "*.tmp"


@pytest.fixture(params=[0, 1 << 20], ids=["without-history", "with-history"])
def server(request):
    with server_without_raft(history_bytes=request.param) as running:
        yield running


@pytest.fixture
def client(server):
    with Client(server.servers) as client:
        client.keep("shop/")
        yield client


def contents(client, prefix="shop/"):
    return {each.text_name: each.text for each in client.read_all(prefix)}


def before_the_first_batch(monkeypatch, action):
    new_spool = applying.new_spool

    def act_first():
        action()
        return new_spool()

    monkeypatch.setattr(applying, "new_spool", act_first)


@pytest.mark.parametrize("files", [2, 3, 11])
def test_a_version_inside_a_transaction_stands_for_its_end(client, files):
    with client.transaction() as deploy:
        for number in range(files):
            deploy.write(f"shop/{number}", "good")
    deployed = contents(client)
    for version in range(deploy.version - files + 1, deploy.version + 1):
        client.write("shop/0", "bad")
        client.write("shop/new", "bad")
        assert client.revert_all("shop/", version, exclude=IN_BATCHES) == 2
        assert contents(client) == deployed


def test_a_prefix_that_is_no_folder_spares_its_neighbours(client):
    then = client.write("shop/v1-a", "good")
    for name in ("shop/v1-a", "shop/v1-b", "shop/v2-a"):
        client.write(name, "later")
    assert client.revert_all("shop/v1-", then, exclude=IN_BATCHES) == 2
    assert contents(client) == {"shop/v1-a": "good", "shop/v2-a": "later"}


def test_a_restored_cluster_returns_to_the_versions_of_its_backup(client):
    first = client.write("shop/a", "first")
    last = client.write("shop/a", "last")
    backup = BytesIO()
    save(client, backup, Count())
    backup.seek(0)
    with server_without_raft() as new, Client(new.servers) as restored:
        restore(restored, backup, Count())
        for at, text in [
            (restored.instant("shop/", restored.info("shop/a").modified).version, "last"),
            (first, "first"),
        ]:
            assert restored.write("shop/a", "bad") > last + 1
            restored.write("shop/new", "bad")
            assert restored.revert_all("shop/", at, exclude=IN_BATCHES) == 2
            assert contents(restored) == {"shop/a": text}


def test_a_busy_file_does_not_split_a_revert(client, monkeypatch):
    client.write("shop/a", "good")
    then = client.write("shop/b", "good")
    for name in ("shop/a", "shop/b", "shop/new"):
        client.write(name, "bad")
    before_the_first_batch(monkeypatch, lambda: [client.write(name, "busy") for name in ("shop/a", "shop/new")])
    assert client.revert_all("shop/", then, exclude=IN_BATCHES) == 3
    assert contents(client) == {"shop/a": "good", "shop/b": "good"}


def test_a_file_that_is_created_meanwhile_is_named(server, client, monkeypatch):
    client.write("shop/a", "good")
    then = client.write("shop/b", "good")
    client.delete_all("shop/")
    before_the_first_batch(monkeypatch, lambda: client.write("shop/a", "new"))
    arguments = "revert", "-r", "shop/", "--at", str(then), "--exclude", IN_BATCHES
    done = invoke("fs", "--servers", server.servers[0], *arguments)
    assert done.returncode == 5
    assert b"left alone: shop/a" in done.stderr
    assert contents(client) == {"shop/a": "new", "shop/b": "good"}


@pytest.mark.parametrize("exclude", [(), IN_BATCHES])
def test_a_revert_needs_no_version_from_after_its_instant(client, exclude):
    client.write("shop/deleted", "good")
    then = client.write("shop/a", "good")
    for name in ("shop/a", "shop/deleted", "shop/new"):
        secret = client.write(name, "secret")
        client.write(name, "bad")
        client.purge(name, secret)
    client.delete("shop/deleted")
    assert client.revert_all("shop/", then, exclude=exclude) == 3
    assert contents(client) == {"shop/a": "good", "shop/deleted": "good"}


def test_any_unknown_file_may_have_been_moved(client):
    then = client.write("shop/live", "only copy")
    client.leave_out("shop/archive/")
    client.copy("shop/live", "shop/archive/old")
    client.write("shop/live", "next")
    client.purge("shop/live")
    client.revert_all("shop/", then, skip_unknown=True)
    assert contents(client) == {"shop/archive/old": "only copy", "shop/live": "next"}


def test_a_user_who_sees_only_a_part_of_the_folder_is_denied(server, client):
    then = client.write("shop/mine/a", "good")
    client.write("shop/mine/a", "bad")
    client.write("shop/theirs", "bad")
    with Client(server.servers, auth=("root", client.users.add("root", admin=[""]))) as root:
        token = root.users.add("anna", write=["shop/mine/"])
        root.users.remove("anyone")
    with Client(server.servers, auth=("anna", token)) as anna, pytest.raises(DeniedError):
        anna.revert_all("shop/", then, exclude=IN_BATCHES)
