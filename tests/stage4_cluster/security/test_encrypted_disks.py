"""Promises that depend on the configuration of every member: encrypted disks, and ports that require TLS."""

import json
from uuid import uuid4

import pytest
from botocore.exceptions import ClientError

from fileserver.testing import cluster
from tests.support.mounts import until
from tests.support.policies import for_root, policy, tls_only
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.programs import invoke, one_line
from tests.support.s3_clients import s3_client


def configure(servers, **settings):
    """Change the configuration of the servers that start from now on."""
    file = servers.directory / "cluster.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | settings))


def refusal(s3):
    """Return why an encrypted upload is refused, after checking that it has stored nothing; None if it succeeds."""
    key = uuid4().hex
    try:
        s3.put_object(Bucket="safe", Key=key, Body=b"1", ServerSideEncryption="AES256")
    except ClientError as error:
        why = str(error)
    else:
        return None
    assert "NotImplemented" in why
    assert "Contents" not in s3.list_objects_v2(Bucket="safe", Prefix=key)
    return why


def s3_of(servers, server_id):
    return s3_client(servers.address(server_id, "s3").port, "any", "any")


def fs(servers, *arguments):
    done = invoke("fs", "--servers", servers.servers[0], *arguments)
    assert done.returncode == 0, done
    return (done.stdout + done.stderr).decode()


def test_every_member_has_to_declare_it():
    with cluster(2, encrypted_disks=True) as servers, s3_of(servers, 1) as s3:
        s3.create_bucket(Bucket="safe")
        assert refusal(s3) is None
        configure(servers, encrypted_disks=False)
        servers.restart(2)
        assert "set encrypted_disks. The declaration is missing from server 2." in refusal(s3)
        assert "ServerSideEncryption" not in s3.put_object(Bucket="safe", Key="plain")
        with pytest.raises(ClientError, match="ConfigurationNotFound"):
            s3.get_bucket_encryption(Bucket="safe")
        assert "encrypted_disks isn't declared by server 2" in fs(servers, "health", "--wait", "60")
        table = fs(servers, "status", "--disk").splitlines()[-3:]
        assert [line.split()[-2] for line in table] == ["encrypted_disks", "yes", "no"]
        configure(servers, encrypted_disks=True)
        servers.restart(2)
        assert refusal(s3) is None


@pytest.mark.slow
def test_a_declaration_outlasts_its_server_and_restarts_of_the_others():
    with cluster(3, encrypted_disks=True) as servers:
        leader = servers.leader()
        others = [each for each in servers.ids if each != leader]
        with s3_of(servers, others[0]) as s3:
            s3.create_bucket(Bucket="safe")
            servers.kill(leader)
            assert refusal(s3) is None
            servers.stop()
            (servers.directory / f"server-{others[0]}" / "protections").write_text("corrupt")
            servers.restart(*others)
            assert refusal(s3) is None


@pytest.mark.slow
def test_a_server_learns_what_was_withdrawn_while_it_was_down():
    with cluster(3, encrypted_disks=True) as servers, s3_of(servers, 1) as s3:
        s3.create_bucket(Bucket="safe")
        servers.stop(1)
        configure(servers, encrypted_disks=False)
        servers.restart(3)
        servers.stop(3)
        configure(servers, encrypted_disks=True)
        servers.restart(1)
        assert "missing from server 3" in refusal(s3)
        fs(servers, "members", "remove", "3")
        until(lambda: refusal(s3) is None, PATIENCE_SECONDS)


@pytest.mark.slow
def test_joining(tmp_path):
    with Site(tmp_path) as site:
        first = site.found("--encrypted-disks")
        second = site.machines[1]
        first.start()
        with site.admin(first) as admin:
            key = admin.users.new_key("admin")
        s3 = site.enter_context(s3_client(first.port + 300, "admin", key, site.tls.ca))
        s3.create_bucket(Bucket="safe")
        assert "join with --encrypted-disks" in one_line(second.prepare("join", site.join_token))
        assert len(first.status()["servers"]) == 1
        assert second.prepare("join", site.join_token, "--encrypted-disks").returncode == 0
        assert refusal(s3) is None, "the new member has declared it, although it hasn't started"
        second.configure(encrypted_disks=False, wants_vote=False)
        assert "prepared without" in one_line(second.prepare("join", site.join_token, "--encrypted-disks"))
        second.start()
        until(lambda: refusal(s3), PATIENCE_SECONDS)
        assert [each["voter"] for each in first.status()["servers"]] == [True, False]


def test_a_copy_to_undeclared_disks_gets_a_warning():
    with cluster(encrypted_disks=True) as encrypted, cluster() as plain:
        assert "may be stored unencrypted" in fs(encrypted, "copy", "--to", plain.servers[0])
        assert "unencrypted" not in fs(plain, "copy", "--to", encrypted.servers[0])


@pytest.mark.slow
def test_health_shows_admins_the_buckets_whose_policy_is_no_longer_true(tmp_path):
    with Site(tmp_path) as site:
        first = site.found()
        first.start()
        with site.admin(first) as admin:
            key = admin.users.new_key("admin")
        s3 = site.enter_context(s3_client(first.port + 300, "admin", key, site.tls.ca))
        s3.create_bucket(Bucket="payroll")
        s3.put_public_access_block(Bucket="payroll", PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
        s3.put_bucket_policy(Bucket="payroll", Policy=policy(for_root("payroll"), tls_only("payroll")))
        assert b"TLS" not in site.fs(first, "health").stdout
        first.kill()
        tls = json.loads((first.directory / "cluster.json").read_text())["tls"]
        first.configure(tls=tls | {"memcached": False})
        first.start()
        shown = site.fs(first, "health", "--wait", "60").stdout
        assert b"without TLS on the port memcached" in shown
        assert b"no longer true: payroll" in shown
        assert "payroll" not in json.dumps(first.status())
        s3.delete_bucket_policy(Bucket="payroll")
        assert b"TLS" not in site.fs(first, "health").stdout
