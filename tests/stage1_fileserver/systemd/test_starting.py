"""What a service tells systemd. The tests take systemd's end of the socket."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver.config import Address
from fileserver.systemd import notify
from fileserver.systemd.starting import await_addresses, restarted_after_crash

pytestmark = pytest.mark.linux("systemd")

ELSEWHERE = [("client port", Address("192.0.2.1", 8080))]
"""An address for documentation, which no machine has. The tests only try to bind to it."""


@pytest.fixture
def systemd(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("")
        manager.setblocking(False)
        monkeypatch.setenv("NOTIFY_SOCKET", f"@{manager.getsockname()[1:].decode()}")
        monkeypatch.setenv("SYSTEMD_EXEC_PID", str(os.getpid()))
        yield manager


def test_messages_arrive(systemd: socket.socket) -> None:
    notify.status("reading /srv/\udcff")
    notify.ready()
    assert [systemd.recv(100), systemd.recv(100)] == [b"STATUS=reading /srv/?", b"READY=1"]


def test_a_missing_socket_does_no_harm(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "gone"))
    notify.ready()


def test_a_service_waits_for_its_address(systemd: socket.socket) -> None:
    assert re.match(r"192\.0\.2\.1:8080: .* systemd keeps trying", await_addresses(ELSEWHERE, seconds=0))


def test_it_does_not_wait_for_a_port_in_use(systemd: socket.socket) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        assert await_addresses([("client port", Address(*other.getsockname()))]) is None


def test_a_crash_is_no_final_failure(systemd: socket.socket, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="75"), restarted_after_crash():
        raise ExceptionGroup("tasks", [MemoryError()])
    assert "MemoryError" in capsys.readouterr().err


def test_the_child_of_a_service_is_no_service(systemd: socket.socket, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYSTEMD_EXEC_PID", str(os.getppid()))
    assert await_addresses(ELSEWHERE) is None
    with pytest.raises(MemoryError), restarted_after_crash():
        raise MemoryError
