"""Run the examples of docs/other-languages.md and its reference, and test the JavaScript and Go clients."""

import json
import re
import shutil
import socket
import subprocess
from pathlib import Path, PurePosixPath

import pytest

from fileserver import testing
from fileserver.client import Client
from lab.bench.local import local_servers
from tests.stage4_cluster.languages.go_programs import build_go, needs_go
from tests.support.clusters import ROOT
from tests.support.contention import run_behind_holder

pytestmark = [
    pytest.mark.full,
    *(pytest.mark.skipif(not shutil.which(it), reason=f"{it} isn't installed") for it in ("node", "curl", "openssl")),
]

GUIDE = "".join((ROOT / "docs" / page).read_text() for page in ("other-languages.md", "reference/client-rules.md"))
NODE = ("node", "--input-type=module", "--eval")
PRELUDE = """
import assert from "node:assert/strict";
import { OutcomeUnknownError, Quintet } from "./quintet.mjs";
const client = new Quintet(["http://localhost:8180/"]);
"""


def examples(language):
    return [code for tag, code in re.findall(r"```(\w*)\n(.*?)```", GUIDE, re.DOTALL) if tag == language]


@pytest.fixture
def cluster(tmp_path):
    with local_servers(1, tmp_path / "cluster") as servers:
        yield servers


@pytest.fixture
def client(cluster):
    with Client(cluster.addresses) as connected:
        yield connected


def addressed_to(cluster, code):
    return re.sub(r"localhost:818\d", str(cluster.config.servers[0].http), code)


def run(cluster, *program, code, check=True):
    code = addressed_to(cluster, code)
    options = {"cwd": ROOT / "docs/examples", "stdout": subprocess.PIPE, "text": True, "timeout": 60}
    return subprocess.run([*program, code], check=check, **options).stdout


def run_node(cluster, code):
    return run(cluster, *NODE, code=code)


def test_the_javascript_example_can_be_repeated(cluster, client):
    (example,) = examples("js")
    for visits in ("1", "2"):
        assert run_node(cluster, example) == "write shop/visits\nwrite shop/report\n"
        assert client.read("shop/visits").text == visits


def test_the_javascript_example_waits_for_the_holder(cluster, client):
    (example,) = examples("js")
    without_update = re.sub(r"await client.update.*", "", example)  # That line doesn't need the lock.
    run_behind_holder(client, "shop-lock", [*NODE, addressed_to(cluster, without_update)], cwd=ROOT / "docs/examples")
    assert client.read("shop/report").text == "42 orders"


@needs_go
def test_the_go_example_waits_for_the_holder(cluster, client, tmp_path):
    (example,) = examples("go")
    source = f"""
        package main
        import ("context"; "time"; "shop/quintet")
        func run(ctx context.Context) error {{ {addressed_to(cluster, example)} }}
        func main() {{ if err := run(context.Background()); err != nil {{ panic(err) }} }}
    """
    run_behind_holder(client, "shop-lock", [build_go(tmp_path / "module", source)])
    assert client.read("shop/report").text == "42 orders"


@needs_go
@pytest.mark.slow
def test_the_corner_cases_of_the_go_client(cluster, client, tmp_path):
    program = build_go(tmp_path / "module", Path(__file__).with_name("corner_cases.go").read_text())
    run(cluster, program, code="http://localhost:8180/")
    assert not client.exists("stale")


def test_the_conversation_leaves_a_held_lock_alone(cluster, client):
    (address,) = cluster.addresses
    (conversation,) = (each for each in examples("") if "quintet-lock" in each)
    lines = (examples("")[0] + conversation).splitlines(keepends=True)
    requests = "".join(line for line in lines if not line[0].isupper())
    with client.lock("shop-lock") as lock, socket.create_connection((address.host, address.port), 30) as link:
        link.sendall(f"{requests}quit\n".encode())
        with link.makefile() as replies:
            assert replies.read().count("ERR_VERSION") == 4
        assert client.stat("shop-lock").version == lock.version
    assert not client.exists("report")


def test_the_shell_examples(cluster, client):
    retry, watch = examples("sh")
    run(cluster, "sh", "-c", code=retry)
    assert client.read("orders").text == "one pizza;"

    client.write("report", "41 orders")
    client.write("report", "42 orders")
    assert "event: write" in run(cluster, "sh", "-c", code=watch, check=False)


def test_the_conversations(cluster):
    (address,) = cluster.addresses
    with socket.create_connection((address.host, address.port), 30) as link, link.makefile() as replies:
        previous = ""
        for line in "".join(examples("")).splitlines(keepends=True):
            if line[0].isupper() or previous.startswith("EVENT"):
                assert replies.readline() == line
            else:
                link.sendall(line.encode())
            previous = line


