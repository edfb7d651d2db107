"""Follow the nightly job of docs/locks.md on a cluster from ``init``, as the ordinary user that the page adds."""

import re
import shlex
import subprocess

import pytest

from tests.support.clusters import ROOT, program_command
from tests.support.contention import run_behind_holder
from tests.support.prepared_servers import Site

pytestmark = pytest.mark.slow

BLOCKS = re.findall(r"(?s)```\w*\n(.*?)```", (ROOT / "docs" / "locks.md").read_text())


def example(text):
    (block,) = (each for each in BLOCKS if text in each)
    return block


def install(path, script):
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def test_the_nightly_job_waits_for_the_holder_and_runs_once(tmp_path):
    with Site(tmp_path) as site:
        server = site.found()
        server.start()
        server.wait_for_voters(1)

        def localized(code):
            return code.replace("/opt/shop", str(tmp_path)).replace("10.0.0.1:8080", server.address)

        # Cron provides little more than the home directory and the crontab's own variables.
        search_path, job = localized(example("0 2 * * *")).splitlines()
        directories = search_path.removeprefix("PATH=").replace("/usr/local/bin", str(tmp_path))
        environment = {"HOME": str(tmp_path), "PATH": directories}

        def run(code, **variables):
            options = {"cwd": tmp_path, "env": environment | variables, "capture_output": True, "text": True}
            return subprocess.run(["sh", "-c", localized(code)], check=False, **options)

        fs = shlex.join(program_command("fs"))
        install(tmp_path / "quintet-fs", f'PYTHONPATH={shlex.quote(str(ROOT))} exec {fs} "$@"')
        install(tmp_path / "nightly.sh", localized(example("nightly-done")).replace("%F", "today"))
        install(tmp_path / "close-the-books", 'echo closed >>"$HOME/books"')
        token = site.fs(server, *shlex.split(example("users add"))[1:]).stdout.decode().strip()
        login = run(example("quintet-fs login"), QUINTET_TOKEN=token)
        assert login.returncode == 0, login.stderr

        with site.admin(server) as admin:
            for _ in range(2):
                run_behind_holder(admin, "nightly", ["sh", "-c", job.removeprefix("0 2 * * *")], env=environment)
            assert (tmp_path / "books").read_text() == "closed\n"

            with admin.lock("nightly"):
                impatient = run(example("--wait 0").splitlines()[0].removeprefix("$ "))
                holder = run(example("$ quintet-fs read").splitlines()[0].removeprefix("$ ")).stdout
            assert (impatient.returncode, impatient.stderr) == (3, f"nightly is locked by {holder.strip()}\n")
