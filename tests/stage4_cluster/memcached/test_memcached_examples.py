"""The examples in docs/memcached.md keep all sessions while any one server is dead."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from tests.stage4_cluster.memcached.text_client import memcached_port, operator, started
from tests.support.clusters import ROOT, MakeCluster, ProcessCluster

VISITORS = 12
DJANGO_SITE = """
import sys
from django.contrib.sessions.backends.cache import SessionStore

keys = {}
for visitor in sys.stdin:
    session = SessionStore(keys.get(visitor))
    session["visits"] = session.get("visits", 0) + 1
    session.save()
    keys[visitor] = session.session_key
    print(session["visits"], flush=True)
"""
PHP_PAGE = "$_COOKIE['PHPSESSID'] = $argv[1]; %s echo $_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;"


def example(language: str, cluster: ProcessCluster, number: int = 1) -> str:
    """Return one of the manual's blocks in this language, with the ports of the cluster."""
    text = (ROOT / "docs/memcached.md").read_text().split(f"```{language}\n")[number].partition("```")[0]
    return re.sub(r":828(\d)", lambda match: f":{memcached_port(cluster, int(match[1]) + 1)}", text)


def check_sessions(cluster: ProcessCluster, visit: Callable[[int], int]) -> None:
    """Check that each visitor's count of visits goes on, whichever server is dead."""
    assert [visit(visitor) for visitor in range(VISITORS)] == [1] * VISITORS
    for visits, server_id in enumerate(cluster.ids, 2):
        cluster.kill(server_id)
        assert [visit(visitor) for visitor in range(VISITORS)] == [visits] * VISITORS
        trio.run(cluster.mend)


def test_django(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = started(make_cluster, 3)
    check_django(cluster, tmp_path, example("python", cluster))


@pytest.mark.slow
def test_django_with_users(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = started(make_cluster, 3)
    with operator(cluster) as admin:
        admin.users.add("root", admin=[""])
        token = admin.users.add("shop", write=[""])
        admin.users.remove("anyone")
    settings = example("python", cluster).replace("deque(Client(", "deque(SignedInClient(")
    check_django(cluster, tmp_path, settings + example("python", cluster, 2), SHOP_TOKEN=token)


def check_django(cluster: ProcessCluster, folder: Path, settings: str, **variables: str) -> None:
    (folder / "settings.py").write_text(f'SECRET_KEY = "test"\n{settings}')
    with subprocess.Popen(
        [sys.executable, "-c", DJANGO_SITE],
        cwd=folder,
        env={**os.environ, "DJANGO_SETTINGS_MODULE": "settings", **variables},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as site:

        def visit(visitor: int) -> int:
            assert site.stdout is not None
            print(visitor, file=site.stdin, flush=True)
            return int(site.stdout.readline())

        check_sessions(cluster, visit)


@pytest.mark.slow
def test_php(make_cluster: MakeCluster) -> None:
    if shutil.which("php") is None or b"memcached" not in subprocess.check_output(["php", "-m"]).split():
        pytest.skip("php-memcached isn't installed")
    cluster = started(make_cluster, 3)
    settings = [f"-d{line.replace(' = ', '=')}" for line in example("ini", cluster).splitlines()]
    page = PHP_PAGE % example("php", cluster)

    def visit(visitor: int) -> int:
        return int(subprocess.check_output(["php", *settings, "-r", page, f"visitor{visitor}"]))

    check_sessions(cluster, visit)
