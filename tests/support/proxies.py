"""Runs the proxies whose configurations are in deploy/proxy."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

from tests.support.clusters import ROOT, eventually
from tests.support.processes import Process

_CA_PATH = "/etc/ssl/quintet-ca.pem"


def configuration_of(name: str, api: str = "http", ca: Path | None = None) -> str:
    """Return the configuration of a proxy for the HTTP or S3 port. Without a CA, edit it as the manual says."""
    (path,) = (ROOT / "deploy" / "proxy").glob(f"{api}-{name}.*")
    text = path.read_text()
    if ca is not None:
        return text.replace(_CA_PATH, str(ca))
    lines = [line for line in text.splitlines(keepends=True) if _CA_PATH not in line]
    return "".join(lines).replace("proxy_pass https:", "proxy_pass http:")


@contextmanager
def running_proxy(name: str, text: str, port: int, directory: Path) -> Iterator[None]:
    """Run a proxy that listens on a port of 127.0.0.1, or skip the test if it isn't installed."""

    async def accepts() -> bool:
        await trio.lowlevel.checkpoint()
        with socket.socket() as trial:
            return trial.connect_ex(("127.0.0.1", port)) == 0

    program = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    if program is None:
        pytest.skip(f"{name} isn't installed")
    config = directory / "proxy.conf"
    options = ["-f", str(config)]
    if name == "nginx":
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = "".join(f"{kind}_temp_path {directory}/{kind};" for kind in kinds)
        text = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths} {text} }}"
        options = ["-p", str(directory), "-e", "stderr", "-c", str(config)]
    elif name == "caddy":
        text = "{\nadmin off\ndefault_bind 127.0.0.1\n}\n" + text
        options = ["run", "--adapter", "caddyfile", "--config", str(config)]
    elif name == "traefik":
        config = directory / "proxy.yml"
        options = [f"--entrypoints.web.address=127.0.0.1:{port}", f"--providers.file.filename={config}"]
        options += ["--global.checknewversion=false", "--global.sendanonymoususage=false"]
    config.write_text(text)
    with Process([program, *options], stdin=subprocess.DEVNULL, env={"HOME": str(directory)}) as process:
        try:
            trio.run(eventually, f"{name} listens", accepts, 10)
            yield
        finally:
            process.kill()
