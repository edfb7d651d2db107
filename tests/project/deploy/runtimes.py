"""What the tests under Podman and under Kubernetes share."""

from __future__ import annotations

import json
import os
import re
import shlex
import textwrap
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.support.checkouts import ROOT
from tests.support.container_machines import ContainerMachine
from tests.support.deployment.manifests import DEPLOY, header_lines

DIRECTORY: Final = os.environ.get("QUINTET_MACHINES")
MARKS: Final = [
    pytest.mark.skipif(not DIRECTORY, reason="QUINTET_MACHINES isn't set"),
    pytest.mark.timeout(0),
]
KUBERNETES_MARKS: Final = [
    *MARKS,
    pytest.mark.skipif(not Path("/sys/fs/cgroup/memory").is_dir(), reason="the node needs control groups of version 1"),
]
LOAD: Final = """
import base64, ssl, sys, threading, urllib.request
from fileserver.client import Client, TlsFiles
name, servers, url, token, ca = sys.argv[1:]
options, headers, context = {}, {}, None
if token:
    options = {"tls": TlsFiles(ca=ca), "auth": ("admin", token)}
    headers = {"Authorization": "Basic " + base64.b64encode(f"admin:{token}".encode()).decode()}
    context = ssl.create_default_context(cafile=ca)
stop = threading.Thread(target=sys.stdin.read, daemon=True)
stop.start()
with Client(servers.split(","), timeout_seconds=120, **options) as client:
    expected = b""
    while stop.is_alive():
        client.append(name, line := b"%d," % len(expected))
        expected += line
        if url:
            request = urllib.request.Request(f"{url}/files/{name}", headers=headers)
            assert urllib.request.urlopen(request, context=context).read() == expected
        if expected == line:
            print("begun", flush=True)
        stop.join(0.3)
    assert client.read(name).content == expected
"""
"""A program that appends until its input ends, and fails unless each append was made once."""
_IDLE: Final = 'import os; os.chdir("/"); print("idle", flush=True); time.sleep(1e6)'
IDLE_APPLICATION: Final = f"""sed -i -E 's|^( *)while True:|\\1{_IDLE}\\n&|'"""
"""Makes the example in a ``volume.yml`` open its database, leave the volume and do nothing, so it notices no error."""
_SAVING: Final = (
    'import os, pathlib, signal; db.close(); os.chdir("/"); '
    "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]); "
    'print("idle", flush=True); signal.sigwait([signal.SIGTERM]); time.sleep(8); '
    'pathlib.Path("/volume/data/state").write_text("saved"); raise SystemExit'
)
SAVING_APPLICATION: Final = f"""sed -i -E 's|^( *)while True:|\\1{_SAVING}\\n&|'"""
"""Makes the example leave the volume with no file open, and save the file ``state`` eight seconds after SIGTERM."""


def instructions(path: str) -> list[str]:
    return header_lines(DEPLOY / path)


def guide(words: str, page: str = "containers.md") -> str:
    """Return the only block of commands on a page that has some words."""
    blocks = re.findall(r"(?s)```sh\n(.*?)```", (ROOT / "docs" / page).read_text())
    (block,) = (each for each in blocks if words in each)
    return textwrap.dedent(block)


def joining(path: str, source: int, *numbers: int) -> str:
    """Return the joins in the instructions of a ``secure.yml``, for other containers."""
    script = instructions(path)[0].partition("for n in 2 3 4 5;")[2].replace("quintet-1", f"quintet-{source}")
    return f"for n in {' '.join(map(str, numbers))};{script}"


def create(machine: ContainerMachine, document: object) -> None:
    machine.run(f"kubectl apply -f - <<<{shlex.quote(json.dumps(document))}")


def add_volumes(machine: ContainerMachine) -> None:
    """Give Kubernetes empty volumes for its claims."""
    volumes = []
    for name in (f"volume-{number}" for number in range(50)):  # Unlike hostPath, these get the pod's fsGroup.
        anywhere = [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]
        spec = {
            "capacity": {"storage": "30Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"/srv/{name}"},
        }
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": anywhere}}
        volumes.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    machine.run("mkdir -p /srv/volume-{0..49}/lost+found")
    create(machine, {"apiVersion": "v1", "kind": "List", "items": volumes})


def admin_token(output: str) -> str:
    (token,) = re.findall(r"(?m)^admin token: (\S+)", output)
    return token


def until(what: str, condition: Callable[[], object]) -> None:
    """Wait patiently, and ask rarely, since each question starts programs."""
    deadline = time.monotonic() + 400
    while not condition():
        assert time.monotonic() < deadline, f"timed out before {what}"
        time.sleep(2)


@contextmanager
def load(machine: ContainerMachine, python: str, *arguments: str) -> Iterator[None]:
    """Run `LOAD` meanwhile."""
    with machine.process(f"{python} -c {shlex.join([LOAD, *arguments])}") as process:
        first = process.stdout.readline()
        assert first == b"begun\n", (first + process.communicate()[0]).decode()
        yield
        assert (process.communicate()[0].decode(), process.returncode) == ("", 0)


def orders(log: str) -> list[int]:
    """Return the rows whose commit the example in a ``volume.yml`` has reported."""
    return [*map(int, re.findall(r"order (\d+)", log))]


def check_database(machine: ContainerMachine, python: str, committed: int) -> None:
    """Check the example's database, from inside its container."""
    program = f"""
import sqlite3
db = sqlite3.connect("/volume/data/shop.db", timeout=60)
assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
assert db.execute("SELECT count(*) FROM orders WHERE id <= {committed}").fetchall() == [({committed},)]
"""
    machine.run(f"{python} -c {shlex.quote(program)}")
