"""Clusters that ``init`` and ``join`` have prepared."""

import json
import shutil
import signal
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from fileserver.cli import fileserver_recover
from fileserver.client import BadRequestError, Client, ClientError, DeniedError
from fileserver.client.session import run
from fileserver.config import Address, load_config
from fileserver.model.access.join_tokens import JoinToken
from fileserver.model.admin import Invite
from fileserver.server.certificates.renewal import renew_if_due
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.processes import Process
from tests.support.programs import invoke, one_line, program


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as site:
        yield site


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    """A running cluster of one server, whose admins may invite. The tests leave it as it is."""
    with Site(tmp_path_factory.mktemp("single")) as site:
        site.found()
        site.machines[0].start()
        assert site.machines[0].operate("members", "restrict", "--off").returncode == 0
        yield site


def refusal(site, *arguments):
    """Return why the second machine can't join, after checking that nothing is left of the attempt."""
    first, second = site.machines[:2]
    done = second.prepare("join", *arguments)
    assert done.returncode == 2
    assert not second.directory.exists()
    assert [each["id"] for each in first.status()["servers"]] == [1]
    assert "quintet1" not in one_line(done).replace("begins with quintet1", "")
    return one_line(done)


def audit_log(site):
    """Return the first server's audit log. A thread writes it, so wait for an event that comes after all others."""
    path, marker = site.machines[0].directory / "server-1/audit.log", f"marker-{time.monotonic_ns()}"
    with site.admin(site.machines[0]) as admin:
        admin.users.add(marker, read=["none/"])
        admin.users.remove(marker)
    until(lambda: path.read_text().count(marker) == 2, PATIENCE_SECONDS)
    return path.read_text()


