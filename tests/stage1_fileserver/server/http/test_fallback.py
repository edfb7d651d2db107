"""Probes, and the small HTTP server that answers them without the gateway."""

import json
import socket
import ssl
import struct
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from fileserver.host.http.heads import NOT_HTTP, Head
from fileserver.host.http.limits import REQUEST_SECONDS, ConnectionLimits
from fileserver.host.http.parser import HEAD_BYTES_MAX
from fileserver.host.http.probes import respond
from fileserver.host.http.responses import Response
from fileserver.host.ports.tls_acceptor import TlsPort
from fileserver.model.health.problems import with_problems
from fileserver.model.health.status import ServerStatus
from fileserver.server.http import fallback
from fileserver.server.http.fallback import serve_connection, serve_http

STATUS: dict[str, Any] = {"id": 2, "role": "follower", "leader": 1, "servers": [{"id": 1}, {"id": 2}]}
METRICS = "quintet_term 7\n"


def no_metrics() -> str:
    pytest.fail("asked for the metrics")


def answer(request: Head) -> Response:
    return respond(request.method.encode(), request.raw_path, lambda: STATUS, lambda: METRICS)


def no_leader() -> dict[str, Any]:
    return STATUS | {"leader": None}


@pytest.mark.parametrize("path", [b"/health", b"/readyz"])
def test_a_server_is_ready_while_a_leader_is_known(path: bytes) -> None:
    assert respond(b"GET", path, lambda: STATUS, no_metrics).status == 200
    response = respond(b"GET", path, no_leader, no_metrics)
    assert (response.status, response.body.splitlines()[0]) == (503, b"no leader is known")


def test_a_server_without_a_leader_is_alive() -> None:
    response = respond(b"GET", b"/livez", no_leader, no_metrics)
    assert (response.status, response.body) == (200, b"ok\n")


def test_health_says_why_there_are_no_files_over_http() -> None:
    response = respond(b"GET", b"/health", lambda: STATUS, no_metrics, "it has crashed")
    assert (response.status, response.body) == (200, b"ok, but without files over HTTP: it has crashed\n")


@pytest.mark.parametrize(("method", "target"), [(b"GET", b"/"), (b"PUT", b"/files/x"), (b"OPTIONS", b"/files/x")])
def test_anything_but_probes_has_to_wait_for_the_gateway(method: bytes, target: bytes) -> None:
    response = respond(method, target, lambda: pytest.fail("asked for the status"), no_metrics, "it has crashed")
    assert (response.status, response.headers["Content-Type"]) == (503, "application/problem+json")
    assert json.loads(response.body)["detail"] == "only the probes work here at the moment: it has crashed"
    assert int(response.headers["Retry-After"]) > 0


def test_only_health_lists_the_problems_and_a_warning_keeps_the_server_ready() -> None:
    status = with_problems(ServerStatus(**STATUS, clock_skew_seconds=60)).json
    health, ready = (respond(b"GET", path, lambda: status, no_metrics) for path in (b"/health", b"/readyz"))
    assert (health.status, ready.status, ready.body) == (200, 200, b"ok\n")
    assert health.body.startswith(b"ok\nwarning: the clock of server ")


def test_a_probe_says_what_has_failed() -> None:
    response = respond(b"GET", b"/readyz", lambda: STATUS | {"failure": "a flush failed"}, no_metrics)
    assert (response.status, response.body) == (503, b"a flush failed\n")


def test_health_mentions_full_disks_but_stays_ok() -> None:
    response = respond(b"GET", b"/health", lambda: STATUS | {"read_only": True}, no_metrics)
    assert (response.status, response.body.split(b":")[0]) == (200, b"read-only")
    assert respond(b"GET", b"/health", lambda: STATUS | {"read_only": False}, no_metrics).body == b"ok\n"


@pytest.mark.parametrize(("is_read_only", "expected"), [(False, 503), (True, 200)])
def test_a_full_server_is_ready_only_if_no_other_accepts_uploads(is_read_only: bool, expected: int) -> None:
    status = STATUS | {"disk_full": True, "read_only": is_read_only}
    assert respond(b"GET", b"/readyz", lambda: status, no_metrics).status == expected


def test_health_mentions_full_memory_but_stays_ok() -> None:
    response = respond(b"GET", b"/health", lambda: STATUS | {"memory_full": True}, no_metrics)
    assert (response.status, response.body[:12]) == (200, b"memory is ne")


def test_status_is_the_status() -> None:
    response = respond(b"GET", b"/status", lambda: STATUS, no_metrics)
    assert json.loads(response.body) == STATUS
    assert response.headers["Content-Type"] == "application/json"


