"""Probes, for monitoring: which response each request gets.

``/livez``
    200 while the event loop works.
``/readyz``, ``/health``
    200 while this server can serve, else 503, for load balancers. It can serve when it knows a leader, has caught up
    with the log once since it started, and nothing has failed. A full disk gives 503 while the others accept
    changes, since this server refuses uploads. If the whole cluster lacks space or memory, the status is 200: reads
    work, and no other server would accept changes either. The text then says so instead of ``ok``. After that
    line, ``/health`` has one for each of the server's problems (:mod:`fileserver.model.health.problems`).
``/status``
    The reply to the line protocol's ``status``, as JSON.
``/metrics``
    The same numbers and more, for Prometheus (:mod:`fileserver.server.monitoring.metrics`).

The S3 port answers MinIO's probes: ``/minio/health/live`` like ``/livez``, and ``ready``, ``cluster`` and
``cluster/read`` like ``/readyz``. Reads need a majority, as changes do. ``cluster?maintenance=true`` asks whether the
server can be stopped, and gets 412 if the other connected voters are no majority.

Unless they sign in, external clients (:mod:`fileserver.host.ports.perimeter`) get `only_readiness`, and neither the
status nor the metrics.

This module uses no networking library, since both the server and the gateway import it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from fileserver.host.http.errors import MEDIA_TYPE, Problem, problem_with
from fileserver.host.http.responses import Response
from fileserver.model.errors import Reason
from fileserver.model.health.problems import problems_of
from fileserver.model.health.status import ServerStatus, public_part

Status = Callable[[], Mapping[str, Any]]
Metrics = Callable[[], str]

PATHS: Final = ("/health", "/livez", "/readyz", "/status", "/metrics")
READINESS_PATHS: Final = frozenset({"/health", "/livez", "/readyz"})
RETRY_SECONDS: Final = 2
READ_ONLY = "read-only: disks are full; changes other than deletes are refused until there is space"
MEMORY_FULL = "memory is nearly full; files can only be read and deleted until there is more"
METRICS_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
NEEDS_HTTPS = "this port requires TLS: use https:// instead of http://"
_TEXT: Final = "text/plain; charset=utf-8"
_MAY_BE_NEEDED: Final = "this server may be needed: ask it directly, from a private network\n"
_METHODS: Final = "GET, HEAD, OPTIONS"
RAW_PATHS: Final = frozenset(path.encode() for path in PATHS)
MINIO_LIVE: Final = b"/minio/health/live"
MINIO_PATHS: Final = frozenset(b"/minio/health/" + each for each in (b"live", b"ready", b"cluster", b"cluster/read"))


def text_response(status: int, text: str, headers: Mapping[str, str] | None = None) -> Response:
    """Return a response with a text, which is plain unless the headers have another ``Content-Type``."""
    return Response(status, {"Content-Type": _TEXT, **(headers or {})}, text.encode())


def response_for(problem: Problem) -> Response:
    """Return the response that reports a problem."""
    headers = {"Content-Type": MEDIA_TYPE, **problem.headers}
    return text_response(problem.status, f"{json.dumps(problem.document())}\n", headers)


def respond(method: bytes, raw_path: bytes, status: Status, metrics: Metrics, gateway_trouble: str = "") -> Response:
    """Return the response to a request. Call ``status`` and ``metrics`` only if it needs them.

    Args:
        method: of the request.
        raw_path: its path, percent-encoded.
        status: returns the status.
        metrics: returns the metrics.
        gateway_trouble: why the gateway, which answers everything but probes, doesn't do so.
    """
    path = unquote_to_bytes(raw_path)
    if method == b"OPTIONS" and path in {b"/", *RAW_PATHS}:  # Load balancers use it as a probe.
        return text_response(HTTPStatus.OK, "", {"Allow": _METHODS})
    if path not in RAW_PATHS:
        why = f"only the probes work here at the moment: {gateway_trouble or 'the gateway is missing'}"
        retry = {"Retry-After": str(RETRY_SECONDS)}
        return response_for(Problem(HTTPStatus.SERVICE_UNAVAILABLE, why, retry, reason=Reason.UNAVAILABLE))
    if method not in {b"GET", b"HEAD"}:
        return text_response(HTTPStatus.METHOD_NOT_ALLOWED, "only GET and HEAD are allowed\n", {"Allow": _METHODS})
    if path == b"/livez":
        return text_response(HTTPStatus.OK, "ok\n")
    if path == b"/metrics":
        return text_response(HTTPStatus.OK, metrics(), {"Content-Type": METRICS_TYPE})
    now = ServerStatus.parse(public_part(status()))
    if path != b"/status":
        trouble = _why_unready(now)
        code = HTTPStatus.OK if trouble is None else HTTPStatus.SERVICE_UNAVAILABLE
        lines = [trouble or _readiness(now, gateway_trouble)]
        if path == b"/health":
            lines += [f"{problem.severity}: {problem}" for problem in problems_of(now)]
        return text_response(code, "".join(f"{line}\n" for line in lines))
    return text_response(HTTPStatus.OK, f"{json.dumps(now.json, indent=1)}\n", {"Content-Type": "application/json"})


def only_readiness(response: Response) -> Response:
    """Return the response to a probe without its explanation."""
    if response.status == HTTPStatus.METHOD_NOT_ALLOWED or not response.body:
        return response
    texts: dict[int, str] = {HTTPStatus.OK: "ok\n", HTTPStatus.PRECONDITION_FAILED: _MAY_BE_NEEDED}
    return text_response(response.status, texts.get(response.status, "not ready\n"), response.headers)


def respond_to_external(method: bytes, raw_path: bytes, status: Status) -> Response:
    """Answer an external client while the gateway is down, when nobody can sign in."""
    if method == b"OPTIONS" or unquote_to_bytes(raw_path).decode("latin-1") in READINESS_PATHS:
        response = respond(method, raw_path, status, str)
        return response if method == b"OPTIONS" else only_readiness(response)
    retry = {"Retry-After": str(RETRY_SECONDS)}
    return response_for(problem_with(HTTPStatus.SERVICE_UNAVAILABLE, Reason.UNAVAILABLE, headers=retry))


def _readiness(status: ServerStatus, gateway_trouble: str) -> str:
    """Describe a server that can serve, by its most serious restriction."""
    if status.read_only:
        return READ_ONLY
    if status.memory_full:
        return MEMORY_FULL
    if gateway_trouble:
        return f"ok, but without files over HTTP: {gateway_trouble}"
    return "ok"


def is_minio_probe(method: str, raw_path: bytes, raw_query: bytes, headers: Mapping[str, str]) -> bool:
    """Return whether a request to the S3 port is a probe. A signed one is for an object in the bucket ``minio``."""
    if raw_path not in MINIO_PATHS or method not in {"GET", "HEAD"}:
        return False
    return not (headers.get("authorization", "").startswith("AWS") or b"Signature=" in raw_query)


def respond_as_minio(raw_path: bytes, raw_query: bytes, status: ServerStatus, *, is_public: bool = False) -> Response:
    """Return the response to a request that `is_minio_probe`. ``is_public`` says that it may be from the internet."""
    headers = {"Cache-Control": "no-store"}
    trouble = _why_unready(status)
    if trouble and raw_path != MINIO_LIVE:
        return text_response(HTTPStatus.SERVICE_UNAVAILABLE, f"{trouble}\n", headers)
    if b"/cluster" in raw_path and b"maintenance=true" in raw_query.split(b"&"):
        if is_public and status.users:  # A true answer would reveal that the cluster can't afford another failure.
            return text_response(HTTPStatus.PRECONDITION_FAILED, _MAY_BE_NEEDED, headers)
        voters = [server for server in status.servers if server.voter]
        # Only the leader knows who is alive. Others know the version of those to which they are connected.
        if status.role == "leader":
            connected = [server for server in voters if server.alive]
        else:
            connected = [server for server in voters if server.supported_version]
        others = [server for server in connected if server.id != status.id]
        if 2 * len(others) <= len(voters):
            why = f"without this server, only {len(others)} of {len(voters)} voters would be left\n"
            return text_response(HTTPStatus.PRECONDITION_FAILED, why, headers)
    return text_response(HTTPStatus.OK, "", headers)


def _why_unready(status: ServerStatus) -> str | None:
    """Return why a load balancer should prefer the other servers."""
    trouble = why_unhealthy(status)
    if trouble is None and status.disk_full and not status.read_only:
        return "this server's disk is full, so only the others accept uploads"
    return trouble


def why_unhealthy(status: ServerStatus) -> str | None:
    """Return why this server can't serve at the moment, or None if it can."""
    if status.failure:
        return status.failure
    if status.leader is None:
        return "no leader is known"
    return None