def test_the_cluster_is_closed_and_every_port_is_encrypted(single):
    first = single.machines[0]
    with single.admin(first) as admin, Client(first.address, tls=single.tls) as anybody:
        admin.write("a", b"secret")
        assert [user.name for user in admin.users.list()] == ["admin"]
        with pytest.raises(DeniedError):
            anybody.read("a")
    context = ssl.create_default_context(cafile=single.tls.ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    for offset in (0, 100, 200, 300, 1000):
        with socket.create_connection(("127.0.0.1", first.port + offset)) as plain:
            context.wrap_socket(plain, server_hostname="127.0.0.1").close()


def test_only_an_admin_of_everything_invites_and_revokes(single, monkeypatch):
    first = single.machines[0]
    with single.admin(first) as admin:
        monkeypatch.setenv("QUINTET_TOKEN", admin.users.add("anna", admin=["anna/"], write=[""]))
        for options in ((), ("--revoke",)):
            connection = "--servers", first.address, "--ca", single.tls.ca, "--user", "anna"
            assert "permission" in one_line(invoke("fs", *connection, "members", "invite", *options))
        admin.users.remove("anna")


def test_tokens_that_are_not_valid(single):
    first = single.machines[0]
    text = single.invite(first)
    token = JoinToken.parse(text)
    assert "mistyped or incomplete" in refusal(single, text[:-3])
    assert "isn't a join token" in refusal(single, single.admin_token.lstrip("-"))
    assert "is missing" in refusal(single)
    later = token._replace(ticket=b"\x01" + token.ticket[1:])
    assert "isn't one of this cluster: get a new one with bin/fs members invite" in refusal(single, later.text())

    brief, made_at = single.invite(first, "--expires", "1s"), time.time()
    until(lambda: time.time() > made_at + 2)
    assert "has expired" in refusal(single, brief)
    assert b"can pose as a server" in single.fs(first, "members", "invite", "--revoke").stderr
    assert "was revoked" in refusal(single, text)

    logs = audit_log(single) + (first.directory / "server-1/server.log").read_text()
    assert all(each in logs for each in ("invitation made", "invitations revoked", '"request": "join"'))
    assert not any(each in logs for each in (text, token.ticket.hex(), single.admin_token))


@pytest.mark.parametrize(
    "end",
    [
        lambda users, name: users.remove(name),
        lambda users, name: users.new_token(name),
        lambda users, name: users.change(name, admin=["a/"]),
        lambda users, name: (users.change(name, admin=["a/"]), users.change(name, admin=[""])),
    ],
)
def test_a_token_ends_with_the_admin_who_made_it(single, end):
    first, name = single.machines[0], f"bob-{time.monotonic_ns()}"
    with single.admin(first) as admin:
        auth = name, admin.users.add(name, admin=[""])
        with Client([first.address], tls=single.tls, auth=auth) as bob:
            text = run(bob.session.call(Invite(60))).values["token"]
        admin.users.new_token(name, keep_old_seconds=600)
        assert "isn't a member" in refusal(single, text, "--replace", "9")  # The token has been accepted.
        end(admin.users, name)
        assert "the admin who made the join token was removed" in refusal(single, text)
        with suppress(BadRequestError):
            admin.users.remove(name)


def test_revoking_a_user_ends_only_that_users_join_tokens(single):
    first = single.machines[0]
    with single.admin(first) as admin:
        with Client([first.address], tls=single.tls, auth=("dora", admin.users.add("dora", admin=[""]))) as dora:
            earlier, admins = (run(each.session.call(Invite(60))).values["token"] for each in (dora, admin))
            assert single.fs(first, "users", "revoke", "dora", "--keys").returncode == 0
            later = run(dora.session.call(Invite(60))).values["token"]
        assert "has since lost a secret" in refusal(single, earlier)
        for text in (admins, later):
            assert "isn't a member" in refusal(single, text, "--replace", "9")  # The token has been accepted.
        assert single.fs(first, "users", "revoke", "--all", "--keys").returncode == 0
        for text in (admins, later):
            assert "was revoked" in refusal(single, text)
        admin.users.remove("dora")
    listed = single.fs(first, "users").stdout.decode()
    assert "admin token set 2" in listed
    assert "admin join-tokens may be valid if made after 2" in listed


def test_health_warns_while_anybody_may_write(single):
    first = single.machines[0]
    with single.admin(first) as admin:
        admin.users.add("anyone", read=[""], has_token=False)
        assert b"anybody" not in single.fs(first, "health").stdout
        admin.users.change("anyone", write=["inbox/"])
        assert b"anybody may write files without signing in" in single.fs(first, "health").stdout
        admin.users.remove("anyone")
    assert b"anybody" not in single.fs(first, "health").stdout


def test_a_server_of_another_cluster_gets_no_ticket(single):
    token = JoinToken.parse(single.invite(single.machines[0]))
    before = audit_log(single)
    assert "it belongs to another cluster" in refusal(single, token._replace(pin=bytes(16)).text())
    added = [json.loads(line)["event"] for line in audit_log(single).removeprefix(before).splitlines()]
    assert {*added} <= {"signed in", "user set", "user removed"}


def test_a_cluster_that_does_not_run(single):
    token = JoinToken.parse(single.invite(single.machines[0]))
    elsewhere = token._replace(servers=(Address.parse(single.machines[5].address),))
    assert "(127.0.0.1:" in (why := refusal(single, elsewhere.text()))
    assert "Connection refused): start it, let its port through the firewall" in why


@pytest.mark.linux("several loopback addresses")
def test_a_host_that_the_cluster_cannot_reach(single):
    token = single.invite(single.machines[0])
    why = refusal(single, token, "--host", "127.0.0.2", "--listen", "127.0.0.3")
    assert (
        f"server 1 can't reach this machine at 127.0.0.2:{single.machines[1].port + 1000} (Connection refused)" in why
    )


def test_a_host_that_the_cluster_cannot_look_up(single):
    """Python's encoding of international names accepts it, and Trio's doesn't."""
    why = refusal(single, single.invite(single.machines[0]), "--host", "büro_1.localhost", "--listen", "127.0.0.1")
    assert "(that isn't a valid host name)" in why


@pytest.mark.parametrize(("skew", "word"), [(3600, "ahead of"), (-400 * 86400, "behind")])
def test_a_wrong_clock(single, monkeypatch, skew, word):
    token, real = single.invite(single.machines[0]), time.time
    monkeypatch.setattr(time, "time", lambda: real() + skew)
    assert f"seconds {word} that of server 1: synchronize" in refusal(single, token)


def test_ports_and_members_that_do_not_fit(single):
    first = single.machines[0]
    token = single.invite(first)
    assert "is in use (client port); choose another --port" in refusal(single, token, "--port", str(first.port))
    assert "server 7 can't be replaced, as it isn't a member" in refusal(single, token, "--replace", "7")


@pytest.mark.slow
def test_machines_join_at_once_and_one_that_never_starts_delays_nobody(site, monkeypatch):
    first, *others = site.machines[:4]
    site.found().start()
    monkeypatch.setenv("QUINTET_JOIN_TOKEN", site.join_token)

    def join(machine):
        done = program(
            "fileserver", "join", "--dir", machine.directory, "--host", "127.0.0.1", "--port", str(machine.port)
        )
        assert done.returncode == 0, done.stderr
        return load_config(machine.directory / "cluster.json").servers[0].server_id

    with ThreadPoolExecutor() as threads:
        by_id = dict(zip(threads.map(join, others), others, strict=True))
    assert sorted(by_id) == [2, 3, 4]
    by_id[3].start()
    by_id[4].start()
    until(lambda: [each["voter"] for each in first.status()["servers"]] == [True, False, True, True], PATIENCE_SECONDS)

    # An attempt whose directory is lost can be repeated, and a finished one changes nothing.
    shutil.rmtree(by_id[2].directory)
    assert join(by_id[2]) == 2
    assert site.fs(first, "members", "invite", "--revoke").returncode == 0
    assert join(by_id[3]) == 3
    assert first.operate("members", "remove", "2").returncode == 0
    first.wait_for_voters(1, 3, 4)
    assert "isn't a member of the token's cluster" in one_line(by_id[2].prepare("join", site.invite(first)))


def test_a_bad_week(site):
    first, second, third, fourth, fifth = site.machines[:5]
    site.found().start()
    for machine in (second, third):
        assert machine.prepare("join", site.join_token).returncode == 0
        machine.start()
    first.wait_for_voters(1, 2, 3)
    assert json.loads((third.directory / "cluster.json").read_text())["election_timeout_ms"] == [1000, 2000]
    with site.admin(first) as admin:
        admin.write("a", b"kept")

    # The first machine loses its disk, and whatever has provisioned it runs again.
    first.kill()
    shutil.rmtree(first.directory)
    assert "as a member of its cluster: get a token with bin/fs members invite" in one_line(first.prepare("init"))
    assert not first.directory.exists()

    assert fourth.prepare("join", site.invite(second), "--replace", "1").returncode == 0
    fourth.start()
    second.wait_for_voters(2, 3, 4)

    # A server whose data is gone, and whose certificate has expired, comes back by itself.
    third.kill()
    shutil.rmtree(third.directory / "server-3")
    assert renew_if_due(load_config(third.directory / "cluster.json"), 3, time.time() - 100 * 86400)
    third.start()
    with site.admin(third) as admin:
        assert admin.read("a").content == b"kept"
    until(lambda: site.fs(second, "health").returncode == 0, PATIENCE_SECONDS)

    # The id of a removed server isn't used again.
    assert second.operate("members", "remove", "4").returncode == 0
    assert fourth.process.wait(PATIENCE_SECONDS) == 0
    token = site.invite(third)
    assert "was removed from its cluster" in one_line(fourth.prepare("join", token))
    assert "joined as server 5" in fifth.prepare("join", token).stdout.decode()


def test_the_only_server_does_not_begin_again_without_its_data(site):
    first = site.found()
    first.configure(election_timeout_ms=[20, 40], heartbeat_ms=5)
    shutil.rmtree(first.directory / "server-1")
    first.start()
    for status in (first.status() for _ in range(3)):  # Each waits for several election timeouts.
        assert (status["leader"], status["term"]) == (None, 0)
    with pytest.raises(ClientError), Client(first.address, timeout_seconds=1, tls=site.tls) as anybody:
        anybody.write("a", b"")


def test_a_cluster_that_was_configured_by_hand_has_no_tokens(site):
    first = site.found()
    config = json.loads((first.directory / "cluster.json").read_text())
    del config["authority_key"]
    (first.directory / "cluster.json").write_text(json.dumps(config))
    first.start()
    assert "add servers to this one with members add" in one_line(first.operate("members", "invite"))


@pytest.mark.slow
def test_machines_join_again_after_a_lost_majority(site):
    first, second = site.machines[:2]
    site.found().start()
    assert second.prepare("join", site.join_token).returncode == 0
    second.start()
    until(lambda: site.fs(first, "health").returncode == 0, PATIENCE_SECONDS)
    assert [each["voter"] for each in second.status()["servers"]] == [True, True]
    first.kill()
    second.kill()
    assert "use bin/fileserver join there" in invoke("fileserver", "recover", second.directory, "--yes").stdout.decode()
    second.start()
    token = site.invite(second)
    assert second.status()["members_restricted"]
    assert "isn't a member of the token's cluster" in one_line(first.prepare("join", token))
    shutil.rmtree(first.directory)
    assert first.prepare("join", token).returncode == 0
    first.start()
    second.wait_for_voters(2, 3)


@pytest.mark.slow
def test_recover_notices_a_working_cluster_whose_certificates_it_cannot_verify(site, tmp_path, monkeypatch):
    first, second, third = site.machines[:3]
    site.found().start()
    for machine in (second, third):
        assert machine.prepare("join", site.join_token).returncode == 0
        machine.start()
    third.wait_for_voters(1, 2, 3)
    third.kill()
    assert site.fs(first, "write", "precious", "only on the others").returncode == 0
    monkeypatch.setattr(fileserver_recover, "tls_of", lambda _: None)  # The others run on machines of their own.

    def assert_refused(directory):
        done = invoke("fileserver", "recover", directory, "--yes")
        assert done.returncode == 2
        assert "the cluster works without server 3" in one_line(done)

    # The directory records the absolute path of the CA's certificate.
    moved = third.directory.rename(tmp_path / "moved")
    assert_refused(moved)
    (moved / "server-3/contact.json").unlink()
    assert_refused(moved)

    # An unrelated cluster that has taken over an old address is no obstacle.
    first.kill()
    second.kill()
    shutil.rmtree(first.directory)
    site.found().start()
    until(lambda: first.status()["leader"], PATIENCE_SECONDS)
    assert invoke("fileserver", "recover", moved, "--yes").returncode == 0


@pytest.mark.slow
def test_a_container_waits_until_a_mistaken_recover_is_undone(site, tmp_path):
    first, second, third = machines = site.machines[:3]
    site.found().start()
    for machine in (second, third):
        assert machine.prepare("join", site.join_token).returncode == 0
        machine.start()
    first.wait_for_voters(1, 2, 3)
    third.kill()
    assert site.fs(first, "write", "precious", "old").returncode == 0
    for machine in (first, second):
        machine.process.send_signal(signal.SIGSTOP)  # As if the network were split.
    assert invoke("fileserver", "recover", third.directory, "--yes").returncode == 0
    third.start()
    for machine in (first, second):
        machine.process.send_signal(signal.SIGCONT)
    assert [each.process.wait(PATIENCE_SECONDS) for each in (first, second)] == [1, 1]
    with site.admin(*machines) as client:
        assert client.status()["id"] == 3

    output = tmp_path / "output"
    command = [sys.executable, "-m", "fileserver.cli", "fileserver", "--dir", str(first.directory), "--wait"]
    with output.open("wb") as file, Process(command, stderr=file) as waiting:
        try:
            until(lambda: "`recover` has replaced" in output.read_text(), PATIENCE_SECONDS)
            third.kill()
            third.directory.rename(tmp_path / "after-recover")
            assert waiting.poll() is None
            for machine in (first, second):
                next(machine.directory.glob("server-*/replaced")).unlink()
            second.start()
            assert third.prepare("join", site.invite(second), "--replace", "3").returncode == 0
            third.start()
            third.wait_for_voters(1, 2, 3)
            assert site.fs(third, "read", "precious").stdout == b"old"
        finally:
            waiting.kill()


def test_a_server_is_never_replaced_by_its_own_data(site, tmp_path):
    first, second = site.machines[:2]
    site.found().start()
    assert second.prepare("join", site.join_token).returncode == 0
    second.start()
    first.wait_for_voters(1, 2)
    done = second.prepare("join", site.join_token, "--replace", "2")
    assert done.returncode == 2
    assert "still contains the data of server 2" in one_line(done)

    first.kill()
    second.kill()
    assert "still contains the data of server 1" in one_line(first.prepare("join", site.join_token, "--replace", "1"))
    (second.directory / "server-2").rename(tmp_path / "old")
    assert second.prepare("join", site.join_token, "--replace", "2").returncode == 0
