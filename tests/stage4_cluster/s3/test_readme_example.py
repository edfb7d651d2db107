"""Follow the README's "Undo, on one server with S3" with the real aws CLI, at the released cluster version."""

import os
import re
import shlex
import shutil
import subprocess

import pytest

from fileserver.config import PORTS, local_cluster, with_s3
from tests.support.clusters import ROOT, program_command
from tests.support.ports import free_cluster
from tests.support.processes import Process

SECTION = (ROOT / "README.md").read_text().partition("### Undo, on one server with S3")[2].partition("\n## ")[0]
PORT = int(re.search(r"--port (\d+)", SECTION)[1])


def adapted(block, port):
    """Replace the ports, the temporary directory and the paths of the programs."""
    block = re.sub(r"\b\d{4}\b", lambda number: str(int(number[0]) - PORT + port), block)
    block = block.replace("/tmp/", "./")
    return re.sub(r"bin/(\w+)", lambda program: shlex.join(program_command(program[1])), block)


def ports_of(nodes, port):
    servers = local_cluster(nodes=nodes, host="127.0.0.1", port=port).servers
    return {getattr(with_s3(server), name).port for server in servers for name in PORTS}


def test_the_server_can_run_beside_the_five():
    assert not ports_of(1, PORT) & ports_of(5, 8080)


@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.skipif(not shutil.which("aws"), reason="aws isn't installed")
def test_an_upload_is_deleted_and_comes_back(tmp_path):
    port = free_cluster(1).servers[0].client.port
    start, steps = (adapted(block, port) for block in re.findall(r"(?s)```sh\n(.*?)```", SECTION))
    shutil.copy(ROOT / "LICENSE", tmp_path)
    environment = {
        "HOME": str(tmp_path),
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(ROOT),
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    options = {"cwd": tmp_path, "env": environment, "stdout": subprocess.PIPE, "text": True}
    with Process(shlex.split(start), **options) as server:
        try:
            assert any(line.startswith("cluster ready") for line in server.stdout)
            output = subprocess.run(["sh", "-ec", steps], check=True, **options).stdout
        finally:
            server.terminate()
            server.wait(timeout=60)
    after_deletion = output.partition("delete: s3://papers/LICENSE\n")[2]
    assert re.match(r"3 deleted .*\n2 kept .*\n", after_deletion), "the deletion and the upload"
    assert after_deletion.endswith((ROOT / "LICENSE").read_text())
