"""The process that serves a server's HTTP port: when it runs, and what happens without it."""

from __future__ import annotations

import os
import resource
import shutil
import signal
from collections.abc import Callable
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path

import pytest
import trio

from fileserver.client import TlsFiles
from fileserver.platforms.inspection import is_running
from fileserver.server.http.fallback import CONNECTIONS_MAX
from raftnode.network.tls.certificates import client_context
from tests.support.clusters import ROOT, MakeCluster, ProcessCluster, eventually
from tests.support.gateway import Answer, Web
from tests.support.programs import children

PATIENT_STOP = (
    "from fileserver.gateway import serving\n"
    "from fileserver.server import ports\n"
    "serving.LAST_RESPONSES_SECONDS = ports.LAST_REQUESTS_SECONDS = 60\n"
)
"""Keeps a busy machine from using up the time that a stop grants to requests."""


def web_of(cluster: ProcessCluster) -> Web:
    """Return the HTTP port of server 1."""
    return Web(cluster.port(1) + 100, cluster.port(1))


async def answer_that(is_expected: Callable[[Answer], bool], web: Web, path: str) -> Answer:
    """Send requests until the answer is the expected one."""

    async def ask() -> Answer | None:
        answer = await trio.to_thread.run_sync(web, "GET", path)
        return answer if is_expected(answer) else None

    return await eventually(f"the expected answer to {path}", ask)


async def test_it_starts_with_the_first_connection_and_again_when_it_is_killed(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    web = web_of(cluster)
    assert children(cluster.pid(1)) == []
    assert web("PUT", "/files/x", b"1").status == 201
    (first,) = children(cluster.pid(1))
    os.kill(first, signal.SIGKILL)
    assert (await answer_that(lambda answer: answer.status == 200, web, "/files/x")).body == b"1"
    assert first not in children(cluster.pid(1))
    assert 'why="was killed by SIGKILL"' in cluster.log(1)


@pytest.mark.parametrize(
    ("library", "why"),
    [
        ("raise ImportError('broken')", "ended with exit status 1"),
        (
            "import os; os.write(0, b'\\n'); os.kill(os.getpid(), 9)",
            "was killed by SIGKILL",
        ),  # after it has said that it is ready
    ],
)
async def test_a_server_works_without_the_libraries_for_http(
    make_cluster: MakeCluster, tmp_path: Path, library: str, why: str
) -> None:
    (tmp_path / "uvloop.py").write_text(library)
    cluster = make_cluster(1)
    cluster.prefix = ("env", f"PYTHONPATH={tmp_path}:{ROOT}")
    await cluster.start()
    web = web_of(cluster)
    health = await answer_that(lambda answer: b"without files" in answer.body, web, "/health")
    assert health.status == 200
    assert f"{why}: see server.log" in health.body.decode()
    assert ("why=broken" in cluster.log(1)) == ("broken" in library)
    refusal = await answer_that(lambda answer: answer.status == 503, web, "/files/x")
    assert int(refusal.headers["retry-after"]) > 0
    assert why in refusal.json["detail"]
    assert web("GET", "/files", Host="evil.example").status == 403


async def test_silent_connections_do_not_add_up_when_it_fails_again(make_cluster: MakeCluster, tmp_path: Path) -> None:
    """Silent connections would take the open files that the server needs for its log and snapshots."""
    (tmp_path / "uvloop.py").write_text("raise ImportError('broken')")
    cluster = make_cluster(1)
    cluster.prefix = ("env", f"PYTHONPATH={tmp_path}:{ROOT}")
    await cluster.start()
    web = web_of(cluster)
    with ExitStack() as stack:
        oldest = stack.enter_context(web.connect())
        assert web("GET", "/livez").status == 200
        starts = cluster.log(1).count("started the web process")

        async def has_started_again() -> bool:
            return cluster.log(1).count("started the web process") > starts

        await eventually("the gateway is started again", has_started_again)
        for _ in range(CONNECTIONS_MAX + 2):
            stack.enter_context(web.connect())
        assert web("GET", "/livez").status == 200
        oldest.setblocking(False)
        assert oldest.recv(1) == b"", "it has made room"


@pytest.mark.parametrize(
    ("function", "seconds"),
    [
        pytest.param("socket.recv_fds", 3, id="after it has asked for the sockets"),
        pytest.param("uvloop.run", 11, id="before that", marks=pytest.mark.slow),
    ],
)
async def test_the_first_request_waits_for_a_slow_start(
    make_cluster: MakeCluster, tmp_path: Path, function: str, seconds: int
) -> None:
    delayed = f"{function} = lambda *given, real={function}: time.sleep({seconds}) or real(*given)"
    (tmp_path / "sitecustomize.py").write_text(f"import socket, time, uvloop; {delayed}")
    cluster = make_cluster(1)
    cluster.prefix = ("env", f"PYTHONPATH={tmp_path}:{ROOT}")
    await cluster.start()
    began = trio.current_time()
    assert web_of(cluster)("GET", "/files").status == 200
    assert trio.current_time() - began >= seconds, "the start wasn't delayed"


@pytest.mark.linux("prlimit")
async def test_a_server_survives_that_it_can_start_no_process(make_cluster: MakeCluster) -> None:
    """Because its clients use all the files that it may open."""
    cluster = make_cluster(1)
    await cluster.start()

    async def has_made_its_files() -> bool:  # Clients can't use up the descriptors that are reserved for these.
        return len(cluster.segments(1)) == 2 and (cluster.place(1) / "birth-mark").exists()

    await eventually("the server has switched its log to the new cluster version", has_made_its_files)
    web, server = web_of(cluster), cluster.pid(1)
    limits = resource.prlimit(server, resource.RLIMIT_NOFILE)
    resource.prlimit(server, resource.RLIMIT_NOFILE, (max(map(int, os.listdir(f"/proc/{server}/fd"))), limits[1]))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, web, "GET", "/livez")

        async def is_logged() -> bool:
            return "can't be started: Too many open files" in cluster.log(1)

        await eventually("the log names the reason", is_logged)
        resource.prlimit(server, resource.RLIMIT_NOFILE, limits)
    await answer_that(lambda answer: answer.status == 200, web, "/files")