def test_metrics_are_returned_unchanged() -> None:
    response = respond(b"GET", b"/metrics", lambda: pytest.fail("asked for the status"), lambda: METRICS)
    assert response.body == METRICS.encode()
    assert response.headers["Content-Type"].startswith("text/plain; version=0.0.4")


@pytest.mark.parametrize(
    ("method", "target", "status"),
    [
        *((b"POST", b"/health", 405), (b"DELETE", b"/status", 405)),
        *((b"OPTIONS", b"/health", 200), (b"OPTIONS", b"/", 200)),
    ],
)
def test_other_methods_are_told_which_ones_are_allowed(method: bytes, target: bytes, status: int) -> None:
    response = respond(method, target, lambda: pytest.fail("asked for the status"), no_metrics)
    assert response.status == status
    assert response.headers["Allow"] == "GET, HEAD, OPTIONS"


@pytest.fixture
async def client(nursery: trio.Nursery) -> trio.abc.Stream:
    """The client's end of a connection."""
    ours, theirs = trio.testing.memory_stream_pair()
    nursery.start_soon(serve_connection, theirs, answer)
    return ours


async def read_response(stream: trio.abc.Stream, *, has_body: bool = True) -> tuple[bytes, bytes]:
    """Receive a response; return its head and its body."""
    received = b""
    while b"\r\n\r\n" not in received:
        received += await receive_more(stream)
    head, _, body = received.partition(b"\r\n\r\n")
    length = int(next(line for line in head.split(b"\r\n") if line.lower().startswith(b"content-length")).split()[1])
    while has_body and len(body) < length:
        body += await receive_more(stream)
    return head, body


async def receive_more(stream: trio.abc.Stream) -> bytes:
    """Receive more bytes; there must be some."""
    received = bytes(await stream.receive_some())
    assert received, "the connection was closed"
    return received


async def test_a_request_in_any_chunks_is_answered_and_its_connection_closed(client: trio.abc.Stream) -> None:
    for position in b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n":
        await client.send_all(bytes([position]))
    head, body = await read_response(client)
    assert head.startswith(b"HTTP/1.1 200 OK\r\n")
    assert (b"Connection: close" in head, body) == (True, b"ok\n")
    assert await client.receive_some() == b""


@pytest.mark.parametrize(
    "line",
    [
        *(b"GET http://host:8180/health", b"GET HTTPS://[::1]/health?x#y", b"GET /%68ealth", b"GET /health?"),
        *(b"GET /health?verbose", b"OPTIONS *"),
    ],
)
async def test_a_path_may_be_written_in_other_ways(client: trio.abc.Stream, line: bytes) -> None:
    await client.send_all(line + b" HTTP/1.1\r\nHost: h\r\n\r\n")
    assert (await read_response(client))[0].startswith(b"HTTP/1.1 200 ")


async def test_head_gets_no_body(client: trio.abc.Stream) -> None:
    await client.send_all(b"HEAD /status HTTP/1.1\r\nHost: h\r\n\r\n")
    head, body = await read_response(client, has_body=False)
    assert b"200 OK" in head
    assert body == b""
    assert await client.receive_some() == b""


async def test_a_client_that_asks_before_it_sends_a_body_is_answered_at_once(client: trio.abc.Stream) -> None:
    await client.send_all(b"PUT /health HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n")
    assert b"Allow: GET, HEAD" in (await read_response(client))[0]


async def test_only_the_first_of_pipelined_requests_is_answered(client: trio.abc.Stream) -> None:
    await client.send_all(b"".join(b"GET /%b HTTP/1.1\r\nHost: h\r\n\r\n" % path for path in (b"health", b"status")))
    assert (await read_response(client))[1] == b"ok\n"
    assert await client.receive_some() == b""


async def test_empty_lines_before_a_request_are_ignored(client: trio.abc.Stream) -> None:
    for data in (b"\r", b"\n", b"\r\nGET /health HTTP/1.1\nHost: h\n\n"):
        await client.send_all(data)
    assert (await read_response(client))[1] == b"ok\n"


@pytest.mark.parametrize("line", [b"read x\r\n", b"write x 5\nhello\n", b"GET /health\r\n"])
async def test_the_line_protocol_gets_a_hint(client: trio.abc.Stream, line: bytes) -> None:
    await client.send_all(line)
    head, body = await read_response(client)
    assert head.startswith(b"HTTP/1.1 400 ")
    assert body == f"{NOT_HTTP}\n".encode()
    assert await client.receive_some() == b""


async def test_the_body_of_a_request_is_ignored(client: trio.abc.Stream) -> None:
    await client.send_all(b"POST /health HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nhello")
    assert (await read_response(client))[0].startswith(b"HTTP/1.1 405 ")
    assert await client.receive_some() == b""


