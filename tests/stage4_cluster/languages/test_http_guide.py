"""Run the examples of docs/http.md in the situations that they are for."""

import re
import shutil
import subprocess
from zipfile import ZipFile

import pytest

from fileserver.client import Client
from tests.support.clusters import ROOT
from tests.support.contention import run_behind_holder
from tests.support.without_raft import server_without_raft

pytestmark = [pytest.mark.full, pytest.mark.skipif(not shutil.which("curl"), reason="curl isn't installed")]

BROKEN_WATCH = """
import net from "node:net";
import { once } from "node:events";
import { EventSource } from "eventsource";
const real = new URL(process.argv[1]);
const links = [];
const relay = net.createServer((near) => {
  const far = net.connect(real.port, real.hostname);
  for (const each of [near, far]) links.push(each.on("error", () => {}));
  near.pipe(far).pipe(near);
});
await once(relay.listen(0, "127.0.0.1"), "listening");
EXAMPLE
const write = (path) => fetch(new URL(`/files/${path}`, real), { method: "PUT", body: "x" });
const opened = () => new Promise((resolve) => (changes.onopen = resolve));
changes.addEventListener("write", (event) => event.data.includes("orders/after") && process.exit(0));
await opened();
const reopened = opened();
links.forEach((each) => each.destroy());
await write("orders/during");
await reopened;
await write("orders/after");
"""


def example(text, page="http.md"):
    blocks = re.findall(r"(?s)```\w*\n(.*?)```", (ROOT / "docs" / page).read_text())
    (block,) = (block for block in blocks if text in block)
    return block


def shell(server, code):
    return ["sh", "-c", code.replace("localhost:8180", server.url())]


@pytest.fixture
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture
def client(server):
    with Client(server.servers) as connected:
        yield connected


def test_the_undo_example_keeps_the_work_of_others(server, client):
    client.write("shop/prices", "good")
    with Client(server.servers, name="cleanup") as cleanup:
        since = cleanup.write("shop/prices", "bad")
    client.write("shop/order", "later")
    subprocess.run(shell(server, example("/undo").replace("1207", str(since))), check=True)
    assert [client.read(f"shop/{name}").text for name in ("prices", "order")] == ["good", "later"]


def test_the_lock_example_waits_for_the_holder_or_changes_nothing(server, client):
    code = example("/locks/")
    client.write("stock/apples", "5")
    with client.lock("stock-lock") as lock:
        subprocess.run(shell(server, re.sub(r"wait=\d+", "wait=0", code)), check=False)
        assert client.status()["version"] == lock.version
    run_behind_holder(client, "stock-lock", shell(server, code))
    assert client.read("stock/apples").text == "4"


def test_the_archive_example_reads_all_accounts(server, client, tmp_path):
    client.write("accounts/anna", "70")
    client.write("accounts/bob", "30")
    subprocess.run(shell(server, example("accounts.zip")), cwd=tmp_path, check=True)
    with ZipFile(tmp_path / "accounts.zip") as archive:
        assert {name: archive.read(name) for name in archive.namelist()} == {"anna": b"70", "bob": b"30"}


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl isn't installed")
def test_the_dump_example_uploads_only_a_complete_dump(server, client, tmp_path):
    for dump in ("printf whole", "(printf half; false)"):
        subprocess.run(shell(server, example("pg_dump").replace("pg_dump shop", dump)), cwd=tmp_path, check=False)
        assert client.read("dump.sql").text == "whole"


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("npm"), reason="npm isn't installed")
def test_the_watch_misses_nothing_with_the_npm_package_eventsource(server, tmp_path):
    install = ["npm", "install", "--prefix", tmp_path, "--no-audit", "--ignore-scripts", "eventsource@4.1.1"]
    subprocess.run(install, check=True, timeout=120)
    code = example("EventSource").replace('"http://localhost:8180"', "`http://127.0.0.1:${relay.address().port}`")
    command = ["node", "--input-type=module", "--eval", BROKEN_WATCH.replace("EXAMPLE", code), server.url()]
    output = subprocess.check_output(command, cwd=tmp_path, text=True, timeout=60)
    assert output.split() == ["orders/during", "orders/after"]
