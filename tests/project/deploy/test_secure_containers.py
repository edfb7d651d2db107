"""``secure.yml`` for Compose and Kubernetes: run the lines of its header, with processes on loopback as containers."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from fileserver.client import Client, DeniedError, TlsFiles
from fileserver.server.monitoring.health_check import urlopen
from tests.support.clusters import program_command, program_environment
from tests.support.deployment.manifests import DEPLOY, documents, header_lines, instruction, local_command, loopback
from tests.support.processes import Process
from tests.support.programs import awaited, invoke, one_line

pytestmark = pytest.mark.linux("GNU tools")

VOLUME: Final = "/var/lib/quintet"
RUNTIME: Final = """
docker() { shift; [ $1 != exec ] || inside "$@"; }
kubectl() { [ $1 != exec ] || inside "$@"; }
inside() {
    shift; case $1 in -?) shift; esac
    name=$1; shift; [ $1 != -- ] || shift
    _QUINTET_DEFAULT_DIR=$VOLUMES/$name TMPDIR=$VOLUMES/$name "$@"
}
"""
"""What is left of both programs if the containers are running processes."""


def container_of(objects: list[dict[str, Any]]) -> dict[str, Any]:
    (container,) = objects[-1]["spec"]["template"]["spec"]["containers"]
    return container


class Containers(ExitStack):
    def __init__(self, kind: str, volumes: Path) -> None:
        super().__init__()
        self.kind, self.volumes, self.found = kind, volumes, documents(f"{kind}/secure.yml")
        self.processes: dict[int, Process] = {}

    def start(self, number: int) -> None:
        """Start a container with an empty volume, and wait until it says so."""
        name = f"quintet-{number}"
        (self.volumes / name / "lost+found").mkdir(parents=True)
        if self.kind == "compose":
            service = self.found[0]["services"][name]
            assert service["volumes"] == [f"data-{number}:{VOLUME}"]
            command = service["entrypoint"]
        else:
            command = container_of(self.found)["command"]
        command = local_command(command, {VOLUME: str(self.volumes / name), "*": loopback(100 + number)})
        log = self.volumes / f"{name}.log"
        environment = program_environment() | {"TMPDIR": str(self.volumes / name)}
        with log.open("wb") as file:
            process = self.enter_context(Process(command, env=environment, stdout=file, stderr=file))
        self.callback(process.kill)
        self.processes[number] = process
        awaited(lambda: "waiting for init or join" in log.read_text(), process)

    def run(self, script: str) -> str:
        script = re.sub(r"--host quintet-(\d|\$n)\S*", rf"--host {loopback(10)}\1", script).replace(" --listen '*'", "")
        for name in ("fs", "fileserver"):
            script = f'quintet-{name}() {{ {shlex.join(program_command(name))} "$@"; }}\n{script}'
        environment = program_environment() | {"VOLUMES": str(self.volumes)}
        command = ["bash", "-o", "pipefail", "-ec", RUNTIME + script]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("kind", "alias"), [("compose", "localhost"), ("kubernetes", "quintet-client.default.svc")])
def test_set_up_and_lose_the_first_volume(tmp_path: Path, kind: str, alias: str) -> None:
    script, *_ = header_lines(DEPLOY / kind / "secure.yml")
    with Containers(kind, tmp_path) as containers:
        for number in (1, 2, 3):
            containers.start(number)
        output = containers.run(script.replace(" 3 4 5;", " 3;"))
        tokens = re.findall(r"(?m)^(?:admin|join) token: (\S+)", output)
        tls = TlsFiles(ca=shutil.copy(tmp_path / "quintet-2/ca.pem", tmp_path))
        with Client(f"{loopback(102)}:8080", tls=tls, auth=("admin", tokens[0]), timeout_seconds=60) as admin:
            admin.write("greeting", b"hello")
        with Client(f"{loopback(103)}:8080", tls=tls, timeout_seconds=60) as stranger, pytest.raises(DeniedError):
            stranger.read("greeting")
        assert alias in (tmp_path / "quintet-3/cluster.json").read_text()
        for log in tmp_path.glob("*.log"):
            assert not any(token in log.read_text() for token in tokens)

        containers.processes[1].kill()
        containers.processes[1].wait()
        shutil.rmtree(tmp_path / "quintet-1")
        containers.start(1)
        loop_and_wait = script[script.index("for n in 2") :]
        containers.run(loop_and_wait.replace("quintet-1", "quintet-2").replace("in 2 3 4 5;", "in 1;"))
        with Client(f"{loopback(101)}:8080", tls=tls, auth=("admin", tokens[0]), timeout_seconds=60) as admin:
            assert admin.read("greeting").content == b"hello"
            assert [each["id"] for each in admin.status()["servers"]] == [1, 2, 3]

        urlopen(instruction("HEALTHCHECK")[-1], str(tmp_path / "missing"), str(tmp_path / "quintet-1"))
        if kind == "kubernetes":
            container = container_of(containers.found)
            for probe in (container[f"{each}Probe"]["httpGet"] for each in ("startup", "liveness", "readiness")):
                assert probe["scheme"] == "HTTPS"
                urlopen(f"https://{loopback(101)}:8180{probe['path']}", directory=str(tmp_path / "quintet-1"))
            hook = container["lifecycle"]["preStop"]["exec"]["command"][-1].removesuffix("sleep 3\n")
            hook = hook.replace("5s", "2m").replace("getent hosts quintet-ready", "false")
            hook = f"export _QUINTET_DEFAULT_DIR={VOLUME}; {hook}".replace(VOLUME, str(tmp_path / "quintet-3"))
            assert "would keep serving without server 3" in containers.run(hook)


def test_a_waiting_container_stops_at_once(tmp_path: Path) -> None:
    with Containers("compose", tmp_path) as containers:
        containers.start(1)
        containers.processes[1].terminate()
        assert containers.processes[1].wait(60) == 0
    assert [path.name for path in (tmp_path / "quintet-1").iterdir()] == ["lost+found"]


@pytest.mark.full
@pytest.mark.parametrize("is_prepared", [True, False])
def test_a_removed_server_waits_until_its_files_are_moved_away(tmp_path: Path, is_prepared: bool) -> None:
    """If it ended, its container would restart for ever."""
    volume, log = tmp_path / "volume", tmp_path / "log"
    options = ["--dir", volume, "--wait"]
    if is_prepared:
        assert invoke("fileserver", "init", "--dir", volume, "--host", loopback(111)).returncode == 0
    else:
        server = {"id": 1, "client": f"{loopback(112)}:8080", "http": f"{loopback(112)}:8180"}
        server["peer"] = f"{loopback(112)}:9080"
        (tmp_path / "cluster.json").write_text(json.dumps({"cluster": "one", "servers": [server]}))
        (volume / "server-1").mkdir(parents=True)
        options += ["--config", tmp_path / "cluster.json", "--id", 1, "--log-to-stderr"]
    (volume / "server-1/left-cluster").touch()
    command = program_command("fileserver", *options)
    with log.open("wb") as file, Process(command, env=program_environment(), stderr=file) as process:
        try:
            awaited(lambda: "was removed from its cluster: remove its container" in log.read_text(), process)
            volume.rename(tmp_path / "old")
            awaited(lambda: ("waiting for init" if is_prepared else "event=serving") in log.read_text(), process)
        finally:
            process.terminate()
    assert not (tmp_path / "old/server-1/pid").exists()


def test_the_volume_of_a_cluster_that_was_configured_by_hand_is_refused(tmp_path: Path) -> None:
    (tmp_path / "server-1").mkdir()
    done = invoke("fileserver", "--dir", tmp_path, "--wait")
    assert (done.returncode, "add --config and --id" in one_line(done)) == (2, True)


def test_the_files_differ_from_the_plain_ones_only_in_how_servers_start() -> None:
    (plain,), (secure,) = documents("compose/compose.yml"), documents("compose/secure.yml")
    assert plain["name"] != secure["name"]
    for name, service in plain["services"].items():
        del service["command"], service["configs"], secure["services"][name]["entrypoint"]
    assert plain["services"] == secure["services"]
    assert secure["x-server"]["healthcheck"]["test"][1:] == instruction("HEALTHCHECK")

    (_, *plain), secure = documents("kubernetes/quintet.yml"), documents("kubernetes/secure.yml")
    one, other = container_of(plain), container_of(secure)
    del plain[-1]["spec"]["template"]["spec"]["volumes"], one["volumeMounts"][1]
    del one["args"], one["env"], other["command"]
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        del other[probe]["httpGet"]["scheme"]
    assert plain == secure
