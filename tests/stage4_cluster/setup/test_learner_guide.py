"""A learner at another site, as docs/standby.md describes it."""

import shlex
import subprocess

import pytest

from tests.support.deployment.manual import blocks
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS, Site
from tests.support.programs import invoke

pytestmark = [pytest.mark.slow, pytest.mark.linux("GNU sed"), pytest.mark.timeout(280)]


def test_a_learner_keeps_users_rules_and_versions_when_the_main_site_is_lost(tmp_path):
    with Site(tmp_path) as site:
        main = site.found()
        main.start()
        main.wait_for_voters(1)
        learner = site.machines[1]
        lines = "".join(blocks("standby.md", "A learner at another site"))
        lines = lines.replace("sudo ", "").replace("/var/lib/quintet", str(learner.directory))
        join, edit, start, recover = map(shlex.split, lines.splitlines())

        token_file = tmp_path / "join-token"
        token_file.write_text(site.invite(main))
        joined = learner.prepare(*join[1:], "--token-file", token_file)
        assert joined.returncode == 0, joined.stderr
        subprocess.run(edit, check=True)
        assert start == ["quintet-fileserver", "--dir", str(learner.directory)]
        learner.start()

        with site.admin(main) as admin:
            admin.keep("shop/", days=30)
            first = admin.write("shop/price", b"3")
            second = admin.write("shop/price", b"4")
        committed = main.status()["commit_index"]
        until(lambda: learner.status().get("applied_index", 0) >= committed, PATIENCE_SECONDS)
        health = site.fs(main, "health", "--wait", "1m")
        assert health.returncode == 0, health.stdout + health.stderr
        assert b"no vote" in site.fs(main, "members").stdout

        main.kill()
        learner.process.terminate()
        learner.process.wait()
        recovered = invoke("fileserver", *recover[1:], "--yes")
        assert recovered.returncode == 0, recovered.stderr
        learner.start()
        learner.wait_for_voters(2)
        with site.admin(learner) as admin:
            assert admin.stat("shop/price").version == second
            assert admin.read("shop/price", version=first).content == b"3"
            assert admin.write("shop/price", b"5") > second
        assert b"shop/" in site.fs(learner, "keep").stdout
