"""What keeps the logins of jobs up to date, without systemd."""

import sys
from contextlib import closing

import pytest

from fileserver.config import Address
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.local_cluster.registry import login_path
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.processes import Process
from tests.support.programs import invoke
from tests.support.relay import Relay


@pytest.fixture
def sites(tmp_path):
    with Site(tmp_path / "main") as main, Site(tmp_path / "other") as other:
        for site in (main, other):
            site.found().start()
        yield main, other


@pytest.fixture
def log_in(tmp_path, monkeypatch):
    """Return a function that stores a login under a name, makes it the current one, and returns its path."""

    def store(name, site):
        monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / name))
        assert site.fs(site.machines[0], "login").returncode == 0
        return login_path()

    return store


def test_a_job_follows_its_moved_server_but_not_a_login_to_another_cluster(sites, log_in):
    main, staging = sites
    source = log_in("admin", staging)
    job = log_in("job", main)
    before = job.read_bytes()
    server, spare = main.machines[:2]
    server.kill()
    assert invoke("fs", "refresh", "--ca-from", source).returncode == 0
    assert job.read_bytes() == before

    config = server.directory / "cluster.json"
    config.write_text(config.read_text().replace(server.address, spare.address))
    server.address = spare.address
    server.start()
    server.wait_for_voters(1)
    assert invoke("fs", "refresh", "--ca-from", server.directory / "ca.pem").returncode == 0
    assert invoke("fs", "write", "paint", "red").returncode == 0


def test_a_job_follows_a_restore_behind_a_published_port(sites, tmp_path, monkeypatch):
    """As under Compose, both clusters have the same members, whose names the host can't resolve."""
    old, new = sites
    assert old.fs(old.machines[0], "backup", str(tmp_path / "backup")).returncode == 0
    assert new.fs(new.machines[0], "restore", str(tmp_path / "backup")).returncode == 0
    unreachable = Address.parse(old.machines[1].address)

    def store(name, site, address):
        path = tmp_path / name / "quintet/login.json"
        cluster_id = site.machines[0].status()["cluster_id"]
        login = Login((address,), (unreachable,), site.tls, "admin", old.admin_token, cluster_id)
        login_file.save(login, site.tls.ca.read_text(), path)
        return path

    direct = Address.parse(new.machines[0].address)
    with closing(Relay(direct)) as published:
        job = store("job", old, published.address)
        monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "job"))
        before = job.read_bytes()
        assert invoke("fs", "refresh", "--ca-from", store("admin", new, direct)).returncode == 0
        assert job.read_bytes() == before, "a login at another port may be for a staging copy"

        assert invoke("fs", "refresh", "--ca-from", store("admin", new, published.address)).returncode == 0
        assert login_file.load(job).cluster_id == new.machines[0].status()["cluster_id"]
        assert invoke("fs", "write", "paint", "red").returncode == 0


@pytest.mark.slow
def test_a_copy_follows_the_login_for_its_standby(sites, log_in, monkeypatch):
    main, standby = sites
    first, second = standby.machines[:2]
    stored = log_in("standby", standby)
    log_in("main", main)
    monkeypatch.setenv("QUINTET_TO_LOGIN", str(stored))
    monkeypatch.setenv("QUINTET_TOKEN", main.admin_token)  # The standby must not get this one.

    def replicates(paint):
        assert invoke("fs", "write", "paint", paint).returncode == 0
        until(lambda: standby.fs(first, "read", "paint").stdout == paint.encode(), PATIENCE_SECONDS)

    with Process([sys.executable, "-m", "fileserver.cli", "fs", "copy", "--to", first.address, "--follow"]) as copy:
        try:
            replicates("red")
            assert second.prepare("join", standby.join_token).returncode == 0
            until(lambda: len(login_file.load(stored).members) == 2, PATIENCE_SECONDS)
            with standby.admin(first) as admin:
                standby.admin_token = admin.users.new_token("admin")
            login_file.save(login_file.load(stored)._replace(token=standby.admin_token), path=stored)
            replicates("green")
        finally:
            copy.kill()
