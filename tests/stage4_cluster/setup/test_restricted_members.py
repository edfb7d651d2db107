"""``bin/fs members restrict``: an admin's token alone leads neither to the CA's key nor to the operator's rights."""

import json

import pytest

from fileserver.client import DeniedError
from fileserver.client.access.members import MemberChange
from fileserver.client.operating.members import Members
from fileserver.client.session import run
from fileserver.model.admin import LEADER, ChangeMembers, Invite
from fileserver.model.errors import Reason
from fileserver.model.health.status import ServerStatus
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.programs import invoke, one_line


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", "/dev/null")  # As for services, programs find no other machine's server.
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with Site(tmp_path) as site:
        site.found().start()
        yield site


def log_in(site):
    done = site.fs(site.machines[0], "login")
    assert done.returncode == 0, done.stderr


def lift_restriction(machine):
    assert machine.operate("members", "restrict", "--off").stdout.startswith(b"changed: admins of all files")


def test_init_restricts_the_members_and_prints_a_valid_token(site):
    first, second = site.machines[:2]
    assert first.status()["members_restricted"] is True
    assert "on a server's machine" in one_line(site.fs(first, "members", "invite"))
    assert site.fs(first, "members", "restrict").stdout.startswith(b"unchanged")
    assert second.prepare("join", site.join_token).returncode == 0


def test_repeating_init_does_not_restrict_the_members(site):
    first = site.machines[0]
    lift_restriction(first)
    assert json.loads(first.prepare("init", "--json").stdout)["changed"] is False
    assert first.status()["members_restricted"] is False


def test_an_admin_cannot_admit_a_machine(site):
    first, second = site.machines[:2]
    lift_restriction(first)
    admins_token = site.fs(first, "members", "invite").stdout.decode().split()[-1]
    assert b"members restrict" not in site.fs(first, "health").stdout
    assert first.status()["members_restricted"] is False
    assert "members restrict" in one_line(site.fs(first, "keep", "vault/", "--days", "1", "--lock"))
    health = site.fs(first, "health")
    assert (health.returncode, b"bin/fs members restrict" in health.stdout) == (0, True)

    assert site.fs(first, "members", "restrict").stdout.startswith(b"changed: only the operator")
    assert first.status()["members_restricted"] is True
    assert site.fs(first, "keep", "vault/", "--days", "1", "--lock").stderr == b""
    assert b"members restrict" not in site.fs(first, "health").stdout
    for token in (site.join_token, admins_token):
        assert "was revoked" in one_line(second.prepare("join", token))

    for line in ("invite --expires 10m", f"add 2 {second.address}", f"replace 1 {second.address}", "restrict --off"):
        done = site.fs(first, "members", *line.split())
        assert (done.returncode, done.stdout) == (2, b"")
        assert done.stderr.decode().endswith(f"run sudo bin/fs --user operator members {line}\n")

    status = ServerStatus.parse(first.status())
    change = ChangeMembers(status.members_index, MemberChange({1: status.servers[0]}).document().encode())
    with Members(site.admin(first), status) as members:
        for attempt in (
            lambda: run(members.client.session.call(Invite(60))),
            lambda: run(members.client.session.call(change)),
            lambda: members.relay(LEADER, change),
        ):
            with pytest.raises(DeniedError) as raised:
                attempt()
            assert raised.value.reason is Reason.MEMBERS_RESTRICTED
    assert site.fs(first, "members", "invite", "--revoke").returncode == 0


def test_on_a_servers_machine_the_operator_takes_the_place_of_the_login(site, monkeypatch):
    first, second = site.machines[:2]
    log_in(site)
    assert "on a server's machine" in one_line(invoke("fs", "members", "invite"))

    monkeypatch.setenv("QUINTET_DIR", str(first.directory))
    assert "on a server's machine" in one_line(invoke("fs", "--user", "admin", "members", "invite"))
    token = invoke("fs", "members", "invite").stdout.decode().split()[-1]
    assert invoke("fs", "members", "restrict").stdout.startswith(b"unchanged")
    assert second.prepare("join", token).returncode == 0
    second.start()
    first.wait_for_voters(1, 2)

    assert invoke("fs", "leader", "--to", "2").returncode == 0
    removal = invoke("fs", "members", "remove", "2")
    assert removal.returncode == 0, removal.stderr
    first.wait_for_voters(1)
    lifted = invoke("fs", "members", "restrict", "--off", "--json")
    assert json.loads(lifted.stdout) == {"changed": True, "members_restricted": False}

    audit_log = first.directory / "server-1/audit.log"
    until(lambda: "members unrestricted" in audit_log.read_text(), PATIENCE_SECONDS)
    lines = map(json.loads, audit_log.read_text().splitlines())
    events = [(line["event"], line["user"]) for line in lines if line["event"].endswith("restricted")]
    assert events == [("members unrestricted", "operator")]


def test_a_restore_into_a_new_cluster_keeps_its_restriction_and_its_join_token(site, tmp_path):
    lift_restriction(site.machines[0])
    assert site.fs(site.machines[0], "backup", str(tmp_path / "backup")).returncode == 0
    (tmp_path / "new").mkdir()
    with Site(tmp_path / "new") as new:
        first = new.found()
        first.start()
        assert first.operate("restore", str(tmp_path / "backup")).returncode == 0
        assert first.status()["members_restricted"] is True
        assert new.machines[1].prepare("join", new.join_token).returncode == 0


def test_a_restore_brings_the_restriction_back(site, tmp_path):
    assert site.fs(site.machines[0], "backup", str(tmp_path / "backup")).returncode == 0
    (tmp_path / "new").mkdir()
    with Site(tmp_path / "new") as new:
        first = new.found()
        first.start()
        lift_restriction(first)
        assert b"members invite" in new.fs(first, "restore", str(tmp_path / "backup")).stderr
        assert first.status()["members_restricted"] is True
        assert "was revoked" in one_line(new.machines[1].prepare("join", new.join_token))
