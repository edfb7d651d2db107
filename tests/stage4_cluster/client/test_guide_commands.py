"""Run the commands of docs/etcd.md, and those with which other guides open.

``test_python_examples.py`` runs the Python blocks.
"""

import os
import re
import shlex
import shutil
import subprocess
from urllib.request import ProxyHandler, build_opener

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.support.clusters import ROOT, program_command
from tests.support.contention import run_behind_holder
from tests.support.processes import Process

pytestmark = pytest.mark.full


def example(page, text):
    blocks = re.findall(r"(?s)```sh\n(.*?)```", (ROOT / "docs" / page).read_text())
    (block,) = (each for each in blocks if text in each)
    return block


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def client(cluster):
    with Client(cluster.servers) as connected:
        for file in connected.list():
            connected.delete(file.name, file.version)
        yield connected


@pytest.fixture
def shell(cluster, tmp_path):
    """The options for a process whose ``quintet-fs`` talks to the cluster."""
    fs = shlex.join(program_command("fs", "--servers", ",".join(cluster.servers)))
    (tmp_path / "quintet-fs").write_text(f'#!/bin/sh\nexec {fs} "$@"\n')
    (tmp_path / "quintet-fs").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "PYTHONPATH": str(ROOT)}
    return {"cwd": tmp_path, "env": environment}


def run(code, shell):
    done = subprocess.run(["sh", "-ec", code], capture_output=True, text=True, timeout=60, check=False, **shell)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_etcd_put_and_get(client, shell):
    output = run(example("etcd.md", "quintet-fs read"), shell)
    assert "blue" in output
    assert "config/colour" in output
    assert client.read("config/colour").text == "blue"


def test_the_table_of_etcd_commands(client, shell, tmp_path):
    rows = re.findall(r"(?m)^\| `((?:put|get|del) .*?)` \| `(.*?)`", (ROOT / "docs/etcd.md").read_text())
    translations = dict(rows)
    words = {"KEY": "config/a", "VALUE": "new", "DIRECTORY": "saved", "N": str(client.write("config/a", "old"))}
    client.write("config/b", "other")

    def etcdctl(command):
        return run(
            " ".join(["quintet-fs", *(words.get(each, each) for each in translations.pop(command).split())]), shell
        )

    etcdctl("put KEY VALUE")
    assert etcdctl("get KEY --print-value-only") == "new"
    assert etcdctl("get KEY --rev N") == "old"
    listing = etcdctl("get --prefix --keys-only config/")
    assert [line.split()[0] for line in listing.splitlines()] == ["config/a", "config/b"]
    etcdctl("get --prefix config/")
    assert {file.name: file.read_text() for file in (tmp_path / "saved").iterdir()} == {"a": "new", "b": "other"}
    etcdctl("del KEY")
    assert [file.path for file in client.list()] == ["config/b"]
    etcdctl("del --prefix config/")
    assert not client.list()
    assert not translations, "test the new rows too"


def test_etcd_watch_prints_recent_and_new_changes(client, shell):
    client.write("config/recent", "1")
    command = ["sh", "-c", "exec " + example("etcd.md", "--follow")]
    with Process(command, stdout=subprocess.PIPE, text=True, **shell) as process:
        assert any("config/recent" in line for line in process.stdout)
        client.write("unrelated", "2")
        client.write("config/new", "3")
        assert "config/new" in process.stdout.readline()
        process.kill()


def test_etcd_txn_creates_a_file_and_swaps_it(client, shell):
    run(example("etcd.md", "quintet-fs cas"), shell)
    assert client.read("config/owner").text == "bob"


def test_etcd_lease_leaves_a_file_that_expires(client, shell):
    run(example("etcd.md", "--expires"), shell)
    assert 0 < client.stat("services/web/host-a").expires_in_seconds <= 60


@pytest.mark.linux("the command lock")
@pytest.mark.parametrize(
    ("page", "lock", "output"),
    [("etcd.md", "migration", r"migrating with the token \d+\n"), ("locks.md", "demo", "started\n")],
)
def test_a_command_under_a_lock_waits_for_the_holder(client, shell, page, lock, output):
    code = example(page, f"lock {lock}").replace("sleep 20", "true")
    assert re.fullmatch(output, run_behind_holder(client, lock, ["sh", "-c", code], **shell))


@pytest.mark.skipif(not shutil.which("curl"), reason="curl isn't installed")
def test_a_value_from_memcached_is_a_file(cluster, client, shell):
    code = example("memcached.md", "telnet://").replace("127.0.0.1:8280", str(cluster.address(port="memcached")))
    assert run(code, shell).split() == ["STORED", "hello"]
    assert 0 < client.stat("greeting").expires_in_seconds <= 3600


def test_a_share_link_serves_the_file(client, shell):
    client.write("shop/a.pdf", "an invoice")
    link = run(example("s3-web.md", "quintet-fs share"), shell).strip()
    with build_opener(ProxyHandler({})).open(link, timeout=30) as response:
        assert response.read() == b"an invoice"
