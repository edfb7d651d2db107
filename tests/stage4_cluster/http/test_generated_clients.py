"""Generate clients from /openapi.json with default options, and run a program of ``consumers/`` with each."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.markers import needs

pytestmark = [pytest.mark.slow, pytest.mark.timeout(290)]
CONSUMERS = Path(__file__).with_name("consumers")
GENERATOR = ("openapi-generator-cli", "generate", "-i", "api.json", "-o", "client", "-g")


@pytest.fixture
def servers():
    with cluster() as running:
        yield running


@pytest.fixture
def run(servers, tmp_path):
    """Return a function that runs a command in a directory with the description and the programs."""
    url = servers.url().rstrip("/")
    shutil.copytree(CONSUMERS, tmp_path, dirs_exist_ok=True)
    with urlopen(f"{url}/openapi.json") as response:
        (tmp_path / "api.json").write_bytes(response.read())
    environment = os.environ | {
        "URL": url,
        "PYTHONPATH": os.pathsep.join(["client", os.environ.get("PYTHONPATH", "")]),
        "JAVA_OPTS": "-XX:TieredStopAtLevel=1",
        "GOPROXY": "off",
        "TMPDIR": str(tmp_path / "downloads"),
    }
    (tmp_path / "downloads").mkdir()

    def run_command(*command, folder="."):
        done = subprocess.run(
            command, cwd=tmp_path / folder, env=environment, capture_output=True, text=True, check=False
        )
        output = done.stdout + done.stderr
        assert done.returncode == 0, output[-4000:]
        return output

    return run_command


def check_files(servers):
    with Client(servers.servers) as client:
        files = {file.path: client.read(file.name).content for file in client.list("shop/")}
    assert files == {"shop/bytes": bytes(range(256)), "shop/paid": b"30", "shop/fee": b"0", "shop/sum": b"%d" % 2**40}


@needs("openapi-generator-cli", "java")
def test_openapi_generator_for_python(run, servers):
    pytest.importorskip("pydantic", reason="pydantic isn't installed")
    run(*GENERATOR, "python")
    run(sys.executable, "with_urllib3.py")
    check_files(servers)


@needs("openapi-generator-cli", "java", "tsc", "node")
def test_openapi_generator_for_typescript(run, servers):
    run(*GENERATOR, "typescript-fetch")
    run("tsc", "--strict", "--skipLibCheck", "--target", "es2020", "--module", "commonjs", "with_fetch.ts")
    run("node", "with_fetch.js")
    check_files(servers)


@needs("openapi-generator-cli", "java", "go")
def test_openapi_generator_for_go(run, servers):
    run(*GENERATOR, "go")
    run("go", "run", "../main.go", folder="client")
    check_files(servers)


@needs("openapi-python-client")
def test_openapi_python_client(run, servers):
    pytest.importorskip("httpx", reason="httpx isn't installed")
    output = run("openapi-python-client", "generate", "--path", "api.json", "--output-path", "client")
    assert "warning" not in output.lower(), output  # The generator omits whatever it warns of.
    run(sys.executable, "with_httpx.py")
    check_files(servers)
