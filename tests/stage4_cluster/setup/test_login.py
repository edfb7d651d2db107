"""``bin/fs login`` to a cluster that ``init`` has made."""

from __future__ import annotations

import ssl
import sys
from pathlib import Path

import pytest

from fileserver.client.access.authority import fingerprint
from fileserver.local_cluster import login_file
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.processes import Process
from tests.support.programs import invoke, one_line, typed

pytestmark = pytest.mark.quick


def test_a_login_verifies_the_authority_and_outlives_the_first_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with Site(tmp_path) as site:
        first, second = site.found(), site.machines[1]
        first.start()
        first.wait_for_voters(1)
        right = fingerprint(ssl.PEM_cert_to_DER_cert(site.tls.ca.read_text()))
        (tmp_path / "token").write_text(site.admin_token)
        login = "login", first.address, "--user", "admin", "--token-file", str(tmp_path / "token")

        assert f"is unknown, and has the fingerprint {right}" in one_line(invoke("fs", *login))
        assert "this is another cluster" in one_line(invoke("fs", *login, "--fingerprint", "sha256:" + "0" * 64))
        assert "name yours with --user" in one_line(invoke("fs", "login", first.address, "--fingerprint", right))
        status, shown = typed(b"\n", "fs", *login)
        assert (status, right in shown, login_file.load()) == (2, True, None)
        assert typed(b"y\n", "fs", *login)[0] == 0
        assert invoke("fs", *login).returncode == 0  # The authority is known now.
        for option in (("--fingerprint", right), ("--ca", site.tls.ca)):
            assert invoke("fs", "logout").returncode == 0
            assert invoke("fs", *login, *option).returncode == 0
            assert invoke("fs", "write", "a", "1").returncode == 0

        assert second.prepare("join", site.join_token).returncode == 0
        second.start()
        first.wait_for_voters(1, 2)
        assert invoke("fs", "read", "a").stdout == b"1"
        assert [*map(str, login_file.load().servers)] == [first.address, second.address]
        site.tls.ca.unlink()
        assert second.operate("members", "remove", "1").returncode == 0
        first.kill()
        assert invoke("fs", "--timeout", "60", "read", "a").stdout == b"1"
        assert [*map(str, login_file.load().servers)] == [second.address]


@pytest.mark.slow
def test_the_login_of_a_job_follows_the_members_between_its_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    assert b"there is no login" in invoke("fs", "follow").stderr
    with Site(tmp_path) as site:
        first, second = site.found(), site.machines[1]
        first.start()
        first.wait_for_voters(1)
        monkeypatch.setenv("QUINTET_TOKEN", site.admin_token)
        assert invoke("fs", "login", first.address, "--user", "admin", "--ca", site.tls.ca).returncode == 0
        site.callback(site.enter_context(Process([sys.executable, "-m", "fileserver.cli", "fs", "follow"])).kill)
        assert second.prepare("join", site.join_token).returncode == 0
        until(lambda: len(login_file.load().servers) == 2, PATIENCE_SECONDS)
        second.start()
        first.wait_for_voters(1, 2)
        with monkeypatch.context() as elsewhere:
            elsewhere.setenv("XDG_CONFIG_HOME", str(tmp_path / "elsewhere"))
            assert second.operate("members", "remove", "1").returncode == 0
        first.kill()
        until(lambda: [*map(str, login_file.load().servers)] == [second.address], PATIENCE_SECONDS)
        assert "use TLS" not in (first.directory / "server-1/server.log").read_text()
        assert invoke("fs", "--timeout", "60", "backup", "--into", tmp_path / "backups").returncode == 0
