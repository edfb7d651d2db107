"""A client reaches its cluster through a tunnel, and finds another cluster at the addresses of the members."""

import json
from contextlib import ExitStack, closing

import pytest
import trio

from fileserver.client import Address, Client, LockLostError, NotAppliedError
from fileserver.local_cluster.registry import login_path
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.clusters import RARE_ELECTIONS, ProcessCluster
from tests.support.mounts import Mounted, require_mounts, until
from tests.support.programs import invoke, one_line
from tests.support.relay import Relay

pytestmark = pytest.mark.linux("several loopback addresses")

MEMBERS_HOST = "127.0.0.2"
TOKEN = "a-token-that-is-only-for-our-cluster"
AUTH = "anna", TOKEN


class Network:
    """Our cluster, which redirects to its leader, and another one. Relays decide where each address leads."""

    def __init__(self, ours, other, stack):
        self.servers = {each: Address("127.0.0.1", ours.port(each)) for each in ours.ids}
        self.other = Address("127.0.0.1", other.port(1))
        self.leader_id = trio.run(ours.leader)
        self.leader = self.servers[self.leader_id]
        self.follower = next(each for each in self.servers.values() if each != self.leader)
        self.members = {each: Relay(None, (MEMBERS_HOST, ours.port(each))) for each in ours.ids}
        self.tunnel = Relay(self.leader)
        for relay in (self.tunnel, *self.members.values()):
            stack.callback(relay.close)
            stack.callback(relay.lead_to, None)
        self.lead_members(to_other=True)

    def lead_members(self, *, to_other):
        for each, relay in self.members.items():
            relay.lead_to(self.other if to_other else self.servers[each])

    def sent_to_members(self):
        lines = (line for relay in self.members.values() for line in bytes(relay.sent).splitlines())
        return {line.removeprefix(ASK_FOR_CODES) for line in lines}


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    directory = tmp_path_factory.mktemp("two")
    ours, other = (
        ProcessCluster(directory / "ours", 2, forward=False, **RARE_ELECTIONS),
        ProcessCluster(directory / "other", 1),
    )
    with closing(ours), closing(other):
        config = json.loads(ours.config_file.read_text())
        for server in config["servers"]:
            server["client"] = server["client"].replace("127.0.0.1", MEMBERS_HOST)
        ours.config_file.write_text(json.dumps(config))
        ours.options = "--listen", "127.0.0.1"
        other.launch(1)
        trio.run(ours.start)
        trio.run(other.leader)
        yield ours, other


