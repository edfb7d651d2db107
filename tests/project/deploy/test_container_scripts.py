"""The scripts of the image, without a container runtime."""

from __future__ import annotations

import os
import shlex
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.server.directory import pidfile
from tests.support.clusters import END_SECONDS, program_command, program_environment
from tests.support.deployment.manifests import DEPLOY
from tests.support.mounts import is_mounted, require_mounts, until
from tests.support.processes import Process
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.slow


@pytest.fixture
def address() -> Iterator[str]:
    with standalone_server() as found:
        yield str(found)


@pytest.fixture
def sidecar(address: str, tmp_path: Path) -> Iterator[Process]:
    """``quintet-volume``, which has mounted shop/ on the directory ``data``."""
    require_mounts()
    if os.geteuid() != 0:
        pytest.skip("needs root")
    program = tmp_path / "quintet-fs"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(program_command("fs"))} "$@"\n')
    program.chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "QUINTET_SERVERS": address, "KUBERNETES_SERVICE_HOST": ""}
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