async def test_probes_while_one_of_the_two_processes_is_suspended(make_cluster: MakeCluster) -> None:
    """This takes as long as the processes wait for each other."""
    cluster = make_cluster(1)
    await cluster.start()
    web = web_of(cluster)
    assert web("GET", "/readyz").body == b"ok\n"
    (process,) = children(cluster.pid(1))

    os.kill(process, signal.SIGSTOP)
    assert web("GET", "/health").body == b"ok, but without files over HTTP: the gateway doesn't respond\n"
    assert web("GET", "/files").status == 503
    os.kill(process, signal.SIGCONT)
    await answer_that(lambda answer: answer.status == 200, web, "/files")
    assert children(cluster.pid(1)) == [process]

    cluster.pause(1)
    answers = {}

    async def ask(path: str) -> None:
        answers[path] = await trio.to_thread.run_sync(web, "GET", path)

    async with trio.open_nursery() as nursery:
        for path in ("/livez", "/readyz", "/metrics"):
            nursery.start_soon(ask, path)
    cluster.resume(1)
    assert [answer.status for _, answer in sorted(answers.items())] == [503, 200, 503]
    assert "hasn't answered" in answers["/livez"].body.decode()
    assert b"quintet_healthy 0\n" in answers["/metrics"].body
    assert web("GET", "/livez").body == b"ok\n"


async def test_it_ends_with_a_killed_server_which_can_then_be_restarted(make_cluster: MakeCluster) -> None:
    """Even if it is suspended, and can't do anything about it."""
    cluster = make_cluster(1)
    await cluster.start()
    web = web_of(cluster)
    assert web("GET", "/livez").status == 200
    (process,) = children(cluster.pid(1))
    os.kill(process, signal.SIGSTOP)
    cluster.kill(1)
    await cluster.start(1)
    assert not is_running(process)
    assert web("GET", "/readyz").body == b"ok\n"


async def test_it_stops_with_the_server(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    web = web_of(cluster)
    with web.connect() as watcher:
        watcher.sendall(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b" 200 " in watcher.recv(1000)
        (process,) = children(cluster.pid(1))
        await cluster.stop(1)
        assert not is_running(process)
        while watcher.recv(1000):
            pass


async def test_a_request_that_has_begun_is_finished_before_the_server_stops(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    (tmp_path / "sitecustomize.py").write_text(PATIENT_STOP)
    cluster = make_cluster(1)
    cluster.prefix = ("env", f"PYTHONPATH={tmp_path}:{ROOT}")
    await cluster.start()
    web = web_of(cluster)
    with web.connect() as client:
        client.sendall(b"PUT /files/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n")
        assert b" 100 " in client.recv(1000)
        cluster.ask_to_stop(1)
        await trio.sleep(1)  # A server that doesn't wait for the gateway takes no more requests by now.
        client.sendall(b"last")
        assert client.recv(1000).startswith(b"HTTP/1.1 201 ")
    assert await cluster.exit_status(1) == 0
    await cluster.start(1)
    assert web("GET", "/files/x").body == b"last"


async def test_a_certificate_that_has_been_lost_since_the_server_started(
    make_cluster: MakeCluster, certificates: Path, tmp_path: Path
) -> None:
    """The server still has it in memory, and gives it to the gateway."""
    copies = shutil.copytree(certificates, tmp_path / "copies")
    paths = {"cert": f"{copies}/server-{{id}}.pem", "key": f"{copies}/server-{{id}}.key", "ca": f"{copies}/ca.pem"}
    cluster = make_cluster(1, tls=paths)
    cluster.tls = client_context(TlsFiles(ca=certificates / "ca.pem"))
    await cluster.start()
    (copies / "server-1.pem").unlink()

    with closing(HTTPSConnection("127.0.0.1", cluster.port(1) + 100, context=cluster.tls, timeout=30)) as client:
        client.request("GET", "/files")
        assert client.getresponse().status == 200

    async def names_the_trouble() -> bool:
        return "keeping the old ones" in cluster.log(1)

    await eventually("the server reports the missing file", names_the_trouble)
    assert "server-1.pem" in cluster.log(1)
