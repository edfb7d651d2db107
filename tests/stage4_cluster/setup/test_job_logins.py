"""What keeps the logins of jobs up to date, without systemd."""

import sys

import pytest

from fileserver.local_cluster import login_file
from fileserver.local_cluster.registry import login_path
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.processes import Process
from tests.support.programs import invoke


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
