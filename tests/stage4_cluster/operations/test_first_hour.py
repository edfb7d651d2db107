"""Follow docs/first-hour.md in a shell. Only the ports and the temporary directory are replaced."""

import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.clusters import ROOT, program_command, program_environment
from tests.support.ports import free_cluster
from tests.support.processes import Process

START, *BLOCKS = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/first-hour.md").read_text(), re.DOTALL)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("curl"), reason="curl isn't installed")
def test_the_first_hour(tmp_path: Path) -> None:
    servers = [server.client for server in free_cluster(5).servers]
    port = servers[0].port
    shutil.copytree(ROOT / "docs", tmp_path / "docs")
    places = {name: str(tmp_path / name) for name in ("XDG_STATE_HOME", "XDG_CONFIG_HOME")}
    environment = program_environment() | places | {"no_proxy": "localhost"}
    environment["QUINTET_SERVERS"] = ",".join(map(str, servers))  # so that no fault can lead to the usual ports

    @contextmanager
    def cluster() -> Iterator[None]:
        assert START == "bin/start_cluster\n"
        command = program_command("start_cluster", "--port", port)
        with Process(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert any(line.startswith("cluster ready") for line in process.stdout)
                yield
            finally:
                process.terminate()
                process.wait(timeout=60)

    def follow(lines: str) -> str:
        lines = lines.replace("/tmp/", "./").replace(":8180", f":{port + 100}")
        lines = lines.replace("bin/fs", shlex.join(program_command("fs")))
        script = f"trap 'echo \"[status $?]\"' ERR\n{lines}\nexit 0"  # The output has each failure.
        return subprocess.check_output(["bash", "-c", script], cwd=tmp_path, env=environment, text=True)

    with cluster():
        _, written, swapped, _, fetched, reverted, killed, saved = outputs = [*map(follow, BLOCKS)]
    assert re.findall(r"\[status (\d+)\]", "".join(outputs)) == ["3", "4"], "only the second cas and health fail"
    assert written.startswith("1\ncall the bank")
    assert swapped == "2\n[status 3]\n"
    assert (tmp_path / "manual-copy/first-hour.md").read_text() == (ROOT / "docs/first-hour.md").read_text()
    assert fetched == "bank called"
    assert "first-hour.md" in reverted.split()
    assert killed.endswith("[status 4]\n")
    assert saved.endswith("still here")
    with cluster():
        assert follow("bin/fs health --wait 1m >&2\nbin/fs read notes/tomorrow") == "still here"