def test_an_update_changes_only_the_text_of_the_named_file(cluster, client):
    path = "a/../50%25 +&?#é"
    client.write(PurePosixPath(path), "\ufeffold", expires_in_seconds=600, attributes={"content-type": "text/csv"})
    client.write("binary", b"\xff")
    code = f"""
        const path = {json.dumps(path)};
        await assert.rejects(client.update(path, () => undefined), TypeError);
        await assert.rejects(client.update("binary", (text) => text), TypeError);
        const listing = await client.list("a/");
        await assert.rejects(client.update(listing.files[0].name, () => ""), /a path must be a string/);
        for await (const change of client.watch("a/", 0)) {{
          assert.deepEqual([change.path, change.name], [path, undefined]);
          break;
        }}
        await client.update(listing.files[0].path, (text) => text + "er");
    """
    run_node(cluster, PRELUDE + code)
    assert client.read("binary").content == b"\xff"
    file = client.read(PurePosixPath(path))
    assert file.text == "\ufeffolder"
    assert file.expires_in_seconds
    assert client.info(PurePosixPath(path)).attributes == {"content-type": "text/csv"}


def test_an_update_starts_over_if_the_file_is_deleted(cluster, client):
    client.write("file", "old")
    code = """
        await client.update("file", async (text) => {
          if (text !== null) await client.change("DELETE", "/files/file");
          return `after ${text}`;
        });
    """
    run_node(cluster, PRELUDE + code)
    assert client.read("file").text == "after null"


@pytest.mark.parametrize("name", ["tight/lock", "x" * 1024], ids=["quota", "long"])
def test_a_lock_works_without_room_for_its_queue(cluster, client, name):
    client.users.set_quota("tight/", files_max=1)
    code = f"""
        await client.change("POST", "/locks/{name}?expires_in=1");
        console.log(await client.withLock("{name}", (lock) => lock.isHeld));
    """
    assert run_node(cluster, PRELUDE + code) == "true\n"


def test_a_request_can_time_out_and_a_watch_can_be_aborted(cluster):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        code = f"""
            const silent = "http://127.0.0.1:{silent.getsockname()[1]}";
            await assert.rejects(new Quintet([silent], {{ timeoutMs: 100 }}).read("file"), OutcomeUnknownError);
            for await (const change of client.watch("", 0, {{ signal: AbortSignal.timeout(100) }})) console.log(change);
        """
        assert run_node(cluster, PRELUDE + code) == ""


def test_a_watch_does_not_wait_for_a_version_of_another_cluster(cluster):
    run_node(cluster, PRELUDE + 'await assert.rejects(client.watch("", 1).next(), { status: 410 });')


def test_first_guesses_either_work_or_throw(cluster, client):
    client.write("file", "old")
    code = """
        await assert.rejects(client.change("PUT", "/files/file", { body: "new" }), /unknown option body/);
        const step = { do: "write", path: "file", text: "new", version: undefined };
        await assert.rejects(client.transaction([step]), /version is undefined/);
        await assert.rejects(client.transaction([{ do: "incr", path: "orders", by: undefined }]), /by is undefined/);
        assert.throws(() => new Quintet(["http://localhost:8180"], { timeout: 5 }), /unknown option timeout/);
        assert.throws(() => new Quintet(["localhost:8180"]), /isn't a list of URLs/);
        assert.throws(() => new Quintet(["http://localhost:8180/#/config"]), /isn't a list of URLs/);
        assert.throws(() => new Quintet(["http://localhost:8180"], { timeoutMs: 0 }), /must be a positive number/);
        assert.throws(() => new Quintet(["http://localhost:8180"], { token: "secret" }), /a token needs its user/);
        await assert.rejects(client.list(), /a prefix must be a string/);
        await assert.rejects(client.watch(["a/", "b/"], 0).next(), /a prefix must be a string/);
        await assert.rejects(client.watch("", 0, { abort: true }).next(), /unknown option abort/);
        await assert.rejects(client.update("file", () => "new", { expiresIn: 5 }), /unknown option expiresIn/);
        await assert.rejects(client.withLock("lock", () => {}, 30), /options must be an object/);
        await assert.rejects(client.withLock("lock", () => {}, AbortSignal.abort()), /options must be an object/);
        await assert.rejects(client.read("file", 1), /options must be an object/);
        const headers = new Headers({ "If-None-Match": "*" });
        await assert.rejects(client.change("PUT", "/files/file", { headers, text: "new" }), { status: 412 });
        for (const name of ["idempotency-key", "Idempotency-Key"]) {
          await client.change("POST", "/files/orders?incr", { headers: { [name]: "order-1" } });
        }
    """
    run_node(cluster, PRELUDE + code)
    assert client.read("file").text == "old"
    assert client.read("orders").text == "1"


def test_a_user_stays_signed_in_if_followers_redirect():
    with testing.cluster(2, forward=False) as cluster, Client(cluster.servers, auth=cluster.operator) as operator:
        token = operator.users.add("root", admin=[""])
        operator.users.remove("anyone")
        code = f"""
            const servers = {json.dumps([*map(cluster.url, cluster.ids)])};
            for (const order of [servers, servers.toReversed()]) {{
              const connect = () => new Quintet(order, {{ user: "root", token: "{token}" }});
              await connect().change("POST", "/files/file?append", {{ text: "x" }});
              await connect().withLock("lock", (lock) => lock.check());
              for await (const change of connect().watch("file", 0)) break;
            }}
        """
        subprocess.run([*NODE, PRELUDE + code], cwd=ROOT / "docs/examples", check=True, timeout=60)
        assert operator.read("file").text == "xx"