@pytest.fixture
def net(clusters, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with ExitStack() as stack:
        yield Network(*clusters, stack)


def log_in(address, tmp_path, *, as_release_5=False):
    (tmp_path / "token").write_text(TOKEN)
    assert invoke("fs", "login", str(address), "--user", "anna", "--token-file", tmp_path / "token").returncode == 0
    if as_release_5:
        stored = json.loads(login_path().read_text())
        del stored["cluster_id"]
        login_path().write_text(json.dumps(stored))


def cluster_at(address):
    with Client(address) as client:
        return client.status()["cluster_id"]


def names_at(address, prefix):
    with Client(address) as client:
        return [each.name for each in client.list(prefix)]


def test_a_redirect_to_another_cluster_is_refused_until_the_address_is_ours(net, make_client):
    net.tunnel.lead_to(net.follower)
    why = (
        f"{net.members[net.leader_id].address} leads to the cluster {cluster_at(net.other)}, "
        f"but the cluster of {net.tunnel.address} is {cluster_at(net.leader)}"
    )
    with make_client(net.tunnel.address, auth=AUTH, timeout_seconds=4) as client:
        with pytest.raises(NotAppliedError, match=why):
            client.write("redirected", b"x")
        assert net.sent_to_members() == {b"status"}
    net.lead_members(to_other=False)
    with make_client(net.tunnel.address, auth=AUTH) as client:
        client.write("redirected", b"x")
        net.tunnel.lead_to(None)
        client.close()
        assert client.read("redirected").content == b"x"


@pytest.mark.parametrize("as_release_5", [False, True])
def test_commands_stay_with_the_cluster_of_the_login(net, tmp_path, as_release_5):
    log_in(net.tunnel.address, tmp_path, as_release_5=as_release_5)
    folder, site = f"site-{as_release_5}/", tmp_path / "site"
    site.mkdir()
    (site / "page").write_text("new")
    (site / "large").write_bytes(bytes(2 << 20))
    for command in (("put", "--delete", site, folder), ("get", folder, tmp_path / "got"), ("backup", tmp_path / "b")):
        assert invoke("fs", *command).returncode == 0
    assert (len(names_at(net.leader, folder)), names_at(net.other, folder)) == (2, [])
    assert (tmp_path / "got" / "page").read_text() == "new"

    member = net.members[1].address
    assert f"{member} leads to the cluster" in one_line(invoke("fs", "--timeout", "0.5", "--servers", member, "list"))
    net.tunnel.lead_to(None)
    assert invoke("fs", "--timeout", "0.5", "write", folder + "lost", "x").returncode == 4
    assert net.sent_to_members() == {b"status"}


@pytest.mark.parametrize("as_release_5", [False, True])
def test_a_login_outlives_the_member_that_it_names(net, tmp_path, as_release_5):
    net.lead_members(to_other=False)
    named = next(relay for each, relay in net.members.items() if each != net.leader_id)
    log_in(named.address, tmp_path, as_release_5=as_release_5)
    named.lead_to(None)
    assert invoke("fs", "write", "outlived", "x").returncode == 0
    assert json.loads(login_path().read_text())["cluster_id"] == cluster_at(net.leader)


def test_a_login_follows_its_named_address_to_a_new_cluster(net, tmp_path):
    log_in(net.tunnel.address, tmp_path)
    net.lead_members(to_other=False)
    net.tunnel.lead_to(net.other)
    (tmp_path / "page").write_text("new")
    assert invoke("fs", "put", tmp_path / "page", "restored/page").returncode == 0
    assert (names_at(net.leader, "restored/"), names_at(net.other, "restored/")) == ([], [b"restored/page"])


def test_copy_accepts_a_stored_address_only_if_it_leads_to_another_cluster(net, tmp_path):
    log_in(net.tunnel.address, tmp_path)
    assert invoke("fs", "write", "copied/page", "x").returncode == 0
    command = "fs", "copy", "copied/", "--to", net.members[1].address
    assert invoke(*command).returncode == 0
    assert names_at(net.other, "copied/") == [b"copied/page"]
    assert TOKEN.encode() not in net.members[1].sent
    net.lead_members(to_other=False)
    assert "belongs to the cluster to copy from" in one_line(invoke(*command))


def test_a_watch_is_reset_once_and_no_connection_stays_with_a_replaced_cluster(net, make_client):
    net.tunnel.lead_to(net.follower)
    net.lead_members(to_other=False)
    with make_client(net.tunnel.address) as client, client.watch("moved") as watch:
        client.write("unwatched", b"x")  # Both connections lead to a learned address now.
        net.tunnel.lead_to(net.other)
        with client.watch("a connection of its own"), client.watch("and one more"):  # The addresses take turns.
            version = client.write("moved", b"x")
        assert watch.wait(10).what == "reset"
        client.delete("moved")
        assert [(each.what, each.version) for each in (watch.wait(10), watch.wait(10))] == [
            ("write", version),
            ("delete", version + 1),
        ]
    assert names_at(net.leader, "moved") == []


def test_a_lock_is_lost_with_its_cluster_and_spares_a_holder_with_the_same_version(net):
    with Client(net.leader) as ours, Client(net.other) as other, Client(net.tunnel.address) as client:
        while ahead := ours.status()["version"] - other.status()["version"]:
            (other if ahead > 0 else ours).write("filler", b"")
        with other.lock("job") as theirs:
            with pytest.raises(LockLostError, match="replaced"), client.lock("job"):  # noqa: PT012 - its end raises
                assert ours.stat("job").version == other.stat("job").version
                net.tunnel.lead_to(net.other)
            assert other.stat("job").version == theirs.version


def test_a_mount_stays_with_the_cluster_of_the_login(net, tmp_path):
    require_mounts()
    log_in(net.tunnel.address, tmp_path)
    with Mounted([], tmp_path / "mount", "mounted/") as mount:
        mount.ready()
        for number in range(3):  # Each new connection goes to the next address.
            net.tunnel.lead_to(net.leader)
            (mount.path / str(number)).write_text("x")
        until(lambda: len(names_at(net.leader, "mounted/")) >= 3)
    assert net.sent_to_members() == {b"status"}
