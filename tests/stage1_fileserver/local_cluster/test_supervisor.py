"""The supervisor of a local cluster, and servers that were restarted without it."""

import errno
import os
import signal
from pathlib import Path

import pytest

from fileserver.local_cluster.directory import Request, prepare
from fileserver.local_cluster.supervisor import supervise
from fileserver.server.directory import pidfile
from tests.support.ports import free_cluster


async def test_a_server_that_another_user_has_restarted_is_reported_and_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = free_cluster(1)
    prepare(tmp_path, Request(), lambda _: config)
    pid_file = tmp_path / "server-1" / "pid"
    said: list[str] = []

    def report(line: str) -> None:
        said.append(line)
        if line.startswith("cluster ready"):
            assert pidfile.signal_holder(pid_file, signal.SIGKILL) is not None
        elif line.startswith("no server is left"):
            monkeypatch.setattr(pidfile, "signal_holder", refuse)
            monkeypatch.setattr(pidfile, "is_held", lambda _: True)
            signal.raise_signal(signal.SIGINT)

    def refuse(_path: Path, _number: int) -> int | None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    assert await supervise(config, tmp_path, report, lambda: None) == 1
    assert said[-2:] == ["stopping", "server 1 can't be stopped: Operation not permitted"]
