"""The branches for macOS, one at a time. Calls that Linux lacks are replaced, following Apple's manual pages."""

import ctypes
import errno
import fcntl
import importlib
import os
import resource
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from fileserver import testing
from fileserver.client import Client
from fileserver.client.drivers.system import SocketChannel
from fileserver.config import Address
from fileserver.host.durable_file import write_durably
from fileserver.host.process.free_memory import FreeMemory, Memory
from fileserver.platforms import inspection, machine, server_sockets, support
from fileserver.server.directory import pidfile
from fileserver.server.frontends.limits import Limits, raise_open_files_limit
from fileserver.server.resources.memory_watch import MemoryWatch
from lab.cli.__main__ import run
from raftnode import portable
from raftnode.eventloop.polling import WRITABLE, SelectorPoller
from tests.course import isolation
from tests.support.checkouts import ROOT

pytestmark = pytest.mark.full
needs_ps = pytest.mark.skipif(not Path("/bin/ps").exists(), reason="ps isn't installed")

F_FULLFSYNC = 51
SO_NWRITE = 0x1024


@pytest.fixture(autouse=True)
def darwin(monkeypatch: pytest.MonkeyPatch) -> None:
    system = SimpleNamespace(**vars(sys) | {"platform": "darwin"})
    for module in (inspection, isolation, machine, portable, server_sockets, support):
        monkeypatch.setattr(module, "sys", system)


def record_flushes(monkeypatch: pytest.MonkeyPatch, error: int | None = None) -> list[str]:
    calls = []

    def control(_descriptor: int, command: int) -> None:
        assert command == F_FULLFSYNC
        calls.append("full")
        if error is not None:
            raise OSError(error, os.strerror(error))

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", lambda _: calls.append("plain"))
    return calls