@pytest.mark.parametrize(
    "garbage",
    [
        b"\0\0\0\r\n\r\n",
        b"GET /health HTTP/1.1\r\n\r\n",
        b"GET /health HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
        b"GET /health HTTP/1.1\r\nHost: <script>\r\n\r\n",
        b"GET <script> HTTP/1.1 HTTP/1.1\r\nHost: h\r\n\r\n",
        b"x" * (HEAD_BYTES_MAX + 1),
    ],
)
async def test_garbage_is_refused_and_the_connection_closed(client: trio.abc.Stream, garbage: bytes) -> None:
    await client.send_all(garbage)
    head, body = await read_response(client)
    assert b" 4" in head
    assert b"Connection: close" in head
    assert b"script" not in body
    assert await client.receive_some() == b""


async def test_a_head_request_with_an_invalid_body(client: trio.abc.Stream) -> None:
    await client.send_all(b"HEAD / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nno number\r\n")
    head, body = await read_response(client, has_body=False)
    assert head.startswith(b"HTTP/1.1 503 ")
    assert body == b""
    assert await client.receive_some() == b""


async def test_a_client_that_goes_away_in_mid_request(client: trio.abc.Stream) -> None:
    await client.send_all(b"GET /hea")
    await client.aclose()


async def test_a_silent_client_is_closed(autojump_clock: MockClock, client: trio.abc.Stream) -> None:
    started_at = trio.current_time()
    assert await client.receive_some() == b""
    assert trio.current_time() - started_at == pytest.approx(REQUEST_SECONDS)


async def test_a_request_that_does_not_arrive_in_time(autojump_clock: MockClock, client: trio.abc.Stream) -> None:
    await client.send_all(b"GET /hea")
    head, body = await read_response(client)
    assert head.startswith(b"HTTP/1.1 408 ")
    assert body == b"the request didn't arrive within 10 s\n"
    assert await client.receive_some() == b""


async def test_silent_connections_do_not_keep_others_out(nursery: trio.Nursery) -> None:
    listener = socket.create_server(("127.0.0.1", 0))
    nursery.start_soon(serve_http, [listener], answer, nursery)
    port = listener.getsockname()[1]
    # Two more than there is room for, as one can slip in before the last one is counted.
    streams = [await trio.open_tcp_stream("127.0.0.1", port) for _ in range(fallback.CONNECTIONS_MAX + 2)]
    for stream in (streams[-1], streams[2]):
        await stream.send_all(b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n")
        assert (await read_response(stream))[1] == b"ok\n"
    assert await streams[0].receive_some() == b"", "the oldest made room"
    for stream in streams:
        await trio.aclose_forcefully(stream)
    listener.close()


async def test_a_body_of_many_tiny_chunks_is_not_parsed_to_its_end(client: trio.abc.Stream) -> None:
    await client.send_all(
        b"GET /health HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n" + b"1\r\nx\r\n" * 1000
    )
    head, body = await read_response(client)
    assert (b"Connection: close" in head, body) == (True, b"ok\n")


async def test_a_client_that_resets_its_connection_before_the_handshake(nursery: trio.Nursery) -> None:
    tls = TlsPort(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), allow_plain=True)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        with socket.create_connection(listener.getsockname()) as rude:
            rude.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        nursery.start_soon(serve_http, [listener], answer, nursery, tls)
        async with await trio.open_tcp_stream(*listener.getsockname()) as stream:
            await stream.send_all(b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n")
            assert (await read_response(stream))[1] == b"ok\n"


@pytest.mark.linux("several loopback addresses")
async def test_connections_per_address(nursery: trio.Nursery) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        nursery.start_soon(serve_http, [listener], answer, nursery, None, ConnectionLimits(per_address=1))
        connect = partial(trio.open_tcp_stream, *listener.getsockname(), local_address="127.0.0.2")
        async with AsyncExitStack() as streams:
            first, second = [await streams.enter_async_context(await connect()) for _ in range(2)]
            for stream, status in ((second, b" 503 "), (first, b" 200 ")):
                await stream.send_all(b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n")
                assert status in (await read_response(stream))[0]


async def test_a_bug_in_an_answer_costs_only_its_connection(nursery: trio.Nursery) -> None:
    def answer_badly(request: Head) -> Response:
        return respond(b"GET", request.raw_path, lambda: STATUS, lambda: STATUS["metrics"])

    with socket.create_server(("127.0.0.1", 0)) as listener:
        nursery.start_soon(serve_http, [listener], answer_badly, nursery)
        async with await trio.open_tcp_stream(*listener.getsockname()) as stream:
            await stream.send_all(b"GET /metrics HTTP/1.1\r\nHost: h\r\n\r\n")
            assert await stream.receive_some() == b""
        async with await trio.open_tcp_stream(*listener.getsockname()) as stream:
            await stream.send_all(b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n")
            assert (await read_response(stream))[1] == b"ok\n"
