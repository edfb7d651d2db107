"""The scripts of the image, without a container runtime."""

from __future__ import annotations

import os
import shlex
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver import testing
from fileserver.client import Client
from fileserver.server.directory import pidfile
from fileserver.webhooks import state_file
from tests.support.clusters import END_SECONDS, program_command, program_environment
from tests.support.deployment.manifests import DEPLOY
from tests.support.mounts import is_mounted, require_mounts, until
from tests.support.processes import Process
from tests.support.standalone import standalone_server
from tests.support.webhooks import Receiver, notifying, position_in, wait_for

pytestmark = pytest.mark.slow


@pytest.fixture
def address() -> Iterator[str]:
    with standalone_server() as found:
        yield str(found)


def path_with_fs(directory: Path) -> str:
    """Return a PATH that has this checkout's ``quintet-fs``."""
    program = directory / "quintet-fs"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(program_command("fs"))} "$@"\n')
    program.chmod(0o755)
    return f"{directory}:{os.environ['PATH']}"


@pytest.fixture
def sidecar(address: str, tmp_path: Path) -> Iterator[Process]:
    """``quintet-volume``, which has mounted shop/ on the directory ``data``."""
    require_mounts()
    if os.geteuid() != 0:
        pytest.skip("needs root")
    variables = {"PATH": path_with_fs(tmp_path), "QUINTET_SERVERS": address, "KUBERNETES_SERVICE_HOST": ""}
    data = tmp_path / "data"
    command = ["sh", DEPLOY / "container/quintet-volume", "10001:10001", "shop/", data]
    with Process(command, env=program_environment() | variables) as process:
        try:
            until(lambda: is_mounted(data) and data.stat().st_uid == 10001)
            yield process
        finally:
            process.terminate()
            process.wait(END_SECONDS)


def test_the_sidecar_serves_until_the_application_has_left(sidecar: Process, address: str, tmp_path: Path) -> None:
    data = tmp_path / "data"
    sidecar.terminate()
    time.sleep(1)  # At first, the application has nothing open.
    subprocess.run(["sh", "-ec", 'sleep 6; echo saved >"$PWD/state"'], cwd=data, check=True)
    assert sidecar.wait(END_SECONDS) == 0
    assert not is_mounted(data)
    with Client([address]) as client:
        assert client.read("shop/state").content == b"saved\n"


def test_only_a_stopped_server_is_set_aside(tmp_path: Path) -> None:
    command = ["sh", DEPLOY / "container/quintet-set-aside", tmp_path]
    files = {"cluster.json", "ca.pem", "server.pem"}
    for name in (*files, "something-else"):
        (tmp_path / name).touch()
    (tmp_path / "server-3").mkdir()
    with pidfile.held(tmp_path / "server-3/pid"):
        refused = subprocess.run(command, capture_output=True, text=True, check=False)
    assert refused.returncode == 2
    assert "server-3 is running" in refused.stderr
    assert not list(tmp_path.glob(".old-*"))

    subprocess.run(command, check=True)
    subprocess.run(command, check=True)  # Repeating it is harmless.
    (old,) = tmp_path.glob(".old-*")
    assert set(os.listdir(old)) == {*files, "server-3"}
    assert set(os.listdir(tmp_path)) == {old.name, "something-else"}


def test_a_prepared_webhook_skips_files_only_on_request(tmp_path: Path) -> None:
    state, token_file = tmp_path / "position", tmp_path / "token"
    with (
        testing.cluster() as cluster,
        Client(cluster.servers, auth=cluster.operator) as operator,
        Receiver() as receiver,
    ):
        variables = {"PATH": path_with_fs(tmp_path), "QUINTET_SERVERS": ",".join(cluster.servers)}
        variables |= {"QUINTET_USER": "root", "QUINTET_TOKEN": operator.users.add("root", admin=[""])}

        def prepare(claim: str = "first", url: str = receiver.url) -> int:
            script = DEPLOY / "container/quintet-prepare-webhook"
            command = ["sh", script, "hook", token_file, tmp_path, claim, "now", "photos/new", f"--to={url}"]
            subprocess.run(command, env=program_environment() | variables, check=True)
            return position_in(state)

        def save_position(version: int) -> None:
            state_file.save(state, state_file.load(state)._replace(version=version))

        operator.write("photos/new-1", b"")
        first = prepare()
        assert first >= operator.stat("photos/new-1").version
        (user,) = (each for each in operator.users.list() if each.name == "hook")
        assert (list(user.read), list(user.write), list(user.admin)) == ([b"photos/new"], [], [])

        operator.write("photos/new-2", b"")
        assert prepare() == first
        login = {"QUINTET_USER": "hook", "QUINTET_TOKEN_FILE": str(token_file)}
        with notifying(state, cluster.servers, "photos/new", receiver.url, environment=login):
            assert [path for _, path in receiver.until("photos/new-2")] == ["photos/new-2"]
            wait_for(lambda: operator.status().get("webhooks"))

        # A new URL keeps the position, and leaves no record that would raise an alert.
        (tmp_path / "set-position").write_text(f"{first}\n")
        assert prepare(url=f"{receiver.url}/2") == first
        assert not operator.status().get("webhooks")
        (tmp_path / "set-position").write_text("nonsense\n")
        assert prepare() == first

        assert prepare("restored") == 0
        save_position(10**9)  # The server's volume was rolled back.
        assert prepare("restored") == 0
        state.unlink()
        assert prepare("restored") == 0