def test_a_file_and_its_directory_are_flushed_fully(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    calls = record_flushes(monkeypatch)
    write_durably(tmp_path / "a", "content")
    assert calls == ["full", "full"]


def test_a_network_share_gets_a_plain_flush(monkeypatch: pytest.MonkeyPatch) -> None:
    calls = record_flushes(monkeypatch, errno.ENOTSUP)
    portable.flush_data(0)
    assert calls == ["full", "plain"]


def test_a_failed_flush_is_not_hidden_by_a_second_one(monkeypatch: pytest.MonkeyPatch) -> None:
    calls = record_flushes(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        portable.flush_data(0)
    assert calls == ["full"]


def test_free_memory_comes_from_sysctl(monkeypatch: pytest.MonkeyPatch) -> None:
    values = {b"hw.memsize": bytes(ctypes.c_uint64(16 << 30)), b"kern.memorystatus_level": bytes(ctypes.c_int(25))}
    pointer = ctypes.c_void_p

    @ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_char_p, pointer, ctypes.POINTER(ctypes.c_size_t), pointer, ctypes.c_size_t)
    def sysctlbyname(name, result, size, _new, _new_size):
        if size[0] != len(values[name]):
            return -1
        ctypes.memmove(result, values[name], size[0])
        return 0

    monkeypatch.setattr(ctypes.CDLL, "sysctlbyname", sysctlbyname, raising=False)
    assert FreeMemory().read() == Memory(4 << 30, 16 << 30)


@pytest.mark.parametrize("sysctlbyname", [None, staticmethod(lambda *_: -1)], ids=["missing", "refused"])
def test_the_memory_guard_works_without_sysctl(sysctlbyname: object, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ctypes.CDLL, "sysctlbyname", sysctlbyname, raising=False)
    memory = FreeMemory().read()
    assert 0 < memory.free_bytes < memory.total_bytes - (10 << 20)

    monkeypatch.setattr(resource, "getrusage", lambda _: SimpleNamespace(ru_maxrss=memory.total_bytes))
    watch = MemoryWatch()
    watch.update(FreeMemory().read(), files_bytes=memory.total_bytes)
    assert watch.refusal is not None


@needs_ps
def test_ps_follows_a_process_through_its_life() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        try:
            assert inspection.is_running(process.pid)
            process.send_signal(signal.SIGSTOP)
            os.waitpid(process.pid, os.WUNTRACED)
            assert inspection.process_state(process.pid) == "T"
        finally:
            process.kill()
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        assert not inspection.is_running(process.pid)
    assert inspection.process_state(process.pid) == ""
    assert inspection.resident_bytes(os.getpid()) > 10 << 20


@needs_ps
def test_a_reused_process_id_is_not_mistaken_for_a_server(tmp_path: Path) -> None:
    path = tmp_path / "pid"
    path.write_text(f"{os.getpid()}\n")
    assert pidfile.holder(path) is None
    with pidfile.held(path):
        assert pidfile.holder(path) == os.getpid()


@needs_ps
@pytest.mark.skipif(shutil.which("lsof") is None, reason="lsof isn't installed")
def test_a_reused_process_id_gets_no_signal_while_a_server_starts(tmp_path: Path) -> None:
    path = tmp_path / "pid"
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as stranger, pidfile.held(path):
        assert pidfile.signal_holder(path, 0) == os.getpid()
        path.write_text(f"{stranger.pid}\n")
        assert pidfile.signal_holder(path, signal.SIGKILL) is None
    assert stranger.returncode == 0


def test_the_client_sees_the_progress_of_a_slow_upload() -> None:
    class Uploading(socket.socket):
        def getsockopt(self, level, option, size):
            assert (level, option) == (socket.SOL_SOCKET, SO_NWRITE)
            return (5000).to_bytes(size, sys.byteorder)

    with Uploading() as connection:
        assert SocketChannel(connection, Address("127.0.0.1", 1), None).unacknowledged_bytes() == 5000


def test_the_client_avoids_the_lookups_that_crash_after_a_fork(monkeypatch: pytest.MonkeyPatch) -> None:
    real = socket.getaddrinfo
    records = {("four.test", socket.AF_INET): "127.0.0.1", ("six.test", socket.AF_INET6): "::1"}

    def look_up(host, port, family=0, *_, flags=0, **_options):
        if not flags & socket.AI_NUMERICHOST:
            assert family == socket.AF_INET or (family and flags and not flags & socket.AI_V4MAPPED), "NAT64 check"
        return real(records.get((host, family), host), port, family, socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    assert portable.addresses_of("six.test") == ["::1"]
    with pytest.raises(socket.gaierror):
        portable.addresses_of("none.test")

    monkeypatch.undo()
    with testing.cluster() as cluster, monkeypatch.context() as patch:
        patch.setattr(portable, "sys", SimpleNamespace(platform="darwin", byteorder=sys.byteorder))
        patch.setattr(socket, "getaddrinfo", look_up)
        with Client([f"four.test:{cluster.address().port}"]) as client:
            assert client.list() == ()


def test_busy_sockets_do_not_starve_the_others() -> None:
    with ExitStack() as stack, closing(SelectorPoller()) as poller:
        for _ in range(3):
            for each in socket.socketpair():
                poller.register(stack.enter_context(each).fileno(), WRITABLE)
        served = [descriptor for _ in range(3) for descriptor, _ in poller.poll(0, 2)]
    assert len(served) == len(set(served)) == 6


def test_an_upgrade_keeps_releases_that_may_be_running(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.syspath_prepend(ROOT / "bin")
    installer = importlib.import_module("_install")
    monkeypatch.setattr(installer, "is_release_name", lambda _: True)
    monkeypatch.setattr(installer, "Path", lambda path: tmp_path / path.lstrip("/"))
    release = tmp_path / "old"
    release.mkdir()
    (release / "pyvenv.cfg").touch()
    installer.remove_unused(tmp_path, kept=set())
    assert release.exists()


def test_no_port_is_reserved_twice() -> None:
    with ExitStack() as stack:
        assert len({server_sockets.reserve_port(stack) for _ in range(500)}) == 500


def test_a_claim_keeps_out_other_clusters_but_not_the_server() -> None:
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as server:
        server_sockets.claim_address(stack, "test", server.getsockname())
        with pytest.raises(OSError, match="in use"):
            server_sockets.claim_address(stack, "test", server.getsockname())


def test_the_limit_on_open_files_stays_below_a_hidden_maximum(monkeypatch: pytest.MonkeyPatch) -> None:
    def set_limit(_kind: int, limits: tuple[int, int]) -> None:
        if limits[0] > 10240:
            raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    assert raise_open_files_limit() == 10240


@pytest.mark.parametrize("soft", [256, 1 << 20, resource.RLIM_INFINITY])
def test_connections_fit_under_a_silent_cap_on_open_files(soft: int, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = {
        b"kern.maxfilesperproc": bytes(ctypes.c_int(24576)),
        b"hw.memsize": bytes(ctypes.c_uint64(16 << 30)),
        b"kern.memorystatus_level": bytes(ctypes.c_int(50)),
    }

    def sysctlbyname(name, result, *_):
        ctypes.memmove(result, settings[name], len(settings[name]))

    limits = {resource.RLIMIT_NOFILE: (soft, resource.RLIM_INFINITY)}
    monkeypatch.setattr(ctypes.CDLL, "sysctlbyname", staticmethod(sysctlbyname), raising=False)
    monkeypatch.setattr(resource, "getrlimit", limits.get)
    monkeypatch.setattr(resource, "setrlimit", limits.__setitem__)
    assert raise_open_files_limit() == 24576
    assert Limits(unauthenticated_bytes=1 << 20).max_connections < 24576


@pytest.mark.filterwarnings("ignore:.*use of fork")
def test_the_grader_stops_code_that_uses_too_much_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    def work(finish: isolation.Finish) -> str:
        try:
            with isolation.limited(5, lambda _: finish("out of time"), memory=True):
                while True:
                    os.getpid()
        except MemoryError:
            return "out of memory"

    monkeypatch.setattr(resource, "getrusage", lambda _: SimpleNamespace(ru_maxrss=3 << 30))
    assert isolation.isolated(work) == "out of memory"


@pytest.mark.parametrize("name", ["bench", "torture"])
def test_programs_that_need_linux_say_so(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        run(name, name)
    assert capsys.readouterr().err == f"{name} needs Linux: run it in a Linux virtual machine\n"
