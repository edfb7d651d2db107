"""What ``copy --service`` does in its two clusters, without systemd."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from fileserver import testing
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.job_access import JobAccess, Need
from fileserver.client import Client
from fileserver.client.session import run
from fileserver.config import Address
from fileserver.model.commands import NoteStandby
from fileserver.systemd import jobs

pytestmark = [pytest.mark.full, pytest.mark.skipif(not Path("/etc/machine-id").exists(), reason="needs systemd")]


def test_a_job_takes_over_from_an_admins_own_copy(tmp_path, monkeypatch, capsys):
    with testing.cluster() as cluster, Client(cluster.servers, auth=cluster.operator) as client, ExitStack() as stack:
        token = client.users.add("root", admin=[""])
        monkeypatch.setenv("QUINTET_TOKEN", token)
        monkeypatch.setenv("SUDO_USER", "nobody")
        for address in (b"far:1", b"other:1"):
            run(client.session.call_idempotent([NoteStandby(b"", address, address, 0, 0, 0)]))
        servers = tuple(map(Address.parse, cluster.servers))
        caller = ClusterAccess(servers, is_guess=False, timeout_seconds=30, tls=None, user="root", token_file=None)
        place = jobs.JobLogin(str(tmp_path), "watcher")
        access = JobAccess(Need(caller, "read", b""), place, stack)
        access.grant(jobs.copy_job("", []))
        access.save()
        assert token not in place.path.read_text()
        assert "sudo may have logged the admin's token in QUINTET_TOKEN" in capsys.readouterr().err
        access.retire_replaced_copy([Address("far", 1)])
        assert [each["address"] for each in client.status()["standbys"]] == ["other:1"]
